//! Chooses the data key for new keys from the members' reports.
//!
//! Every member must have unsealed the chosen data key. An unreachable member cannot confirm that,
//! so the choice must not make it worse off. A data key that already seals keys is acceptable,
//! because the member needs it anyway; so is any data key in a cluster without keys, where the
//! member has nothing to lose.

use consigner_status::{DataKeyHealth, Description, Sealing};
use std::collections::BTreeMap;

/// A data key of the cluster.
#[derive(Debug, Clone)]
pub(super) struct DataKeyUsage {
    pub(super) id: [u8; 16],
    pub(super) sealer: String,
    /// How many keys are sealed under this data key.
    pub(super) keys: usize,
}

/// The data keys, and each member's report or the reason why there is none.
#[derive(Debug, Clone)]
pub(super) struct MemberViews {
    pub(super) held: Vec<DataKeyUsage>,
    pub(super) members: BTreeMap<u64, Result<Description, String>>,
}

/// Why a member cannot use a data key.
enum Obstacle {
    Opening,
    Closed(String),
    /// The data key is unsealed now, but could not be unsealed again after a restart.
    Lapsed(String),
    Unknown(String),
}

impl MemberViews {
    /// The best data key that every member can open. Preferred is one without errors, then one
    /// under the master key in use, then the one with the most keys.
    pub(super) fn best_data_key(&self) -> Option<&DataKeyUsage> {
        let has_lapsed = |data_key| {
            self.obstacles(data_key)
                .any(|(_, obstacle)| matches!(obstacle, Obstacle::Lapsed(_)))
        };
        let usable = self.held.iter().filter(|data_key| self.is_usable(data_key));
        usable.max_by_key(|data_key| {
            (
                !has_lapsed(data_key),
                self.is_current(data_key),
                data_key.keys,
            )
        })
    }

    pub(super) fn is_usable(&self, data_key: &DataKeyUsage) -> bool {
        self.blockers(data_key).next().is_none()
    }

    /// Whether the data key is wrapped under the current master key, according to every member that
    /// reports on it.
    pub(super) fn is_current(&self, data_key: &DataKeyUsage) -> bool {
        self.health_reports(data_key).all(|health| health.current)
    }

    /// Whether a better data key than [`Self::best_data_key`] will be usable once the members
    /// finish unsealing it.
    pub(super) fn is_better_key_opening(&self) -> bool {
        let best = self.best_data_key();
        self.held.iter().any(|data_key| {
            let is_better =
                best.is_none_or(|best| self.is_current(data_key) && !self.is_current(best));
            is_better && !self.is_usable(data_key) && self.is_being_opened(data_key)
        })
    }

    /// Whether every member that cannot use the data key is still unsealing it.
    fn is_being_opened(&self, data_key: &DataKeyUsage) -> bool {
        self.blockers(data_key)
            .all(|(_, obstacle)| matches!(obstacle, Obstacle::Opening))
    }

    /// Whether a new data key is wanted, and every member can be expected to open it.
    pub(super) fn needs_new_data_key(&self) -> bool {
        let has_current = self.held.iter().any(|data_key| {
            self.is_current(data_key)
                && (self.is_usable(data_key) || self.is_healthy_on_a_member(data_key))
        });

        !has_current
            && self.master_key_mismatch().is_none()
            && self
                .members
                .values()
                .all(|report| self.can_open_new(report))
    }

    fn is_healthy_on_a_member(&self, data_key: &DataKeyUsage) -> bool {
        self.health_reports(data_key)
            .any(|health| health.open && health.error.is_none())
    }

    /// Whether the member that sent `report` can be expected to open a new data key.
    fn can_open_new(&self, report: &Result<Description, String>) -> bool {
        match report {
            Ok(description) => {
                let sealing = description.sealing.as_ref();
                sealing.is_some_and(|sealing| sealing.error.is_none())
            }
            Err(_) => !self.has_keys(),
        }
    }

    /// Explains why there is no [`Self::best_data_key`], and what to do. `failure` is the error
    /// from creating a data key, if that was tried.
    pub(super) fn explain_no_usable_key(&self, failure: Option<String>) -> String {
        let mut reasons: Vec<String> = self
            .master_key_mismatch()
            .into_iter()
            .chain(failure)
            .collect();

        for data_key in &self.held {
            let id = hex::encode(data_key.id);
            reasons.extend(
                self.blockers(data_key)
                    .map(|(node, obstacle)| match obstacle {
                        Obstacle::Opening => format!("node {node} is still opening data key {id}"),
                        Obstacle::Closed(error) | Obstacle::Lapsed(error) => {
                            format!("node {node} cannot open data key {id}: {error}")
                        }
                        Obstacle::Unknown(error) => {
                            format!(
                                "node {node} has not confirmed that it can open data key {id}: \
                                 {error}"
                            )
                        }
                    }),
            );
        }

        for (node, member) in &self.members {
            let reason = match member {
                Ok(description) => description
                    .sealing
                    .as_ref()
                    .and_then(|sealing| sealing.error.as_ref())
                    .map(|error| ("has a failing sealer", error)),
                Err(error) => self.has_keys().then_some(("does not answer", error)),
            };
            if let Some((problem, error)) = reason
                && !reasons
                    .iter()
                    .any(|existing| existing.contains(error.as_str()))
            {
                reasons.push(format!("node {node} {problem}: {error}"));
            }
        }

        format!(
            "there is no data key that every member can open: {}; give all members the same \
             keys.sealer, with both the old and the new master key. Make sure that every member \
             can access the sealer, then import again",
            reasons.join("; ")
        )
    }

    fn master_key_mismatch(&self) -> Option<String> {
        Sealing::disagreement(self.sealings())
    }

    fn sealings(&self) -> impl Iterator<Item = (u64, &Sealing)> {
        self.members
            .iter()
            .filter_map(|(node, member)| Some((*node, member.as_ref().ok()?.sealing.as_ref()?)))
    }

    fn health_reports(&self, data_key: &DataKeyUsage) -> impl Iterator<Item = &DataKeyHealth> {
        let id = hex::encode(data_key.id);
        self.sealings()
            .filter_map(move |(_, sealing)| sealing.data_keys.get(&id))
    }

    fn has_keys(&self) -> bool {
        self.held.iter().any(|data_key| data_key.keys > 0)
    }

    fn blockers(&self, data_key: &DataKeyUsage) -> impl Iterator<Item = (u64, Obstacle)> {
        self.obstacles(data_key)
            .filter(|(_, obstacle)| match obstacle {
                Obstacle::Opening | Obstacle::Closed(_) => true,
                Obstacle::Lapsed(_) => data_key.keys == 0,
                Obstacle::Unknown(_) => data_key.keys == 0 && self.has_keys(),
            })
    }

    fn obstacles(&self, data_key: &DataKeyUsage) -> impl Iterator<Item = (u64, Obstacle)> {
        self.members
            .iter()
            .filter_map(|(node, member)| Some((*node, obstacle(member, data_key)?)))
    }
}

fn obstacle(member: &Result<Description, String>, data_key: &DataKeyUsage) -> Option<Obstacle> {
    let description = match member {
        Ok(description) => description,
        Err(reason) => return Some(Obstacle::Unknown(reason.clone())),
    };

    let not_received = || {
        Some(Obstacle::Unknown(
            "the node has not received it yet".to_owned(),
        ))
    };
    let Some(sealing) = &description.sealing else {
        return not_received();
    };

    // A member without its keyholder signs nothing, so treat it like a member that is down.
    if let Some(reason) = &sealing.keyholder_error {
        return Some(Obstacle::Unknown(reason.clone()));
    }

    let Some(DataKeyHealth { open, error, .. }) = sealing.data_keys.get(&hex::encode(data_key.id))
    else {
        return not_received();
    };

    if *open {
        error.clone().map(Obstacle::Lapsed)
    } else {
        Some(error.clone().map_or(Obstacle::Opening, Obstacle::Closed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Member = Result<Description, String>;

    /// Data key `n` is wrapped under master key `n`. `states` has one letter per data key: `o`pen,
    /// `c`losed, `l`apsed or `b`eing opened.
    fn member(master: u8, states: &str) -> Member {
        let health = |(id, state): (u8, char)| {
            let error = "cl".contains(state).then(|| "denied".to_owned());
            (
                hex::encode([id; 16]),
                DataKeyHealth {
                    open: "ol".contains(state),
                    current: id == master,
                    error,
                },
            )
        };
        let data_keys = (0..).zip(states.chars()).map(health).collect();
        let sealing = Sealing {
            in_use: "local".to_owned(),
            master: Some(master.to_string()),
            error: None,
            data_keys,
            keyholder_error: None,
        };
        Ok(Description {
            sealing: Some(sealing),
            ..Description::default()
        })
    }

    fn survey(keys: &[usize], members: [Member; 2]) -> MemberViews {
        let held = (0..).zip(keys).map(|(id, keys)| DataKeyUsage {
            id: [id; 16],
            sealer: "local".to_owned(),
            keys: *keys,
        });
        MemberViews {
            held: held.collect(),
            members: (1..).zip(members).collect(),
        }
    }

    #[test]
    fn only_what_every_member_can_open_is_chosen() {
        let down = || Err("no answer".to_owned());
        let cases: [(_, &[usize], _, _, _); 13] = [
            (
                "all alike",
                &[9],
                [member(0, "o"), member(0, "o")],
                Some(0),
                false,
            ),
            (
                "one has the new master key",
                &[9],
                [member(1, "o"), member(0, "o")],
                Some(0),
                false,
            ),
            (
                "all have it",
                &[9],
                [member(1, "o"), member(1, "o")],
                Some(0),
                true,
            ),
            (
                "and its data key",
                &[9, 0],
                [member(1, "oo"), member(1, "oo")],
                Some(1),
                false,
            ),
            (
                "which one cannot open",
                &[9, 0],
                [member(1, "oo"), member(1, "oc")],
                Some(0),
                false,
            ),
            (
                "or not again",
                &[9, 1],
                [member(1, "oo"), member(1, "ol")],
                Some(0),
                false,
            ),
            (
                "one forgot the old master key",
                &[9],
                [member(1, "c"), member(0, "o")],
                None,
                false,
            ),
            (
                "the sealer is away",
                &[9],
                [member(0, "l"), member(0, "l")],
                Some(0),
                false,
            ),
            (
                "one is down",
                &[9],
                [member(1, "o"), down()],
                Some(0),
                false,
            ),
            (
                "and may not open an unused one",
                &[9, 0],
                [member(1, "oo"), down()],
                Some(0),
                false,
            ),
            (
                "the first key while one is down",
                &[],
                [member(0, ""), down()],
                None,
                true,
            ),
            (
                "its data key",
                &[0],
                [member(0, "o"), down()],
                Some(0),
                false,
            ),
            (
                "the first key, with two master keys",
                &[],
                [member(0, ""), member(1, "")],
                None,
                false,
            ),
        ];

        for (case, keys, members, best, wants_new) in cases {
            let survey = survey(keys, members);
            let actual = (
                survey.best_data_key().map(|data_key| data_key.id[0]),
                survey.needs_new_data_key(),
                survey.is_better_key_opening(),
            );
            assert_eq!(actual, (best, wants_new, false), "{case}");
        }
    }

    #[test]
    fn a_member_that_is_opening_is_waited_for_and_one_that_cannot_is_named() {
        assert!(survey(&[9, 0], [member(1, "oo"), member(1, "ob")]).is_better_key_opening());
        let refusal = survey(&[9], [member(1, "c"), member(0, "o")]).explain_no_usable_key(None);
        assert!(
            refusal
                .contains("node 1 has local 1, node 2 has local 0; node 1 cannot open data key 00"),
            "{refusal}"
        );
    }
}
