//! Request parsing errors, with the path of the offending field.

use crate::network::Version;
use crate::primitives::Root;

/// An invalid request body. The text is sent to the client with status 400.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The body is not JSON, or is JSON that a signer must not accept (a field given twice, too many values).
    #[error("the body is not acceptable JSON: {0}")]
    Json(String),
    /// A field is missing or wrong.
    #[error("{path}: {fault}")]
    Field {
        /// Path from the root of the body, e.g. `attestation.target.epoch`.
        path: String,
        /// What is wrong there.
        fault: Fault,
    },
    /// The body's `type` is none of the known ones.
    #[error("type: unknown signing type \"{found}\"; expected one of {known}")]
    UnknownType {
        /// The value found, shortened.
        found: String,
        /// The names that would be accepted.
        known: String,
    },
    /// A type that must never be signed with a validator key.
    #[error(
        "type: BLS_TO_EXECUTION_CHANGE is signed with the withdrawal key, never with a validator's signing key; it is \
         not supported"
    )]
    BlsToExecutionChange,
    /// The request is for a fork that the network's table lacks, so its signing root would be a guess.
    #[error(
        "fork_info: unknown fork version {version}: network {network} has no such fork in this release or its network \
         file; upgrade Consigner, or set network to a file that has the fork"
    )]
    UnknownFork {
        /// The network's name.
        network: String,
        /// The version in the body.
        version: Version,
    },
    /// The client's signing root is not the root of the payload.
    #[error("signingRoot: the request says {claimed}, but the signing root of its payload is {computed}")]
    SigningRootMismatch {
        /// The root in the body.
        claimed: Root,
        /// The root of the payload.
        computed: Root,
    },
}

/// What is wrong with one field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The field is absent or `null`.
    #[error("missing")]
    Missing,
    /// The value has the wrong JSON type.
    #[error("expected {expected}, found {found}")]
    Shape {
        /// The expected type.
        expected: &'static str,
        /// The type found.
        found: &'static str,
    },
    /// Not a decimal number below 2^64.
    #[error("expected a decimal number below 2^64 (as a string), found \"{0}\"")]
    Uint64(String),
    /// Not a decimal number below 2^256.
    #[error("expected a decimal number below 2^256 (as a string), found \"{0}\"")]
    Uint256(String),
    /// Not hexadecimal.
    #[error("expected hexadecimal, two digits per byte")]
    Hexadecimal,
    /// The wrong number of bytes.
    #[error("expected {expected} bytes, found {found}")]
    Length {
        /// Bytes expected.
        expected: u64,
        /// Bytes found.
        found: u64,
    },
    /// No bytes where the specification asks for some.
    #[error("expected at least 1 byte, found none")]
    Empty,
    /// More bytes, bits or elements than the preset allows.
    #[error("expected at most {limit} {unit}, found {found}")]
    TooLong {
        /// What is counted.
        unit: &'static str,
        /// The limit.
        limit: u64,
        /// The count found.
        found: u64,
    },
    /// The wrong number of elements for a vector.
    #[error("expected {expected} elements, found {found}")]
    Elements {
        /// Elements of the vector.
        expected: u64,
        /// Elements found.
        found: u64,
    },
    /// A bit vector with bits beyond its length.
    #[error("bits beyond the length of {0} bits are set")]
    Padding(u64),
    /// A bit list whose last byte is zero: its length is unknown.
    #[error("a bit list must end with a delimiter bit")]
    Delimiter,
    /// A fork name that does not exist or does not have this object.
    #[error("\"{found}\" is not a version of this object; known are {known}")]
    Version {
        /// The name found, shortened.
        found: String,
        /// The names that would be accepted.
        known: String,
    },
    /// The version implies a different SSZ shape than the fork at the object's slot.
    #[error("{version} does not fit slot {slot}, which belongs to {scheduled} on this network")]
    Schedule {
        /// The version in the body.
        version: &'static str,
        /// The object's slot.
        slot: u64,
        /// The fork at that slot.
        scheduled: &'static str,
    },
    /// Two fields exclude each other.
    #[error("given together with \"{0}\"; give one of them")]
    Both(&'static str),
}
