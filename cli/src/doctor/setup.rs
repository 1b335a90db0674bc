//! The configuration under examination, read and checked by the code that `run` uses.

use consigner_node::config::files::SecretFile;
use consigner_node::config::keys::KEYS;
use consigner_node::config::{self, Config, ConfigError, Settings};
use consigner_node::serve::preflight;
use consigner_node::user::User;
use std::path::Path;

/// Suffixes of settings that can name a secret file which the node never reads, because the section
/// is disabled or another login method is in use.
const UNUSED_SECRETS: &[&str] = &[
    ".token-file",
    ".secret-id-file",
    ".cert-key",
    ".client-secret-file",
    ".tls.key",
    ".tls.pkcs12",
    ".tls.pkcs12-password-file",
    ".previous-key-files",
    ".previous-passphrase-files",
];

/// One node's configuration, which may have mistakes.
#[derive(Debug)]
pub struct NodeSetup {
    /// The node's name, or the name of the file.
    pub name: String,
    /// The values as they were written, to quote them.
    pub settings: Settings,
    /// The values as `run` reads them; invalid ones are replaced by defaults.
    pub config: Config,
    /// The user that the node runs as.
    pub user: User,
    /// The warnings or errors that the node would report at startup.
    pub start: Result<Vec<String>, ConfigError>,
}

impl NodeSetup {
    /// Fails only if the file cannot be read at all; mistakes in it end up in [`Self::start`].
    pub fn read(
        file: &Path,
        variables: &[(String, String)],
        user: Option<User>,
    ) -> Result<Self, ConfigError> {
        let settings = config::gather(file, variables.iter().cloned(), &[]);
        if let Some(problem) = &settings.unread {
            return Err(ConfigError(vec![problem.clone()]));
        }

        let user = user.unwrap_or_else(|| settings.node_user());
        Ok(Self {
            name: settings
                .text("node.name")
                .unwrap_or_else(|| file.display().to_string()),
            config: Config::with_problems(&settings).0,
            start: preflight::check(&settings, &user),
            settings,
            user,
        })
    }

    /// All secret files that the configuration names. Unused ones are included, because they can
    /// still be read from disk.
    pub fn secrets(&self) -> Vec<SecretFile> {
        let mut secrets = self.config.secret_files();

        for key in KEYS
            .iter()
            .filter(|key| UNUSED_SECRETS.iter().any(|end| key.path.ends_with(*end)))
        {
            for text in self.settings.texts(key.path) {
                let path = self.settings.base().join(&text);
                if !text.is_empty() && secrets.iter().all(|known| known.path != path) {
                    let is_master_key = key.path.starts_with("keys.sealer.local.");
                    secrets.push(SecretFile {
                        key: key.path.to_owned(),
                        path,
                        is_master_key,
                    });
                }
            }
        }

        secrets
    }

    /// The data directory, unless the configuration lacks it.
    pub fn data_dir(&self) -> Option<&Path> {
        self.settings
            .text("node.data-dir")
            .map(|_| self.config.node.data_dir.as_path())
    }
}
