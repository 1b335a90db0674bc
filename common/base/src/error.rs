//! An opaque error type for messages to people, and one-line formatting of any error.

use std::error::Error as StdError;
use std::fmt::{self, Display};

/// The error and its causes, outermost first.
#[must_use]
pub fn one_line(error: &dyn StdError) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()) {
        let cause = cause.to_string();
        // Some libraries repeat their cause in their own text.
        if !text.contains(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }

    text
}

/// An error that callers only display, with its causes. `?` converts any error into it.
///
/// It does not implement [`std::error::Error`], because that conversion would then overlap with
/// `From<T> for T`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(String);

/// A result with the opaque [`Error`].
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// An error with this message.
    pub fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl<E: StdError> From<E> for Error {
    fn from(error: E) -> Self {
        Self(one_line(&error))
    }
}

impl Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Returns early with an [`Error`]; takes the arguments of `format!`.
#[macro_export]
macro_rules! bail {
    ($($format:tt)+) => {
        return Err($crate::error::Error::new(format!($($format)+)))
    };
}

/// Adds context to an error.
pub trait Context<T>: Sized {
    /// Fails with `what: cause`, or for `None` with `what`.
    fn context(self, what: &str) -> Result<T> {
        self.with_context(|| what.to_owned())
    }

    /// [`Self::context`] with a text that is built only on failure.
    fn with_context(self, what: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<Error>> Context<T> for std::result::Result<T, E> {
    fn with_context(self, what: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| Error(format!("{}: {}", what(), error.into())))
    }
}

impl<T> Context<T> for Option<T> {
    fn with_context(self, what: impl FnOnce() -> String) -> Result<T> {
        self.ok_or_else(|| Error(what()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Outer(&'static str, #[source] std::io::Error);

    #[test]
    fn causes_follow_once() {
        assert_eq!(
            one_line(&Outer("outer", std::io::Error::other("inner"))),
            "outer: inner"
        );
        assert_eq!(
            one_line(&Outer("outer (inner)", std::io::Error::other("inner"))),
            "outer (inner)"
        );
    }

    #[test]
    fn context_goes_before_the_causes() {
        let failed = Err::<(), _>(Outer("outer", std::io::Error::other("inner")))
            .context("first")
            .context("second");

        assert_eq!(
            failed.unwrap_err().to_string(),
            "second: first: outer: inner"
        );
        assert_eq!(None::<()>.context("missing"), Err(Error::new("missing")));
    }
}
