//! `consigner run` in Web3Signer's place: one ordinary node, and the sidecar on Web3Signer's port.
//!
//! ```text
//! options -> `init` on an empty volume -> `run` -> `cluster init`, once -> `connect`
//! ```
//!
//! Node and sidecar share this process, so the container needs no supervisor.

mod certificates;
mod genesis;
mod health;
mod migrate;
pub(crate) mod mode;
mod old_keys;
mod options;
mod sidecar;
mod volume;

pub(crate) use health::check_floors;
pub(crate) use mode::Mode;

use crate::exit::{CommandResult, Exit};
use crate::platform::require_linux;
use crate::run::{self, RunArgs};
use crate::{init, output};
use consigner_node::config::{self, Settings};
use consigner_node::serve::sources::register;
use futures::FutureExt as _;
use options::Options;
use rustix::process::{Signal, getpid, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use volume::Volume;

/// Runs the stand-in until it is stopped.
pub(crate) fn main(mode: &Mode, args: &RunArgs) -> CommandResult {
    let options = Options::read(args)?;
    if !mode.dir.join(mode::CLUSTER).exists() {
        options.check_protection(args.flags())?;
    }
    if args.dry_run {
        volume::check(&mode.dir)?;
        output::line("the options and the volume are fit for a stand-in");
        return Ok(Exit::Done);
    }
    require_linux("run")?;

    // The first start makes the master key and the CAs' keys. The node reports it if this fails.
    let _hardening = consigner_keys::harden_process();
    let runtime = run::runtime()?;
    let stop = runtime.block_on(async { stop_signal() })?;
    let volume = Volume::lock(mode)?;
    let host = runtime.block_on(prepare(mode, &options, &volume).boxed_local())?;
    let settings = options.node_settings(&volume, args.flags())?;
    // The node reports a configuration that does not resolve.
    if let Ok(loaded) = config::resolve(&settings) {
        register::create_if_missing(&loaded.config)?;
    }

    let beside = async {
        tokio::select! {
            result = serve(&options, &volume, &settings, stop) => result,
            never = certificates::keep_renewing(&volume, &host) => match never {},
        }
    };
    run::node(args, &settings, runtime, beside.boxed_local())
}

/// Remembers a signal from now on. The kernel drops those for which process 1 has no handler yet.
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Brings the volume's files up to date, and returns the node's host name.
async fn prepare(mode: &Mode, options: &Options, volume: &Volume) -> CommandResult<String> {
    if !volume.cluster().exists() {
        let port = options.listen.port();
        volume.fill(&options.network, port)?;
    }

    // The stand-in's own node does not depend on this.
    if let Err(error) = migrate::restore_pause(&volume.cluster()).await {
        output::stderr_line(&format!(
            "warning: added nodes may not pause after an outage, because {error}"
        ));
    }

    let host =
        consigner_directory::place_first_node(&volume.cluster(), mode.host.as_ref(), &init::warn)?;
    certificates::renew_if_due(volume, &host).await;
    Ok(host)
}

/// Everything that happens beside the running node.
async fn serve(
    options: &Options,
    volume: &Volume,
    settings: &Settings,
    stop: impl Future<Output = ()>,
) -> CommandResult<()> {
    let config = config::resolve(settings)?.config;
    let is_restart = volume.is_formed();
    let start = async {
        volume
            .form_once(&sidecar::node_url(&config), config.rules_max)
            .await?;
        sidecar::prepare(options, volume, &config, is_restart).await
    };

    let sidecar = tokio::select! {
        biased;
        // The node may have installed its handlers after the signal came.
        () = stop => return Ok(kill_process(getpid(), Signal::TERM)?),
        sidecar = start => sidecar?,
    };

    tokio::select! {
        result = sidecar::serve(sidecar, options, volume, &config) => result,
        never = health::keep_reporting(&config) => match never {},
    }
}
