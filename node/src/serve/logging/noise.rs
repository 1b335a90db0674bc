//! Keeps a peer that is down or refused from flooding the log: every call to it fails, many times a
//! second.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt::{Debug, Write as _};
use std::time::{Duration, Instant};
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Modules that log each failed call between nodes.
const PEER_MODULES: [&str; 2] = ["consigner_raft::peer", "consigner_raft::rejoin"];

/// How often the same message is logged.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// How many distinct messages are remembered; further ones are logged each time.
const REMEMBERED_MAX: usize = 256;

/// Drops openraft's lines about single calls, and repeats of our own messages about a peer.
#[derive(Default)]
pub struct NoiseFilter(Mutex<HashMap<String, Instant>>);

impl NoiseFilter {
    fn record_if_new(&self, line: String, now: Instant) -> bool {
        let mut last_logged = self.0.lock();
        last_logged.retain(|_, at| now.duration_since(*at) < REPEAT_INTERVAL);

        let is_new = !last_logged.contains_key(&line);
        if is_new && last_logged.len() < REMEMBERED_MAX {
            last_logged.insert(line, now);
        }
        is_new
    }
}

impl<S: Subscriber> Layer<S> for NoiseFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if metadata.target().starts_with("openraft") {
            return is_raft_fault(metadata);
        }

        let is_warning_or_error = *metadata.level() <= Level::WARN;
        let is_about_peer = PEER_MODULES
            .iter()
            .any(|module| metadata.target().starts_with(module));
        if !is_warning_or_error || !is_about_peer {
            return true;
        }

        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // A changing count does not make it a new message.
            if field.name() != "not_logged" {
                let _infallible = write!(line, "{value:?} ");
            }
        });

        self.record_if_new(line, Instant::now())
    }
}

/// Whether an openraft event reports a fault of this node rather than a failed call to a peer.
///
/// openraft logs failed calls as errors too, either from its replication module or with the peer in
/// a `target` field. Dropping those hides no storage error, because openraft's core logs such an
/// error again.
fn is_raft_fault(metadata: &Metadata<'_>) -> bool {
    let is_call = metadata.target().starts_with("openraft::replication")
        || metadata.fields().field("target").is_some();
    *metadata.level() == Level::ERROR && !is_call
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complaint_comes_again_after_a_minute_and_memory_is_bounded() {
        let noise = NoiseFilter::default();
        let start = Instant::now();
        let news = |after| noise.record_if_new("refused".to_owned(), start + after);

        assert_eq!(
            [Duration::ZERO, REPEAT_INTERVAL / 2, REPEAT_INTERVAL].map(news),
            [true, false, true]
        );

        assert!(
            (0..1_000)
                .all(|number| noise.record_if_new(number.to_string(), start + REPEAT_INTERVAL))
        );
        assert_eq!(noise.0.lock().len(), REMEMBERED_MAX);
    }
}
