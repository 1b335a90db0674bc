//! The variables that turn the stand-in on, and say where it lives.

use crate::exit::CommandResult;
use consigner_client::job::{failed, usage};
use consigner_directory::ContainerHost;
use consigner_node::config::values;
use std::path::PathBuf;

/// The opt-in, and the beginning of the other names.
pub(super) const SWITCH: &str = "CONSIGNER_STAND_IN";
pub(super) const DIR: &str = "CONSIGNER_STAND_IN_DIR";
const HOST: &str = "CONSIGNER_STAND_IN_HOST";
pub(super) const ACCEPT_DELETED: &str = "CONSIGNER_STAND_IN_ACCEPT_DELETED";

/// The volume's directory of `consigner init`.
pub(super) const CLUSTER: &str = "cluster";

/// The image's volume.
const DEFAULT_DIR: &str = "/var/lib/consigner";

/// Names the metrics listener once Web3Signer's port is open. A health check cannot work that out,
/// because it does not see the options.
pub(super) const HEALTH_FILE: &str = "health-url";

/// A stand-in that the environment asks for.
#[derive(Debug)]
pub(crate) struct Mode {
    pub(super) dir: PathBuf,
    pub(super) host: Option<ContainerHost>,
}

impl Mode {
    /// Reads the variables. A command with `--config` is about an ordinary node, which may run in
    /// the same container. `CONSIGNER_CONFIG` does not count, because the image always sets it.
    pub(crate) fn read() -> CommandResult<Option<Self>> {
        let is_config_flag = |word: &str| word.split('=').next() == Some("--config");
        if std::env::args_os().any(|word| is_config_flag(&word.to_string_lossy())) {
            return Ok(None);
        }

        if !is_on(SWITCH)? {
            return Ok(None);
        }

        let host = variable(HOST)
            .map(|text| ContainerHost::parse(&text))
            .transpose()
            .map_err(|reason| usage(format!("{HOST}: {reason}")))?;
        let dir = std::path::absolute(variable(DIR).as_deref().unwrap_or(DEFAULT_DIR))?;
        Ok(Some(Self { dir, host }))
    }

    /// The directory that commands in the container use if they are given no cluster.
    pub(crate) fn cluster(&self) -> PathBuf {
        self.dir.join(CLUSTER)
    }

    /// Where `consigner health` asks.
    pub(crate) fn health_url(&self) -> CommandResult<String> {
        let url = consigner_directory::batch::read(&self.dir.join(HEALTH_FILE)).map_err(|_| {
            failed("not ready: the stand-in has not opened Web3Signer's port yet; see its log")
        })?;
        Ok(url.trim().to_owned())
    }
}

pub(super) fn is_on(name: &str) -> CommandResult<bool> {
    variable(name)
        .map_or(Some(false), |text| values::switch(&text))
        .ok_or_else(|| usage(format!("{name} must be true or false")))
}

/// Compose passes a variable that is not set as an empty one.
fn variable(name: &str) -> Option<String> {
    let text = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!text.is_empty()).then_some(text)
}
