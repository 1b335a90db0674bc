//! Request parsing errors, with the path of the offending field.

use crate::network::Version;
use crate::primitives::Root;

/// An invalid request body. The text is sent to the client with status 400.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The body is not JSON, or is JSON that a signer must not accept (a field given twice, too
    /// many values).
    #[error("the body is not valid JSON: {0}")]
    Json(String),
    /// A field is missing or wrong.
    #[error("{path}: {problem}")]
    Field {
        /// Path from the root of the body, e.g. `attestation.target.epoch`.
        path: String,
        /// What is wrong there.
        problem: String,
    },
    /// A type that must never be signed with a validator key.
    #[error(
        "type: BLS_TO_EXECUTION_CHANGE is signed with the withdrawal key, never with a validator's signing key; it is \
         not supported"
    )]
    BlsToExecutionChange,
    /// The request is for a fork that the network's table lacks, so its signing root would be a
    /// guess.
    #[error(
        "fork_info: unknown fork version {version}: network {network} has no such fork in this \
         release or its network file. Upgrade Consigner, or point the network setting at a file \
         that has the fork"
    )]
    UnknownFork {
        /// The network's name.
        network: String,
        /// The version in the body.
        version: Version,
    },
    /// The client's signing root is not the root of the payload.
    #[error(
        "signingRoot: the request says {claimed}, but the signing root of its payload is {computed}{}",
        network.as_ref().map(|name| format!(" on this node's network, {name}")).unwrap_or_default()
    )]
    SigningRootMismatch {
        /// The root in the body.
        claimed: Root,
        /// The root of the payload.
        computed: Root,
        /// This node's network, if the request names no chain itself.
        network: Option<String>,
    },
}
