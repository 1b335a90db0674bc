//! Where the nodes run: on machines, or in the folders of a trial.

use crate::facts::{Disk, Folder, Host, Sidecar};
use crate::first_node::RestoreReport;
use crate::plan::Plan;
use consigner_base::error::Result;
use consigner_raft::restore::Source;
use consigner_rules::primitives::ClusterId;
use consigner_storage::backup::OldMember;
use std::collections::BTreeMap;

/// The file in a folder that was set aside which names the cluster that took its place.
pub(crate) const SUCCESSOR: &str = "successor";

/// A command with which the operator must start a node.
pub(crate) type ByHand = Option<String>;

/// What the first node has got.
pub enum FirstNodeReport {
    Local(Box<RestoreReport>),
    /// What `consigner cluster restore` has printed on the node's machine, which may have another release.
    Printed(String),
}

/// Reports facts and moves files. Every method may be repeated.
pub(crate) trait Site {
    fn host_of(&self, member: &OldMember) -> String;
    /// `None` for a further name of a host that has been looked at.
    async fn look_at(&mut self, host: &str) -> Result<Option<Host>>;
    /// Whether a host has shown that it is on, even if it could not be looked at.
    fn has_answered(&self, host: &str) -> bool;
    async fn read(&self, host: &str, disk: &mut Disk) -> Result<Source>;
    async fn sidecars(&self) -> BTreeMap<String, Sidecar>;
    /// Fails unless other runs are kept away from all hosts that have been looked at.
    fn check_locks(&mut self) -> Result<()>;

    async fn install_package(&self, id: u64) -> Result<()>;
    /// Without a successor, the files are those of a restore that is taken back.
    async fn set_aside(&self, host: &str, successor: Option<ClusterId>) -> Result<()>;
    /// Writes the first node's data, without the plan's deleted keys.
    async fn restore(&self, plan: &Plan<'_>, predecessors: &str) -> Result<FirstNodeReport>;
    /// Gives a node that has never run the record of its host's former keyholder.
    async fn keep_watermarks(&self, id: u64) -> Result<()>;
    async fn install(&self, id: u64) -> Result<ByHand>;
    /// Starts the node that a host has.
    async fn start(&self, host: &str) -> Result<ByHand>;
    async fn put_back(&self, host: &str, folder: &Folder) -> Result<()>;
    async fn unmark(&self, host: &str, folder: &Folder) -> Result<()>;
}
