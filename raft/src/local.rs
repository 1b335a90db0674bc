//! This node's own identity.

use crate::status::description::{Describe, JoinTokenHash};
use crate::types::{Member, TimeSettings};
use consigner_net::tls::OutgoingTls;

/// See the fields of [`crate::ClusterOptions`].
pub struct LocalNode {
    pub version: &'static str,
    pub member: Member,
    pub peer_tls_settings: Option<OutgoingTls>,
    pub rules_max: u32,
    pub time: TimeSettings,
    pub describe: Describe,
    pub join_token: JoinTokenHash,
}
