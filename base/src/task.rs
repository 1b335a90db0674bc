//! Runs futures and blocking work cheaply.
//!
//! Tokio compiles its task machinery anew for each type of future or closure. With hundreds of
//! them, that is a noticeable part of an optimized build. [`spawn`] and [`spawn_blocking`] box the
//! work instead.

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::task::{JoinError, JoinHandle};

type AnyOutput = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
    // Boxed first, so that the adapter is compiled once for each type of output.
    Task(spawn_boxed(future.boxed().map(erase).boxed()), PhantomData)
}

/// Like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    Task(
        spawn_blocking_boxed(Box::new(|| erase(work()))),
        PhantomData,
    )
}

fn erase(output: impl Any + Send) -> AnyOutput {
    Box::new(output)
}

fn spawn_boxed(future: BoxFuture<'static, AnyOutput>) -> JoinHandle<AnyOutput> {
    tokio::spawn(future)
}

fn spawn_blocking_boxed(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

/// Like a [`JoinHandle`]: the task goes on if this is dropped.
#[derive(Debug)]
pub struct Task<T>(JoinHandle<AnyOutput>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    #[expect(
        clippy::expect_used,
        reason = "only work that yields a `T` makes a `Task<T>`"
    )]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0
            .poll_unpin(context)
            .map_ok(|output| *output.downcast().expect("the output has the task's type"))
    }
}

/// Polls `future` only when its own waker has fired. `select!` and `join!` poll all of their futures
/// each time that one of them wakes the task.
pub async fn poll_only_when_woken<T>(future: impl Future<Output = T>) -> Option<T> {
    FuturesUnordered::from_iter([future]).next().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_task_yields_its_output_or_its_panic() {
        assert_eq!(spawn(async { "text" }).await.unwrap(), "text");
        assert_eq!(spawn_blocking(|| vec![7]).await.unwrap(), [7]);

        for task in [
            spawn::<()>(async { panic!("on purpose") }),
            spawn_blocking(|| panic!("on purpose")),
        ] {
            assert!(task.await.unwrap_err().is_panic());
        }
    }

    #[tokio::test]
    async fn a_task_runs_although_nobody_waits_for_it() {
        let (first, first_ran) = oneshot::channel();
        let (second, second_ran) = oneshot::channel();

        drop(spawn(async { first.send(1) }));
        drop(spawn_blocking(|| second.send(2)));

        assert_eq!((first_ran.await, second_ran.await), (Ok(1), Ok(2)));
    }
}
