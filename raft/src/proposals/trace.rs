//! Tracing of intents. Trace contexts travel in [`HEADER_TRACES`], outside the intents, so that
//! none can reach the log.

use crate::peer::wire::{Authorized, Failure, HEADER_TRACES};
use crate::types::Logged;
use consigner_base::trace::{self, Context, Record};
use consigner_rules::{Ruling, Verdict};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::collections::BTreeMap;

/// The most traced intents in one call. Their header then takes at most half of the 32 KiB of
/// headers that every release accepts.
pub const TRACED_MAX: usize = 256;

/// The header for the contexts of a call's intents; `None` if none is traced.
pub fn header(
    contexts: impl Iterator<Item = Option<Context>>,
) -> Option<(HeaderName, HeaderValue)> {
    let entries: Vec<String> = contexts
        .enumerate()
        .filter_map(|(position, context)| Some(format!("{position}={}", context?)))
        .collect();
    if entries.is_empty() {
        return None;
    }

    let mut value = HeaderValue::try_from(entries.join(",")).ok()?;
    // Keep the value out of HTTP/2's header compression table: it never repeats, and would only
    // evict the other headers.
    value.set_sensitive(true);
    Some((HeaderName::from_static(HEADER_TRACES), value))
}

/// The contexts of a call's intents, by position; none if this node does not trace.
pub fn contexts(headers: &HeaderMap) -> BTreeMap<usize, Context> {
    if trace::is_on() {
        headers.get(HEADER_TRACES).map(read).unwrap_or_default()
    } else {
        BTreeMap::new()
    }
}

fn read(header: &HeaderValue) -> BTreeMap<usize, Context> {
    let entries = header
        .to_str()
        .unwrap_or_default()
        .split(',')
        .filter_map(|entry| entry.split_once('='));
    entries
        .filter_map(|(position, context)| position.parse().ok().zip(Context::parse(context)))
        .collect()
}

/// Records the outcome of an intent in a span.
pub fn record_outcome(record: &mut Record, answer: &Result<Logged<Verdict>, Failure>) {
    match answer {
        Ok(logged) => {
            record.number("consigner.log_index", logged.index);
            record.text("consigner.verdict", ruling_name(&logged.answer.ruling));
        }
        Err(failure) => record.fail(failure),
    }
}

/// Records the outcome of intents that were sent together. The first represents them all.
pub fn record_attempt(record: &mut Record, answers: &Result<Authorized, Failure>) {
    match answers {
        Ok(answers) => answers
            .iter()
            .take(1)
            .for_each(|first| record_outcome(record, first)),
        Err(failure) => record.fail(failure),
    }
}

const fn ruling_name(ruling: &Ruling) -> &'static str {
    match ruling {
        Ruling::Safe => "safe",
        Ruling::Repeat => "repeat",
        Ruling::Refused(_) => "refused",
        Ruling::Stale { .. } => "stale",
        Ruling::UnknownKey => "unknown_key",
        Ruling::AwaitingFloor => "awaiting_floor",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_net::ListenerLimits;

    const fn context(span_id: u64) -> Context {
        Context {
            trace_id: 1,
            span_id,
            is_sampled: true,
        }
    }

    #[test]
    fn each_context_arrives_at_the_position_of_its_intent() {
        assert_eq!(header([None, None].into_iter()), None);
        let (_, value) =
            header([None, Some(context(5)), None, Some(context(6))].into_iter()).unwrap();
        assert_eq!(
            read(&value),
            BTreeMap::from([(1, context(5)), (3, context(6))])
        );

        let damaged = HeaderValue::try_from(format!("x,0=y,-1={0},2={0}", context(7))).unwrap();
        assert_eq!(read(&damaged), BTreeMap::from([(2, context(7))]));
    }

    #[test]
    fn the_longest_header_leaves_room_for_the_others() {
        let last = std::iter::repeat_n(None, 1_000).chain([Some(context(1)); TRACED_MAX]);
        let (_, value) = header(last).unwrap();
        assert!(
            value.len() <= ListenerLimits::default().http2_header_bytes as usize / 2,
            "{}",
            value.len()
        );
    }
}
