//! `consigner bench`.

use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_devnet::bench::{self, BenchOptions};
use futures::FutureExt as _;
use std::path::PathBuf;
use tokio::runtime::Builder;

/// `consigner bench`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BenchArgs {
    /// Directory of a running `consigner dev`
    #[arg(long, value_name = "DIR", default_value = "./consigner-dev")]
    dir: PathBuf,
    /// Validators that take part [default: all that the cluster holds]
    #[arg(long, value_name = "N")]
    validators: Option<usize>,
    /// Slots to simulate, back to back
    #[arg(long, value_name = "N", default_value_t = 8)]
    slots: u64,
    /// Give every attester a different head: the worst case for the signer
    #[arg(long)]
    distinct_roots: bool,
    /// Concurrent requests per node
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,
    /// Afterwards, kill the leader N times and measure the gap until the next signature
    #[arg(long, value_name = "N", default_value_t = 0)]
    kills: usize,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "Example:
  consigner dev --dir /tmp/c --validators 10000   (in another terminal, until it prints `ready`)
  consigner bench --dir /tmp/c --validators 10000 --slots 8 --kills 10

Exit codes: 0 every request was signed, 1 nothing was measured, 3 some requests failed.";

/// Runs the command.
pub fn main(args: BenchArgs) -> CommandResult {
    let runtime = Builder::new_multi_thread().worker_threads(bench::load_threads()).enable_all().build()?;
    runtime.block_on(measure(args).boxed_local())
}

async fn measure(args: BenchArgs) -> CommandResult {
    let options = BenchOptions {
        dir: args.dir,
        validators: args.validators,
        slots: args.slots,
        distinct_roots: args.distinct_roots,
        connections: args.connections.into(),
        kills: args.kills,
    };
    let report = bench::run(&options).await?;
    if args.json {
        output::json(&report);
    } else {
        output::line(&report.text());
    }
    Ok(match (report.signatures, report.errors) {
        (0, _) => Exit::Failed,
        (_, 0) => Exit::Done,
        _ => Exit::Partly,
    })
}
