//! Lets the preferred one of several validator clients ask first.
//!
//! The first request for a duty wins it, whichever fork its client is on. So the blocks and votes
//! of other clients wait until the preferred client's *turn* in that slot is over. This only delays
//! requests: it never decides what is signed.
//!
//! A sync committee message is always signed, and a beacon node may keep a validator's last one. So
//! one that differs from the preferred client's waits until the aggregators have collected that. A
//! payload vote is always signed too, but the first to spread counts. So it waits for the turn, unless it
//! equals the preferred client's.

use super::duty_progress::DutyProgress;
use super::turn::{Turn, corrected_ms};
use consigner_base::time::now_ms;
use consigner_raft::Cluster;
use consigner_rules::clock::SlotClock;
use consigner_rules::message::{SignPath, SignedObject};
use consigner_rules::network::Fork;
use consigner_rules::policy::{Caller, CertificateNames, Operation};
use consigner_rules::{ParsedRequest, PublicKey, Root, SignRequest, SigningType, Slot, State};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// The seats of a sync committee and of a payload committee.
const MESSAGES_MAX: usize = 2 * 512;

/// The signing roots of one slot's messages.
type Roots = HashMap<(SigningType, PublicKey), Root>;

/// The setting `api.preferred-client`, and whether that client is alive.
pub struct PreferredClient {
    name: String,
    clock: SlotClock,
    now_ms: fn() -> u64,
    presence: Mutex<Presence>,
    /// The sync committee messages and payload votes that the client has asked this node for in one slot.
    /// They are not in the log, but the sidecars of one site ask the same node first.
    unrecorded: Mutex<(Slot, Roots)>,
}

impl PreferredClient {
    /// Follows the client's requests in the log, because they may arrive at another node than the
    /// requests that wait for them.
    pub fn watch(name: String, clock: SlotClock, cluster: &Cluster) -> Arc<Self> {
        Self::watch_with_time(name, clock, now_ms, cluster)
    }

    /// [`Self::watch`] with another source of the Unix time, so that a test can hold it still.
    pub fn watch_with_time(
        name: String,
        clock: SlotClock,
        now_ms: fn() -> u64,
        cluster: &Cluster,
    ) -> Arc<Self> {
        let client = Arc::new(Self {
            name,
            clock,
            now_ms,
            presence: Mutex::default(),
            unrecorded: Mutex::default(),
        });

        let watched = Arc::clone(&client);
        cluster.watch_intents(Box::new(move |intent| {
            if intent.peer == watched.name {
                watched.record_request();
            }
        }));
        client
    }

    fn record_request(&self) {
        let was_gone = self.presence.lock().record_request((self.now_ms)());
        if was_gone {
            tracing::info!(client = self.name, "the preferred client is back");
        }
    }

    /// How long these requests of `caller`, which are for one message, have to wait.
    pub(super) fn wait_ms(
        &self,
        cluster: &Cluster,
        caller: &str,
        requests: &[ParsedRequest],
    ) -> Option<u64> {
        let (first, now_ms) = (requests.first()?, (self.now_ms)());
        let chain_ms = || corrected_ms(now_ms, cluster.clock_offsets_ms());
        if first.signing_type == SigningType::SyncCommitteeMessage {
            return self.sync_wait_ms(caller, requests, chain_ms());
        }
        if first.signing_type == SigningType::PayloadAttestationMessage {
            return self.payload_vote_wait_ms(cluster, caller, requests, chain_ms());
        }
        if caller == self.name {
            return None;
        }

        let (turn, slot) = match first.signable.object {
            SignedObject::Block { slot, .. } => (Turn::Block, slot),
            SignedObject::Attestation { slot, .. } => (Turn::Attestation, slot),
            SignedObject::Exit { .. }
            | SignedObject::Other(_)
            | SignedObject::Registration { .. } => return None,
        };
        let wait_ms = turn.wait_ms(self.clock, slot, first.particulars.fork, chain_ms())?;

        let is_awaited = |state: &State| {
            requests
                .iter()
                .any(|request| self.may_yet_ask(state, request))
        };
        (cluster.read(is_awaited) && self.is_alive(now_ms + wait_ms, now_ms)).then_some(wait_ms)
    }

    /// Notes the messages of the preferred client, and returns `None`. For another client, returns whether
    /// each equals the preferred client's, if that has asked.
    fn compare(
        &self,
        caller: &str,
        requests: &[ParsedRequest],
        slot: Slot,
    ) -> Option<Vec<Option<bool>>> {
        let (noted_slot, roots) = &mut *self.unrecorded.lock();
        if std::mem::replace(noted_slot, slot) != slot {
            roots.clear();
        }

        let duty = |request: &ParsedRequest| (request.signing_type, request.public_key);
        if caller == self.name {
            let noted = requests
                .iter()
                .take(MESSAGES_MAX.saturating_sub(roots.len()));
            roots.extend(noted.map(|request| (duty(request), request.signing_root)));
            return None;
        }
        let is_equal =
            |request: &ParsedRequest| Some(*roots.get(&duty(request))? == request.signing_root);
        Some(requests.iter().map(is_equal).collect())
    }

    fn sync_wait_ms(&self, caller: &str, requests: &[ParsedRequest], now_ms: u64) -> Option<u64> {
        let slot = self.clock.slot_at(now_ms);
        let differs = self.compare(caller, requests, slot)?.contains(&Some(false));
        let fork = requests.first()?.particulars.fork;
        Turn::SyncMessage
            .wait_ms(self.clock, slot, fork, now_ms)
            .filter(|_| differs)
    }

    fn payload_vote_wait_ms(
        &self,
        cluster: &Cluster,
        caller: &str,
        requests: &[ParsedRequest],
        chain_ms: u64,
    ) -> Option<u64> {
        let slot = self.clock.slot_at(chain_ms);
        let Some(are_equal) = self.compare(caller, requests, slot) else {
            self.record_request();
            return None;
        };
        let wait_ms = Turn::PayloadVote.wait_ms(self.clock, slot, Some(Fork::Gloas), chain_ms)?;

        let is_awaited = |state: &State| {
            let mut compared = requests.iter().zip(are_equal);
            compared
                .any(|(request, is_equal)| is_equal != Some(true) && self.may_sign(state, request))
        };
        let now_ms = (self.now_ms)();
        (cluster.read(is_awaited) && self.is_alive(now_ms + wait_ms, now_ms)).then_some(wait_ms)
    }

    /// Whether the duty is still open, and its key is not another client's alone.
    fn may_yet_ask(&self, state: &State, request: &SignRequest) -> bool {
        let SignPath::Agreed(duty) = request.path else {
            return false;
        };
        DutyProgress::of(state, &request.public_key, duty) == Some(DutyProgress::Open)
            && self.may_sign(state, request)
    }

    fn may_sign(&self, state: &State, request: &SignRequest) -> bool {
        let key = &request.public_key;
        let caller = Caller {
            certificate: Some(CertificateNames {
                common_name: Some(&self.name),
                dns_names: &[],
                uris: &[],
                fingerprint: None,
            }),
            ..Caller::default()
        };
        // A policy that knows the client by something else than its name cannot be asked.
        let rights = state
            .policy()
            .and_then(|policy| policy.rights(&caller, state.key_tags()).ok());
        rights.is_none_or(|rights| rights.allows_key(Operation::Sign(request.signing_type), key))
    }

    fn is_alive(&self, turn_ends_ms: u64, now_ms: u64) -> bool {
        let mut presence = self.presence.lock();
        let was_gone = presence.is_gone;
        presence.await_turn(turn_ends_ms, now_ms, self.clock.slot_duration_ms());
        let is_gone = presence.is_gone;
        drop(presence);

        if is_gone && !was_gone {
            tracing::warn!(
                client = self.name,
                "the preferred client has missed its turn; other clients no longer wait for it"
            );
        }
        !is_gone
    }
}

/// Whether the preferred client is alive. Silence alone proves nothing, because a client with few
/// validators is silent for most of an epoch. It must also have let a turn pass.
#[derive(Debug, Default)]
struct Presence {
    asked_at_ms: u64,
    /// The end of the first turn that was waited for since then.
    awaited_until_ms: Option<u64>,
    is_gone: bool,
}

impl Presence {
    /// Returns whether the client was gone.
    fn record_request(&mut self, now_ms: u64) -> bool {
        let present = Self {
            asked_at_ms: now_ms,
            ..Self::default()
        };
        std::mem::replace(self, present).is_gone
    }

    fn await_turn(&mut self, turn_ends_ms: u64, now_ms: u64, slot_ms: u64) {
        let has_missed_turn = *self.awaited_until_ms.get_or_insert(turn_ends_ms) < now_ms;
        // On another fork, the client may have no such duty. Its other requests speak for it.
        let is_silent = now_ms.saturating_sub(self.asked_at_ms) > slot_ms;
        self.is_gone = has_missed_turn && is_silent;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: u64 = 12_000;

    /// Whether a request at this time waits for the turn.
    fn waits(presence: &mut Presence, now_ms: u64, turn_ends_ms: u64) -> bool {
        presence.await_turn(turn_ends_ms, now_ms, SLOT);
        !presence.is_gone
    }

    #[test]
    fn a_client_that_was_silent_for_an_epoch_gets_one_turn() {
        let mut presence = Presence::default();
        presence.record_request(4_000);

        assert!(waits(&mut presence, 32 * SLOT + 1_000, 32 * SLOT + 4_800));
        assert!(waits(&mut presence, 32 * SLOT + 4_800, 32 * SLOT + 4_800));
        assert!(!waits(&mut presence, 33 * SLOT, 33 * SLOT + 2_400));

        assert!(presence.record_request(33 * SLOT + 9_000));
        assert!(waits(&mut presence, 64 * SLOT, 64 * SLOT + 4_800));
    }

    #[test]
    fn a_busy_client_is_not_gone_for_lacking_one_duty() {
        let mut presence = Presence::default();
        presence.record_request(4_000);

        assert!(waits(&mut presence, SLOT + 500, SLOT + 2_400));
        assert!(waits(&mut presence, SLOT + 3_000, SLOT + 4_800));
        assert!(!waits(&mut presence, 2 * SLOT, 2 * SLOT + 2_400));
    }
}
