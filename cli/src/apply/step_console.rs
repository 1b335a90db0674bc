//! Shows what the jobs within `consigner apply` and `restore` say, in the words of their own commands.
//! It all goes to standard error, because standard output is kept for the plan and the result.

use super::RepairFlags;
use crate::cluster::{init, members, notices, resume, status};
use crate::console::{Results, Terminal};
use crate::keys::print_import_report;
use crate::output;
use consigner_client::job::JobResult;
use consigner_hosts::{StepConsole, StepResult};
use consigner_operator_cluster::Notice;
use consigner_operator_keys::{Console, Event, KeyOutcome, Question};
use std::cell::RefCell;
use std::collections::BTreeSet;

pub(crate) struct StepTerminal {
    terminal: Terminal,
    no_key_found: String,
    /// The notes on repaired keys that were shown already.
    notes: RefCell<BTreeSet<String>>,
}

impl StepTerminal {
    pub fn new(yes: bool, repair: &RepairFlags) -> Self {
        Self {
            terminal: Terminal::new(yes, Results::Stderr),
            no_key_found: repair.supply.no_key_found(),
            notes: RefCell::default(),
        }
    }

    /// A repair concerns every key, and its summary counts those that went well. Many share one note, such as
    /// that they are held, so only the first key with each note gets a line.
    fn show_first_with_its_note(&self, outcome: &KeyOutcome) {
        let Some(note) = &outcome.message else {
            return;
        };
        if self.notes.borrow_mut().insert(note.clone()) {
            self.terminal.tell(Event::Imported(outcome));
            self.terminal
                .result("  (further keys with this note are not listed)");
        }
    }
}

impl Console for StepTerminal {
    fn tell(&self, event: Event<'_>) {
        if let Event::Imported(outcome) = event
            && outcome.is_routine()
        {
            return self.show_first_with_its_note(outcome);
        }
        self.terminal.tell(event);
    }

    fn confirm(&self, question: Question<'_>) -> JobResult<()> {
        self.terminal.confirm(question)
    }
}

impl StepConsole for StepTerminal {
    fn notify(&self, notice: Notice) {
        // This notice asks for a repair. The run does that itself, and reports it if shares are still missing.
        if !matches!(notice, Notice::HolderLacksShares) {
            notices::notify(notice);
        }
    }

    fn show(&self, result: StepResult<'_>) {
        let text = match result {
            StepResult::Formed(formed) => init::describe(formed),
            StepResult::MembersChanged(change, membership) => members::describe(change, membership),
            StepResult::Status(status) => status::render_for_stderr(status),
            StepResult::Resumed(resumption) => {
                resume::warn_of_doubts(resumption);
                resume::describe(resumption)
            }
            StepResult::Repaired(report) => {
                print_import_report(report, &self.terminal);
                if report.is_empty() {
                    output::stderr_line(&self.no_key_found);
                }
                return;
            }
        };
        self.terminal.result(&text);
    }
}
