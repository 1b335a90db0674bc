//! Weighs the evidence of the archive and the audit logs.

use super::archive::{ArchiveEvidence, Record};
use super::audit_log::{NodeEvidence, NodeRequest, Outage, Request};
use super::question::{Period, Question};
use super::words::{
    describe_connection, describe_outage, describe_record, describe_request, record_sentence, request_sentence,
};
use crate::audit::{Operation, Outcome};
use crate::overview::words::count;
use crate::wire::{DutyEvent, DutyOutcome, DutyReport, DutyVerdict};
use consigner_base::time::format_ms;
use consigner_rules::{AgreedDuty, SigningType, Slot, Violation};
use std::collections::{BTreeMap, BTreeSet};

/// A request ends within this time of the record that it has caused.
const ANSWER_TIME_MAX_MS: u64 = 10_000;

/// Members learn of one election within this time of each other.
const ELECTION_SPREAD_MS: u64 = 5_000;

const BEYOND_THE_SIGNER: &str = "Whether the client published a signature in time, and which duties the validator had: \
    ask a beacon node. Aggregates and sync committee messages are recorded only if they fail.";

const REPEATS: &str = "Whether the client asked again and got the signature: a repeated attestation leaves no record.";

/// Each member's evidence, or why there is none.
pub(super) type Members = BTreeMap<u64, Result<NodeEvidence, String>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    Attestation,
    /// Without a slot, any block of the epoch.
    Block(Option<Slot>),
}

struct Evidence<'a> {
    question: &'a Question,
    archive: &'a ArchiveEvidence,
    nodes: Vec<(u64, &'a NodeEvidence)>,
    /// Oldest first.
    requests: Vec<NodeRequest<'a>>,
    /// Sentences about the records that are missing.
    gaps: Vec<String>,
}

pub(super) fn report(question: &Question, archive: &ArchiveEvidence, members: &Members) -> DutyReport {
    let evidence = Evidence::new(question, archive, members);

    let blocks = evidence.block_slots().into_iter().map(Duty::Block);
    let duties: Vec<DutyVerdict> =
        [Duty::Attestation].into_iter().chain(blocks).map(|duty| evidence.judge(duty)).collect();

    let mut unknown = evidence.gaps.clone();
    if evidence
        .signature(Duty::Attestation)
        .is_some_and(|record| evidence.undelivered(Duty::Attestation, record).is_some())
    {
        unknown.push(REPEATS.to_owned());
    }
    unknown.push(BEYOND_THE_SIGNER.to_owned());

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
    fn is_recorded_as(self, duty: AgreedDuty) -> bool {
        match duty {
            AgreedDuty::Attestation { .. } => self == Self::Attestation,
            AgreedDuty::Block { slot } => self == Self::Block(Some(slot)),
            AgreedDuty::VoluntaryExit { .. } => false,
        }
    }

    /// A request whose body was not read counts as the attestation, which every validator asks for.
    fn is_asked_for_by(self, request: &Request) -> bool {
        let is_unread =
            [Operation::Sign(None), Operation::Access].iter().any(|unread| unread.name() == request.operation);
        match self {
            Self::Attestation => is_unread || request.operation == SigningType::Attestation.name(),
            Self::Block(slot) => is_block(request) && (request.slot.is_none() || request.slot == slot),
        }
    }

    fn verdict(self, outcome: DutyOutcome, summary: String) -> DutyVerdict {
        let (duty, slot) = match self {
            Self::Attestation => ("attestation", None),
            Self::Block(slot) => ("block", slot),
        };
        DutyVerdict { duty: duty.to_owned(), slot, outcome, time_ms: None, client: None, node: None, summary }
    }

    fn verdict_by_record(self, outcome: DutyOutcome, record: &Record, summary: String) -> DutyVerdict {
        let client = Some(record.client.clone());
        DutyVerdict { time_ms: Some(record.time_ms), client, node: record.node, ..self.verdict(outcome, summary) }
    }

    fn verdict_by_request(
        self,
        outcome: DutyOutcome,
        NodeRequest { node, request }: NodeRequest<'_>,
        summary: String,
    ) -> DutyVerdict {
        let client = Some(request.client.clone());
        DutyVerdict { time_ms: Some(request.time_ms), client, node: Some(node), ..self.verdict(outcome, summary) }
    }
}

fn is_block(request: &Request) -> bool {
    [SigningType::Block, SigningType::BlockV2].iter().any(|block| block.name() == request.operation)
}

impl<'a> Evidence<'a> {
    fn new(question: &'a Question, archive: &'a ArchiveEvidence, members: &'a Members) -> Self {
        let nodes: Vec<_> = members.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?))).collect();

        let of_node = |&(node, evidence): &(u64, &'a NodeEvidence)| {
            evidence.requests.iter().map(move |request| NodeRequest { node, request })
        };
        let mut requests: Vec<_> = nodes.iter().flat_map(of_node).collect();
        requests.sort_by_key(|noted| noted.request.time_ms);

        Self { question, archive, nodes, requests, gaps: gaps(question, archive, members) }
    }

    /// The slots with a record of a block. Without any, the one that was asked for, or none.
    fn block_slots(&self) -> BTreeSet<Option<Slot>> {
        let recorded = self.archive.records.iter().filter_map(|record| {
            let AgreedDuty::Block { slot } = record.duty else { return None };
            Some(slot)
        });
        let requested =
            self.requests.iter().filter(|noted| is_block(noted.request)).filter_map(|noted| noted.request.slot);

        let slots: BTreeSet<_> = recorded.chain(requested).map(Some).collect();
        if slots.is_empty() { [self.question.is_one_slot.then_some(self.question.first_slot)].into() } else { slots }
    }

    fn records(&self, duty: Duty) -> impl Iterator<Item = &'a Record> + use<'a> {
        self.archive.records.iter().filter(move |record| duty.is_recorded_as(record.duty))
    }

    fn signature(&self, duty: Duty) -> Option<&'a Record> {
        self.records(duty).find(|record| record.violation.is_none())
    }

    fn first_request(&self, duty: Duty, outcome: Outcome) -> Option<NodeRequest<'a>> {
        self.requests.iter().copied().find(|noted| duty.is_asked_for_by(noted.request) && noted.request.ended(outcome))
    }

    /// The request that caused this record, if it got no signature and no other is known to have got one.
    fn undelivered(&self, duty: Duty, record: &Record) -> Option<NodeRequest<'a>> {
        if self.first_request(duty, Outcome::Done).is_some() {
            return None;
        }

        self.requests.iter().copied().find(|&NodeRequest { node, request }| {
            let is_same = match request.log_index {
                Some(log_index) => log_index == record.log_index,
                None => {
                    let soon_after = Period { from_ms: record.time_ms, to_ms: record.time_ms + ANSWER_TIME_MAX_MS };
                    request.ended(Outcome::Failed) && record.node == Some(node) && soon_after.contains(request.time_ms)
                }
            };
            is_same && request.client == record.client && duty.is_asked_for_by(request)
        })
    }

    fn judge(&self, duty: Duty) -> DutyVerdict {
        if let Some(record) = self.signature(duty) {
            return self.judge_signature(duty, record);
        }
        if let Some(noted) = self.first_request(duty, Outcome::Done) {
            return duty.verdict_by_request(DutyOutcome::Signed, noted, request_sentence(noted));
        }

        if let Some(record) = self.records(duty).next() {
            // A floor is the cluster's own precaution, and no fault of the request.
            let is_floor =
                matches!(record.violation, Some(Violation::BelowFloor(_) | Violation::SourceBelowFloor { .. }));
            let outcome = if is_floor { DutyOutcome::Failed } else { DutyOutcome::Refused };
            return duty.verdict_by_record(outcome, record, record_sentence(record));
        }
        if let Some(noted) = self.first_request(duty, Outcome::Refused) {
            return duty.verdict_by_request(DutyOutcome::Refused, noted, request_sentence(noted));
        }
        if let Some(noted) = self.first_request(duty, Outcome::Failed).or_else(|| self.failed_randao_reveal(duty)) {
            return duty.verdict_by_request(DutyOutcome::Failed, noted, request_sentence(noted));
        }

        self.judge_silence(duty)
    }

    fn judge_signature(&self, duty: Duty, record: &Record) -> DutyVerdict {
        if let Some(noted) = self.undelivered(duty, record) {
            let summary =
                format!("The cluster agreed to sign it, but the signature did not leave. {}", request_sentence(noted));
            return duty.verdict_by_request(DutyOutcome::Failed, noted, summary);
        }

        let mut summary = record_sentence(record);
        if let Some(rival) =
            self.records(duty).find(|other| other.conflicts_with.is_some() && other.time_ms >= record.time_ms)
        {
            summary += &format!(
                " A conflicting request of client {} was refused: does the validator run twice?",
                rival.client
            );
        }
        duty.verdict_by_record(DutyOutcome::Signed, record, summary)
    }

    /// Without its RANDAO reveal, a client does not ask for the block.
    fn failed_randao_reveal(&self, duty: Duty) -> Option<NodeRequest<'a>> {
        let is_failed_reveal = |noted: &NodeRequest<'_>| {
            noted.request.operation == SigningType::RandaoReveal.name() && !noted.request.ended(Outcome::Done)
        };
        self.requests.iter().copied().find(is_failed_reveal).filter(|_| duty != Duty::Attestation)
    }

    /// No request is on record.
    fn judge_silence(&self, duty: Duty) -> DutyVerdict {
        let due = self.question.due;
        if due.is_some_and(|due| due.from_ms > self.question.now_ms) {
            return duty.verdict(DutyOutcome::NotAsked, "It is not due yet.".to_owned());
        }
        if let Some(formed_ms) =
            self.archive.formed_ms.filter(|formed_ms| due.is_some_and(|due| due.to_ms <= *formed_ms))
        {
            return duty
                .verdict(DutyOutcome::NotAsked, format!("The cluster was formed later, at {}.", format_ms(formed_ms)));
        }

        // Few validators propose in a given epoch, so an outage says nothing about a block without a slot.
        if let Some(outage) = self.outage_of_all_nodes().filter(|_| duty != Duty::Block(None)) {
            let condition = match duty {
                Duty::Attestation if self.question.is_one_slot => "",
                Duty::Attestation => " That is the cause if the validator's slot fell into this time.",
                Duty::Block(_) => " That matters only if the validator was the proposer.",
            };
            return duty.verdict(DutyOutcome::Failed, format!("{outage}{condition}"));
        }

        let advice = self.advice(duty);
        if self.gaps.is_empty() {
            duty.verdict(DutyOutcome::NotAsked, format!("No request reached the cluster. {advice}"))
        } else {
            duty.verdict(DutyOutcome::Unknown, format!("Some records are missing, as listed below. {advice}"))
        }
    }

    fn advice(&self, duty: Duty) -> String {
        if !self.archive.is_key_held {
            return "The cluster does not hold this key now.".to_owned();
        }
        if duty != Duty::Attestation {
            return "That is normal, unless the validator was a proposer.".to_owned();
        }
        if self.question.is_due_at(self.question.now_ms) {
            return "There is still time for it.".to_owned();
        }

        let connections = if self.nodes.iter().any(|(_, evidence)| !evidence.refused_connections.is_empty()) {
            " The nodes refused connections at that time, as listed below."
        } else {
            ""
        };
        match self.archive.signed_for_others {
            0 => format!("Check the validator client and its beacon node, and the balancer or sidecar.{connections}"),
            others => format!(
                "The cluster signed {} for other validators at that time, so check this one's client and its beacon \
                 node.{connections}",
                count(others, "message")
            ),
        }
    }

    /// The longest time in which no node was ready while the duty was due, in words.
    fn outage_of_all_nodes(&self) -> Option<String> {
        let due = self.question.due?;
        let running = self.nodes.iter().filter(|(_, evidence)| evidence.begins_ms < due.to_ms);
        let of_node = |(_, evidence): &(u64, &NodeEvidence)| {
            joined(evidence.outages.iter().map(|outage| self.narrowed(outage)).collect())
        };
        let common = running.map(of_node).reduce(|common, next| {
            common.iter().flat_map(|one| next.iter().filter_map(|other| one.overlap(*other))).collect()
        })?;

        let relevant = common.into_iter().filter_map(|period| period.overlap(due));
        let longest = relevant.max_by_key(|period| period.to_ms - period.from_ms)?;

        let mut causes = Vec::new();
        for (node, evidence) in &self.nodes {
            let outage = evidence.outages.iter().find(|outage| outage.period.overlap(longest).is_some());
            causes.extend(outage.map(|outage| format!("node {node}: {}", outage.reason)));
        }
        Some(format!(
            "No request arrived, and no node could sign from {} to {} ({}).",
            format_ms(longest.from_ms),
            format_ms(longest.to_ms),
            causes.join("; ")
        ))
    }

    /// All nodes cannot have been down while the cluster signed, so a crash counts only from its last signature on.
    fn narrowed(&self, outage: &Outage) -> Period {
        let Period { from_ms, to_ms } = outage.period;
        let last_signed_ms =
            self.archive.active_seconds.iter().map(|second| (second + 1) * 1000).rfind(|ms| *ms <= to_ms);
        Period { from_ms: last_signed_ms.filter(|_| outage.is_crash).map_or(from_ms, |ms| ms.max(from_ms)), to_ms }
    }

    fn events(&self) -> Vec<DutyEvent> {
        let mut events = self.archive.events.clone();
        events.extend(
            self.archive
                .records
                .iter()
                .map(|record| DutyEvent { time_ms: record.time_ms, text: describe_record(record) }),
        );

        // The archive has the refusals of slashing protection, and the blocks.
        let is_archived = |request: &Request| {
            let is_decision = |record: &Record| record.violation.is_some() == request.ended(Outcome::Refused);
            !request.ended(Outcome::Failed)
                && self
                    .archive
                    .records
                    .iter()
                    .any(|record| Some(record.log_index) == request.log_index && is_decision(record))
        };
        let requests = self.requests.iter().filter(|noted| !is_archived(noted.request));
        events
            .extend(requests.map(|noted| DutyEvent { time_ms: noted.request.time_ms, text: describe_request(*noted) }));

        for (node, evidence) in &self.nodes {
            events.extend(evidence.outages.iter().map(|outage| describe_outage(*node, outage)));
            events.extend(evidence.refused_connections.iter().map(|refused| describe_connection(*node, refused)));
        }

        let mut elections: Vec<_> = self.nodes.iter().flat_map(|(_, evidence)| evidence.elections.clone()).collect();
        elections.sort();
        elections.dedup_by(|next, first| next.text == first.text && next.time_ms - first.time_ms < ELECTION_SPREAD_MS);
        events.extend(
            elections
                .into_iter()
                .map(|election| DutyEvent { text: format!("election: {}", election.text), ..election }),
        );

        events.sort_by_key(|event| event.time_ms);
        events
    }
}

/// Sentences about the records that are missing.
fn gaps(question: &Question, archive: &ArchiveEvidence, members: &Members) -> Vec<String> {
    let mut gaps = Vec::from_iter(archive.gap.iter().map(|gap| format!("Whether it was signed: {gap}.")));

    let relevant_from_ms = question.due.map_or(question.now_ms, |due| due.from_ms.min(question.now_ms));
    let relevant_from_ms = relevant_from_ms.max(archive.formed_ms.unwrap_or(0));

    for (node, answer) in members {
        let mut reasons = answer.as_ref().map_or_else(|reason| vec![reason.clone()], |evidence| evidence.gaps.clone());
        if let Some(late) = answer.as_ref().ok().filter(|evidence| evidence.begins_ms > relevant_from_ms) {
            reasons.push(format!(
                "its audit log begins at {}, and it may have replaced a node",
                format_ms(late.begins_ms)
            ));
        }
        gaps.extend(reasons.into_iter().map(|reason| format!("What failed at node {node}: {reason}.")));
    }
    gaps
}

/// Joins periods that touch. They are in order.
fn joined(mut periods: Vec<Period>) -> Vec<Period> {
    periods.dedup_by(|next, previous| {
        let touches = next.from_ms <= previous.to_ms;
        if touches {
            previous.to_ms = previous.to_ms.max(next.to_ms);
        }
        touches
    });
    periods
}
