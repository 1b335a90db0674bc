//! Defers the signals that end the process, so that a job can finish a step that must not be cut off. For
//! example, a threshold key cannot sign between its stop and the arrival of its new shares.

use futures::stream::{self, StreamExt as _};
use signal_hook::flag::{register, register_conditional_default};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use tokio::signal::unix::{SignalKind, signal};

const SIGNALS: [SignalKind; 3] = [
    SignalKind::interrupt(),
    SignalKind::terminate(),
    SignalKind::hangup(),
];

/// Whether a signal ends the process. A signal handler cannot be removed, so [`stop_deferring`] adds
/// another that ends the process while this flag is set.
static ENDS_ON_SIGNAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Whether a signal has come since [`defer`] was first called. The flag also records signals that come after
/// the work, when `defer` no longer listens.
static WAS_SIGNALLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Runs `work` to its end, and calls `on_signal` for each SIGINT, SIGTERM or SIGHUP meanwhile. A
/// second one does no more than the first, because `timeout` and a closing terminal send two. The
/// process ignores these signals afterwards, so the command must end soon, or call [`stop_deferring`].
pub async fn defer<T>(work: impl Future<Output = T>, on_signal: impl Fn()) -> std::io::Result<T> {
    ENDS_ON_SIGNAL.store(false, Ordering::SeqCst);
    let mut signals = stream::SelectAll::new();
    for kind in SIGNALS {
        if !is_ignored(kind) {
            register(kind.as_raw_value(), Arc::clone(&WAS_SIGNALLED))?;
            let mut signal = signal(kind)?;
            signals.push(stream::poll_fn(move |context| signal.poll_recv(context)));
        }
    }

    tokio::pin!(work);
    loop {
        tokio::select! {
            biased;
            Some(()) = signals.next() => on_signal(),
            result = &mut work => return Ok(result),
        }
    }
}

/// Lets the signals end the process again, for a command that has further steps. Returns whether one has
/// come meanwhile, in which case the command must take none of those steps.
pub fn stop_deferring() -> std::io::Result<bool> {
    ENDS_ON_SIGNAL.store(true, Ordering::SeqCst);
    for kind in SIGNALS.into_iter().filter(|kind| !is_ignored(*kind)) {
        register_conditional_default(kind.as_raw_value(), Arc::clone(&ENDS_ON_SIGNAL))?;
    }
    Ok(WAS_SIGNALLED.load(Ordering::SeqCst))
}

/// Whether the process ignores this signal, as it does SIGHUP under `nohup`. Only Linux reveals that
/// without unsafe code; elsewhere the answer is `false`.
fn is_ignored(kind: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (kind.as_raw_value() - 1)) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_signal_after_the_work_is_not_lost() {
        defer(async {}, || ()).await.unwrap();
        signal_hook::low_level::raise(SignalKind::terminate().as_raw_value()).unwrap();
        assert!(stop_deferring().unwrap());
    }
}
