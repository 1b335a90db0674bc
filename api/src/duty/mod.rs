//! Explains what became of a validator's duties in one slot or epoch.
//!
//! | source | says | is read by |
//! |---|---|---|
//! | the archive | what was signed, and what slashing protection refused | the node that is asked |
//! | each member's audit log | which requests got no signature there, and when it was not ready | that member |

mod archive;
mod audit_log;
mod availability;
mod judge;
mod outage;
mod question;
#[cfg(test)]
mod tests;
mod words;

pub use availability::record_availability;
pub(crate) use question::When;

use crate::app::App;
use crate::error::ApiError;
use crate::metrics;
use audit_log::NodeEvidence;
use consigner_base::error::Error;
use consigner_base::time::now_ms;
use consigner_rules::PublicKey;
use consigner_wire::DutyReport;
use question::{Question, SEARCH_TIME_MAX};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A search keeps a core busy for seconds, and many at once would take the CPU from signatures.
const SEARCHES_MAX: usize = 2;

/// How long a search waits for its turn.
const TURN_WAIT: Duration = Duration::from_secs(5);

const BUSY: &str = "this node is busy with other requests to explain a duty";

static EXPLAINING: Semaphore = Semaphore::const_new(SEARCHES_MAX);

pub(crate) async fn explain(
    app: &Arc<App>,
    pubkey: PublicKey,
    when: When,
) -> Result<DutyReport, ApiError> {
    let question = Question::new(&app.network, app.signer.clock(), pubkey, when, now_ms())
        .map_err(ApiError::BadRequest)?;

    let Ok(Ok(permit)) = tokio::time::timeout(TURN_WAIT, EXPLAINING.acquire()).await else {
        metrics::count_shed("explanations");
        return Err(ApiError::Unavailable(BUSY.to_owned()));
    };

    let message = serde_json::to_vec(&question).map_err(|_| ApiError::Internal)?;
    let (archive, answers) = tokio::join!(
        archive::search(app, question, permit),
        app.cluster
            .search_audit_logs(&message, TURN_WAIT + SEARCH_TIME_MAX * 2),
    );

    let parse = |answer: Vec<u8>| {
        serde_json::from_slice::<NodeEvidence>(&answer).map_err(|error| error.to_string())
    };
    let nodes = answers
        .into_iter()
        .map(|(id, answer)| (id, answer.map_err(|error| error.reason).and_then(parse)))
        .collect();

    Ok(judge::report(&question, &archive?, &nodes))
}

/// Lets the other members, and this node, search this node's audit log.
pub fn answer_audit_searches(app: &App) {
    let audit = app.audit.clone();
    let permits = Arc::new(Semaphore::new(SEARCHES_MAX));

    app.cluster.answer_audit_searches(Box::new(move |message| {
        let audit = audit.clone();
        let permits = Arc::clone(&permits);
        Box::pin(async move {
            let question: Question = serde_json::from_slice(&message)?;
            let Ok(Ok(permit)) = tokio::time::timeout(TURN_WAIT, permits.acquire_owned()).await
            else {
                return Err(Error::new(BUSY));
            };

            let search = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                audit_log::search(&audit, &question)
            });
            let evidence = search.await?.map_err(Error::new)?;
            Ok(serde_json::to_vec(&evidence)?)
        })
    }));
}
