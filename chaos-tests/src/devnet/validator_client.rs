//! A validator client that runs throughout, with its tap and its beacon node.

use super::Error;
use super::beacon::Beacon;
use super::role::Role;
use super::software::{Client, Software};
use super::tap::Tap;
use crate::oracle::history::Clock;
use std::io;
use tokio::process::Child;

pub(super) struct ValidatorClient {
    pub role: Role,
    pub beacon: Beacon,
    pub tap: Tap,
    process: Option<Child>,
}

impl ValidatorClient {
    /// Starts only the tap.
    pub async fn new(client: Client, role: Role, clock: Clock) -> Result<Self, Error> {
        Ok(Self {
            role,
            beacon: Beacon::new(client.beacon_url(role))?,
            tap: Tap::start(clock, role.sidecar_address()).await?,
            process: None,
        })
    }

    pub fn start(&mut self, software: &Software) -> io::Result<()> {
        self.process = Some(software.start_client(self.role.name(), self.role, &self.tap.url)?);
        Ok(())
    }

    /// Kills the client. Fails if it has ended by itself, which the other client would hide.
    pub async fn stop(&mut self) -> Result<(), Error> {
        let Some(mut process) = self.process.take() else {
            return Ok(());
        };
        if let Some(status) = process.try_wait()? {
            let name = self.role.name();
            return Err(Error::Failed(format!(
                "the client `{name}` ended with {status}; see {name}.log"
            )));
        }
        Ok(process.kill().await?)
    }
}
