//! How the archive stands, by every node; and the call that fills a database again.

use super::{CallError, ClusterClient, retry};
use crate::wire::path;
use crate::{ArchiveView, BackfillReport, CursorView};
use serde_json::json;
use std::time::Duration;

/// How long a backfill is tried again while an election goes on.
const ELECTION: Duration = Duration::from_secs(30);

/// What one endpoint says.
#[derive(Debug)]
pub struct Look {
    /// The endpoint.
    pub endpoint: String,
    /// Its view, or why there is none.
    pub view: Result<ArchiveView, CallError>,
}

/// Asks every endpoint; the order is theirs.
pub async fn looks(client: &ClusterClient) -> Vec<Look> {
    let views = client.ask_each(look).await;
    views.into_iter().map(|(endpoint, view)| Look { endpoint: endpoint.clone(), view }).collect()
}

/// What one node says.
pub async fn look(client: &ClusterClient) -> Result<ArchiveView, CallError> {
    client.get(path::ARCHIVE).await
}

/// The furthest mark that any node knows; `None`: nothing was archived yet.
pub async fn mark(client: &ClusterClient) -> Result<Option<CursorView>, CallError> {
    let (mut furthest, mut answered, mut failure): (Option<CursorView>, bool, _) = (None, false, CallError::NoEndpoint);
    for look in looks(client).await {
        match look.view {
            Ok(view) => {
                answered = true;
                let further = |mark: &CursorView| furthest.as_ref().is_none_or(|known| known.index < mark.index);
                if view.mark.as_ref().is_some_and(further) {
                    furthest = view.mark;
                }
            }
            Err(error) => failure = failure.or(error),
        }
    }
    if answered { Ok(furthest) } else { Err(failure) }
}

/// Has the leader fill the database again; nodes that do not lead pass on.
///
/// # Errors
/// [`CallError::Status`] 409 when a gap would have to be accepted, or there is no database.
pub async fn backfill(client: &ClusterClient, accept_gap: bool) -> Result<BackfillReport, CallError> {
    let request = json!({ "accept_gap": accept_gap });
    retry(ELECTION, CallError::may_pass, || client.post(path::ARCHIVE_BACKFILL, &request)).await
}
