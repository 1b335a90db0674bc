//! How a command ends: its exit code, or an error that is printed in one place.

use crate::output;
use consigner_client::job::{JobError, JobResult};
use futures::FutureExt as _;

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

/// The result of a command, or of one of its steps.
pub type CommandResult<T = Exit> = JobResult<T>;

/// Runs a command that talks over the network.
pub(crate) fn run_async(command: impl Future<Output = CommandResult>) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    // Box the future; otherwise each Tokio scheduler flavour would be compiled with its own copy of
    // every command's code.
    runtime.block_on(command.boxed_local())
}

/// Prints the error, which has a line for each problem, and returns the exit code.
pub fn report(error: &JobError) -> Exit {
    error.to_string().lines().for_each(output::stderr_line);
    match error {
        JobError::Usage(_) => Exit::Usage,
        JobError::Failed(_) => Exit::Failed,
    }
}
