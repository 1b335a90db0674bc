//! Problems and warnings about a configuration, collected key by key.

use super::error::{ConfigError, Problem, is_transient};
use super::settings::Settings;
use consigner_base::error::one_line;
use std::error::Error;

/// The problems and warnings so far. Each names the line, variable or flag that set its key.
#[derive(Debug)]
pub struct Diagnostics<'s> {
    settings: &'s Settings,
    /// Problems, which keep the node from starting.
    pub problems: Vec<Problem>,
    /// Warnings, which do not keep the node from starting.
    pub warnings: Vec<String>,
}

impl<'s> Diagnostics<'s> {
    /// The suffix of a warning that may be a false alarm, or is about something that an earlier
    /// release accepted.
    pub const NOT_STRICT: &'static str = " (accepted even with --strict)";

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
    pub fn warn(&mut self, key: &str, message: impl Into<String>) {
        let warning = Problem::new(self.settings.origin(key), key, message.into()).to_string();
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Adds a problem that keeps the node from starting until an operator fixes it.
    pub fn refuse(&mut self, key: &str, message: impl Into<String>) {
        self.problems
            .push(Problem::new(self.settings.origin(key), key, message.into()));
    }

    /// Adds a problem that keeps the node from starting now, but may go away by itself.
    pub fn refuse_transient(&mut self, key: &str, message: impl Into<String>) {
        self.problems.push(Problem {
            is_transient: true,
            ..Problem::new(self.settings.origin(key), key, message.into())
        });
    }

    /// Adds `error` as a problem. It counts as transient if it was caused by a file that could not
    /// be read.
    pub fn refuse_with_error(&mut self, key: &str, error: &(dyn Error + 'static)) {
        let message = one_line(error);
        let description = message
            .strip_prefix(&format!("{key}: "))
            .unwrap_or(&message);

        let mut causes = std::iter::successors(Some(error), |error| (*error).source());
        let has_transient_cause =
            causes.any(|cause| cause.downcast_ref().is_some_and(is_transient));
        if has_transient_cause {
            self.refuse_transient(key, description);
        } else {
            self.refuse(key, description);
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
