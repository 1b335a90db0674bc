//! Counts a holder's shares.
//!
//! Every answer to an order has the counts, and a command sends an order for each 200 keys. So the counts
//! follow each change of a key, and all keys are counted again only after a change that they have missed.

use crate::share_records::ShareRecords;
use consigner_keys::keyholder::shares::ShareCounts;
use consigner_rules::PublicKey;
use consigner_rules::primitives::HolderId;
use consigner_rules::threshold::ShareId;
use std::collections::BTreeMap;

/// What a holder has of one key.
#[derive(Clone, Copy)]
pub(super) enum KeyState {
    Open(ShareId),
    /// The share is sealed under the own key with this id.
    Sealed([u8; 16]),
    /// An import has stopped the key, and has not brought its share.
    Awaited,
    NoShare,
}

impl KeyState {
    /// `is_open` says whether the key's share has been unsealed.
    pub(super) fn of(records: &ShareRecords, key: &PublicKey, me: HolderId, is_open: bool) -> Self {
        let Some(stored) = records.stored(key) else {
            return Self::NoShare;
        };
        match stored.for_signing().share_of(me) {
            Some(id) if is_open => Self::Open(id),
            // A crash during a stop can leave a record without its share.
            Some(_) => records
                .sealed_share(key)
                .map_or(Self::NoShare, |sealed| Self::Sealed(sealed.data_key)),
            None if stored.awaits_share() => Self::Awaited,
            None => Self::NoShare,
        }
    }
}

/// The counts of one holder, as of one revision of its records.
pub(super) struct Tally {
    pub(super) holder: HolderId,
    pub(super) revision: u64,
    counts: ShareCounts,
    /// How many open shares were dealt among each number of holders.
    by_holders: BTreeMap<u8, u64>,
}

impl Tally {
    pub(super) fn new(holder: HolderId, revision: u64) -> Self {
        Self {
            holder,
            revision,
            counts: ShareCounts::default(),
            by_holders: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, state: KeyState) {
        match state {
            KeyState::Open(share) => {
                self.counts.open += 1;
                self.counts.dealings = self.counts.dealings.wrapping_add(checksum(share));
                *self.by_holders.entry(share.holders).or_default() += 1;
            }
            KeyState::Sealed(_) => self.counts.sealed += 1,
            KeyState::Awaited => self.counts.awaited += 1,
            KeyState::NoShare => {}
        }
    }

    /// Undoes [`Self::add`].
    pub(super) fn remove(&mut self, state: KeyState) {
        match state {
            KeyState::Open(share) => {
                self.counts.open -= 1;
                self.counts.dealings = self.counts.dealings.wrapping_sub(checksum(share));
                self.by_holders
                    .entry(share.holders)
                    .and_modify(|count| *count -= 1);
            }
            KeyState::Sealed(_) => self.counts.sealed -= 1,
            KeyState::Awaited => self.counts.awaited -= 1,
            KeyState::NoShare => {}
        }
    }

    pub(super) fn counts(&self) -> ShareCounts {
        let most = self.by_holders.iter().rfind(|(_, count)| **count > 0);
        ShareCounts {
            holders: most.map_or(0, |(holders, _)| *holders),
            ..self.counts
        }
    }
}

const fn checksum(share: ShareId) -> u32 {
    u128::from_le_bytes(share.dealing.0) as u32
}
