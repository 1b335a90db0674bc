//! Limits how many requests are repeated, so that a slow cluster does not get its load twice.
//!
//! As in gRPC and linkerd, answers earn retries. But a failed node holds a whole burst, which such a
//! budget alone would give up. So once a retry succeeds, all that wait may follow it, unless late
//! answers show that the node is only slow.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until};

/// How many retries a budget holds. More would be all that some clients have in flight, and none are
/// needed: one that succeeds releases the rest.
pub(crate) const RETRIES_HELD: usize = 2;

/// What a retry costs. An answer earns 1.
const RETRY_COST: u32 = 10;

/// What a retry earns by being quick, or by succeeding at the slow endpoint itself, so that their number
/// doubles while that lasts. One node may be slow alone. Behind a balancer, some nodes answer late because
/// they have waited for an election, while another is silent. Under overload, few retries do either.
const EARNED_BY_GOOD_RETRY: usize = 2 * RETRY_COST as usize;

/// How often one request is exempted from the budget, so that an empty budget still finds the node
/// that answers.
const EXEMPTION_INTERVAL: Duration = Duration::from_millis(400);

/// The budget of one class of requests.
pub(crate) struct RetryBudget {
    balance: Semaphore,
    balance_max: usize,
    next_exemption_at: tokio::sync::Mutex<Instant>,
    may_follow: Notify,
    /// Until when each endpoint counts as slow.
    slow_until: Mutex<BTreeMap<usize, Instant>>,
}

/// One request's use of a budget.
pub(crate) struct Retries<'b> {
    budget: &'b RetryBudget,
    is_exempt: bool,
}

impl RetryBudget {
    /// A full budget that holds so many retries.
    pub(crate) fn new(retries: usize) -> Self {
        let balance_max = retries * RETRY_COST as usize;
        Self {
            balance: Semaphore::new(balance_max),
            balance_max,
            next_exemption_at: Instant::now().into(),
            may_follow: Notify::new(),
            slow_until: Mutex::default(),
        }
    }

    pub(crate) const fn for_request(&self) -> Retries<'_> {
        Retries {
            budget: self,
            is_exempt: false,
        }
    }

    /// `node` has answered a first attempt. `late` is the time that this took, if a retry was due.
    pub(crate) fn record_answer(&self, node: usize, late: Option<Duration>) {
        if let Some(took) = late {
            self.slow_until.lock().insert(node, Instant::now() + took);
        }
        self.earn(1);
    }

    /// `node` has answered a retry of what `first_node` has not.
    pub(crate) fn record_successful_retry(&self, node: usize, first_node: usize, is_late: bool) {
        let is_slow = self.slow_until.lock().get(&first_node) > Some(&Instant::now());
        if !is_slow {
            self.may_follow.notify_waiters();
            self.earn(self.balance_max);
        } else if node == first_node || !is_late {
            self.earn(EARNED_BY_GOOD_RETRY);
        } else {
            self.earn(1);
        }
    }

    fn earn(&self, amount: usize) {
        let room = self
            .balance_max
            .saturating_sub(self.balance.available_permits());
        self.balance.add_permits(amount.min(room));
    }

    async fn exemption(&self) {
        let mut next_at = self.next_exemption_at.lock().await;
        // While late answers come, they earn the retries.
        let due = || {
            self.slow_until
                .lock()
                .values()
                .copied()
                .fold(*next_at, Instant::max)
        };
        while due() > Instant::now() {
            sleep_until(due()).await;
        }
        *next_at = Instant::now() + EXEMPTION_INTERVAL;
    }
}

impl Retries<'_> {
    /// Waits until the request may be sent once more. Cancel safe.
    pub(crate) async fn pay(&mut self) {
        if self.is_exempt {
            return;
        }

        tokio::select! {
            biased;
            () = self.budget.exemption() => self.is_exempt = true,
            Ok(cost) = self.budget.balance.acquire_many(RETRY_COST) => cost.forget(),
            () = self.budget.may_follow.notified() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use futures::future::join_all;

    const SECOND: Duration = Duration::from_secs(1);

    /// How many of 20 waiting requests may retry after the event.
    fn retries_after(budget: &RetryBudget, event: impl FnOnce()) -> usize {
        let count = std::cell::Cell::new(0);
        let waiting = join_all((0..20).map(async |_| {
            budget.for_request().pay().await;
            count.set(count.get() + 1);
        }));
        let mut waiting = tokio::task::unconstrained(waiting).fuse();

        (&mut waiting).now_or_never();
        event();
        waiting.now_or_never();
        count.get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_cluster_gets_a_tenth_more_but_each_quick_retry_earns_two() {
        let budget = RetryBudget::new(8);
        let answers = |count| (0..count).for_each(|_| budget.record_answer(0, Some(SECOND)));
        answers(1_000);
        assert_eq!(retries_after(&budget, || ()), 8, "none is exempt");
        assert_eq!(retries_after(&budget, || answers(30)), 3);

        let elsewhere = || (0..20).for_each(|_| budget.record_successful_retry(1, 0, true));
        assert_eq!(retries_after(&budget, elsewhere), 2);
        let quick = || (0..3).for_each(|_| budget.record_successful_retry(1, 0, false));
        assert_eq!(retries_after(&budget, quick), 6);
        assert_eq!(
            retries_after(&budget, || budget.record_successful_retry(0, 0, true)),
            2
        );
    }

    #[tokio::test(start_paused = true)]
    async fn all_follow_a_retry_that_gets_past_a_failed_node() {
        for node in [0, 1] {
            let budget = RetryBudget::new(2);
            budget.record_answer(0, Some(SECOND));
            tokio::time::advance(SECOND).await;

            // A leader that is cut off still signs what needs no quorum.
            budget.record_answer(0, None);
            assert_eq!(
                retries_after(&budget, || budget.record_successful_retry(node, 0, true)),
                20
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_budget_exempts_one_more_request_in_each_interval() {
        let budget = RetryBudget::new(0);
        let began = Instant::now();
        let mut requests = [(); 3].map(|()| budget.for_request());
        for (number, request) in (0..).zip(&mut requests) {
            request.pay().await;
            request.pay().await;
            assert_eq!(began.elapsed(), EXEMPTION_INTERVAL * number);
        }
    }
}
