//! Writes log lines to stderr, as text or JSON, through a queue, so that logging never waits for
//! the reader.

mod noise;
mod queue;

use crate::config::{LogConfig, LogFormat};
use noise::NoiseFilter;
use queue::Queue;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write as _;
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Set once the writer thread is running.
static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// How long a panicking thread waits for its line to be written: a second panic would abort the
/// process.
const PANIC_TIMEOUT: Duration = Duration::from_millis(50);

/// These libraries log their internals at INFO. [`NoiseFilter`] filters openraft further.
const VERBOSE_LIBRARIES: [&str; 3] = ["openraft=warn", "sled=warn", "hyper_util=warn"];

/// Libraries that log requests and responses at DEBUG and TRACE, including tokens and secrets. Each
/// name is a module prefix. Those set to OFF log failed calls that this program reports itself,
/// with fewer details.
const LEVEL_CAPS: [(&str, LevelFilter); 9] = [
    ("aws_", LevelFilter::INFO),
    ("rustify", LevelFilter::OFF),
    ("vaultrs", LevelFilter::OFF),
    ("reqwest", LevelFilter::INFO),
    ("h2", LevelFilter::INFO),
    ("hyper", LevelFilter::INFO),
    ("rustls", LevelFilter::INFO),
    ("tokio_rustls", LevelFilter::INFO),
    ("tower", LevelFilter::INFO),
];

/// Starts logging for the whole process, once. Call [`finish`] before the process exits.
pub fn start(config: &LogConfig) {
    let queue = Arc::new(Queue::default());
    let writer_queue = queue.clone();
    let report_dropped = |count: u64| {
        tracing::error!(
            count,
            "log lines were dropped: they could not be written to standard error"
        )
    };

    let thread = std::thread::Builder::new().name("log".to_owned());
    let writer =
        match thread.spawn(move || writer_queue.write_to(std::io::stderr(), report_dropped)) {
            Ok(_detached) => BoxMakeWriter::new(QUEUE.get_or_init(|| queue).clone()),
            // No thread can be spawned, so the node cannot run either. Write directly, so that the
            // log can say why.
            Err(_) => BoxMakeWriter::new(std::io::stderr),
        };

    // The subscriber would report its own errors straight to stderr.
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter_directives(&config.level)))
        .with_writer(writer)
        .with_ansi(false)
        .log_internal_errors(false);
    let noise = noise_filter(&config.level);
    let _already_initialized = match config.format {
        LogFormat::Text => subscriber.finish().with(noise).try_init(),
        LogFormat::Json => subscriber
            .json()
            .flatten_event(true)
            .finish()
            .with(noise)
            .try_init(),
    };

    std::panic::set_hook(Box::new(log_panic));
}

/// Writes what is still queued. A stalled log delays the end of the process by two seconds at most.
pub fn finish() {
    if let Some(queue) = QUEUE.get() {
        queue.finish();
    }
}

/// Lines that were not written since the start.
#[must_use]
pub fn dropped() -> u64 {
    QUEUE.get().map_or(0, |queue| queue.dropped())
}

/// One plain line on stderr, whatever the level; through the queue if there is one.
pub fn plain(text: &str) {
    let line = format!("{text}\n");
    match QUEUE.get() {
        Some(queue) => queue.push(line.into()),
        None => drop(std::io::stderr().write_all(line.as_bytes())),
    }
}

/// Replaces the standard hook, which writes straight to stderr and would hang if that is stalled.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let trace = Backtrace::capture();
    let trace = if trace.status() == BacktraceStatus::Captured {
        format!("\n{trace}")
    } else {
        String::new()
    };
    let text = format!(
        "thread '{}' {panic}{trace}",
        thread.name().unwrap_or("unnamed")
    );

    if tracing::enabled!(Level::ERROR) {
        tracing::error!("{text}");
    } else {
        plain(&text);
    }

    if let Some(queue) = QUEUE.get() {
        queue.wait(PANIC_TIMEOUT);
    }
}

/// The filter for repetitive lines; `None` at debug and trace level, where every failed call should
/// be logged.
fn noise_filter(level: &str) -> Option<NoiseFilter> {
    (!matches!(level, "debug" | "trace")).then(NoiseFilter::default)
}

/// The filter directives for a level. A cap lowers a library's level and never raises it.
fn filter_directives(level: &str) -> String {
    let requested: LevelFilter = level.parse().unwrap_or(LevelFilter::INFO);
    let capped = LEVEL_CAPS
        .iter()
        .map(|(target, cap)| format!("{target}={}", requested.min(*cap)));
    let quiet = VERBOSE_LIBRARIES
        .iter()
        .filter(|_| matches!(level, "info" | "debug"))
        .map(|directive| (*directive).to_owned());

    std::iter::once(level.to_owned())
        .chain(capped)
        .chain(quiet)
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use tracing_subscriber::Layer;
    use tracing_subscriber::layer::Context;

    /// Records the target and level of each event.
    #[derive(Clone, Default)]
    struct Seen(Arc<Mutex<Vec<String>>>);

    impl<S: tracing::Subscriber> Layer<S> for Seen {
        fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
            let line = format!("{} {}", event.metadata().target(), event.metadata().level());
            self.0.lock().push(line);
        }
    }

    fn seen_of(level: &str, log: impl FnOnce()) -> Vec<String> {
        let seen = Seen::default();
        let subscriber = tracing_subscriber::registry()
            .with(EnvFilter::new(filter_directives(level)))
            .with(seen.clone());
        tracing::subscriber::with_default(subscriber.with(noise_filter(level)), log);
        let lines = seen.0.lock();
        lines.clone()
    }

    fn seen(level: &str) -> Vec<String> {
        seen_of(level, || {
            tracing::trace!(target: "consigner_node::serve", "own");
            tracing::trace!(target: "aws_smithy_runtime::client", "request with a token");
            tracing::debug!(target: "hyper_util::client", "request");
            tracing::debug!(target: "rustls::client", "handshake");
            tracing::error!(target: "rustify::client", "failed");
            tracing::error!(target: "vaultrs::api", "failed");
            tracing::info!(target: "aws_config", "profile");
            tracing::error!(target: "h2", "broken");
        })
    }

    #[test]
    fn failed_calls_to_a_peer_are_for_debugging_and_faults_for_everybody() {
        let log = || {
            tracing::error!(target: "openraft::replication", err = "refused", "RPCError");
            tracing::warn!(target: "openraft::engine::handler", "heartbeat error");
            tracing::error!(target: "openraft::core::raft_core", { target = 3 }, "while requesting vote");
            tracing::error!(target: "openraft::core::raft_core", error = "disk", "quit RaftCore::main on error");
            for (caller, not_logged) in [("node3", 0), ("node3", 7), ("node4", 0)] {
                tracing::warn!(target: "consigner_raft::peer::service", caller, not_logged, "peer refused");
            }
        };

        let refused = "consigner_raft::peer::service WARN";
        for level in ["info", "warn"] {
            assert_eq!(
                seen_of(level, log),
                ["openraft::core::raft_core ERROR", refused, refused]
            );
        }
        assert_eq!(seen_of("debug", log).len(), 7);
    }

    #[test]
    fn libraries_that_see_tokens_are_capped_whatever_the_level() {
        assert_eq!(
            seen("trace"),
            ["consigner_node::serve TRACE", "aws_config INFO", "h2 ERROR"]
        );
        assert_eq!(seen("debug"), ["aws_config INFO", "h2 ERROR"]);
        assert_eq!(seen("error"), ["h2 ERROR"], "a cap raises nothing");
        assert_eq!(seen("off"), [""; 0]);
    }
}
