//! `consigner doctor`: arguments, output and exit code.

use crate::access::AccessArgs;
use crate::doctor::host::Host;
use crate::doctor::report::DoctorReport;
use crate::enclave::EnclaveArgs;
use crate::exit::{CommandResult, Exit};
use crate::{doctor, output, overview};
use clap::Args;
use consigner_client::admin;
use consigner_client::job::usage;
use consigner_node::user::User;
use consigner_operator_keys::trust::Trust;
use std::io::IsTerminal as _;
use std::path::PathBuf;

/// `consigner doctor`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {
    /// A node's configuration file, examined on the machine that it runs on
    #[arg(long, value_name = "FILE", conflicts_with_all = ["endpoint", "profile", "dir"])]
    config: Option<PathBuf>,
    /// The node's user: name, UID or UID:GID [default: you; for root, the user that runs the node
    /// or owns its data]
    #[arg(long, value_name = "USER", value_parser = User::parse, requires = "config")]
    user: Option<User>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    enclave: EnclaveArgs,
    /// WARN counts as FAIL, unless it says that it is accepted
    #[arg(long)]
    strict: bool,
    /// Also print the checks that passed or were skipped
    #[arg(long)]
    all: bool,
}

const EXAMPLES: &str = "Examples:
  consigner doctor --config /etc/consigner/consigner.yaml
  consigner doctor --dir cluster
  consigner doctor --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem --key admin-key.pem
  consigner doctor --profile mainnet --pcr0 \"$PCR0\"
  consigner doctor --config consigner.yaml --json --strict

For a running cluster, the first line is the verdict of the status page. Each check is PASS, WARN, FAIL or SKIP (not
checked, with the reason); only WARN and FAIL are printed without --all or --json. Nothing is changed.
Exit codes: 0 no FAIL (with --strict: and no WARN that counts), 1 otherwise, 2 usage.";

/// Runs the command.
pub async fn main(args: DoctorArgs) -> CommandResult {
    let report = examine(&args).await?;
    if !args.access.print_if_json(&report) {
        if let Some(verdict) = fetch_verdict(&args).await {
            output::line(&format!("{verdict}\n"));
        }
        output::line(&doctor::render::render_report(
            &report,
            args.all,
            std::io::stdout().is_terminal(),
        ));
    }

    Ok(if report.passes(args.strict) {
        Exit::Done
    } else {
        Exit::Failed
    })
}

/// The status page's summary of whether the cluster is signing. `None` if a configuration is
/// examined or the cluster does not answer; the findings then say why.
async fn fetch_verdict(args: &DoctorArgs) -> Option<String> {
    if args.config.is_some() {
        return None;
    }

    let client = args.access.client_for_display().ok()?;
    let endpoints = admin::endpoints(&client).await;
    let (_, facts) = admin::overview(&client, &endpoints).await.ok()?;
    Some(overview::render_verdict(&facts))
}

async fn examine(args: &DoctorArgs) -> CommandResult<DoctorReport> {
    let host = Host::local();
    if let Some(file) = &args.config {
        let variables: Vec<(String, String)> = consigner_node::config::environment().collect();
        return doctor::examine_configuration(
            file,
            &variables,
            args.user.clone(),
            &args.enclave.measurements_from_flags(),
            &host,
        )
        .await
        .map_err(usage);
    }

    if !args.access.specifies_cluster() {
        return Err(usage(
            "nothing to examine: use --config FILE, --dir DIR, --profile, or --endpoint with \
             --ca, --cert and --key",
        ));
    }

    let client = args.access.client_for_display()?;
    let expected = args.enclave.measurements(&args.access)?;
    match args.access.dir.as_ref().zip(args.access.dev_deployment()?) {
        Some((dir, deployment)) => {
            doctor::examine_dev_cluster(dir, &deployment, &client, &expected, &host).await
        }
        None => Ok(doctor::examine_endpoints(&client, &Trust::new(&expected)?).await),
    }
}
