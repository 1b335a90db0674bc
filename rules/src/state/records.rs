//! The state as key-value records, for the state store and for snapshots.
//!
//! | key | value |
//! |---|---|
//! | `c` | [`Cluster`] |
//! | `a` + public key of an audit log | [`AuditAnchor`] |
//! | `d` + data-key id | [`DataKey`] |
//! | `f` | [`RestoreFloor`], after a restore |
//! | `g` | [`Timeline`]; always the first record |
//! | `h` + public key | [`History`] |
//! | `i` | [`InstanceId`], once every member knew rules version 4 |
//! | `j` + join-token id | [`JoinToken`] |
//! | `k` + public key | [`SealedKey`] |
//! | `l` + public key | [`ActiveFloor`] |
//! | `m` | [`ArchiveCursor`], once something was archived |
//! | `n` + node id | [`NodeRecord`] |
//! | `o` + public key | [`Hold`] |
//! | `p` | [`StoredPolicy`] |
//! | `q` + node id | [`NodePosition`] |
//! | `r` + public key | the key's own tag |
//! | `s` + public key | [`KeySources`] |
//! | `t` + token id | [`TokenRecord`] |
//! | `u` | nothing; it marks a cluster that has paused beside its predecessor |
//! | `v` | nothing; it marks a cluster with doppelganger protection |
//! | `w` | the last [`Outage`] of each kind of key |
//! | `x` + public key | how often the key was deleted, if it was |
//!
//! Values are in the form of [`crate::codec`]; node ids in names are big-endian. `f`, `j`, `n` and
//! `q` came with rules version 2, `m` with 3, `i` with 4, `g` and `l` with 5, `o`, `r`, `s` and `u` to `w` with 8.
//! A new kind of record needs a new version of the rules, and a kind never changes its form.

use super::digest::Digest;
use super::{Cluster, NodeRecord, Record, RestoreFloor, State, StoredPolicy, supported_rules};
use crate::archive::ArchiveCursor;
use crate::codec::{self, DecodeError};
use crate::command::{AuditAnchor, DataKey, JoinToken, NodePosition, SealedKey};
use crate::hold::Hold;
use crate::hold::KeyKind;
use crate::hold::outage::{EarlyVotes, Outage};
use crate::key_sources::KeySources;
use crate::policy::TokenRecord;
use crate::primitives::{InstanceId, PublicKey};
use crate::slashing::{ActiveFloor, History};
use crate::timeline::Timeline;
use std::collections::BTreeMap;
use std::sync::Arc;

const AUDIT_ANCHOR: u8 = b'a';
const CLUSTER: u8 = b'c';
const DATA_KEY: u8 = b'd';
const EARLY_VOTES: u8 = b'e';
const FLOOR: u8 = b'f';
const TIMELINE: u8 = b'g';
const HISTORY: u8 = b'h';
const INSTANCE: u8 = b'i';
const JOIN_TOKEN: u8 = b'j';
const KEY: u8 = b'k';
const KEY_FLOOR: u8 = b'l';
const ARCHIVE_CURSOR: u8 = b'm';
const NODE: u8 = b'n';
const HOLD: u8 = b'o';
const POLICY: u8 = b'p';
const POSITION: u8 = b'q';
const TAG: u8 = b'r';
const KEY_SOURCES: u8 = b's';
const TOKEN: u8 = b't';
pub(super) const MET_PREDECESSOR: u8 = b'u';
pub(super) const PROTECTION: u8 = b'v';
const OUTAGES: u8 = b'w';
const DELETIONS: u8 = b'x';

/// A record that this binary cannot read. The store it came from must not be used.
#[derive(Debug, thiserror::Error)]
pub enum CorruptRecord {
    /// The key is of no known kind or length.
    #[error("state record with an unknown key of {0} bytes")]
    UnknownKey(usize),
    /// The value cannot be decoded.
    #[error("state record of kind '{kind}' cannot be decoded")]
    Value {
        /// First byte of the key.
        kind: char,
        #[source]
        source: DecodeError,
    },
    /// The value names another validator or data key than the record's key.
    #[error("state record of kind '{0}' is stored under another record's key")]
    Misplaced(char),
    /// The state uses a rules version unknown to this binary, whose verdicts could differ from
    /// other nodes'.
    #[error(
        "the state requires rules version {found}, but this binary supports only up to {}; run a \
         newer binary",
        supported_rules()
    )]
    NewerRules {
        /// The version that the state asks for.
        found: u32,
    },
}

pub(super) fn cluster_record(cluster: &Cluster) -> Record {
    Record {
        key: vec![CLUSTER],
        value: codec::encode(cluster),
    }
}

pub(super) fn early_votes_record(early_votes: EarlyVotes) -> Option<Record> {
    (early_votes != EarlyVotes::default()).then(|| Record {
        key: vec![EARLY_VOTES],
        value: codec::encode(&early_votes),
    })
}

pub(super) fn outages_record(outages: &BTreeMap<KeyKind, Outage>) -> Option<Record> {
    (!outages.is_empty()).then(|| Record {
        key: vec![OUTAGES],
        value: codec::encode(outages),
    })
}

pub(super) fn data_key_record(data_key: &DataKey) -> Record {
    Record {
        key: record_key(DATA_KEY, &data_key.id),
        value: codec::encode(data_key),
    }
}

pub(super) fn history_record(public_key: &PublicKey, history: &History) -> Record {
    Record {
        key: record_key(HISTORY, public_key.as_bytes()),
        value: codec::encode(history),
    }
}

pub(super) fn key_record(key: &SealedKey) -> Record {
    Record {
        key: record_key(KEY, key.public_key.as_bytes()),
        value: codec::encode(key),
    }
}

pub(super) fn deletions_record(public_key: &PublicKey, deletions: u64) -> Record {
    Record {
        key: record_key(DELETIONS, public_key.as_bytes()),
        value: codec::encode(&deletions),
    }
}

pub(super) fn policy_record(policy: &StoredPolicy) -> Record {
    Record {
        key: vec![POLICY],
        value: codec::encode(policy),
    }
}

pub(super) fn token_record(token: &TokenRecord) -> Record {
    Record {
        key: record_key(TOKEN, &token.id),
        value: codec::encode(token),
    }
}

pub(super) fn audit_anchor_record(anchor: &AuditAnchor) -> Record {
    Record {
        key: record_key(AUDIT_ANCHOR, &anchor.public_key),
        value: codec::encode(anchor),
    }
}

pub(super) fn floor_record(floor: &RestoreFloor) -> Record {
    Record {
        key: vec![FLOOR],
        value: codec::encode(floor),
    }
}

pub(super) fn timeline_record(timeline: &Timeline) -> Option<Record> {
    (*timeline != Timeline::default()).then(|| Record {
        key: vec![TIMELINE],
        value: codec::encode(timeline),
    })
}

pub(super) fn key_floor_record(public_key: &PublicKey, floor: &ActiveFloor) -> Record {
    Record {
        key: record_key(KEY_FLOOR, public_key.as_bytes()),
        value: codec::encode(floor),
    }
}

pub(super) fn hold_record(public_key: &PublicKey, hold: &Hold) -> Record {
    Record {
        key: record_key(HOLD, public_key.as_bytes()),
        value: codec::encode(hold),
    }
}

/// A record whose presence is all that it says.
pub(super) fn mark_record(kind: u8, is_set: bool) -> Option<Record> {
    is_set.then(|| Record {
        key: vec![kind],
        value: codec::encode(&()),
    })
}

pub(super) fn key_sources_record(public_key: &PublicKey, sources: &KeySources) -> Record {
    Record {
        key: record_key(KEY_SOURCES, public_key.as_bytes()),
        value: codec::encode(sources),
    }
}

pub(super) fn tag_record(public_key: &PublicKey, tag: &str) -> Record {
    Record {
        key: record_key(TAG, public_key.as_bytes()),
        value: codec::encode(&tag),
    }
}

pub(super) fn join_token_record(token: &JoinToken) -> Record {
    Record {
        key: record_key(JOIN_TOKEN, &token.id),
        value: codec::encode(token),
    }
}

pub(super) fn node_record(node: u64, record: &NodeRecord) -> Record {
    Record {
        key: record_key(NODE, &node.to_be_bytes()),
        value: codec::encode(record),
    }
}

pub(super) fn position_record(node: u64, position: &NodePosition) -> Record {
    Record {
        key: record_key(POSITION, &node.to_be_bytes()),
        value: codec::encode(position),
    }
}

pub(super) fn archive_cursor_record(cursor: &ArchiveCursor) -> Record {
    Record {
        key: vec![ARCHIVE_CURSOR],
        value: codec::encode(cursor),
    }
}

pub(super) fn instance_record(instance: &InstanceId) -> Record {
    Record {
        key: vec![INSTANCE],
        value: codec::encode(instance),
    }
}

fn record_key(kind: u8, id: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + id.len());
    key.push(kind);
    key.extend_from_slice(id);
    key
}

impl State {
    /// Every record of the state, in a fixed order.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        // A fresh state has no records, so that its digest is the empty one.
        let cluster = (self.cluster != Cluster::default()).then(|| cluster_record(&self.cluster));
        let data_keys = self.data_keys.values().map(data_key_record);
        let validators = self.validators.iter().flat_map(|(public_key, validator)| {
            let history = (validator.history != History::default())
                .then(|| history_record(public_key, &validator.history));
            let deletions = (validator.deletions > 0)
                .then(|| deletions_record(public_key, validator.deletions));
            let floor = validator
                .floor
                .map(|floor| key_floor_record(public_key, &floor));
            history
                .into_iter()
                .chain(validator.key.as_deref().map(key_record))
                .chain(deletions)
                .chain(floor)
                .chain(validator.hold.map(|hold| hold_record(public_key, &hold)))
        });

        let key_sources = self
            .key_sources
            .iter()
            .map(|(public_key, sources)| key_sources_record(public_key, sources));
        let tags = self.key_tags.iter().map(|(key, tag)| tag_record(key, tag));

        let policy = self.policy.as_ref().map(policy_record);
        let tokens = self.tokens.values().map(|token| token_record(token));
        let anchors = self.audit_anchors.values().map(audit_anchor_record);
        let access = policy.into_iter().chain(tokens).chain(anchors);

        // The timeline comes first, because a follower must check it in the first part of a
        // snapshot, before discarding its own log.
        let timeline = timeline_record(&self.timeline);
        timeline
            .into_iter()
            .chain(cluster)
            .chain(data_keys)
            .chain(validators)
            .chain(key_sources)
            .chain(tags)
            .chain(access)
            .chain(self.lifecycle_records())
    }

    fn lifecycle_records(&self) -> impl Iterator<Item = Record> {
        let floor = self.floor.as_ref().map(floor_record);
        let join_tokens = self.join_tokens.values().map(join_token_record);
        let nodes = self
            .nodes
            .iter()
            .map(|(node, record)| node_record(*node, record));
        let positions = self
            .positions
            .iter()
            .map(|(node, position)| position_record(*node, position));
        let archive_cursor = self.archive_cursor.as_ref().map(archive_cursor_record);
        let instance = self.instance.as_ref().map(instance_record);

        floor
            .into_iter()
            .chain(join_tokens)
            .chain(nodes)
            .chain(positions)
            .chain(archive_cursor)
            .chain(instance)
            .chain(mark_record(MET_PREDECESSOR, self.has_met_predecessor))
            .chain(mark_record(PROTECTION, self.is_protected))
            .chain(outages_record(&self.outages))
            .chain(early_votes_record(self.early_votes))
    }

    /// Builds a state from records in any order. One unreadable record fails the whole load.
    pub fn from_records<K, V>(
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, CorruptRecord>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let mut state = Self::default();
        let mut first_error = None;
        for (key, value) in records {
            let key = key.as_ref();
            let value = value.as_ref();
            // After an error, still load the cluster record. Newer rules add unknown record kinds,
            // and the rules version then gives the more useful error.
            let should_load = first_error.is_none() || key == [CLUSTER];
            if should_load && let Err(error) = state.load_record(key, value) {
                first_error = Some(error);
            }
        }

        if state.cluster.rules_version > supported_rules() {
            return Err(CorruptRecord::NewerRules {
                found: state.cluster.rules_version,
            });
        }

        match first_error {
            Some(corrupt) => Err(corrupt),
            None => Ok(state.with_derived_fields()),
        }
    }

    /// Recomputes what is derived from the records.
    pub(super) fn with_derived_fields(self) -> Self {
        let mut digest = Digest::default();
        for record in self.records() {
            digest.add(&record);
        }

        let key_floors = self
            .validators
            .values()
            .filter_map(|validator| validator.floor);
        Self {
            digest,
            key_floor_target_max: key_floors
                .map(|floor| floor.marks.target)
                .max()
                .unwrap_or(0),
            key_counts: self.count_keys(),
            held_keys: self.collect_held_keys(),
            ..self
        }
    }

    fn load_record(&mut self, key: &[u8], value: &[u8]) -> Result<(), CorruptRecord> {
        let (kind, id) = key.split_first().ok_or(CorruptRecord::UnknownKey(0))?;
        match (*kind, id.len()) {
            (CLUSTER, 0) => self.cluster = decode_value(*kind, value)?,
            (DATA_KEY, 16) => {
                let data_key: DataKey = decode_value(*kind, value)?;
                check_id_matches(*kind, id, &data_key.id)?;
                self.data_keys.insert(data_key.id, data_key);
            }
            (HISTORY, PublicKey::LENGTH) => {
                let public_key = decode_public_key(id)?;
                self.validators.entry(public_key).or_default().history =
                    decode_value(*kind, value)?;
            }
            (KEY, PublicKey::LENGTH) => {
                let sealed: SealedKey = decode_value(*kind, value)?;
                check_id_matches(*kind, id, sealed.public_key.as_bytes())?;
                let public_key = sealed.public_key;
                self.validators.entry(public_key).or_default().key = Some(Arc::new(sealed));
            }
            (DELETIONS, PublicKey::LENGTH) => {
                let public_key = decode_public_key(id)?;
                self.validators.entry(public_key).or_default().deletions =
                    decode_value(*kind, value)?;
            }
            (KEY_FLOOR, PublicKey::LENGTH) => {
                let public_key = decode_public_key(id)?;
                self.validators.entry(public_key).or_default().floor =
                    Some(decode_value(*kind, value)?);
            }
            (HOLD, PublicKey::LENGTH) => {
                let public_key = decode_public_key(id)?;
                self.validators.entry(public_key).or_default().hold =
                    Some(decode_value(*kind, value)?);
            }
            (MET_PREDECESSOR, 0) => self.has_met_predecessor = true,
            (PROTECTION, 0) => self.is_protected = true,
            (EARLY_VOTES, 0) => self.early_votes = decode_value(*kind, value)?,
            (OUTAGES, 0) => self.outages = decode_value(*kind, value)?,
            (KEY_SOURCES, PublicKey::LENGTH) => {
                self.key_sources
                    .insert(decode_public_key(id)?, decode_value(*kind, value)?);
            }
            (TAG, PublicKey::LENGTH) => {
                let tag: String = decode_value(*kind, value)?;
                Arc::make_mut(&mut self.key_tags).set(decode_public_key(id)?, Some(&tag));
            }
            (TIMELINE, 0) => self.timeline = decode_value(*kind, value)?,
            (POLICY, 0) => self.policy = Some(decode_value(*kind, value)?),
            (TOKEN, 8) => {
                let token: TokenRecord = decode_value(*kind, value)?;
                check_id_matches(*kind, id, &token.id)?;
                self.tokens.insert(token.id, Arc::new(token));
            }
            (AUDIT_ANCHOR, 32) => {
                let anchor: AuditAnchor = decode_value(*kind, value)?;
                check_id_matches(*kind, id, &anchor.public_key)?;
                self.audit_anchors.insert(anchor.public_key, anchor);
            }
            (FLOOR, 0) => self.floor = Some(decode_value(*kind, value)?),
            (ARCHIVE_CURSOR, 0) => self.archive_cursor = Some(decode_value(*kind, value)?),
            (INSTANCE, 0) => self.instance = Some(decode_value(*kind, value)?),
            (JOIN_TOKEN, 8) => {
                let token: JoinToken = decode_value(*kind, value)?;
                check_id_matches(*kind, id, &token.id)?;
                self.join_tokens.insert(token.id, token);
            }
            (NODE, 8) => {
                self.nodes
                    .insert(decode_node_id(id)?, decode_value(*kind, value)?);
            }
            (POSITION, 8) => {
                self.positions
                    .insert(decode_node_id(id)?, decode_value(*kind, value)?);
            }
            _ => return Err(CorruptRecord::UnknownKey(key.len())),
        }

        Ok(())
    }
}

fn decode_public_key(id: &[u8]) -> Result<PublicKey, CorruptRecord> {
    id.try_into()
        .map(PublicKey)
        .map_err(|_| CorruptRecord::UnknownKey(1 + id.len()))
}

fn decode_node_id(id: &[u8]) -> Result<u64, CorruptRecord> {
    id.try_into()
        .map(u64::from_be_bytes)
        .map_err(|_| CorruptRecord::UnknownKey(1 + id.len()))
}

fn decode_value<T: serde::de::DeserializeOwned>(
    kind: u8,
    value: &[u8],
) -> Result<T, CorruptRecord> {
    codec::decode(value).map_err(|source| CorruptRecord::Value {
        kind: char::from(kind),
        source,
    })
}

fn check_id_matches(kind: u8, expected: &[u8], found: &[u8]) -> Result<(), CorruptRecord> {
    if expected == found {
        Ok(())
    } else {
        Err(CorruptRecord::Misplaced(char::from(kind)))
    }
}
