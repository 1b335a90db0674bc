//! `consigner keyholder run`: opens the files and sockets that the keyholder needs before it enters
//! its sandbox.

use crate::exit::CommandResult;
use clap::Args;
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "Examples:
  consigner keyholder run --listen keyholder.sock --watermarks watermarks
  consigner keyholder run --listen keyholder.sock --watermarks watermarks --key-file sealing.key

The keyholder writes no log. Its refusals appear in the node's log, metrics and audit log.
Exit codes: 0 the connection to its node has ended, 1 failed, 2 usage.";

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Socket to listen on. By default the socket is taken from standard input, where systemd
    /// passes it
    #[arg(long, value_name = "PATH")]
    listen: Option<PathBuf>,
    /// File in which the keyholder records what it has signed; created if it is missing
    #[arg(long, value_name = "FILE")]
    watermarks: PathBuf,
    /// Key file of the local sealer, so that the node does not need it. The keyholder then seals
    /// keys only under this master key
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Security module that attests the keyholder: /dev/nsm, or the socket of a test device
    #[arg(long, value_name = "PATH")]
    nsm: Option<PathBuf>,
    /// The settings that are built into an enclave's image
    #[arg(long, value_name = "FILE", hide = true)]
    settings: Option<PathBuf>,
}

#[cfg(target_os = "linux")]
pub(super) fn main(args: &RunArgs) -> CommandResult {
    linux::serve(args)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn main(_args: &RunArgs) -> CommandResult {
    Err(consigner_client::job::usage(
        "a keyholder needs Linux for its sandbox; run it on the Linux host of its node",
    ))
}

#[cfg(target_os = "linux")]
mod linux {
    use super::RunArgs;
    use crate::exit::{CommandResult, Exit};
    use consigner_base::error::Context as _;
    use consigner_client::job::usage;
    use consigner_keyholder::nsm::Nsm;
    use consigner_keyholder::{Resources, Settings, Watermarks, socket};
    use consigner_keys::MasterKey;
    use consigner_keys::memory::scrubbed;
    use std::path::Path;

    pub(super) fn serve(args: &RunArgs) -> CommandResult {
        // A node starts its keyholder as `/proc/self/exe`, which `top` would show as "exe".
        let _cosmetic = std::fs::write("/proc/self/comm", "consigner-keys");

        // Harden the process before the key file is read. The result can be ignored here, because
        // the sandbox itself requires the hardening.
        let _hardening = consigner_keys::harden_process();

        let mut settings = args
            .settings
            .as_deref()
            .map(read_settings)
            .transpose()?
            .unwrap_or_default();
        let master_key = scrubbed(|| {
            args.key_file
                .as_deref()
                .map(MasterKey::from_key_file)
                .transpose()
        })?;
        settings.key_file_digest =
            scrubbed(|| master_key.as_ref().map(MasterKey::digest)).or(settings.key_file_digest);

        let watermarks = Watermarks::open(&args.watermarks)?;
        let nsm = args
            .nsm
            .as_deref()
            .map(|path| Nsm::open(path).with_context(|| flag_and_path("--nsm", path)))
            .transpose()?;
        let socket = match &args.listen {
            Some(path) => socket::listen(path).with_context(|| flag_and_path("--listen", path))?,
            None => socket::standard_input().ok_or_else(|| {
                usage("standard input is not a socket; specify one with --listen")
            })?,
        };

        consigner_keyholder::serve(Resources {
            socket,
            settings,
            master_key,
            watermarks,
            nsm,
        })?;
        Ok(Exit::Done)
    }

    fn read_settings(file: &Path) -> CommandResult<Settings> {
        let bytes = std::fs::read(file).with_context(|| flag_and_path("--settings", file))?;
        Ok(serde_json::from_slice(&bytes).with_context(|| flag_and_path("--settings", file))?)
    }

    fn flag_and_path(flag: &str, path: &Path) -> String {
        format!("{flag} {}", path.display())
    }
}
