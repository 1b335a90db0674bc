//! `/admin/v1` and `/reload`: the endpoints for operators. `endpoints` lists the permission that
//! each needs.

pub(crate) mod archive;
pub(crate) mod audit_anchors;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod data_keys;
pub(crate) mod history_explain;
pub(crate) mod history_export;
pub(crate) mod history_import;
mod history_query;
pub(crate) mod history_recorded;
pub(crate) mod holder;
pub(crate) mod keyholder;
pub(crate) mod keys;
pub(crate) mod keys_idle;
pub(crate) mod keys_list;
pub(crate) mod keys_tags;
pub(crate) mod policy;
pub(crate) mod reload;
mod request;
pub(crate) mod resume;
pub(crate) mod rewrap;
pub(crate) mod watermarks;
