//! Reads the directory as the goal of `consigner apply` or `consigner restore`. The files are checked here,
//! because a damaged one would otherwise be copied to a host that works.

use crate::certs::Key;
use crate::formation::{self, Formation};
use crate::goal::{
    self, BACKUP_PASSPHRASE, BALANCER_SETTINGS, File, FileKind, Goal, LOCALHOST, MasterKey,
    NO_MEMBER, NODE_FOLDER, NODE_SETTINGS, Service, Target,
};
use crate::plan::{NETWORK_FILE, Node, PLAN_FILE, Plan, SEALING_KEY, VAULT_CA, VAULT_TOKEN};
use crate::principal::{API_CRL, PEER_CRL, Principal};
use crate::retired::Retired;
use crate::revisions::Revisions;
use crate::warning::{Warn, Warning};
use crate::{
    batch, checksum, derive, master_key, pending, protection, restore_record, settings, shared,
    texts,
};
use consigner_base::error::{Context as _, Result};
use consigner_base::output::shell_path;
use consigner_base::{bail, pem};
use consigner_client::job::{JobResult, failed, usage};
use consigner_net::tls::CertificateInfo;
use consigner_rules::policy::Pool;
use consigner_wire::HOLDER_LIST_FILE;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const CALLER_FILES: [&str; 4] = ["ca.pem", "cert.pem", "key.pem", "profile.yaml"];
const BALANCER_FILES: [&str; 4] = [
    "consigner/ca.pem",
    "consigner/cert.pem",
    "consigner/key.pem",
    "consigner/health.pem",
];
const INSTALLED_ONCE: [&str; 6] = [
    SEALING_KEY,
    NETWORK_FILE,
    VAULT_TOKEN,
    VAULT_CA,
    "credentials.conf",
    "install.sh",
];

type Files = BTreeMap<String, File>;

/// A directory of `consigner init`, locked against other commands for as long as this value exists.
pub struct Directory<'a> {
    dir: &'a Path,
    plan: Plan,
    _lock: std::fs::File,
}

impl<'a> Directory<'a> {
    pub fn open(dir: &'a Path) -> JobResult<Self> {
        let (plan, _lock) = Plan::open(dir)?;
        Ok(Self { dir, plan, _lock })
    }

    pub const fn has_threshold_keys(&self) -> bool {
        self.plan.has_threshold_keys
    }

    pub fn pools(&self) -> Vec<Pool> {
        self.plan.active_pools()
    }

    pub fn clients_without_host(&self) -> Vec<&str> {
        self.plan
            .clients_without_host()
            .map(String::as_str)
            .collect()
    }

    /// Fails if the shared settings or files were edited since the last `init update`. The nodes' folders
    /// lack such an edit, so `apply` would report the hosts as up to date without it.
    pub fn check_is_updated(&self) -> JobResult<()> {
        let mut edited = self.plan.clone();
        shared::read_settings(&mut edited, self.dir)?;
        derive::check_network_file(&edited, self.dir)?;
        if shared::overlay(&edited)?.values() == shared::overlay(&self.plan)?.values()
            && !pending::has_new_files(&self.plan, self.dir)?
        {
            return Ok(());
        }
        Err(usage(format!(
            "{} or a file in {}/ has changed: first run `consigner init update --dir {}`",
            shared::SETTINGS_FILE,
            shared::FOLDER,
            shell_path(self.dir)
        )))
    }

    pub fn goal(&self) -> JobResult<Goal> {
        let Self { dir, plan, .. } = self;
        if plan.is_trial() {
            return Err(usage(format!(
                "some nodes of {} run in their folders, and are started by hand: take the steps that \
                 `consigner init` prints",
                dir.display()
            )));
        }
        self.read_goal()
    }

    pub fn goal_of_restore(&self) -> JobResult<Goal> {
        if self.plan.restores.is_none() || self.plan.nodes.is_empty() {
            return Err(usage(format!(
                "first write the new cluster's directory: `consigner init restore --dir {} --to NEW`",
                shell_path(self.dir)
            )));
        }
        if !self.plan.nodes.iter().all(|node| node.runs_in_folder) {
            return self.goal();
        }

        let mut goal = self.read_goal()?;
        goal.revision_folders.clear();
        for (service, target) in &mut goal.targets {
            if let Service::Node(id) = service {
                target.host = self.dir.join(format!("node{id}")).display().to_string();
            }
        }
        Ok(goal)
    }

    pub fn is_trial(&self) -> bool {
        self.plan.is_trial()
    }

    /// The machines on which a node of a cluster before this one may run.
    pub fn former_hosts(&self) -> Vec<String> {
        let hosts = self.plan.restores.iter().flat_map(|cluster| &cluster.hosts);
        hosts
            .filter(|_| !self.is_trial())
            .map(|host| host.machine().to_owned())
            .collect()
    }

    fn read_goal(&self) -> JobResult<Goal> {
        let Self { dir, plan, .. } = self;
        let has_had_members = plan.restores.is_some() || plan.nodes.iter().any(|node| node.joins);
        let content = self.checksum();
        Ok(Goal {
            dir: dir.to_path_buf(),
            cluster: plan.cluster_id.clone(),
            former_clusters: plan.restores.clone().unwrap_or_default().ids,
            is_restore_unfinished: plan.restores.is_some()
                && !dir.join(restore_record::FINISHED).exists(),
            formation: if has_had_members {
                Formation::Formed
            } else {
                formation::read(dir)?
            },
            revisions: self.revisions(&content)?,
            revision_folders: self.revision_folders(),
            content,
            data_dir: shared::data_dir(plan)?,
            nodes: plan.nodes.iter().map(describe_node).collect(),
            dismissed: self.dismissed(),
            stopped: BTreeSet::new(),
            protection: protection::of(plan, &plan.load_network(dir)?)?,
            master_keys: self.master_keys()?,
            targets: self.targets()?,
        })
    }

    fn revisions(&self, content: &str) -> Result<Revisions> {
        let mut revisions = Revisions::read(self.dir)?;
        revisions.advance(&self.plan.cluster_id, content);
        Ok(revisions)
    }

    /// The folders that get a copy of the revisions: the directory itself, and each node's and client's
    /// folder, because an `install.sh` sees only its own folder.
    fn revision_folders(&self) -> Vec<PathBuf> {
        let nodes = self.plan.nodes.iter().map(Node::name);
        let clients = self
            .plan
            .active_clients()
            .map(|name| format!("clients/{name}"));
        let folders = [String::new()].into_iter().chain(nodes).chain(clients);
        folders
            .map(|folder| self.dir.join(folder))
            .filter(|path| path.exists())
            .collect()
    }

    /// The checksum of the directory's content. It leaves out the private keys of clients and
    /// administrators, because an administrator's copy of the directory may lack them.
    fn checksum(&self) -> String {
        let mut files = vec![PLAN_FILE.to_owned(), texts::HAPROXY_FILE.to_owned()];
        files.extend(
            Principal::all(&self.plan)
                .into_iter()
                .map(|principal| principal.cert_file),
        );
        files.extend(
            self.plan
                .active_clients()
                .map(|client| texts::client_profile_file(client)),
        );
        let contents = files
            .iter()
            .flat_map(|file| batch::read_bytes(&self.dir.join(file)));

        let of_nodes = self
            .plan
            .nodes
            .iter()
            .flat_map(|node| self.node_files(node))
            .flatten();
        let contents = contents.chain(of_nodes.map(|(_, file)| file.content));
        checksum(contents.map(checksum).collect::<String>())
    }

    fn master_keys(&self) -> Result<Vec<MasterKey>> {
        let plan = &self.plan;
        let mut names = [shared::master_key_files(plan)?, plan.master_key_files()].concat();
        let former = shared::list_files(self.dir)?.into_iter();
        names.extend(former.filter(|file| master_key::is_numbered(file)));
        names.push(SEALING_KEY.to_owned());

        let nodes = plan.nodes.iter().map(|node| self.dir.join(node.name()));
        let folders: Vec<_> = [self.dir.to_path_buf()].into_iter().chain(nodes).collect();
        let read = |name: &String| {
            // A path in `NODE_FOLDER` has a copy in the directory. A file at any other absolute path exists
            // only on the hosts.
            let name = Path::new(name)
                .strip_prefix(NODE_FOLDER)
                .unwrap_or(name.as_ref());
            let mut copies = folders.iter().filter(|_| name.is_relative());
            let content = copies.find_map(|folder| batch::read_bytes(&folder.join(name)).ok())?;
            let name = name.display().to_string();
            (!content.is_empty()).then_some(MasterKey { name, content })
        };
        Ok(names.iter().filter_map(read).collect())
    }

    fn dismissed(&self) -> BTreeMap<u64, Option<String>> {
        let plan = &self.plan;
        let mut dismissed: BTreeMap<_, _> = plan.removed.keys().map(|id| (*id, None)).collect();
        let replaced = plan.nodes.iter().flat_map(Node::predecessors);
        for node in replaced.chain(plan.removed.values().flatten()) {
            let folder = self.dir.join(node.name());
            let may_run = folder.exists() && !folder.join(NO_MEMBER).exists();
            dismissed.insert(node.id, may_run.then(|| node.host.machine().to_owned()));
        }
        dismissed
    }

    fn targets(&self) -> JobResult<BTreeMap<Service, Target>> {
        let plan = &self.plan;
        let mut targets = BTreeMap::new();
        let mut add = |service, host: &str, files, is_optional| {
            let host = host.to_owned();
            targets.insert(
                service,
                Target {
                    host,
                    files,
                    is_optional,
                },
            );
        };

        for node in &plan.nodes {
            self.check_folder(node)?;
            add(
                Service::Node(node.id),
                node.host.machine(),
                self.node_files(node)?,
                false,
            );
        }
        for (name, host) in plan.sidecars() {
            self.check_credentials(&Principal::client(name))?;
            let folder = format!("clients/{name}");
            let metrics = Some(crate::sidecar::METRICS_FILE)
                .filter(|file| self.dir.join(&folder).join(file).exists());
            let files = self.read(
                &folder,
                CALLER_FILES.into_iter().chain(metrics),
                FileKind::Reloaded,
            )?;
            add(Service::Sidecar(name.clone()), host.machine(), files, false);
        }

        let is_optional = plan.balancer.is_loopback();
        if !is_optional || Path::new(texts::HAPROXY_CERTIFICATES).exists() {
            self.check_credentials(&Principal::balancer())?;
            let mut files = self.read("haproxy", BALANCER_FILES, FileKind::Reloaded)?;
            files.extend(self.read("haproxy", [BALANCER_SETTINGS], FileKind::ReadAtStart)?);
            add(
                Service::Balancer,
                plan.balancer.machine(),
                files,
                is_optional,
            );
        }

        // Look for existing backup timers only on this machine. Any other could obtain an operator's
        // private key merely by showing that operator's certificate.
        for name in plan.active_admins() {
            let timer = Service::BackupTimer(name.clone());
            if Path::new(&timer.folder()).exists()
                && let Ok(files) = self.timer_files(name)
            {
                add(timer, LOCALHOST, files, true);
            }
        }
        Ok(targets)
    }

    /// Adds the timer that `apply` installs on this machine, if the directory has daily backups.
    pub fn add_backup_timer(&self, goal: &mut Goal) -> JobResult<()> {
        let Some(name) = self.plan.daily_backups() else {
            return Ok(());
        };

        let mut files = self.timer_files(name)?;
        files.extend(self.read("", [BACKUP_PASSPHRASE], FileKind::Irreplaceable)?);
        let target = Target {
            host: LOCALHOST.to_owned(),
            files,
            is_optional: false,
        };
        goal.targets
            .insert(Service::BackupTimer(name.clone()), target);
        Ok(())
    }

    pub fn has_daily_backups(&self) -> bool {
        self.plan.daily_backups().is_some()
    }

    fn timer_files(&self, admin: &str) -> JobResult<Files> {
        let plan = &self.plan;
        self.check_credentials(&Principal::admin(plan, admin))?;
        let names = CALLER_FILES
            .into_iter()
            .chain(plan.has_threshold_keys.then_some(HOLDER_LIST_FILE));
        Ok(self.read(&plan.admin_folder(admin), names, FileKind::Reloaded)?)
    }

    /// Checks that a principal's key, certificate and CAs are usable. A running service ignores unusable
    /// files, so the damage would otherwise show only at its next start.
    fn check_credentials(&self, principal: &Principal) -> JobResult<()> {
        let check = || -> Result<()> {
            let [cert, key] =
                [&principal.cert_file, &principal.key_file].map(|file| self.dir.join(file));
            pem::private_key(&key)?;
            let leaf = pem::certificates(&cert)?
                .first()
                .and_then(|certificate| CertificateInfo::parse(certificate));
            // Skip the comparison if `Key` cannot read the key: the operator's own may be of another kind.
            if !leaf.is_some_and(|leaf| Key::read(&key).map_or(true, |key| key.fits(&leaf))) {
                bail!(
                    "{} is not the certificate of {}",
                    cert.display(),
                    key.display()
                );
            }
            for (_, ca) in &principal.trusts {
                pem::certificates(&self.dir.join(ca))?;
            }
            Ok(())
        };
        check().map_err(|error| {
            let cure = match self.plan.days {
                Some(_) => format!("renew --new-key {}", principal.subject.name),
                None => "collect".to_owned(),
            };
            failed(format!(
                "{error}. Take the file from another copy, or run `consigner init {cure}`"
            ))
        })
    }

    fn check_folder(&self, node: &Node) -> JobResult<()> {
        let name = node.name();
        for principal in Principal::of_node(&self.plan, node) {
            self.check_credentials(&principal)?;
        }
        for list in [API_CRL, PEER_CRL]
            .iter()
            .filter(|_| self.plan.has_revocation_lists)
        {
            let file = self.dir.join(format!("{name}/tls/{list}"));
            pem::revocation_lists_in(&file, &batch::read_bytes(&file)?)
                .context("run `consigner init renew`")?;
        }

        let file = self.dir.join(texts::config_file(node));
        if settings::identity(&batch::read(&file)?) != Some((self.plan.cluster_id.clone(), node.id))
        {
            return Err(failed(format!(
                "{} is damaged, or is not that of {name}: delete it, and run `consigner init update`",
                file.display()
            )));
        }
        Ok(())
    }

    fn node_files(&self, node: &Node) -> Result<Files> {
        let name = &node.name();
        let folder = self.dir.join(name);
        let config = batch::read(&folder.join(NODE_SETTINGS))?;
        let values = settings::values(&config)?;
        let is_named = |file: &str, section: &str| {
            values
                .iter()
                .any(|(setting, value)| setting.contains(section) && value.contains(file))
        };

        let mut tls = batch::list(&folder.join("tls"))?;
        tls.retain(|name| {
            !name.starts_with('.') && (name.ends_with(".pem") || name.ends_with(".key"))
        });
        let mut shared = shared::list_files(&folder)?;
        // Leave out former master keys that the configuration no longer names. The operator may have
        // removed them from the hosts on purpose.
        shared.retain(|file| !master_key::is_numbered(file) || is_named(file, ""));
        let (mut reloaded, mut at_start): (Vec<_>, Vec<_>) = shared.into_iter().partition(|file| {
            ["api.tls.", "peer.tls.", "token-door.tls."]
                .iter()
                .any(|prefix| is_named(file, prefix))
        });
        reloaded.extend(tls.iter().map(|file| format!("tls/{file}")));
        reloaded.extend(
            folder
                .join(Retired::FILE)
                .exists()
                .then(|| Retired::FILE.to_owned()),
        );
        at_start.push(NODE_SETTINGS.to_owned());
        let once = INSTALLED_ONCE
            .into_iter()
            .filter(|file| folder.join(file).exists());

        let mut files = self.read(name, reloaded, FileKind::Reloaded)?;
        files.extend(self.read(name, at_start, FileKind::ReadAtStart)?);
        files.extend(self.read(name, once, FileKind::InstalledOnce)?);
        if let Some(completed) = protection::with_beacon_urls(&self.plan, &config)?
            && let Some(file) = files.get_mut(NODE_SETTINGS)
        {
            file.content = completed.into_bytes().into();
        }
        Ok(files)
    }

    fn read(
        &self,
        folder: &str,
        names: impl IntoIterator<Item = impl Into<String>>,
        kind: FileKind,
    ) -> Result<Files> {
        let mut files = Files::new();
        for name in names.into_iter().map(Into::into) {
            if name.contains(char::is_control) || name.ends_with(' ') {
                bail!(
                    "rename {name:?} in {folder}: it has a control character, or ends with a space"
                );
            }
            let content = batch::read_bytes(&self.dir.join(folder).join(&name)).context(
                "the directory is incomplete (see `consigner init update` and `init collect`)",
            )?;
            if content.is_empty() && !name.starts_with(shared::FOLDER) {
                bail!("{folder}/{name} is empty: take it from another copy of the directory");
            }
            files.insert(name, File { content, kind });
        }
        Ok(files)
    }
}

fn describe_node(node: &Node) -> goal::Node {
    let mut replaces: Vec<_> = node.predecessors().map(|node| node.id).collect();
    replaces.reverse();
    goal::Node {
        id: node.id,
        url: node.host.url(),
        peer_addr: node.host.peer_addr(),
        source_ip: node.host.source_ip(),
        joins: node.joins,
        replaces,
    }
}

/// Records the directory's present content as a revision. Call it after each change, so that a later copy
/// of the directory descends from that change. It takes the directory's lock, so release that first.
pub(crate) fn record_revision(dir: &Path, warn: Warn<'_>) {
    let record = |directory: Directory<'_>| {
        if directory.is_trial() {
            return Ok(());
        }
        let revisions = directory.revisions(&directory.checksum())?;
        Ok(revisions.write(&directory.revision_folders())?)
    };
    if let Err(error) = Directory::open(dir).and_then(record) {
        warn(Warning::RevisionNotRecorded {
            reason: error.to_string(),
        });
    }
}
