//! Hosts and a cluster in memory. They take every step as it comes, and judge it by what is really
//! there, of which the planner sees only a part.

use crate::cluster::Cluster;
use crate::facts::{Facts, ServiceFacts, State};
use crate::findings::Refusal;
use crate::options::Options;
use crate::plan::{Action, Plan, Step, plan};
use consigner_base::error::Error;
use consigner_directory::checksum;
use consigner_directory::goal::{
    File, FileKind, Goal, NODE_SETTINGS, Node, Protection, Service, Target,
};
use consigner_directory::revisions::{self, Revisions};
use consigner_safety::hosts::{Formation, Split};
use std::collections::{BTreeMap, BTreeSet};

const CLUSTER: &str = "cccccccccccccccccccccccccccccccc";
pub const CERTIFICATE: &str = "tls/api.pem";

/// A copy of the directory, with what `consigner init` does to it.
#[derive(Clone)]
pub struct Directory {
    pub goal: Goal,
    /// Every change that this copy has seen.
    changes: Vec<String>,
    last_id: u64,
}

impl Directory {
    pub fn new(size: u64) -> Self {
        let goal = Goal {
            protection: Protection::Off,
            dir: "cluster".into(),
            cluster: CLUSTER.to_owned(),
            former_clusters: Vec::new(),
            is_restore_unfinished: false,
            formation: Formation::New,
            revisions: Revisions::default(),
            content: String::new(),
            revision_folders: Vec::new(),
            data_dir: String::new(),
            nodes: Vec::new(),
            dismissed: BTreeMap::new(),
            stopped: [].into(),
            master_keys: Vec::new(),
            targets: BTreeMap::new(),
        };
        let mut directory = Self {
            goal,
            changes: Vec::new(),
            last_id: 0,
        };
        for id in 1..=size {
            directory.add(&format!("host{id}"), None);
        }
        directory
            .goal
            .nodes
            .iter_mut()
            .for_each(|node| node.joins = false);
        directory.goal.formation = Formation::New;
        directory
    }

    pub fn copy(&self) -> Self {
        let mut copy = self.clone();
        if copy.goal.formation != Formation::Formed {
            copy.goal.formation = Formation::Unknown;
        }
        copy
    }

    pub fn add(&mut self, host: &str, replaced: Option<u64>) {
        self.last_id += 1;
        let id = self.last_id;
        let replaces = replaced.map_or(vec![], |old| {
            [self.remove(old).replaces, vec![old]].concat()
        });
        let peer_addr = host.to_owned();
        self.goal.nodes.push(Node {
            id,
            url: String::new(),
            peer_addr,
            source_ip: None,
            joins: true,
            replaces,
        });
        self.goal.formation = Formation::Formed;

        let file = |text: String, kind| File {
            content: text.into_bytes().into(),
            kind,
        };
        let settings = format!("node.id: {id}\ncluster.id: {CLUSTER}\nlog.level: a");
        let files = BTreeMap::from([
            (
                NODE_SETTINGS.to_owned(),
                file(settings, FileKind::ReadAtStart),
            ),
            (
                CERTIFICATE.to_owned(),
                file(id.to_string(), FileKind::Reloaded),
            ),
        ]);
        let target = Target {
            host: host.to_owned(),
            files,
            is_optional: false,
        };
        self.goal.targets.insert(Service::Node(id), target);
        self.record(format!("add {id} on {host}"));
    }

    pub fn remove(&mut self, id: u64) -> Node {
        let target = self.goal.targets.remove(&Service::Node(id)).unwrap();
        self.goal.dismissed.insert(id, Some(target.host));
        self.record(format!("remove {id}"));
        self.goal
            .nodes
            .extract_if(.., |node| node.id == id)
            .next()
            .unwrap()
    }

    pub fn edit(&mut self, file: &str) {
        for target in self.goal.targets.values_mut() {
            target.files.get_mut(file).unwrap().content.push(b'x');
        }
        self.record(format!("edit {file}"));
    }

    fn record(&mut self, change: String) {
        self.changes.push(change);
        self.goal.revisions.advance(CLUSTER, &self.changes.concat());
    }
}

#[derive(Clone, Default)]
pub struct Host {
    pub found: ServiceFacts,
    pub is_off: bool,
    pub refuses_ssh: bool,
    node: Option<u64>,
    /// Those of the copy that has last written to it.
    changes: Vec<String>,
}

#[derive(Default)]
pub struct World {
    pub hosts: BTreeMap<String, Host>,
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// Among whom the keys are split, if they are.
    pub holders: Option<BTreeSet<u64>>,
    /// Whether a firewall keeps the administrator from every node's API.
    pub is_unseen: bool,
    former_members: BTreeSet<u64>,
}

impl World {
    pub fn host(&mut self, name: &str) -> &mut Host {
        self.hosts.entry(name.to_owned()).or_default()
    }

    pub fn plan(&self, directory: &Directory, options: &Options) -> Result<Plan, Refusal> {
        let goal = &directory.goal;
        let look = |target: &Target| {
            let host = self.hosts.get(&target.host).cloned().unwrap_or_default();
            let program = Some("/usr/bin/consigner".to_owned());
            let answers = !host.is_off && !host.refuses_ssh;
            answers
                .then_some(ServiceFacts {
                    program,
                    ..host.found
                })
                .ok_or(Error::new("no answer"))
        };
        let facts = Facts {
            services: goal
                .targets
                .iter()
                .map(|(service, target)| (service.clone(), look(target)))
                .collect(),
            cluster: self.cluster(goal),
        };
        plan(goal, options, &facts)
    }

    /// Returns the last plan, which has no steps.
    pub fn apply(&mut self, directory: &mut Directory, options: &Options) -> Result<Plan, Refusal> {
        let mut done = Vec::new();
        loop {
            let plan = self.plan(directory, options)?;
            if plan.steps.is_empty() {
                return Ok(plan);
            }
            for step in plan.steps {
                assert!(!done.contains(&step), "planned again: {step}");
                self.take(directory, &step);
                done.push(step);
            }
        }
    }

    pub fn take(&mut self, directory: &mut Directory, step: &Step) {
        let has_signed = self.signs();
        if let Some(host) = &step.host {
            self.take_on_host(directory, host, &step.action);
        } else {
            self.take_in_cluster(&mut directory.goal, &step.action);
        }
        assert!(self.signs() || !has_signed, "signing has stopped: {step}");
    }

    /// What a run leaves that is killed within this step.
    pub fn begin(&mut self, directory: &mut Directory, step: &Step) {
        if let Action::Restart { id, delivery, .. } = &step.action {
            self.write(directory, *id, &delivery.files);
            self.host(step.place()).found.is_unconfirmed = true;
        } else if matches!(step.action, Action::SetAside { .. }) {
            self.take(directory, step);
            self.host(step.place()).found.has_data = true;
        } else if step.action == Action::Form {
            self.take(directory, step);
            directory.goal.formation = Formation::Forming;
        } else if let Action::Replace { new, .. } = step.action {
            self.learners.insert(new);
        }
    }

    fn take_on_host(&mut self, directory: &mut Directory, host: &str, action: &Action) {
        let occupant = self.host(host).node;
        if let Action::Record(Service::Node(id)) = action {
            self.write(directory, *id, &[]);
        } else if let Action::Copy(Service::Node(id), delivery) = action {
            self.write(directory, *id, &delivery.files);
        } else if let Action::Restart { id, delivery, .. } = action {
            let state = std::mem::take(&mut self.host(host).found.state);
            assert_ne!(state, State::Stopped, "a stopped node is started");
            assert!(
                state == State::Failing || self.signs(),
                "the others do not sign"
            );
            self.write(directory, *id, &delivery.files);
            self.start(host);
        } else if let Action::Install(id) = action {
            assert!(!self.is_member(*id), "a member gets an empty disk");
            assert!(
                occupant == Some(*id) || !self.host(host).found.has_data,
                "data is overwritten"
            );
            directory.goal.formation = directory.goal.formation.max(Formation::Installing);
            self.host(host).node = Some(*id);
            self.write(
                directory,
                *id,
                &[NODE_SETTINGS.to_owned(), CERTIFICATE.to_owned()],
            );
            self.start(host);
        } else if let Action::Dismiss(id) = action {
            assert!(!self.is_member(*id), "a member is stopped");
            directory.goal.stopped.insert(*id);
            if occupant == Some(*id) {
                self.host(host).found.state = State::Stopped;
            }
        } else if let Action::Erase(id) = action {
            assert!(!self.is_member(*id), "a member is erased");
            assert!(self.signs(), "what is erased may still be needed");
            directory.goal.dismissed.insert(*id, None);
            if occupant == Some(*id) && !self.host(host).is_off && !self.host(host).refuses_ssh {
                *self.host(host) = Host::default();
            }
        } else {
            assert!(matches!(action, Action::SetAside { .. }), "{action:?}");
            assert!(occupant.is_none_or(|id| directory.goal.dismissed.contains_key(&id)));
            *self.host(host) = Host::default();
        }
    }

    fn take_in_cluster(&mut self, goal: &mut Goal, action: &Action) {
        let wanted: BTreeSet<_> = goal.nodes.iter().map(|node| node.id).collect();
        if *action == Action::Form {
            // No node is installed under a member's id, so those of a cluster refuse to form again.
            if self.voters.is_empty() {
                self.voters = wanted;
            }
            goal.formation = Formation::Formed;
            return;
        }

        assert!(self.has_quorum(), "{action:?}");
        if let Action::Add(id) | Action::Replace { new: id, .. } = action {
            assert!(self.runs(*id) && !self.former_members.contains(id));
            self.learners.insert(*id);
        }
        if let Action::Promote(ids) = action {
            self.voters.extend(ids);
        } else if let Action::Replace { new, .. } = action {
            self.voters.insert(*new);
        } else if *action == Action::Repair {
            assert!(wanted.iter().all(|id| self.runs(*id)));
            self.holders = Some(wanted);
        }
        if let Action::Remove(old) | Action::Replace { old, .. } = action {
            assert!(goal.dismissed.contains_key(old), "nobody has ordered this");
            self.voters.remove(old);
            self.former_members.insert(*old);
        }
        self.learners = &(&self.learners - &self.voters) - &self.former_members;
        assert!(self.voters.len() <= 7);
    }

    fn write(&mut self, directory: &Directory, id: u64, files: &[String]) {
        let target = &directory.goal.targets[&Service::Node(id)];
        let host = self.host(&target.host);
        assert!(!host.is_off && !host.refuses_ssh && host.node == Some(id));
        assert!(
            directory.changes.starts_with(&host.changes),
            "an outdated copy writes"
        );
        host.changes.clone_from(&directory.changes);

        let revisions = (revisions::FILE, directory.goal.revisions.to_string().into());
        for (name, text) in files
            .iter()
            .map(|file| (file.as_str(), target.text(file)))
            .chain([revisions])
        {
            host.found
                .checksums
                .insert(name.to_owned(), checksum(&text));
            host.found.texts.insert(name.to_owned(), text);
        }
    }

    pub fn start(&mut self, host: &str) {
        let host = self.host(host);
        if host.node.is_some() {
            host.found.state = State::Running;
            host.found.has_data = true;
            host.found.is_unconfirmed = false;
        }
    }

    fn cluster(&self, goal: &Goal) -> Cluster {
        let wanted: BTreeSet<_> = goal.nodes.iter().map(|node| node.id).collect();
        let mut cluster = Cluster::default();
        if self.is_unseen {
            return cluster;
        }
        cluster
            .answering
            .extend(wanted.iter().filter(|id| self.runs(**id)));
        let is_new = |id: &&u64| !self.is_member(**id) && !self.former_members.contains(id);
        cluster
            .waiting
            .extend(cluster.answering.iter().filter(is_new));
        if !cluster.answering.iter().any(|id| self.is_member(*id)) {
            return cluster;
        }

        for id in &self.voters | &self.learners {
            let is_ready = self.runs(id) && self.has_quorum();
            cluster
                .members
                .insert(id, (!is_ready).then(|| "down".to_owned()));
            cluster.capacity.ready.extend(is_ready.then_some(id));
        }
        cluster.leader = cluster
            .capacity
            .ready
            .intersection(&self.voters)
            .next()
            .copied();
        cluster.capacity.voters.clone_from(&self.voters);
        if let Some(dealt) = &self.holders {
            let holders = dealt & &cluster.capacity.ready;
            cluster.capacity.splits.insert(Split {
                holders,
                needed: (2 * dealt.len()).div_ceil(3),
            });
            cluster.needs_repair = cluster.answering == wanted && *dealt != wanted;
            cluster.may_need_former_holders = cluster.answering != wanted || *dealt != wanted;
        }
        cluster
    }

    fn is_member(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    fn runs(&self, id: u64) -> bool {
        let mut hosts = self.hosts.values();
        hosts
            .any(|host| host.node == Some(id) && !host.is_off && host.found.state == State::Running)
    }

    fn has_quorum(&self) -> bool {
        2 * self.voters.iter().filter(|id| self.runs(**id)).count() > self.voters.len()
    }

    pub fn signs(&self) -> bool {
        let has_holders = |dealt: &BTreeSet<u64>| {
            let signers = dealt
                .iter()
                .filter(|id| self.runs(**id) && self.is_member(**id));
            3 * signers.count() >= 2 * dealt.len()
        };
        self.has_quorum() && self.holders.as_ref().is_none_or(has_holders)
    }
}
