//! The Tokio runtime for openraft, with longer call timeouts and a tick that can be paused.
//!
//! openraft gives an append one heartbeat interval, and a vote its shortest election timeout. Both
//! are too short here for a distant peer or a slow disk. [`crate::peer::latency`] sets the real
//! timeouts; openraft's own are only a backstop.
//!
//! openraft can switch its tick off, but the tick's timer then still wakes the node thirteen times
//! a second. So the timer itself is paused here.

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::watch;

tokio::task_local! {
    /// Task-local because openraft calls its runtime without saying which node the call is for.
    static IS_TICK_PAUSED: watch::Receiver<bool>;
}

/// Runs `start`, which creates a Raft. That Raft does not tick, and so sends no heartbeats, while
/// `is_paused` is true.
pub async fn with_tick_pause<T>(
    is_paused: watch::Receiver<bool>,
    start: impl Future<Output = T>,
) -> T {
    IS_TICK_PAUSED.scope(is_paused, start).await
}

/// Tokio, with openraft's timeouts raised to [`CALL_TIMEOUT_MAX`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LenientRuntime;

type Tokio = TokioRuntime;

impl AsyncRuntime for LenientRuntime {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Sleep = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Tokio as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <Tokio as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: OptionalSend> = <Tokio as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <Tokio as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <Tokio as AsyncRuntime>::OneshotReceiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match IS_TICK_PAUSED.try_with(Clone::clone) {
            Ok(is_paused) => Tokio::spawn(IS_TICK_PAUSED.scope(is_paused, future)),
            Err(_) => Tokio::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Box::pin(Tokio::sleep(duration))
    }

    /// In openraft 0.9 only the tick calls this; its other timers use `sleep` and `timeout`.
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        let is_paused = IS_TICK_PAUSED.try_with(Clone::clone);

        Box::pin(async move {
            Tokio::sleep_until(deadline).await;
            if let Ok(mut is_paused) = is_paused {
                // A closed channel ends the pause too.
                drop(is_paused.wait_for(|is_paused| !is_paused).await);
            }
        })
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Tokio::timeout(duration.max(CALL_TIMEOUT_MAX), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Tokio::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        Tokio::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Tokio::thread_rng()
    }

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        Tokio::oneshot()
    }
}

/// Upper limit on the timeouts that are derived from measured latency. It allows for twice the sum
/// of 300 ms of network latency and 300 ms of disk latency.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    const TICK: Duration = Duration::from_millis(75);

    #[tokio::test(start_paused = true)]
    async fn a_paused_tick_comes_when_the_pause_ends_and_other_timers_run_on() {
        let (pause, is_paused) = watch::channel(true);
        let (tick, retry) = with_tick_pause(is_paused, async {
            let tick = LenientRuntime::spawn(async {
                LenientRuntime::sleep_until(Instant::now() + TICK).await
            });
            let retry = LenientRuntime::spawn(async { LenientRuntime::sleep(TICK).await });
            (tick, retry)
        })
        .await;

        sleep(TICK * 10).await;
        assert!(retry.is_finished());
        assert!(!tick.is_finished());

        let resumed = Instant::now();
        pause.send_replace(false);
        tick.await.unwrap();
        assert_eq!(resumed.elapsed(), Duration::ZERO);
    }
}
