//! Compares a network's forks with those that a beacon node has scheduled.

use super::{FAR_FUTURE_EPOCH, Fork, Network, Version};
use crate::primitives::Epoch;
use std::collections::BTreeMap;

/// The first fork on which the two disagree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OtherSchedule {
    #[error("it has a fork with version {version} at epoch {epoch}, which this node does not know")]
    Unknown { version: Version, epoch: Epoch },
    #[error("it has {fork} at epoch {epoch}, and this node has no date for that fork")]
    Undated { fork: Fork, epoch: Epoch },
    #[error("it has {fork} at epoch {epoch}, and this node at epoch {own_epoch}")]
    OtherDate {
        fork: Fork,
        epoch: Epoch,
        own_epoch: Epoch,
    },
    #[error("it has no date for {fork}, which this node has at epoch {own_epoch}")]
    Missing { fork: Fork, own_epoch: Epoch },
}

impl Network {
    /// `schedule` has a version and its first epoch for each fork. Some beacon nodes also list forks without
    /// a date, leave out those of genesis, or repeat a version for each change of the blob limits.
    pub fn compare_schedule(&self, schedule: &[(Version, Epoch)]) -> Result<(), OtherSchedule> {
        let mut dated = BTreeMap::new();
        for (version, epoch) in schedule
            .iter()
            .filter(|(_, epoch)| *epoch != FAR_FUTURE_EPOCH)
        {
            let first = dated.entry(*version).or_insert(*epoch);
            *first = (*first).min(*epoch);
        }

        for (&version, &epoch) in &dated {
            let fork = self
                .fork_of_version(version)
                .ok_or(OtherSchedule::Unknown { version, epoch })?;
            match self.fork_epoch(fork) {
                FAR_FUTURE_EPOCH => return Err(OtherSchedule::Undated { fork, epoch }),
                own_epoch if own_epoch != epoch => {
                    return Err(OtherSchedule::OtherDate {
                        fork,
                        epoch,
                        own_epoch,
                    });
                }
                _ => {}
            }
        }

        let last_epoch = dated.values().max().copied().unwrap_or(0);
        let is_missing =
            |fork: &&Fork| self.is_scheduled(**fork) && self.fork_epoch(**fork) > last_epoch;
        match Fork::ALL.iter().find(is_missing) {
            Some(fork) => Err(OtherSchedule::Missing {
                fork: *fork,
                own_epoch: self.fork_epoch(*fork),
            }),
            None => Ok(()),
        }
    }
}
