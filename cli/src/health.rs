//! `consigner health`: the health check of a container, which has neither a shell nor a client
//! certificate.

use crate::exit::{CommandResult, Exit};
use crate::{output, stand_in};
use bytes::Bytes;
use clap::Args;
use consigner_client::job::failed;
use consigner_net::HttpsClient;
use consigner_node::config;
use http::{Method, StatusCode};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Short, because a node answers health requests without waiting for anything.
const DEADLINE: Duration = Duration::from_secs(3);

const DEFAULT_URL: &str = "http://127.0.0.1:9002";

/// `consigner health`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct HealthArgs {
    /// Configuration file of the node, which names its metrics listener
    #[arg(long, value_name = "FILE", env = "CONSIGNER_CONFIG")]
    config: Option<PathBuf>,
    /// Metrics listener of a node or sidecar, instead of --config [default: http://127.0.0.1:9002]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Ask only whether the process answers
    #[arg(long)]
    live: bool,
}

const EXAMPLES: &str = "Examples:
  consigner health --config /etc/consigner/consigner.yaml
  consigner health --url http://127.0.0.1:9002 --live

Exit codes: 0 ready (with --live: it answers), 1 otherwise (the reason is printed).";

/// Runs the command.
pub async fn main(args: HealthArgs) -> CommandResult {
    let stand_in = stand_in::Mode::read().map_err(failed)?;
    let checks_floors = stand_in.is_some() && !args.live;
    let listener = match (args.url, stand_in, args.config) {
        (Some(url), ..) => url,
        (None, Some(stand_in), _) => stand_in.health_url()?,
        (None, None, Some(file)) => format!("http://{}", metrics_address(&file)?),
        (None, None, None) => DEFAULT_URL.to_owned(),
    };
    let listener = listener.trim_end_matches('/').trim_end_matches("/metrics");

    let (path, state) = if args.live {
        ("upcheck", "live")
    } else {
        ("ready", "ready")
    };
    let url = format!("{listener}/{path}");

    let response = HttpsClient::plain(0)?
        .request(Method::GET, &url, &[], Bytes::new(), DEADLINE)
        .await?;
    if response.status != StatusCode::OK {
        let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let reason = body["error"].as_str().map_or_else(
            || format!("{url} answers {}", response.status),
            str::to_owned,
        );
        return Err(failed(format!("not {state}: {reason}")));
    }

    if checks_floors {
        stand_in::check_floors(listener).await?;
    }

    output::line(state);
    Ok(Exit::Done)
}

/// The address of the node's metrics listener. Errors use exit code 1 rather than 2, which Docker
/// reserves in health checks.
fn metrics_address(file: &Path) -> CommandResult<SocketAddr> {
    let loaded = config::load(file, config::environment(), &[]).map_err(failed)?;
    let metrics = loaded.config.metrics.ok_or_else(|| {
        failed(format!(
            "{}: metrics.enabled is false, but health is served on metrics.listen",
            file.display()
        ))
    })?;

    let mut address = metrics.listen;
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    Ok(address)
}
