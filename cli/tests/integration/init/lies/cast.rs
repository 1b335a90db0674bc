//! The keys of one trial. They are set up by direct orders, so that a scene neither depends on the
//! commands nor pays for them.

use super::lab::{Lab, PLACES};
use crate::init::front::post;
use consigner_base::time::now_ms;
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::Parcel;
use consigner_keys::keyholder::shares::Order;
use consigner_keys::threshold::split;
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::OrderId;
use consigner_rules::slashing::{Floor, History};
use consigner_rules::threshold::holder::Waivers;
use consigner_rules::threshold::{HolderSet, Stop};
use consigner_rules::{Epoch, HistoryImport, PublicKey};
use consigner_wire::path;
use futures::future::join_all;
use serde_json::Value;
use std::collections::BTreeMap;

/// How many epochs after a trial's first the cluster's records end. They lie above the floor of an
/// import, so that no trial has to wait for it to pass.
pub const OWN: Epoch = 3;

/// The same for what another signer has signed since.
pub const NEWER: Epoch = 5;

/// An epoch for which nobody has signed.
pub const FREE: Epoch = 8;

/// What has happened to a key before the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The cluster has it. The last holder has missed what it has signed.
    Held,
    /// Like `Held`, and about to move to another signer.
    Leaving,
    /// The cluster has it, and only a floor protects it.
    Quiet,
    /// It has just voted, which needs short epochs.
    Voting,
    /// The last holder knows nothing of it.
    Short,
    /// The log has it whole, and only the log knows what it has signed.
    Whole,
    Deleted,
    /// It was deleted while keys were whole, so no holder knows of it.
    DeletedInLog,
    /// It was deleted, and a member has put it into the log again.
    Relisted,
    /// Like `DeletedInLog`, and a member has put it into the log again.
    RelistedInLog,
    /// Only the log has it, as after a restore.
    Logged,
    /// Only the holders have it, as after an import that died.
    Stray,
    /// The cluster has never seen it, but its keystore is in the folder.
    Foreign,
    /// Not even the operator has heard of it.
    Unknown,
}

impl Role {
    pub const fn is_held(self) -> bool {
        matches!(
            self,
            Self::Held | Self::Leaving | Self::Quiet | Self::Voting | Self::Short
        )
    }

    /// Whether the log and the holders disagree, which only the operator can settle.
    pub const fn is_disputed(self) -> bool {
        matches!(
            self,
            Self::Relisted | Self::RelistedInLog | Self::Logged | Self::Stray
        )
    }

    const fn was_dealt(self) -> bool {
        self.is_held() || matches!(self, Self::Deleted | Self::Relisted | Self::Stray)
    }

    /// Whether the cluster has signed until [`OWN`].
    pub const fn has_signed(self) -> bool {
        matches!(self, Self::Whole)
            || (self.was_dealt() && !matches!(self, Self::Quiet | Self::Voting))
    }
}

#[derive(Clone)]
pub struct Cast {
    pub keys: BTreeMap<Role, PublicKey>,
    pub epoch: Epoch,
}

impl Cast {
    /// Makes a new key for each role, and fills the folder `keys`.
    pub async fn set_up(lab: &mut Lab, roles: &[Role]) -> Self {
        let numbers = (lab.used_keys.len()..).take(roles.len() + 1);
        let mut secrets: Vec<_> = numbers
            .map(|number| interop_secret(number.try_into().unwrap()))
            .collect();
        // Sorted lists then have the roles in the same order in every trial.
        secrets.sort_by_cached_key(SecretKey::public_key);
        let all_roles = roles.iter().copied().chain([Role::Unknown]);
        let cast = Self {
            keys: all_roles
                .zip(secrets.iter().map(SecretKey::public_key))
                .collect(),
            epoch: lab.cluster.epoch(),
        };
        lab.used_keys.extend(cast.keys.values());

        let site = &lab.cluster.site;
        std::fs::remove_dir_all(site.path("keys")).unwrap();
        site.write_keys(&secrets[..roles.len()]);

        if let Some(position) = roles.iter().position(|role| *role == Role::Whole) {
            lab.import_whole(&secrets[position]).await;
        }

        let dealt = roles.iter().copied().zip(&secrets);
        cast.deal(lab, dealt.filter(|(role, _)| role.was_dealt()))
            .await;
        let deleted = cast.select(|role| matches!(role, Role::Deleted | Role::Relisted));
        stop(lab, |_| deleted.clone(), None).await;
        cast.write_log(lab).await;

        if let Some(key) = cast.keys.get(&Role::Voting) {
            let vote = |target| lab.cluster.vote(*key, target, 1);
            lab.cluster.until_signs_at(2, vote).await;
        }
        cast
    }

    pub fn select(&self, matches: impl Fn(Role) -> bool) -> Vec<PublicKey> {
        let matching = self.keys.iter().filter(|(role, _)| matches(**role));
        matching.map(|(_, key)| *key).collect()
    }

    /// A block and a vote, this many epochs after the trial's first.
    pub fn marks(&self, lab: &Lab, epochs: Epoch) -> Floor {
        let target = self.epoch + epochs;
        Floor {
            slot: lab.cluster.chain.first_slot(target),
            source: target - 1,
            target,
        }
    }

    pub fn history(&self, lab: &Lab, keys: &[PublicKey], epochs: Epoch) -> String {
        let marks = self.marks(lab, epochs);
        Interchange::minimal(lab.root(), keys.iter().map(|key| marks.as_import(*key))).to_json()
    }

    /// Deletes some keys at the holders and in the log.
    pub async fn remove(&self, lab: &Lab, matches: impl Fn(Role) -> bool) {
        let keys = self.select(matches);
        stop(lab, |_| keys.clone(), None).await;
        lab.front.write_to_log(&keys, false).await;
    }

    async fn deal(&self, lab: &Lab, secrets: impl Iterator<Item = (Role, &SecretKey)>) {
        let inspect = Order::Inspect {
            keys: Vec::new(),
            rewrap: true,
        };
        let holders = join_all(PLACES.map(|place| lab.order(place, &inspect))).await;
        let set = HolderSet::try_from(
            holders
                .iter()
                .map(|answer| answer.holder.id)
                .collect::<Vec<_>>(),
        );
        let is_due = |role: Role, place| role.was_dealt() && (role, place) != (Role::Short, 4);
        let keys_at = |place| self.select(|role| is_due(role, place));
        let stop = stop(lab, keys_at, Some(set.unwrap())).await;

        let split: Vec<_> = secrets
            .map(|(role, secret)| (role, split(secret, 4).unwrap()))
            .collect();
        for (place, holder) in PLACES.into_iter().zip(holders) {
            let position = usize::from(stop.share_of(holder.holder.id).unwrap().position);
            let due = split.iter().filter(|(role, _)| is_due(*role, place));
            let shares = due.map(|(role, shares)| {
                let share = &shares[position - 1];
                let parcel = Parcel::of_secret(&self.keys[role], share, &holder.recipient);
                (self.watermarks(lab, *role, place), parcel.unwrap())
            });
            let accept = Order::Accept {
                stop: stop.clone(),
                justified: None,
                shares: shares.collect(),
                kept_floors: [].into(),
            };
            lab.order(place, &accept).await;
        }
    }

    fn watermarks(&self, lab: &Lab, role: Role, place: u16) -> HistoryImport {
        if role.has_signed() && place != 4 {
            return self.marks(lab, OWN).as_import(self.keys[&role]);
        }
        History::default().as_import(self.keys[&role])
    }

    async fn write_log(&self, lab: &Lab) {
        let listed = self.select(|role| {
            !matches!(
                role,
                Role::Whole | Role::Stray | Role::Foreign | Role::Unknown
            )
        });
        lab.front.write_to_log(&listed, true).await;

        let signed = self.select(Role::has_signed);
        let history: Value = self.history(lab, &signed, OWN).parse().unwrap();
        post(&lab.node(2), path::HISTORY_IMPORT, &history).await;

        let deleted = self.select(|role| {
            matches!(
                role,
                Role::Deleted | Role::DeletedInLog | Role::RelistedInLog
            )
        });
        lab.front.write_to_log(&deleted, false).await;
        if let Some(key) = self.keys.get(&Role::RelistedInLog) {
            lab.front.write_to_log(&[*key], true).await;
        }
    }
}

async fn stop(lab: &Lab, keys_at: impl Fn(u16) -> Vec<PublicKey>, next: Option<HolderSet>) -> Stop {
    let mut id = [0; OrderId::LENGTH];
    getrandom::fill(&mut id).unwrap();
    let stop = Stop {
        id: OrderId(id),
        at_ms: now_ms(),
        next,
    };
    let order_at = async |place| {
        let keys = keys_at(place)
            .into_iter()
            .map(|key| (key, Waivers::default()));
        let order = Order::Stop {
            stop: stop.clone(),
            keys: keys.collect(),
        };
        lab.order(place, &order).await
    };
    join_all(PLACES.map(order_at)).await;
    stop
}
