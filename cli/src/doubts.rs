//! A doubt is never exit code 0.

use crate::exit::Exit;
use crate::output;
use crate::overview::join_escaped;

/// Prints the doubts about a command's result, and returns its exit code.
pub(crate) fn conclude(exit: Exit, doubts: &[String]) -> Exit {
    for doubt in doubts {
        output::stderr_line(&join_escaped(&[format!("warning: {doubt}")]));
    }
    if exit == Exit::Done && !doubts.is_empty() {
        return Exit::Partly;
    }
    exit
}
