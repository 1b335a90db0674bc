//! Keeps a rarely woken future from being polled along with busy ones.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

/// Polls `future` only when its own waker has fired. `select!` and `join!` poll all of their futures
/// each time that one of them wakes the task.
pub async fn poll_only_when_woken<T>(future: impl Future<Output = T>) -> Option<T> {
    [future]
        .into_iter()
        .collect::<FuturesUnordered<_>>()
        .next()
        .await
}
