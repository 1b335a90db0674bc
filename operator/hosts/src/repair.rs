//! The repair of threshold keys that follows a change of hosts or a restore. Without keystores, it first gathers
//! the keys from the shares on the hosts.

use crate::facts::Facts;
use crate::tools::{RepairJob, StepResult, Tools, connect, failure_of};
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, durable};
use consigner_directory::goal::{Goal, NODE_SETTINGS, REPAIR_BATCH, Service};
use consigner_directory::settings;
use consigner_operator_keys::gather::{BatchFile, Gatherer, LastStops};
use consigner_operator_keys::import::{ImportRequest, Scope, import, import_gathered};
use consigner_operator_keys::interrupt;
use consigner_safety::primitives::PublicKey;
use consigner_safety::threshold::agreement::WITNESSES;
use std::collections::BTreeSet;

/// How many of a host's keys for the batch file are tried, the latest first. Each interrupted run may add one.
const BATCH_KEYS_MAX: usize = 1_000;

/// How many of a host's folders with dismissed nodes are asked for shares. Each costs a call.
const FOLDERS_MAX: usize = 32;

/// The files of a node that may have shares.
pub struct SharePlace {
    pub host: String,
    /// The folder into which the node was set aside, or `None` for the installed node.
    pub folder: Option<String>,
    /// Whether a wrong share from this host is only left aside, instead of stopping the job.
    pub is_distrusted: bool,
    /// Whether the host has been dismissed. It gets no password then, because it may be compromised.
    pub is_dismissed: bool,
}

/// Where the dismissed nodes may still have shares: on a host of their own, or beside the node that has replaced them.
pub(crate) fn former_places(goal: &Goal, facts: &Facts) -> Vec<SharePlace> {
    let place = |host: &str, folder: Option<&str>| SharePlace {
        host: host.to_owned(),
        folder: folder.map(str::to_owned),
        is_distrusted: !goal.has_node_on(host),
        is_dismissed: !goal.has_node_on(host),
    };
    let is_dismissed = |config: &str| {
        settings::identity(config)
            .is_some_and(|(cluster, id)| cluster == goal.cluster && goal.node(id).is_none())
    };

    let own_hosts = goal.dismissed.values().flatten();
    let own_hosts = own_hosts.filter(|host| !goal.has_node_on(host));
    let mut places: Vec<_> = own_hosts.map(|host| place(host, None)).collect();
    for node in &goal.nodes {
        let Ok(found) = &facts.services[&Service::Node(node.id)] else {
            continue;
        };
        let host = goal.host_of(node.id);
        let set_aside = found.texts.iter().filter_map(|(path, config)| {
            let folder = path.strip_suffix(&format!("/config/{NODE_SETTINGS}"))?;
            is_dismissed(config).then(|| place(host, Some(folder)))
        });
        places.extend(set_aside.take(FOLDERS_MAX));
        places.extend(is_dismissed(found.text(NODE_SETTINGS)).then(|| place(host, None)));
    }
    places
}

impl Tools {
    /// Whether [`Self::repair`] needs a call of [`Self::gather`] first.
    pub fn must_gather(&self) -> bool {
        let repair = self.repair.as_ref();
        repair.is_some_and(|job| !job.has_keystores() && job.gathered.borrow().is_none())
    }

    /// Fails if the operator has given keystores that do not open.
    pub async fn try_keystores(&self) -> Result<()> {
        match self.repair.as_ref().filter(|job| job.has_keystores()) {
            Some(job) => job.request.supply.open_one().await,
            None => Ok(()),
        }
    }

    /// Drops the gathered keys, because other keys are wanted now.
    pub fn forget_gathered(&self) {
        if let Some(job) = &self.repair {
            job.gathered.take();
        }
    }

    /// Gets the `wanted` keys from their shares, and keeps them for the repair. It changes nothing on any host.
    /// Fails if a share is wrong, or one of the `required` keys has too few.
    pub async fn gather(
        &self,
        goal: &Goal,
        places: &[SharePlace],
        wanted: &BTreeSet<PublicKey>,
        required: &BTreeSet<PublicKey>,
    ) -> Result<()> {
        let job = self.repair.as_ref().context("the keys are whole")?;
        let mut gatherer = Gatherer::new(wanted)?;
        let recipient = format!("{}\n", gatherer.recipient().0);
        let mut failures = String::new();
        for place @ SharePlace { host, .. } in places {
            let output = self.ask(goal, place, "send-shares", &recipient).await;
            if let Err(error) = output.and_then(|output| gatherer.add(host, &output)) {
                failures.push_str(&format!("; {host}: {error}"));
            }
        }

        let batch_file = self.open_batch_file(goal, places).await?;
        let distrusted = places.iter().filter(|place| place.is_distrusted);
        let distrusted: Vec<_> = distrusted.map(|place| place.host.as_str()).collect();
        let gathered = gatherer.finish(batch_file, &distrusted)?;
        let mut lacking = required
            .iter()
            .filter(|key| !gathered.secrets.contains_key(key));
        if let Some(key) = lacking.next() {
            let count = 1 + lacking.count();
            bail!("the hosts have sent too few shares of {count} keys, such as {key}{failures}");
        }
        job.gathered.replace(Some(gathered));
        Ok(())
    }

    /// Reads the last orders in the holders' files. A host that cannot tell is left out, like one that is lost.
    pub async fn last_stops(&self, goal: &Goal, places: &[SharePlace]) -> LastStops {
        let mut stops = LastStops::default();
        for place in places {
            if let Ok(output) = self.ask(goal, place, "send-stops", "").await {
                stops.add(&place.host, place.is_distrusted, &output);
            }
        }
        stops
    }

    async fn ask(
        &self,
        goal: &Goal,
        place: &SharePlace,
        task: &str,
        input: &str,
    ) -> Result<String> {
        let passwordless = self.login.without_password();
        let login = if place.is_dismissed {
            &passwordless
        } else {
            &self.login
        };
        let task: Vec<_> = [task].into_iter().chain(place.folder.as_deref()).collect();
        let output = login.data_task(goal, &place.host, &task, input.as_bytes());
        Ok(String::from_utf8_lossy(&output.await?).into_owned())
    }

    async fn open_batch_file(&self, goal: &Goal, places: &[SharePlace]) -> Result<BatchFile> {
        let path = goal.dir.join(REPAIR_BATCH);
        let staying = places.iter().filter(|place| !place.is_dismissed);
        let hosts: BTreeSet<_> = staying.map(|place| &place.host).collect();
        let mut answers = Vec::new();
        for host in hosts.into_iter().filter(|_| path.exists()) {
            answers.extend(
                self.login
                    .data_task(goal, host, &["send-batch-keys"], &[])
                    .await,
            );
        }

        let texts = answers.iter().flat_map(|answer| str::from_utf8(answer));
        BatchFile::open(
            &path,
            texts.flat_map(|text| text.lines().rev().take(BATCH_KEYS_MAX)),
        )
    }

    /// Repairs the threshold keys within `scope`. Fails unless every key that needed shares has got them.
    pub async fn repair(&self, goal: &Goal, scope: Scope) -> Result<()> {
        let result = self.try_to_repair(goal, scope).await;
        let file = goal.dir.join(REPAIR_BATCH);
        match result {
            Err(error) if file.exists() => bail!(
                "{error}. Some keys may sign nothing until a repair succeeds, and {} may be their only copy, so go \
                 on with this very directory",
                file.display()
            ),
            result => result,
        }
    }

    async fn try_to_repair(&self, goal: &Goal, scope: Scope) -> Result<()> {
        let job = self.repair.as_ref().context("the keys are whole")?;
        let client = connect(goal)?.with_old_holders_stopped(job.are_old_holders_stopped);
        let request = ImportRequest {
            scope,
            interrupted: BatchFile::keys_in(&goal.dir.join(REPAIR_BATCH))?,
            ..job.request.clone()
        };
        let report = match job.gathered.take() {
            Some(gathered) => {
                self.keep_batch_key(goal, &gathered.batch_file).await?;
                import_gathered(&client, &request, gathered, &*self.console).await
            }
            None => import(&client, &request, &*self.console).await,
        };
        // The repair defers signals until a batch is done. Undo that, so that the later steps can be interrupted.
        let was_signalled = interrupt::stop_deferring()?;

        let report = report.map_err(failure_of("keys repair"))?;
        self.console.show(StepResult::Repaired(&report));
        if (job.has_keystores() && report.is_empty()) || !report.is_complete() {
            let hint = if job.has_keystores() && !request.interrupted.is_empty() {
                ". If the keystores lack a key of an interrupted repair, first repeat this without them"
            } else {
                ""
            };
            bail!("`consigner keys repair` has failed for the reason above{hint}");
        }
        self.erase_batch(goal, job).await?;
        if was_signalled {
            bail!("the keys are repaired, but a signal has asked to stop");
        }
        Ok(())
    }

    /// One host may withhold the key, so two must have it before any share is given up.
    async fn keep_batch_key(&self, goal: &Goal, batch_file: &BatchFile) -> Result<()> {
        let line = batch_file.key_line();
        let errors = self.on_all_nodes(goal, "keep-batch-key", &line[..]).await;
        if goal.nodes.len() < errors.len() + WITNESSES {
            bail!(
                "too few hosts can keep the key of {REPAIR_BATCH}: {}",
                errors.join("; ")
            );
        }
        Ok(())
    }

    async fn erase_batch(&self, goal: &Goal, job: &RepairJob) -> Result<()> {
        let path = goal.dir.join(REPAIR_BATCH);
        if path.try_exists()? {
            std::fs::remove_file(&path)
                .and_then(|()| durable::sync_parent(&path))
                .with_context(|| format!("{} cannot be deleted", path.display()))?;
        } else if job.has_keystores() {
            return Ok(());
        }
        let _open_nothing_without_the_file = self.on_all_nodes(goal, "erase-batch-keys", &[]).await;
        Ok(())
    }

    /// Runs a task on the host of each node, and returns the errors.
    async fn on_all_nodes(&self, goal: &Goal, task: &str, input: &[u8]) -> Vec<String> {
        let mut errors = Vec::new();
        for host in goal.nodes.iter().map(|node| goal.host_of(node.id)) {
            if let Err(error) = self.login.data_task(goal, host, &[task], input).await {
                errors.push(format!("{host}: {error}"));
            }
        }
        errors
    }
}
