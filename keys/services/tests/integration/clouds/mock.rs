//! Azure Key Vault, GCP Secret Manager and their logins on one port, after the vendors' REST
//! specifications.

use crate::sealers_support::fake::{Reply, Request};
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use consigner_keys::development::interop_secret;
use reqwest::Url;
use serde_json::{Value, json};
use std::collections::HashMap;

/// Needs escaping in a form.
pub const CLIENT_SECRET: &str = "s3cret+&=~%value";
pub const TOKEN: &str = "t0ken";
const PAGE: usize = 2;

/// The secrets of both services; all but `untagged` have the tag `env=prod`.
const NAMES: [&str; 9] = [
    "one", "several", "untagged", "disabled", "denied", "junk", "windows", "expired", "damaged",
];

pub fn key(index: u64) -> String {
    interop_secret(index).expose_hex().to_string()
}

fn value(name: &str) -> Option<String> {
    Some(match name {
        "one" => key(1),
        "several" => format!("{}\r\n\r\n{}\n", key(2), key(3)),
        "untagged" => key(4),
        "junk" => "s3cret of somebody else".to_owned(),
        "windows" => format!("\u{feff}{}\r\n", key(5)),
        "expired" => key(6),
        "damaged" => key(7),
        _ => return None,
    })
}

fn pairs(query: &str) -> HashMap<String, String> {
    Url::parse(&format!("form:?{query}"))
        .unwrap()
        .query_pairs()
        .into_owned()
        .collect()
}

fn header<'r>(request: &'r Request, name: &str) -> &'r str {
    request
        .headers
        .iter()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
        .unwrap_or_default()
}

pub fn reply(status: u16, body: &Value) -> Reply {
    Reply::Json(status, body.to_string())
}

pub fn is_login(request: &Request) -> bool {
    request.path.split('?').next().unwrap().ends_with("/token")
}

/// The response of a healthy service. `account` is the public key of the service account.
pub fn answer(request: &Request, account: &[u8]) -> Reply {
    let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
    let query = pairs(query);

    if is_login(request) {
        return login(request, path, &query, account);
    }
    if header(request, "authorization") != format!("bearer {TOKEN}") {
        return reply(
            401,
            &json!({"error": {"code": "Unauthorized", "message": "no valid token"}}),
        );
    }

    match path.strip_prefix("/v1/projects/project/secrets") {
        Some(rest) => gcp(rest, &query),
        None => azure(
            path.strip_prefix("/secrets").unwrap(),
            &query,
            header(request, "host"),
        ),
    }
}

fn login(request: &Request, path: &str, query: &HashMap<String, String>, account: &[u8]) -> Reply {
    let form = pairs(&request.body);
    let has = |fields: &HashMap<String, String>, name: &str, value: &str| {
        fields.get(name).is_some_and(|found| found == value)
    };
    let is_managed = |version| {
        has(query, "api-version", version) && has(query, "resource", "https://vault.azure.net")
    };

    let is_right = match (request.method.as_str(), path) {
        ("POST", "/tenant/oauth2/v2.0/token" | "/own/tenant/oauth2/v2.0/token") => {
            let is_federated = has(&form, "client_assertion", "federated")
                && has(
                    &form,
                    "client_assertion_type",
                    "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
                );
            has(&form, "grant_type", "client_credentials")
                && has(&form, "client_id", "client")
                && has(&form, "scope", "https://vault.azure.net/.default")
                && (has(&form, "client_secret", CLIENT_SECRET) || is_federated)
        }
        ("GET", "/metadata/identity/oauth2/token") => {
            is_managed("2018-02-01") && header(request, "metadata") == "true"
        }
        ("GET", "/msi/token") => {
            is_managed("2019-08-01") && header(request, "x-identity-header") == "header"
        }
        ("GET", "/computeMetadata/v1/instance/service-accounts/default/token") => {
            header(request, "metadata-flavor") == "google"
        }
        ("POST", "/token") if has(&form, "grant_type", "refresh_token") => {
            has(&form, "refresh_token", "1//refresh")
        }
        ("POST", "/token")
            if has(
                &form,
                "grant_type",
                "urn:ietf:params:oauth:grant-type:jwt-bearer",
            ) =>
        {
            is_signed(
                &form["assertion"],
                account,
                &format!("http://{}/token", header(request, "host")),
            )
        }
        _ => false,
    };

    if is_right {
        return reply(
            200,
            &json!({"access_token": TOKEN, "token_type": "Bearer", "expires_in": 3599}),
        );
    }

    let description = format!(
        "AADSTS7000215: invalid:\r\n{} {:?}",
        request.body,
        form.get("client_secret")
    );
    reply(
        400,
        &json!({"error": "invalid_client", "error_description": description}),
    )
}

fn is_signed(assertion: &str, account: &[u8], audience: &str) -> bool {
    let (signed, signature) = assertion.rsplit_once('.').unwrap();
    let part = |text: &str| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).unwrap()).unwrap();
    let parts: Vec<Value> = signed.split('.').map(part).collect();
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, account);
    key.verify(
        signed.as_bytes(),
        &URL_SAFE_NO_PAD.decode(signature).unwrap(),
    )
    .is_ok()
        && parts[0] == json!({"alg": "RS256", "typ": "JWT", "kid": "key"})
        && parts[1]["iss"] == "signer@example.com"
        && parts[1]["aud"] == audience
        && parts[1]["scope"] == "https://www.googleapis.com/auth/cloud-platform"
        && parts[1]["exp"].as_u64().unwrap() - parts[1]["iat"].as_u64().unwrap() <= 3600
}

/// The names from `token` on, and the token of the next page.
fn page<'n>(names: &'n [&'n str], token: Option<&String>) -> (&'n [&'n str], Option<String>) {
    let first = token.map_or(0, |token| {
        token.strip_prefix("a+/=").unwrap().parse().unwrap()
    });
    let end = names.len().min(first + PAGE);
    (
        &names[first..end],
        (end < names.len()).then(|| format!("a+/={end}")),
    )
}

fn azure(path: &str, query: &HashMap<String, String>, host: &str) -> Reply {
    assert_eq!(query["api-version"], "7.4");
    let error = |status, code, inner| {
        reply(
            status,
            &json!({"error": {"code": code, "innererror": {"code": inner}}}),
        )
    };

    let Some(name) = path.strip_prefix('/') else {
        let (names, next) = page(&NAMES, query.get("$skiptoken"));
        let item = |name: &&str| {
            let tags = if *name == "untagged" {
                Value::Null
            } else {
                json!({"env": "prod", "team": "a"})
            };
            json!({"id": format!("https://{host}/secrets/{name}"), "attributes": {"enabled": *name != "disabled"}, "tags": tags})
        };
        let base = format!("http://{host}/secrets?api-version=7.4");
        let link = next.map(|token| {
            Url::parse_with_params(&base, [("$skiptoken", token)])
                .unwrap()
                .to_string()
        });
        return reply(
            200,
            &json!({"value": names.iter().map(item).collect::<Vec<_>>(), "nextLink": link}),
        );
    };

    match (name, value(name)) {
        ("disabled", _) => error(403, "Forbidden", "SecretDisabled"),
        ("denied", _) => error(403, "Forbidden", "ForbiddenByRbac"),
        ("damaged", Some(value)) => reply(200, &json!(value)),
        ("expired", Some(value)) => reply(
            200,
            &json!({"value": value, "attributes": {"enabled": true, "exp": 1}}),
        ),
        (_, Some(value)) => reply(
            200,
            &json!({"value": value, "attributes": {"enabled": true}}),
        ),
        (_, None) => error(404, "SecretNotFound", ""),
    }
}

fn gcp(path: &str, query: &HashMap<String, String>) -> Reply {
    let error = |code, status, text| {
        reply(
            code,
            &json!({"error": {"code": code, "status": status, "message": text}}),
        )
    };

    let Some(version) = path.strip_prefix('/') else {
        let is_filtered = query
            .get("filter")
            .is_some_and(|filter| filter == "labels.env=prod AND labels.team=a");
        let all: Vec<&str> = NAMES
            .into_iter()
            .filter(|name| !is_filtered || *name != "untagged")
            .collect();
        let (names, next) = page(&all, query.get("pageToken"));
        let secrets: Vec<Value> = names
            .iter()
            .map(|name| json!({"name": format!("projects/123/secrets/{name}")}))
            .collect();
        return reply(
            200,
            &json!({"secrets": secrets, "nextPageToken": next.unwrap_or_default()}),
        );
    };

    let name = version.strip_suffix("/versions/latest:access").unwrap();
    match (name, value(name)) {
        ("disabled", _) => error(
            400,
            "FAILED_PRECONDITION",
            "Secret Version [..] is in DISABLED state.",
        ),
        ("denied", _) => error(
            403,
            "PERMISSION_DENIED",
            "Permission 'secretmanager.versions.access' denied",
        ),
        (_, Some(value)) => {
            let checksum = crc32c(value.as_bytes()) ^ u32::from(name == "damaged");
            reply(
                200,
                &json!({"payload": {"data": STANDARD.encode(value), "dataCrc32c": checksum.to_string()}}),
            )
        }
        (_, None) => error(
            404,
            "NOT_FOUND",
            "Secret [..] not found or has no versions.",
        ),
    }
}

fn crc32c(bytes: &[u8]) -> u32 {
    let mut crc = u32::MAX;
    for bit in bytes
        .iter()
        .flat_map(|byte| (0..8).map(move |place| u32::from(byte >> place) & 1))
    {
        crc = if crc & 1 == bit {
            crc >> 1
        } else {
            (crc >> 1) ^ 0x1edc_6f41_u32.reverse_bits()
        };
    }
    !crc
}
