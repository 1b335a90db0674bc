//! Remembers the newest admitted boot of each peer, and refuses other disks, older boots and
//! copies.

use consigner_storage::{Boot, PeerBook};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;

/// The newest admitted boot of each peer.
pub struct PeerIncarnations {
    /// A copy of the boots in `book`, so that readers are not blocked while it is fsynced.
    known: RwLock<BTreeMap<u64, Boot>>,
    book: Mutex<PeerBook>,
}

/// How an acceptable boot compares with the known boot of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootRecency {
    /// Nothing was known of the node.
    First,
    /// It is the admitted boot.
    Same,
    /// A later boot than the admitted one.
    Newer,
}

/// Why a boot is refused.
#[derive(Debug, thiserror::Error)]
pub enum BootRefusal {
    /// The node presents a different disk from the one that was admitted.
    #[error(
        "node {node} presents disk {claimed}, but disk {known} was admitted: the disk was wiped or \
         exchanged; {}",
        replacement_advice(*node)
    )]
    Wiped {
        node: u64,
        /// The incarnation that the node presented.
        claimed: String,
        /// The incarnation that was admitted.
        known: String,
    },
    /// An older boot.
    #[error(
        "boot {claimed} of node {node} is older than the admitted boot {known}: the node runs \
         from an older copy of its disk, or its process was suspended while a newer one started. \
         If no newer process is running, {}",
        replacement_advice(*node)
    )]
    Older {
        node: u64,
        /// The boot counter that the node presented.
        claimed: u64,
        /// The admitted counter.
        known: u64,
    },
    /// A different boot with the same counter as the admitted one.
    #[error(
        "two boots of node {node} have the number {counter}, so they ran from copies of one \
         disk; if the other copy is not running, {}",
        replacement_advice(*node)
    )]
    Copied {
        node: u64,
        /// The counter that both boots have.
        counter: u64,
    },
    /// An older or copied boot that has since written a later branch of the log.
    #[error(
        "node {node} went back to an earlier state while node {own} was away, and the cluster has \
         gone on from there. Keep the nodes that are signing. Node {own} cannot rejoin them: {}",
        replacement_advice(*own)
    )]
    LeftBehind { node: u64, own: u64 },
    /// A newer boot that has not completed the join handshake yet.
    #[error("boot {claimed} of node {node} has not been admitted yet")]
    NotLetIn {
        node: u64,
        /// The boot counter that the node presented.
        claimed: u64,
    },
    /// The node remembers making fewer calls than this node has received from it.
    #[error(
        "node {node} resumed from an earlier point in the life of the same process: its machine \
         was rolled back to a snapshot with its memory; {}",
        replacement_advice(*node)
    )]
    PutBack { node: u64 },
    /// This node's own disk failed.
    #[error("failed to store a peer's boot ID on disk")]
    Memory(#[source] io::Error),
}

impl BootRefusal {
    /// The refusal if the peer's log is on a later branch than that of this node, `own`. Replacing
    /// such a peer would discard what the cluster has signed since.
    pub fn of_peer_on_later_branch(self, own: u64) -> Self {
        if let Self::Older { node, .. } | Self::Copied { node, .. } = self {
            Self::LeftBehind { node, own }
        } else {
            self
        }
    }

    /// The metric label.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Wiped { .. } => "wiped",
            Self::Older { .. } | Self::LeftBehind { .. } => "older",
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
            | Self::LeftBehind { .. }
            | Self::PutBack { .. } => true,
            Self::NotLetIn { .. } | Self::Memory(_) => false,
        }
    }
}

impl PeerIncarnations {
    /// Loads the boots from the peer book.
    pub fn new(book: PeerBook) -> Self {
        Self {
            known: RwLock::new(book.boots().clone()),
            book: Mutex::new(book),
        }
    }

    /// Compares the `claimed` boot with the node's known boot. `admitted_disk` is the node's
    /// incarnation in the membership; empty if the membership has none.
    ///
    /// # Errors
    /// [`BootRefusal`], never `NotLetIn` or `Memory`.
    pub fn compare_boot(
        &self,
        node: u64,
        claimed: &Boot,
        admitted_disk: &str,
    ) -> Result<BootRecency, BootRefusal> {
        let known = self.known.read();
        compare_with_known_boot(node, claimed, admitted_disk, known.get(&node))
    }

    /// Checks that a boot is admitted. If no boot of the node is known yet, this one is stored.
    pub fn check_admitted(
        &self,
        node: u64,
        claimed: &Boot,
        admitted_disk: &str,
    ) -> Result<(), BootRefusal> {
        match self.compare_boot(node, claimed, admitted_disk)? {
            BootRecency::Same => Ok(()),
            BootRecency::First => self.admit_boot(node, claimed, admitted_disk),
            BootRecency::Newer => Err(BootRefusal::NotLetIn {
                node,
                claimed: claimed.counter,
            }),
        }
    }

    /// Durably replaces the known boot of a node. Fails if another boot was admitted meanwhile.
    /// Blocks for a disk write.
    pub fn admit_boot(
        &self,
        node: u64,
        claimed: &Boot,
        admitted_disk: &str,
    ) -> Result<(), BootRefusal> {
        let mut book = self.book.lock();
        compare_with_known_boot(node, claimed, admitted_disk, book.boots().get(&node))?;

        book.record([(node, *claimed)])
            .map_err(BootRefusal::Memory)?;
        self.publish(&book);
        Ok(())
    }

    /// Stores the boots that another node reports, where they are newer. Blocks for a disk write.
    pub fn record_newer_boots(
        &self,
        claimed: impl IntoIterator<Item = (u64, Boot)>,
    ) -> Result<(), BootRefusal> {
        let mut book = self.book.lock();
        let newer: Vec<_> = claimed
            .into_iter()
            .filter(|(node, boot)| is_newer_boot(*node, boot, book.boots().get(node)))
            .collect();

        book.record(newer).map_err(BootRefusal::Memory)?;
        self.publish(&book);
        Ok(())
    }

    /// Every node's newest boot, for others to learn.
    pub fn all_boots(&self) -> Vec<(u64, String, String)> {
        let known = self.known.read();
        known
            .iter()
            .map(|(node, boot)| (*node, boot.incarnation_hex(), boot.tag()))
            .collect()
    }

    fn publish(&self, book: &PeerBook) {
        *self.known.write() = book.boots().clone();
    }
}

/// Like [`PeerIncarnations::compare_boot`], with the known boot passed in.
pub fn compare_with_known_boot(
    node: u64,
    claimed: &Boot,
    admitted_disk: &str,
    known: Option<&Boot>,
) -> Result<BootRecency, BootRefusal> {
    let wiped_error = |known: String| BootRefusal::Wiped {
        node,
        claimed: claimed.incarnation_hex(),
        known,
    };

    if !admitted_disk.is_empty() && claimed.incarnation_hex() != admitted_disk {
        return Err(wiped_error(admitted_disk.to_owned()));
    }

    let Some(known) = known else {
        return Ok(BootRecency::First);
    };

    if known.incarnation != claimed.incarnation {
        // The incarnation in the membership takes precedence over one that was stored before the
        // membership was known.
        return if admitted_disk.is_empty() {
            Err(wiped_error(known.incarnation_hex()))
        } else {
            Ok(BootRecency::First)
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
        return Ok(BootRecency::Newer);
    }

    if claimed.nonce == known.nonce {
        Ok(BootRecency::Same)
    } else {
        Err(BootRefusal::Copied {
            node,
            counter: claimed.counter,
        })
    }
}

/// Whether `claimed` is a later boot than `known`. If two different boots have the same counter,
/// neither is later: each is rejected by the nodes that know the other.
pub fn is_newer_boot(node: u64, claimed: &Boot, known: Option<&Boot>) -> bool {
    let Some(known) = known else { return true };
    if known.incarnation == claimed.incarnation
        && known.counter == claimed.counter
        && known.nonce != claimed.nonce
    {
        tracing::error!(
            node,
            counter = claimed.counter,
            "two boots of a node have the same boot number, so they ran from copies of one disk"
        );
    }

    known.incarnation == claimed.incarnation && known.counter < claimed.counter
}

/// Whether a peer has already `seen` a call number that the same boot has not used yet (`next` or
/// higher). That means that the machine was rolled back together with its memory.
pub fn is_rolled_back<S: PartialEq>((seen_boot, seen): (S, u64), (boot, next): (S, u64)) -> bool {
    seen >= next && seen_boot == boot
}

/// How to replace a node that must not continue under its old id.
pub fn replacement_advice(node: u64) -> String {
    format!(
        "move its data directory aside, give the node an empty data directory, a new id and a \
         join token (`consigner cluster join-token --id NEW_ID`), start the node, and run \
         `consigner cluster replace --id {node} --with NEW_ID`"
    )
}
