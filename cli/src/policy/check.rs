//! `consigner policy check`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use consigner_api::wire::{CheckPolicy, PolicyChecked, path};
use consigner_client::QUICK_TIMEOUT;
use consigner_rules::PublicKey;
use consigner_rules::policy::Operation;
use std::path::PathBuf;

/// `consigner policy check`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckArgs {
    /// URL of a node; comma-separated, tried in this order
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    endpoint: Vec<String>,
    /// CA certificates that issued the nodes' certificates, PEM
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The operator's certificate, PEM
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// YAML file with endpoint, ca, cert and key, as for every other command; the CONSIGNER_*
    /// variables also apply
    #[arg(long, value_name = "FILE|NAME")]
    profile: Option<PathBuf>,
    /// Directory of `consigner init` or `consigner dev`, instead of --endpoint, --ca, --cert and
    /// the operator's --key
    #[arg(long, value_name = "DIR", conflicts_with_all = ["endpoint", "ca", "cert"])]
    dir: Option<PathBuf>,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
    /// The caller's credential: cn:NAME, dns:NAME, uri:URI, fingerprint:SHA-256 of its certificate,
    /// token:ID, or jwt:CLAIM=VALUE (jwt:issuer=.., jwt:subject=..); may be repeated
    #[arg(long = "as", value_name = "IDENTITY", required = true, value_parser = parse_credential)]
    credentials: Vec<String>,
    /// The validator to check the operation for
    #[arg(long, value_name = "PUBKEY")]
    pubkey: Option<PublicKey>,
    /// The operator's private key, PEM. A public key given here is treated as --pubkey
    #[arg(long, value_name = "FILE")]
    key: Vec<String>,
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
    let (access, public_key) = args.split_key_flag().map_err(usage)?;
    let key = public_key.map(|key| key.to_string());
    let request = CheckPolicy {
        r#as: args.credentials,
        key,
        operation: args.operation.name().to_owned(),
    };

    let checked = access
        .admin_client()?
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

impl CheckArgs {
    /// Splits `--key` into the operator's key file and the validator's public key.
    fn split_key_flag(&self) -> Result<(AccessArgs, Option<PublicKey>), &'static str> {
        let public_key = |text: &String| text.parse::<PublicKey>().ok();
        let (validators, files): (Vec<_>, Vec<_>) =
            self.key.iter().partition(|text| public_key(text).is_some());

        if validators.len() + usize::from(self.pubkey.is_some()) > 1 || files.len() > 1 {
            return Err("specify at most one validator (--pubkey) and one private key (--key)");
        }
        if files.iter().any(|file| {
            self.dir.is_some() || (file.starts_with("0x") && !PathBuf::from(file).exists())
        }) {
            return Err("--key: not a public key (0x and 96 hexadecimal digits)");
        }

        let access = AccessArgs {
            endpoint: self.endpoint.clone(),
            ca: self.ca.clone(),
            cert: self.cert.clone(),
            key: files.first().map(PathBuf::from),
            profile: self.profile.clone(),
            dir: self.dir.clone(),
            json: self.json,
        };
        Ok((
            access,
            self.pubkey.or_else(|| public_key(validators.first()?)),
        ))
    }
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
    use clap::{Command, FromArgMatches as _};

    fn parsed(line: &str) -> CheckArgs {
        let command = CheckArgs::augment_args(Command::new("check").no_binary_name(true));
        CheckArgs::from_arg_matches(
            &command
                .try_get_matches_from(line.split_whitespace())
                .unwrap(),
        )
        .unwrap()
    }

    #[test]
    fn a_public_key_and_a_private_key_file_share_a_flag() {
        let validator = PublicKey([7; 48]);
        let rest = "--as cn:a --operation ATTESTATION";

        let (access, key) = parsed(&format!("--dir d --key {validator} {rest}"))
            .split_key_flag()
            .unwrap();
        assert_eq!((access.key, key), (None, Some(validator)));

        let line =
            format!("--endpoint https://a:1 --ca c --cert d --key k.pem --key {validator} {rest}");
        let (access, key) = parsed(&line).split_key_flag().unwrap();
        assert_eq!((access.key, key), (Some("k.pem".into()), Some(validator)));

        assert!(
            parsed(&format!("--dir d --key 0x1234 {rest}"))
                .split_key_flag()
                .is_err()
        );
        assert!(
            parsed(&format!(
                "--dir d --key {validator} --key {validator} {rest}"
            ))
            .split_key_flag()
            .is_err()
        );
        assert_eq!(
            parsed(&format!("--dir d {rest}"))
                .split_key_flag()
                .unwrap()
                .1,
            None
        );
    }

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
