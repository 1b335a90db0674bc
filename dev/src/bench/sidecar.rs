//! Runs `consigner connect` in front of a cluster, as beside a validator client.

use super::cpu::Meter;
use super::scratch::{Scratch, command};
use crate::deployment::Deployment;
use crate::dev::Program;
use consigner_base::error::{Context as _, Result};
use rustix::process::Signal;

/// A running sidecar, which [`Scratch`] stops.
pub struct Sidecar {
    /// `http://127.0.0.1:PORT`.
    pub url: String,
    pub meter: Meter,
}

impl Sidecar {
    /// Returns once it listens. It holds requests back until it has probed the nodes.
    pub async fn start(
        program: &Program,
        deployment: &Deployment,
        scratch: &mut Scratch,
    ) -> Result<Self> {
        let mut connect = command(program, "connect");
        connect.args(["--listen", "127.0.0.1:0"]);
        connect.args(["--endpoint", &deployment.endpoints().join(",")]);
        connect.arg("--ca").arg(&deployment.ca);
        connect.arg("--cert").arg(&deployment.client_cert);
        connect.arg("--key").arg(&deployment.client_key);

        let process = scratch.spawn(connect, Signal::TERM)?;
        process
            .wait_until_ready(async |process| announced_url(&process.output()).is_some())
            .await?;

        let url = announced_url(&process.output()).context("the sidecar names no address")?;
        let pid = process.pid().context("the sidecar has ended")?;
        Ok(Self {
            url,
            meter: Meter::start(pid, false)?,
        })
    }
}

fn announced_url(output: &str) -> Option<String> {
    let (_, rest) = output.split_once("connect: listening on ")?;
    let (url, _) = rest.split_once(',')?;
    Some(url.to_owned())
}
