//! `consigner cluster init`.

use super::notices::notify;
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::{durations, output};
use clap::Args;
use consigner_node::config::profile::{self, Profile};
use consigner_operator_cluster::form::{FormRequest, Formed, form};
use consigner_operator_cluster::policy::FirstPolicy;
use consigner_wire::InitMember;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct InitArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// A member: ID,NAME,PEER-HOST:PORT[,API-URL]; once per node [default: `members` of the
    /// profile]
    #[arg(long = "member", value_name = "MEMBER", value_parser = profile::member)]
    members: Vec<InitMember>,
    /// Retry for up to this long (90s, 10m) until all endpoints and members answer; also succeed if
    /// they already form a cluster
    #[arg(long, value_name = "TIME", value_parser = durations::parse_seconds)]
    wait: Option<Duration>,
    /// The policy to start with; a cluster that has a policy or keys is left as it is [default:
    /// `policy` of the profile]
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Start without a policy: the clients may then sign everything, exits and deposits included
    #[arg(long, conflicts_with = "policy")]
    no_policy: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster init --profile cluster/admin/profile.yaml --wait 2m
  consigner cluster init --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --policy policy.yaml \\
    --member 1,node1,node1:9001,https://node1:9000 \\
    --member 2,node2,node2:9001,https://node2:9000 \\
    --member 3,node3,node3:9001,https://node3:9000

No cluster is formed if any endpoint or member already belongs to one.";

pub(super) async fn main(args: &InitArgs) -> CommandResult {
    let listed = args.access.initial_members()?;
    let request = FormRequest {
        all_must_answer: !listed.is_empty(),
        members: if args.members.is_empty() {
            listed
        } else {
            args.members.clone()
        },
        policy: policy_file(args)?.map(FirstPolicy::read).transpose()?,
        may_lack_policy: may_lack_policy(args)?,
        wait: args.wait,
    };
    let formed = form(&args.access.admin_client()?, &request, &notify).await?;
    if let Some(dir) = args.access.init_directory() {
        consigner_directory::note_formed(&dir, &formed.cluster.cluster_id);
    }

    if !args.access.print_if_json(&formed.cluster) {
        output::line(&describe(&formed));
    }
    Ok(Exit::Done)
}

pub(crate) fn describe(Formed { cluster, is_new }: &Formed) -> String {
    let state = if *is_new {
        "is initialised"
    } else {
        "was initialised before"
    };
    format!(
        "cluster {} of {} members {state}",
        cluster.cluster_id,
        cluster.members.len()
    )
}

fn policy_file(args: &InitArgs) -> CommandResult<Option<PathBuf>> {
    if args.no_policy {
        return Ok(None);
    }

    let named = args.policy.clone().or(args.access.initial_policy_file()?);
    Ok(named.or_else(|| policy_written_with(args.access.cert.as_deref()?)))
}

/// The policy of the profile that `init` or `config from-web3signer` has written for this
/// certificate, so that naming the profile's files by flags forms the same cluster.
fn policy_written_with(certificate: &Path) -> Option<PathBuf> {
    let certificate = certificate.canonicalize().ok()?;
    certificate.ancestors().skip(1).take(2).find_map(|dir| {
        let file = dir.join("profile.yaml");
        let profile = Profile::default().complete(Some(&file), false, &|_| None);
        let Profile { cert, policy, .. } = profile.ok()?;
        policy.filter(|_| {
            cert.and_then(|file| file.canonicalize().ok()).as_ref() == Some(&certificate)
        })
    })
}

/// Whether the operator has ordered a cluster without a policy, now or when its files were written.
fn may_lack_policy(args: &InitArgs) -> CommandResult<bool> {
    if args.no_policy || args.access.dev_deployment()?.is_some() {
        return Ok(true);
    }

    let dir = args.access.init_directory();
    Ok(dir.is_some_and(|dir| consigner_directory::has_declined_policy(&dir)))
}
