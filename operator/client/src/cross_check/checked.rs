//! A value together with the reasons to doubt it. With threshold keys, an answer that the hosts have not
//! confirmed may be a lie, so a caller must not be able to use it without noticing.

use crate::CallError;
use consigner_base::error::one_line;

/// A result, with the reasons why it may be wrong or may not hold.
///
/// The value is private, so each caller must say what becomes of the doubts.
#[derive(Debug)]
#[must_use]
pub struct Checked<T> {
    value: T,
    pub doubts: Vec<String>,
}

impl<T> Checked<T> {
    pub const fn sure(value: T) -> Self {
        Self {
            value,
            doubts: Vec::new(),
        }
    }

    /// Returns the value, or an error if there is any doubt about it.
    pub fn certain(self) -> Result<T, CallError> {
        if self.doubts.is_empty() {
            return Ok(self.value);
        }
        Err(CallError::Holders {
            reason: self.doubts.join("; "),
            is_transient: false,
        })
    }

    /// Returns the value, and appends its doubts to `doubts`, which the caller must report.
    pub fn take(self, doubts: &mut Vec<String>) -> T {
        doubts.extend(self.doubts);
        self.value
    }

    /// Returns the value and drops its doubts. `_because` tells the reader why a wrong value does no harm.
    pub fn despite_doubts(self, _because: &'static str) -> T {
        self.value
    }

    pub fn as_ref(&self) -> Checked<&T> {
        Checked::doubted(&self.value, self.doubts.clone())
    }

    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Checked<U> {
        Checked::doubted(change(self.value), self.doubts)
    }

    pub(super) fn doubted(value: T, doubts: impl IntoIterator<Item = String>) -> Self {
        Self {
            value,
            doubts: doubts.into_iter().collect(),
        }
    }

    /// Wraps `value`, with the error of `check` as its doubt if the check has failed.
    pub(super) fn doubted_by(value: T, check: Result<(), CallError>) -> Self {
        Self::doubted(value, check.err().map(|error| one_line(&error)))
    }
}
