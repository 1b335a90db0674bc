//! `GET /admin/v1/history/explain?pubkey=KEY[&slot=N|&epoch=N]`: explains what happened to a
//! validator's duties, as JSON or as an HTML page.

use crate::admission::Admin;
use crate::admission::key_access::KeyAccess;
use crate::duty::{self, When};
use crate::error::ApiError;
use crate::json::Json;
use crate::query::pairs;
use axum::extract::RawQuery;
use axum::response::Response;
use consigner_rules::PublicKey;
use consigner_rules::policy::{AdminVerb, Operation};
use consigner_wire::{DutyReport, parse_decimal};

pub(crate) async fn get(
    admin: Admin,
    RawQuery(query): RawQuery,
) -> Result<Json<DutyReport>, ApiError> {
    Ok(Json(build_report(admin, query).await?))
}

pub(crate) async fn page(admin: Admin, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    Ok(crate::page::duty_page(&build_report(admin, query).await?))
}

async fn build_report(admin: Admin, query: Option<String>) -> Result<DutyReport, ApiError> {
    let (pubkey, when) =
        parse_query(query.as_deref().unwrap_or_default()).map_err(ApiError::BadRequest)?;
    check_permissions(&admin, pubkey)?;

    let report = duty::explain(&admin.app, pubkey, when).await?;

    // Check again, because the policy may have changed during the search, which takes seconds.
    admin.recheck_locally()?;
    check_permissions(&admin, pubkey)?;
    Ok(report)
}

/// The report quotes the key's records and names clients, so the caller needs both access to the
/// key and the right to read the policy.
fn check_permissions(admin: &Admin, pubkey: PublicKey) -> Result<(), ApiError> {
    admin.key_access()?.require_keys(&[pubkey])?;
    KeyAccess::new(admin.authorizer(), Operation::Admin(AdminVerb::PolicyRead))
        .require_keys(&[pubkey])
}

fn parse_query(query: &str) -> Result<(PublicKey, When), String> {
    let mut pubkey = None;
    let mut when = None;

    for (name, value) in pairs(query) {
        match name {
            "pubkey" if pubkey.is_none() => {
                pubkey = Some(value.parse().map_err(|error| {
                    format!("pubkey: {value:?} is not a BLS public key: {error}")
                })?);
            }
            "slot" if when.is_none() => when = Some(When::Slot(parse_decimal(name, value)?)),
            "epoch" if when.is_none() => when = Some(When::Epoch(parse_decimal(name, value)?)),
            _ => {
                return Err(format!(
                    "unexpected query parameter {name:?}: give one pubkey, and one slot or epoch"
                ));
            }
        }
    }

    Ok((
        pubkey.ok_or("the query parameter pubkey is missing")?,
        when.unwrap_or(When::LastEpoch),
    ))
}
