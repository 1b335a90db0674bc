//! The details of this process that `cluster status` shows in addition to its Raft status: keys,
//! readiness, certificates and beacon nodes.

use super::doppelganger::Beacons;
use super::readiness::Readiness;
use crate::config::ListenerName;
use consigner_api::Observed;
use consigner_net::tls::ExpiryKind;
use consigner_net::{ReloadableClientTls, ReloadableTls};
use consigner_raft::Describe;
use consigner_signer::KeyView;
use consigner_status::{CertificateEnd, Description};
use std::sync::Arc;

/// Returns a callback that builds this node's current description.
pub(super) fn describer(
    keys: KeyView,
    peer_tls: Arc<ReloadableClientTls>,
    listener_tls: Vec<(ListenerName, Arc<ReloadableTls>)>,
    readiness: Readiness,
    observed: Arc<Observed>,
    beacons: Arc<Beacons>,
    prefers_to_lead: bool,
) -> Describe {
    Arc::new(move || {
        let keys = keys.describe();
        observed.add_to(Description {
            not_ready: readiness
                .not_ready_reason()
                .map(str::to_owned)
                .or(keys.not_ready),
            certificate: earliest_expiry(&peer_tls, &listener_tls),
            prefers_to_lead,
            beacon: Some(beacons.status()),
            ..keys
        })
    })
}

/// The certificate or CA that expires first. Revocation lists are ignored: they always expire
/// within days, so they would always come first.
fn earliest_expiry(
    peer_tls: &ReloadableClientTls,
    listeners: &[(ListenerName, Arc<ReloadableTls>)],
) -> Option<CertificateEnd> {
    let by_listener = listeners
        .iter()
        .map(|(name, tls)| (*name, tls.expiries()))
        .chain([(ListenerName::Peer, peer_tls.expiries())]);
    let expiries = by_listener
        .flat_map(|(name, expiries)| expiries.into_iter().map(move |expiry| (name, expiry)));
    let (name, earliest) = expiries
        .filter(|(_, expiry)| expiry.what != ExpiryKind::Crl)
        .min_by_key(|(_, expiry)| expiry.unix)?;

    Some(CertificateEnd {
        what: format!("{name} {}", earliest.what.label()),
        not_after: earliest.unix,
    })
}
