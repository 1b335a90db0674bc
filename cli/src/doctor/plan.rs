//! A configuration as `doctor` looks at it: key by key, so that a file with mistakes can be examined, too.
//!
//! In: a file, variables. Out: a [`Plan`] that answers by the path of a key. Deliberately absent: judgement
//! ([`super::checks`]), and every check that a start makes anyway ([`preflight`], told as one point).

use consigner_node::config::{self, ConfigError, Settings, keys, values};
use consigner_node::serve::preflight;
use consigner_node::user::User;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A configuration to be examined.
#[derive(Debug)]
pub struct Plan {
    /// The node's name, or the name of the file.
    pub name: String,
    /// The file.
    pub file: PathBuf,
    /// Whom the node runs as.
    pub user: User,
    /// What a start would warn of, or refuse.
    pub start: Result<Vec<String>, ConfigError>,
    settings: Settings,
}

impl Plan {
    /// Reads a file with the variables laid over it.
    ///
    /// # Errors
    /// A file that cannot be read at all; mistakes in it are in [`Self::start`].
    pub fn read(file: &Path, variables: &[(String, String)], user: Option<User>) -> Result<Self, ConfigError> {
        let settings = config::gather(file, variables.iter().cloned(), &[]);
        if let Some(problem) = &settings.unread {
            return Err(ConfigError(vec![problem.clone()]));
        }
        let user = user.unwrap_or_else(|| User::of_node(&settings));
        let start = preflight::check(&settings, &user);
        let name = settings.text("node.name").unwrap_or_else(|| file.display().to_string());
        Ok(Self { name, file: file.to_owned(), user, start, settings })
    }

    /// All texts of a key: the value, or the default. A key that this build does not have has none.
    #[must_use]
    pub fn texts(&self, path: &str) -> Vec<String> {
        keys::find(path).and_then(|key| self.settings.get(key)).map(|setting| setting.texts).unwrap_or_default()
    }

    /// The text of a key that is no list; an empty one counts as none.
    #[must_use]
    pub fn text(&self, path: &str) -> Option<String> {
        self.settings.text(path)
    }

    /// A path, relative ones from the directory of the file.
    #[must_use]
    pub fn path(&self, key: &str) -> Option<PathBuf> {
        self.settings.path(key)
    }

    /// Paths of a list.
    #[must_use]
    pub fn paths(&self, key: &str) -> Vec<PathBuf> {
        self.texts(key).iter().map(|text| self.settings.base().join(text)).collect()
    }

    /// A switch; one that is not readable counts as off.
    #[must_use]
    pub fn switch(&self, path: &str) -> bool {
        self.text(path).and_then(|text| values::switch(&text)).unwrap_or(false)
    }

    /// A whole number.
    #[must_use]
    pub fn number(&self, path: &str) -> Option<u64> {
        self.text(path).and_then(|text| text.parse().ok())
    }

    /// Where a door listens.
    #[must_use]
    pub fn listen(&self, path: &str) -> Option<SocketAddr> {
        self.text(path).and_then(|text| values::listen(&text))
    }

    /// Every key that has a value, with its texts: for looks at all of them.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, Vec<String>)> + '_ {
        keys::KEYS.iter().map(|key| (key.path, self.texts(key.path))).filter(|(_, texts)| !texts.is_empty())
    }
}
