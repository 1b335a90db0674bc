//! The parts of a node that exist before its cluster does.

use super::address_rules::ListenerRules;
use super::audit::NodeAudit;
use super::doppelganger::Beacons;
use super::keyholder;
use super::token::TokenFile;
use super::traces::Traces;
use crate::config::ListenerName;
use consigner_api::Observed;
use consigner_api::audit::Auditor;
use consigner_keys::DecryptPool;
use consigner_net::oauth::TokenVerifier;
use consigner_net::{ReloadableClientTls, ReloadableTls};
use consigner_signer::NodeKeys;
use std::sync::Arc;

/// Called with the reason when the node hits a fatal error. The node must not resume normal
/// operation afterwards.
pub type OnFatal = Arc<dyn Fn(&str) + Send + Sync>;

/// Keys, audit and credentials.
pub(super) struct Parts {
    pub keys: NodeKeys,
    /// Held here until the task that connects to the keyholder takes it.
    pub keyholder: Option<keyholder::ConfiguredKeyholder>,
    /// Shared by the key sources and the key manager API, so that its thread and memory limits
    /// apply to both together.
    pub decrypt: Arc<DecryptPool>,
    /// Where key sources and the API record what they do.
    pub audit: Auditor,
    /// The audit log on disk; `None` if it is disabled.
    pub node_audit: Option<Arc<NodeAudit>>,
    /// The TLS configuration of each listener, by section.
    pub listener_tls: Vec<(ListenerName, Arc<ReloadableTls>)>,
    /// The TLS client configuration for connections to other nodes.
    pub peer_tls: Arc<ReloadableClientTls>,
    /// The addresses that may reach each listener.
    pub address_rules: Arc<ListenerRules>,
    /// The bearer token of the key manager API.
    pub token: Option<TokenFile>,
    /// The verifier of access tokens.
    pub oauth: Option<Arc<TokenVerifier>>,
    /// Where the API notes what the status is to show.
    pub observed: Arc<Observed>,
    pub beacons: Arc<Beacons>,
    /// The export of traces, if it is on.
    pub traces: Option<Traces>,
}
