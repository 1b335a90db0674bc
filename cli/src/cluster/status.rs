//! `consigner cluster status`, once or with `--watch`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output::{self, cell};
use crate::{durations, overview};
use clap::Args;
use consigner_api::client::admin::{self, Endpoint};
use consigner_api::client::{CallError, ClusterClient};
use consigner_api::wire::{ClusterStatus, MemberStatus, Overview};
use consigner_base::error::one_line;
use consigner_base::time;
use consigner_raft::{Description, NodeStatus, Sealing};
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Also show the details from the status page, and refresh every second until ctrl-c; with
    /// --json one line each time
    #[arg(long)]
    watch: bool,
    /// First wait up to this long (90s, 10m) until every member is ready, as between the restarts
    /// of two nodes
    #[arg(long, value_name = "TIME", value_parser = durations::seconds, conflicts_with = "watch")]
    wait: Option<Duration>,
}

const EXAMPLES: &str = "Examples:
  consigner cluster status --dir cluster
  consigner cluster status --dir cluster --watch
  consigner cluster status --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem --json

The first line is the verdict of the status page.
LAG is the number of entries that a node has not applied yet; BOOT counts the starts of its data directory; ARCHIVE is what
waits for the archive; SEALERS says whether every data key opens; CERTIFICATE is the first to expire; WRITE is how long
the disk takes for a write, ROUND TRIPS how far each other node is, TIMEOUTS how long each gets for an append or a vote;
LEASE is raft.lease. Why a node is not ready, and warnings about links and disks, follow the tables.
Exit codes: 0 every member is ready (or --watch was ended), 1 no answer, 2 usage, 3 some member is not ready, a floor
needs `cluster resume`, or the endpoints belong to different clusters.";

/// The interval of `--watch` and `--wait`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a refused request. It is long because every refusal adds a record to the node's
/// audit log.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// Moves the cursor home and clears the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[2J";

/// What the command shows.
#[derive(serde::Serialize)]
struct Status {
    #[serde(flatten)]
    cluster: ClusterStatus,
    /// Which cluster answers at each endpoint.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    endpoints: Vec<Endpoint>,
    /// Absent if the node runs an older release; included in JSON only with `--watch`.
    #[serde(flatten)]
    overview: Option<Overview>,
}

pub(super) async fn main(args: &StatusArgs) -> CommandResult {
    let client = args.access.admin()?;
    if args.watch {
        return watch(args, &client).await;
    }

    let status = until_healthy(&client, args.access.json, args.wait.unwrap_or_default()).await?;
    if !args.access.printed_json(&status) {
        if let Some(facts) = &status.overview {
            output::line(&format!("{}\n", overview::verdict(facts)));
        }
        output::line(&render_tables(&status, time::now_secs().cast_signed()));
    }

    Ok(if is_healthy(&status) {
        Exit::Done
    } else {
        Exit::Partly
    })
}

fn is_healthy(status: &Status) -> bool {
    let is_ready = |status: &NodeStatus| {
        status.ready
            && status.description.not_ready.is_none()
            && status.description.floor_alert().is_none()
    };
    let all_ready = status
        .cluster
        .nodes
        .iter()
        .all(|node| node.status.as_ref().is_some_and(is_ready));
    all_ready && admin::are_one_cluster(&status.endpoints)
}

/// Polls until the status is healthy, the deadline passes, or a permanent error occurs.
async fn until_healthy(
    client: &ClusterClient,
    json: bool,
    wait: Duration,
) -> Result<Status, CallError> {
    let deadline = Instant::now() + wait;
    loop {
        let fetched = if json {
            fetch(client).await
        } else {
            fetch_with_verdict(client).await
        };
        let is_final = fetched
            .as_ref()
            .map_or_else(|error| !error.may_pass(), is_healthy);
        if is_final || Instant::now() >= deadline {
            return fetched;
        }

        // Polling is needed because nodes do not announce readiness. A shorter interval would
        // exhaust the overview's rate limit.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn fetch(client: &ClusterClient) -> Result<Status, CallError> {
    Ok(Status {
        endpoints: admin::endpoints(client).await,
        cluster: admin::status(client).await?,
        overview: None,
    })
}

/// Fetches the status with the overview, or without it when rate-limited. Open status pages share
/// the overview's rate limit and must not make this command fail.
async fn fetch_with_verdict(client: &ClusterClient) -> Result<Status, CallError> {
    match fetch_overview(client).await {
        Err(CallError::Status {
            status: StatusCode::TOO_MANY_REQUESTS,
            ..
        }) => fetch(client).await,
        fetched => fetched,
    }
}

async fn fetch_overview(client: &ClusterClient) -> Result<Status, CallError> {
    let endpoints = admin::endpoints(client).await;
    let (cluster, overview) = admin::overview(client, &endpoints).await?;
    Ok(Status {
        cluster,
        endpoints,
        overview,
    })
}

/// Refreshes the status until ctrl-c. A failed request is displayed and does not end the loop.
async fn watch(args: &StatusArgs, client: &ClusterClient) -> CommandResult {
    let is_terminal = std::io::stdout().is_terminal();
    let refresh = async {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let result = fetch_overview(client).await;
            output::line(&frame(&result, args.access.json, is_terminal));
            if matches!(&result, Err(error) if !error.may_pass()) {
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

fn frame(result: &Result<Status, CallError>, json: bool, is_terminal: bool) -> String {
    let text = match result {
        Ok(status) if json => serde_json::to_string(status).unwrap_or_default(),
        Ok(status) => render_watch(status, time::now_secs().cast_signed()),
        Err(error) if json => serde_json::json!({"error": one_line(error)}).to_string(),
        Err(error) => overview::printable(&[format!(
            "{}: {}",
            time::format_ms(time::now_ms()),
            one_line(error)
        )]),
    };

    if is_terminal && !json {
        format!("{CLEAR}{text}")
    } else {
        text
    }
}

/// Renders the verdict, the tables and the remaining facts. The last line repeats the verdict, in
/// case the terminal is too short to show the top.
fn render_watch(status: &Status, now: i64) -> String {
    let tables = overview::printable(&render_tables(status, now).lines().collect::<Vec<_>>());
    let origin = format!(
        "{} from node {}",
        time::format_secs(now),
        status.cluster.node
    );

    match &status.overview {
        Some(facts) => {
            let last = overview::printable(&[format!("{origin}: {}", facts.verdict.headline)]);
            format!(
                "{}\n\n{tables}\n\n{}\n{last}\n",
                overview::verdict(facts),
                overview::facts(facts)
            )
        }
        None => {
            format!(
                "{tables}\n{origin}, which runs an older version and reports no further details\n"
            )
        }
    }
}

/// Three tables: each member's Raft state, process and timing.
fn render_tables(status: &Status, now: i64) -> String {
    let raft = [
        "NODE", "NAME", "ROLE", "TERM", "LOG", "COMMIT", "APPLIED", "LAG", "SNAPSHOT", "KEYS",
        "DIGEST", "READY",
    ];
    let process = [
        "NODE",
        "VERSION",
        "RULES",
        "BOOT",
        "SEALERS",
        "ARCHIVE",
        "CERTIFICATE",
        "DISK",
    ];
    let timing = ["NODE", "LEASE", "WRITE", "ROUND TRIPS", "TIMEOUTS"];

    let responding: Vec<&NodeStatus> = status
        .cluster
        .nodes
        .iter()
        .filter_map(|node| node.status.as_ref())
        .collect();
    let highest_commit_index = responding.iter().filter_map(|node| node.commit_index).max();

    let mut parts = vec![
        output::table(
            &raft,
            &status
                .cluster
                .nodes
                .iter()
                .map(|node| raft_row(node, highest_commit_index))
                .collect::<Vec<_>>(),
        ),
        String::new(),
        output::table(
            &process,
            &status
                .cluster
                .nodes
                .iter()
                .map(|node| process_row(node, now))
                .collect::<Vec<_>>(),
        ),
        String::new(),
        output::table(
            &timing,
            &responding
                .iter()
                .map(|node| timing_row(node))
                .collect::<Vec<_>>(),
        ),
    ];

    parts.extend(responding.iter().flat_map(|node| reasons(node)));
    parts.extend(warnings(&responding));
    parts.extend(
        status
            .cluster
            .nodes
            .iter()
            .filter_map(|node| Some(format!("node {}: {}", node.id, node.error.as_ref()?))),
    );
    parts.extend(clusters(&status.endpoints));

    parts.join("\n")
}

/// One line with the cluster's IDs, for use in health checks. If the endpoints belong to different
/// clusters, returns a warning and each endpoint's IDs instead.
fn clusters(endpoints: &[Endpoint]) -> Vec<String> {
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

fn raft_row(node: &MemberStatus, highest_commit_index: Option<u64>) -> Vec<String> {
    let Some(status) = &node.status else {
        return vec![node.id.to_string(), "no answer".to_owned()];
    };

    let lag =
        highest_commit_index.map(|index| index.saturating_sub(status.applied_index.unwrap_or(0)));
    vec![
        status.id.to_string(),
        status.member.name.clone(),
        format!("{:?}", status.role).to_lowercase(),
        status.term.to_string(),
        cell(status.last_log_index),
        cell(status.commit_index),
        cell(status.applied_index),
        cell(lag),
        cell(status.snapshot_index),
        status.keys.to_string(),
        status.digest.chars().take(14).collect(),
        if not_ready(status).is_some() {
            "no"
        } else {
            "yes"
        }
        .to_owned(),
    ]
}

fn not_ready(status: &NodeStatus) -> Option<&String> {
    status
        .not_ready
        .as_ref()
        .or(status.description.not_ready.as_ref())
}

/// Why a node is not ready or its sealers fail; these texts are too long for a table cell.
fn reasons(node: &NodeStatus) -> Vec<String> {
    let not_ready =
        not_ready(node).map(|reason| format!("node {} is not ready: {reason}", node.id));
    let sealers = node.description.sealers.iter();
    let failed = sealers.filter_map(|sealer| {
        Some(format!(
            "node {}: {}: {}",
            node.id,
            sealer.kind,
            sealer.error.as_ref()?
        ))
    });
    not_ready.into_iter().chain(failed).collect()
}

fn process_row(node: &MemberStatus, now: i64) -> Vec<String> {
    let Some(status) = &node.status else {
        return vec![node.id.to_string(), "no answer".to_owned()];
    };
    let Description {
        certificate,
        disk_used_percent,
        ..
    } = &status.description;

    let certificate = certificate.as_ref().map(|end| {
        format!(
            "{}, {} d ({})",
            time::format_secs(end.not_after),
            (end.not_after - now).div_euclid(86_400),
            end.what
        )
    });
    let disk = disk_used_percent.map(|percent| format!("{percent} %"));

    vec![
        status.id.to_string(),
        status.version.clone(),
        format!("{} of {}", status.rules, status.rules_max),
        status.boot_counter.to_string(),
        sealers(&status.description),
        status.outbox_rows.to_string(),
        cell(certificate),
        cell(disk),
    ]
}

fn timing_row(status: &NodeStatus) -> Vec<String> {
    let Description {
        lease_us,
        disk_write_us,
        round_trips_us,
        timeouts_us,
        ..
    } = &status.description;
    let ms = |micros: u64| format!("{}.{} ms", micros / 1_000, micros % 1_000 / 100);
    let by_node = |times: &BTreeMap<u64, u64>| {
        let each: Vec<String> = times
            .iter()
            .map(|(node, time)| format!("{node}: {}", ms(*time)))
            .collect();
        (!each.is_empty()).then(|| each.join(", "))
    };

    let id = Some(status.id.to_string());
    let cells = [
        id,
        lease_us.map(ms),
        disk_write_us.map(ms),
        by_node(round_trips_us),
        by_node(timeouts_us),
    ];
    cells.map(cell).into()
}

fn warnings(nodes: &[&NodeStatus]) -> Vec<String> {
    let floor_alert = nodes.iter().find_map(|node| node.description.floor_alert());
    let mut lines = Vec::from_iter(floor_alert.map(|alert| format!("critical: {alert}")));

    for node in nodes {
        lines.extend(
            node.description
                .warnings
                .iter()
                .map(|warning| format!("warning: node {}: {warning}", node.id)),
        );
    }

    for node in nodes
        .iter()
        .filter(|node| node.description.keys_waiting > 0)
    {
        let id = node.id;
        let closed = node.description.keys_waiting;
        let all = node.keys;
        lines.push(format!(
            "warning: node {id}: {closed} of {all} keys are not decrypted; requests for them get \
             a 503"
        ));
    }

    let sealings = nodes
        .iter()
        .filter_map(|node| Some((node.id, node.description.sealing.as_ref()?)));
    lines.extend(
        Sealing::disagreement(sealings)
            .map(|what| format!("warning: {what}; configure the same keys.sealer on all nodes")),
    );

    let versions: BTreeSet<&str> = nodes.iter().map(|node| node.version.as_str()).collect();
    if versions.len() > 1 {
        lines.push(format!(
            "warning: the versions differ ({}): finish the upgrade",
            Vec::from_iter(versions).join(", ")
        ));
    }

    let leases: BTreeSet<u64> = nodes
        .iter()
        .filter_map(|node| node.description.lease_us)
        .collect();
    if leases.len() > 1 {
        lines.push("warning: the leases differ: give all nodes the same raft.lease".to_owned());
    }

    lines
}

fn sealers(description: &Description) -> String {
    let failed = description
        .sealers
        .iter()
        .filter(|sealer| sealer.error.is_some())
        .map(|sealer| format!("{} fails", sealer.kind));
    let failed: Vec<String> = failed.collect();
    match (failed.is_empty(), description.sealers.is_empty()) {
        (false, _) => failed.join("; "),
        (true, true) => "-".to_owned(),
        (true, false) => "ok".to_owned(),
    }
}

#[cfg(test)]
mod tests;
