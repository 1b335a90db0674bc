//! How a job of the operator fails.

use consigner_base::error::Error;
use std::fmt::{self, Display};

/// Why a job has not been done. The text has a line for each problem, and names the way out.
///
/// `?` converts any other error into [`Self::Failed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobError {
    /// The request, or a file that it names, is wrong. Repeating it cannot help.
    Usage(String),
    Failed(String),
}

pub type JobResult<T> = Result<T, JobError>;

pub fn usage(message: impl Display) -> JobError {
    JobError::Usage(message.to_string())
}

pub fn failed(message: impl Display) -> JobError {
    JobError::Failed(message.to_string())
}

impl JobError {
    /// For a job that is a step of another, whose own request was not at fault.
    pub fn into_error(self) -> Error {
        let (Self::Usage(message) | Self::Failed(message)) = self;
        Error::new(message)
    }
}

impl<E: Into<Error>> From<E> for JobError {
    fn from(error: E) -> Self {
        failed(error.into())
    }
}

impl Display for JobError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Usage(message) | Self::Failed(message)) = self;
        formatter.write_str(message)
    }
}
