//! `/admin/v1/cluster/join-tokens`: single-use tokens that let one node join. A token is shown only
//! when it is created; the cluster stores only its SHA-256 hash.

use crate::admin::request::read_json;
use crate::admission::{Admin, Audited};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use consigner_base::time::now_ms;
use consigner_raft::NewJoinToken;
use consigner_wire::{CreateJoinToken, Data, JoinTokenEntry, RevokeToken, TokenRevoked, TokenText};
use http::header::CACHE_CONTROL;
use std::time::Duration;

pub(crate) async fn list(admin: Admin) -> Result<Json<Data<JoinTokenEntry>>, ApiError> {
    admin.app.barrier().await?;
    admin.recheck_locally()?;

    let now = now_ms();
    let data = admin.app.cluster.read(|state| {
        let tokens = state.join_tokens().map(|token| JoinTokenEntry {
            id: hex::encode(token.id),
            node: token.node,
            created_ms: token.created_ms,
            expires_ms: token.expires_ms,
            expired: token.expires_ms <= now,
        });
        tokens.collect()
    });

    Ok(Json(Data { data }))
}

pub(crate) async fn create(admin: Admin, request: Request) -> Result<Response, ApiError> {
    let shape = "{\"node\": number, \"expires_in_s\": number (optional)}";
    let CreateJoinToken { node, expires_in_s } = read_json(request, shape).await?;
    admin.recheck_authorization().await?;

    let intent = format!("for node {node}, expires in {expires_in_s} s");
    let created = admin.audited(
        Operation::JoinTokenCreate,
        intent.clone(),
        move |admin| async move {
            let token = admin
                .app
                .signer
                .join_token_create(node, Duration::from_secs(expires_in_s))
                .await?;
            let reason = format!("{} {intent}", hex::encode(token.id));
            Ok(Audited::done(token).with_reason(reason))
        },
    );

    let NewJoinToken {
        id,
        text,
        expires_ms,
    } = created.await?;

    let body = consigner_wire::NewJoinToken {
        id: hex::encode(id),
        node,
        token: TokenText(text.to_string()),
        expires_ms,
    };
    Ok(([(CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

pub(crate) async fn revoke(admin: Admin, request: Request) -> Result<Json<TokenRevoked>, ApiError> {
    let RevokeToken { id } = read_json(request, "{\"id\": \"..\"}").await?;
    let id: [u8; 8] = consigner_rules::primitives::decode_fixed(&id).map_err(|error| {
        ApiError::BadRequest(format!(
            "id: not a join token id (16 hexadecimal digits): {error}"
        ))
    })?;
    admin.recheck_authorization().await?;

    let existed = admin.audited(
        Operation::JoinTokenRevoke,
        hex::encode(id),
        move |admin| async move {
            let existed = admin.app.signer.join_token_revoke(id).await?;
            Ok(Audited::done(existed).unchanged_if(!existed))
        },
    );

    let status = if existed.await? {
        "revoked"
    } else {
        "not_found"
    };
    Ok(Json(TokenRevoked {
        id: hex::encode(id),
        status: status.to_owned(),
        version: None,
    }))
}
