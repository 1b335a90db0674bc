//! Combines the evidence from the archive and the audit logs into a report on each duty.

use super::archive::{ArchiveEvidence, Record};
use super::audit_log::{Members, NodeEvidence, NodeRequest, Request};
use super::outage::ClusterOutage;
use super::question::{Period, Question};
use super::words::{
    describe_outage, describe_record, describe_refused_caller, describe_request, record_sentence,
    request_sentence,
};
use crate::audit::Outcome;
use consigner_base::time::format_ms;
use consigner_rules::{AgreedDuty, SigningType, Slot, Violation};
use consigner_wire::words::count;
use consigner_wire::{DutyEvent, DutyOutcome, DutyReport, DutyVerdict};
use std::collections::BTreeSet;

/// A request is answered within this time after the archive record that it caused.
const ANSWER_TIME_MAX_MS: u64 = 10_000;

/// Members learn of one election within this time of each other.
const ELECTION_SPREAD_MS: u64 = 5_000;

const BEYOND_THE_SIGNER: &str = "Whether the client published a signature in time, and which duties the validator had. Ask a \
     beacon node about both. Aggregates and sync committee messages are recorded only if they \
     fail.";

const RETRY: &str = "The client may have received the signature on a retry, because a repeated attestation \
     leaves no record.";

const PAYLOAD_ADVICE: &str = "That is normal if a builder's bid won. Otherwise the block earned no fees: check \
     that the validator client can have payloads signed remotely (docs/runbooks/fork.md).";

/// A client asks for its RANDAO reveal at most this long before the block's slot.
const RANDAO_LEAD_MS: u64 = 12_000;

/// No real epoch of interest is a year ahead, but a slot number mistaken for an epoch is.
const YEAR_MS: u64 = 365 * 86_400_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    Attestation,
    /// Without a slot, any block of the epoch.
    Block(Option<Slot>),
    /// The payload of the block in this slot.
    Payload(Slot),
}

struct Evidence<'a> {
    question: &'a Question,
    archive: &'a ArchiveEvidence,
    members: &'a Members,
    /// The members that responded.
    nodes: Vec<(u64, &'a NodeEvidence)>,
    /// Oldest first.
    requests: Vec<NodeRequest<'a>>,
    /// Sentences about the records that are missing.
    gaps: Vec<String>,
}

pub(super) fn report(
    question: &Question,
    archive: &ArchiveEvidence,
    members: &Members,
) -> DutyReport {
    let evidence = Evidence::new(question, archive, members);

    let blocks = evidence.block_slots().into_iter().map(Duty::Block);
    let duties: Vec<DutyVerdict> = [Duty::Attestation]
        .into_iter()
        .chain(blocks)
        .flat_map(|duty| [Some(evidence.judge(duty)), evidence.judge_payload(duty)])
        .flatten()
        .collect();

    let unknown = [evidence.gaps.clone(), vec![BEYOND_THE_SIGNER.to_owned()]].concat();

    DutyReport {
        pubkey: question.pubkey,
        epoch: question.epoch,
        slot: question.is_one_slot.then_some(question.first_slot),
        due_ms: question.due.map(|due| due.from_ms),
        duties,
        events: evidence.events(),
        unknown,
    }
}

impl Duty {
    fn matches_record(self, duty: AgreedDuty) -> bool {
        match duty {
            AgreedDuty::Attestation { .. } => self == Self::Attestation,
            AgreedDuty::Block { slot } => self == Self::Block(Some(slot)),
            AgreedDuty::VoluntaryExit { .. } => false,
        }
    }

    fn matches_request(self, request: &Request) -> bool {
        match self {
            Self::Attestation => request.operation == SigningType::Attestation.name(),
            Self::Block(slot) => {
                is_block(request) && (request.slot.is_none() || request.slot == slot)
            }
            Self::Payload(slot) => {
                request.operation == SigningType::ExecutionPayloadEnvelope.name()
                    && request.slot.is_none_or(|asked| asked == slot)
            }
        }
    }

    fn verdict(self, outcome: DutyOutcome, summary: String) -> DutyVerdict {
        let (duty, slot) = match self {
            Self::Attestation => ("attestation", None),
            Self::Block(slot) => ("block", slot),
            Self::Payload(slot) => ("payload", Some(slot)),
        };
        DutyVerdict {
            duty: duty.to_owned(),
            slot,
            outcome,
            time_ms: None,
            client: None,
            node: None,
            summary,
        }
    }

    fn verdict_by_record(
        self,
        outcome: DutyOutcome,
        record: &Record,
        summary: String,
    ) -> DutyVerdict {
        let client = Some(record.client.clone());
        DutyVerdict {
            time_ms: Some(record.time_ms),
            client,
            node: record.node,
            ..self.verdict(outcome, summary)
        }
    }

    fn verdict_by_request(
        self,
        outcome: DutyOutcome,
        NodeRequest { node, request }: NodeRequest<'_>,
        summary: String,
    ) -> DutyVerdict {
        let client = Some(request.client.clone());
        DutyVerdict {
            time_ms: Some(request.time_ms),
            client,
            node: Some(node),
            ..self.verdict(outcome, summary)
        }
    }
}

fn is_block(request: &Request) -> bool {
    [SigningType::Block, SigningType::BlockV2]
        .iter()
        .any(|block| block.name() == request.operation)
}

/// The outcome of a duty whose request got no signature.
fn unsigned_outcome(request: &Request) -> DutyOutcome {
    if request.has_outcome(Outcome::Refused) {
        DutyOutcome::Refused
    } else {
        DutyOutcome::Failed
    }
}

/// Whether `request` falls within `due`, or at most `lead_ms` before it. True if `due` is unknown.
fn is_in_time(request: &Request, due: Option<Period>, lead_ms: u64) -> bool {
    due.is_none_or(|due| {
        request.overlaps(Period {
            from_ms: due.from_ms.saturating_sub(lead_ms),
            ..due
        })
    })
}

impl<'a> Evidence<'a> {
    fn new(question: &'a Question, archive: &'a ArchiveEvidence, members: &'a Members) -> Self {
        let nodes: Vec<_> = members
            .iter()
            .filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?)))
            .collect();

        let requests_of_node = |&(node, evidence): &(u64, &'a NodeEvidence)| {
            evidence
                .requests
                .iter()
                .map(move |request| NodeRequest { node, request })
        };
        let mut requests: Vec<_> = nodes.iter().flat_map(requests_of_node).collect();
        requests.sort_by_key(|entry| entry.request.time_ms);

        Self {
            question,
            archive,
            members,
            nodes,
            requests,
            gaps: describe_gaps(question, archive, members),
        }
    }

    /// The slots in which a block was recorded or requested. If there are none, the result has one
    /// entry: the slot in the question, or `None` for a whole epoch.
    fn block_slots(&self) -> BTreeSet<Option<Slot>> {
        let recorded = self.archive.records.iter().filter_map(|record| {
            let AgreedDuty::Block { slot } = record.duty else {
                return None;
            };
            Some(slot)
        });
        let requested = self
            .requests
            .iter()
            .filter(|entry| is_block(entry.request))
            .filter_map(|entry| entry.request.slot);

        let slots: BTreeSet<_> = recorded.chain(requested).map(Some).collect();
        if slots.is_empty() {
            let requested_slot = self
                .question
                .is_one_slot
                .then_some(self.question.first_slot);
            BTreeSet::from([requested_slot])
        } else {
            slots
        }
    }

    fn records(&self, duty: Duty) -> impl Iterator<Item = &'a Record> + use<'a> {
        self.archive
            .records
            .iter()
            .filter(move |record| duty.matches_record(record.duty))
    }

    fn signature(&self, duty: Duty) -> Option<&'a Record> {
        self.records(duty).find(|record| record.violation.is_none())
    }

    fn first_request(&self, duty: Duty, outcome: Outcome) -> Option<NodeRequest<'a>> {
        self.requests
            .iter()
            .copied()
            .find(|entry| duty.matches_request(entry.request) && entry.request.has_outcome(outcome))
    }

    /// The request that caused this record, if it got no signature.
    fn undelivered_request(&self, duty: Duty, record: &Record) -> Option<NodeRequest<'a>> {
        let soon_after = Period {
            from_ms: record.time_ms,
            to_ms: record.time_ms + ANSWER_TIME_MAX_MS,
        };

        self.requests
            .iter()
            .copied()
            .find(|&NodeRequest { node, request }| {
                let is_same_request = match request.log_index {
                    Some(log_index) => log_index == record.log_index,
                    None => {
                        request.has_outcome(Outcome::Failed)
                            && record.node == Some(node)
                            && request.overlaps(soon_after)
                    }
                };
                is_same_request && request.client == record.client && duty.matches_request(request)
            })
    }

    /// Whether a failure of this record's request would be known.
    fn has_audit_log_for(&self, record: &Record) -> bool {
        self.nodes.iter().any(|(node, evidence)| {
            record.node == Some(*node)
                && evidence.gaps.is_empty()
                && evidence.begins_ms <= record.time_ms
        })
    }

    /// The node that received the request, if it may have crashed before it responded.
    fn maybe_dead_node(&self, record: &Record) -> Option<u64> {
        let node = record.node?;
        let restarted_ms = match self.members.get(&node)? {
            Ok(evidence) => {
                let mut crashes = evidence.outages.iter().filter(|outage| outage.is_crash);
                let crash = crashes.find(|crash| crash.period.contains(record.time_ms))?;
                crash.period.to_ms
            }
            Err(_) => u64::MAX,
        };

        let until_restart = Period {
            from_ms: record.time_ms + 1,
            to_ms: restarted_ms,
        };
        let last_signature_ms = self.archive.last_signature_ms(until_restart, Some(node));
        last_signature_ms.is_none().then_some(node)
    }

    fn judge(&self, duty: Duty) -> DutyVerdict {
        if let Some(record) = self.signature(duty) {
            return self.explain_signature(duty, record);
        }
        if let Some(entry) = self.first_request(duty, Outcome::Done) {
            return duty.verdict_by_request(DutyOutcome::Signed, entry, request_sentence(entry));
        }

        if let Some(record) = self.records(duty).next() {
            // Report a refusal by a floor or a hold as a failure: it is the cluster's own precaution,
            // and the request was not at fault.
            let is_precaution = matches!(
                record.violation,
                Some(
                    Violation::BelowFloor(_)
                        | Violation::SourceBelowFloor { .. }
                        | Violation::Held(_)
                )
            );
            let outcome = if is_precaution {
                DutyOutcome::Failed
            } else {
                DutyOutcome::Refused
            };
            return duty.verdict_by_record(outcome, record, record_sentence(record));
        }
        if let Some(entry) = self.first_request(duty, Outcome::Refused) {
            return duty.verdict_by_request(DutyOutcome::Refused, entry, request_sentence(entry));
        }
        if let Some(entry) = self.first_request(duty, Outcome::Failed) {
            return duty.verdict_by_request(DutyOutcome::Failed, entry, request_sentence(entry));
        }

        self.explain_by_other_requests(duty)
            .unwrap_or_else(|| self.explain_missing_request(duty))
    }

    /// `None` unless `block` was signed, and a payload follows it or was asked for.
    fn judge_payload(&self, block: Duty) -> Option<DutyVerdict> {
        let Duty::Block(Some(slot)) = block else {
            return None;
        };
        self.signature(block)?;

        let duty = Duty::Payload(slot);
        for (logged, outcome) in [
            (Outcome::Done, DutyOutcome::Signed),
            (Outcome::Refused, DutyOutcome::Refused),
            (Outcome::Failed, DutyOutcome::Failed),
        ] {
            if let Some(entry) = self.first_request(duty, logged) {
                return Some(duty.verdict_by_request(outcome, entry, request_sentence(entry)));
            }
        }

        let (outcome, finding) = if self.gaps.is_empty() {
            (DutyOutcome::NotAsked, "No request reached the cluster")
        } else {
            (
                DutyOutcome::Unknown,
                "No request is on record, but some records are missing",
            )
        };
        let summary = format!("{finding}. {PAYLOAD_ADVICE}");
        self.question
            .has_payloads
            .then(|| duty.verdict(outcome, summary))
    }

    fn explain_signature(&self, duty: Duty, record: &Record) -> DutyVerdict {
        let mut summary = record_sentence(record);
        if let Some(due) = self.question.due
            && self.question.is_one_slot
            && due.contains(record.time_ms)
        {
            let delay_ms = record.time_ms - due.from_ms;
            summary += &format!(
                " That was {}.{} s into the slot.",
                delay_ms / 1000,
                delay_ms % 1000 / 100
            );
        }

        if self.first_request(duty, Outcome::Done).is_none() {
            if let Some(entry) = self.undelivered_request(duty, record) {
                // A client that times out usually asks again, and that is answered at once.
                let has_timed_out = entry.request.log_index.is_none() && duty == Duty::Attestation;
                let outcome = if has_timed_out {
                    DutyOutcome::Unknown
                } else {
                    DutyOutcome::Failed
                };
                let retry = if duty == Duty::Attestation {
                    RETRY
                } else {
                    "No later request got the signature either."
                };
                let summary = format!(
                    "{summary} But that request got no signature: {}. {retry}",
                    entry.request.reason
                );
                return duty.verdict_by_record(outcome, record, summary);
            }
            if self.archive.is_key_shared && !self.has_audit_log_for(record) {
                summary += " The holders may still have refused it: the audit log that would show \
                     that is missing or incomplete.";
                return duty.verdict_by_record(DutyOutcome::Unknown, record, summary);
            }
            if let Some(node) = self.maybe_dead_node(record) {
                summary += &format!(
                    " Nothing shows that node {node} was still running afterwards, so it may not \
                     have sent the signature."
                );
            }
        }

        let is_rival =
            |other: &&Record| other.conflicts_with.is_some() && other.time_ms >= record.time_ms;
        if let Some(rival) = self.records(duty).find(is_rival) {
            summary += &format!(
                " A conflicting request of client {} was refused: is the validator running in \
                 two places? With a standby client, that is normal.",
                rival.client
            );
        }

        duty.verdict_by_record(DutyOutcome::Signed, record, summary)
    }

    /// Explains a duty that has no record of its own, from a request that the duty depends on or a
    /// request of unknown type.
    fn explain_by_other_requests(&self, duty: Duty) -> Option<DutyVerdict> {
        let mut unsigned_requests = self
            .requests
            .iter()
            .copied()
            .filter(|entry| !entry.request.has_outcome(Outcome::Done));

        // Every validator attests, so that is the likely type.
        if duty == Duty::Attestation {
            let entry = unsigned_requests.find(|entry| entry.request.has_unknown_type())?;
            let summary = format!(
                "{} The type of that request is not known.",
                request_sentence(entry)
            );
            return Some(duty.verdict_by_request(unsigned_outcome(entry.request), entry, summary));
        }

        let due = self.question.due;
        let randao_reveal = unsigned_requests.clone().find(|entry| {
            entry.request.operation == SigningType::RandaoReveal.name()
                && is_in_time(entry.request, due, RANDAO_LEAD_MS)
        });
        if let Some(entry) = randao_reveal {
            let summary = format!(
                "{} A client needs that signature before it can ask for a block.",
                request_sentence(entry)
            );
            return Some(duty.verdict_by_request(unsigned_outcome(entry.request), entry, summary));
        }

        let entry = unsigned_requests
            .find(|entry| entry.request.has_unknown_type() && is_in_time(entry.request, due, 0))?;
        let summary = format!(
            "{} That request may have been for a block.",
            request_sentence(entry)
        );
        Some(duty.verdict_by_request(DutyOutcome::Unknown, entry, summary))
    }

    /// Explains a duty for which no request is on record.
    fn explain_missing_request(&self, duty: Duty) -> DutyVerdict {
        let due = self.question.due;
        if let Some(ahead_ms) = due.and_then(|due| due.from_ms.checked_sub(self.question.now_ms)) {
            let hint = if ahead_ms > YEAR_MS && !self.question.is_one_slot {
                " Did you mean a slot?"
            } else {
                ""
            };
            return duty.verdict(
                DutyOutcome::NotAsked,
                format!("The duty is not due yet.{hint}"),
            );
        }
        if let Some(formed_ms) = self.archive.formed_ms
            && due.is_some_and(|due| due.to_ms <= formed_ms)
        {
            return duty.verdict(
                DutyOutcome::NotAsked,
                format!("The cluster was formed later, at {}.", format_ms(formed_ms)),
            );
        }

        // Few validators propose in a given epoch, so an outage says nothing about a block without
        // a slot.
        if let Some(due) = due.filter(|_| duty != Duty::Block(None))
            && let Some(outage) = ClusterOutage::find(due, self.archive, self.members)
        {
            return self.explain_outage(duty, due, &outage);
        }

        let advice = self.advice(duty);
        if self.gaps.is_empty() {
            duty.verdict(
                DutyOutcome::NotAsked,
                format!("No request reached the cluster. {advice}"),
            )
        } else {
            duty.verdict(
                DutyOutcome::Unknown,
                format!("No request is on record, but some records are missing. {advice}"),
            )
        }
    }

    fn explain_outage(&self, duty: Duty, due: Period, outage: &ClusterOutage) -> DutyVerdict {
        if duty != Duty::Attestation {
            let summary = "No request arrived. If the validator was the proposer, the cause is probably the outage.";
            return duty.verdict(DutyOutcome::Unknown, summary.to_owned());
        }

        // Blame the outage only if it covered at least a third of the due time, so that a brief
        // outage does not hide a client that is down.
        let summary = format!("No request arrived. {}", outage.sentence());
        if outage.period.length_ms() * 3 >= due.length_ms() && !outage.is_start_unknown {
            return duty.verdict(DutyOutcome::Failed, summary);
        }

        duty.verdict(
            DutyOutcome::Unknown,
            format!(
                "{summary} The outage may not be the cause. {}",
                self.advice(duty)
            ),
        )
    }

    fn advice(&self, duty: Duty) -> String {
        if !self.archive.is_key_held {
            return "The cluster does not hold this key now.".to_owned();
        }
        if duty != Duty::Attestation {
            return "That is normal, unless the validator was a proposer.".to_owned();
        }
        if self.question.is_due_at(self.question.now_ms) {
            return "There is still time for the duty.".to_owned();
        }

        let mut advice = String::new();
        if self
            .nodes
            .iter()
            .any(|(_, evidence)| !evidence.refused_callers.is_empty())
        {
            advice += "The nodes rejected some callers at that time, as listed below. ";
        }
        if self
            .nodes
            .iter()
            .any(|(_, evidence)| !evidence.outages.is_empty())
        {
            advice += "The client may have tried only a node that was down, as listed below. ";
        }

        match self.archive.signed_for_others {
            0 => {
                advice
                    + "Check the validator client and its beacon node, and the balancer or sidecar."
            }
            others => format!(
                "{advice}The cluster agreed to sign {} for other validators at that time, so check \
                 this validator's client and its beacon node.",
                count(others, "message")
            ),
        }
    }

    /// Whether the archive already lists `request`: a block, or a refusal by slashing protection.
    fn is_archived(&self, request: &Request) -> bool {
        !request.has_outcome(Outcome::Failed)
            && self.archive.records.iter().any(|record| {
                Some(record.log_index) == request.log_index
                    && record.violation.is_some() == request.has_outcome(Outcome::Refused)
            })
    }

    fn events(&self) -> Vec<DutyEvent> {
        let mut events = self.archive.events.clone();
        events.extend(self.archive.records.iter().map(|record| DutyEvent {
            time_ms: record.time_ms,
            text: describe_record(record),
        }));

        let requests = self
            .requests
            .iter()
            .filter(|entry| !self.is_archived(entry.request));
        events.extend(requests.map(|entry| DutyEvent {
            time_ms: entry.request.time_ms,
            text: describe_request(*entry),
        }));

        for (node, evidence) in &self.nodes {
            events.extend(
                evidence
                    .outages
                    .iter()
                    .map(|outage| describe_outage(*node, outage)),
            );
            events.extend(
                evidence
                    .refused_callers
                    .iter()
                    .map(|refused| describe_refused_caller(*node, refused)),
            );
        }

        let mut elections: Vec<_> = self
            .nodes
            .iter()
            .flat_map(|(_, evidence)| evidence.elections.clone())
            .collect();
        elections.sort();
        elections.dedup_by(|next, first| {
            next.text == first.text && next.time_ms - first.time_ms < ELECTION_SPREAD_MS
        });
        events.extend(elections.into_iter().map(|election| DutyEvent {
            text: format!("election: {}", election.text),
            ..election
        }));

        events.sort_by_key(|event| event.time_ms);
        events
    }
}

/// Sentences about the records that are missing.
fn describe_gaps(question: &Question, archive: &ArchiveEvidence, members: &Members) -> Vec<String> {
    let mut gaps: Vec<_> = archive
        .gap
        .iter()
        .map(|gap| format!("Whether it was signed, because {gap}."))
        .collect();

    let relevant_from_ms = question
        .due
        .map_or(question.now_ms, |due| due.from_ms.min(question.now_ms));
    let relevant_from_ms = relevant_from_ms.max(archive.formed_ms.unwrap_or(0));

    for (node, answer) in members {
        let mut reasons = match answer {
            Ok(evidence) => evidence.gaps.clone(),
            Err(reason) => vec![reason.clone()],
        };
        if let Ok(evidence) = answer
            && evidence.begins_ms > relevant_from_ms
        {
            reasons.push(format!(
                "its audit log begins at {}, and the node may have replaced an earlier one",
                format_ms(evidence.begins_ms)
            ));
        }

        gaps.extend(reasons.into_iter().map(|reason| {
            format!("Whether requests failed at node {node}, whose records are missing: {reason}.")
        }));
    }

    gaps
}
