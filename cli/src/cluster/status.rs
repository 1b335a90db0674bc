//! `consigner cluster status`, once or with `--watch`.

mod may_stop;
mod tables;

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::progress::Busy;
use crate::{durations, output, overview, wrap};
use clap::Args;
use consigner_base::error::one_line;
use consigner_base::time;
use consigner_client::admin::{self, Endpoint};
use consigner_client::job::failed;
use consigner_client::{CallError, CheckedClient};
use consigner_operator_cluster::health::{
    POLL_INTERVAL, Status, fetch_overview, is_healthy, poll_until_healthy,
};
use consigner_wire::cluster_health::{ClusterHealth, MemberHealth, Readiness, failed_sealers};
use consigner_wire::{Finding, Level};
use std::io::IsTerminal as _;
use std::time::Duration;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Also show the details from the status page, and refresh every second until ctrl-c; with
    /// --json, print one line per refresh
    #[arg(long)]
    watch: bool,
    /// First wait up to this long (90s, 10m) until every member is ready and, with threshold keys,
    /// the cluster could sign without any one of its holders. Use it between the steps of a rolling
    /// restart
    #[arg(long, value_name = "TIME", value_parser = durations::parse_seconds, conflicts_with = "watch")]
    wait: Option<Duration>,
    /// Say only whether these hosts (or nodes, by name or id) may stop now, as for a reboot;
    /// comma-separated. With --wait, wait until they may
    #[arg(
        long,
        value_name = "HOST",
        value_delimiter = ',',
        conflicts_with = "watch"
    )]
    may_stop: Vec<String>,
    /// Show all columns and do not wrap lines. This is the default when the output is not a terminal
    #[arg(long)]
    wide: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster status --dir cluster
  consigner cluster status --dir cluster --watch
  consigner cluster status --dir cluster --wide
  consigner cluster status --dir cluster --may-stop 10.0.0.2 --wait 10min
  consigner cluster status --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem --json

The first line is the verdict of the status page. A terminal gets one table, within 100 columns;
a pipe or --wide gets three.
LAG is the number of entries that a node has not applied yet; BOOT is how often it has started
with its data directory; ARCHIVE is the backlog that has not been archived yet. SEALERS says
whether every data key can be decrypted; CERTIFICATE is the certificate that expires first. WRITE
is the disk's write latency; ROUND TRIPS is the latency to each peer; TIMEOUTS is each peer's
timeout for an append or a vote; LEASE is raft.lease. Below the tables are the reasons why a node
is not ready, and warnings about links and disks.
Exit codes: 0 every member is ready (or --watch was ended), 1 no answer, 2 usage, 3 some member
is not ready, a floor or a hold needs you, threshold keys have no holder to spare or the hosts
disagree about them, the endpoints belong to different clusters, or another cluster with the same keys
runs. With --may-stop: 0 yes, 3 no.";

/// The pause after a refused request. It is long because every refusal adds a record to the node's
/// audit log.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// Moves the cursor home and clears the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[2J";

/// The longest line of the compact layout.
const COMPACT_WIDTH: usize = 100;

/// How the status is laid out as text.
#[derive(Clone, Copy)]
enum Layout {
    /// For people: the main columns, and no long line.
    Compact,
    /// Every column, and one line for each fact. Scripts rely on it.
    Wide,
}

impl Layout {
    fn of(args: &StatusArgs) -> Self {
        if args.wide || args.access.json || !std::io::stdout().is_terminal() {
            Self::Wide
        } else {
            Self::Compact
        }
    }

    /// Breaks the long lines of a text that will be printed after `prefix`.
    fn fit(self, prefix: &str, text: String) -> String {
        match self {
            Self::Compact => wrap::text(&text, COMPACT_WIDTH - prefix.len()),
            Self::Wide => text,
        }
    }
}

pub(super) async fn main(args: &StatusArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    if args.watch {
        return watch(args, &client).await;
    }

    if !args.may_stop.is_empty() {
        return Busy::at("waiting for the nodes")
            .wait(may_stop::main(args, &client))
            .await;
    }

    let layout = Layout::of(args);
    let status = poll_until_healthy(&client, !args.access.json, args.wait.unwrap_or_default());
    let status = Busy::at("waiting for the nodes")
        .wait(status)
        .await
        .map_err(|error| failed(layout.fit(output::STDERR_PREFIX, one_line(&error))))?;
    if !args.access.print_if_json(&status) {
        output::line(&render_once(
            &status,
            layout,
            time::now_secs().cast_signed(),
        ));
    }

    Ok(if is_healthy(&status) {
        Exit::Done
    } else {
        Exit::Partly
    })
}

/// Refreshes the status until ctrl-c. A failed request is displayed and does not end the loop.
async fn watch(args: &StatusArgs, client: &CheckedClient) -> CommandResult {
    let is_terminal = std::io::stdout().is_terminal();
    let refresh = async {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let result = fetch_overview(client).await;
            output::line(&render_frame(
                &result,
                Layout::of(args),
                args.access.json,
                is_terminal,
            ));
            if matches!(&result, Err(error) if !error.is_transient()) {
                tick.reset_after(REFUSED_PAUSE);
            }
        }
    };

    tokio::select! {
        () = refresh => {}
        signal = tokio::signal::ctrl_c() => signal?,
    }
    Ok(Exit::Done)
}

/// A line of its own, because scripts count the columns of the tables.
fn describe_hosts(status: &Status) -> String {
    let hosts = status.hosts().into_iter();
    let hosts: Vec<_> = hosts
        .map(|(id, [_, host])| format!("node {id} on {host}"))
        .collect();
    overview::join_escaped(&[format!("hosts: {}", hosts.join(", "))])
}

/// The status as the step of another command shows it. For a healthy cluster, the verdict is enough.
pub(crate) fn render_for_stderr(status: &Status) -> String {
    let layout = if std::io::stderr().is_terminal() {
        Layout::Compact
    } else {
        Layout::Wide
    };
    match &status.overview {
        Some(overview) if is_healthy(status) => layout.fit("", overview::render_verdict(overview)),
        Some(_) | None => render_once(status, layout, time::now_secs().cast_signed()),
    }
}

fn render_once(status: &Status, layout: Layout, now: i64) -> String {
    let mut parts: Vec<_> = status
        .overview
        .as_ref()
        .map(overview::render_verdict)
        .into_iter()
        .collect();
    parts.push(render_tables(status, layout, now));
    parts.extend(status.overview.as_ref().and_then(overview::render_tags));
    layout.fit("", parts.join("\n\n"))
}

fn render_frame(
    result: &Result<Status, CallError>,
    layout: Layout,
    json: bool,
    is_terminal: bool,
) -> String {
    let text = match result {
        Ok(status) if json => serde_json::to_string(status).unwrap_or_default(),
        Ok(status) => render_watch(status, layout, time::now_secs().cast_signed()),
        Err(error) if json => serde_json::json!({"error": one_line(error)}).to_string(),
        Err(error) => overview::join_escaped(&[format!(
            "{}: {}",
            time::format_ms(time::now_ms()),
            one_line(error)
        )]),
    };

    if is_terminal && !json {
        format!("{CLEAR}{}", layout.fit("", text))
    } else {
        text
    }
}

/// Renders the verdict, the tables and the remaining facts. The last line repeats the verdict, in
/// case the terminal is too short to show the top.
fn render_watch(status: &Status, layout: Layout, now: i64) -> String {
    let tables = overview::join_escaped(
        &render_tables(status, layout, now)
            .lines()
            .collect::<Vec<_>>(),
    );
    let origin = format!(
        "{} from node {}",
        time::format_secs(now),
        status.cluster.node
    );

    match &status.overview {
        Some(facts) => {
            let last_line =
                overview::join_escaped(&[format!("{origin}: {}", facts.verdict.headline)]);
            format!(
                "{}\n\n{tables}\n\n{}\n{last_line}\n",
                overview::render_verdict(facts),
                overview::render_facts(facts)
            )
        }
        None => format!("{tables}\n{origin}\n"),
    }
}

/// The members, and below them whatever is too long for a table.
fn render_tables(status: &Status, layout: Layout, now: i64) -> String {
    let health = ClusterHealth::of(&status.cluster);
    let members = &health.members;
    let mut parts = vec![match layout {
        Layout::Compact => tables::compact(&health, COMPACT_WIDTH) + "\n",
        Layout::Wide => tables::wide(&health, now),
    }];

    parts.extend(members.iter().flat_map(problem_lines));
    parts.extend(warning_lines(&health));
    // The verdict of a node that is not upgraded yet lacks this.
    let in_verdict = status
        .overview
        .iter()
        .flat_map(|overview| &overview.findings);
    let pending = health.pending_rules_finding();
    let pending =
        pending.filter(|finding| in_verdict.clone().all(|shown| shown.what != finding.what));
    parts.extend(pending.map(|finding| {
        format!(
            "notice: {}. {}. {}",
            finding.what, finding.why, finding.cure
        )
    }));
    if status.overview.is_none() {
        let findings = health
            .holder_findings()
            .iter()
            .chain(&status.holder_findings);
        parts.extend(findings.map(|finding| {
            format!(
                "{}: {}. {}",
                finding.level.name(),
                finding.what,
                finding.cure
            )
        }));
    }
    for member in members {
        if let Readiness::Unreachable(error) = member.readiness {
            parts.push(format!("node {}: {error}", member.id));
        }
    }
    parts.push(describe_hosts(status));
    parts.extend(cluster_id_lines(&status.endpoints));

    parts.join("\n")
}

/// One line with the cluster's IDs, for use in health checks. If the endpoints belong to different
/// clusters, returns a warning and each endpoint's IDs instead.
fn cluster_id_lines(endpoints: &[Endpoint]) -> Vec<String> {
    if admin::are_one_cluster(endpoints) {
        return endpoints
            .iter()
            .max_by_key(|endpoint| endpoint.instance.is_some())
            .and_then(Endpoint::ids)
            .into_iter()
            .collect();
    }

    let lines = endpoints
        .iter()
        .filter_map(|endpoint| Some(format!("  {}: {}", endpoint.url, endpoint.ids()?)));
    let warning =
        "THE ENDPOINTS BELONG TO DIFFERENT CLUSTERS, each of which may sign: stop all but one"
            .to_owned();
    std::iter::once(warning).chain(lines).collect()
}

/// Why a member is not ready or its sealers fail; these texts are too long for a table cell.
fn problem_lines(member: &MemberHealth<'_>) -> Vec<String> {
    let id = member.id;
    let mut lines = Vec::new();

    if let Readiness::NotReady(reason) = member.readiness {
        lines.push(format!("node {id} is not ready: {reason}"));
    }
    for (kind, error) in member.report.into_iter().flat_map(failed_sealers) {
        lines.push(format!("node {id}: {kind}: {error}"));
    }

    lines
}

fn warning_lines(health: &ClusterHealth<'_>) -> Vec<String> {
    let mut lines: Vec<_> = health
        .floor_alert
        .map(|alert| format!("critical: {alert}"))
        .into_iter()
        .collect();
    let findings = (health.other_signer_finding().into_iter())
        .chain(health.hold_findings())
        .chain(health.beacon_findings());
    for Finding {
        level, what, why, ..
    } in findings
    {
        let level = if level == Level::Critical {
            "critical"
        } else {
            "warning"
        };
        lines.push(overview::join_escaped(&[format!("{level}: {what}. {why}")]));
    }

    for node in health.reports() {
        for warning in &node.description.warnings {
            lines.push(format!("warning: node {}: {warning}", node.id));
        }
    }

    for node in health.reports() {
        let id = node.id;
        let closed_keys = node.description.keys_waiting;
        let total_keys = node.keys;
        if closed_keys > 0 {
            lines.push(format!(
                "warning: node {id}: {closed_keys} of {total_keys} keys are not decrypted; requests for them \
                 get a 503"
            ));
        }
    }

    if let Some(mismatch) = &health.master_key_mismatch {
        lines.push(format!(
            "warning: {mismatch}; configure the same keys.sealer on all nodes"
        ));
    }

    if health.versions.len() > 1 {
        let versions = health
            .versions
            .iter()
            .copied()
            .collect::<Vec<_>>()
            .join(", ");
        lines.push(format!(
            "warning: the versions differ ({versions}): finish the upgrade"
        ));
    }

    if health.leases_differ {
        lines.push("warning: the leases differ: give all nodes the same raft.lease".to_owned());
    }

    lines
}

#[cfg(test)]
mod tests;
