//! Configuration errors: the origin, the key, and what would be allowed.

use std::path::PathBuf;
use std::{fmt, io};

/// Where a value was set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A line of the configuration file.
    File {
        /// The file as it was named.
        file: PathBuf,
        /// Line, counted from 1; 0 for the file as a whole.
        line: usize,
    },
    /// An environment variable.
    Variable(String),
    /// A flag of the command line, with its dashes.
    Flag(String),
    /// The built-in default.
    Default,
}

impl Origin {
    /// The command line as a whole, where there is no file.
    pub const COMMAND_LINE: Self = Self::File {
        file: PathBuf::new(),
        line: 0,
    };
}

/// One problem with a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Where the value was set.
    pub origin: Origin,
    /// Dotted path of the key; empty when the whole file is meant.
    pub key: String,
    /// The message.
    pub what: String,
    /// Whether it may go away by itself: a file arrives, the clock is set, a certificate is
    /// renewed.
    pub is_transient: bool,
}

impl Problem {
    /// A problem that stays until somebody fixes it.
    #[must_use]
    pub fn new(origin: Origin, key: &str, what: String) -> Self {
        Self {
            origin,
            key: key.to_owned(),
            what,
            is_transient: false,
        }
    }
}

/// Everything that is wrong with a configuration, in the order of discovery; never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError(pub Vec<Problem>);

impl ConfigError {
    /// Whether a later attempt to start may succeed without an operator's intervention.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.0.iter().all(|problem| problem.is_transient)
    }
}

/// Whether the error may go away by itself: the file could not be accessed, as opposed to having
/// invalid content.
pub(super) fn is_transient(error: &io::Error) -> bool {
    !matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge
    )
}

impl std::error::Error for ConfigError {}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { file, .. } if file.as_os_str().is_empty() => write!(out, "command line"),
            Self::File { file, line: 0 } => write!(out, "{}", file.display()),
            Self::File { file, line } => write!(out, "{}:{line}", file.display()),
            Self::Variable(name) => write!(out, "environment variable {name}"),
            Self::Flag(name) => write!(out, "flag {name}"),
            Self::Default => write!(out, "built-in default"),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.key.is_empty() {
            write!(out, "{}: {}", self.origin, self.what)
        } else {
            write!(out, "{}: {}: {}", self.origin, self.key, self.what)
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(Problem::to_string).collect();
        out.write_str(&lines.join("\n"))
    }
}
