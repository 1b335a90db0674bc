//! `POST /admin/v1/cluster/accept-restart`: lets a node take part that waits for others to know it again (DESIGN 9).
//!
//! It is asked of that node itself, which may hear of no leader. The answer names the members that did not vouch for it
//! (`missing`) and the node whose newer membership it goes by (`follows`). A refusal is not overridden: a disk that is known
//! to be an older one stays out.

use super::BODY;
use crate::admin::policy::understood;
use crate::admission::{Admin, read_body};
use crate::app::{App, Shared};
use crate::audit::{self, Actor};
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::to_its_end;
use crate::wire::{FollowedPeer, MemberId, RestartAccepted};
use axum::extract::{Request, State};
use consigner_base::error::one_line;
use consigner_raft::Claim;
use serde_json::json;
use std::sync::Arc;

pub(crate) async fn post(
    State(shared): State<Arc<Shared>>,
    admin: Admin,
    request: Request,
) -> Result<Json<RestartAccepted>, ApiError> {
    let MemberId { id } = understood(&read_body(request, BODY, None).await?, "{\"id\": number}")?;
    let here = shared.app.cluster.node_id();
    if id != here {
        return Err(ApiError::BadRequest(format!("id: this is node {here}; ask node {id} itself")));
    }
    // Without a barrier: the node that is asked may be out of contact, that is what this is for.
    admin.is_still(&shared)?;
    to_its_end(async move { accept(&shared.app, &admin.actor, id).await }).await
}

async fn accept(app: &App, actor: &Actor, id: u64) -> Result<Json<RestartAccepted>, ApiError> {
    let named = format!("node {id}");
    let event = |outcome, reason| audit::Event::new(actor, audit::Operation::RestartAccept, outcome, reason);
    app.audit.begin(&event(audit::Outcome::Begun, &named)).await?;
    match app.cluster.accept_restart() {
        Ok((missing, claim)) => {
            let follows = claim.map(|Claim { by, certificate, members, .. }| {
                let members: Vec<String> = members.into_values().map(|member| member.name).collect();
                FollowedPeer { certificate, id: by, members }
            });
            let also = follows.as_ref().map(|follows| format!(" and follows {}", json!(follows))).unwrap_or_default();
            let reason = format!("{named} takes part without the word of {missing:?}{also}");
            app.audit.conclude(&event(audit::Outcome::Done, &reason)).await?;
            Ok(Json(RestartAccepted { id, accepted: true, missing, follows }))
        }
        Err(why) => {
            let reason = format!("{named}: {}", one_line(&why));
            app.audit.conclude(&event(audit::Outcome::Failed, &reason)).await?;
            Err(ApiError::Conflict(one_line(&why)))
        }
    }
}
