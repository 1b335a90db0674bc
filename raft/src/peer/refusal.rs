//! Why a peer's call is refused, and the consequences for both nodes.

use crate::peer::wire;
use crate::rejoin::incarnations::{BootRefusal, replacement_advice};
use consigner_safety::admission::acked::Behind;
use consigner_storage::LogPosition;
use http::StatusCode;

/// Why a call is refused.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// Header missing or malformed.
    #[error("header {0} is missing or malformed")]
    Header(&'static str),
    /// Another protocol version.
    #[error(
        "unsupported peer protocol {theirs} (this node speaks {})",
        wire::PROTOCOL
    )]
    Protocol { theirs: String },
    /// Another cluster.
    #[error("this node belongs to cluster {here}, the caller to {theirs}")]
    OtherCluster { here: String, theirs: String },
    /// Meant for another node.
    #[error("this is node {here}, not node {meant}: check the peer addresses")]
    Misdirected {
        here: u64,
        /// The id that the caller meant.
        meant: u64,
    },
    /// The caller claims this node's own id.
    #[error("two nodes have the id {0}: this node and the caller")]
    OwnId(u64),
    /// Another boot of the caller's id serves at its address.
    #[error(
        "another instance of node {node} serves at {address}: two copies of one disk are in use; \
         this process waits until the other one stops"
    )]
    TwoStarts {
        node: u64,
        /// The address at which the other start answers.
        address: String,
    },
    /// The caller's boot is not admitted.
    #[error(transparent)]
    Boot(#[from] BootRefusal),
    /// The caller's disk does not hold what it acknowledged.
    #[error(
        "the disk of node {node} went back in time: {}; {}",
        describe_loss(*last, *term, *behind), replacement_advice(*node)
    )]
    RolledBack {
        node: u64,
        /// Where its log ends.
        last: Option<LogPosition>,
        /// Term of its vote.
        term: u64,
        /// What it acknowledged.
        behind: Behind,
    },
    /// The caller expects this node to have a different disk.
    #[error(
        "node {here} was admitted with disk {meant}, but has a different one: the disk was wiped \
         or exchanged; {}",
        replacement_advice(*here)
    )]
    OtherDisk {
        /// This node.
        here: u64,
        /// The incarnation in the caller's membership.
        meant: String,
        /// Whether this node's own membership confirms the caller.
        is_ours: bool,
    },
    /// A leader calls a node whose own membership lists it as the only voter.
    #[error(
        "node {leader} leads this cluster, but the disk of node {here} lists no other voter: the \
         disk is from before the cluster grew; {}",
        replacement_advice(*here)
    )]
    Outgrown {
        /// The caller.
        leader: u64,
        /// This node.
        here: u64,
    },
    /// This node has just started.
    #[error("{0}")]
    Starting(String),
    /// The certificate does not name the member with that id.
    #[error(
        "the certificate names {certificate}, but node {node} is {member}; if the node was \
         renamed, update the membership: `consigner cluster move --id {node} --peer-addr \
         HOST:PORT`"
    )]
    Certificate {
        /// The id claimed.
        node: u64,
        /// Name in the membership.
        member: String,
        /// Name in the certificate.
        certificate: String,
    },
    /// Not a member of an initialised cluster.
    #[error("node {0} is not a member of this cluster")]
    NotMember(u64),
    /// The sender was deposed and its log now follows its successor's, so it may send entries that
    /// were never committed.
    #[error(
        "node {node} was deposed: it sent an append as the leader of term {term}, but its log \
         ends at {last:?}, which a later leader wrote"
    )]
    Deposed {
        /// The term of the vote.
        term: u64,
        /// The node that it elected.
        node: u64,
        /// The newest entry that the append names.
        last: LogPosition,
    },
    /// A leader wrote another entry in the place of one that it had sent before.
    #[error(
        "node {} wrote entry {position:?} a second time, with different content: its disk or its \
         machine was rolled back; {}",
        position.node, replacement_advice(position.node)
    )]
    Rewritten {
        position: LogPosition,
        /// Whether this node wrote it, when it led.
        is_ours: bool,
    },
    /// The leader's log contradicts entries that this node has committed.
    #[error(
        "the cluster has lost records that were committed. This node still has them, up to log \
         index {}, so keep this disk: it may hold the only copy. This node no longer takes part \
         in the cluster. Restore its histories into a new cluster with `consigner cluster restore \
         --survivor DATA_DIR`", committed.index
    )]
    AgreedIsLost {
        /// The committed position.
        committed: LogPosition,
    },
    /// A leader that lost entries of its own term must not be followed.
    #[error(
        "the leader has lost entries: its log ends at {theirs:?}, although it has already sent \
         entry {here:?} in its current term {term}"
    )]
    LostLog {
        term: u64,
        /// Last position of the leader.
        theirs: Option<LogPosition>,
        /// Last position here.
        here: LogPosition,
    },
    /// Usually it was only delayed, but its sender may have been rolled back with its memory. The
    /// sender finds out which, and stops if it was.
    #[error("this append was overtaken, and predates the committed entry {committed:?}")]
    LateAppend { committed: LogPosition },
}

impl Refusal {
    /// The HTTP status for the caller. [`StatusCode::GONE`] means that the caller must stop.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Boot(BootRefusal::Memory(_))
            | Self::OtherDisk { .. }
            | Self::Outgrown { .. }
            | Self::Rewritten { is_ours: true, .. } => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Boot(BootRefusal::NotLetIn { .. }) => StatusCode::TOO_EARLY,
            Self::Boot(
                BootRefusal::Wiped { .. }
                | BootRefusal::Older { .. }
                | BootRefusal::Copied { .. }
                | BootRefusal::LeftBehind { .. }
                | BootRefusal::PutBack { .. },
            )
            | Self::Rewritten { is_ours: false, .. }
            | Self::RolledBack { .. } => StatusCode::GONE,
            Self::TwoStarts { .. } | Self::Starting(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::LostLog { .. }
            | Self::LateAppend { .. }
            | Self::Deposed { .. }
            | Self::AgreedIsLost { .. } => StatusCode::CONFLICT,
            Self::Header(_)
            | Self::Protocol { .. }
            | Self::OtherCluster { .. }
            | Self::Misdirected { .. }
            | Self::OwnId(_)
            | Self::Certificate { .. }
            | Self::NotMember(_) => StatusCode::FORBIDDEN,
        }
    }

    /// Whether it is this node that must stop.
    pub fn is_fatal_here(&self) -> bool {
        matches!(
            self,
            Self::Boot(BootRefusal::Memory(_))
                | Self::Outgrown { .. }
                | Self::OtherDisk { is_ours: true, .. }
                | Self::Rewritten { is_ours: true, .. }
        )
    }

    /// Whether the caller has not proved to be a member. The answer then omits this disk's
    /// incarnation, because knowing it is taken as evidence of membership.
    pub fn is_to_stranger(&self) -> bool {
        matches!(
            self,
            Self::Header(_)
                | Self::Protocol { .. }
                | Self::OtherCluster { .. }
                | Self::Misdirected { .. }
                | Self::OwnId(_)
                | Self::Certificate { .. }
                | Self::OtherDisk { .. }
                | Self::NotMember(_)
        )
    }
}

fn describe_loss(last: Option<LogPosition>, term: u64, behind: Behind) -> String {
    let describe_entry =
        |position: LogPosition| format!("entry {} of term {}", position.index, position.term);
    match behind
        .min_position
        .filter(|min_position| last < Some(*min_position))
    {
        Some(min_position) => {
            let end = last.map_or_else(|| "no entry".to_owned(), describe_entry);
            format!(
                "it acknowledged {}, but its log ends with {end}",
                describe_entry(min_position)
            )
        }
        None => format!(
            "it voted in term {}, but its disk shows term {term}",
            behind.term
        ),
    }
}

/// Whether a member's answer tells node `me` to stop. Members, those of 0.5.0 included, send 410 to
/// whichever node reveals a rewritten entry, even if another node wrote it. So the entry's author
/// is parsed from the message.
pub fn is_expulsion(me: u64, status: StatusCode, reason: &str) -> bool {
    let author = reason
        .strip_prefix("node ")
        .and_then(|rest| rest.split_once(" wrote entry "));
    status == StatusCode::GONE && author.is_none_or(|(author, _)| author.parse() == Ok(me))
}
