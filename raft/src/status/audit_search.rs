//! Relays searches of the members' audit logs. This crate does not interpret them.

use crate::consensus::Consensus;
use crate::peer::{Peers, wire};
use crate::status::StatusReporter;
use crate::types::{OnAuditSearch, Unavailable};
use consigner_base::error::one_line;
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A member must answer a status call within this time before it is searched, so that a frozen
/// member does not use up the whole timeout of the search.
const ALIVE_WITHIN: Duration = Duration::from_secs(3);

/// Sends searches to the members, and answers theirs.
pub struct AuditSearch {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub reporter: StatusReporter,
    pub on_audit_search: OnceLock<OnAuditSearch>,
}

impl AuditSearch {
    /// See [`crate::Cluster::answer_audit_searches`].
    pub fn answer_audit_searches(&self, search: OnAuditSearch) {
        self.on_audit_search.get_or_init(|| search);
    }

    /// See [`crate::Cluster::search_audit_logs`].
    pub async fn search_audit_logs(
        &self,
        request: &[u8],
        timeout: Duration,
    ) -> BTreeMap<u64, Result<Vec<u8>, Unavailable>> {
        let calls = self
            .consensus
            .applied_members()
            .into_iter()
            .map(|(id, member)| async move {
                let request = ByteBuf::from(request);
                let answer = if id == self.consensus.node_id {
                    self.search_audit_here(request).await
                } else if let Err(Unavailable { reason }) =
                    self.reporter.status_within(id, &member, ALIVE_WITHIN).await
                {
                    Err(reason)
                } else {
                    let call = self
                        .peers
                        .links
                        .call((id, &member), wire::AUDIT_SEARCH, &request, timeout)
                        .await;
                    call.unwrap_or_else(|error| Err(one_line(&error)))
                };
                (
                    id,
                    answer.map(ByteBuf::into_vec).map_err(Unavailable::because),
                )
            });

        futures::future::join_all(calls).await.into_iter().collect()
    }

    pub async fn search_audit_here(&self, request: ByteBuf) -> Result<ByteBuf, String> {
        let search = self
            .on_audit_search
            .get()
            .ok_or("the node is still starting")?;
        let answer = search(request.into_vec()).await;
        answer.map(ByteBuf::from).map_err(|error| error.to_string())
    }
}
