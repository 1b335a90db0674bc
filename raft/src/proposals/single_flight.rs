//! Lets concurrent callers share one answer.
//!
//! A caller joins the next round, never one that began before it arrived, so no answer is older
//! than its call. The query must have its own timeout.

use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};

/// Shares the answers to one query. At most one round is running, and at most one is gathering
/// callers.
pub struct SingleFlight<A> {
    /// Held while a round is running.
    turn: tokio::sync::Mutex<()>,
    /// The round that newcomers join.
    gathering: Mutex<Option<Round<A>>>,
}

type Round<A> = Arc<OnceLock<A>>;

impl<A> Default for SingleFlight<A> {
    fn default() -> Self {
        Self {
            turn: tokio::sync::Mutex::default(),
            gathering: Mutex::default(),
        }
    }
}

impl<A: Clone> SingleFlight<A> {
    /// Returns the answer to a query that started after this call. `query` runs only if no other
    /// caller of the same round has run its own. If that caller is cancelled, the next one of the
    /// round takes over.
    pub async fn run_shared(&self, query: impl Future<Output = A>) -> A {
        let round = self.join();
        let _turn = self.turn.lock().await;
        if let Some(answer) = round.get() {
            return answer.clone();
        }

        self.close(&round);
        let answer = query.await;
        round.get_or_init(|| answer).clone()
    }

    fn join(&self) -> Round<A> {
        let mut gathering = self.gathering.lock();
        Arc::clone(gathering.get_or_insert_with(Arc::default))
    }

    /// From here on newcomers gather for the next round.
    fn close(&self, round: &Round<A>) {
        let mut gathering = self.gathering.lock();
        if gathering
            .as_ref()
            .is_some_and(|gathering| Arc::ptr_eq(gathering, round))
        {
            *gathering = None;
        }
    }
}

#[cfg(test)]
mod tests;
