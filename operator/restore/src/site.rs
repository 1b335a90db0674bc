//! The interface to the place where the nodes run: real machines, or the folders of a trial.
//!
//! The survey and the steps use only this interface, so both kinds of cluster are restored by the same logic.

use crate::facts::{Disk, Folder, Host, Sidecar};
use crate::first_node::RestoreReport;
use crate::plan::Plan;
use consigner_base::error::Result;
use consigner_raft::restore::Source;
use consigner_rules::primitives::ClusterId;
use consigner_storage::backup::OldMember;
use std::collections::BTreeMap;

/// The name of the file that records, in a folder that was set aside, which cluster took its place.
pub(crate) const SUCCESSOR: &str = "successor";

/// The command that the operator must run to start a node, if the restore cannot start it.
pub(crate) type ManualStartCommand = Option<String>;

/// The report of the first node's restore.
pub enum FirstNodeReport {
    Local(Box<RestoreReport>),
    /// What `consigner cluster restore` has printed on the node's machine, which may have another release.
    Printed(String),
}

/// Reports facts and moves files. Every method may be repeated.
pub(crate) trait Site {
    fn host_of(&self, member: &OldMember) -> String;
    /// Surveys a host. Returns `None` if `host` is another name of a machine that has been looked at.
    async fn look_at(&mut self, host: &str) -> Result<Option<Host>>;
    /// Whether a host has shown that it is on, even if it could not be looked at.
    fn has_answered(&self, host: &str) -> bool;
    async fn read(&self, host: &str, disk: &mut Disk) -> Result<Source>;
    async fn sidecars(&self) -> BTreeMap<String, Sidecar>;
    /// Fails unless other runs are kept away from all hosts that have been looked at.
    fn check_locks(&mut self) -> Result<()>;

    async fn install_package(&self, id: u64) -> Result<()>;
    /// Stops the host's node for good, and moves its files away. Without a `successor`, the node belongs to a
    /// restore that is being taken back.
    async fn set_aside(&self, host: &str, successor: Option<ClusterId>) -> Result<()>;
    /// Writes the first node's data, without the plan's deleted keys.
    async fn restore(&self, plan: &Plan<'_>, predecessors: &str) -> Result<FirstNodeReport>;
    /// Gives a node that has never run the watermarks of its host's former keyholder.
    async fn keep_watermarks(&self, id: u64) -> Result<()>;
    async fn install(&self, id: u64) -> Result<ManualStartCommand>;
    /// Starts the node that a host has.
    async fn start(&self, host: &str) -> Result<ManualStartCommand>;
    async fn put_back(&self, host: &str, folder: &Folder) -> Result<()>;
    async fn unmark(&self, host: &str, folder: &Folder) -> Result<()>;
}
