//! Applying committed commands, in log order: the only place where the state changes.

use super::records;
use super::{Applied, Cluster, State, TouchedKeys};
use crate::command::{
    Change, ClusterIdentity, Command, CommandBatch, HighWatermark, HistoryImport, Outcome,
    Rejection, SignIntent, Verdict,
};
use crate::primitives::PublicKey;
use crate::slashing::{History, Ruling};
use crate::timeline::KeyBounds;

/// The first rules version whose records name the node that received the request.
const RULES_VERSION_WITH_NODE_IDS: u32 = 3;

impl State {
    /// Applies one committed batch. Each command sees the effects of those before it.
    pub fn apply(&mut self, batch: &CommandBatch) -> Applied {
        let timeline_before = self.timeline.clone();
        let mut applier = BatchApplier {
            state: self,
            now_ms: batch.proposed_at_ms,
            changes: Vec::new(),
            touched: TouchedKeys::default(),
            admission_changed: false,
        };

        applier.advance_time(batch.commands.first());
        let outcomes = batch
            .commands
            .iter()
            .map(|command| applier.apply_command(command))
            .collect();
        applier.record_timeline(&timeline_before);

        let BatchApplier {
            changes,
            touched,
            admission_changed,
            ..
        } = applier;
        Applied {
            outcomes,
            changes,
            touched,
            admission_changed,
        }
    }
}

/// A batch being applied: the state and the results so far.
pub(super) struct BatchApplier<'a> {
    pub(super) state: &'a mut State,
    pub(super) now_ms: u64,
    pub(super) changes: Vec<Change>,
    pub(super) touched: TouchedKeys,
    pub(super) admission_changed: bool,
}

impl BatchApplier<'_> {
    fn apply_command(&mut self, command: &Command) -> Outcome {
        if let Command::Initialise(identity) = command {
            return self.initialise(identity);
        }

        if self.state.cluster.identity.is_none() {
            return Outcome::Rejected(Rejection::NotInitialised);
        }
        let required_version = command.rules_needed();
        if required_version > self.state.rules_version() {
            return Outcome::Rejected(Rejection::NeedsRules {
                needed: required_version,
            });
        }

        match command {
            Command::Initialise(identity) => self.initialise(identity),
            Command::Sign(intent) => Outcome::Judged(self.decide_intent(intent)),
            Command::AddDataKey(data_key) => self.add_data_key(data_key),
            Command::ImportKey {
                sealed,
                history,
                deletions_seen,
            } => self.import_key(sealed, history.as_ref(), None, *deletions_seen),
            Command::ImportKeyWithFloor {
                sealed,
                history,
                deletions_seen,
                floor,
            } => self.import_key(sealed, history.as_ref(), Some(*floor), *deletions_seen),
            Command::ImportHistory(history) => {
                let raised = self.merge_history(history);
                Outcome::HistoryMerged {
                    public_key: history.public_key,
                    raised,
                }
            }
            Command::SetHighWatermark(limit) => self.set_high_watermark(*limit),
            Command::RenewPolicy => Outcome::PolicyRenewed(self.raise_policy_version()),
            Command::DeleteKey {
                public_key,
                deletions_seen,
            } => self.delete_key(public_key, *deletions_seen),
            Command::Reseal(resealed) => self.reseal(resealed),
            Command::RemoveDataKey(id) => self.remove_data_key(id),
            Command::SetPolicy { policy, replaces } => self.set_policy(policy, *replaces),
            Command::AddToken {
                token,
                policy_version,
            } => self.add_token(token, *policy_version),
            Command::RevokeToken { id } => self.revoke_token(id),
            Command::AnchorAudit(anchor) => self.anchor_audit(anchor),
            Command::RaiseRules { version } => self.raise_rules(*version),
            Command::AddJoinToken(token) => self.add_join_token(token),
            Command::RevokeJoinToken { id } => self.revoke_join_token(id),
            Command::AdmitNode {
                node,
                name,
                incarnation,
                token,
            } => self.admit_node(*node, name, incarnation, token),
            Command::RetireNode { node } => self.retire_node(*node),
            Command::NotePositions(positions) => self.note_positions(positions),
            Command::Resume(floor) => self.resume(floor),
            Command::AdvanceArchive { after, mark } => self.advance_archive(*after, mark),
            Command::SetInstance(instance) => self.set_instance(*instance),
            Command::NoteTime(_) => Outcome::TimelineUpdated,
            Command::RaiseFloor(floor) => self.raise_floor(*floor),
            Command::CorrectFloors(correction) => self.correct_floors(correction),
            Command::VotersReturned { gap } => {
                self.state.timeline.voters_returned(*gap);
                Outcome::TimelineUpdated
            }
            Command::NoteKeySource {
                source,
                finding,
                keys,
            } => self.note_key_source(*source, *finding, keys),
            Command::SetProtection(is_on) => self.set_protection(*is_on),
            Command::ChangeHolds(change) => self.change_holds(change),
            Command::Pause => self.pause(),
            Command::ImportKeyWithTag {
                sealed,
                history,
                deletions_seen,
                floor,
                tag,
            } => self.import_with_tag(sealed.public_key, tag, |applier| {
                applier.import_key(sealed, history.as_ref(), *floor, *deletions_seen)
            }),
            Command::TagKeys { tag, keys } => self.tag_keys(tag.as_deref(), keys),
        }
    }

    fn initialise(&mut self, identity: &ClusterIdentity) -> Outcome {
        if let Some(existing) = &self.state.cluster.identity {
            return Outcome::Rejected(Rejection::AlreadyInitialised(existing.cluster_id));
        }

        self.replace_cluster(Cluster {
            identity: Some(identity.clone()),
            ..self.state.cluster.clone()
        });
        self.changes
            .push(Change::ClusterInitialised(identity.clone()));

        Outcome::Initialised
    }

    /// Judges an intent and records it if it is safe, in one atomic step.
    fn decide_intent(&mut self, intent: &SignIntent) -> Verdict {
        let ruling = self.judge(intent);
        self.record_ruling(&intent.duty, &ruling);
        self.changes.extend(change_for_ruling(
            intent,
            &ruling,
            self.state.rules_version(),
        ));

        Verdict {
            request_id: intent.request_id,
            public_key: intent.public_key,
            duty: intent.duty,
            signing_root: intent.signing_root,
            ruling,
        }
    }

    fn judge(&mut self, intent: &SignIntent) -> Ruling {
        if self.state.awaiting_floor() {
            return Ruling::AwaitingFloor;
        }

        let cluster = &self.state.cluster;
        if intent.policy_version != cluster.policy_version {
            return Ruling::Stale {
                policy_version: cluster.policy_version,
            };
        }

        let limit = cluster.high_watermark;
        let Some(validator) = self
            .state
            .validators
            .get(&intent.public_key)
            .filter(|known| known.key.is_some())
        else {
            return Ruling::UnknownKey;
        };

        let mut history = validator.history;
        let bounds = KeyBounds {
            floor: validator.floor,
            hold: validator.hold,
        };
        let message = (&intent.duty, &intent.signing_root);
        let entry = self.entry_time();
        let ruling =
            self.state
                .timeline
                .judge(entry, (&mut history, bounds), message, limit.as_ref());
        self.replace_history(&intent.public_key, history);

        ruling
    }

    pub(super) fn merge_history(&mut self, import: &HistoryImport) -> bool {
        let mut history = self
            .state
            .validator(&import.public_key)
            .map_or_else(History::default, |validator| validator.history);
        let raised = history.merge(import);

        if raised {
            self.replace_history(&import.public_key, history);
            self.changes.push(Change::HistoryMerged(import.clone()));
        }

        raised
    }

    fn set_high_watermark(&mut self, limit: Option<HighWatermark>) -> Outcome {
        if let Some(limit) = &limit {
            let is_below_limit = |history: &History| {
                history.block.is_none_or(|mark| mark.max_slot < limit.slot)
                    && history
                        .attestation
                        .is_none_or(|mark| mark.max_target.max(mark.max_source) < limit.epoch)
            };

            let at_or_above_limit = self
                .state
                .validators
                .iter()
                .find(|(_, validator)| !is_below_limit(&validator.history));
            if let Some((key, _)) = at_or_above_limit {
                return Outcome::Rejected(Rejection::HighWatermarkBelowHistory(*key));
            }
        }

        self.replace_cluster(Cluster {
            high_watermark: limit,
            ..self.state.cluster.clone()
        });
        self.changes.push(Change::HighWatermarkSet(limit));

        Outcome::HighWatermarkSet
    }

    pub(super) fn replace_cluster(&mut self, cluster: Cluster) {
        // A default cluster has no record, so there is nothing to remove from the digest.
        let old_record = (self.state.cluster != Cluster::default())
            .then(|| records::cluster_record(&self.state.cluster));
        self.state
            .digest
            .replace(old_record, records::cluster_record(&cluster));
        self.state.cluster = cluster;
    }

    pub(super) fn replace_history(&mut self, public_key: &PublicKey, history: History) {
        let validator = self.state.validators.entry(*public_key).or_default();
        if validator.history == history {
            return;
        }

        // An empty history has no record, so there is nothing to remove from the digest.
        let old_record = (validator.history != History::default())
            .then(|| records::history_record(public_key, &validator.history));
        validator.history = history;
        self.state
            .digest
            .replace(old_record, records::history_record(public_key, &history));
    }
}

/// The outbox change for a ruling, if any, in the form of the given rules version.
fn change_for_ruling(intent: &SignIntent, ruling: &Ruling, rules_version: u32) -> Option<Change> {
    let SignIntent {
        request_id,
        public_key,
        duty,
        signing_root,
        ..
    } = *intent;
    let node = request_id.node();
    let peer = intent.peer.clone();

    match *ruling {
        Ruling::Safe if rules_version < RULES_VERSION_WITH_NODE_IDS => Some(Change::Signed {
            public_key,
            duty,
            signing_root,
            peer,
        }),
        Ruling::Safe => Some(Change::SignedVia {
            public_key,
            duty,
            signing_root,
            peer,
            node,
        }),
        Ruling::Refused(violation) if rules_version < RULES_VERSION_WITH_NODE_IDS => {
            Some(Change::Refused {
                public_key,
                duty,
                signing_root,
                peer,
                violation,
            })
        }
        Ruling::Refused(violation) => Some(Change::RefusedVia {
            public_key,
            duty,
            signing_root,
            peer,
            violation,
            node,
        }),
        Ruling::Repeat | Ruling::Stale { .. } | Ruling::UnknownKey | Ruling::AwaitingFloor => None,
    }
}
