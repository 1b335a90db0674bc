//! The headers by which a process names itself in calls and answers.

use crate::peer::wire;
use consigner_rules::primitives::ClusterId;
use consigner_storage::Boot;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::time::Duration;

/// How this process identifies itself to other nodes.
#[derive(Debug, Clone)]
pub struct LocalIdentity {
    pub node_id: u64,
    pub cluster_id: ClusterId,
    /// The incarnation of its disk, and this boot.
    pub boot: Boot,
    /// Its serving lease.
    pub lease: Duration,
}

impl LocalIdentity {
    /// The node id alone, which reveals nothing about its disk.
    pub fn node_header(&self) -> (HeaderName, HeaderValue) {
        (
            HeaderName::from_static(wire::HEADER_FROM),
            HeaderValue::from(self.node_id),
        )
    }

    /// The node id, incarnation and start, for every call and answer.
    pub fn headers(&self) -> [(HeaderName, HeaderValue); 3] {
        [
            self.node_header(),
            (
                HeaderName::from_static(wire::HEADER_INCARNATION),
                header_value(&self.boot.incarnation_hex()),
            ),
            (
                HeaderName::from_static(wire::HEADER_BOOT),
                header_value(&self.boot.tag()),
            ),
        ]
    }
}

/// The sender's boot, from the headers of an answer.
pub fn sender_boot(headers: &HeaderMap) -> Option<Boot> {
    let text = |name| headers.get(name)?.to_str().ok();
    Boot::parse(text(wire::HEADER_INCARNATION)?, text(wire::HEADER_BOOT)?)
}

/// The id of the node that gave an answer.
pub fn sender_id(headers: &HeaderMap) -> Option<u64> {
    headers.get(wire::HEADER_FROM)?.to_str().ok()?.parse().ok()
}

pub fn header_value(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static(""))
}
