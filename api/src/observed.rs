//! What the listeners learn from their callers, for the node's description in the status.

use crate::admission::own_refusal::OwnRefusal;
use consigner_net::Peer;
use consigner_net::wire::PROBER_HEADER;
use consigner_status::{Description, Prober, Probes};
use consigner_wire::client_paths::PROBE_LIFE;
use http::HeaderMap;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// With more sidecars and balancers than this, a node cannot tell which ones reach it.
const PROBERS_MAX: usize = 512;

/// The length of the longest host name that Linux allows.
const ID_BYTES_MAX: usize = 64;

/// The observations of all listeners of one node.
#[derive(Debug)]
pub struct Observed {
    pub(crate) own_refusal: OwnRefusal,
    pub(crate) last_backup_ms: Mutex<Option<u64>>,
    /// The name and the last health check of each sidecar and balancer, by its id.
    probers: Mutex<BTreeMap<String, (String, Instant)>>,
    started_at: Instant,
}

impl Default for Observed {
    fn default() -> Self {
        Self {
            own_refusal: OwnRefusal::default(),
            last_backup_ms: Mutex::default(),
            probers: Mutex::default(),
            started_at: Instant::now(),
        }
    }
}

impl Observed {
    /// Records an admitted health check with these headers, if it is that of a sidecar or balancer.
    pub(crate) fn record_health_check(&self, peer: &Peer, headers: &HeaderMap) {
        let id = headers.get(PROBER_HEADER).and_then(|id| id.to_str().ok());
        if let Some(id) = id.filter(|id| id.len() <= ID_BYTES_MAX) {
            self.record_prober(id, format!("{} at {}", peer.name(), peer.addr.ip()));
        }
    }

    fn record_prober(&self, id: &str, name: String) {
        let mut probers = self.probers.lock();
        if !probers.contains_key(id) {
            probers.retain(|_, (_, at)| at.elapsed() <= PROBE_LIFE);
            if probers.len() > PROBERS_MAX {
                return;
            }
        }
        probers.insert(id.to_owned(), (name, Instant::now()));
    }

    /// Adds the observations to `description`.
    pub fn add_to(&self, description: Description) -> Description {
        Description {
            warnings: self.own_refusal.warning().into_iter().collect(),
            probes: self.probes(),
            last_backup_ms: *self.last_backup_ms.lock(),
            ..description
        }
    }

    fn probes(&self) -> Option<Probes> {
        let probers = self.probers.lock();
        let recent = probers
            .iter()
            .filter(|(_, (_, at))| at.elapsed() <= PROBE_LIFE);
        let probers: Vec<_> = recent
            .map(|(id, (name, at))| Prober {
                id: id.clone(),
                name: Some(name.clone()),
                age_ms: at.elapsed().as_millis().try_into().unwrap_or(u64::MAX),
            })
            .collect();
        (probers.len() <= PROBERS_MAX).then(|| Probes {
            is_early: self.started_at.elapsed() < PROBE_LIFE,
            probers,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn too_many_probers_make_the_paths_unknown_only_while_they_last() {
        let observed = Observed::default();
        for id in 0..2 * PROBERS_MAX {
            observed.record_prober(&id.to_string(), String::new());
        }
        assert_eq!(observed.probers.lock().len(), PROBERS_MAX + 1);
        assert_eq!(observed.probes(), None);

        tokio::time::advance(2 * PROBE_LIFE).await;
        observed.record_prober("last", "client".to_owned());
        let prober = Prober {
            id: "last".to_owned(),
            name: Some("client".to_owned()),
            age_ms: 0,
        };
        assert_eq!(
            observed.probes(),
            Some(Probes {
                is_early: false,
                probers: vec![prober]
            })
        );
    }
}
