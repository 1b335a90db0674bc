//! Calls about the archive, which the leader copies to Postgres: how far each node thinks that it has got,
//! and the backfill of rows that the database lacks.

use super::{CallError, ClusterClient, retry};
use consigner_wire::{ArchiveView, BackfillReport, BackfillRequest, CursorView, path};
use std::time::Duration;

/// How long a backfill is retried during an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The answer of one endpoint.
#[derive(Debug)]
pub struct NodeReply {
    pub endpoint: String,
    /// The node's view of the archive, or the error.
    pub view: Result<ArchiveView, CallError>,
}

/// Asks every endpoint; the answers are in the order of the endpoints.
pub async fn views_of_all_nodes(client: &ClusterClient) -> Vec<NodeReply> {
    let views = client.ask_each(view_of_node).await;
    views
        .into_iter()
        .map(|(endpoint, view)| NodeReply {
            endpoint: endpoint.clone(),
            view,
        })
        .collect()
}

/// The archive as one node sees it.
pub async fn view_of_node(client: &ClusterClient) -> Result<ArchiveView, CallError> {
    client.get(path::ARCHIVE).await
}

/// The furthest cursor that any node knows; `None` if nothing was archived yet. Fails only if no
/// node answers.
pub async fn furthest_cursor(client: &ClusterClient) -> Result<Option<CursorView>, CallError> {
    let mut cursors = Vec::new();
    let mut failure = CallError::NoEndpoint;
    for reply in views_of_all_nodes(client).await {
        match reply.view {
            Ok(view) => cursors.push(view.mark),
            Err(error) => failure = failure.or(error),
        }
    }

    if cursors.is_empty() {
        return Err(failure);
    }
    Ok(cursors
        .into_iter()
        .flatten()
        .max_by_key(|cursor| cursor.index))
}

/// Has the leader refill the archive's database; other nodes are skipped. Fails with status 409 if there is
/// no database, or if a gap would remain and `accept_gap` is not set.
pub async fn backfill(
    client: &ClusterClient,
    accept_gap: bool,
) -> Result<BackfillReport, CallError> {
    let request = BackfillRequest { accept_gap };
    retry(ELECTION_TIMEOUT, CallError::is_transient, || {
        client.post(path::ARCHIVE_BACKFILL, &request)
    })
    .await
}
