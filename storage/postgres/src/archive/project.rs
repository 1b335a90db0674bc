//! Converts a change to table columns and back.
//!
//! A signature is stored only as columns, so that SQL users and the verifier see the same data.
//! Every other change is also stored in encoded form, and its columns are checked against those
//! bytes.

use consigner_rules::codec;
use consigner_rules::command::{Floor, HighWatermark, HistoryImport};
use consigner_rules::{AgreedDuty, Change, PublicKey, Root, Violation};

pub use super::text::{escape, unescape};

/// A table that holds archived rows. Each table is partitioned by log index and has the key
/// (cluster, log index, ordinal).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// `signed_blocks`.
    Blocks,
    /// `signed_attestations`.
    Attestations,
    /// `signed_exits`.
    Exits,
    /// `refusals`.
    Refusals,
    /// `key_events`.
    KeyEvents,
    /// `policy_events`.
    PolicyEvents,
    /// `cluster_events`.
    ClusterEvents,
}

impl Table {
    /// All tables of rows.
    pub const ALL: [Self; 7] = [
        Self::Blocks,
        Self::Attestations,
        Self::Exits,
        Self::Refusals,
        Self::KeyEvents,
        Self::PolicyEvents,
        Self::ClusterEvents,
    ];

    /// The table's name within the schema `consigner`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Blocks => "signed_blocks",
            Self::Attestations => "signed_attestations",
            Self::Exits => "signed_exits",
            Self::Refusals => "refusals",
            Self::KeyEvents => "key_events",
            Self::PolicyEvents => "policy_events",
            Self::ClusterEvents => "cluster_events",
        }
    }
}

/// The columns of one row, without cluster, log index, ordinal and time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Projection {
    /// A row of `signed_blocks`, `signed_attestations` or `signed_exits`, by its duty.
    Signed(SignedColumns),
    /// A row of `refusals`.
    Refused(RefusedColumns),
    /// A row of one of the tables of events.
    Event(Events, EventColumns),
}

/// Which table of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Events {
    /// Changes to keys and their history.
    Key,
    /// Changes to rights and limits.
    Policy,
    /// Changes to the cluster and its nodes.
    Cluster,
}

/// A signature that the cluster permitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedColumns {
    /// The validator.
    pub public_key: PublicKey,
    /// The recorded duty.
    pub duty: AgreedDuty,
    /// The root that the signature covers.
    pub signing_root: Root,
    /// The client that sent the request; see [`escape`].
    pub peer: String,
    /// The node that received the request; unknown before rules version 3.
    pub node: Option<u64>,
}

/// A request that was permanently refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedColumns {
    /// The request and its client.
    pub asked: SignedColumns,
    /// `block`, `attestation` or `exit`.
    pub kind: String,
    /// The duty's slot or epochs.
    pub marks: Marks,
    /// The reason, human-readable.
    pub reason: String,
    /// The change, encoded.
    pub content: Vec<u8>,
}

/// Any other change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventColumns {
    /// The kind of event, as one identifier.
    pub kind: String,
    /// The validator concerned.
    pub public_key: Option<PublicKey>,
    /// The node concerned.
    pub node: Option<u64>,
    /// Any other subject, human-readable; see [`escape`].
    pub subject: String,
    /// The slot and epochs of a history, limit or floor.
    pub marks: Marks,
    /// The change, encoded.
    pub content: Vec<u8>,
}

/// Slot and epochs, where a row has them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// Slot of a block.
    pub slot: Option<u64>,
    /// Source epoch.
    pub source_epoch: Option<u64>,
    /// Target epoch.
    pub target_epoch: Option<u64>,
}

impl Marks {
    /// The maxima of an imported or reduced history.
    #[must_use]
    pub fn of_history(history: &HistoryImport) -> Self {
        Self {
            slot: history.block.map(|block| block.slot),
            source_epoch: history.attestation.map(|vote| vote.max_source_epoch),
            target_epoch: history.attestation.map(|vote| vote.max_target_epoch),
        }
    }

    /// The values of a restore's floor.
    #[must_use]
    pub const fn of_floor(floor: &Floor) -> Self {
        Self {
            slot: Some(floor.slot),
            source_epoch: Some(floor.source),
            target_epoch: Some(floor.target),
        }
    }
}

/// Why columns do not convert back to a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    /// The encoded change cannot be decoded.
    #[error("its content is damaged, or was written by a newer release: {0}")]
    Content(String),
    /// A column contradicts the encoded change.
    #[error("its columns do not agree with its content")]
    Columns,
    /// A text is not a valid output of [`escape`].
    #[error("its client name is not correctly escaped")]
    Text,
}

impl Projection {
    /// The columns of a change.
    #[must_use]
    pub fn of(change: &Change) -> Self {
        let (events, columns) = match change {
            Change::Signed {
                public_key,
                duty,
                signing_root,
                peer,
            } => {
                return Self::Signed(signed_columns(public_key, duty, signing_root, peer, None));
            }
            Change::SignedVia {
                public_key,
                duty,
                signing_root,
                peer,
                node,
            } => {
                return Self::Signed(signed_columns(
                    public_key,
                    duty,
                    signing_root,
                    peer,
                    Some(*node),
                ));
            }
            Change::Refused {
                public_key,
                duty,
                signing_root,
                peer,
                violation,
            } => {
                return refused(
                    change,
                    signed_columns(public_key, duty, signing_root, peer, None),
                    violation,
                );
            }
            Change::RefusedVia {
                public_key,
                duty,
                signing_root,
                peer,
                violation,
                node,
            } => {
                return refused(
                    change,
                    signed_columns(public_key, duty, signing_root, peer, Some(*node)),
                    violation,
                );
            }
            Change::DataKeyAdded(id) => (
                Events::Key,
                event("data_key_added").with_subject(hex::encode(id)),
            ),
            Change::DataKeyRemoved(id) => (
                Events::Key,
                event("data_key_removed").with_subject(hex::encode(id)),
            ),
            Change::KeysResealed { data_key, keys } => {
                let subject = format!("{keys} keys under {}", hex::encode(data_key));
                (Events::Key, event("keys_resealed").with_subject(subject))
            }
            Change::KeyAdded(key) => (Events::Key, event("key_added").with_key(*key)),
            Change::KeyRemoved(key) => (Events::Key, event("key_removed").with_key(*key)),
            Change::KeyTagged { public_key, tag } => {
                let subject = tag
                    .as_ref()
                    .map_or_else(|| "no tag".to_owned(), |tag| format!("tag {tag}"));
                let tagged = event("key_tagged").with_key(*public_key);
                (Events::Key, tagged.with_subject(subject))
            }
            Change::HistoryMerged(history) => (
                Events::Key,
                event("history_merged")
                    .with_key(history.public_key)
                    .with_marks(Marks::of_history(history)),
            ),
            Change::HighWatermarkSet(limit) => {
                (Events::Policy, high_watermark_event(limit.as_ref()))
            }
            Change::PolicyRenewed(version) => (
                Events::Policy,
                event("policy_renewed").with_subject(format!("version {version}")),
            ),
            Change::TokenAdded { id, name } => {
                (Events::Policy, token_event("token_added", id, name))
            }
            Change::TokenRevoked { id, name } => {
                (Events::Policy, token_event("token_revoked", id, name))
            }
            Change::ClusterInitialised(identity) => {
                let subject = format!("{} on {}", identity.cluster_id, identity.network);
                (
                    Events::Cluster,
                    event("cluster_initialised").with_subject(subject),
                )
            }
            Change::AuditAnchored(anchor) => {
                let subject = format!(
                    "line {}, hash {}",
                    anchor.sequence,
                    hex::encode(anchor.hash)
                );
                (
                    Events::Cluster,
                    event("audit_anchored")
                        .with_node(anchor.node)
                        .with_subject(subject),
                )
            }
            Change::RulesRaised(version) => (
                Events::Cluster,
                event("rules_raised").with_subject(format!("version {version}")),
            ),
            Change::JoinTokenAdded { id, node } => (
                Events::Cluster,
                join_token_event("join_token_added", id, *node),
            ),
            Change::JoinTokenRevoked { id, node } => (
                Events::Cluster,
                join_token_event("join_token_revoked", id, *node),
            ),
            Change::NodeAdmitted {
                node,
                name,
                incarnation: _,
            } => (
                Events::Cluster,
                event("node_admitted").with_node(*node).with_subject(name),
            ),
            Change::NodeRetired { node } => {
                (Events::Cluster, event("node_retired").with_node(*node))
            }
            Change::Resumed(floor) => (
                Events::Cluster,
                event("resumed").with_marks(Marks::of_floor(floor)),
            ),
            // Floors have always had these two kinds, and the view `low_watermarks` selects on
            // them.
            Change::FloorSet { public_key, floor } => {
                let (events, event) = match public_key {
                    Some(key) => (Events::Key, event("history_merged").with_key(*key)),
                    None => (Events::Cluster, event("resumed")),
                };
                (
                    events,
                    event
                        .with_subject(format!("floor set {}", floor.cause))
                        .with_marks(Marks::of_floor(&floor.marks)),
                )
            }
            Change::KeyFloorsCorrected { limit, justified } => {
                let marks = Marks {
                    source_epoch: *justified,
                    ..Marks::of_floor(limit)
                };
                (
                    Events::Cluster,
                    event("key_floors_corrected").with_marks(marks),
                )
            }
        };

        Self::Event(
            events,
            EventColumns {
                content: codec::encode(change),
                ..columns
            },
        )
    }

    /// The table that it belongs to.
    #[must_use]
    pub const fn table(&self) -> Table {
        match self {
            Self::Signed(SignedColumns {
                duty: AgreedDuty::Block { .. },
                ..
            }) => Table::Blocks,
            Self::Signed(SignedColumns {
                duty: AgreedDuty::Attestation { .. },
                ..
            }) => Table::Attestations,
            Self::Signed(SignedColumns {
                duty: AgreedDuty::VoluntaryExit { .. },
                ..
            }) => Table::Exits,
            Self::Refused(_) => Table::Refusals,
            Self::Event(Events::Key, _) => Table::KeyEvents,
            Self::Event(Events::Policy, _) => Table::PolicyEvents,
            Self::Event(Events::Cluster, _) => Table::ClusterEvents,
        }
    }

    /// The validator, where there is one.
    #[must_use]
    pub const fn public_key(&self) -> Option<&PublicKey> {
        match self {
            Self::Signed(signed) => Some(&signed.public_key),
            Self::Refused(refused) => Some(&refused.asked.public_key),
            Self::Event(_, event) => event.public_key.as_ref(),
        }
    }

    /// Converts the columns back to their change.
    pub fn change(&self) -> Result<Change, ProjectionError> {
        let content = match self {
            Self::Signed(signed) => return signed_change(signed),
            Self::Refused(refused) => &refused.content,
            Self::Event(_, event) => &event.content,
        };

        let change: Change =
            codec::decode(content).map_err(|error| ProjectionError::Content(error.to_string()))?;
        if Self::of(&change) == *self {
            Ok(change)
        } else {
            Err(ProjectionError::Columns)
        }
    }
}

fn signed_change(signed: &SignedColumns) -> Result<Change, ProjectionError> {
    let SignedColumns {
        public_key,
        duty,
        signing_root,
        node,
        ..
    } = *signed;
    let peer = unescape(&signed.peer).ok_or(ProjectionError::Text)?;

    Ok(match node {
        Some(node) => Change::SignedVia {
            public_key,
            duty,
            signing_root,
            peer,
            node,
        },
        None => Change::Signed {
            public_key,
            duty,
            signing_root,
            peer,
        },
    })
}

fn signed_columns(
    public_key: &PublicKey,
    duty: &AgreedDuty,
    root: &Root,
    peer: &str,
    node: Option<u64>,
) -> SignedColumns {
    let peer = escape(peer).into_owned();
    SignedColumns {
        public_key: *public_key,
        duty: *duty,
        signing_root: *root,
        peer,
        node,
    }
}

fn refused(change: &Change, request: SignedColumns, violation: &Violation) -> Projection {
    let none = Marks::default();
    let (kind, marks) = match request.duty {
        AgreedDuty::Block { slot } => (
            "block",
            Marks {
                slot: Some(slot),
                ..none
            },
        ),
        AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        } => (
            "attestation",
            Marks {
                source_epoch: Some(source_epoch),
                target_epoch: Some(target_epoch),
                ..none
            },
        ),
        AgreedDuty::VoluntaryExit { .. } => ("exit", none),
    };

    let content = codec::encode(change);
    Projection::Refused(RefusedColumns {
        asked: request,
        kind: kind.to_owned(),
        marks,
        reason: violation.to_string(),
        content,
    })
}

fn high_watermark_event(limit: Option<&HighWatermark>) -> EventColumns {
    let event = event("high_watermark_set");
    let Some(HighWatermark { epoch, slot }) = limit.copied() else {
        return event.with_subject("none");
    };

    event.with_marks(Marks {
        slot: Some(slot),
        source_epoch: Some(epoch),
        target_epoch: Some(epoch),
    })
}

fn token_event(kind: &'static str, id: &[u8; 8], name: &str) -> EventColumns {
    event(kind).with_subject(format!("{} {name}", hex::encode(id)))
}

fn join_token_event(kind: &'static str, id: &[u8; 8], node: u64) -> EventColumns {
    event(kind).with_node(node).with_subject(hex::encode(id))
}

fn event(kind: &str) -> EventColumns {
    EventColumns {
        kind: kind.to_owned(),
        ..EventColumns::default()
    }
}

impl EventColumns {
    fn with_key(self, public_key: PublicKey) -> Self {
        Self {
            public_key: Some(public_key),
            ..self
        }
    }

    fn with_node(self, node: u64) -> Self {
        Self {
            node: Some(node),
            ..self
        }
    }

    fn with_subject(self, subject: impl AsRef<str>) -> Self {
        Self {
            subject: escape(subject.as_ref()).into_owned(),
            ..self
        }
    }

    fn with_marks(self, marks: Marks) -> Self {
        Self { marks, ..self }
    }
}

#[cfg(test)]
mod tests;
