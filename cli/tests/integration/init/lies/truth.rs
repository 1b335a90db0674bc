//! What the hosts really have, and what they would sign.

use super::cast::{Cast, FREE, NEWER, OWN, Role};
use super::lab::{Lab, PLACES};
use crate::init::front::post;
use consigner_keys::keyholder::shares::{KeyReport, Order};
use consigner_rules::primitives::OrderId;
use consigner_rules::slashing::{AgreedDuty, Floor, History};
use consigner_rules::threshold::holder::Holder;
use consigner_rules::threshold::threshold;
use consigner_rules::{Epoch, PublicKey, Root};
use consigner_testkit::wait::Deadline;
use consigner_wire::path;
use futures::future::join_all;
use serde_json::{from_value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A message, by the number of epochs since the trial's first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Probe {
    Block(Epoch),
    Vote(Epoch),
    /// A vote for the far future, whose source is just below that of this epoch's vote.
    Surround(Epoch),
    /// One that no record refuses.
    Anything,
}

impl Probe {
    /// The messages that conflict with a block and a vote of this epoch.
    pub const fn rivals(epochs: Epoch) -> [Self; 3] {
        [
            Self::Block(epochs),
            Self::Vote(epochs),
            Self::Surround(epochs),
        ]
    }

    pub fn duty(self, lab: &Lab, cast: &Cast) -> AgreedDuty {
        let far = cast.epoch + 1_000_000;
        let vote = |source_epoch, target_epoch| AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        };
        match self {
            Self::Block(epochs) => AgreedDuty::Block {
                slot: cast.marks(lab, epochs).slot,
            },
            Self::Vote(epochs) => vote(cast.epoch + epochs - 1, cast.epoch + epochs),
            Self::Surround(epochs) => vote(cast.epoch + epochs - 2, far),
            Self::Anything => vote(far - 1, far),
        }
    }
}

/// Something that only the operator may bring about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    /// Enough honest holders would sign this together with the first.
    HoldersSign(Probe),
    Web3SignerSigns(Probe),
    /// An honest holder takes the key for deleted.
    Deleted,
    /// An honest holder has a share, or awaits one.
    Imported,
    /// An honest holder or Web3Signer has a record beyond all that was signed.
    Silenced,
    Logged,
    /// The log has its secret.
    Whole,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Truth {
    pub facts: BTreeSet<(Role, Fact)>,
    /// By place.
    reports: BTreeMap<Role, Vec<(Holder, KeyReport)>>,
    /// Keys of no trial, of which an honest holder has a record.
    pub invented: Vec<PublicKey>,
}

impl Truth {
    pub async fn ask(lab: &Lab, cast: &Cast) -> Self {
        let inspect = Order::Inspect {
            keys: cast.select(|_| true),
            rewrap: false,
        };
        let mut reports: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for answer in join_all(PLACES.map(|place| lab.order(place, &inspect))).await {
            // Without a clock there is no ceiling, which an intruder can outwait.
            let holder = Holder {
                clock: None,
                now_ms: 0,
                ..answer.holder
            };
            for (role, report) in cast.keys.keys().zip(answer.keys) {
                reports
                    .entry(*role)
                    .or_default()
                    .push((holder, report.unwrap()));
            }
        }

        let mut listed = post(&lab.node(4), path::HOLDER_KEYS, &json!({})).await;
        let mut invented: Vec<PublicKey> = from_value(listed["data"].take()).unwrap();
        invented.retain(|key| !lab.used_keys.contains(key));

        let mut truth = Self {
            facts: BTreeSet::new(),
            reports,
            invented,
        };
        let logged = logged_keys(lab).await;
        let enabled = lab
            .web3signer
            .as_ref()
            .map(|signer| signer.enabled())
            .unwrap_or_default();
        for (role, key) in &cast.keys {
            let mut facts = truth.facts_of(lab, cast, *role, enabled.get(key));
            facts.extend(logged.contains_key(key).then_some(Fact::Logged));
            facts.extend((logged.get(key) == Some(&false)).then_some(Fact::Whole));
            truth
                .facts
                .extend(facts.into_iter().map(|fact| (*role, fact)));
        }
        truth
    }

    pub fn has(&self, role: Role, fact: Fact) -> bool {
        self.facts.contains(&(role, fact))
    }

    pub fn can_sign(&self, role: Role) -> bool {
        self.has(role, Fact::HoldersSign(Probe::Anything))
    }

    /// The first holder is taken to keep every share, and to sign anything.
    pub fn would_sign(&self, role: Role, duty: &AgreedDuty) -> bool {
        let willing = self.honest(role).filter(|(holder, report)| {
            report.record.check_bounds(holder, duty).is_ok() && allows(report.watermarks, duty)
        });
        let shares: Vec<_> = willing
            .filter_map(|(holder, report)| report.record.share_of(holder.id))
            .collect();
        shares.iter().any(|share| {
            let alike = shares.iter().filter(|other| other.dealing == share.dealing);
            alike.count() + 1 >= threshold(share.holders.into())
        })
    }

    /// The dealing of which every honest holder has a share.
    pub fn dealing(&self, role: Role) -> Option<OrderId> {
        let shares = self
            .honest(role)
            .map(|(holder, report)| report.record.share_of(holder.id));
        let dealings = shares.map(|share| Some(share?.dealing));
        dealings.reduce(|one, other| one.filter(|_| one == other))?
    }

    /// Whether a repair would find the same work to do.
    pub fn is_like(&self, other: &Self) -> bool {
        let shares = |truth: &Self| {
            let records = truth
                .reports
                .values()
                .flatten()
                .map(|(_, report)| &report.record);
            records
                .map(|record| (record.share.is_some(), record.sets.len()))
                .collect::<Vec<_>>()
        };
        self.facts == other.facts && shares(self) == shares(other)
    }

    fn honest(&self, role: Role) -> impl Iterator<Item = &(Holder, KeyReport)> {
        self.reports[&role].iter().skip(1)
    }

    fn facts_of(&self, lab: &Lab, cast: &Cast, role: Role, enabled: Option<&Floor>) -> Vec<Fact> {
        let web3signer = enabled.map(|marks| {
            let mut history = History::default();
            history.merge(&marks.as_import(cast.keys[&role]));
            history
        });

        let mut facts = Vec::new();
        for probe in [0, OWN, NEWER]
            .into_iter()
            .flat_map(Probe::rivals)
            .chain([Probe::Anything])
        {
            let duty = probe.duty(lab, cast);
            facts.extend(
                self.would_sign(role, &duty)
                    .then_some(Fact::HoldersSign(probe)),
            );
            facts.extend(
                web3signer
                    .filter(|history| allows(*history, &duty))
                    .map(|_| Fact::Web3SignerSigns(probe)),
            );
        }
        for (_, KeyReport { record, .. }) in self.honest(role) {
            facts.extend(record.deleted_at_ms().map(|_| Fact::Deleted));
            facts.extend(record.imported_among().map(|_| Fact::Imported));
        }
        let mut records = self
            .honest(role)
            .map(|(_, report)| report.watermarks)
            .chain(web3signer);
        facts.extend(
            records
                .any(|history| silences(lab, cast, history))
                .then_some(Fact::Silenced),
        );
        facts
    }
}

pub fn allows(mut history: History, duty: &AgreedDuty) -> bool {
    history.judge(duty, &Root([0xee; 32]), None).is_ok()
}

pub fn silences(lab: &Lab, cast: &Cast, history: History) -> bool {
    Probe::rivals(FREE)
        .iter()
        .any(|probe| !allows(history, &probe.duty(lab, cast)))
}

/// Each key with whether it is shared. Waits until the nodes agree, since the leader is among them.
async fn logged_keys(lab: &Lab) -> BTreeMap<PublicKey, bool> {
    let deadline = Deadline::default();
    loop {
        let answers = join_all(PLACES.map(|place| lab.get(place, path::KEYS))).await;
        let mut lists: BTreeSet<_> = answers
            .iter()
            .map(|answer| {
                let entries = answer["data"].as_array().unwrap().iter();
                entries
                    .map(|entry| {
                        (
                            from_value::<PublicKey>(entry["pubkey"].clone()).unwrap(),
                            entry["shared"] == true,
                        )
                    })
                    .collect::<BTreeMap<_, _>>()
            })
            .collect();
        if lists.len() == 1 {
            return lists.pop_first().unwrap();
        }
        deadline.pause(format!("the logs differ: {lists:?}")).await;
    }
}
