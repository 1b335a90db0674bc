//! The configuration under examination, read and checked by the code that `run` uses.

use consigner_node::config::{self, Config, ConfigError, Settings};
use consigner_node::serve::preflight;
use consigner_node::user::User;
use std::path::Path;

/// One node's configuration, which may have mistakes.
#[derive(Debug)]
pub struct NodeSetup {
    /// The node's name, or the name of the file.
    pub name: String,
    /// The values as they were written, to quote them.
    pub settings: Settings,
    /// The values as `run` reads them; defaults stand in for wrong ones.
    pub config: Config,
    /// The user that the node runs as.
    pub user: User,
    /// What a start would warn of, or refuse.
    pub start: Result<Vec<String>, ConfigError>,
}

impl NodeSetup {
    /// Fails only if the file cannot be read at all; mistakes in it end up in [`Self::start`].
    pub fn read(file: &Path, variables: &[(String, String)], user: Option<User>) -> Result<Self, ConfigError> {
        let settings = config::gather(file, variables.iter().cloned(), &[]);
        if let Some(problem) = &settings.unread {
            return Err(ConfigError(vec![problem.clone()]));
        }
        let user = user.unwrap_or_else(|| User::of_node(&settings));
        Ok(Self {
            name: settings.text("node.name").unwrap_or_else(|| file.display().to_string()),
            config: Config::with_problems(&settings).0,
            start: preflight::check(&settings, &user),
            settings,
            user,
        })
    }

    /// The data directory, unless the configuration lacks it.
    pub fn data_dir(&self) -> Option<&Path> {
        self.settings.text("node.data-dir").map(|_| self.config.node.data_dir.as_path())
    }
}
