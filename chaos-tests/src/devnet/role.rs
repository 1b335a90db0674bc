//! The validator clients of a run, whichever program they are.

/// Where the validator clients send the fees of their blocks.
pub(super) const FEE_RECIPIENT: &str = "0x00000000000000000000000000000000000000aa";

/// One of the two validator clients that can run throughout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Standby,
}

impl Role {
    /// The client's name in its certificate and in the policy.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Primary => "validator",
            Self::Standby => "standby",
        }
    }

    /// The machine for this client's beacon node, in the network of the run.
    pub const fn host(self) -> u64 {
        match self {
            Self::Primary => 11,
            Self::Standby => 12,
        }
    }

    pub const fn sidecar_address(self) -> &'static str {
        match self {
            Self::Primary => "127.0.0.1:9900",
            Self::Standby => "127.0.0.1:9910",
        }
    }

    pub const fn sidecar_metrics_address(self) -> &'static str {
        match self {
            Self::Primary => "127.0.0.1:9901",
            Self::Standby => "127.0.0.1:9911",
        }
    }
}
