//! A node in its own process: runs until a signal, the end of standard input, or a fatal error.
//! SIGHUP reads its TLS files and tokens again.

use super::preflight::Prepared;
use super::starting::Watchdog;
use super::{Node, OnFatal};
use crate::config::{Config, LogConfig};
use consigner_base::error::{Context as _, Result};
use std::io::Read as _;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// The longest that a graceful shutdown may take, so that the process exits within the documented
/// 10 s. Anything still running then is abandoned.
const STOP_DEADLINE: Duration = Duration::from_millis(9_500);

/// Runs a node until it is asked to stop, then stops it gracefully.
///
/// A fatal error after startup (disk failure, diverged state) ends the process at once with exit
/// code 1: nothing may be acknowledged after such an error, and a graceful shutdown would write to
/// the same disk.
pub async fn until_stopped(
    prepared: Prepared,
    version: &'static str,
    watchdog: Option<Watchdog>,
    stop_with_stdin: bool,
) -> Result<()> {
    let hardening = consigner_keys::harden_process();
    if hardening.is_complete() {
        tracing::info!("{hardening}");
    } else {
        tracing::warn!("{hardening}");
    }

    // Install the handlers first, so that a signal during startup also stops the node gracefully.
    let install_handler = |kind| signal(kind).context("cannot install signal handlers");
    let mut terminate = install_handler(SignalKind::terminate())?;
    let mut interrupt = install_handler(SignalKind::interrupt())?;
    let mut hangup = install_handler(SignalKind::hangup())?;

    let mut stop_signal = pin!(async {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
            () = stdin_closed(stop_with_stdin) => "the supervisor is gone",
        }
    });

    let mut start = pin!(async {
        let _until_started = watchdog;
        Node::start(prepared, version, exit_on_fatal()).await
    });

    let (running_node, reason) = tokio::select! {
        running_node = &mut start => {
            let node = running_node?;
            loop {
                tokio::select! {
                    reason = &mut stop_signal => break (Some(node), reason),
                    _ = hangup.recv() => node.reload_files().await,
                }
            }
        }
        reason = &mut stop_signal => (None, reason),
    };

    tracing::info!(why = reason, "stopping");
    let stop = async {
        let node = match running_node {
            Some(node) => node,
            None => start.await?,
        };
        node.stop().await;
        Ok(())
    };

    tokio::time::timeout(STOP_DEADLINE, stop)
        .await
        .unwrap_or_else(|_| {
            tracing::warn!(
                "shutdown took too long and was aborted; the Raft log on disk is complete"
            );
            Ok(())
        })
}

/// Starts a watchdog that ends the process if startup hangs, for example on a dead mount. Call this
/// before the preflight; [`until_stopped`] stops the watchdog.
pub fn watch_start(config: &Config) -> Result<Watchdog> {
    let log = LogConfig {
        level: "error".to_owned(),
        format: config.log.format,
    };

    let exit = move |reason: &str| {
        // During the preflight there is no log yet.
        super::logging::start(&log);
        exit_on_fatal()(reason);
    };
    Watchdog::start(config, Arc::new(exit))
}

fn exit_on_fatal() -> OnFatal {
    Arc::new(|reason: &str| {
        // The guard is dropped even if logging panics, so the process always exits.
        let _exit = ExitOnDrop;
        tracing::error!(reason, "fatal error: the node is exiting");
    })
}

/// Ends the process with exit code 1 when it is dropped, after the last lines of the log.
struct ExitOnDrop;

impl Drop for ExitOnDrop {
    fn drop(&mut self) {
        exit_process(1);
    }
}

/// Flushes the log, and ends the process without running the destructors of C libraries.
///
/// AWS-LC's destructor frees its random generator. A thread that then begins its first TLS
/// handshake aborts the process, and the supervisor sees SIGABRT instead of the exit code.
pub fn exit_process(code: u8) -> ! {
    super::logging::finish();
    signal_hook::low_level::exit(code.into())
}

/// Completes when standard input is closed. Never completes if `watch` is false.
async fn stdin_closed(watch: bool) {
    if !watch {
        return std::future::pending().await;
    }

    let (sender, receiver) = oneshot::channel();
    // A thread of its own: tokio's stdin would hold up the end of the runtime.
    let spawned = std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(move || {
            let mut buffer = [0; 64];
            while std::io::stdin()
                .read(&mut buffer)
                .is_ok_and(|read| read > 0)
            {}
            let _nobody_waits = sender.send(());
        });
    if let Err(error) = spawned {
        tracing::error!(%error, "standard input cannot be watched");
        return std::future::pending().await;
    }

    let _ended = receiver.await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_testkit::process::{is_child, output, this_test};
    use std::thread;

    fn draw_in_new_threads(count: usize) {
        for _ in 0..count {
            thread::spawn(|| aws_lc_rs::rand::fill(&mut [0; 32]).unwrap())
                .join()
                .unwrap();
        }
    }

    #[test]
    fn a_fatal_error_exits_with_1_while_other_threads_start_to_use_tls() {
        if is_child() {
            for _ in 0..8 {
                thread::spawn(|| draw_in_new_threads(10_000));
            }
            draw_in_new_threads(10);
            return exit_on_fatal()("the disk failed");
        }

        for _ in 0..20 {
            let status = output(&mut this_test()).status;
            assert_eq!(status.code(), Some(1), "{status}");
        }
    }
}
