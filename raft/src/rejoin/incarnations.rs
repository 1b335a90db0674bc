//! Remembers the newest admitted start of each peer, and refuses other disks, older starts and
//! copies.

use consigner_storage::{Boot, PeerBook};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError, RwLock};

/// The newest admitted start of each peer.
pub struct PeerIncarnations {
    /// A copy of the book for readers: a fsync must not hold up calls.
    known: RwLock<BTreeMap<u64, Boot>>,
    book: Mutex<PeerBook>,
}

/// How an acceptable start compares with the known start of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootOrder {
    /// Nothing was known of the node.
    First,
    /// It is the admitted start.
    Same,
    /// It is a later one.
    Newer,
}

/// Why a start is refused.
#[derive(Debug, thiserror::Error)]
pub enum BootRefusal {
    /// Another disk.
    #[error(
        "node {node} presents disk {claimed}, but disk {known} was admitted: it was wiped or \
         exchanged; {}",
        replacement_advice(*node)
    )]
    Wiped {
        node: u64,
        /// The incarnation that it named.
        claimed: String,
        /// The one that was admitted.
        known: String,
    },
    /// An older start.
    #[error(
        "start {claimed} of node {node} is older than the admitted start {known}: an older copy \
         of its disk, or a process that slept while its successor started; if no successor runs, \
         {}",
        replacement_advice(*node)
    )]
    Older {
        node: u64,
        /// Its counter.
        claimed: u64,
        /// The admitted counter.
        known: u64,
    },
    /// Another start of the same number.
    #[error(
        "two starts of node {node} have the number {counter}: copies of one disk; if the other one does not run, {}",
        replacement_advice(*node)
    )]
    Copied {
        node: u64,
        /// The counter of both.
        counter: u64,
    },
    /// A later start that has not asked yet.
    #[error("start {claimed} of node {node} has not been admitted yet")]
    NotLetIn {
        node: u64,
        /// Its counter.
        claimed: u64,
    },
    /// It remembers fewer of its own calls than this node has seen.
    #[error(
        "node {node} resumed from an earlier point of the same start: its machine was rolled \
         back to a snapshot with its memory; {}",
        replacement_advice(*node)
    )]
    PutBack { node: u64 },
    /// This node's own disk failed.
    #[error("failed to store a peer's start on disk")]
    Memory(#[source] io::Error),
}

impl BootRefusal {
    /// The metric label.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Wiped { .. } => "wiped",
            Self::Older { .. } => "older",
            Self::Copied { .. } => "copied",
            Self::PutBack { .. } => "put_back",
            Self::NotLetIn { .. } => "not_let_in",
            Self::Memory(_) => "memory",
        }
    }

    /// Whether the refused node must stop.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Wiped { .. }
            | Self::Older { .. }
            | Self::Copied { .. }
            | Self::PutBack { .. } => true,
            Self::NotLetIn { .. } | Self::Memory(_) => false,
        }
    }
}

impl PeerIncarnations {
    /// Loads the starts from the peer book.
    pub fn new(book: PeerBook) -> Self {
        Self {
            known: RwLock::new(book.boots().clone()),
            book: Mutex::new(book),
        }
    }

    /// Compares a start with what is known. `admitted` is the incarnation in the membership; empty
    /// when there is none.
    ///
    /// # Errors
    /// [`BootRefusal`], never `NotLetIn` or `Memory`.
    pub fn judge(
        &self,
        node: u64,
        claimed: &Boot,
        admitted: &str,
    ) -> Result<BootOrder, BootRefusal> {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        judge(node, claimed, admitted, known.get(&node))
    }

    /// Checks that a start is admitted. The first start seen of a node is stored.
    pub fn check(&self, node: u64, claimed: &Boot, admitted: &str) -> Result<(), BootRefusal> {
        match self.judge(node, claimed, admitted)? {
            BootOrder::Same => Ok(()),
            BootOrder::First => self.let_in(node, claimed, admitted),
            BootOrder::Newer => Err(BootRefusal::NotLetIn {
                node,
                claimed: claimed.counter,
            }),
        }
    }

    /// Durably replaces the known start of a node. Fails if another start was admitted meanwhile.
    /// Blocks for a disk write.
    pub fn let_in(&self, node: u64, claimed: &Boot, admitted: &str) -> Result<(), BootRefusal> {
        let mut book = self.book.lock().unwrap_or_else(PoisonError::into_inner);
        judge(node, claimed, admitted, book.boots().get(&node))?;

        book.record([(node, *claimed)])
            .map_err(BootRefusal::Memory)?;
        self.publish(&book);
        Ok(())
    }

    /// Stores the starts that another node reports, where they are newer. Blocks for a disk write.
    pub fn learn(&self, claimed: impl IntoIterator<Item = (u64, Boot)>) -> Result<(), BootRefusal> {
        let mut book = self.book.lock().unwrap_or_else(PoisonError::into_inner);
        let newer: Vec<_> = claimed
            .into_iter()
            .filter(|(node, boot)| is_newer_start(*node, boot, book.boots().get(node)))
            .collect();

        book.record(newer).map_err(BootRefusal::Memory)?;
        self.publish(&book);
        Ok(())
    }

    /// Every node's newest start, for others to learn.
    pub fn all(&self) -> Vec<(u64, String, String)> {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        known
            .iter()
            .map(|(node, boot)| (*node, boot.incarnation_hex(), boot.tag()))
            .collect()
    }

    fn publish(&self, book: &PeerBook) {
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = book.boots().clone();
    }
}

/// [`PeerIncarnations::judge`] against any book.
pub fn judge(
    node: u64,
    claimed: &Boot,
    admitted: &str,
    known: Option<&Boot>,
) -> Result<BootOrder, BootRefusal> {
    let wiped = |known: String| BootRefusal::Wiped {
        node,
        claimed: claimed.incarnation_hex(),
        known,
    };

    if !admitted.is_empty() && claimed.incarnation_hex() != admitted {
        return Err(wiped(admitted.to_owned()));
    }

    let Some(known) = known else {
        return Ok(BootOrder::First);
    };

    if known.incarnation != claimed.incarnation {
        // The membership takes precedence over what was heard before there was one.
        return if admitted.is_empty() {
            Err(wiped(known.incarnation_hex()))
        } else {
            Ok(BootOrder::First)
        };
    }

    if claimed.counter < known.counter {
        return Err(BootRefusal::Older {
            node,
            claimed: claimed.counter,
            known: known.counter,
        });
    }

    if claimed.counter > known.counter {
        return Ok(BootOrder::Newer);
    }

    if claimed.nonce == known.nonce {
        Ok(BootOrder::Same)
    } else {
        Err(BootRefusal::Copied {
            node,
            counter: claimed.counter,
        })
    }
}

/// Whether a start is later than the known one. Of two starts with the same number, each is
/// rejected by the nodes that know the other.
pub fn is_newer_start(node: u64, claimed: &Boot, known: Option<&Boot>) -> bool {
    let Some(known) = known else { return true };
    if known.incarnation == claimed.incarnation
        && known.counter == claimed.counter
        && known.nonce != claimed.nonce
    {
        tracing::error!(
            node,
            counter = claimed.counter,
            "two starts of a node have the same number: copies of one disk"
        );
    }

    known.incarnation == claimed.incarnation && known.counter < claimed.counter
}

/// Whether a start was seen to make a call that it has yet to make, which means that its machine
/// was rolled back with its memory.
pub fn is_rolled_back<S: PartialEq>((seen_start, seen): (S, u64), (start, next): (S, u64)) -> bool {
    seen >= next && seen_start == start
}

/// How to replace a node that must not continue under its old id.
pub fn replacement_advice(node: u64) -> String {
    format!(
        "move its data directory aside, give it a new one, a new id and a join token (`consigner \
         cluster join-token --id NEW_ID`), start it, and run `consigner cluster replace --id \
         {node} --with NEW_ID`"
    )
}
