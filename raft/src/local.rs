//! This node's own identity.

use crate::types::{Describe, JoinTokenHash, TimeSettings};
use consigner_net::tls::OutgoingTls;
use consigner_status::Member;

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
