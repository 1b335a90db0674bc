//! The stand-in's volume. It holds a directory of `consigner init`, whose node 1 runs in its folder.
//!
//! The directory appears by one rename, with the file [`NOT_FORMED`] in it. Only that file allows a
//! cluster to be formed, and it is gone before Web3Signer's port first opens. So a first start can
//! be killed at any point, and no loss of files makes a used directory look new.

use super::mode::{CLUSTER, DIR, HEALTH_FILE, Mode, SWITCH};
use crate::cluster::notices::notify;
use crate::exit::CommandResult;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::Context as _;
use consigner_client::job::{failed, usage};
use consigner_cluster::policy;
use consigner_directory::batch;
use consigner_node::config::NetworkConfig;
use consigner_node::config::profile::Profile;
use consigner_storage::identity::INITIALIZED;
use std::fs::{DirBuilder, File};
use std::num::NonZeroU32;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const UNFINISHED: &str = "cluster.unfinished";
const DATA: &str = "cluster/node1/data";

/// Holds the first policy.
const NOT_FORMED: &str = "not-formed.yaml";

/// The folders of the sidecar's two certificates.
pub(super) const CLIENT: &str = "clients/validator";
pub(super) const KEY_MANAGER: &str = "admins/key-manager";

const KEY_MANAGER_ROLE: &str = "  key-manager: {keys: all, operations: [\"keymanager.*\"]}\n";

const SHARED_SETTINGS: &str = "
# As with Web3Signer, tools may manage keys.
keymanager: {enabled: true}
";

/// What 0.4.0 also wrote there. It turned the pause off for good, and for every node.
const RELEASED_SETTING: &str = "cluster: {pause-after-outage: false}";
const RELEASED_COMMENT: &str = ", and signing resumes by itself after any outage";

/// How far the node's own ports lie above Web3Signer's.
const PORT_DISTANCE: u16 = 10;

/// Longer than the commands wait by themselves.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(300);

/// A volume that no other stand-in uses.
pub(super) struct Volume {
    dir: PathBuf,
    lock: File,
}

/// Refuses a volume that is neither empty nor whole.
pub(super) fn check(dir: &Path) -> CommandResult<()> {
    let cluster = dir.join(CLUSTER);
    if cluster.join(NOT_FORMED).exists() || dir.join(DATA).join(INITIALIZED).exists() {
        return Ok(());
    }
    if cluster.exists() {
        // This names the cause if the directory belongs to another user.
        batch::list(&cluster)?;
        return Err(usage(format!(
            "{} has lost the keys and their slashing history, so nothing is started. If the \
             cluster has other nodes, replace this one (docs/runbooks/members.md). If not, start \
             on an empty volume and import the keys again",
            dir.join(DATA).display()
        )));
    }
    if !dir.exists() {
        return Ok(());
    }

    let is_harmless =
        |name: &str| name.starts_with('.') || [UNFINISHED, "lost+found"].contains(&name);
    match batch::list(dir)?.iter().find(|name| !is_harmless(name)) {
        None => Ok(()),
        Some(name) => Err(usage(format!(
            "{} holds {name:?}, but not the stand-in's folder `{CLUSTER}`, so nothing is started. \
             If this is an ordinary node's volume, remove {SWITCH}. Otherwise mount an empty one",
            dir.display()
        ))),
    }
}

impl Volume {
    pub(super) fn lock(Mode { dir, .. }: &Mode) -> CommandResult<Self> {
        let path = dir.display();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        let lock = created.and_then(|()| File::open(dir)).map_err(|error| {
            failed(format!(
                "{path} cannot be opened: {error}. Give it to this user, or name another in {DIR}"
            ))
        })?;
        lock.try_lock().map_err(|error| {
            failed(format!(
                "{path} is in use by another stand-in ({error}): stop that one first"
            ))
        })?;
        check(dir)?;

        let health_file = dir.join(HEALTH_FILE);
        if health_file.exists() {
            std::fs::remove_file(&health_file)
                .with_context(|| batch::write_error_context(&health_file))?;
        }
        Ok(Self {
            dir: dir.clone(),
            lock,
        })
    }

    /// The directory of `consigner init`.
    pub(super) fn cluster(&self) -> PathBuf {
        self.dir.join(CLUSTER)
    }

    pub(super) fn data(&self) -> PathBuf {
        self.dir.join(DATA)
    }

    /// The URLs of the directory's nodes.
    pub(super) fn endpoints(&self) -> CommandResult<Vec<String>> {
        let file = self.cluster().join(KEY_MANAGER).join("profile.yaml");
        let profile = Profile::default().complete(Some(&file), false, &|_| None);
        Ok(profile.map_err(usage)?.endpoints)
    }

    pub(super) fn has_grown(&self) -> CommandResult<bool> {
        Ok(self.endpoints()?.len() > 1)
    }

    /// Takes [`RELEASED_SETTING`] out of the shared settings and the nodes' folders.
    pub(super) async fn restore_pause(&self) -> CommandResult<()> {
        let file = self.cluster().join("shared.yaml");
        let shared = batch::read(&file)?;
        let kept = shared
            .split_inclusive('\n')
            .filter(|line| line.trim_end() != RELEASED_SETTING);
        let kept = String::from_iter(kept).replace(RELEASED_COMMENT, "");
        if kept != *shared {
            durable::replace(&file, kept.as_bytes(), PUBLIC)
                .with_context(|| batch::write_error_context(&file))?;
        }

        // The plan has a copy of the settings, and is written last.
        let plan = batch::read(&self.cluster().join("plan.json"))?;
        if plan.contains(RELEASED_SETTING) && !kept.contains(RELEASED_SETTING) {
            self.run(["init", "update", "--dir", CLUSTER]).await?;
        }
        Ok(())
    }

    /// Writes the directory of one node on loopback, where no name of the container matters.
    pub(super) async fn fill(&self, network: &NetworkConfig, http_port: u16) -> CommandResult<()> {
        let unfinished = self.dir.join(UNFINISHED);
        if unfinished.exists() {
            std::fs::remove_dir_all(&unfinished)
                .with_context(|| batch::write_error_context(&unfinished))?;
        }

        // `init` takes no privileged port.
        let port = http_port.clamp(1024, 65_500) + PORT_DISTANCE;
        let root = network.genesis_validators_root;
        let time = network.genesis_time;
        let mut init = vec![
            "init".to_owned(),
            format!("--to={UNFINISHED}"),
            "--no-backups".to_owned(),
            format!("--host=127.0.0.1:{port}"),
            format!("--network={}", network.name_or_file),
            // Web3Signer's options name no fee recipient, and its callers may register any.
            "--fee-recipient=any".to_owned(),
            // Taken back before the node starts. A URL must not get here, because it may hold a token.
            "--no-doppelganger-protection".to_owned(),
        ];
        init.extend(root.map(|root| format!("--genesis-validators-root={root}")));
        init.extend(time.map(|time| format!("--genesis-time={time}")));
        self.run(init.iter().map(String::as_str)).await?;

        let add_admin = format!("init admin --dir {UNFINISHED} key-manager --role key-manager");
        self.run(add_admin.split(' ')).await?;

        let policy = batch::read(&unfinished.join("admin/policy.yaml"))?
            .replace("\nroles:\n", &format!("\nroles:\n{KEY_MANAGER_ROLE}"));
        let shared = batch::read(&unfinished.join("shared.yaml"))?.to_string() + SHARED_SETTINGS;
        let mut files = batch::Batch::new(&unfinished);
        files.create(NOT_FORMED, policy, PUBLIC);
        files.replace("shared.yaml", shared, PUBLIC);
        files.write()?;

        std::fs::rename(&unfinished, self.cluster())?;
        Ok(durable::sync_parent(&self.cluster())?)
    }

    /// Forms the cluster of the running node, unless an earlier start has finished that.
    pub(super) async fn form_once(
        &self,
        node_url: &str,
        rules_max: Option<NonZeroU32>,
    ) -> CommandResult<()> {
        let marker = self.cluster().join(NOT_FORMED);
        if !marker.exists() {
            return Ok(());
        }

        if let Some(rules) = rules_max {
            let (_, mut policy) = policy::read(&marker).map_err(failed)?;
            policy::fit_to_rules(&mut policy, rules.get(), &notify);
            durable::replace(&marker, policy.to_yaml().as_bytes(), PUBLIC)?;
        }

        let access = format!("--profile {CLUSTER}/admin/profile.yaml --endpoint {node_url}");
        let policy = format!("{CLUSTER}/{NOT_FORMED}");
        let form = format!("cluster init {access} --wait 2m --policy {policy}");
        self.run(form.split(' ')).await?;

        // `cluster init` leaves the policy out if a key source was faster than an interrupted start.
        let apply = format!("policy apply {access} {policy}");
        self.run(apply.split(' ')).await?;

        std::fs::remove_file(&marker)?;
        Ok(durable::sync_parent(&marker)?)
    }

    pub(super) async fn renew_certificates(&self) -> CommandResult<()> {
        self.run(["init", "renew", "--dir", CLUSTER]).await
    }

    pub(super) fn note_health_url(&self, url: &str) -> std::io::Result<()> {
        durable::replace(&self.dir.join(HEALTH_FILE), url.as_bytes(), PUBLIC)
    }

    /// Runs a command of this program on the volume. Its steps for an operator are not shown.
    async fn run(&self, words: impl IntoIterator<Item = &str>) -> CommandResult<()> {
        let words = Vec::from_iter(words);
        let what = format!("`consigner {}` in {}", words.join(" "), self.dir.display());

        // If `init` outlives this process, it holds the lock until its files are written.
        let stdin = if words.first() == Some(&"init") {
            self.lock.try_clone()?.into()
        } else {
            Stdio::null()
        };
        let output = Command::new("/proc/self/exe")
            .arg0("consigner")
            .args(words)
            .env_clear()
            .current_dir(&self.dir)
            .stdin(stdin)
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(COMMAND_TIME_MAX, output)
            .await
            .with_context(|| format!("{what} does not end"))?
            .with_context(|| format!("{what} cannot be started"))?;
        if output.status.success() {
            return Ok(());
        }

        let reason = String::from_utf8_lossy(&output.stderr).replace("consigner: ", "");
        Err(failed(format!("{what} failed:\n{reason}")))
    }
}
