//! `consigner bench`.

use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::platform::require_linux;
use clap::Args;
use clap::builder::ArgPredicate;
use consigner_dev::bench::compare::{self, Others, Twin};
use consigner_dev::bench::{self, BenchOptions};
use consigner_rules::SignBatch;
use futures::FutureExt as _;
use std::path::PathBuf;
use tokio::runtime::Builder;

/// `consigner bench`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BenchArgs {
    /// Directory of a running `consigner dev` [default: ./consigner-dev]. If no cluster runs there,
    /// and you have left this flag out or asked for a comparison, a temporary cluster from `consigner
    /// init` is measured
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Validators that take part [default: all that the cluster holds; 10000 in a temporary cluster]
    #[arg(long, value_name = "N")]
    validators: Option<usize>,
    /// Slots to simulate, back to back; in a comparison the default is 48
    #[arg(long, value_name = "N", default_value_t = 8)]
    #[arg(default_value_ifs = [
        ("compare_postgres", ArgPredicate::from("true"), COMPARED_SLOTS),
        ("compare_keyholder", ArgPredicate::from("true"), COMPARED_SLOTS),
        ("compare_sidecar", ArgPredicate::from("true"), COMPARED_SLOTS),
        ("threshold", ArgPredicate::from("true"), COMPARED_SLOTS),
        ("against", ArgPredicate::IsPresent, COMPARED_SLOTS),
        ("real_slots", ArgPredicate::IsPresent, COMPARED_SLOTS),
    ])]
    slots: u64,
    /// Give every attester a different head: the worst case for the signer
    #[arg(long)]
    distinct_roots: bool,
    /// Batch N keys into one request when many sign the same message. A comparison uses batches in
    /// only one column [default in a comparison: 128]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=SignBatch::KEYS_MAX as i64))]
    batch: Option<u16>,
    /// Concurrent requests per node. In a temporary cluster from `consigner init`, all requests go to
    /// the leader, which then gets N times the number of nodes
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,
    /// Afterwards, kill the leader N times and measure the gap until the next signature [default:
    /// 0; 10 if a comparison starts the cluster]
    #[arg(long, value_name = "N")]
    kills: Option<usize>,
    /// Compare with Web3Signer's slashing transaction on a temporary Postgres, alone and with a
    /// synchronous standby
    #[arg(long)]
    compare_postgres: bool,
    /// Compare nodes with and without a keyholder; the variant that is not already running is
    /// started as a temporary cluster
    #[arg(long)]
    compare_keyholder: bool,
    /// Compare asking through `consigner connect`, as a validator client does, with asking the
    /// leader directly
    #[arg(long)]
    compare_sidecar: bool,
    /// Compare threshold keys (3 of 4) with whole keys (3 nodes with keyholders), on two temporary
    /// clusters
    #[arg(long, conflicts_with_all = ["dir", "compare_keyholder", "against"])]
    threshold: bool,
    /// Compare with a temporary cluster of another consigner program, such as an earlier release
    #[arg(long, value_name = "PROGRAM", value_parser = parse_program_path)]
    against: Option<PathBuf>,
    /// Also run N idle slots and N slots with duties in real time, 12 s each, and count all CPU
    /// time. Implies a comparison
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=300))]
    real_slots: Option<u32>,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
}

/// Enough slots for a reproducible p99.
const COMPARED_SLOTS: &str = "48";

const EXAMPLES: &str = "Examples:
  consigner bench   (three nodes as `consigner init` writes them, with keyholders and policy)
  consigner bench --compare-postgres --against ./consigner-old   (starts all it needs; prints a Markdown table)
  consigner bench --compare-keyholder --kills 0   (what a keyholder costs)
  consigner bench --compare-sidecar --kills 0   (what the sidecar costs)
  consigner bench --threshold   (what threshold keys cost)
  consigner bench --compare-postgres --real-slots 5   (what a whole slot costs, idle time included)
  consigner dev --dir /tmp/c --validators 10000   (in another terminal, until it prints `ready`)
  consigner bench --dir /tmp/c --validators 10000 --slots 8 --kills 10

Exit codes: 0 every request was signed, 1 nothing was measured, 3 some requests failed.";

fn parse_program_path(text: &str) -> Result<PathBuf, String> {
    let path = std::path::absolute(text).ok().filter(|path| path.is_file());
    path.ok_or_else(|| "no such file: give the path of a consigner program".to_owned())
}

/// Runs the command.
pub fn main(args: BenchArgs) -> CommandResult {
    require_linux("bench")?;

    let runtime = Builder::new_multi_thread()
        .worker_threads(bench::load_threads())
        .enable_all()
        .build()?;
    runtime.block_on(measure(args).boxed_local())
}

async fn measure(args: BenchArgs) -> CommandResult {
    let options = BenchOptions {
        dir: args.dir,
        validators: args.validators,
        slots: args.slots,
        distinct_roots: args.distinct_roots,
        batch: args.batch.map(usize::from),
        connections: args.connections.into(),
        kills: args.kills,
    };

    if args.compare_postgres
        || args.compare_keyholder
        || args.compare_sidecar
        || args.threshold
        || args.against.is_some()
        || args.real_slots.is_some()
    {
        let twin = args.compare_keyholder.then_some(Twin::Keyholder);
        let others = Others {
            postgres: args.compare_postgres,
            twin: twin.or(args.threshold.then_some(Twin::Threshold)),
            sidecar: args.compare_sidecar,
            against: args.against,
            real_slots: args.real_slots,
        };
        let comparison = compare::run(&options, &others, output::stderr_line).await?;
        if args.json {
            output::json(&comparison);
        } else {
            output::line(&comparison.markdown());
        }
        return Ok(exit_code(comparison.report.signatures, comparison.errors()));
    }

    let report = bench::run(&options, output::stderr_line).await?;
    if args.json {
        output::json(&report);
    } else {
        output::line(&report.text());
    }
    Ok(exit_code(report.signatures, report.all_errors()))
}

const fn exit_code(signatures: u64, errors: u64) -> Exit {
    match (signatures, errors) {
        (0, _) => Exit::Failed,
        (_, 0) => Exit::Done,
        _ => Exit::Partly,
    }
}
