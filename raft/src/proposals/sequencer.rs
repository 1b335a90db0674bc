//! The leader's part in a sign request: it orders intents, its own and those of followers, and
//! returns their verdicts.

use crate::clock;
use crate::consensus::Consensus;
use crate::disk::guard::DiskGuard;
use crate::liveness::Liveness;
use crate::liveness::lease::Lease;
use crate::local::LocalNode;
use crate::peer::wire::{self, Failure};
use crate::proposals::batcher::{Agreed, Batcher, Size};
use crate::proposals::{Proposals, trace};
use crate::rejoin::Rejoin;
use crate::types::Logged;
use consigner_base::trace::Span;
use consigner_rules::{Command, Outcome, SignIntent};
use http::HeaderMap;
use openraft::ServerState;
use std::mem::discriminant;
use std::sync::Arc;

/// Puts intents into the log while this node leads.
#[derive(Clone)]
pub struct Sequencer {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub proposals: Arc<Proposals>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub disk: Arc<DiskGuard>,
}

impl Sequencer {
    /// Submits intents to the local batcher as one entry. Only useful on the leader.
    pub(super) async fn submit(
        &self,
        intents: Vec<SignIntent>,
    ) -> Result<wire::Authorized, Failure> {
        if let Some(reason) = self.rejoin.doubt.reason(&self.local, &self.consensus) {
            return Err(Failure::Unreachable(reason.to_owned()));
        }

        let submitted_at = clock::Instant::now();
        let Logged { index, answer } = commit_intents(
            &self.proposals.batcher,
            &self.liveness.lease,
            self.consensus.node_id,
            intents,
        )
        .await?;
        self.liveness.elections.record_quorum_ack(submitted_at);

        let to_verdict = |outcome| {
            if let Outcome::Judged(answer) = outcome {
                Ok(Logged { index, answer })
            } else {
                Err(Failure::Unknown)
            }
        };
        Ok(answer.into_iter().map(to_verdict).collect())
    }

    /// Answers a follower's intents, in order.
    pub async fn authorize_forwarded(
        &self,
        intents: wire::Authorize,
        headers: &HeaderMap,
    ) -> wire::Authorized {
        if !self.accepts_intents() {
            return vec![
                Err(Failure::NotLeader {
                    node: self.consensus.node_id
                });
                intents.len()
            ];
        }

        if self.disk.is_starved() {
            return vec![Err(Failure::Unreachable("its disk is full".to_owned())); intents.len()];
        }

        let contexts = trace::contexts(headers).into_iter();
        let spans: Vec<_> = contexts
            .map(|(position, parent)| (position, Span::server("record", Some(parent))))
            .collect();

        let submit = async |run: Vec<SignIntent>| {
            let count = run.len();
            self.submit(run)
                .await
                .unwrap_or_else(|failure| vec![Err(failure); count])
        };
        let answers =
            futures::future::join_all(split_into_runs(intents).into_iter().map(submit)).await;
        let answers: wire::Authorized = answers.into_iter().flatten().collect();

        for (position, span) in spans {
            if let Some(answer) = answers.get(position) {
                span.end(|record| trace::record_outcome(record, answer));
            }
        }
        answers
    }

    /// Whether intents can be ordered here. Verdicts are reached in `apply`, so a newly elected
    /// leader need not have applied an entry of its term, as it must for
    /// [`crate::Leadership::This`].
    pub(super) fn accepts_intents(&self) -> bool {
        let is_leader = self.consensus.raft.metrics().borrow().state == ServerState::Leader;
        is_leader && !self.liveness.is_stopping() && !self.liveness.elections.is_suspended()
    }
}

/// Splits a call into runs of intents of one kind that fit one entry.
///
/// A call does not say which intents belong together, so adjacent intents of the same duty type are
/// kept together. Different duty types are split because the batcher queues them at different
/// priorities. The leader does not rely on a follower to send only what fits one entry.
fn split_into_runs(intents: Vec<SignIntent>) -> Vec<Vec<SignIntent>> {
    let mut runs: Vec<Vec<SignIntent>> = Vec::new();
    let mut size = Size::default();
    for intent in intents {
        size = size.plus(Size::of_intent(&intent));
        let is_same_kind =
            |first: &SignIntent| discriminant(&first.duty) == discriminant(&intent.duty);
        if let Some(run) = runs
            .last_mut()
            .filter(|run| size.fits() && run.first().is_some_and(is_same_kind))
        {
            run.push(intent);
        } else {
            size = Size::of_intent(&intent);
            runs.push(vec![intent]);
        }
    }
    runs
}

/// Commits intents on the leader, whose node id is `me`. A commit renews the lease, but a live
/// lease is never a substitute for a commit.
pub async fn commit_intents(
    batcher: &Batcher,
    lease: &Lease,
    me: u64,
    intents: Vec<SignIntent>,
) -> Agreed {
    let submitted_at = clock::Instant::now();
    let agreed = batcher
        .submit(intents.into_iter().map(Command::Sign).collect())
        .await?;

    // A quorum has acknowledged an entry that was proposed after `submitted_at`. That proves as
    // much as a lease confirmation requested at that time. Renewing here matters on slow disks,
    // where confirmations queue behind entries, and would delay the release of a committed
    // signature.
    lease.renew(me, submitted_at);
    Ok(agreed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::primitives::RequestId;
    use consigner_rules::slashing::AgreedDuty;
    use consigner_rules::{PublicKey, Root};

    #[test]
    fn a_call_is_parted_only_between_kinds_and_where_an_entry_is_full() {
        let intents = |duty, name, count| {
            let intent = SignIntent {
                request_id: RequestId([1; 16]),
                public_key: PublicKey([2; 48]),
                duty,
                signing_root: Root([3; 32]),
                peer: "x".repeat(name),
                policy_version: 1,
            };
            vec![intent; count]
        };
        let vote = |target_epoch| AgreedDuty::Attestation {
            source_epoch: 0,
            target_epoch,
        };
        let lengths = |call: &[Vec<SignIntent>]| {
            split_into_runs(call.concat())
                .iter()
                .map(Vec::len)
                .collect::<Vec<_>>()
        };

        let block = intents(AgreedDuty::Block { slot: 1 }, 9, 1);
        assert_eq!(
            lengths(&[
                intents(vote(1), 9, 2),
                intents(vote(2), 9, 900),
                block,
                intents(vote(1), 9, 3)
            ]),
            [902, 1, 3]
        );
        assert_eq!(lengths(&[intents(vote(1), 512, 1_024)]), [380, 380, 264]);
    }
}
