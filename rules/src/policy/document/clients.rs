//! Parses a policy's clients: their required credentials and their roles.

use super::fields::Fields;
use super::network;
use crate::policy::model::{CertificateMatch, JwtMatch, PolicyClient, Rate, Role};
use crate::policy::token::ROLES_PER_CALLER_MAX;
use crate::primitives::decode_fixed;
use crate::yaml::{Node, Value, YamlError};
use std::collections::{BTreeMap, BTreeSet};

/// Bounded because every request is compared with every client.
const CLIENTS_MAX: usize = 1_024;
const CLAIMS_MAX: usize = 16;
const CLAIM_VALUES_MAX: usize = 16;
/// Requests per second; higher than a single node can serve.
const RATE_MAX: u64 = 1_000_000;

type Roles = BTreeMap<String, Role>;

pub(super) fn parse_clients(node: &Node, roles: &Roles) -> Result<Vec<PolicyClient>, YamlError> {
    if matches!(&node.value, Value::List(items) if items.is_empty()) {
        return Ok(Vec::new());
    }

    let mut names = BTreeMap::new();
    let mut credentials = BTreeMap::new();
    let mut clients = Vec::new();
    for item in node.non_empty_list("clients", CLIENTS_MAX)? {
        let client = parse_client(item, roles)?;
        let line = item.at.line();
        if let Some(first) = names.insert(client.name.clone(), line) {
            return Err(item.at.error(format!(
                "client {} is already defined in line {first}",
                client.name
            )));
        }

        // The `Debug` text covers every compared field, so it works as a key.
        let credentials_key = format!("{:?}{:?}", client.certificate, client.jwt);
        if let Some(first) = credentials.insert(credentials_key, line) {
            return Err(item.at.error(format!(
                "client {} has the same credentials as the client in line {first}; merge them \
                 into one entry with all the roles",
                client.name
            )));
        }

        clients.push(client);
    }

    Ok(clients)
}

fn parse_client(node: &Node, known_roles: &Roles) -> Result<PolicyClient, YamlError> {
    let fields = Fields::from_mapping(
        node,
        "a client",
        &["name", "certificate", "jwt", "roles", "rate"],
    )?;

    let certificate = fields.optional("certificate", parse_certificate)?;
    let jwt = fields.optional("jwt", parse_jwt)?;
    if certificate.is_none() && jwt.is_none() {
        return Err(fields
            .at()
            .error("a client must be identified by a \"certificate\", a \"jwt\", or both"));
    }

    let roles = fields
        .require("roles")?
        .distinct_items("roles", ROLES_PER_CALLER_MAX, |item| {
            item.known_name("role", known_roles)
        })?;

    Ok(PolicyClient {
        name: fields.require("name")?.valid_name("the name of a client")?,
        certificate,
        jwt,
        roles: roles.into_iter().collect(),
        rate: fields.optional("rate", parse_rate)?,
    })
}

fn parse_certificate(node: &Node) -> Result<CertificateMatch, YamlError> {
    let fields = Fields::from_mapping(
        node,
        "a certificate",
        &["common-name", "dns", "uri", "fingerprint"],
    )?;

    let criteria = CertificateMatch {
        common_name: fields.optional("common-name", |node| node.exact_text("common-name"))?,
        dns: fields.optional("dns", parse_dns)?,
        uri: fields.optional("uri", parse_uri)?,
        fingerprint: fields.optional("fingerprint", parse_fingerprint)?,
    };

    if criteria == CertificateMatch::default() {
        return Err(fields.at().error(
            "a certificate needs one of common-name, dns, uri, fingerprint; otherwise any certificate would match",
        ));
    }

    Ok(criteria)
}

fn parse_dns(node: &Node) -> Result<String, YamlError> {
    // Called only for its checks, such as the one for wildcards.
    node.exact_text("dns")?;
    node.parse_with("dns", network::normalize_host)
}

/// Parses a URI. SPIFFE ids are checked more strictly, because a trust domain in upper case would
/// never match.
fn parse_uri(node: &Node) -> Result<String, YamlError> {
    // Called only for its checks, such as the one for wildcards.
    node.exact_text("uri")?;
    node.parse_with("uri", |text| {
        let parts = text.split_once(':').filter(|(scheme, rest)| is_scheme(scheme) && !rest.is_empty());
        let (scheme, rest) = parts.ok_or("is not a URI: it has no scheme")?;
        if scheme.eq_ignore_ascii_case("spiffe") && !is_spiffe_id(scheme, rest) {
            return Err("is not a SPIFFE id: write spiffe://trust.domain/path, with the trust domain in lower case");
        }
        Ok(text.to_owned())
    })
}

fn is_spiffe_id(scheme: &str, rest: &str) -> bool {
    let domain = rest
        .strip_prefix("//")
        .map(|rest| rest.split('/').next().unwrap_or_default());
    let is_allowed = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.' | b'_')
    };

    scheme == "spiffe"
        && domain.is_some_and(|domain| !domain.is_empty() && domain.bytes().all(is_allowed))
        && !rest.contains(['?', '#'])
        && !rest.ends_with('/')
}

fn is_scheme(scheme: &str) -> bool {
    let starts_with_letter = scheme
        .bytes()
        .next()
        .is_some_and(|byte| byte.is_ascii_alphabetic());
    starts_with_letter
        && scheme
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.'))
}

/// Hexadecimal, with colons as openssl prints it or without.
fn parse_fingerprint(node: &Node) -> Result<[u8; 32], YamlError> {
    node.parse_with("fingerprint", |text| {
        let is_colon_separated = text.split(':').all(|group| group.len() == 2);
        let digits = if is_colon_separated {
            text.replace(':', "")
        } else {
            text.to_owned()
        };
        decode_fixed(&digits).map_err(|error| format!("is not a SHA-256 fingerprint: {error}"))
    })
}

fn parse_jwt(node: &Node) -> Result<JwtMatch, YamlError> {
    let fields = Fields::from_mapping(node, "a jwt", &["issuer", "subject", "claims"])?;
    let criteria = JwtMatch {
        issuer: fields.require("issuer")?.exact_text("issuer")?,
        subject: fields.optional("subject", |node| node.exact_text("subject"))?,
        claims: fields.optional("claims", parse_claims)?.unwrap_or_default(),
    };

    if criteria.subject.is_none() && criteria.claims.is_empty() {
        return Err(fields.at().error(
            "a jwt needs a subject or a claim; otherwise any account at the issuer would match",
        ));
    }

    Ok(criteria)
}

fn parse_claims(node: &Node) -> Result<BTreeMap<String, BTreeSet<String>>, YamlError> {
    let entries = node.mapping("claims")?;
    if let Some(extra) = entries.get(CLAIMS_MAX) {
        return Err(extra.at.error(format!(
            "claims has {} entries; the limit is {CLAIMS_MAX}",
            entries.len()
        )));
    }

    let mut claims = BTreeMap::new();
    for entry in entries {
        // Wrap the name in a node, so that it gets the same checks as a value.
        let name_node = Node {
            at: entry.at,
            value: Value::Text(entry.name.clone()),
        };
        let name = name_node.exact_text("the name of a claim")?;
        let values = match &entry.node.value {
            Value::List(_) => entry
                .node
                .distinct_items("a claim", CLAIM_VALUES_MAX, |item| {
                    item.exact_text("the value of a claim")
                })?,
            Value::Null | Value::Text(_) | Value::Map(_) => {
                vec![entry.node.exact_text("the value of a claim")?]
            }
        };

        claims.insert(name, values.into_iter().collect());
    }

    Ok(claims)
}

fn parse_rate(node: &Node) -> Result<Rate, YamlError> {
    let fields = Fields::from_mapping(node, "a rate", &["per-second", "burst"])?;
    let positive_number = |node: &Node, what: &str| {
        let number = node.number(what, RATE_MAX)?;
        u32::try_from(number)
            .ok()
            .filter(|number| *number > 0)
            .ok_or_else(|| node.at.error(format!("{what} must be at least 1")))
    };

    let per_second = positive_number(fields.require("per-second")?, "per-second")?;
    let burst = fields
        .optional("burst", |node| positive_number(node, "burst"))?
        .unwrap_or(per_second);
    Ok(Rate { per_second, burst })
}
