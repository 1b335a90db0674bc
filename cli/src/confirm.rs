//! Asks the operator to confirm irreversible actions, with `--yes` or by typing "yes".

use crate::exit::CommandResult;
use crate::{output, progress};
use consigner_client::job::{failed, usage};
use std::fs::File;
use std::io::{BufRead as _, BufReader, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::sync::mpsc;
use std::time::Duration;

/// How long to wait for an answer from a pipe, so that a script does not hang on a pipe that nobody
/// writes to.
const PIPE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the question, unless `yes` was given. A question that nobody answers means no.
pub(crate) fn require_confirmation(yes: bool, question: &str) -> CommandResult<()> {
    if yes {
        return Ok(());
    }

    output::stderr_line(&format!("{question} Type \"yes\" to go on:"));
    match progress::interrupt(read_answer) {
        Some(word) if word.trim() == "yes" => Ok(()),
        Some(_) => Err(failed("nothing was changed")),
        None => Err(usage(
            "cannot ask for confirmation, so nothing was changed: give --yes",
        )),
    }
}

/// For a risk that the command has found by itself. Whoever gave `--yes` has not seen it yet, so it is
/// printed then too.
pub(crate) fn confirm_risk(yes: bool, statement: &str) -> CommandResult<()> {
    if yes {
        output::stderr_line(&format!("warning: {statement}"));
    }
    require_confirmation(yes, statement)
}

/// A line of standard input; `None` if there is none.
fn read_answer() -> Option<String> {
    let read_line = || {
        let mut line = String::new();
        // Without reading ahead, because the next line may answer a command that this one starts.
        let input = File::from(std::io::stdin().as_fd().try_clone_to_owned().ok()?);
        let length = BufReader::with_capacity(1, input)
            .read_line(&mut line)
            .ok()?;
        (length > 0).then_some(line)
    };
    if std::io::stdin().is_terminal() {
        return read_line();
    }

    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(read_line()));
    receiver.recv_timeout(PIPE_TIMEOUT).ok().flatten()
}
