//! Verdicts for made-up archives and audit logs, written by the recorder that nodes run.

use super::archive::ArchiveEvidence;
use super::audit_log::{self, Members, NodeEvidence};
use super::availability::Recorder;
use super::judge;
use super::question::{Question, When};
use crate::audit::{AuditSink, Auditor, StoredLine};
use consigner_raft::Recorded;
use consigner_rules::command::{HistoryImport, ImportedAttestation};
use consigner_rules::{AgreedDuty, AuditEntry, Change, Network, PublicKey, Root, Violation};
use consigner_wire::{DutyOutcome, DutyReport};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

const KEY: PublicKey = PublicKey([7; 48]);
const EPOCH: u64 = 400_000;
const SLOT: u64 = EPOCH * 32 + 10;
const VOTE: AgreedDuty = AgreedDuty::Attestation {
    source_epoch: EPOCH - 1,
    target_epoch: EPOCH,
};
const NO_QUORUM: &str = "no quorum has answered";

/// The time at so many seconds after the start of [`SLOT`].
fn at(seconds: i64) -> u64 {
    let epoch_start_ms = Network::by_name("mainnet")
        .unwrap()
        .epoch_start_ms(EPOCH)
        .unwrap();
    (epoch_start_ms + 10 * 12_000)
        .checked_add_signed(seconds * 1000)
        .unwrap()
}

fn question() -> Question {
    let network = Network::by_name("mainnet").unwrap();
    Question::new(&network, Some(&network), KEY, When::Slot(SLOT), at(3_000)).unwrap()
}

#[derive(Default)]
struct Log(Mutex<Vec<Value>>);

impl AuditSink for Log {
    fn note(&self, entry: AuditEntry) {
        let mut line = json!(entry);
        line["kind"] = json!("event");
        line["time_ms"] = json!(entry.time_ms);
        self.0.lock().unwrap().push(line);
    }

    fn keep(&self, _: AuditEntry) -> BoxFuture<'_, Result<(), String>> {
        panic!("nothing is changed here")
    }

    fn read(
        &self,
        _: u64,
        take: &mut dyn FnMut(StoredLine) -> ControlFlow<()>,
    ) -> Result<u64, String> {
        let _ended = self
            .0
            .lock()
            .unwrap()
            .iter()
            .try_for_each(|line| take(serde_json::from_value(line.clone()).unwrap()));
        Ok(0)
    }
}

/// A node whose life is played second by second.
struct Node {
    log: Arc<Log>,
    recorder: Recorder,
    now: i64,
}

impl Node {
    /// It has been ready for ten minutes at this second.
    fn ready_until(second: i64) -> Self {
        let log = Arc::new(Log::default());
        let node = Self {
            recorder: Recorder::start(Auditor::to_log_only(), 1, 0),
            log,
            now: 0,
        };
        node.start("first", second - 600).ready(second)
    }

    fn checkpoint(self, why: &str) -> Self {
        self.log
            .0
            .lock()
            .unwrap()
            .push(json!({"kind": "checkpoint", "why": why, "time_ms": at(self.now)}));
        self
    }

    fn start(self, why: &str, now: i64) -> Self {
        let node = Self { now, ..self }.checkpoint(why);
        Self {
            recorder: Recorder::start(Auditor::new(node.log.clone()), 1, at(now)),
            ..node
        }
    }

    fn run(mut self, readiness: &Result<(), String>, until: i64) -> Self {
        while self.now < until {
            self.now += 1;
            self.recorder
                .check(readiness.clone(), Some(1), at(self.now));
        }
        self
    }

    fn ready(self, until: i64) -> Self {
        self.run(&Ok(()), until)
    }

    fn without_quorum(self, until: i64) -> Self {
        self.run(&Err(NO_QUORUM.to_owned()), until)
    }

    fn frozen(self, until: i64) -> Self {
        Self { now: until, ..self }
    }

    fn answers(
        self,
        operation: &'static str,
        outcome: &'static str,
        log_index: Option<u64>,
    ) -> Self {
        let entry = AuditEntry {
            time_ms: at(self.now),
            identity: "teku".to_owned(),
            operation,
            key: Some(KEY),
            epoch: Some(EPOCH),
            outcome,
            reason: "the reason".to_owned(),
            log_index,
            ..AuditEntry::default()
        };
        self.log.note(entry);
        self
    }

    fn evidence(self) -> Result<NodeEvidence, String> {
        audit_log::search(&Auditor::new(self.log), &question())
    }
}

fn signed(public_key: PublicKey, duty: AgreedDuty) -> Change {
    Change::SignedVia {
        public_key,
        duty,
        signing_root: Root([1; 32]),
        peer: "teku".to_owned(),
        node: 1,
    }
}

fn refused(violation: Violation) -> Change {
    Change::RefusedVia {
        public_key: KEY,
        duty: VOTE,
        signing_root: Root([2; 32]),
        peer: "nimbus".to_owned(),
        violation,
        node: 2,
    }
}

fn explain(
    rows: &[(i64, Change)],
    nodes: impl IntoIterator<Item = Result<NodeEvidence, String>>,
) -> DutyReport {
    let mut archive = ArchiveEvidence {
        is_key_held: true,
        ..ArchiveEvidence::default()
    };
    for (index, (second, change)) in (1..).zip(rows) {
        archive.add(
            &Recorded {
                index,
                proposed_at_ms: at(*second),
                changes: vec![change.clone()],
            },
            &question(),
        );
    }

    let members: Members = (1..).zip(nodes).collect();
    judge::report(&question(), &archive, &members)
}

fn healthy() -> Result<NodeEvidence, String> {
    Node::ready_until(100).evidence()
}

#[track_caller]
fn assert_attestation(report: &DutyReport, outcome: DutyOutcome, part: &str) {
    let verdict = &report.duties[0];
    assert!(
        verdict.outcome == outcome && verdict.summary.contains(part),
        "{report:#?}"
    );
}

#[test]
fn a_refusal_names_its_rule_and_the_record_that_it_conflicts_with() {
    let later = AgreedDuty::Attestation {
        source_epoch: EPOCH - 1,
        target_epoch: EPOCH + 1,
    };
    let below = Violation::TargetBelow {
        asked: EPOCH,
        source_epoch: EPOCH - 1,
        stored: EPOCH + 1,
    };

    let report = explain(
        &[(-5, signed(KEY, later)), (4, refused(below))],
        [healthy()],
    );
    assert_attestation(
        &report,
        DutyOutcome::Refused,
        "It conflicts with the attestation 399999->400001, agreed at",
    );

    let attestation = ImportedAttestation {
        max_source_epoch: EPOCH - 1,
        max_target_epoch: EPOCH + 1,
        at_max_target: None,
    };
    let import = Change::HistoryMerged(HistoryImport {
        public_key: KEY,
        block: None,
        attestation: Some(attestation),
    });

    let report = explain(&[(-5, import), (4, refused(below))], [healthy()]);
    assert_attestation(
        &report,
        DutyOutcome::Refused,
        "399999->400001, from a history that was imported",
    );

    let double = Violation::DoubleVote {
        source_epoch: EPOCH - 1,
        target_epoch: EPOCH,
        stored_source: EPOCH - 1,
    };

    let report = explain(&[(4, signed(KEY, VOTE)), (5, refused(double))], [healthy()]);
    assert_attestation(&report, DutyOutcome::Signed, "client nimbus was refused");
    assert_eq!(
        (report.duties[0].time_ms, report.duties[0].client.as_deref()),
        (Some(at(4)), Some("teku"))
    );
}

#[test]
fn a_follower_that_starts_reports_no_election_until_the_leader_changes() {
    let log = Arc::new(Log::default());
    let elections = || {
        log.0
            .lock()
            .unwrap()
            .iter()
            .filter(|line| line["operation"] == "election")
            .count()
    };
    let mut recorder = Recorder::start(Auditor::new(log.clone()), 2, at(0));

    recorder.check(Ok(()), Some(1), at(1));
    assert_eq!(elections(), 0);

    recorder.check(Ok(()), Some(3), at(2));
    assert_eq!(elections(), 1);
}

#[test]
fn a_record_whose_signature_never_left_is_a_failure_but_a_retry_that_succeeds_is_none() {
    let rows = [(4, signed(KEY, VOTE))];

    let closed_key = Node::ready_until(4).answers("ATTESTATION", "failed", Some(1));
    assert_attestation(
        &explain(&rows, [closed_key.evidence()]),
        DutyOutcome::Failed,
        "got no signature",
    );

    let timed_out_twice = Node::ready_until(3)
        .answers("ATTESTATION", "failed", None)
        .ready(6)
        .answers("ATTESTATION", "failed", None);
    assert_attestation(
        &explain(&rows, [timed_out_twice.evidence()]),
        DutyOutcome::Unknown,
        "got no signature",
    );

    let malformed = Node::ready_until(6).answers("sign", "failed", None);
    assert_attestation(
        &explain(&rows, [malformed.evidence()]),
        DutyOutcome::Signed,
        "4.0 s into the slot",
    );

    let before_the_retry = Node::ready_until(3).answers("ATTESTATION", "failed", None);
    assert_attestation(
        &explain(&rows, [before_the_retry.evidence()]),
        DutyOutcome::Signed,
        "for client teku",
    );

    let at_another_node = Node::ready_until(6).answers("ATTESTATION", "failed", None);
    assert_attestation(
        &explain(&rows, [healthy(), at_another_node.evidence()]),
        DutyOutcome::Signed,
        "for client teku",
    );
}

#[test]
fn a_record_alone_does_not_show_that_the_holders_signed() {
    let mut archive = ArchiveEvidence {
        is_key_held: true,
        is_key_shared: true,
        ..ArchiveEvidence::default()
    };
    let entry = Recorded {
        index: 1,
        proposed_at_ms: at(4),
        changes: vec![signed(KEY, VOTE)],
    };
    archive.add(&entry, &question());

    let refusing = Node::ready_until(4).answers("ATTESTATION", "refused", Some(1));
    for (evidence, outcome) in [
        (healthy(), DutyOutcome::Signed),
        (refusing.evidence(), DutyOutcome::Failed),
        (Err("it is down".to_owned()), DutyOutcome::Unknown),
    ] {
        let report = judge::report(&question(), &archive, &Members::from([(1, evidence)]));
        assert_attestation(&report, outcome, "agreed to sign");
    }
}

#[test]
fn a_signature_is_in_doubt_until_its_node_is_known_to_have_lived_on() {
    let crashed = || Node::ready_until(4).start("start", 60).ready(70).evidence();
    let doubt = "may not have sent the signature";

    let after_the_restart = explain(
        &[
            (4, signed(KEY, VOTE)),
            (65, signed(PublicKey([8; 48]), VOTE)),
        ],
        [crashed()],
    );
    assert_attestation(&after_the_restart, DutyOutcome::Signed, doubt);

    let before_the_crash = explain(
        &[
            (4, signed(KEY, VOTE)),
            (30, signed(PublicKey([8; 48]), VOTE)),
        ],
        [crashed()],
    );
    assert!(
        !before_the_crash.duties[0].summary.contains(doubt),
        "{before_the_crash:#?}"
    );
}

#[test]
fn a_failed_randao_reveal_or_an_unread_request_counts_only_for_the_block_of_its_time() {
    use DutyOutcome::{Failed, NotAsked, Refused, Unknown};

    for (second, operation, outcome, expected) in [
        (0, "RANDAO_REVEAL", "failed", [NotAsked, Failed]),
        (40, "RANDAO_REVEAL", "failed", [NotAsked, NotAsked]),
        (4, "sign", "refused", [Refused, Unknown]),
        (40, "sign", "refused", [Refused, NotAsked]),
    ] {
        let report = explain(
            &[],
            [Node::ready_until(second)
                .answers(operation, outcome, None)
                .evidence()],
        );
        let outcomes: Vec<_> = report
            .duties
            .iter()
            .map(|verdict| verdict.outcome)
            .collect();
        assert_eq!(outcomes, expected, "{report:#?}");
    }
}

#[test]
fn silence_is_a_failure_only_if_no_node_was_ready() {
    let alone = || {
        Node::ready_until(-20)
            .without_quorum(30)
            .ready(60)
            .evidence()
    };
    let crashed = || {
        Node::ready_until(-20)
            .start("start", 28)
            .ready(60)
            .evidence()
    };
    let stopped = || {
        Node::ready_until(-20)
            .checkpoint("stop")
            .start("start", 28)
            .ready(60)
            .evidence()
    };
    let frozen = || Node::ready_until(-20).frozen(28).ready(60).evidence();

    for down in [crashed, stopped, frozen] {
        assert_attestation(
            &explain(&[], [alone(), down(), down()]),
            DutyOutcome::Failed,
            NO_QUORUM,
        );
        assert_attestation(
            &explain(&[], [healthy(), healthy(), down()]),
            DutyOutcome::NotAsked,
            "No request reached",
        );
    }

    let blip = Node::ready_until(3).without_quorum(5).ready(60).evidence();
    assert_attestation(
        &explain(&[], [blip]),
        DutyOutcome::Unknown,
        "Check the validator client",
    );

    let silent = || Err("it runs an earlier version".to_owned());
    assert_attestation(
        &explain(&[], [stopped(), silent(), silent()]),
        DutyOutcome::Unknown,
        "records are missing",
    );
    assert_attestation(
        &explain(&[], [alone(), stopped(), silent()]),
        DutyOutcome::Failed,
        NO_QUORUM,
    );

    let earlier = Node::ready_until(-20)
        .without_quorum(-2)
        .ready(60)
        .evidence();
    assert_attestation(
        &explain(&[], [earlier]),
        DutyOutcome::NotAsked,
        "No request reached",
    );
}

#[test]
fn a_power_cut_does_not_explain_a_duty_from_before_the_last_signature() {
    let crashed = || {
        Node::ready_until(100)
            .start("start", 900)
            .ready(910)
            .evidence()
    };
    let other = || signed(PublicKey([8; 48]), VOTE);

    assert_attestation(
        &explain(&[(-30, other())], [crashed(), crashed()]),
        DutyOutcome::Unknown,
        "lost power",
    );
    assert_attestation(
        &explain(&[(4, other()), (90, other())], [crashed(), crashed()]),
        DutyOutcome::NotAsked,
        "agreed to sign 1 message",
    );
}

#[test]
fn missing_records_are_never_taken_for_a_request_that_did_not_come() {
    let silent = Err("node 2 cannot be reached".to_owned());
    let joined_later = Node::ready_until(700).evidence();
    let flooded = Node::ready_until(15)
        .answers("left_out", "done", None)
        .evidence();
    let earlier_version = Node::ready_until(-100);
    earlier_version
        .log
        .0
        .lock()
        .unwrap()
        .retain(|line| line["kind"] == "checkpoint");

    for (node, gap) in [
        (silent, "cannot be reached"),
        (joined_later, "its audit log begins at"),
        (flooded, "too many events"),
        (earlier_version.evidence(), "an earlier version"),
    ] {
        let report = explain(&[], [healthy(), node]);
        assert_attestation(&report, DutyOutcome::Unknown, "missing");
        assert!(
            report.unknown[0].contains("node 2") && report.unknown[0].contains(gap),
            "{report:#?}"
        );
    }
}

#[test]
fn any_slot_and_epoch_can_be_asked_for() {
    let network = Network::by_name("mainnet").unwrap();
    for when in [
        When::Slot(0),
        When::Slot(u64::MAX),
        When::Epoch(u64::MAX),
        When::Epoch(u64::MAX / 32),
        When::LastEpoch,
    ] {
        let question = Question::new(&network, Some(&network), KEY, when, at(0)).unwrap();
        let report = judge::report(&question, &ArchiveEvidence::default(), &Members::new());
        assert_eq!(report.duties[0].outcome, DutyOutcome::NotAsked, "{when:?}");
    }

    assert!(Question::new(&network, None, KEY, When::LastEpoch, at(0)).is_err());
}

#[test]
fn from_gloas_on_a_signed_block_says_what_became_of_its_payload() {
    const PAYLOAD: &str = "EXECUTION_PAYLOAD_ENVELOPE";
    let node = || Node::ready_until(1);
    for (node, has_payloads, expected) in [
        (node(), false, None),
        (node(), true, Some(DutyOutcome::NotAsked)),
        (
            node().answers(PAYLOAD, "failed", None),
            false,
            Some(DutyOutcome::Failed),
        ),
        (
            node()
                .answers(PAYLOAD, "failed", None)
                .answers(PAYLOAD, "done", None),
            true,
            Some(DutyOutcome::Signed),
        ),
    ] {
        let question = Question {
            has_payloads,
            ..question()
        };
        let block = Recorded {
            index: 1,
            proposed_at_ms: at(1),
            changes: vec![signed(KEY, AgreedDuty::Block { slot: SLOT })],
        };
        let mut archive = ArchiveEvidence::default();
        archive.add(&block, &question);
        let members = Members::from([(1, node.ready(30).evidence())]);

        let duties = judge::report(&question, &archive, &members).duties;
        assert_eq!(duties[0].outcome, DutyOutcome::NotAsked, "{duties:?}");
        let payload = duties.iter().find(|verdict| verdict.duty == "payload");
        assert_eq!(payload.map(|verdict| verdict.outcome), expected);
    }
}
