//! The error type of the operator's jobs. It tells a wrong request from a failure, because only a failure
//! is worth repeating.

use consigner_base::error::Error;
use std::fmt::{self, Display};

/// Why a job was not done. The text has a line for each problem, and says what to do about it.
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
    /// Converts this into a plain error. Use it when the job is a step of another job, so that a usage
    /// error of the step is not blamed on the operator's request.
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
