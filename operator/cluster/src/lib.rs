//! Jobs on a running cluster: forming it, changing its members, checking its health and resuming it.
//!
//! Each job is a function that takes a client and a request, and returns what it has done. What the
//! operator should hear meanwhile goes to the caller as a [`Notice`].

pub mod beacons;
pub mod form;
pub mod health;
pub mod members;
pub mod policy;
pub mod pools;
pub mod resume;

use std::path::PathBuf;

/// The callback for notices. It gets each one at once, because the job may take minutes, or fail before it
/// returns a result.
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
    /// The cluster's rules version has no separate permission for backups, so this role gets `admin.cluster` instead.
    RoleWidened {
        role: String,
        rules: u32,
    },
    /// A new holder could not be told of the deleted keys, for this reason. The next repair tells it.
    DeletionsNotPassedOn(String),
    HolderLacksShares,
    HoldersCorrected,
}
