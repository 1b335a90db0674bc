//! `consigner cluster init`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_api::client::admin;
use consigner_api::wire::InitMember;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct InitArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// A member: ID,NAME,PEER-HOST:PORT[,API-URL]; once per node
    #[arg(long = "member", value_name = "MEMBER", required = true, value_parser = member)]
    members: Vec<InitMember>,
}

const EXAMPLES: &str = "Examples:
  consigner cluster init --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --member 1,node1,node1:9001,https://node1:9000 \\
    --member 2,node2,node2:9001,https://node2:9000 \\
    --member 3,node3,node3:9001,https://node3:9000";

fn member(text: &str) -> Result<InitMember, String> {
    let mut parts = text.split(',').map(str::trim);
    let mut part = |what: &str| parts.next().filter(|part| !part.is_empty()).ok_or(format!("{what} is missing"));
    let id = part("ID")?.parse().map_err(|_| "ID must be a whole number".to_owned())?;
    let name = part("NAME")?.to_owned();
    let peer_addr = part("PEER-HOST:PORT")?.to_owned();
    let api_url = parts.next().unwrap_or_default().to_owned();
    if parts.next().is_some() {
        return Err("more than four parts".to_owned());
    }
    Ok(InitMember { id, name, peer_addr, api_url })
}

pub(super) async fn main(args: &InitArgs) -> CommandResult {
    let cluster = admin::initialise(&args.access.admin()?, &args.members).await?;
    if !args.access.printed_json(&cluster) {
        output::line(&format!("cluster {} of {} members is initialised", cluster.cluster_id, cluster.members.len()));
    }
    Ok(Exit::Done)
}
