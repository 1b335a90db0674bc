//! `/admin/v1/policy`: the replicated access policy, and the tokens of the cluster.

pub(crate) mod apply;
pub(crate) mod attesters;
mod change;
pub(crate) mod check;
mod commit_error;
pub(crate) mod show;
pub(crate) mod tokens;
mod warnings;
