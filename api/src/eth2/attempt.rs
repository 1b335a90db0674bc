//! The metrics, log lines, audit records and span of one sign request. None of them contains the
//! request body, a refused signing root or a signature.
//!
//! The audit log records every block, payload, exit, deposit, commitment and fee recipient, one in N
//! other signatures, and every request that gets no signature. A client can trigger these records at
//! will, so records and log lines are rate-limited. Nothing in this module waits for a disk.

use super::trace;
use super::unsigned::Unsigned;
use crate::admission::Client;
use crate::app::ListenerState;
use crate::audit::{AuditRateLimit, Event, Operation, Outcome};
use crate::error::ApiError;
use crate::metrics;
use crate::overview::record::{self, RequestSummary};
use consigner_base::time::now_ms;
use consigner_base::trace::annotate;
use consigner_rules::message::{SignPath, SignedObject};
use consigner_rules::network::Fork;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{Moment, ParsedRequest, PublicKey, Root, SignRequest, SigningType};
use std::time::{Duration, Instant};

/// The audit reason for a bad request. It replaces the parser's error, which may quote the body.
const MALFORMED: &str = "the request is malformed, or for an unknown fork; the details are in the response to the \
     client";

const ABANDONED: &str = "the client hung up, or the deadline passed, before there was an answer";

/// One sign request in flight. A batch is a single attempt until it is parsed, and then one attempt
/// per key.
pub(super) struct SignAttempt<'a> {
    client: &'a Client,
    key: Option<PublicKey>,
    started: Instant,
    signing_type: Option<SigningType>,
    moment: Option<Moment>,
    fork: Option<Fork>,
    has_unknown_fork: bool,
    duty: Option<AgreedDuty>,
    /// The object root of a Commit-Boost commitment. It is audited because nothing else records
    /// what the validator committed to.
    commitment: Option<Root>,
    /// When the request began to wait for the cluster's verdict.
    verdict_requested_at: Option<Instant>,
    /// The log index of the verdict.
    log_index: Option<u64>,
    is_answered: bool,
}

impl<'a> SignAttempt<'a> {
    pub(super) fn begin(client: &'a Client, key: Option<PublicKey>) -> Self {
        let started = Instant::now();
        annotate(|record| {
            record.text("consigner.client", client.name.clone());
            if let Some(key) = key {
                record.text("consigner.public_key", key.to_string());
            }
        });

        Self {
            client,
            key,
            started,
            signing_type: None,
            moment: None,
            fork: None,
            has_unknown_fork: false,
            duty: None,
            commitment: None,
            verdict_requested_at: None,
            log_index: None,
            is_answered: false,
        }
    }

    /// Sets the type under which the request counts if its body is never read.
    pub(super) const fn presume_type(&mut self, signing_type: Option<SigningType>) {
        self.signing_type = signing_type;
    }

    /// Records the details of the parsed request.
    pub(super) fn record_request(&mut self, request: &SignRequest) {
        self.key = Some(request.public_key);
        self.signing_type = Some(request.signing_type);
        self.moment = request.particulars.moment;
        self.fork = request.particulars.fork;
        self.has_unknown_fork = request.genesis_validators_root.is_some() && self.fork.is_none();
        if let SignPath::Agreed(duty) = request.path {
            self.duty = Some(duty);
        }

        if let (SigningType::CommitBoost, SignedObject::Other(root)) =
            (request.signing_type, request.signable.object)
        {
            self.commitment = Some(root);
        }

        annotate(|record| trace::annotate_request(record, request));
    }

    /// Splits the attempt of a parsed batch into one attempt per key.
    pub(super) fn split_per_key(mut self, requests: &[ParsedRequest]) -> Vec<Self> {
        if let Some(first) = requests.first() {
            self.record_request(first);
        }

        let attempts = requests
            .iter()
            .map(|request| Self {
                key: Some(request.public_key),
                ..self
            })
            .collect();

        // The per-key attempts report from here on, so dropping `self` must not count as an
        // abandoned request.
        self.is_answered = true;
        attempts
    }

    /// Leaves a deliberate wait out of the request's duration.
    pub(super) fn exclude_wait(&mut self, wait: Duration) {
        self.started += wait;
    }

    /// Starts timing the wait for the cluster's verdict.
    pub(super) const fn start_verdict_timer(&mut self, now: Instant) {
        self.verdict_requested_at = Some(now);
    }

    fn record_verdict_latency(&mut self) {
        if let Some((signing_type, since)) = self.signing_type.zip(self.verdict_requested_at.take())
        {
            metrics::record_verdict_latency(signing_type, since.elapsed());
        }
    }

    /// Records that the cluster permitted the signature.
    pub(super) fn record_permit(&mut self, log_index: Option<u64>) {
        self.record_verdict_latency();
        self.log_index = log_index;
    }

    /// Records the outcome in the metrics, the log and the audit log.
    pub(super) fn record_answer(&mut self, error: Option<&ApiError>) {
        self.is_answered = true;
        if let Some(ApiError::Refused {
            log_index: Some(log_index),
            ..
        }) = error
        {
            self.log_index = Some(*log_index);
        }

        // Other errors arise on this node, before the cluster is asked.
        if matches!(
            error,
            Some(ApiError::Refused { .. } | ApiError::Unavailable(_))
        ) {
            self.record_verdict_latency();
        }

        metrics::record_sign_answer(self.signing_type, error, self.started.elapsed());
        record::record_answer(&self.client.shared.app.cluster, Some(self.summary()), error);
        self.record_fork(error.is_none());
        self.log_answer(error);
        self.audit_answer(error);

        if let Some(reason) = error.and_then(metrics::refusal_reason) {
            self.follow_duty(reason, true);
        } else if let Some(failure) = error.filter(|error| error.is_server_error()) {
            self.follow_duty(failure.outcome(), false);
        } else if matches!(error, Some(ApiError::TooEarly { .. })) {
            // The client may give up while its sidecar waits.
            self.follow_duty("abandoned", false);
        }
    }

    /// Records what tells the operator whether nodes and clients are fit for a fork.
    fn record_fork(&self, is_signed: bool) {
        if is_signed && self.has_unknown_fork {
            metrics::count_unknown_fork();
        }
        let Some((signing_type, moment)) = self.signing_type.zip(self.moment) else {
            return;
        };

        let proposals = || self.client.shared.app.cluster.activity().proposals();
        if signing_type == SigningType::BlockV2 && is_signed && self.fork >= Some(Fork::Gloas) {
            proposals().record_block(moment.slot(), now_ms());
        }
        if signing_type == SigningType::ExecutionPayloadEnvelope {
            proposals().record_payload(moment.slot());
        }
        if matches!(
            signing_type,
            SigningType::ExecutionPayloadEnvelope
                | SigningType::PayloadAttestationMessage
                | SigningType::ProposerPreferences
        ) {
            proposals().has_gloas_request = true;
        }
    }

    fn follow_duty(&self, reason: &'static str, is_refused: bool) {
        let Some((key, duty)) = self.key.zip(self.duty) else {
            return;
        };

        let request = Unsigned {
            key,
            duty,
            reason,
            is_refused,
        };
        self.client.shared.app.unsigned_duties.follow(request);
    }

    fn summary(&self) -> RequestSummary<'_> {
        let epoch = self
            .moment
            .map(|moment| self.client.shared.app.network.epoch_at_slot(moment.slot()));

        RequestSummary {
            client: &self.client.name,
            key: self.key,
            signing_type: self.signing_type,
            epoch,
        }
    }

    fn audit_answer(&self, error: Option<&ApiError>) {
        let audit = &self.client.shared.app.audit;
        let limit = self.signing_type.and_then(limit_if_always_recorded);
        let (outcome, limit) = match error {
            None if limit.is_some() || audit.sample_duty() => (Outcome::Done, limit),
            Some(ApiError::Refused { .. } | ApiError::OtherChain { .. }) => {
                (Outcome::Refused, Some(AuditRateLimit::Slashable))
            }
            Some(ApiError::Forbidden(_) | ApiError::Unlisted(_) | ApiError::Unauthorized(_)) => {
                (Outcome::Refused, Some(AuditRateLimit::Denied))
            }
            Some(ApiError::TooMany { .. }) => (Outcome::Refused, Some(AuditRateLimit::TooMany)),
            None | Some(ApiError::NotLeader { .. } | ApiError::TooEarly { .. }) => return,
            Some(_) => (Outcome::Failed, Some(self.failure_rate_limit())),
        };

        let reason = match error {
            None => self.commitment.map_or_else(
                || "signed".to_owned(),
                |root| format!("signed object root {root}"),
            ),
            Some(ApiError::BadRequest(_)) => MALFORMED.to_owned(),
            Some(error) => error.to_string(),
        };

        self.write_audit_line(outcome, &reason, limit);
    }

    fn failure_rate_limit(&self) -> AuditRateLimit {
        let is_always_recorded = self
            .signing_type
            .and_then(limit_if_always_recorded)
            .is_some();
        if is_always_recorded {
            AuditRateLimit::Failed
        } else {
            AuditRateLimit::Missed
        }
    }

    fn write_audit_line(&self, outcome: Outcome, reason: &str, limit: Option<AuditRateLimit>) {
        let audit = &self.client.shared.app.audit;
        let actor = self.client.caller.actor();
        let event = Event::new(&actor, Operation::Sign(self.signing_type), outcome, reason);
        let event = Event {
            key: self.key.as_ref(),
            moment: self.moment,
            log_index: self.log_index,
            ..event
        };

        match limit {
            // `Self::log_answer` already logs these cases, so the auditor must not log them again.
            Some(limit @ (AuditRateLimit::Slashable | AuditRateLimit::Missed)) => {
                audit.record_unlogged_rate_limited(limit, &event);
            }
            Some(limit) => audit.record_rate_limited(limit, &event),
            None => audit.record(&event),
        }
    }

    fn log_answer(&self, error: Option<&ApiError>) {
        let shared = &self.client.shared;
        let may_log = match error {
            None | Some(ApiError::NotLeader { .. } | ApiError::TooEarly { .. }) => true,
            Some(ApiError::Refused { .. } | ApiError::OtherChain { .. }) => {
                shared.slashing_log.may_write()
            }
            Some(failure) if failure.is_server_error() => shared.unanswered_log.may_write(),
            Some(_) => shared.not_signed_log.may_write(),
        };
        if !may_log {
            return;
        }

        let key = self.key.as_ref().map(tracing::field::display);
        let peer = &self.client.caller.peer.addr;
        let client = &self.client.name;
        let kind = self.signing_type.map_or("unknown", SigningType::name);

        match error {
            None => tracing::debug!(key, kind, %peer, client, "signed"),
            Some(ApiError::Refused { violation, .. }) => {
                tracing::warn!(key, kind, %peer, client, %violation, "refused to sign");
            }
            Some(ApiError::OtherChain { expected, got }) => {
                tracing::warn!(key, kind, %peer, client, %expected, %got, "refused to sign for another chain");
            }
            Some(ApiError::NotLeader { api_url, .. }) => {
                tracing::debug!(key, kind, %peer, client, api_url, "redirected");
            }
            Some(ApiError::TooEarly { wait_ms }) => {
                tracing::debug!(key, kind, %peer, client, wait_ms, "told to wait for the preferred client");
            }
            Some(failure) if failure.is_server_error() => {
                let epoch = self.summary().epoch;
                tracing::warn!(key, kind, epoch, %peer, client, reason = failure.to_string(), "a duty is not answered");
            }
            Some(other) => {
                tracing::info!(key, kind, %peer, client, outcome = other.outcome(), error = ?other, "not signed");
            }
        }
    }
}

/// Counts a sign request whose caller was not admitted. Admission has already audited a refusal.
pub(super) fn record_not_admitted(shared: &ListenerState, error: &ApiError) {
    metrics::count_sign_not_admitted(error);
    record::record_answer(&shared.app.cluster, None, Some(error));

    if error.is_server_error() && shared.unanswered_log.may_write() {
        tracing::warn!(reason = error.to_string(), "a duty is not answered");
    }
}

/// The audit rate limit for a type of signature that is always recorded, because it proposes, exits
/// or moves value. `None` for other duties, which are too frequent and are only sampled.
const fn limit_if_always_recorded(signing_type: SigningType) -> Option<AuditRateLimit> {
    if matches!(
        signing_type,
        SigningType::Block
            | SigningType::BlockV2
            | SigningType::ExecutionPayloadEnvelope
            | SigningType::VoluntaryExit
    ) {
        Some(AuditRateLimit::Signed)
    } else if matches!(signing_type, SigningType::CommitBoost) {
        Some(AuditRateLimit::Committed)
    } else if !signing_type.is_duty() || signing_type.names_fee_recipient() {
        Some(AuditRateLimit::Registered)
    } else {
        None
    }
}

impl Drop for SignAttempt<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            // Requests whose client gave up are the slowest, so the latency metric must include
            // them.
            self.record_verdict_latency();
            metrics::record_sign_abandoned(self.signing_type, self.started.elapsed());
            record::record_abandoned(&self.client.shared.app.cluster, self.summary());
            self.write_audit_line(Outcome::Failed, ABANDONED, Some(self.failure_rate_limit()));
            self.follow_duty("abandoned", false);
        }
    }
}
