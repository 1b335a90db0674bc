//! The configuration of one node: from a YAML file, variables and flags to one checked [`Config`].
//!
//! Each setting is declared in [`keys::TABLE`]. [`Settings`] holds the text and origin of each;
//! [`resolve()`] parses them, checks how they fit together, and reports every problem at once. To
//! add a setting, add a row to `keys/table.rs` and read it into a field.

mod access;
pub mod archive;
mod diagnostics;
pub mod error;
pub mod exits;
pub mod files;
mod form;
pub mod keyholder;
pub mod keys;
mod listener;
mod node;
pub mod profile;
mod profile_variables;
mod resolve;
pub(crate) mod retired;
pub mod sealer;
pub mod settings;
pub mod source;
#[cfg(test)]
pub(crate) mod tests;
mod threshold;
mod traces;
pub mod tree;
pub mod values;
mod vault;
pub mod web3signer;

pub use access::{ApiConfig, AuditConfig, KeyManagerConfig};
pub use archive::{ArchiveConfig, PostgresConfig};
pub use diagnostics::Diagnostics;
pub use error::{ConfigError, Origin, Problem};
pub use listener::{Listener, ListenerName, MetricsConfig, PeerConfig};
pub use node::{
    Config, DiskConfig, ImportConfig, KeysConfig, LogConfig, NetworkConfig, NodeConfig,
};
pub use sealer::SealerConfig;
pub use settings::{FlagValue, Settings, StandIn};
pub use source::{DecryptConfig, SourceConfig};
pub use traces::TracesConfig;
pub use tree::FILE_BYTES_MAX;
pub use values::LogFormat;

use std::path::Path;
use tree::Tree;

/// The first line of the configurations that `consigner dev` writes, in every release. No other
/// file configures a development node.
pub const DEV_HEADER: &str =
    "# Written by `consigner dev` at every start; change it with --config-overlay instead.\n";

/// A checked configuration, with remarks about its sources.
#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    pub config: Config,
    /// Input that was ignored, such as a variable that names no setting.
    pub remarks: Vec<String>,
}

/// Reads the file, and overrides it with environment and flags.
pub fn load(
    file: &Path,
    environment: impl IntoIterator<Item = (String, String)>,
    flags: &[FlagValue],
) -> Result<Loaded, ConfigError> {
    resolve(&gather(file, environment, flags))
}

/// [`load`] with this process's environment and no flags, and then [`Config::check_files`].
pub fn load_and_check(file: &Path) -> Result<Loaded, ConfigError> {
    let mut loaded = load(file, environment(), &[])?;
    loaded.remarks.extend(loaded.config.check_files(file)?);
    Ok(loaded)
}

/// Collects the settings of file, environment and flags, mistakes included. The file is read once:
/// it may be a pipe.
pub fn gather(
    file: &Path,
    environment: impl IntoIterator<Item = (String, String)>,
    flags: &[FlagValue],
) -> Settings {
    let mut settings = Settings::default();
    settings.add_read_file(file, Tree::read(file));
    settings.take_environment(environment);
    settings.take_flags(flags);
    settings
}

impl Settings {
    /// Adds the node's own configuration file, as [`Tree::read`] has read it.
    fn add_read_file(&mut self, file: &Path, parsed: Result<Tree, Problem>) {
        self.add_parsed_file(file, web3signer::reject_web3signer_file(file, parsed));

        // A pipe cannot be read again, and `consigner dev` writes none.
        self.is_written_by_dev = file.is_file()
            && consigner_base::text::read(file, FILE_BYTES_MAX)
                .is_ok_and(|text| text.starts_with(DEV_HEADER));
    }
}

/// The settings of a document alone. Problems are reported against `file`.
#[must_use]
pub fn settings_in(file: &Path, document: Tree) -> Settings {
    let mut settings = Settings::default();
    settings.add_parsed_file(file, Ok(document));
    settings
}

/// Checks everything that needs no disk.
pub fn resolve(settings: &Settings) -> Result<Loaded, ConfigError> {
    if let Some(problem) = &settings.unread {
        return Err(ConfigError(
            [std::slice::from_ref(problem), &settings.problems].concat(),
        ));
    }

    let (config, mut problems) = Config::with_problems(settings);
    if !problems.is_empty() {
        // A tool that renders the file may have created it and not yet written it.
        problems
            .iter_mut()
            .for_each(|problem| problem.is_transient = files::is_empty(&settings.file));
        return Err(ConfigError(problems));
    }

    Ok(Loaded {
        config,
        remarks: settings.remarks.clone(),
    })
}

/// The variables of this process that may set keys.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| name != "CONSIGNER_CONFIG")
}
