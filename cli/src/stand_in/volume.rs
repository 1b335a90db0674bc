//! The stand-in's volume. It holds a directory of `consigner init`, whose node 1 runs in its folder.
//!
//! The directory appears by one rename, with the file [`NOT_FORMED`] in it. Only that file allows a
//! cluster to be formed, and it is gone before Web3Signer's port first opens. So a first start can
//! be killed at any point, and no loss of files makes a used directory look new.

use super::mode::{CLUSTER, DIR, HEALTH_FILE, Mode, SWITCH};
use crate::cluster::notices::notify;
use crate::exit::CommandResult;
use crate::init::warn;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::Context as _;
use consigner_client::job::{failed, usage};
use consigner_directory::create::{NewCluster, SealerChoice, create};
use consigner_directory::extend::add_admin;
use consigner_directory::fee_recipients::FeeRecipient;
use consigner_directory::host::Host;
use consigner_directory::protection::ProtectionChoice;
use consigner_directory::renew::{Placed, Renewal, renew};
use consigner_directory::sidecar::Client;
use consigner_directory::{admin_client, admin_profile, batch, note_formed, read_profile};
use consigner_node::config::NetworkConfig;
use consigner_operator_cluster::form::{FormRequest, form};
use consigner_operator_cluster::policy::{self, FirstPolicy};
use consigner_storage::identity::INITIALIZED;
use std::fs::{DirBuilder, File};
use std::num::NonZeroU32;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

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

/// How long the first start waits for its node.
const FORMING_TIME_MAX: Duration = Duration::from_mins(2);

const CERTIFICATE_DAYS: u16 = 365;

/// How far the node's own ports lie above Web3Signer's.
const PORT_DISTANCE: u16 = 10;

/// A volume that no other stand-in uses.
pub(super) struct Volume {
    dir: PathBuf,
    _lock: File,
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
            _lock: lock,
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
        Ok(read_profile(&file)?.endpoints)
    }

    pub(super) fn has_grown(&self) -> CommandResult<bool> {
        Ok(self.endpoints()?.len() > 1)
    }

    /// Writes the directory of one node on loopback, where no name of the container matters.
    pub(super) fn fill(&self, network: &NetworkConfig, http_port: u16) -> CommandResult<()> {
        let unfinished = self.dir.join(UNFINISHED);
        if unfinished.exists() {
            std::fs::remove_dir_all(&unfinished)
                .with_context(|| batch::write_error_context(&unfinished))?;
        }

        // `init` takes no privileged port.
        let port = http_port.clamp(1024, 65_500) + PORT_DISTANCE;
        let cluster = NewCluster {
            network: network.name_or_file.clone(),
            genesis_validators_root: network.genesis_validators_root,
            genesis_time: network.genesis_time,
            hosts: vec![Host::parse_node(&format!("127.0.0.1:{port}")).map_err(failed)?],
            threshold: false,
            clients: vec![Client::parse("validator").map_err(failed)?],
            admin: "admin".to_owned(),
            // Taken back before the node starts. A URL must not get here, because it may hold a token.
            protection: ProtectionChoice {
                beacon_urls: Vec::new(),
                opts_out: true,
            },
            no_policy: false,
            // Web3Signer's options name no fee recipient, and its callers may register any.
            fee_recipients: vec![FeeRecipient::Any],
            no_backups: true,
            balancer: Host::parse("localhost").map_err(failed)?,
            proxy_from: None,
            allow: Vec::new(),
            metrics_from: Vec::new(),
            days: Some(CERTIFICATE_DAYS),
            sealer: SealerChoice::Local,
        };
        // The warnings are about these choices, which the operator has not made.
        create(&unfinished, &cluster, &|_| ())?;
        add_admin(&unfinished, "key-manager", "key-manager", &|_| ())?;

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

    pub(super) fn is_formed(&self) -> bool {
        !self.cluster().join(NOT_FORMED).exists()
    }

    /// Forms the cluster of the running node, unless an earlier start has finished that.
    pub(super) async fn form_once(
        &self,
        node_url: &str,
        rules_max: Option<NonZeroU32>,
    ) -> CommandResult<()> {
        if self.is_formed() {
            return Ok(());
        }

        let marker = self.cluster().join(NOT_FORMED);
        if let Some(rules) = rules_max {
            let (_, mut policy) = policy::read(&marker).map_err(failed)?;
            policy::fit_to_rules(&mut policy, rules.get(), &notify);
            durable::replace(&marker, policy.to_yaml().as_bytes(), PUBLIC)?;
        }

        let client = admin_client(&self.cluster())?.only(node_url);
        let request = FormRequest {
            members: read_profile(&admin_profile(&self.cluster())?)?.members,
            policy: Some(FirstPolicy::read(marker.clone())?),
            may_lack_policy: false,
            wait: Some(FORMING_TIME_MAX),
            all_must_answer: true,
        };
        // It is usual to wait for a node that has just started, so nothing is shown.
        let formed = form(&client, &request, &|_| ()).await?;
        note_formed(&self.cluster(), &formed.cluster.cluster_id);

        // Forming leaves the policy out if a key source was faster than an interrupted start.
        let (document, _) = policy::read(&marker).map_err(failed)?;
        policy::replace(&client, document).await?;

        std::fs::remove_file(&marker)?;
        Ok(durable::sync_parent(&marker)?)
    }

    pub(super) async fn renew_certificates(&self) -> CommandResult<()> {
        let dir = self.cluster();
        // It writes and syncs files, and the sidecar runs in the same task.
        let renewal = tokio::task::spawn_blocking(move || renew(&dir, &Renewal::default(), &warn));
        match renewal.await??.issued {
            Some((Placed { principals, count }, _)) if count < principals.len() => {
                Err(failed(format!(
                    "only {count} of {} were renewed, for the reasons above",
                    principals.len()
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn note_health_url(&self, url: &str) -> std::io::Result<()> {
        durable::replace(&self.dir.join(HEALTH_FILE), url.as_bytes(), PUBLIC)
    }
}
