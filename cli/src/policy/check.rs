//! `consigner policy check`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_client::QUICK_TIMEOUT;
use consigner_rules::PublicKey;
use consigner_rules::policy::Operation;
use consigner_wire::{CheckPolicy, PolicyChecked, path};

/// `consigner policy check`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// The caller's credential: cn:NAME, dns:NAME, uri:URI, fingerprint:SHA-256 of its certificate,
    /// token:ID, or jwt:CLAIM=VALUE (jwt:issuer=.., jwt:subject=..); may be repeated
    #[arg(long = "as", value_name = "IDENTITY", required = true, value_parser = parse_credential)]
    credentials: Vec<String>,
    /// The validator to check the operation for
    #[arg(long, value_name = "PUBKEY")]
    pubkey: Option<PublicKey>,
    /// A signing type (ATTESTATION), list-keys, or a verb (keymanager.delete, admin.policy-write)
    #[arg(long, value_name = "OPERATION", value_parser = parse_operation)]
    operation: Operation,
}

const EXAMPLES: &str = "Examples:
  consigner policy check --dir cluster --as cn:vc-1 --pubkey 0x93247f.. --operation ATTESTATION
  consigner policy check --dir cluster --as uri:spiffe://trust/vc --operation list-keys --json
  consigner policy check --dir cluster --as jwt:issuer=https://idp --as jwt:groups=ops \\
    --operation admin.policy-write
  consigner policy check --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --as token:0123456789abcdef --operation keymanager.list

Exit codes: 0 allowed, 1 denied (or not answered: see the message), 2 usage.";

fn parse_operation(text: &str) -> Result<Operation, String> {
    Operation::parse(text).ok_or_else(|| {
        let names: Vec<&str> = Operation::all().map(Operation::name).collect();
        format!("expected one of {}", names.join(", "))
    })
}

/// Checks only the kind of credential; the nodes check its value.
fn parse_credential(text: &str) -> Result<String, String> {
    const KINDS: [&str; 6] = ["cn", "dns", "uri", "fingerprint", "token", "jwt"];
    match text.split_once(':') {
        Some((kind, value)) if KINDS.contains(&kind) && !value.is_empty() => Ok(text.to_owned()),
        Some(_) | None => {
            Err("expected one of cn:NAME, dns:NAME, uri:URI, fingerprint:SHA-256, token:ID, jwt:CLAIM=VALUE".to_owned())
        }
    }
}

pub(super) async fn main(args: CheckArgs) -> CommandResult {
    let access = args.access;
    let key = args.pubkey.map(|key| key.to_string());
    let request = CheckPolicy {
        r#as: args.credentials,
        key,
        operation: args.operation.name().to_owned(),
    };

    let checked = access
        .client_for_display()?
        .post_within(path::POLICY_CHECK, &request, QUICK_TIMEOUT)
        .await?;

    if !access.print_if_json(&checked) {
        output::line(&describe_decision(&checked));
    }
    Ok(if checked.allowed {
        Exit::Done
    } else {
        Exit::Failed
    })
}

fn describe_decision(checked: &PolicyChecked) -> String {
    match checked {
        PolicyChecked {
            allowed: true,
            client: Some(client),
            role: Some(role),
            reason,
            ..
        } => {
            let caveat = reason
                .as_deref()
                .map(|caveat| format!(", {caveat}"))
                .unwrap_or_default();
            format!("allowed: client {client} has this permission through role {role}{caveat}")
        }
        PolicyChecked { allowed: true, .. } => "allowed".to_owned(),
        PolicyChecked {
            reason: Some(reason),
            ..
        } => format!("denied: {reason}"),
        PolicyChecked { .. } => "denied".to_owned(),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_decision_is_one_sentence() {
        let denied = PolicyChecked {
            allowed: false,
            reason: Some("no".to_owned()),
            ..PolicyChecked::default()
        };
        assert_eq!(describe_decision(&denied), "denied: no");

        let allowed = PolicyChecked {
            allowed: true,
            client: Some("vc".to_owned()),
            role: Some("r".to_owned()),
            rate: None,
            reason: None,
        };
        assert_eq!(
            describe_decision(&allowed),
            "allowed: client vc has this permission through role r"
        );
        assert!(
            parse_operation("attestation")
                .unwrap_err()
                .contains("ATTESTATION")
        );
    }

    #[test]
    fn an_unknown_credential_is_a_usage_error() {
        for text in [
            "cn:vc 1",
            "uri:spiffe://a/b",
            "fingerprint:AB:CD",
            "token:0123",
            "jwt:issuer=https://a",
        ] {
            assert_eq!(parse_credential(text).as_deref(), Ok(text));
        }

        for text in ["vc-1", "", "cn:", "CN:vc-1", "ip:127.0.0.1", ":x"] {
            assert!(
                parse_credential(text)
                    .unwrap_err()
                    .contains("expected one of cn:NAME"),
                "{text}"
            );
        }
    }
}
