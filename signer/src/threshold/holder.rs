//! Answers any member's questions for this host's holder. The member may be an intruder, so no
//! question shows that the cluster has agreed to anything.

use crate::keys::view::KeyView;
use consigner_base::error::Error;
use consigner_base::time::now_ms;
use consigner_keys::keyholder::shares::{Declined, Partials, QUESTIONS_MAX, Questions};
use consigner_raft::Committer;
use consigner_rules::clock::SlotClock;
use consigner_rules::threshold::limits::{Exits, Limits};
use consigner_rules::{AgreedDuty, PublicKey, codec};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A slot of 100,000 validators brings about 7,000 questions.
const QUESTIONS_PER_SECOND_MAX: usize = 50_000;

/// The largest question takes under 300 bytes.
const CALL_BYTES_MAX: usize = QUESTIONS_MAX * 512;

pub(super) struct LocalHolder {
    keys: KeyView,
    clock: Option<SlotClock>,
    limits: RwLock<Limits>,
    rate: Mutex<QuestionRate>,
}

impl LocalHolder {
    pub(super) fn serve(
        cluster: &Committer,
        keys: KeyView,
        clock: Option<SlotClock>,
        limits: Limits,
    ) -> Arc<Self> {
        let holder = Arc::new(Self {
            keys,
            clock,
            limits: RwLock::new(limits),
            rate: Mutex::default(),
        });

        let serving = Arc::clone(&holder);
        cluster.answer_for_holder(Arc::new(move |caller, body| {
            let holder = Arc::clone(&serving);
            Box::pin(async move {
                if body.len() > CALL_BYTES_MAX {
                    return Err(too_many_questions());
                }
                if let Ok(news) = codec::decode(&body) {
                    holder.keys.votes.learn(news);
                    return Ok(Vec::new());
                }
                let questions = codec::decode(&body)?;
                Ok(codec::encode(&holder.answer(caller, questions).await?))
            })
        }));
        holder
    }

    pub(super) fn set_exits(&self, exits: Exits) {
        self.limits.write().exits = exits;
    }

    pub(super) async fn answer(
        &self,
        caller: u64,
        mut questions: Questions,
    ) -> Result<Partials, Error> {
        let count = questions.messages.len();
        if count > QUESTIONS_MAX || !self.rate.lock().admit(caller, count, Instant::now()) {
            return Err(too_many_questions());
        }

        let now_ms = now_ms();
        let mut verdicts = Vec::with_capacity(count);
        questions.messages.retain(|(key, message)| {
            let verdict = self.limits.read().check(key, message.purpose(), now_ms);
            verdicts.push(verdict);
            verdict.is_ok()
        });

        let voters: Vec<_> = questions
            .messages
            .iter()
            .map(|(key, message)| {
                matches!(message.object.duty(), Some(AgreedDuty::Attestation { .. }))
                    .then_some(*key)
            })
            .collect();
        let partials = self.keys.loader.sign_with_shares(questions).await;
        let partials = partials.map_err(|error| Error::new(error.to_string()))?;
        self.count_refusals(voters, &partials);

        let mut partials = partials.into_iter();
        let answers = verdicts.into_iter().map(|verdict| {
            verdict?;
            partials.next().unwrap_or(Err(Declined::Sealed))
        });
        Ok(answers.collect())
    }

    /// `voters` has an entry for each answer, which is `None` unless that is to a vote.
    fn count_refusals(&self, voters: Vec<Option<PublicKey>>, partials: &Partials) {
        let refusals = &self.keys.refusals;
        for (voter, partial) in voters.into_iter().zip(partials) {
            match (voter, partial) {
                (Some(key), Ok(_)) => refusals.forget(&[key]),
                (Some(key), Err(Declined::Slashable(violation))) => {
                    refusals.record(key, *violation, self.clock)
                }
                (None, _) | (_, Err(_)) => {}
            }
        }
    }
}

fn too_many_questions() -> Error {
    Error::new(format!(
        "a holder takes at most {QUESTIONS_MAX} questions in a call, and \
         {QUESTIONS_PER_SECOND_MAX} a second from one node"
    ))
}

/// Counts each member's questions in the current second.
#[derive(Default)]
struct QuestionRate {
    ends_at: Option<Instant>,
    counts: BTreeMap<u64, usize>,
}

impl QuestionRate {
    fn admit(&mut self, caller: u64, questions: usize, now: Instant) -> bool {
        if self.ends_at.is_none_or(|end| now >= end) {
            self.ends_at = Some(now + Duration::from_secs(1));
            self.counts.clear();
        }

        let count = self.counts.entry(caller).or_default();
        *count += questions.max(1);
        *count <= QUESTIONS_PER_SECOND_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_exhausts_only_its_own_rate_and_only_for_a_second() {
        let mut rate = QuestionRate::default();
        let now = Instant::now();

        assert!(rate.admit(1, QUESTIONS_PER_SECOND_MAX, now));
        assert!(!rate.admit(1, 0, now));
        assert!(rate.admit(2, 1, now));
        assert!(rate.admit(1, 1, now + Duration::from_secs(1)));
    }
}
