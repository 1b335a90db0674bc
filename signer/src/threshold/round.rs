//! Asks all holders about some messages, and answers each as soon as its signature is verified.

use super::holder::LocalHolder;
use crate::keys::view::KeyView;
use consigner_base::error::Error;
use consigner_keys::SignPriority;
use consigner_keys::keyholder::SignRequest;
use consigner_keys::keyholder::shares::{Declined, Partials, Questions};
use consigner_keys::threshold::{Tally, combine_all};
use consigner_raft::Committer;
use consigner_rules::threshold::limits::Forbidden;
use consigner_rules::threshold::{HOLDERS, threshold};
use consigner_rules::{AgreedDuty, Signature, Violation, codec};
use consigner_status::Member;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;

/// Counts the rounds in which a holder gave a wrong partial signature.
pub const WRONG_PARTIALS: &str = "consigner_holder_wrong_answers_total";

/// How long a holder has for its answer. Nimbus gives up after 3 s. Whoever judges the cluster's health
/// waits as long for a status, or a holder behind a slow link would seem lost while it signs.
pub const HOLDER_DEADLINE: Duration = Duration::from_secs(2);

/// Open calls to one holder for each priority. A frozen holder must not use up the streams of the
/// connection, which Raft shares.
const CALLS_MAX: usize = 32;

/// A suspect's answers are held back this long, so they count only if they are needed.
const SUSPECT_DELAY: Duration = Duration::from_millis(100);

/// Why the holders gave no signature that the cluster had allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HoldersError {
    #[error(transparent)]
    Slashable(Violation),
    #[error("the holders refuse the message: {0}")]
    Forbidden(Forbidden),
    #[error("{0}")]
    Unavailable(String),
}

pub(super) struct Job {
    pub(super) request: SignRequest,
    pub(super) reply: oneshot::Sender<Result<Signature, HoldersError>>,
}

/// A message without a result yet.
struct Pending {
    job: Job,
    tally: Tally,
    declined: BTreeMap<u64, Declined>,
}

/// The holders of all members, as this node sees them.
pub(super) struct Holders {
    pub(super) cluster: Committer,
    local: Arc<LocalHolder>,
    calls: Mutex<BTreeMap<(u64, usize), Arc<Semaphore>>>,
    pub(super) keys: KeyView,
}

impl Holders {
    pub(super) fn new(cluster: Committer, local: Arc<LocalHolder>, keys: KeyView) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            local,
            calls: Mutex::default(),
            keys,
        })
    }

    pub(super) async fn run_round(self: Arc<Self>, priority: SignPriority, jobs: Vec<Job>) {
        let messages = jobs
            .iter()
            .map(|job| (job.request.public_key, job.request.signable));
        let questions = Questions {
            priority,
            messages: messages.collect(),
        };
        let members = self.cluster.known_members();
        let mut answers = self.ask_all(&members, questions);

        let mut pending: BTreeMap<_, _> = jobs.into_iter().map(Pending::new).enumerate().collect();
        let mut silent = BTreeMap::new();
        while !pending.is_empty()
            && let Some(Ok((node, answer))) = answers.next().await
        {
            let partials = answer.unwrap_or_else(|error| {
                silent.insert(node, error.to_string());
                Vec::new()
            });
            for (index, partial) in partials.into_iter().enumerate() {
                match (pending.get_mut(&index), partial) {
                    (Some(message), Ok(partial)) => message.tally.add(node, partial),
                    (Some(message), Err(reason)) => drop(message.declined.insert(node, reason)),
                    (None, _) => {}
                }
            }

            pending = self.combine(pending, &members).await;
            for (index, message) in std::mem::take(&mut pending) {
                match message.result(members.len()) {
                    Some(result) => self.finish(message.job, result),
                    None => drop(pending.insert(index, message)),
                }
            }
        }

        for message in pending.into_values() {
            let reason = message.describe_failure(&members, &silent);
            self.finish(message.job, Err(HoldersError::Unavailable(reason)));
        }
    }

    fn finish(&self, Job { request, reply }: Job, result: Result<Signature, HoldersError>) {
        if let Some(AgreedDuty::Attestation { target_epoch, .. }) = request.signable.object.duty() {
            self.keys
                .votes
                .record(request.public_key, target_epoch, result.is_ok());
        }
        drop(reply.send(result));
    }

    /// The calls go on if nobody waits for them, so that a slower holder's watermarks stay current.
    pub(super) fn ask_all(
        self: &Arc<Self>,
        members: &BTreeMap<u64, Member>,
        questions: Questions,
    ) -> FuturesUnordered<JoinHandle<(u64, Result<Partials, Error>)>> {
        let body = codec::encode(&questions);
        let call = Arc::new((questions, body));
        let ask = |member| tokio::spawn(Arc::clone(self).ask(member, Arc::clone(&call)));
        members.clone().into_iter().map(ask).collect()
    }

    async fn ask(
        self: Arc<Self>,
        (node, member): (u64, Member),
        call: Arc<(Questions, Vec<u8>)>,
    ) -> (u64, Result<Partials, Error>) {
        let (questions, body) = &*call;
        let calls = Arc::clone(
            self.calls
                .lock()
                .entry((node, questions.priority as usize))
                .or_insert_with(|| Arc::new(Semaphore::new(CALLS_MAX))),
        );

        let asking = async {
            let _call = calls.acquire().await;
            if node == self.cluster.node_id() {
                return self.local.answer(node, questions.clone()).await;
            }
            let answer = self
                .cluster
                .ask_holder((node, &member), body.clone())
                .await?;
            Ok(codec::decode::<Partials>(&answer)?)
        };
        let answer = match tokio::time::timeout(HOLDER_DEADLINE, asking).await {
            Ok(Ok(partials)) if partials.len() != questions.messages.len() => {
                Err(Error::new("its answers do not match the questions"))
            }
            Ok(answer) => answer,
            Err(_) => Err(Error::new(format!("no answer within {HOLDER_DEADLINE:?}"))),
        };

        if self.keys.other_holders.suspects().contains(&node) {
            tokio::time::sleep(SUSPECT_DELAY).await;
        }
        (node, answer)
    }

    async fn combine(
        &self,
        mut pending: BTreeMap<usize, Pending>,
        members: &BTreeMap<u64, Member>,
    ) -> BTreeMap<usize, Pending> {
        if !pending.values().any(|message| message.tally.can_try()) {
            return pending;
        }

        let combining = tokio::task::spawn_blocking(move || {
            let liars = combine_all(
                &mut pending
                    .values_mut()
                    .map(|pending| &mut pending.tally)
                    .collect::<Vec<_>>(),
            );
            (pending, liars)
        });
        let (pending, liars) = combining.await.unwrap_or_default();

        for (node, member) in members.iter().filter(|(node, _)| liars.contains(node)) {
            metrics::counter!(WRONG_PARTIALS, "holder" => member.name.clone()).increment(1);
            if self.keys.other_holders.suspect(*node) {
                tracing::error!(
                    node,
                    name = member.name,
                    "a holder gave a wrong partial signature: its host is faulty or was broken \
                     into. Replace it, and run `consigner keys repair`"
                );
            }
        }
        pending
    }
}

impl Pending {
    const fn new(job: Job) -> Self {
        Self {
            tally: Tally::new(job.request.public_key, job.request.signing_root),
            declined: BTreeMap::new(),
            job,
        }
    }

    /// A refusal is final once the other holders are too few to sign.
    fn result(&self, members: usize) -> Option<Result<Signature, HoldersError>> {
        if let Some(signature) = self.tally.signature() {
            return Some(Ok(signature));
        }

        let holders = members.clamp(*HOLDERS.start(), *HOLDERS.end());
        let mut refusals = self.declined.values().filter_map(|reason| match *reason {
            Declined::Slashable(violation) => Some(HoldersError::Slashable(violation)),
            Declined::Forbidden(limit) => Some(HoldersError::Forbidden(limit)),
            Declined::NoShare | Declined::Sealed => None,
        });
        refusals.nth(holders - threshold(holders)).map(Err)
    }

    fn describe_failure(
        &self,
        members: &BTreeMap<u64, Member>,
        silent: &BTreeMap<u64, String>,
    ) -> String {
        let mut reasons = Vec::new();
        let mut signers = Vec::new();
        for (node, Member { name, .. }) in members {
            let declined = self.declined.get(node).map(ToString::to_string);
            match declined.as_ref().or_else(|| silent.get(node)) {
                Some(reason) => reasons.push(format!("node {node} ({name}): {reason}")),
                None => signers.push(name.as_str()),
            }
        }

        if self.tally.has_mismatch() || reasons.is_empty() {
            reasons.push(format!(
                "the partial signatures of {} make no signature; run `consigner keys repair \
                 --fresh-shares`",
                signers.join(", ")
            ));
        }
        format!("too few holders have signed: {}", reasons.join("; "))
    }
}
