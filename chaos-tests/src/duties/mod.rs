//! Counts the duties that a fault or a storm costs, where they count: at the validator client.
//!
//! ```text
//! client --> sidecar ---------------> |
//! client --------------> HAProxy ---> | nodes from `consigner init`, each on a host of its own
//! client --> sidecar --> HAProxy ---> |
//! ```
//!
//! The three clients meet each fault together. Waits depend on the machine, so they are only
//! reported; a lost duty fails the run. A soak has only the first client, which meets one fault
//! after another in real slots.

mod client;
mod event;
mod machines;
mod play;
mod report;
mod sidecar;
mod site;
mod soak;
mod summary;

pub use client::Route;
pub use event::{Event, Victim};
pub use report::Report;

use crate::fleet::FleetError;
use crate::namespaces;
use crate::oracle::message::MessageError;
use clap::builder::ArgPredicate;
use consigner_testkit::process::raise_open_file_limit;
use machines::Machines;
use site::Site;
use std::path::{Path, PathBuf};

/// How the cluster holds its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Keys {
    /// Whole keys on three nodes
    Whole,
    /// Threshold keys, 3 of 4
    Shares,
}

impl Keys {
    const fn label(self) -> &'static str {
        match self {
            Self::Whole => "whole",
            Self::Shares => "3 of 4",
        }
    }
}

/// What to measure. An empty list means all of its kind.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The faults and storms [default: all]
    #[arg(long, value_enum, value_name = "EVENT,..", value_delimiter = ',')]
    events: Vec<Event>,
    /// Whom the faults strike [default: both in turn]
    #[arg(long, value_enum, value_name = "ROLE,..", value_delimiter = ',')]
    victims: Vec<Victim>,
    /// How the clients reach the cluster [default: all]
    #[arg(long, value_enum, value_name = "ROUTE,..", value_delimiter = ',')]
    #[arg(default_value_if("soak", ArgPredicate::IsPresent, "sidecar"))]
    #[arg(default_value_if("sites", "true", "sidecar"))]
    #[arg(default_value_if("payloads", "true", "sidecar"))]
    routes: Vec<Route>,
    /// Give each node a site of its own, 15, 80 and 150 ms apart. In three rounds each node leads, with the
    /// clients beside the first; in three more, the clients move so that each succeeds each. The default
    /// route is the sidecar
    #[arg(long)]
    sites: bool,
    /// Add a payload of 2 MB to the duties of each slot, and limit the clients' uplink to 20 Mbit/s. The
    /// default route is the sidecar
    #[arg(long)]
    payloads: bool,
    /// The kinds of key [default: both in turn]
    #[arg(long, value_enum, value_name = "KIND,..", value_delimiter = ',')]
    keys: Vec<Keys>,
    /// Number of validators. In a slot, each client has the votes of one in 32
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(32..=20_000))]
    #[arg(default_value_if("soak", ArgPredicate::IsPresent, "10000"))]
    validators: u64,
    /// Number of registrations in a storm
    #[arg(long, value_name = "N", default_value_t = 6_000, value_parser = clap::value_parser!(u64).range(1..=20_000))]
    registrations: u64,
    /// How often each event happens
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The nodes' raft.lease, in milliseconds [default: the program's]
    #[arg(long, value_name = "MS")]
    lease: Option<u32>,
    /// For this many minutes, run real slots through the sidecar with a random fault in each minute
    /// and an archive in Postgres. The default is then 10000 validators
    #[arg(long, value_name = "MINUTES", value_parser = clap::value_parser!(u8).range(1..=soak::MINUTES_MAX))]
    #[arg(conflicts_with_all = ["routes", "payloads", "registrations", "rounds"])]
    soak: Option<u8>,
}

/// Why a run could not take place.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("SKIPPED: {0}")]
    Skipped(String),
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Fleet(#[from] FleetError),
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error(transparent)]
    System(#[from] std::io::Error),
}

/// Fails if this machine cannot play the run.
pub async fn check_host() -> Result<(), Error> {
    haproxy()?;
    namespaces::check_host(&[("cc", "gcc")])
        .await
        .map_err(Error::Skipped)
}

fn haproxy() -> Result<PathBuf, Error> {
    namespaces::process::find_haproxy().map_err(Error::Skipped)
}

/// Plays a run inside the namespaces that [`namespaces::enter`] made. `progress` gets a line for each
/// row of the report, or for each minute of a soak. `seed` chooses the faults of a soak.
pub async fn run(
    options: &Options,
    seed: u64,
    binary: &Path,
    dir: &Path,
    progress: impl Fn(String),
) -> Result<Report, Error> {
    namespaces::check_inside().map_err(Error::Failed)?;
    raise_open_file_limit();
    let machines = Machines::new(dir, options).await?;

    let soak = options
        .soak
        .map(|minutes| soak::Plan::new(options, minutes, seed))
        .transpose()?;

    let mut report = Report::default();
    for keys in or_all(&options.keys) {
        let mut site = Site::start(options, binary, &machines, *keys).await?;
        let played = match &soak {
            Some(plan) => soak::run(&site, plan, &mut report, &progress).await,
            None => play::rows(&site, options, &mut report, &progress).await,
        };

        if played.is_err() || !report.is_good() {
            progress(format!("logs: {}", site.fleet.keep_files().display()));
        }
        played?;
        site.stop().await?;
    }
    Ok(report)
}

fn or_all<T: clap::ValueEnum>(chosen: &[T]) -> &[T] {
    if chosen.is_empty() {
        T::value_variants()
    } else {
        chosen
    }
}
