//! What this node has seen of the members' holders: who lies, and whether enough of them answer.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// After this long without a wrong answer, a holder gets another chance.
const SUSPECT_TIME: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct OtherHolders {
    /// The time of the last wrong partial signature, by node id.
    last_wrong: Mutex<BTreeMap<u64, Instant>>,
    /// Names the silent holders while too few answer.
    pub(crate) shortage: Mutex<Option<String>>,
}

impl OtherHolders {
    /// Returns whether the suspicion is new.
    pub(crate) fn suspect(&self, node: u64) -> bool {
        self.last_wrong
            .lock()
            .insert(node, Instant::now())
            .is_none()
    }

    pub(crate) fn suspects(&self) -> Vec<u64> {
        let mut last_wrong = self.last_wrong.lock();
        last_wrong.retain(|_, time| time.elapsed() < SUSPECT_TIME);
        last_wrong.keys().copied().collect()
    }
}
