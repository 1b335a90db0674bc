//! The steps of a restore, and their descriptions for the operator.

use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub(crate) place: String,
    pub(crate) action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Package(u64),
    SetAside,
    Restore(u64),
    Start(u64),
    Add(u64),
    Promote,
    Resume,
    Delete,
    Clients,
    Repair,
    /// Stops a node of the new cluster, and moves its files away, when the restore is taken back.
    Withdraw,
    PutBack,
}

impl Step {
    pub(crate) fn on(host: &str, action: Action) -> Self {
        Self {
            place: host.to_owned(),
            action,
        }
    }

    pub(crate) fn on_cluster(action: Action) -> Self {
        Self::on("the new cluster", action)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: ", self.place)?;
        match self.action {
            Action::Package(_) => write!(formatter, "install the package"),
            Action::SetAside => write!(
                formatter,
                "stop any old node for good, and move its files away"
            ),
            Action::Restore(id) => write!(formatter, "restore node {id}"),
            Action::Start(id) => write!(formatter, "start node {id}"),
            Action::Add(id) => write!(formatter, "let node {id} join"),
            Action::Promote => write!(formatter, "let all nodes vote"),
            Action::Resume => write!(
                formatter,
                "set the floor, and sign above it; there is no way back from here"
            ),
            Action::Delete => write!(formatter, "tell all hosts of the deleted keys"),
            Action::Clients => write!(formatter, "restart the sidecars, and update HAProxy"),
            Action::Repair => write!(formatter, "give all hosts new shares"),
            Action::Withdraw => write!(formatter, "stop the new node, and move its files away"),
            Action::PutBack => write!(formatter, "move any old node's files back, and start it"),
        }
    }
}
