//! What one node's audit log says about a duty.

use super::availability::{REPEAT_AFTER_MS, STARTING};
use super::question::{Period, Question};
use crate::audit::{Auditor, Operation, Outcome, StoredLine};
use consigner_base::time::format_ms;
use consigner_rules::{SigningType, Slot};
use consigner_wire::DutyEvent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Instant;

/// The most items in each list. Even with the longest reasons, an answer then fits into one peer
/// call.
const ITEMS_MAX: usize = 64;

/// Refused callers with different names or reasons.
const CALLERS_MAX: usize = 8;

/// The prefix of the audit reason for a refused batch request. Such a line names no key, because
/// the keys are in the body, which was not read.
const REFUSED_BATCH: &str = "POST /api/v1/eth2/sign:";

/// The longest delay before the audit log shows a request's outcome, or the count of dropped lines.
const DELAY_MAX_MS: u64 = 15_000;

/// Each member's evidence, or why there is none.
pub(super) type Members = BTreeMap<u64, Result<NodeEvidence, String>>;

/// One member's findings, sent as JSON to the node that is explaining the duty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeEvidence {
    /// The time of the first line that was read.
    pub begins_ms: u64,
    pub requests: Vec<Request>,
    /// The outages that overlap the time at which the duty was due.
    pub outages: Vec<Outage>,
    pub elections: Vec<DutyEvent>,
    /// Connections and requests that were refused before they named a key.
    pub refused_callers: Vec<Request>,
    /// Why requests or outages may be missing, as clauses.
    pub gaps: Vec<String>,
}

/// A series of similar requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    /// When the first was answered.
    pub time_ms: u64,
    /// When the last was answered.
    pub last_ms: u64,
    pub times: u64,
    pub client: String,
    /// The signing type, or what the audit log names instead if the body was not read.
    pub operation: String,
    pub slot: Option<Slot>,
    pub log_index: Option<u64>,
    pub outcome: String,
    pub reason: String,
}

impl Request {
    pub fn has_outcome(&self, outcome: Outcome) -> bool {
        self.outcome == outcome.name()
    }

    /// Whether the request was answered before its body was parsed, so that its type is unknown.
    pub fn has_unknown_type(&self) -> bool {
        SigningType::by_name(&self.operation).is_none()
    }

    /// Whether the series has begun before the end of the period, and ended after its start.
    pub const fn overlaps(&self, period: Period) -> bool {
        self.time_ms < period.to_ms && period.from_ms <= self.last_ms
    }
}

/// A request, and the node that recorded it.
#[derive(Clone, Copy)]
pub(super) struct NodeRequest<'a> {
    pub node: u64,
    pub request: &'a Request,
}

/// A time in which a node signed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outage {
    pub period: Period,
    pub reason: String,
    /// A crash leaves no line, so the outage may have begun later than its period.
    pub is_crash: bool,
}

/// Searches this node's audit log. Blocks on disk I/O.
pub(super) fn search(audit: &Auditor, question: &Question) -> Result<NodeEvidence, String> {
    let started = Instant::now();
    let mut reader = Reader::new(question);
    let mut stopped_at_ms = None;

    let unreadable = audit.read(
        question.searched.from_ms.saturating_sub(REPEAT_AFTER_MS),
        &mut |line| {
            let time_ms = line.time_ms;
            reader.read(line);
            if question.is_out_of_time(started, time_ms) {
                stopped_at_ms = Some(time_ms);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        },
    )?;

    if let Some(time_ms) = stopped_at_ms.filter(|time_ms| *time_ms < question.searched.to_ms) {
        reader.record_gap(format!(
            "the search of its audit log ran out of time at {}",
            format_ms(time_ms)
        ));
    }
    if unreadable > 0 {
        reader.record_gap(format!(
            "{unreadable} lines of its audit log are damaged; run `consigner audit verify`"
        ));
    }

    Ok(reader.finish(stopped_at_ms.unwrap_or(u64::MAX)))
}

/// What the node was doing at the line that was read last.
enum State {
    /// Running, but no line has said whether it is ready.
    Unknown {
        since_ms: u64,
    },
    Ready,
    Unavailable {
        since_ms: u64,
        reason: String,
    },
    Stopped {
        since_ms: u64,
    },
}

struct Reader<'a> {
    question: &'a Question,
    pubkey: String,
    /// `None` before the first line.
    state: Option<State>,
    last_line_ms: u64,
    evidence: NodeEvidence,
}

impl<'a> Reader<'a> {
    fn new(question: &'a Question) -> Self {
        Self {
            question,
            pubkey: question.pubkey.to_string(),
            state: None,
            last_line_ms: 0,
            evidence: NodeEvidence::default(),
        }
    }

    fn read(&mut self, line: StoredLine) {
        let time_ms = line.time_ms;
        if self.state.is_none() {
            self.evidence.begins_ms = time_ms;
            self.last_line_ms = time_ms;
            self.state = Some(State::Unknown { since_ms: time_ms });
        }

        match (line.kind.as_str(), line.why.as_str()) {
            ("event", _) => self.read_event(line),
            ("checkpoint", "first" | "start") => self.handle_node_start(time_ms),
            ("checkpoint", "stop") => {
                self.transition_to(State::Stopped { since_ms: time_ms }, time_ms)
            }
            ("left-out", _) | ("checkpoint", "gap") => self.record_dropped_lines(time_ms),
            _ => {}
        }

        self.last_line_ms = self.last_line_ms.max(time_ms);
    }

    fn read_event(&mut self, line: StoredLine) {
        let time_ms = line.time_ms;
        let is_operation = |operation: Operation| line.operation == operation.name();

        if is_operation(Operation::Readiness) && line.outcome == Outcome::Done.name() {
            self.transition_to(State::Ready, time_ms);
        } else if is_operation(Operation::Readiness) {
            self.transition_to(
                State::Unavailable {
                    since_ms: time_ms,
                    reason: line.reason,
                },
                time_ms,
            );
        } else if is_operation(Operation::LeftOut) {
            self.record_dropped_lines(time_ms);
        } else if is_operation(Operation::Election) {
            if self.is_near_due_time(time_ms) && self.evidence.elections.len() < ITEMS_MAX {
                self.evidence.elections.push(DutyEvent {
                    time_ms,
                    text: line.reason,
                });
            }
        } else if is_operation(Operation::Connection)
            || is_operation(Operation::Host)
            || line.reason.starts_with(REFUSED_BATCH)
        {
            if self.question.is_due_at(time_ms) {
                add_to_series(&mut self.evidence.refused_callers, line, CALLERS_MAX);
            }
        } else if self.is_request_for_the_duty(&line)
            && !add_to_series(&mut self.evidence.requests, line, ITEMS_MAX)
        {
            self.record_gap(format!(
                "it had more than {ITEMS_MAX} different requests, and only the first are shown"
            ));
        }
    }

    fn is_request_for_the_duty(&self, line: &StoredLine) -> bool {
        // For a caller that was not admitted, the key appears only in the request path, which the
        // reason quotes verbatim.
        if line.operation == Operation::Access.name() {
            return self.question.is_in_epoch(line.time_ms)
                && line.reason.to_ascii_lowercase().contains(&self.pubkey[2..]);
        }

        let signing_type = SigningType::by_name(&line.operation);
        let is_duty = match signing_type {
            Some(signing_type) => signing_type.is_duty(),
            // A request whose body was not parsed may have been for a duty.
            None => line.operation == Operation::Sign(None).name(),
        };
        let is_in_time = match (line.slot, line.epoch) {
            (Some(slot), _) => self.question.slots().contains(&slot),
            (None, Some(epoch)) => epoch == self.question.epoch,
            (None, None) => self.question.is_in_epoch(line.time_ms),
        };

        is_duty && is_in_time && line.key.as_ref() == Some(&self.pubkey)
    }

    fn handle_node_start(&mut self, time_ms: u64) {
        if !matches!(self.state, Some(State::Stopped { .. })) {
            self.transition_to(State::Stopped { since_ms: time_ms }, self.last_line_ms);
            let reason = "the node had crashed, or lost power".to_owned();
            self.add_outage(Outage {
                period: Period {
                    from_ms: self.last_line_ms,
                    to_ms: time_ms,
                },
                reason,
                is_crash: true,
            });
        }

        self.transition_to(State::Unknown { since_ms: time_ms }, time_ms);
    }

    /// Changes to the state `next` at `time_ms`. If the node could not sign in the previous state,
    /// records that time as an outage.
    fn transition_to(&mut self, next: State, time_ms: u64) {
        let is_starting = matches!(&next, State::Unavailable { reason, .. } if reason == STARTING);

        let (from_ms, reason) = match self.state.replace(next) {
            Some(State::Unavailable { since_ms, reason }) => (since_ms, reason),
            Some(State::Stopped { since_ms }) => (since_ms, "the node was stopped".to_owned()),
            // The log is opened before the node's data, which may take a while.
            Some(State::Unknown { since_ms }) if is_starting => (since_ms, STARTING.to_owned()),
            Some(State::Unknown { since_ms }) => {
                if self.overlaps_due(Period {
                    from_ms: since_ms,
                    to_ms: time_ms,
                }) {
                    self.record_gap(
                        "it ran an earlier version, which recorded neither outages nor failed attestations".to_owned(),
                    );
                }
                return;
            }
            Some(State::Ready) | None => return,
        };

        self.add_outage(Outage {
            period: Period {
                from_ms,
                to_ms: time_ms,
            },
            reason,
            is_crash: false,
        });
    }

    fn add_outage(&mut self, outage: Outage) {
        if !self.overlaps_due(outage.period) {
            return;
        }

        let outages = &mut self.evidence.outages;
        let is_continued = |last: &&mut Outage| {
            last.reason == outage.reason && last.period.to_ms >= outage.period.from_ms
        };
        if let Some(last) = outages.last_mut().filter(is_continued) {
            last.period.to_ms = outage.period.to_ms;
        } else if outages.len() < ITEMS_MAX {
            outages.push(outage);
        }
    }

    fn overlaps_due(&self, period: Period) -> bool {
        self.question
            .due
            .is_some_and(|due| due.overlap(period).is_some())
    }

    fn is_near_due_time(&self, time_ms: u64) -> bool {
        self.question.due.is_some_and(|due| {
            (due.from_ms..due.to_ms.saturating_add(DELAY_MAX_MS)).contains(&time_ms)
        })
    }

    fn record_dropped_lines(&mut self, time_ms: u64) {
        if self.is_near_due_time(time_ms) {
            self.record_gap("it had too many events at that time to record all of them".to_owned());
        }
    }

    fn record_gap(&mut self, gap: String) {
        if !self.evidence.gaps.contains(&gap) {
            self.evidence.gaps.push(gap);
        }
    }

    fn finish(mut self, reached_ms: u64) -> NodeEvidence {
        self.transition_to(State::Ready, reached_ms.min(self.question.now_ms));
        self.evidence
    }
}

/// Counts the line in its series of similar requests. Returns false if it would begin a new series
/// and the list is full.
fn add_to_series(series_list: &mut Vec<Request>, line: StoredLine, series_max: usize) -> bool {
    let StoredLine {
        time_ms,
        identity: client,
        operation,
        slot,
        log_index,
        outcome,
        reason,
        ..
    } = line;
    let is_same_series = |existing: &&mut Request| {
        (
            &existing.client,
            &existing.operation,
            existing.slot,
            &existing.outcome,
            &existing.reason,
        ) == (&client, &operation, slot, &outcome, &reason)
            && (existing.log_index == log_index || !existing.has_outcome(Outcome::Failed))
    };

    if let Some(series) = series_list.iter_mut().find(is_same_series) {
        series.times += 1;
        series.last_ms = time_ms;
    } else if series_list.len() < series_max {
        series_list.push(Request {
            time_ms,
            last_ms: time_ms,
            times: 1,
            client,
            operation,
            slot,
            log_index,
            outcome,
            reason,
        });
    } else {
        return false;
    }

    true
}
