//! What can go wrong during one of the operator's commands.

use crate::init::front::{Call, Front, Handling};
use consigner_wire::path;
use tokio_util::sync::CancellationToken;

/// What a member writes into the log before the command. `init::lies` has the wrong answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// Takes one of the cluster's keys out.
    Hides,
    /// Lists the keys that sign elsewhere.
    Invents,
    /// Lists those of them that this cluster has deleted.
    Relists,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Fault {
    pub lie: Option<Lie>,
    /// The command gets no answer to this one of the calls that change keys, counted from 0.
    pub dies_at: Option<usize>,
    /// Whether that call still reaches the node.
    pub arrives: bool,
}

impl Fault {
    /// Has the front hold the call at which the command dies. The token is cancelled once it does.
    pub fn hold_call(self, front: &Front) -> CancellationToken {
        let command = CancellationToken::new();
        let Some(dies_at) = self.dies_at else {
            return command;
        };

        let held = command.clone();
        let mut changes = 0..;
        front.meddle(move |call| {
            if !changes_keys(&call) || changes.next() != Some(dies_at) {
                return Handling::Forward(Box::new(Some));
            }
            if !self.arrives {
                held.cancel();
                return Handling::Answer(None);
            }
            let held = held.clone();
            Handling::Forward(Box::new(move |_| {
                held.cancel();
                None
            }))
        });
        command
    }
}

fn changes_keys(Call { uri, body }: &Call) -> bool {
    match uri.path() {
        path::HOLDER => body["inspect"].is_null(),
        path::KEYS_IMPORT => {
            body["shared"][0].is_string() || body["encrypted"]["keys"][0].is_object()
        }
        route => route == path::KEYS_DELETE && body["pubkeys"][0].is_string(),
    }
}
