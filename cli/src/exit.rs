//! How a command ends: its exit code, or an error that is printed in one place.

use crate::output;
use consigner_base::error::Error;
use futures::FutureExt as _;
use std::fmt::{self, Display};

/// The exit codes of all commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Everything was done.
    Done = 0,
    /// Nothing useful was done.
    Failed = 1,
    /// The command line, or a file that it names, is wrong.
    Usage = 2,
    /// Done in part; each item was reported.
    Partly = 3,
}

impl Exit {
    /// The exit code of a command that handles several items.
    pub const fn from_failures(failed: usize, total: usize) -> Self {
        match failed {
            0 => Self::Done,
            _ if failed == total => Self::Failed,
            _ => Self::Partly,
        }
    }
}

/// An error that ends a command. `?` converts any other error into one, with exit code 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandError {
    exit: Exit,
    message: String,
}

/// The result of a command, or of one of its steps.
pub type CommandResult<T = Exit> = Result<T, CommandError>;

/// An error with exit code 1.
pub fn failed(message: impl Display) -> CommandError {
    CommandError {
        exit: Exit::Failed,
        message: message.to_string(),
    }
}

/// An error with exit code 2.
pub fn usage(message: impl Display) -> CommandError {
    CommandError {
        exit: Exit::Usage,
        message: message.to_string(),
    }
}

/// Runs a command that talks over the network.
pub(crate) fn run_async(command: impl Future<Output = CommandResult>) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    // Box the future; otherwise each Tokio scheduler flavour would be compiled with its own copy of
    // every command's code.
    runtime.block_on(command.boxed_local())
}

impl<E: Into<Error>> From<E> for CommandError {
    fn from(error: E) -> Self {
        failed(error.into())
    }
}

impl Display for CommandError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl CommandError {
    /// Prints the error, which has a line for each problem, and returns the exit code.
    pub fn report(&self) -> Exit {
        self.message.lines().for_each(output::stderr_line);
        self.exit
    }
}
