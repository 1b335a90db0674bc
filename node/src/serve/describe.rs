//! What `cluster status` shows of this process beside its part in the cluster: keys, readiness,
//! certificates.

use super::readiness::Readiness;
use crate::config::ListenerName;
use consigner_api::describe_keys;
use consigner_keys::KeyLoader;
use consigner_net::tls::ExpiryKind;
use consigner_net::{ReloadableClientTls, ReloadableTls};
use consigner_raft::{CertificateEnd, Describe, Description};
use std::sync::Arc;

/// Describes a node by these parts.
pub(super) fn describer(
    key_loader: Arc<KeyLoader>,
    peer_tls: Arc<ReloadableClientTls>,
    listener_tls: Vec<(ListenerName, Arc<ReloadableTls>)>,
    readiness: Readiness,
    prefers_to_lead: bool,
) -> Describe {
    Arc::new(move || {
        let keys = describe_keys(&key_loader);
        Description {
            not_ready: readiness.reason().map(str::to_owned).or(keys.not_ready),
            certificate: first(&peer_tls, &listener_tls),
            prefers_to_lead,
            ..keys
        }
    })
}

/// The certificate or CA that expires first. Revocation lists are left out: they always expire
/// within days and would hide it.
fn first(
    peer_tls: &ReloadableClientTls,
    listeners: &[(ListenerName, Arc<ReloadableTls>)],
) -> Option<CertificateEnd> {
    let all = listeners
        .iter()
        .map(|(name, tls)| (*name, tls.expiries()))
        .chain([(ListenerName::Peer, peer_tls.expiries())]);
    let expiries =
        all.flat_map(|(name, expiries)| expiries.into_iter().map(move |end| (name, end)));
    let (name, first) = expiries
        .filter(|(_, end)| end.what != ExpiryKind::Crl)
        .min_by_key(|(_, end)| end.unix)?;

    Some(CertificateEnd {
        what: format!("{name} {}", first.what.label()),
        not_after: first.unix,
    })
}
