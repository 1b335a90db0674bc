//! The steps of a plan, and their descriptions for the operator and for scripts.

use crate::remote::OLD_FILES;
use consigner_directory::goal::{KEYHOLDER_KEY, Service};
use consigner_directory::settings::Change;
use serde::{Serialize, Serializer};
use serde_json::json;
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The host on which the step is taken, or `None` for a request to the cluster.
    pub host: Option<String>,
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Gives the machine the directory's revisions.
    Record(Service),
    /// Installs the package. The versions are `None` where they are unknown.
    Package {
        service: Service,
        from: Option<String>,
        to: Option<String>,
    },
    /// Copies files that need no restart. Of a node's configuration, only the list of exits is copied.
    Copy(Service, Delivery),
    Restart {
        id: u64,
        delivery: Delivery,
        has_new_program: bool,
        /// Why the node may restart even if the others cannot sign meanwhile.
        waiver: Option<Waiver>,
    },
    /// Makes room for node `id` on its host: stops the `former` node, and moves its files away.
    SetAside {
        id: u64,
        former: Option<u64>,
    },
    Install(u64),
    Form,
    Add(u64),
    Promote(Vec<u64>),
    Replace {
        old: u64,
        new: u64,
    },
    Remove(u64),
    /// Stops a node that is no member any more.
    Dismiss(u64),
    /// Erases the secrets of a node that is no member any more.
    Erase(u64),
    /// Seals or erases these plain copies of master keys on the host of a node.
    Seal(u64, Vec<String>),
    Repair,
    StartSidecar {
        service: Service,
        is_running: bool,
    },
    ConfigureBalancer {
        is_new: bool,
    },
    /// Takes a backup and starts the daily timer, with the certificate of the named administrator.
    StartBackups(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waiver {
    IsDown,
    PauseAccepted,
}

/// The names of files to write, and the settings that they change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delivery {
    pub files: Vec<String>,
    pub changes: Vec<Change>,
    /// The name of the master key that a keyholder with its own unit gets.
    pub keyholder_key: Option<String>,
    /// The files that the host seals with its TPM. The keyholder's key is listed by its full path.
    pub sealed: Vec<String>,
}

impl Delivery {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.keyholder_key.is_none()
    }

    pub fn has(&self, file: &str) -> bool {
        self.files.iter().any(|name| name == file)
    }

    fn labels(&self) -> Vec<String> {
        let keyholder = self
            .keyholder_key
            .as_ref()
            .map(|_| KEYHOLDER_KEY.to_owned());
        let names = self.files.iter().cloned().chain(keyholder);
        let label = |name: String| {
            if self.sealed.contains(&name) {
                name + " (sealed with the TPM)"
            } else {
                name
            }
        };
        names.map(label).collect()
    }
}

impl Step {
    pub fn place(&self) -> &str {
        self.host.as_deref().unwrap_or("the cluster")
    }

    /// Whether the step changes nothing that a service reads.
    pub const fn is_bookkeeping(&self) -> bool {
        matches!(self.action, Action::Record(_))
    }

    pub fn changes(&self) -> &[Change] {
        self.delivery().map_or(&[], |delivery| &delivery.changes)
    }

    const fn delivery(&self) -> Option<&Delivery> {
        let (Action::Copy(_, delivery) | Action::Restart { delivery, .. }) = &self.action else {
            return None;
        };
        Some(delivery)
    }

    /// The service that the run can go on without, should this step fail.
    pub fn dispensable_service(&self) -> Option<Service> {
        match &self.action {
            Action::Restart {
                id,
                waiver: Some(Waiver::IsDown),
                ..
            }
            | Action::Seal(id, _) => Some(Service::Node(*id)),
            Action::Package {
                service: Service::Node(_),
                ..
            }
            | Action::Restart { .. }
            | Action::SetAside { .. }
            | Action::Install(_)
            | Action::Form
            | Action::Add(_)
            | Action::Promote(_)
            | Action::Replace { .. }
            | Action::Remove(_)
            | Action::Dismiss(_)
            | Action::Erase(_)
            | Action::Repair => None,
            Action::Record(service)
            | Action::Package { service, .. }
            | Action::Copy(service, _)
            | Action::StartSidecar { service, .. } => Some(service.clone()),
            Action::ConfigureBalancer { .. } => Some(Service::Balancer),
            Action::StartBackups(admin) => Some(Service::BackupTimer(admin.clone())),
        }
    }

    /// The step's name for scripts, and its description for the operator.
    fn describe(&self) -> (&'static str, String) {
        match &self.action {
            Action::Record(service) => ("record", format!("note the directory's revision for {service}")),
            Action::Package { from, to, .. } => {
                let versions = match (from, to) {
                    (_, None) => String::new(),
                    (None, Some(to)) => format!(": {to}"),
                    (Some(from), Some(to)) if from == to => format!(": another build of {to}"),
                    (Some(from), Some(to)) => format!(": {from} -> {to}"),
                };
                ("package", format!("install the package{versions}"))
            }
            Action::Copy(service, delivery) => ("copy", format!("give {service} {}", delivery.labels().join(", "))),
            Action::Restart { id, delivery, has_new_program, waiver } => {
                let mut news = delivery.labels();
                news.extend(has_new_program.then(|| "program".to_owned()));
                let mut text = format!("restart node {id}");
                if !news.is_empty() {
                    text += &format!(" with the new {}", news.join(", "));
                }
                if *waiver == Some(Waiver::PauseAccepted) {
                    text += "; SIGNING PAUSES meanwhile";
                }
                ("restart", text)
            }
            Action::SetAside { former, .. } => {
                let node = former.map_or_else(|| "the former node".to_owned(), |id| format!("node {id}"));
                ("set-aside", format!("stop {node} for good, and move its files to {OLD_FILES}"))
            }
            Action::Install(id) => ("install", format!("install and start node {id}")),
            Action::Form => ("form", "form a new cluster".to_owned()),
            Action::Add(id) => ("add", format!("let node {id} join")),
            Action::Promote(ids) => {
                let nodes: Vec<_> = ids.iter().map(|id| format!("node {id}")).collect();
                ("promote", format!("let {} vote", nodes.join(" and ")))
            }
            Action::Replace { old, new } => ("replace", format!("let node {new} join in the place of node {old}")),
            Action::Remove(id) => ("remove", format!("remove node {id} for good")),
            Action::Dismiss(id) => ("stop", format!("stop node {id} for good, if it is found there")),
            Action::Erase(id) => ("erase", format!("erase the secrets of node {id}, and keep its audit log in {OLD_FILES}")),
            Action::Seal(_, files) => ("seal", format!("leave no plain master key in {}", files.join(", "))),
            Action::Repair => (
                "repair",
                "repair the keys: give all hosts new shares. Any other signer of these keys must have been \
                 stopped for two epochs"
                    .to_owned(),
            ),
            Action::StartSidecar { service, is_running: false } => ("start", format!("start {service}")),
            Action::StartSidecar { service, is_running: true } => {
                ("restart", format!("restart {service} between two duties"))
            }
            Action::StartBackups(_) => ("backup", "take a backup, and start the daily timer".to_owned()),
            Action::ConfigureBalancer { .. } => {
                ("configure", "replace haproxy.cfg, and let HAProxy load it".to_owned())
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.describe().1)
    }
}

impl Serialize for Step {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (action, description) = self.describe();
        let step = json!({
            "host": self.host,
            "action": action,
            "description": description,
            "files": self.delivery().map_or(&[][..], |delivery| &delivery.files),
            "settings": self.changes(),
        });
        step.serialize(serializer)
    }
}
