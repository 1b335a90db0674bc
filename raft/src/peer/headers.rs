//! The headers by which a process names itself in calls and answers.

use crate::peer::wire;
use consigner_rules::primitives::ClusterId;
use consigner_storage::Boot;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::time::Duration;

/// How this process identifies itself to other nodes.
#[derive(Debug, Clone)]
pub struct LocalIdentity {
    /// Node id.
    pub node_id: u64,
    /// Cluster.
    pub cluster_id: ClusterId,
    /// Which start of which life of its disk.
    pub boot: Boot,
    /// Its serving lease.
    pub lease: Duration,
}

impl LocalIdentity {
    /// Who speaks, and nothing by which others know its disk.
    pub fn node_header(&self) -> (HeaderName, HeaderValue) {
        (HeaderName::from_static(wire::HEADER_FROM), HeaderValue::from(self.node_id))
    }

    /// Who speaks, and by which others know this start again, in every call and in every answer.
    pub fn headers(&self) -> [(HeaderName, HeaderValue); 3] {
        [
            self.node_header(),
            (HeaderName::from_static(wire::HEADER_INCARNATION), value(&self.boot.incarnation_hex())),
            (HeaderName::from_static(wire::HEADER_BOOT), value(&self.boot.tag())),
        ]
    }
}

/// The start that an answer names.
pub fn named(headers: &HeaderMap) -> Option<Boot> {
    let text = |name| headers.get(name)?.to_str().ok();
    Boot::parse(text(wire::HEADER_INCARNATION)?, text(wire::HEADER_BOOT)?)
}

/// The id of the node that gave an answer.
pub fn sender(headers: &HeaderMap) -> Option<u64> {
    headers.get(wire::HEADER_FROM)?.to_str().ok()?.parse().ok()
}

pub fn value(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static(""))
}
