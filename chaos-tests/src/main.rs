//! `consigner-chaos`: starts a cluster, injects faults and checks it from outside.
//!
//! Exit codes: 0 all invariants held; 1 one was violated or a client got an unexpected answer (such
//! as 302 for 307), and the evidence is printed; 2 usage error, or the run could not take place.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command prints"
)]

use clap::{Parser, ValueEnum as _};
use consigner_base::error::one_line;
use consigner_chaos::archive::throughput::{self, ThroughputOptions};
use consigner_chaos::archive::{self, ArchiveOptions, ConnectionMode, DatabaseFault};
use consigner_chaos::devnet::{self, Client, Fault};
use consigner_chaos::failover::{self, FailoverOptions, FailoverReport};
use consigner_chaos::partition::{self, Episode, Kind};
use consigner_chaos::report::Report;
use consigner_chaos::scenario::{self, Options, Scenario};
use consigner_chaos::turn::Turn;
use consigner_chaos::{binary, duties, namespaces};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Injects faults into a three-node cluster under conflicting requests, and checks the invariants
/// from outside
#[derive(Debug, Parser)]
#[command(version, after_help = EXAMPLES)]
struct Args {
    /// Reproduces the requests and the faults of an earlier run [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// The scenario to run
    #[arg(long, value_enum, default_value = "mixed")]
    scenario: Scenario,
    /// Number of interop validators; the last one is used to measure pauses in signing
    #[arg(long, value_name = "N", default_value_t = 9, value_parser = clap::value_parser!(u64).range(2..=1000))]
    validators: u64,
    /// Rounds of conflicting requests per second; a round is up to nine requests
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// The consigner to test [default: the one beside this program, or $CONSIGNER_BIN]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Also write the report as a page with a plot
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Print the report as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    measure: Option<Measure>,
}

#[derive(Debug, clap::Subcommand)]
enum Measure {
    /// Measures how long signing pauses when leaders are killed, stopped or frozen
    Failover(Failover),
    /// Injects faults into the archive's Postgres, and checks that every decision is archived
    /// exactly once
    Archive(Archive),
    /// Cuts links, breaks machines and changes members in network namespaces, in combinations
    /// chosen by a seed (needs root)
    Partition(Partition),
    /// Runs Prysm or Lodestar on a chain of its own with all keys in a cluster, injects faults, and counts
    /// the duties (needs root)
    Devnet(Devnet),
    /// Counts the duties that each fault or storm costs a client behind the sidecar or HAProxy (needs
    /// root)
    Duties(Duties),
}

#[derive(Debug, clap::Args)]
struct Duties {
    #[command(flatten)]
    options: duties::Options,
    /// Reproduces the faults of an earlier soak [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// The consigner to test [default: the one beside this program, or $CONSIGNER_BIN]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The directory of the run, when this program starts itself in its namespaces
    #[arg(long, hide = true)]
    inside: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct Devnet {
    /// The beacon node and validator client [default: Prysm if it and geth are in PATH]
    #[arg(long, value_enum)]
    client: Option<Client>,
    /// Repeat the faults for this long [default: inject each once]
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u64).range(0..=devnet::MINUTES_MAX))]
    minutes: Option<u64>,
    /// The faults to inject, in this order [default: all that the other flags allow]
    #[arg(long, value_enum, value_name = "FAULT,..", value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Run a second validator client throughout, with a certificate and a sidecar of its own. The
    /// nodes prefer the first client
    #[arg(long)]
    standby: bool,
    /// Let the faster of the two clients win each duty
    #[arg(long, requires = "standby")]
    no_preference: bool,
    /// Connect the sidecar directly to the nodes instead of through HAProxy
    #[arg(long)]
    no_balancer: bool,
    /// Keep the keys in the nodes' own processes
    #[arg(long)]
    no_keyholder: bool,
    /// Split the keys among four nodes. The default faults are then those that import them again
    #[arg(long, conflicts_with = "no_keyholder")]
    threshold: bool,
    /// Where the page with the plots is written [default: devnet.html]
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// The consigner to test [default: the one beside this program, or $CONSIGNER_BIN]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The consigner that the nodes run until the fault `upgrade` [default: the one to test]
    #[arg(long, value_name = "FILE")]
    upgrade_from: Option<PathBuf>,
    /// The directory of the run, when this program starts itself in its namespaces
    #[arg(long, hide = true)]
    inside: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
#[command(after_help = fault_list())]
struct Partition {
    /// Chooses the faults and their victims [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// For how many minutes new faults are injected
    #[arg(long, value_name = "M", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=partition::MINUTES_MAX))]
    minutes: u64,
    /// 3 or 5 voters [default: 3 for an even seed; 5 for an odd one, and with --faults]. With
    /// threshold keys, 4 takes the place of 3
    #[arg(long, value_name = "N")]
    nodes: Option<u64>,
    /// Inject these faults, not random ones: `+` combines them, `,` repairs the cluster in between
    #[arg(
        long,
        value_name = "FAULT+FAULT,..",
        value_delimiter = ',',
        conflicts_with = "minutes"
    )]
    faults: Vec<Episode>,
    /// Give each node a keyholder process
    #[arg(long)]
    keyholder: bool,
    /// Split the keys among the nodes [default: if 3 divides the seed, without --nodes and --faults]
    #[arg(long)]
    threshold: bool,
    /// Where the page with the plot is written [default: chaos-SEED.html]
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// The consigner to test [default: the one beside this program, or $CONSIGNER_BIN]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The directory of the run, when this program starts itself in its namespaces
    #[arg(long, hide = true)]
    inside: Option<PathBuf>,
}

fn fault_list() -> String {
    let kinds = Kind::value_variants()
        .iter()
        .filter_map(Kind::to_possible_value);
    let lines = kinds.map(|kind| {
        format!(
            "\n  {:16}{}",
            kind.get_name(),
            kind.get_help().cloned().unwrap_or_default()
        )
    });
    lines.fold("Faults:".to_owned(), |list, line| list + &line)
}

#[derive(Debug, clap::Args)]
struct Archive {
    /// Total number of signatures and refusals to produce
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..=200_000))]
    decisions: u64,
    /// Reproduces the conflicting requests and the order of faults [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// How the nodes connect to the database [default: one run of each]
    #[arg(long, value_enum)]
    way: Option<ConnectionMode>,
    /// Faults to inject into Postgres
    #[arg(long, value_enum, value_delimiter = ',', value_name = "FAULT,..", default_values_t = DatabaseFault::ALL)]
    postgres_faults: Vec<DatabaseFault>,
    /// Number of additional leader kills
    #[arg(long, value_name = "N", default_value_t = 10)]
    kills: usize,
    /// Number of committees, each of eight validators
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=100))]
    committees: u16,
    /// Pause between two slots of a committee, in milliseconds; at least an epoch of the chain
    #[arg(long, value_name = "MS", default_value_t = 100, value_parser = clap::value_parser!(u64).range(20..))]
    pause: u64,
    /// Inject no faults; measure signing with and without an archive
    #[arg(long)]
    throughput: bool,
    /// With --throughput: number of measurement phases per cluster
    #[arg(long, value_name = "N", default_value_t = 6)]
    rounds: usize,
    /// With --throughput: number of slots per phase
    #[arg(long, value_name = "N", default_value_t = 64)]
    slots: u64,
    /// With --throughput: number of validators per cluster
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    validators: u64,
    /// The consigner to test [default: the one beside this program, or $CONSIGNER_BIN]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct Failover {
    /// Number of nodes in the cluster
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    /// Rounds in which the leader gets SIGKILL
    #[arg(long, value_name = "N", default_value_t = 25)]
    kills: usize,
    /// Rounds in which the leader gets SIGTERM
    #[arg(long, value_name = "N", default_value_t = 25)]
    terms: usize,
    /// Rounds in which the leader gets SIGSTOP and SIGCONT; as many are run for a follower
    #[arg(long, value_name = "N", default_value_t = 5)]
    stops: usize,
    /// How long a node stays frozen by SIGSTOP, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5_000)]
    freeze: u64,
    /// Number of interop validators, each with its own client
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=100))]
    validators: u64,
    /// YAML file whose settings override every node's configuration
    #[arg(long, value_name = "FILE")]
    config_overlay: Option<PathBuf>,
    /// The consigner to test [default: the one beside this program, or $CONSIGNER_BIN]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

const EXAMPLES: &str = "Examples:
  consigner-chaos --scenario leader-kills
  consigner-chaos --seed 7 --scenario mixed --json
  consigner-chaos partition --seed 7 --minutes 30
  consigner-chaos partition --faults ring,delay+bridge+kill
  consigner-chaos partition --threshold --faults kill-keyholder,wipe
  consigner-chaos duties --events frozen,slow-disk --keys whole
  consigner-chaos duties --soak 60 --keys shares
  consigner-chaos devnet --minutes 60
  consigner-chaos devnet --client prysm --standby --faults kill-leader,split,kill-preferred
  consigner-chaos archive --decisions 100000 --seed 7
  consigner-chaos archive --way pgbouncer --postgres-faults kill,read-only --kills 2
  consigner-chaos archive --throughput --json
  consigner-chaos failover --nodes 5 --kills 25 --terms 25 --stops 5 --json";

/// The run could not take place.
const COULD_NOT: u8 = 2;

// A single thread, so that responses are timestamped in the order in which they are read (see
// `consigner_chaos::oracle::key_events`).
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args = Args::parse();
    let json = args.json;
    // Dropping the future stops the cluster.
    tokio::select! {
        report = reported(args, json) => match report {
            Ok(code) => code,
            Err(error) => {
                eprintln!("{}", one_line(&*error));
                ExitCode::from(COULD_NOT)
            }
        },
        () = interrupted() => {
            eprintln!("interrupted");
            ExitCode::from(COULD_NOT)
        }
    }
}

/// Runs, and prints the report.
async fn reported(mut args: Args, json: bool) -> Result<ExitCode, Box<dyn std::error::Error>> {
    match args.measure.take() {
        Some(Measure::Failover(failover)) => {
            let report = measured(failover).await?;
            Ok(print(&text(&report, json), report.is_good()))
        }
        Some(Measure::Archive(args)) => archived(args, json)
            .await
            .map(|(text, is_good)| print(&text, is_good)),
        Some(Measure::Partition(subcommand)) => {
            // These mean the same before the subcommand as after it.
            let seed = subcommand.seed.or(args.seed);
            let html = subcommand.html.or(args.html);
            let binary = subcommand.binary.or(args.binary);
            partitioned(
                Partition {
                    seed,
                    html,
                    binary,
                    ..subcommand
                },
                json,
            )
            .await
        }
        Some(Measure::Devnet(subcommand)) => {
            let html = subcommand.html.or(args.html);
            let binary = subcommand.binary.or(args.binary);
            run_devnet(
                Devnet {
                    html,
                    binary,
                    ..subcommand
                },
                json,
            )
            .await
        }
        Some(Measure::Duties(subcommand)) => {
            let seed = subcommand.seed.or(args.seed);
            let binary = subcommand.binary.or(args.binary);
            count_duties(
                Duties {
                    seed,
                    binary,
                    ..subcommand
                },
                json,
            )
            .await
        }
        None => with_page(args.html.take(), json, run(args)).await,
    }
}

fn print(text: &str, is_good: bool) -> ExitCode {
    println!("{text}");
    ExitCode::from(u8::from(!is_good))
}

/// A report that can be written as a page.
trait Page: serde::Serialize + std::fmt::Display {
    fn is_good(&self) -> bool;
    fn page(&self) -> String;
}

impl Page for Report {
    fn is_good(&self) -> bool {
        self.is_good()
    }

    fn page(&self) -> String {
        self.page()
    }
}

impl Page for devnet::Report {
    fn is_good(&self) -> bool {
        self.is_good()
    }

    fn page(&self) -> String {
        self.page()
    }
}

/// Runs `run` and writes its page. The path is tested first, so that a bad one cannot waste a long
/// run.
async fn with_page(
    page: Option<PathBuf>,
    json: bool,
    run: impl Future<Output = Result<impl Page, Box<dyn std::error::Error>>>,
) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let unwritable = |page: &Path, error| {
        format!(
            "{} cannot be written ({error}); choose another path with --html",
            page.display()
        )
    };

    if let Some(page) = &page {
        let is_new = !page.exists();
        File::options()
            .create(true)
            .append(true)
            .open(page)
            .map_err(|error| unwritable(page, error))?;
        if is_new {
            std::fs::remove_file(page)?;
        }
    }

    let report = run.await?;
    let code = print(&text(&report, json), report.is_good());

    if let Some(page) = &page {
        std::fs::write(page, report.page()).map_err(|error| unwritable(page, error))?;
        eprintln!("report: {}", page.display());
    }
    Ok(code)
}

async fn partitioned(args: Partition, json: bool) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let Partition {
        seed,
        minutes,
        nodes,
        faults,
        keyholder,
        threshold,
        html,
        binary,
        inside,
    } = args;

    let seed = seed_or_random(seed)?;
    let binary = binary::absolute(binary.map_or_else(binary::beside, Ok)?)?;
    let uses_threshold = threshold || nodes.is_none() && faults.is_empty() && seed % 3 == 0;
    let nodes = nodes.unwrap_or(if faults.is_empty() && seed % 2 == 0 {
        3 + u64::from(uses_threshold)
    } else {
        5
    });

    let options = partition::Options {
        seed,
        nodes,
        minutes,
        faults,
        uses_keyholder: keyholder || uses_threshold,
        uses_threshold,
        binary,
    };
    options.check()?;

    let Some(dir) = inside else {
        partition::check_host(&options).await?;
        return Ok(repeat_in_namespaces().await?);
    };

    eprintln!("again: {}", options.command());
    let page = html.unwrap_or_else(|| format!("chaos-{seed}.html").into());
    with_page(Some(page), json, async {
        Ok(partition::run(&options, &dir).await?)
    })
    .await
}

async fn run_devnet(args: Devnet, json: bool) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let binary = binary::absolute(args.binary.map_or_else(binary::beside, Ok)?)?;
    let mut options = devnet::Options {
        upgrade_from: args
            .upgrade_from
            .map_or_else(|| Ok(binary.clone()), binary::absolute)?,
        binary,
        client: match args.client {
            Some(client) => client,
            None => Client::detect().await?,
        },
        faults: args.faults,
        minutes: args.minutes.unwrap_or(0),
        uses_balancer: !args.no_balancer,
        uses_keyholder: !args.no_keyholder,
        uses_threshold: args.threshold,
        has_standby: args.standby,
        uses_preference: !args.no_preference,
    };
    if options.faults.is_empty() {
        options.faults = options.default_faults();
    }
    options.check()?;

    let Some(dir) = args.inside else {
        devnet::check_host(options.client).await?;
        return Ok(repeat_in_namespaces().await?);
    };

    eprintln!("again: {}", options.command());
    let page = args.html.unwrap_or_else(|| "devnet.html".into());
    with_page(Some(page), json, async {
        Ok(devnet::run(&options, &dir).await?)
    })
    .await
}

async fn count_duties(args: Duties, json: bool) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let binary = binary::absolute(args.binary.map_or_else(binary::beside, Ok)?)?;
    let Some(dir) = args.inside else {
        duties::check_host().await?;
        return Ok(repeat_in_namespaces().await?);
    };

    let seed = seed_or_random(args.seed)?;
    let report = duties::run(&args.options, seed, &binary, &dir, |line| {
        eprintln!("{line}")
    })
    .await?;
    Ok(print(&text(&report, json), report.is_good()))
}

async fn repeat_in_namespaces() -> std::io::Result<ExitCode> {
    let code = namespaces::enter()
        .await?
        .and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(COULD_NOT).min(COULD_NOT)))
}

fn seed_or_random(seed: Option<u64>) -> Result<u64, getrandom::Error> {
    seed.map_or_else(|| getrandom::u32().map(u64::from), Ok)
}

fn text<R: serde::Serialize + std::fmt::Display>(report: &R, json: bool) -> String {
    if json {
        serde_json::to_string_pretty(report).unwrap_or_default()
    } else {
        report.to_string()
    }
}

/// A run without Postgres proves nothing, so it counts as a failure.
async fn archived(args: Archive, json: bool) -> Result<(String, bool), Box<dyn std::error::Error>> {
    let binary = args.binary.map_or_else(binary::beside, Ok)?;
    let _turn = Turn::wait().await?;

    if args.throughput {
        let Archive {
            rounds,
            slots,
            validators,
            way,
            ..
        } = args;
        let options = ThroughputOptions {
            binary,
            rounds,
            slots,
            validators,
            way: way.unwrap_or(ConnectionMode::Direct),
        };
        let report = throughput::measure(&options)
            .await?
            .ok_or("Postgres is not installed")?;
        return Ok((text(&report, json), true));
    }

    let seed = seed_or_random(args.seed)?;
    let modes = args.way.map_or_else(
        || vec![ConnectionMode::Direct, ConnectionMode::Pgbouncer],
        |way| vec![way],
    );

    let mut reports = Vec::new();
    let mut is_good = true;
    for way in &modes {
        let options = ArchiveOptions {
            seed,
            binary: binary.clone(),
            // The runs share the requested number of decisions.
            decisions: args.decisions / modes.len() as u64,
            way: *way,
            troubles: args.postgres_faults.clone(),
            leader_kills: args.kills,
            committees: args.committees.into(),
            pause: Duration::from_millis(args.pause),
        };
        eprintln!("again: {}", options.command());
        let report = archive::run(&options)
            .await?
            .ok_or("a server is missing; install postgresql and pgbouncer")?;
        is_good &= report.is_good();
        reports.push(text(&report, json));
    }

    let output = if json {
        format!("[{}]", reports.join(","))
    } else {
        reports.join("\n\n")
    };
    Ok((output, is_good))
}

async fn measured(args: Failover) -> Result<FailoverReport, Box<dyn std::error::Error>> {
    let Failover {
        nodes,
        kills,
        terms,
        stops,
        freeze,
        validators,
        config_overlay,
        binary,
    } = args;

    let binary = binary.map_or_else(binary::beside, Ok)?;
    let overlay = config_overlay.map(std::fs::read_to_string).transpose()?;
    let freeze = Duration::from_millis(freeze);
    let options = FailoverOptions {
        binary,
        nodes,
        kills,
        terms,
        stops,
        freeze,
        validators,
        overlay,
    };

    let _turn = Turn::wait().await?;
    Ok(failover::run(&options).await?)
}

/// Waits for SIGINT or SIGTERM. If no handler can be installed, never returns, and the signal kills
/// the process.
async fn interrupted() {
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

async fn run(args: Args) -> Result<Report, Box<dyn std::error::Error>> {
    let seed = seed_or_random(args.seed)?;
    let binary = args.binary.map_or_else(binary::beside, Ok)?;
    let Args {
        scenario,
        validators,
        rate,
        ..
    } = args;
    let options = Options {
        seed,
        scenario,
        binary,
        validators,
        rounds_per_second: rate,
    };

    eprintln!("again: {}", options.command());
    let _turn = Turn::wait().await?;
    Ok(scenario::run(&options).await?)
}
