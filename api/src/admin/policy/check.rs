//! `POST /admin/v1/policy/check`: whether this node's policy allows a given caller an operation,
//! and as which client and role.
//!
//! Of the restrictions in the nodes' own configurations, only this node's `api.clients` is
//! considered.

use super::apply::BODY;
use crate::admin::request::parse;
use crate::admission::{Admin, read_body};
use crate::app::{App, ClientPolicy};
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use consigner_rules::policy::{
    AdminVerb, Caller, CertificateNames, Claims, Operation, Permission, TokenRecord,
};
use consigner_rules::{PublicKey, State as Agreed};
use consigner_wire::{CheckPolicy, ClientRate, PolicyChecked};

const SHAPE: &str =
    "{\"as\": [\"cn:..\", ..], \"key\": \"0x..\" (optional), \"operation\": \"..\"}";

/// The kinds of credential, as an error lists them.
const KINDS: &str = "cn:, dns:, uri:, fingerprint:, token: and jwt:";

/// A parsed request.
pub(crate) struct Query {
    credentials: Credentials,
    key: Option<PublicKey>,
    operation: Operation,
}

/// The credentials of the caller that the query asks about.
#[derive(Default)]
struct Credentials {
    common_name: Option<String>,
    dns_names: Vec<String>,
    uris: Vec<String>,
    fingerprint: Option<[u8; 32]>,
    token: Option<[u8; 8]>,
    claims: Option<Claims>,
}

pub(crate) async fn post(admin: Admin, request: Request) -> Result<Json<PolicyChecked>, ApiError> {
    let body = read_body(request, BODY, None).await?;
    let query = parse_request(&body)?;

    let decision = admin
        .app
        .cluster
        .read(|state| evaluate(&admin.app, state, &query));

    Ok(Json(match decision? {
        Ok((Permission { client, role, rate }, caveat)) => {
            let rate = rate.map(|rate| ClientRate {
                per_second: rate.per_second,
                burst: rate.burst,
            });
            PolicyChecked {
                allowed: true,
                client: Some(client),
                role: Some(role),
                rate,
                reason: caveat.map(str::to_owned),
            }
        }
        Err(reason) => PolicyChecked {
            allowed: false,
            reason: Some(reason),
            ..PolicyChecked::default()
        },
    }))
}

/// The permission with its caveat, if any; or the reason for the denial.
type Decision = Result<(Permission, Option<&'static str>), String>;

fn evaluate(app: &App, state: &Agreed, query: &Query) -> Result<Decision, ApiError> {
    let Query {
        credentials,
        key,
        operation,
    } = query;
    let token = match credentials.token {
        None => None,
        Some(id) => {
            let unknown_token = || {
                ApiError::BadRequest(format!("as: the cluster has no token {}", hex::encode(id)))
            };
            Some(state.token(&id).ok_or_else(unknown_token)?)
        }
    };
    let caller = credentials.caller(token.map(AsRef::as_ref));

    let Some(policy) = state.policy() else {
        return Ok(Err(
            "there is no policy: each node's api.admins may do everything, and its api.clients may sign".to_owned()
        ));
    };

    let rights = policy.rights(&caller, state.key_tags());
    let decision = rights
        .clone()
        .and_then(|rights| rights.decide(*operation, key.as_ref()))
        .map_err(|denial| denial.to_string());

    // A query without a key asks about every validator of the cluster.
    let covers_requested_keys = key.is_some()
        || rights.is_ok_and(|rights| {
            state
                .validators()
                .all(|(key, _)| rights.allows_key(*operation, key))
        });
    if *operation == Operation::Admin(AdminVerb::KeysRewrap)
        && !covers_requested_keys
        && decision.is_ok()
    {
        return Ok(Err(
            "the policy grants this operation for some keys only, but a rewrap affects all keys"
                .to_owned(),
        ));
    }

    let permission = match decision {
        Ok(permission) => permission,
        Err(denial) => return Ok(Err(denial)),
    };

    if let (ClientPolicy::Named(names), Operation::Sign(_) | Operation::ListKeys) =
        (&app.clients, operation)
        && caller.certificate.is_some()
        && !names
            .iter()
            .any(|name| credentials.common_name.as_ref() == Some(name))
    {
        let Permission { client, role, .. } = permission;
        return Ok(Err(format!(
            "the policy grants this operation to {client} as {role}, but api.clients of this \
             node does not list that client"
        )));
    }

    let caveat = (!covers_requested_keys)
        .then_some("allowed for some keys only: a call that affects all keys is refused");
    Ok(Ok((permission, caveat)))
}

/// Parses the request body.
pub(crate) fn parse_request(body: &[u8]) -> Result<Query, ApiError> {
    let params: CheckPolicy = parse(body, SHAPE)?;

    let bad_request = |error: String| ApiError::BadRequest(error);
    let operation = Operation::parse(&params.operation).ok_or_else(|| {
        bad_request(format!(
            "operation: {:?} is unknown; see docs/reference/access.md#policy",
            params.operation
        ))
    })?;
    let key = params
        .key
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|error| bad_request(format!("key: {error}")))?;

    let mut credentials = Credentials::default();
    for identity in &params.r#as {
        credentials
            .add(identity)
            .map_err(|error| bad_request(format!("as: {identity:?}: {error}")))?;
    }

    Ok(Query {
        credentials,
        key,
        operation,
    })
}

impl Credentials {
    fn add(&mut self, identity: &str) -> Result<(), String> {
        let (kind, value) = identity
            .split_once(':')
            .ok_or_else(|| format!("expected one of {KINDS}"))?;

        match kind {
            "cn" => set_once(&mut self.common_name, value.to_owned()),
            "dns" => {
                self.dns_names.push(value.to_owned());
                Ok(())
            }
            "uri" => {
                self.uris.push(value.to_owned());
                Ok(())
            }
            "fingerprint" => set_once(&mut self.fingerprint, parse_hex(&value.replace(':', ""))?),
            "token" => set_once(
                &mut self.token,
                parse_hex(value.strip_prefix("cst_").unwrap_or(value))?,
            ),
            "jwt" => {
                let (name, value) = value.split_once('=').ok_or("expected jwt:CLAIM=VALUE")?;
                self.add_claim(name, value);
                Ok(())
            }
            _ => Err(format!("expected one of {KINDS}")),
        }
    }

    fn add_claim(&mut self, name: &str, value: &str) {
        let claims = self.claims.get_or_insert_with(Claims::default);
        match name {
            "issuer" | "iss" => value.clone_into(&mut claims.issuer),
            "subject" | "sub" => value.clone_into(&mut claims.subject),
            _ => claims
                .values
                .entry(name.to_owned())
                .or_default()
                .push(value.to_owned()),
        }
    }

    fn caller<'a>(&'a self, token: Option<&'a TokenRecord>) -> Caller<'a> {
        let is_certificate = self.common_name.is_some()
            || !self.dns_names.is_empty()
            || !self.uris.is_empty()
            || self.fingerprint.is_some();
        let certificate = is_certificate.then(|| CertificateNames {
            common_name: self.common_name.as_deref(),
            dns_names: &self.dns_names,
            uris: &self.uris,
            fingerprint: self.fingerprint,
        });

        Caller {
            certificate,
            token,
            claims: self.claims.as_ref(),
        }
    }
}

fn set_once<T>(slot: &mut Option<T>, value: T) -> Result<(), String> {
    if slot.is_some() {
        return Err("a caller can have only one credential of this kind".to_owned());
    }

    *slot = Some(value);
    Ok(())
}

fn parse_hex<const N: usize>(text: &str) -> Result<[u8; N], String> {
    consigner_rules::primitives::decode_fixed(text).map_err(|error| error.to_string())
}
