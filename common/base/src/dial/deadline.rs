//! A timeout that excludes DNS lookups. It is for callers that learn the server's name only after
//! the timeout has started, such as code that calls through an SDK.

use std::cell::Cell;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep};

tokio::task_local! {
    /// When the innermost [`timeout_without_lookups`] ends.
    static DEADLINE: Cell<Instant>;
}

/// Runs `work` for at most `limit`, not counting the time that it waits for the first lookup of a
/// name.
pub async fn timeout_without_lookups<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut timer = pin!(sleep(limit));
    let deadline = Cell::new(timer.deadline());

    let work_with_timeout = std::future::poll_fn(|context| {
        if let Poll::Ready(output) = work.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }

        let current_deadline = DEADLINE.with(Cell::get);
        if current_deadline != timer.deadline() {
            timer.as_mut().reset(current_deadline);
        }
        timer.as_mut().poll(context).map(|()| None)
    });

    DEADLINE.scope(deadline, work_with_timeout).await
}

/// Runs `lookup` without counting its duration, up to `limit`, against the enclosing timeout.
pub(super) async fn exclude_from_timeout<T>(limit: Duration, lookup: impl Future<Output = T>) -> T {
    let started = Instant::now();
    // Extend the deadline by the whole limit first, then take back the part that was not used.
    move_deadline(|end| end + limit);
    let output = lookup.await;
    move_deadline(|end| end - limit.saturating_sub(started.elapsed()));
    output
}

fn move_deadline(change: impl FnOnce(Instant) -> Instant) {
    let _outside_of_timeout = DEADLINE.try_with(|deadline| deadline.update(change));
}
