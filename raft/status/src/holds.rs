//! Tells the operator why keys are held, until when, and what to do.

use consigner_base::time::format_clock_time;
use consigner_rules::clock::SlotClock;
use consigner_rules::hold::outage::EarlyVotes;
use consigner_rules::hold::protection::Wish;
use consigner_rules::hold::{Group, HoldState};
use consigner_rules::{Epoch, PublicKey, State};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Every epoch with an import adds a group, for as long as no beacon node answers.
const GROUPS_MAX: usize = 16;

/// `consigner keys list` marks all of them.
const SEEN_KEYS_MAX: usize = 3;

const UNBLOCK: &str = "Stop the other signer, or delete the keys that have moved to it (`consigner keys list` marks \
     those that were seen). Then run `consigner cluster resume`, without --at-epoch";

const SET_CLOCKS: &str = "Check the clocks of the hosts and of the validator client: a recent vote was refused as \
     ahead of the cluster's clock. The keys start only after a vote has come in time, so the client must run. If you are \
     sure that no other signer has these keys, `consigner cluster resume --no-other-signer` ends the hold.";

const MEND_OR_OVERRIDE: &str = "Mend the beacon nodes in the nodes' beacon.url; `consigner cluster status` says what is \
     wrong with them. If you are sure that no other signer has these keys, `consigner cluster resume \
     --no-other-signer` ends the hold.";

/// Doppelganger protection in the replicated state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldsStatus {
    pub is_on: bool,
    /// How many keys wait for a beacon node's evidence, and may still get it in time.
    pub waiting: u64,
    /// How many have waited too long, or wait for a clock to be set.
    pub overdue: u64,
    /// How many wait for the operator, because another signer was seen.
    pub blocked: u64,
    /// The most urgent first.
    pub groups: Vec<GroupStatus>,
}

/// Keys that are held together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    pub keys: u64,
    pub since_epoch: Epoch,
    pub state: GroupState,
    /// When they start at the earliest, unless they are blocked.
    pub until: Option<String>,
    pub why: String,
    /// What to do.
    pub cure: String,
}

/// In the order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GroupState {
    Waiting,
    Overdue,
    Blocked,
}

/// What one node knows of its beacon nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeaconStatus {
    /// Whether its settings ask for doppelganger protection.
    pub wish: Wish,
    pub nodes: Vec<BeaconNodeStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeaconNodeStatus {
    /// Its URL without the path, which may hold a token.
    pub name: String,
    pub is_usable: bool,
    /// Why it is not. Without a problem, it has not been tried yet.
    pub problem: Option<String>,
    /// How its forks differ from the node's.
    #[serde(default)]
    pub other_schedule: Option<String>,
}

impl BeaconStatus {
    #[must_use]
    pub fn has_usable_node(&self) -> bool {
        self.nodes.iter().any(|node| node.is_usable)
    }
}

/// The keys of a group, as far as the status names them.
#[derive(Default)]
struct Members {
    count: u64,
    /// Of the first key. Keys that were imported in one epoch have nearly the same floor.
    barred_through: Option<Epoch>,
    seen_count: u64,
    seen: Vec<(PublicKey, Epoch)>,
}

impl HoldsStatus {
    /// Reads only the groups, so it is quick with any number of keys. While the cluster waits to be
    /// resumed, only blocks count: the resume begins the other holds anew.
    #[must_use]
    pub fn of(state: &State, clock: Option<SlotClock>, now_ms: u64) -> Self {
        let mut status = Self {
            is_on: state.is_protected(),
            ..Self::default()
        };
        let Some(clock) = clock else {
            return status;
        };

        let mut groups: BTreeMap<(Group, bool), Members> = BTreeMap::new();
        for (hold, keys) in state.held_keys() {
            if state.awaiting_floor() && !hold.is_blocked() {
                continue;
            }
            let members = groups.entry((hold.group, hold.is_blocked())).or_default();
            members.count += keys.len() as u64;
            members.barred_through = keys
                .first()
                .and_then(|key| state.barred_through(key, clock, now_ms));
            if let HoldState::Seen(epoch) = hold.standing {
                members.seen_count += keys.len() as u64;
                let room = SEEN_KEYS_MAX - members.seen.len();
                members
                    .seen
                    .extend(keys.iter().take(room).map(|key| (*key, epoch)));
            }
        }

        for ((group, is_blocked), members) in groups {
            let group = if is_blocked {
                GroupStatus::blocked(group, &members, status.is_on)
            } else {
                GroupStatus::waiting(
                    state.early_votes(),
                    group,
                    members.count,
                    members.barred_through,
                    clock,
                    now_ms,
                )
            };
            *match group.state {
                GroupState::Waiting => &mut status.waiting,
                GroupState::Overdue => &mut status.overdue,
                GroupState::Blocked => &mut status.blocked,
            } += group.keys;
            status.groups.push(group);
        }
        status.groups.sort_by_key(|group| Reverse(group.state));
        status.groups.truncate(GROUPS_MAX);
        status
    }

    #[must_use]
    pub const fn held(&self) -> u64 {
        self.waiting + self.overdue + self.blocked
    }

    /// Whether keys stay silent unless the operator acts.
    #[must_use]
    pub const fn needs_operator(&self) -> bool {
        self.overdue + self.blocked > 0
    }
}

impl GroupStatus {
    /// For so many keys that are not blocked, given their [`State::barred_through`].
    #[must_use]
    pub fn waiting(
        early_votes: EarlyVotes,
        group: Group,
        keys: u64,
        barred_through: Option<Epoch>,
        clock: SlotClock,
        now_ms: u64,
    ) -> Self {
        let epoch = group.earliest_start(barred_through, clock, now_ms);
        let start = format_clock_time(clock.epoch_start_ms(epoch).max(now_ms), now_ms);
        let until = format!("{start} (epoch {epoch})");
        let current = clock.epoch_at(now_ms);
        let (state, cure) = if early_votes.keeps_holds_in(current) {
            // Early votes move the earliest start with every epoch, so the wait counts from the hold's start.
            let is_overdue = early_votes.have_held_keys() || group.is_overdue(None, current);
            let state = if is_overdue {
                GroupState::Overdue
            } else {
                GroupState::Waiting
            };
            (state, SET_CLOCKS.to_owned())
        } else if group.is_overdue(barred_through, current) {
            (GroupState::Overdue, MEND_OR_OVERRIDE.to_owned())
        } else {
            let cure = format!(
                "Signing starts by itself, at {until} at the earliest. Make sure that no other signer \
                 runs."
            );
            (GroupState::Waiting, cure)
        };

        Self {
            keys,
            since_epoch: group.since,
            state,
            until: Some(until),
            why: format!(
                "held since epoch {}, {}, until no floor or outage lasts and a beacon node has watched a \
                 whole epoch without seeing another signer",
                group.since, group.cause
            ),
            cure,
        }
    }

    fn blocked(group: Group, members: &Members, is_protected: bool) -> Self {
        let named = members.seen.iter();
        let named: Vec<_> = named
            .map(|(key, epoch)| format!("{key} in epoch {epoch}"))
            .collect();
        let seen = if named.is_empty() {
            "keys that have been deleted since".to_owned()
        } else {
            format!("{} of them: {}", members.seen_count, named.join(", "))
        };

        let effect = if is_protected {
            "the keys are watched anew"
        } else {
            "the keys start unwatched, because doppelganger protection is off"
        };

        Self {
            keys: members.count,
            since_epoch: group.since,
            state: GroupState::Blocked,
            until: None,
            why: format!(
                "held since epoch {}, {}, and a beacon node has seen another signer with {seen}",
                group.since, group.cause
            ),
            cure: format!("{UNBLOCK}, and {effect}."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::hold::HoldCause;
    use consigner_rules::slashing::Floor;
    use consigner_rules::{AgreedDuty, Ruling, Violation};

    const EPOCH_MS: u64 = 384_000;

    /// Of a group that is held since epoch 100, after an early vote and one in time in epoch 110.
    fn status_in(current: Epoch) -> GroupStatus {
        let clock = SlotClock::new(0, 12_000, 32).unwrap();
        let vote = AgreedDuty::Attestation {
            source_epoch: 109,
            target_epoch: 110,
        };
        let rulings = [
            Ruling::Refused(Violation::AboveCeiling(Floor::default())),
            Ruling::Safe,
        ];
        let votes = rulings.iter().fold(EarlyVotes::default(), |votes, ruling| {
            votes.after_ruling((&vote, ruling), clock, 110 * EPOCH_MS)
        });
        let group = Group {
            since: 100,
            cause: HoldCause::Outage,
        };
        GroupStatus::waiting(
            votes,
            group,
            1,
            votes.barred_through(current),
            clock,
            current * EPOCH_MS,
        )
    }

    #[test]
    fn a_hold_stays_overdue_between_early_votes() {
        let status = status_in(110);
        assert_eq!(
            (status.state, status.cure.as_str()),
            (GroupState::Overdue, SET_CLOCKS)
        );
    }

    #[test]
    fn the_wait_counts_anew_after_early_votes() {
        assert_eq!(status_in(111).state, GroupState::Waiting);
        assert_eq!(status_in(115).cure, MEND_OR_OVERRIDE);
    }
}
