//! Lets a message wait while its key is getting new shares.
//!
//! The holders do not stop at the same moment. A message that some have signed with their old shares is in the
//! watermarks that come with the new ones, and is never signed again. So a node starts no round for a key once its
//! own holder is told to stop, and that holder first answers the rounds that are under way.

use consigner_rules::PublicKey;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a holder goes on signing after the order to stop. It covers the spread of that order among the hosts,
/// and a round's way to them.
pub(crate) const DRAIN_TIME: Duration = Duration::from_millis(250);

/// How long after the stop a message waits for the new shares. If the command has died, they never come.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// The pause between two looks. The other holders do not tell this node when they have their shares, so it must ask again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The keys that an import has stopped within the last [`WAIT_MAX`].
#[derive(Default)]
pub(crate) struct Dealings(Mutex<HashMap<PublicKey, Dealing>>);

#[derive(Clone, Copy)]
struct Dealing {
    ends_at: Instant,
    is_accepted_here: bool,
}

impl Dealings {
    pub(crate) fn note_stop(&self, keys: &[PublicKey]) {
        let now = Instant::now();
        let dealing = Dealing {
            ends_at: now + WAIT_MAX,
            is_accepted_here: false,
        };
        let mut dealings = self.0.lock();
        dealings.retain(|_, dealing| dealing.ends_at > now);
        dealings.extend(keys.iter().map(|key| (*key, dealing)));
    }

    pub(crate) fn note_accept(&self, keys: &[PublicKey]) {
        let mut dealings = self.0.lock();
        for key in keys {
            if let Some(dealing) = dealings.get_mut(key) {
                dealing.is_accepted_here = true;
            }
        }
    }

    /// Runs `ask` once this host has its new share, and again while the others may still be getting theirs.
    pub(super) async fn wait_out<T, F: Future<Output = T>>(
        &self,
        key: &PublicKey,
        ask: impl Fn() -> F,
        lacks_shares: impl Fn(&T) -> bool,
    ) -> T {
        // Counted from the message's arrival, so that one stop after another cannot keep it for ever.
        let deadline = Instant::now() + WAIT_MAX;
        let current = || {
            let dealing = self.0.lock().get(key).copied();
            dealing.filter(|dealing| Instant::now() < dealing.ends_at.min(deadline))
        };
        loop {
            if current().is_none_or(|dealing| dealing.is_accepted_here) {
                let answer = ask().await;
                if !lacks_shares(&answer) || current().is_none() {
                    return answer;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    const KEY: PublicKey = PublicKey([1; 48]);

    /// When a message is asked about, if the holders have their shares only `after` this time.
    async fn asked_at(dealings: &Dealings, key: PublicKey, after: Duration) -> Vec<Duration> {
        let began = Instant::now();
        let times = RefCell::new(Vec::new());
        let ask = || async {
            times.borrow_mut().push(began.elapsed());
            began.elapsed() < after
        };
        dealings.wait_out(&key, ask, |lacks| *lacks).await;
        times.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_waits_for_this_holders_share_and_then_for_the_others() {
        let dealings = Dealings::default();
        dealings.note_stop(&[KEY]);
        let other = asked_at(&dealings, PublicKey([2; 48]), WAIT_MAX).await;
        assert_eq!(other, [Duration::ZERO]);

        let accept = async {
            sleep(RETRY_PAUSE * 5 / 2).await;
            dealings.note_accept(&[KEY]);
        };
        let (times, ()) = tokio::join!(asked_at(&dealings, KEY, RETRY_PAUSE * 4), accept);
        assert_eq!(times, [RETRY_PAUSE * 3, RETRY_PAUSE * 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_if_the_shares_never_come() {
        let dealings = Dealings::default();
        dealings.note_stop(&[KEY]);

        assert_eq!(asked_at(&dealings, KEY, Duration::MAX).await, [WAIT_MAX]);
        assert_eq!(
            asked_at(&dealings, KEY, Duration::MAX).await,
            [Duration::ZERO]
        );
    }
}
