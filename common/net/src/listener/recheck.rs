//! Checks an open connection again after a TLS reload or a change of the address rules.
//!
//! Each connection watches for changes itself, so no registry of connections is needed. A client
//! that loses administrator rights is disconnected, requests in flight included; one that gains
//! them has them from its next request on.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls_pki_types::CertificateDer;
use tokio::sync::watch;

use super::refusal::{RefusalKind, Refused};
use super::shared::Shared;
use crate::peer::{Peer, PeerCertificate};
use crate::tls::incoming::ServerSide;
use crate::tls::reload::Generation;

/// A client's certificate chain, and a subscription to the TLS reloads after which the chain is
/// verified again.
pub(super) struct ClientProof {
    /// Leaf first; empty if the client presented no certificate.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) reloads: watch::Receiver<Arc<Generation<ServerSide>>>,
}

/// Waits until `peer` is no longer accepted, reports that, and returns the reason.
pub(super) async fn wait_until_revoked(
    shared: &Shared,
    peer: &ArcSwap<Peer>,
    proof: Option<ClientProof>,
) -> String {
    let addr = peer.load().addr;
    let reason = tokio::select! {
        () = shared.addresses.wait_until_denied(addr.ip()), if !shared.is_balancer(addr) => {
            "address no longer allowed".to_owned()
        }
        Some(reason) = async { proof?.wait_until_untrusted(peer).await } => reason,
        else => std::future::pending().await,
    };

    let describe = |leaf: &PeerCertificate| {
        format!(
            "{} sha256:{}",
            leaf.name(),
            hex::encode(leaf.fingerprint_sha256)
        )
    };
    let certificate = peer.load().certificate.as_deref().map(describe);
    shared.report_refusal(
        addr,
        &Refused {
            certificate,
            ..Refused::new(RefusalKind::Expelled, &reason)
        },
    );

    reason
}

impl ClientProof {
    async fn wait_until_untrusted(mut self, peer: &ArcSwap<Peer>) -> Option<String> {
        loop {
            self.reloads.changed().await.ok()?;
            if let Err(reason) = self.verify_again(peer) {
                return Some(reason);
            }
        }
    }

    fn verify_again(&self, peer: &ArcSwap<Peer>) -> Result<(), String> {
        let verifier = self.reloads.borrow().side.clients.clone();
        verifier
            .verify_chain(&self.chain)
            .map_err(|error| format!("certificate no longer accepted: {error}"))?;

        let Peer {
            addr,
            certificate: Some(certificate),
        } = &*peer.load_full()
        else {
            return Ok(());
        };

        let from_admin_ca = verifier.is_admin(&self.chain);
        if certificate.from_admin_ca && !from_admin_ca {
            return Err("certificate no longer issued by an admin CA".to_owned());
        }

        let certificate = Some(Arc::new(PeerCertificate {
            from_admin_ca,
            ..PeerCertificate::clone(certificate)
        }));
        peer.store(Arc::new(Peer {
            addr: *addr,
            certificate,
        }));
        Ok(())
    }
}
