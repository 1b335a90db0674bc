//! `POST /admin/v1/cluster/accept-restart`: lets a restarted node rejoin without waiting for its
//! peers to confirm that its disk was not rolled back.
//!
//! The request must go to the restarted node itself, which may know of no leader. A node whose disk
//! is known to be outdated is still refused.

use crate::admin::request::read_json;
use crate::admission::{Admin, Audited};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use consigner_base::error::one_line;
use consigner_raft::MembershipClaim;
use consigner_wire::{FollowedPeer, MemberId, RestartAccepted};
use serde_json::json;

pub(crate) async fn post(
    admin: Admin,
    request: Request,
) -> Result<Json<RestartAccepted>, ApiError> {
    let MemberId { id } = read_json(request, "{\"id\": number}").await?;
    let own_id = admin.app.cluster.node_id();
    if id != own_id {
        return Err(ApiError::BadRequest(format!(
            "id: this is node {own_id}; send this request directly to node {id}"
        )));
    }

    // No barrier: the node that serves this endpoint is not in contact with a quorum.
    admin.recheck_locally()?;

    let accepted = admin.audited(
        Operation::RestartAccept,
        format!("node {id}"),
        move |admin| async move {
            let (unconfirmed_peers, claim) = admin
                .app
                .signer
                .accept_restart()
                .map_err(|error| ApiError::Conflict(one_line(&error)))?;

            let followed_peer = claim.map(
                |MembershipClaim {
                     by,
                     certificate,
                     members,
                     ..
                 }| {
                    let members: Vec<String> =
                        members.into_values().map(|member| member.name).collect();
                    FollowedPeer {
                        certificate,
                        id: by,
                        members,
                    }
                },
            );

            let suffix = followed_peer
                .as_ref()
                .map(|followed_peer| format!(" and follows {}", json!(followed_peer)))
                .unwrap_or_default();
            let reason = format!(
                "node {id} rejoins without confirmation from {unconfirmed_peers:?}{suffix}"
            );
            Ok(Audited::done(RestartAccepted {
                id,
                accepted: true,
                missing: unconfirmed_peers,
                follows: followed_peer,
            })
            .with_reason(reason))
        },
    );

    accepted.await.map(Json)
}
