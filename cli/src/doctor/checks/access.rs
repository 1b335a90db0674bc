//! Checks of access control and the audit log.

use super::listeners::allows_anybody;
use crate::doctor::report::CheckResult;
use consigner_net::tls::ClientAuth;
use consigner_node::config::{ApiConfig, Config, Diagnostics};
use consigner_rules::command::AuditAnchor;
use consigner_rules::policy::Policy;
use consigner_storage::audit::{AuditError, Expect, VerifyReport, verify};
use consigner_wire::TokenEntry;
use std::time::{SystemTime, UNIX_EPOCH};

/// Checks which clients may sign and administer while no policy is applied.
pub fn check_clients(api: &ApiConfig, policy_version: Option<u64>) -> CheckResult {
    CheckResult::combine([("api.clients", &api.clients), ("api.admins", &api.admins)].map(|(key, names)| match policy_version {
        _ if *names == [consigner_api::ClientPolicy::BY_POLICY] => {
            CheckResult::pass(format!("{key}: only the policy grants access"))
        }
        _ if *names != ["*"] => CheckResult::pass(format!("{key}: {} name(s)", names.len())),
        Some(version @ 1..) => {
            CheckResult::pass(format!("{key} is \"*\", but only the policy (version {version}) grants access"))
        }
        Some(0) => CheckResult::fail(
            format!("{key} is \"*\" and no policy is applied: any certificate that the CA issued \
                 gets all the rights that this setting grants"),
            format!("list the allowed common names in {key}, or run `consigner policy apply`"),
        ),
        None => CheckResult::fail(
            format!("{key} is \"*\": without a policy, any certificate that the CA issued gets all \
                 the rights that this setting grants"),
            format!("list the allowed common names in {key}; with --dir or --endpoint, doctor can \
                 check whether a policy is applied"),
        ),
    }))
}

/// Checks that a policy is applied; `version` is 0 if none is.
pub fn check_policy(version: u64) -> CheckResult {
    if version > 0 {
        return CheckResult::pass(format!(
            "version {version} is applied; what it does not grant is denied"
        ));
    }

    CheckResult::warn(
        "no policy is applied: every client of api.clients may sign everything for every key (if \
         api.clients is @policy, no client may sign)",
        "write an access policy and run `consigner policy apply policy.yaml`",
    )
}

/// Checks that no role may name just any fee recipient. `policy` is the applied document.
pub fn check_fee_recipients(policy: Option<&str>) -> CheckResult {
    // Pinning is optional, and a cluster that passed `--strict` before it existed must still pass.
    let warn = |problem: &str, fix| {
        CheckResult::warn(format!("{problem}{}", Diagnostics::NOT_STRICT), fix)
    };
    let fix = "add `fee-recipients: [ADDRESS]` to the role in the output of `consigner policy \
         show`, and apply it with `consigner policy apply`";
    let policy = match policy.map(Policy::parse) {
        Some(Ok(policy)) => policy,
        Some(Err(error)) => return CheckResult::skip(format!("policy: {error}")),
        None => {
            return warn(
                "without a policy, a client may direct builders' payments to any address",
                "apply a policy whose roles have `fee-recipients`",
            );
        }
    };

    let unpinned = policy
        .roles
        .iter()
        .filter(|(_, role)| role.may_name_any_fee_recipient());
    let warnings = unpinned.map(|(name, _)| {
        let problem = format!("role {name} may direct builders' payments to any address");
        warn(&problem, fix)
    });
    CheckResult::worst_of(warnings, "no role may name any address that it likes")
}

/// Reports tokens that never expire, and expired ones that were not removed.
pub fn check_tokens(tokens: &[TokenEntry], now: SystemTime) -> CheckResult {
    let now_ms = now
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis();
    let check_token = |token: &TokenEntry| match token.expires_ms {
        None => CheckResult::warn(
            format!("token {} ({}) never expires", token.id, token.name),
            "`consigner policy token create --role .. --expires ..`, then revoke the old one",
        ),
        Some(expires_ms) if u128::from(expires_ms) <= now_ms => CheckResult::warn(
            format!("token {} ({}) has expired", token.id, token.name),
            "`consigner policy token revoke`",
        ),
        Some(_) => CheckResult::pass(""),
    };

    let pass_reason = match tokens.len() {
        0 => "there is no token".to_owned(),
        count => format!("{count} token(s), each with an expiry"),
    };
    CheckResult::worst_of(tokens.iter().map(check_token), pass_reason)
}

/// Reports each missing protection of the key manager API.
pub fn check_key_manager(config: &Config) -> CheckResult {
    let Some(keymanager) = &config.keymanager else {
        return CheckResult::pass("off");
    };

    let listener = keymanager.listener.as_ref().unwrap_or(&config.api.listener);
    let is_open_to_all =
        !listener.listen.ip().is_loopback() && allows_anybody(&listener.ip_allowlist);
    let no_token = keymanager.token_file.is_none() && config.oauth.is_none();
    let needs_no_credential = no_token && listener.tls.client_auth == ClientAuth::Optional;

    let mut results = Vec::new();
    if keymanager.listener.is_none() {
        results.push(CheckResult::warn(
            "enabled on the API port",
            "set keymanager.listen to a separate listener, or disable the key manager API",
        ));
    }
    if is_open_to_all {
        results.push(CheckResult::warn(
            "reachable from any address",
            "set keymanager.ip-allowlist, or api.ip-allowlist if the key manager uses the API port",
        ));
    }
    if no_token {
        results.push(CheckResult::warn(
            "no token is required in addition to the certificate",
            "set keymanager.token-file to a file with a random 32-byte token",
        ));
    }
    if keymanager.rate.is_none() {
        results.push(CheckResult::warn(
            "no rate limit is set",
            "keymanager.rate.per-second",
        ));
    }
    if needs_no_credential {
        results.push(CheckResult::fail(
            "neither a certificate nor a token is required",
            "keymanager.tls.client-certificate",
        ));
    }
    if config.audit.is_none() {
        results.push(CheckResult::fail(
            "its calls are not recorded",
            "audit.enabled: true",
        ));
    }

    CheckResult::worst_of(
        results,
        "enabled on a separate, restricted listener that requires a certificate and a token",
    )
}

/// Checks the rate limits per identity, and the delays after wrong tokens.
pub fn check_limits(config: &Config, policy_version: Option<u64>) -> CheckResult {
    let rates = match (config.limits.per_identity, policy_version) {
        (Some(rate), _) => CheckResult::pass(format!(
            "each identity is limited to {} requests/s",
            rate.per_second
        )),
        (None, Some(1..)) => CheckResult::pass("rate limits are set by the policy"),
        (None, _) => CheckResult::warn(
            "there is no rate limit per identity",
            "set limits.identity.per-second, or the client's `rate` in the policy",
        ),
    };

    let tokens_can_be_guessed = config
        .listeners()
        .iter()
        .any(|listener| listener.tls.client_auth == ClientAuth::Optional);
    let back_off_result = match config.limits.failed_credentials {
        _ if !tokens_can_be_guessed => CheckResult::pass(
            "every listener requires a client certificate, so tokens cannot be brute-forced",
        ),
        Some(back_off) => CheckResult::pass(format!(
            "callers are delayed after {} wrong tokens",
            back_off.free
        )),
        None => CheckResult::fail(
            "tokens can be brute-forced: a listener accepts callers without a certificate, and \
             wrong tokens cause no back-off",
            "limits.failed-credentials.free: 10",
        ),
    };

    CheckResult::combine([rates, back_off_result])
}

/// Whether decisions are recorded.
pub fn check_audit_enabled(config: &Config) -> CheckResult {
    match config.audit {
        Some(_) => CheckResult::pass("decisions go into a hash chain with signed checkpoints"),
        None => CheckResult::fail("decisions are not recorded", "audit.enabled: true"),
    }
}

/// Verifies the whole audit log as `consigner audit verify` does, and compares it with the
/// cluster's `anchors` if those were fetched.
pub async fn check_audit_log(config: &Config, anchors: Option<Vec<AuditAnchor>>) -> CheckResult {
    let Some(audit) = config.audit.clone() else {
        return CheckResult::skip("no audit log is kept");
    };

    let has_anchors = anchors.is_some();
    let expect = Expect {
        anchors,
        // An ID of zero means that the configured value is missing or invalid.
        node: Some(config.node.id).filter(|id| *id != 0),
        cluster: Some(config.cluster_id.0).filter(|id| *id != [0; 16]),
        files_max: Some(audit.files_max),
        ..Expect::default()
    };

    match tokio::task::spawn_blocking(move || verify(&audit.dir, &expect, &mut |_, _| ())).await {
        Ok(verified) => audit_log_result(&verified, has_anchors),
        Err(error) => CheckResult::skip(format!("reading was interrupted: {error}")),
    }
}

/// Turns the result of verifying an audit log into a check result. `has_anchors` says whether the
/// log was compared with the cluster's anchors.
pub fn audit_log_result(
    verified: &Result<VerifyReport, AuditError>,
    has_anchors: bool,
) -> CheckResult {
    match verified {
        // A self-consistent chain proves nothing against an attacker who has the node's key.
        Ok(VerifyReport { lines, .. }) if !has_anchors => CheckResult::warn(
            format!("{lines} lines verified; not compared with the cluster's anchors"),
            "`consigner audit verify --config FILE --endpoint URL,URL`, with other nodes' URLs",
        ),
        Ok(VerifyReport { lines, anchor, .. }) => CheckResult::pass(match anchor {
            Some(sequence) => {
                format!("{lines} lines verified; the cluster has an anchor for line {sequence}")
            }
            None => format!("{lines} lines verified; the cluster has no anchor for this log yet"),
        }),
        Err(AuditError::Broken(failure)) => {
            let fix = "keep a copy of the audit log, find out who had write access to it, then run \
                 `consigner audit verify --from`";
            CheckResult::fail(failure.to_string(), fix)
        }
        Err(error) => CheckResult::skip(consigner_base::error::one_line(error)),
    }
}

#[cfg(test)]
mod tests;
