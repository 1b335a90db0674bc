//! Jobs on a running cluster: forming it, changing its members, checking its health and resuming it.
//!
//! Each job is a function that takes a client and a request, and returns what it has done. What the
//! operator should hear meanwhile goes to the caller as a [`Notice`].

pub mod beacons;
pub mod form;
pub mod health;
pub mod members;
pub mod policy;
pub mod resume;

use std::path::PathBuf;

/// Receives each notice at once, because the job may take minutes, or fail later.
pub type Notify<'a> = &'a dyn Fn(Notice);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The job tries again, for this reason.
    Waiting(String),
    /// A member of a cluster that was formed before does not answer.
    SilentMember {
        id: u64,
        reason: String,
    },
    /// This first policy was not applied, because it could lock out the clients of keys that sign.
    PolicyNotApplied(PathBuf),
    /// The cluster's rules have no right to take backups, so this role gets `admin.cluster`.
    RoleWidened {
        role: String,
        rules: u32,
    },
    /// A new holder has not learnt of the deleted keys, for this reason. The repair tells it too.
    DeletionsNotPassedOn(String),
    HolderLacksShares,
    HoldersCorrected,
}
