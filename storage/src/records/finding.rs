//! The findings and progress of verifiers.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

/// A report lists at most this many findings, so that it stays readable.
pub const FINDINGS_MAX: usize = 1000;

/// Called during a verification with the work done and the total.
pub type Progress<'a> = &'a mut dyn FnMut(u64, u64);

/// A fault or a notice, and where it is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding<L> {
    /// The location, in the terms of the source.
    #[serde(flatten)]
    pub location: L,
    /// The description.
    pub what: String,
}

impl<L: Serialize> Finding<L> {
    /// As JSON with the text under `key`, which differs between the commands' released formats.
    pub fn to_json(&self, key: &str) -> Value {
        let mut fields = serde_json::to_value(&self.location).unwrap_or_default();
        fields[key] = self.what.as_str().into();
        fields
    }
}

impl<L: fmt::Display> fmt::Display for Finding<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location, self.what)
    }
}
