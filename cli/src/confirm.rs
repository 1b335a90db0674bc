//! Leave to do what cannot be undone: `--yes`, or the word from somebody who has read the question.

use super::{Exit, output};
use std::io::IsTerminal as _;
use std::sync::mpsc;
use std::time::Duration;

/// How long an answer from a pipe may take: one that nobody writes to must not hold up a script.
const PIPE_PATIENCE: Duration = Duration::from_secs(5);

/// Asks, unless `yes` was given.
///
/// # Errors
/// How the command ends: usage where nobody can be asked, failed where the answer was no.
pub(crate) fn confirmed(yes: bool, question: &str) -> Result<(), Exit> {
    if yes {
        return Ok(());
    }
    output::complain(&format!("{question} Type \"yes\" to go on:"));
    match answer() {
        Some(word) if word.trim() == "yes" => Ok(()),
        Some(_) => {
            output::complain("nothing was changed");
            Err(Exit::Failed)
        }
        None => {
            output::complain("nobody can be asked here, and nothing was changed: give --yes");
            Err(Exit::Usage)
        }
    }
}

/// A line of standard input; `None` if there is none.
fn answer() -> Option<String> {
    let read = || {
        let mut line = String::new();
        let length = std::io::stdin().read_line(&mut line).ok()?;
        (length > 0).then_some(line)
    };
    if std::io::stdin().is_terminal() {
        return read();
    }
    let (sender, answered) = mpsc::channel();
    std::thread::spawn(move || sender.send(read()));
    answered.recv_timeout(PIPE_PATIENCE).ok().flatten()
}
