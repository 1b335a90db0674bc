//! `/eth/v1/remotekeys`: Consigner holds its keys itself, so it never has remote keys.

use crate::admission::{BodyLimits, List, Manager};
use crate::error::ApiError;
use crate::json::Json;
use crate::pubkeys;
use crate::secrets;
use axum::extract::Request;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

const NOT_HERE: &str =
    "remote keys are not supported: this signer stores its own keys; import the key as a keystore";

#[derive(Deserialize)]
struct Import {
    remote_keys: Vec<IgnoredAny>,
}

pub(crate) async fn list(_manager: Manager) -> Json<Value> {
    Json(json!({"data": []}))
}

pub(crate) async fn import(
    Manager(mut admin): Manager,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let body = admin
        .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
        .await?;
    let Import { remote_keys } = secrets::parse(
        &body,
        "{\"remote_keys\": [{\"pubkey\": \"0x..\", \"url\": \"..\"}, ..]}",
    )?;

    if !remote_keys.is_empty() {
        return Err(ApiError::BadRequest(NOT_HERE.to_owned()));
    }
    Ok(Json(json!({"data": []})))
}

pub(crate) async fn delete(
    Manager(mut admin): Manager,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let keys = pubkeys::read(
        &admin
            .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
            .await?,
    )?;
    Ok(Json(
        json!({"data": vec![json!({"status": "not_found"}); keys.len()]}),
    ))
}
