//! The holders that have lately given this node a wrong partial signature.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this long without a wrong answer, a holder gets another chance.
const SUSPECT_TIME: Duration = Duration::from_secs(600);

/// The time of the last wrong answer, by node id. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Suspects(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl Suspects {
    /// Returns whether the suspicion is new.
    pub(crate) fn add(&self, node: u64) -> bool {
        self.0.lock().insert(node, Instant::now()).is_none()
    }

    pub(crate) fn nodes(&self) -> Vec<u64> {
        let mut last_wrong = self.0.lock();
        last_wrong.retain(|_, time| time.elapsed() < SUSPECT_TIME);
        last_wrong.keys().copied().collect()
    }
}
