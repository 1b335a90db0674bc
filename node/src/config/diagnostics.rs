//! Problems and warnings about a configuration, collected key by key.

use super::error::{ConfigError, Problem, is_transient};
use super::settings::Settings;
use consigner_base::error::one_line;
use std::error::Error;

/// The problems and warnings so far. Each names the line, variable or flag that set its key.
#[derive(Debug)]
pub struct Diagnostics<'s> {
    settings: &'s Settings,
    /// Why a node would not start.
    pub problems: Vec<Problem>,
    /// Warnings, which do not prevent a start.
    pub warnings: Vec<String>,
}

impl<'s> Diagnostics<'s> {
    /// The suffix of a warning that may be a false alarm.
    pub const NOT_STRICT: &'static str = " (--strict lets this pass)";

    /// An empty collection.
    #[must_use]
    pub const fn new(settings: &'s Settings) -> Self {
        Self {
            settings,
            problems: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Adds a warning; the node still starts.
    pub fn warn(&mut self, key: &str, what: impl Into<String>) {
        let warning = Problem::new(self.settings.origin(key), key, what.into()).to_string();
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// The node does not start until somebody fixes this.
    pub fn refuse(&mut self, key: &str, what: impl Into<String>) {
        self.problems
            .push(Problem::new(self.settings.origin(key), key, what.into()));
    }

    /// The node does not start now, but may later.
    pub fn refuse_transient(&mut self, key: &str, what: impl Into<String>) {
        self.problems.push(Problem {
            is_transient: true,
            ..Problem::new(self.settings.origin(key), key, what.into())
        });
    }

    /// The node does not start: for now if a file could not be read, else until it is fixed.
    pub fn failed(&mut self, key: &str, error: &(dyn Error + 'static)) {
        let message = one_line(error);
        let what = message
            .strip_prefix(&format!("{key}: "))
            .unwrap_or(&message);

        let mut causes = std::iter::successors(Some(error), |error| (*error).source());
        if causes.any(|cause| cause.downcast_ref().is_some_and(is_transient)) {
            self.refuse_transient(key, what);
        } else {
            self.refuse(key, what);
        }
    }

    /// The warnings, or the problems if there are any.
    pub fn finish(self) -> Result<Vec<String>, ConfigError> {
        if self.problems.is_empty() {
            Ok(self.warnings)
        } else {
            Err(ConfigError(self.problems))
        }
    }
}
