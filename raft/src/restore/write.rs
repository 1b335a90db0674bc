//! Writes the data directory of the first node of a restored cluster.
//!
//! It holds a snapshot, a log purged up to that snapshot, and a vote for nobody. The files are
//! built in `DIR/restoring` and then moved into `DIR`. The `initialized` marker moves last, so that
//! no node can start from an interrupted restore.

use crate::consensus::raft_types::{self, NOBODY, SnapshotMeta, StoredMembership, Vote};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{State, codec};
use consigner_status::Member;
use consigner_storage::backup::Restored;
use consigner_storage::identity::{
    INITIALIZED, LOCK, RESTORING, check_no_unfinished_restore, failed,
};
use consigner_storage::log::{Done, WalError, WalOptions};
use consigner_storage::{DataDir, Disk as _, LogPosition, NodeIdentity, RealDisk, snapshot_body};
use openraft::Membership;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The first node of the new cluster.
#[derive(Debug, Clone)]
pub struct NewNode {
    /// Its id.
    pub node_id: u64,
    /// The new cluster.
    pub cluster_id: ClusterId,
    /// How it advertises itself.
    pub member: Member,
    /// Its data directory: absent or empty.
    pub data_dir: PathBuf,
}

/// Where the new log begins. Terms and indexes of the old cluster mean nothing in the new one.
const fn first_position(node: u64) -> LogPosition {
    LogPosition {
        term: 1,
        node,
        index: 0,
    }
}

/// The root of a fresh file system contains this directory, so it does not count as content.
const LOST_AND_FOUND: &str = "lost+found";

/// Checks that a restore may write here. Call it before anything else.
pub fn check_vacant(dir: &Path) -> Result<(), Error> {
    let exists = RealDisk
        .exists(dir)
        .with_context(failed(dir, "checking whether it exists"))?;
    if !exists {
        return Ok(());
    }

    let names = RealDisk.list(dir).with_context(failed(dir, "listing it"))?;
    if names.iter().any(|name| name == LOCK)
        && RealDisk
            .lock(&dir.join(LOCK))
            .with_context(failed(dir, "locking it"))?
            .is_none()
    {
        bail!(
            "{} is in use by a running node; a restore makes a new data directory",
            dir.display()
        );
    }

    check_no_unfinished_restore(&RealDisk, dir)?;
    let Some(found) = names.into_iter().find(|name| name != LOST_AND_FOUND) else {
        return Ok(());
    };
    bail!(
        "{} is not empty (it holds {found}); a restore makes a new data directory, and never \
         overwrites an existing one",
        dir.display()
    )
}

/// Creates the data directory. Either all of it is written durably, or no node can start from it.
/// `restored` is stored in it for the checks of `cluster resume`.
pub fn write(node: &NewNode, state: &State, restored: &Restored) -> Result<(), Error> {
    let dir = &node.data_dir;
    check_vacant(dir)?;

    let restoring = dir.join(RESTORING);
    let result = write_initial_files(&restoring, node, state).and_then(|()| {
        restored
            .write(&restoring)
            .with_context(failed(dir, "writing the file `restored`"))
    });
    if result.is_err() {
        // Safe to remove: the directory was empty a moment ago. The first error matters more than
        // this one.
        let _best_effort = std::fs::remove_dir_all(&restoring);
    }
    result?;

    let names = RealDisk
        .list(&restoring)
        .with_context(failed(dir, "listing the restored files"))?;
    let (marker, others): (Vec<_>, Vec<_>) = names
        .into_iter()
        .filter(|name| name != LOCK)
        .partition(|name| name == INITIALIZED);

    for name in others.iter().chain(&marker) {
        if name == INITIALIZED {
            // The marker is moved only after everything else, including the names, is durable.
            RealDisk
                .sync_dir(dir)
                .with_context(failed(dir, "syncing it"))?;
        }
        RealDisk
            .rename(&restoring.join(name), &dir.join(name))
            .with_context(failed(dir, "moving the restored files into place"))?;
    }

    RealDisk
        .sync_dir(dir)
        .with_context(failed(dir, "syncing it"))?;
    // Only the lock file is left; it is harmless if it stays.
    let _best_effort = std::fs::remove_dir_all(&restoring);
    Ok(())
}

fn write_initial_files(dir: &Path, node: &NewNode, state: &State) -> Result<(), Error> {
    let identity = NodeIdentity {
        node_id: node.node_id,
        cluster_id: node.cluster_id.0,
    };
    let data = DataDir::open(Arc::new(RealDisk), dir, identity)?;

    let position = first_position(node.node_id);
    let member = Member {
        incarnation: hex::encode(data.incarnation()),
        ..node.member.clone()
    };
    let membership: Membership<u64, Member> = Membership::new(
        vec![BTreeSet::from([node.node_id])],
        BTreeMap::from([(node.node_id, member)]),
    );
    let log_id = raft_types::log_id(&position);
    let meta = SnapshotMeta {
        last_log_id: Some(log_id),
        last_membership: StoredMembership::new(Some(log_id), membership),
        snapshot_id: "restored".to_owned(),
    };

    let body = snapshot_body::encode(state.records());
    data.open_snapshots()?
        .write(Some(position), &codec::encode(&meta), &body)?;
    data.past_marker()?
        .write()
        .with_context(failed(dir, "writing the file `past`"))?;

    let wal = data
        .open_wal(WalOptions::default())
        .context("the new log cannot be written")?;
    let vote: Vote = Vote::new(position.term, NOBODY);
    wait_for_write(|done| wal.save_vote(codec::encode(&vote).into(), done))?;
    wal.save_committed(Some(position));
    wait_for_write(|done| wal.purge(position, done))?;
    Ok(())
}

/// Waits until the log's writer has completed one request.
fn wait_for_write(request: impl FnOnce(Done)) -> Result<(), Error> {
    let (sender, receiver) = std::sync::mpsc::channel();
    // The receiver is gone only when this thread is.
    request(Box::new(move |result| drop(sender.send(result))));
    receiver
        .recv()
        .unwrap_or(Err(WalError::Closed))
        .context("the new log cannot be written")
}
