//! `/admin/v1/cluster`: creating a cluster, its status, and its members.

pub(crate) mod accept_restart;
pub(crate) mod init;
pub(crate) mod join_tokens;
pub(crate) mod members;
pub(crate) mod status;
