//! The choice between Lodestar and Prysm. The rest of the devnet is the same for both.

use super::Error;
use super::chain::Chain;
use super::lodestar::{self, Lodestar};
use super::prysm::{self, Preset, Prysm};
use super::role::Role;
use clap::ValueEnum as _;
use std::path::Path;
use std::{fmt, io};
use tokio::process::Child;

/// Whose beacon node and validator client a run uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Client {
    /// Lodestar 1.5.1 on Bellatrix; an epoch takes 16 s
    Lodestar,
    /// Prysm as released, and geth, on Fulu; an epoch takes 6.4 minutes
    Prysm,
    /// The same with a Prysm for the minimal preset; an epoch takes 96 s
    PrysmMinimal,
}

pub(super) enum Software {
    Lodestar(Lodestar),
    Prysm(Prysm),
}

impl Client {
    /// Prysm if its programs and geth are in `PATH`, otherwise Lodestar.
    pub async fn detect() -> io::Result<Self> {
        let Ok(programs) = prysm::Programs::find() else {
            return Ok(Self::Lodestar);
        };
        Ok(match programs.preset().await? {
            Preset::Mainnet => Self::Prysm,
            Preset::Minimal => Self::PrysmMinimal,
        })
    }

    pub(super) fn check_installed(self) -> Result<(), Error> {
        match self {
            Self::Lodestar => lodestar::packages().map(drop),
            Self::Prysm | Self::PrysmMinimal => prysm::Programs::find().map(drop),
        }
    }

    pub(super) const fn chain(self) -> Chain {
        match self {
            Self::Lodestar => lodestar::CHAIN,
            Self::Prysm => Preset::Mainnet.chain(),
            Self::PrysmMinimal => Preset::Minimal.chain(),
        }
    }

    /// The chain as a network file.
    pub(super) fn network_file(self) -> String {
        match self {
            Self::Lodestar => lodestar::network_file(),
            Self::Prysm => prysm::network_file(Preset::Mainnet),
            Self::PrysmMinimal => prysm::network_file(Preset::Minimal),
        }
    }

    /// The base URL of the beacon node that this validator client uses.
    pub(super) fn beacon_url(self, role: Role) -> String {
        match self {
            Self::Lodestar => lodestar::BEACON_URL.to_owned(),
            Self::Prysm | Self::PrysmMinimal => prysm::beacon_url(role),
        }
    }

    /// Whether the standby has a beacon node of its own.
    pub(super) const fn can_split(self) -> bool {
        !matches!(self, Self::Lodestar)
    }
}

/// As on the command line.
impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value()
            .map_or(Ok(()), |value| f.pad(value.get_name()))
    }
}

impl Software {
    /// Prepares the directory of a run.
    pub fn new(client: Client, dir: &Path) -> Result<Self, Error> {
        match client {
            Client::Lodestar => Lodestar::new(dir).map(Self::Lodestar),
            Client::Prysm => Prysm::new(dir, Preset::Mainnet).map(Self::Prysm),
            Client::PrysmMinimal => Prysm::new(dir, Preset::Minimal).map(Self::Prysm),
        }
    }

    /// Starts everything that these validator clients need to follow the chain.
    pub async fn start_chain(&self, genesis_time: u64, roles: &[Role]) -> io::Result<Vec<Child>> {
        match self {
            Self::Lodestar(lodestar) => Ok(vec![lodestar.start_beacon_node(genesis_time)?]),
            Self::Prysm(prysm) => prysm.start_chain(genesis_time, roles).await,
        }
    }

    /// Starts a validator client on the beacon node of `role`, with the flags of
    /// docs/getting-started/validator-clients.md. Its name is its graffiti, so two clients make
    /// rival blocks.
    pub fn start_client(&self, name: &str, role: Role, signer_url: &str) -> io::Result<Child> {
        match self {
            Self::Lodestar(lodestar) => lodestar.start_client(name, signer_url),
            Self::Prysm(prysm) => prysm.start_client(name, role, signer_url),
        }
    }
}
