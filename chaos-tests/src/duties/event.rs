//! What happens in a row of the report.

use serde::Serialize;

/// A fault or a storm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// Nothing fails
    None,
    /// A node gets SIGKILL
    Killed,
    /// A node gets SIGTERM
    Stopped,
    /// A node gets SIGSTOP
    Frozen,
    /// No packet passes between a node and its peers
    Cut,
    /// No packet reaches or leaves a node's host
    SilentHost,
    /// A round trip between a node and its peers takes 280 ms
    SlowLinks,
    /// Each link of a node's host carries 1 Mbit/s
    ThinLinks,
    /// Each link of a node's host loses 5 % of its packets
    LossyLinks,
    /// A write of a node or its keyholder takes 280 ms
    SlowDisk,
    /// No write of a node or its keyholder ends
    StalledDisk,
    /// A keyholder gets SIGSTOP
    HungKeyholder,
    /// A node's own settings shut out the clients
    Refuses,
    /// A write takes 280 ms on all hosts
    SlowStorage,
    /// Each node in turn gets SIGTERM, and is started again
    RollingRestart,
    /// The sidecars get SIGTERM, and are started again while their ports are held
    SidecarRestart,
    /// The first duties come while no connection is open
    ColdStart,
    /// A client asks for 31 selection proofs, one after the other
    SerialProofs,
    /// A client asks for builder registrations
    Registrations,
    /// A client asks for the selection proofs of all validators
    SelectionProofs,
}

/// The node that a fault strikes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Victim {
    Leader,
    Follower,
}

impl Event {
    /// One for each row of this event.
    pub(super) fn victims(self, chosen: &[Victim]) -> Vec<Option<Victim>> {
        if self.strikes_one_node() || self == Self::Refuses {
            chosen.iter().copied().map(Some).collect()
        } else {
            vec![None]
        }
    }

    /// Whether it can begin at any moment, at any one node.
    pub(super) const fn strikes_one_node(self) -> bool {
        self.takes_node_down()
            || matches!(
                self,
                Self::Stopped
                    | Self::SlowLinks
                    | Self::ThinLinks
                    | Self::LossyLinks
                    | Self::SlowDisk
            )
    }

    /// Whether the balancer sends a node requests that it does not serve, in the first burst and in the
    /// second. It cannot repeat those, and its checks notice only a node that is down.
    pub(super) const fn misleads_balancer(self) -> [bool; 2] {
        let passes_checks = matches!(self, Self::Refuses | Self::ThinLinks | Self::LossyLinks);
        [passes_checks || self.takes_node_down(), passes_checks]
    }

    const fn takes_node_down(self) -> bool {
        matches!(
            self,
            Self::Killed
                | Self::Frozen
                | Self::Cut
                | Self::SilentHost
                | Self::StalledDisk
                | Self::HungKeyholder
        )
    }

    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::None => "no fault",
            Self::Killed => "killed",
            Self::Stopped => "stopped in order",
            Self::Frozen => "frozen",
            Self::Cut => "cut from its peers",
            Self::SilentHost => "silent host",
            Self::SlowLinks => "links turn slow",
            Self::ThinLinks => "links turn thin",
            Self::LossyLinks => "links lose packets",
            Self::SlowDisk => "disk turns slow",
            Self::StalledDisk => "disk stalls",
            Self::HungKeyholder => "keyholder hangs",
            Self::Refuses => "refuses the client",
            Self::SlowStorage => "all disks turn slow",
            Self::RollingRestart => "rolling restart",
            Self::SidecarRestart => "sidecar restarts",
            Self::ColdStart => "cold start",
            Self::SerialProofs => "31 proofs in series",
            Self::Registrations => "storm of registrations",
            Self::SelectionProofs => "storm of selection proofs",
        }
    }
}
