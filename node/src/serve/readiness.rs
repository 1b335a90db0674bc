//! Whether this process is ready. It is not ready until its keys are imported and decrypted, while
//! its API certificate is expired, or once it is stopping.
//!
//! A decrypted key stays in memory, so a sealer that goes down later does not affect readiness.
//! `api` checks the cluster's readiness separately.

use consigner_api::NodeReadiness;
use consigner_base::time::now_secs;
use consigner_net::ReloadableTls;
use consigner_net::tls::{Expiry, ExpiryKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Why the process is not ready, if it is not. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Readiness(Arc<Reasons>);

#[derive(Debug, Default)]
struct Reasons {
    importing: AtomicBool,
    stopping: AtomicBool,
    api_tls: Option<Arc<ReloadableTls>>,
}

impl Readiness {
    /// For a node whose API listener has this TLS configuration.
    #[must_use]
    pub fn new(api_tls: Option<Arc<ReloadableTls>>) -> Self {
        Self(Arc::new(Reasons {
            api_tls,
            ..Reasons::default()
        }))
    }

    /// Sets whether keys are still being imported.
    pub fn set_importing(&self, importing: bool) {
        self.0.importing.store(importing, Ordering::Release);
    }

    /// Marks the node as stopping, irreversibly.
    pub fn set_stopping(&self) {
        self.0.stopping.store(true, Ordering::Release);
    }

    /// Whether [`Self::set_stopping`] was called.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.stopping.load(Ordering::Acquire)
    }

    /// The readiness check in the form that `api` expects. `keys_not_ready` returns the reason, if
    /// any, why the keys keep this node from serving.
    #[must_use]
    pub fn for_api(
        &self,
        keys_not_ready: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> NodeReadiness {
        let readiness = self.clone();
        Arc::new(move || {
            let process_reason = readiness.not_ready_reason().map(str::to_owned);
            match process_reason.or_else(&keys_not_ready) {
                Some(reason) => Err(reason),
                None => Ok(()),
            }
        })
    }

    pub(super) fn not_ready_reason(&self) -> Option<&'static str> {
        if self.is_stopping() {
            // Installed HAProxy files look for these words.
            Some("the node is stopping")
        } else if self.0.importing.load(Ordering::Acquire) {
            Some("keys are being imported")
        } else if self
            .0
            .api_tls
            .as_ref()
            .is_some_and(|tls| has_own_certificate_expired(&tls.expiries(), now_secs()))
        {
            Some("the certificate in api.tls has expired, so clients cannot connect: renew it")
        } else {
            None
        }
    }
}

/// Whether the node's own certificate, the first in the chain, has expired. The rest of the chain
/// is ignored, because clients may not need it.
fn has_own_certificate_expired(expiries: &[Expiry], now_secs: u64) -> bool {
    let own_certificate = expiries
        .iter()
        .find(|expiry| expiry.what == ExpiryKind::Certificate);
    own_certificate.is_some_and(|own_certificate| own_certificate.unix < now_secs.cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_own_certificate_ends_its_readiness() {
        let expiries = [
            (ExpiryKind::Ca, 10),
            (ExpiryKind::Certificate, 100),
            (ExpiryKind::Certificate, 20),
        ]
        .map(|(what, unix)| Expiry {
            what,
            subject: String::new(),
            unix,
        });

        assert!(!has_own_certificate_expired(&expiries, 100));
        assert!(has_own_certificate_expired(&expiries, 101));
    }

    #[test]
    fn imports_and_keys_arrive_and_a_stop_is_for_ever() {
        let readiness = Readiness::default();
        let keys_open = Arc::new(AtomicBool::new(true));
        let is_open = keys_open.clone();
        let keys_not_ready =
            move || (!is_open.load(Ordering::Relaxed)).then(|| "2 keys wait".to_owned());
        let check = readiness.for_api(keys_not_ready);

        assert_eq!(check(), Ok(()));
        readiness.set_importing(true);
        assert_eq!(check(), Err("keys are being imported".to_owned()));

        readiness.set_importing(false);
        assert_eq!(check(), Ok(()));

        keys_open.store(false, Ordering::Relaxed);
        assert_eq!(check(), Err("2 keys wait".to_owned()));

        keys_open.store(true, Ordering::Relaxed);
        readiness.set_stopping();
        assert_eq!(check(), Err("the node is stopping".to_owned()));

        readiness.set_importing(false);
        assert!(check().is_err());
    }
}
