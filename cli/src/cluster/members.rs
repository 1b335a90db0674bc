//! `consigner cluster add|replace|move|promote|remove|transfer-leader`.

use super::notices::notify;
use crate::access::AccessArgs;
use crate::durations::parse_seconds;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_node::config::values;
use consigner_operator_cluster::members::{self, Change, Terms};
use consigner_wire::{
    MemberIds, MembershipChange, MoveMember, NewMember, PromoteMembers, ReplaceMember,
};
use std::time::Duration;

/// Flags about the node that joins.
#[derive(Debug, Args)]
struct NewNode {
    /// The URL at which clients reach the node [default: as the node advertises itself]
    #[arg(
        long,
        value_name = "URL",
        default_value = "",
        hide_default_value = true
    )]
    api_url: String,
    /// How long the node may take to catch up before it is removed again
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_seconds)]
    catch_up: Duration,
    /// Retry this long (90s, 10m) while the node is still starting, or the cluster is unavailable
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
struct NeededHolderArgs {
    /// For threshold keys: go on even if too few holders remain to sign. The affected keys sign
    /// nothing until `keys repair` has run
    #[arg(long)]
    allow_too_few_holders: bool,
}

#[derive(Debug, Args)]
#[command(after_help = ADD_EXAMPLES)]
pub(super) struct AddArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Id of the new node; it must never have been used
    #[arg(long, value_name = "ID")]
    id: u64,
    /// Where the other nodes reach it
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    peer_addr: String,
    #[command(flatten)]
    new: NewNode,
    /// Keep the node as a learner, which replicates the log but does not vote
    #[arg(long)]
    no_promote: bool,
}

const ADD_EXAMPLES: &str = "Examples:
  consigner cluster join-token --dir cluster --id 4 --to cluster/node4/join-token
Start the new node with an empty data directory, a member certificate, the cluster's cluster.id, and that file as its
cluster.join-token-file. Then:
  consigner cluster add --dir cluster --id 4 --peer-addr 10.0.0.4:9001 --api-url https://10.0.0.4:9000
  consigner cluster add --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --id 4 --peer-addr node4:9001 --no-promote

Exit codes: 0 done, 1 failed or refused (the reason says what to do), 2 usage.";

#[derive(Debug, Args)]
#[command(after_help = REPLACE_EXAMPLES)]
pub(super) struct ReplaceArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Id of the old node; it may be dead
    #[arg(long, value_name = "OLD")]
    id: u64,
    /// Id of the new node; it must never have been used
    #[arg(long, value_name = "NEW")]
    with: u64,
    /// Where the other nodes reach it [default: the old node's address]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    peer_addr: Option<String>,
    #[command(flatten)]
    new: NewNode,
    #[command(flatten)]
    holder: NeededHolderArgs,
}

const REPLACE_EXAMPLES: &str = "Examples:
  consigner cluster join-token --dir cluster --id 4 --to cluster/node4/join-token
  consigner cluster replace --dir cluster --id 2 --with 4 --peer-addr 10.0.0.4:9001
The same machine with a new disk keeps its addresses, name and certificate:
  consigner cluster replace --dir cluster --id 2 --with 4

The new node needs an empty data directory, a new node.id and a join token, as for `cluster add`.
Exit codes: 0 done, 1 failed or refused (the reason says what to do), 2 usage.";

#[derive(Debug, Args)]
#[command(after_help = PROMOTE_EXAMPLES)]
pub(super) struct PromoteArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Id of the learner; several are promoted in one step
    #[arg(long, value_name = "ID", required = true, value_delimiter = ',')]
    id: Vec<u64>,
    /// How long the node may take to catch up
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_seconds)]
    catch_up: Duration,
}

const PROMOTE_EXAMPLES: &str = "Examples:
  consigner cluster promote --dir cluster --id 4
To grow from one node to three without ever having two voters, which tolerate no failure:
  consigner cluster add --dir cluster --id 2 --peer-addr node2:9001 --no-promote
  consigner cluster add --dir cluster --id 3 --peer-addr node3:9001 --no-promote
  consigner cluster promote --dir cluster --id 2,3

Exit codes: 0 done, 1 failed or refused (the reason says what to do), 2 usage.";

#[derive(Debug, Args)]
#[command(after_help = MOVE_EXAMPLES)]
pub(super) struct MoveArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Id of the member
    #[arg(long, value_name = "ID")]
    id: u64,
    /// Its new peer address
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    peer_addr: String,
}

const MOVE_EXAMPLES: &str = "Examples:
  consigner cluster move --dir cluster --id 2 --peer-addr node2:9001

After a change of address, this command is needed only if all members have moved at once. In that
case, give one of them the new addresses of the others. After a change of name (node.name and
certificate), it is always needed.
Exit codes: 0 done, 1 failed or refused (the reason says what to do), 2 usage.";

#[derive(Debug, Args)]
#[command(after_help = REMOVE_EXAMPLES)]
pub(super) struct RemoveArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Id of the node; it may be dead, and it may be the leader
    #[arg(long, value_name = "ID")]
    id: u64,
    #[command(flatten)]
    holder: NeededHolderArgs,
}

const REMOVE_EXAMPLES: &str = "Examples:
  consigner cluster remove --dir cluster --id 5

Refused when the remaining voters would have no quorum. The id is never used again; stop the node afterwards.
Exit codes: 0 done, 1 failed or refused (the reason says what to do), 2 usage.";

#[derive(Debug, Args)]
#[command(after_help = TRANSFER_EXAMPLES)]
pub(super) struct TransferArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// The new leader [default: the voter with the most up-to-date log]
    #[arg(long, value_name = "ID")]
    to: Option<u64>,
}

const TRANSFER_EXAMPLES: &str = "Examples:
  consigner cluster transfer-leader --dir cluster
  consigner cluster transfer-leader --dir cluster --to 3

Exit codes: 0 done, 1 failed or refused (the reason says what to do), 2 usage.";

fn parse_host_port(text: &str) -> Result<String, String> {
    values::host_port(text).ok_or_else(|| "not HOST:PORT".to_owned())
}

impl NewNode {
    fn to_new_member(&self, id: u64, peer_addr: Option<String>, promote: bool) -> NewMember {
        NewMember {
            id,
            peer_addr,
            api_url: self.api_url.clone(),
            promote,
            catch_up_s: self.catch_up.as_secs(),
        }
    }
}

pub(super) async fn add(args: &AddArgs) -> CommandResult {
    let new = args
        .new
        .to_new_member(args.id, Some(args.peer_addr.clone()), !args.no_promote);
    let terms = Terms {
        wait: args.new.wait.unwrap_or_default(),
        ..Terms::default()
    };
    run(&args.access, &Change::Add(new), terms).await
}

pub(super) async fn replace(args: &ReplaceArgs) -> CommandResult {
    let with = args
        .new
        .to_new_member(args.with, args.peer_addr.clone(), true);
    let terms = Terms {
        wait: args.new.wait.unwrap_or_default(),
        allow_too_few_holders: args.holder.allow_too_few_holders,
    };
    run(
        &args.access,
        &Change::Replace(ReplaceMember { id: args.id, with }),
        terms,
    )
    .await
}

pub(super) async fn promote(args: &PromoteArgs) -> CommandResult {
    run(
        &args.access,
        &Change::promotion(&args.id, args.catch_up),
        Terms::default(),
    )
    .await
}

pub(super) async fn move_to(args: &MoveArgs) -> CommandResult {
    let request = MoveMember {
        id: args.id,
        peer_addr: args.peer_addr.clone(),
    };
    run(&args.access, &Change::Move(request), Terms::default()).await
}

pub(super) async fn remove(args: &RemoveArgs) -> CommandResult {
    let terms = Terms {
        allow_too_few_holders: args.holder.allow_too_few_holders,
        ..Terms::default()
    };
    run(&args.access, &Change::Remove(args.id), terms).await
}

pub(super) async fn transfer_leader(args: &TransferArgs) -> CommandResult {
    run(
        &args.access,
        &Change::TransferLeader(args.to),
        Terms::default(),
    )
    .await
}

async fn run(access: &AccessArgs, change: &Change, terms: Terms) -> CommandResult {
    let membership = members::change(&access.admin_client()?, change, terms, &notify).await?;
    if !access.print_if_json(&membership) {
        output::line(&describe(change, &membership));
    }
    Ok(Exit::Done)
}

/// What was changed, the new membership, and a line for each of the leader's warnings.
pub(crate) fn describe(change: &Change, membership: &MembershipChange) -> String {
    let summary = match change {
        Change::Add(NewMember {
            id, promote: false, ..
        }) => format!("node {id} is a learner"),
        Change::Add(NewMember { id, .. })
        | Change::Promote(PromoteMembers {
            id: MemberIds::One(id),
            ..
        }) => {
            format!("node {id} votes")
        }
        Change::Promote(PromoteMembers {
            id: MemberIds::Many(ids),
            ..
        }) => {
            format!(
                "nodes {} vote",
                join_ids(&ids.iter().copied().collect::<Vec<_>>())
            )
        }
        Change::Replace(ReplaceMember { id, with }) => {
            format!("node {} is now a voter, node {id} was removed", with.id)
        }
        Change::Move(MoveMember { id, peer_addr }) => {
            format!("node {id} now has the peer address {peer_addr}")
        }
        Change::Remove(id) => format!("node {id} was removed; its id cannot be reused"),
        Change::TransferLeader(_) => "leadership moved".to_owned(),
    };

    let mut lines = vec![format!("{summary}: {}", describe_membership(membership))];
    lines.extend(
        membership
            .warnings
            .iter()
            .map(|warning| format!("warning: {warning}")),
    );
    lines.join("\n")
}

fn describe_membership(membership: &MembershipChange) -> String {
    let learners = if membership.learners.is_empty() {
        String::new()
    } else {
        format!("; learners {}", join_ids(&membership.learners))
    };
    let leader = if membership.leader == 0 {
        "no leader yet".to_owned()
    } else {
        format!("node {} leads", membership.leader)
    };

    format!(
        "voters {}{learners}; {leader}",
        join_ids(&membership.voters)
    )
}

fn join_ids(nodes: &[u64]) -> String {
    nodes
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_membership_is_described_in_one_line() {
        let mut membership = MembershipChange {
            voters: vec![1, 2, 3],
            learners: vec![],
            leader: 2,
            warnings: vec![],
        };
        assert_eq!(
            describe_membership(&membership),
            "voters 1, 2, 3; node 2 leads"
        );
        membership.learners.push(4);
        assert_eq!(
            describe_membership(&membership),
            "voters 1, 2, 3; learners 4; node 2 leads"
        );
        membership.leader = 0;
        assert!(describe_membership(&membership).ends_with("; no leader yet"));
    }
}
