//! Finds out whether a block or vote was lost after a request for it got no signature.
//!
//! Most are not: another client has asked for the same duty, or the sidecar has asked another node.
//! The replicated history says so within moments. It does not say whether a node then made the
//! signature, so a duty that fails only after it is recorded is not found here.

use super::duty_progress::{DutyProgress, is_same_duty};
use crate::metrics;
use consigner_base::time::now_ms;
use consigner_net::LogThrottle;
use consigner_raft::Cluster;
use consigner_rules::PublicKey;
use consigner_rules::slashing::AgreedDuty;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// How long another request has to get the duty signed: the preferred client's turn, and the
/// sidecar's deadline after it.
const GRACE: Duration = Duration::from_secs(8);

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A request for a block or a vote that got no signature.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unsigned {
    pub(super) key: PublicKey,
    pub(super) duty: AgreedDuty,
    /// The label `reason` in the metrics.
    pub(super) reason: &'static str,
    /// Whether the answer was 412, as opposed to a failure of this node.
    pub(super) is_refused: bool,
}

struct Pending {
    request: Unsigned,
    answered_at_ms: u64,
    grace_ends: Instant,
}

/// The duties whose fate is not known yet: at most one block and one vote for each key.
pub struct UnsignedDuties {
    cluster: Cluster,
    pending: Mutex<HashMap<(PublicKey, Discriminant<AgreedDuty>), Pending>>,
    log: LogThrottle,
}

impl UnsignedDuties {
    #[must_use]
    pub fn new(cluster: Cluster) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            pending: Mutex::default(),
            log: LogThrottle::new("duties lost"),
        })
    }

    /// Follows the duty of this request until it is signed or lost.
    pub(super) fn follow(self: &Arc<Self>, request: Unsigned) {
        let entry = Pending {
            request,
            answered_at_ms: now_ms(),
            grace_ends: Instant::now() + GRACE,
        };
        if self.settle(&entry, false) {
            return;
        }

        let mut pending = self.pending.lock();
        // A request is also dropped when the runtime ends.
        if pending.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(Self::settle_all(Arc::downgrade(self)));
        }

        // Of several requests for one duty, the last one says why it was lost.
        let place = (request.key, discriminant(&request.duty));
        if pending
            .get(&place)
            .is_none_or(|earlier| is_same_duty(earlier.request.duty, request.duty))
        {
            pending.insert(place, entry);
        }
    }

    /// Runs until no duty is pending.
    async fn settle_all(duties: Weak<Self>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(duties) = duties.upgrade() else {
                return;
            };

            let is_in_contact = duties.cluster.is_in_contact();
            let now = Instant::now();
            let mut pending = duties.pending.lock();
            if is_in_contact {
                pending.retain(|_, entry| !duties.settle(entry, entry.grace_ends <= now));
            } else {
                // A node that is cut off does not see what the others sign.
                pending
                    .values_mut()
                    .for_each(|entry| entry.grace_ends = now + GRACE);
            }

            if pending.is_empty() {
                pending.shrink_to_fit();
                return;
            }
        }
    }

    /// Records the duty's fate if it is known, and returns whether it is.
    fn settle(&self, entry: &Pending, is_grace_over: bool) -> bool {
        let Unsigned {
            key,
            duty,
            reason,
            is_refused,
        } = entry.request;

        match self
            .cluster
            .read(|state| DutyProgress::of(state, &key, duty))
        {
            None => {}
            Some(DutyProgress::Signed) if is_refused => {
                self.cluster.activity().rival(entry.answered_at_ms);
            }
            Some(DutyProgress::Signed) => {}
            // The validator went on signing while this node was cut off.
            Some(DutyProgress::Past) if !is_refused => {}
            Some(DutyProgress::Open) if !is_grace_over => return false,
            Some(DutyProgress::Open | DutyProgress::Past) => {
                metrics::count_lost_duty(reason);
                if self.log.may_write() {
                    tracing::warn!(%key, ?duty, reason, "a duty is lost");
                }
            }
        }
        true
    }
}
