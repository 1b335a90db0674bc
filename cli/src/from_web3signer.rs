//! `consigner config from-web3signer`: converts Web3Signer's configuration into a first node's, and
//! creates the additional files that it needs.

mod policy;
mod source_flags;

use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::{Context as _, Error, one_line};
use consigner_client::job::usage;
use consigner_directory::batch::{self, Batch, write_error_context};
use consigner_directory::certs::{CertificateDir, Names};
use consigner_directory::fee_recipients::FeeRecipient;
use consigner_net::HostAllowlist;
use consigner_node::config::keys::{self, KEYS, TABLE};
use consigner_node::config::tree::Tree;
use consigner_node::config::web3signer::{self, Converted};
use consigner_node::config::{self, Origin, Settings, values};
use consigner_node::serve::preflight;
use consigner_node::user::User;
use consigner_rules::primitives::Address;
use source_flags::source_flags;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The last step of every move from Web3Signer.
pub(crate) const RETIRE_WEB3SIGNER: &str = "retire Web3Signer: stop and disable every instance, and \
     every tool that imports keys into it, and remove its copies of the keys. Until then it signs \
     exits, and an import through its key manager makes it sign against the cluster";

const CONFIG: &str = "consigner.yaml";
const PROFILE: &str = "profile.yaml";
const POLICY: &str = "policy.yaml";
const MASTER_KEY: &str = "master.key";
const CERTS: &str = "certs";
const DATA: &str = "data";
const NODE: &str = "node1";
const CLIENT: &str = "client";
const ADMIN: &str = "admin";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct FromArgs {
    /// Web3Signer's YAML file; overrides the one that its command line names
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// The file that starts Web3Signer: a compose file, a rendered chart or other manifest, a
    /// systemd unit, a script
    #[arg(long, value_name = "FILE", conflicts_with = "words")]
    from: Option<PathBuf>,
    /// Write consigner.yaml there, with a master key, a CA, certificates and a policy; nothing is
    /// overwritten
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// The only addresses to which validator clients may direct builders' payments,
    /// comma-separated [default: any, as in Web3Signer]
    #[arg(long = "fee-recipient", value_name = "ADDRESS|any")]
    #[arg(value_delimiter = ',', value_parser = FeeRecipient::parse)]
    fee_recipients: Vec<FeeRecipient>,
    /// Web3Signer's command line; WEB3SIGNER_* variables are read too
    #[arg(
        value_name = "COMMAND LINE",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    words: Vec<String>,
}

/// Omits the command line, which may hold passwords.
impl std::fmt::Debug for FromArgs {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("FromArgs")
            .field("from", &self.from)
            .field("to", &self.to)
            .finish_non_exhaustive()
    }
}

const EXAMPLES: &str = "Examples:
  consigner config from-web3signer --to /var/lib/consigner -- web3signer --key-store-path=/keys eth2 --network=hoodi
  consigner config from-web3signer --config-file web3signer.yaml
  helm template signer ./chart > all.yaml && consigner config from-web3signer --from all.yaml

The configuration is printed to stdout. Options that have no counterpart, and the next steps, are
printed to stderr and added to the configuration as comments. Passwords are never written.
Exit codes: 0 written, 1 failed, 2 usage (every problem is named).";

/// The configuration of the cluster's first node.
struct Node {
    settings: Settings,
    /// The address for the administrator.
    admin: SocketAddr,
    /// The address for validator clients on this machine.
    api: SocketAddr,
    /// The flags of `keys take-over`, if Web3Signer has a slashing database.
    take_over: Option<String>,
}

pub(super) fn main(args: &FromArgs) -> CommandResult {
    let fee_recipients = FeeRecipient::pinned(&args.fee_recipients)?;
    let environment: Vec<_> = config::environment().collect();
    let converted = web3signer::convert(
        &args.words,
        args.from.as_deref(),
        args.config_file.as_deref(),
        &environment,
    );
    let converted = converted.map_err(usage)?;

    let dir = args.to.as_deref();
    let file = dir.unwrap_or(Path::new("DIR")).join(CONFIG);
    // The file may be this command's own output, saved earlier.
    let saved = dir
        .filter(|_| file.exists())
        .map(|_| config::gather(&file, [], &[]));
    let cluster_id = match saved.as_ref().and_then(|saved| saved.text("cluster.id")) {
        Some(id) => id,
        None => random_id().context("cannot generate random bytes")?,
    };

    let node = Node::new(converted, &cluster_id);
    config::resolve(&node.settings).map_err(usage)?;
    if saved
        .as_ref()
        .is_some_and(|saved| settings_tree(saved) != settings_tree(&node.settings))
    {
        let message = format!(
            "{} already exists with different settings: choose another directory with --to",
            file.display()
        );
        return Err(usage(message));
    }

    let notes = node.notes(dir, &fee_recipients);
    let yaml = serde_saphyr::to_string(&settings_tree(&node.settings))
        .with_context(|| write_error_context(&file))?;
    let comments: String = notes
        .iter()
        .map(|note| format!("# {}\n", note.replace(char::is_control, " ")))
        .collect();
    let text = format!("# Written by `consigner config from-web3signer`.\n{comments}{yaml}");

    if let Some(dir) = dir {
        node.create_files(dir, &text, &fee_recipients)?;
    }

    output::line(text.trim_end());
    notes.iter().for_each(|note| output::stderr_line(note));

    if dir.is_some() {
        // Web3Signer's own files may be on another machine, or in a container.
        let result = preflight::check(&config::gather(&file, [], &[]), &User::this_process());
        if let Err(error) = result {
            for problem in error.0 {
                output::stderr_line(&format!("fix this before starting the node: {problem}"));
            }
        }
    }

    Ok(Exit::Done)
}

fn random_id() -> Result<String, getrandom::Error> {
    let mut id = [0; 16];
    getrandom::fill(&mut id)?;
    Ok(format!("0x{}", hex::encode(id)))
}

/// The keys that are set, in the order of the example file.
fn settings_tree(settings: &Settings) -> Tree {
    let mut tree = Tree::map();
    for key in KEYS.iter().filter(|key| settings.is_set(key.path)) {
        let texts = settings.texts(key.path);
        tree.set(
            key.path,
            if key.form.is_list() {
                Tree::list(texts)
            } else {
                Tree::text(texts.concat())
            },
        );
    }
    tree
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

impl Node {
    /// Adds the settings that Web3Signer lacks. Paths are relative to the file, so the directory
    /// can be moved.
    fn new(
        Converted {
            mut settings,
            database,
        }: Converted,
        cluster_id: &str,
    ) -> Self {
        let take_over =
            database.map(|url| format!("{} --web3signer-db {url}", source_flags(&settings)));
        if take_over.is_some() {
            // With a key source, the node would start signing on its first boot, while Web3Signer
            // still signs with the same keys.
            settings.unset_all("keys.source.");
        }

        let listen_address = |key| settings.text(key).as_deref().and_then(values::listen);
        let mut listen = listen_address("api.listen").unwrap_or(loopback(0));
        let metrics = listen_address("metrics.listen");

        // Skips the two ports after the API's, where Web3Signer's metrics and ours are expected.
        let first_spare_port = listen
            .port()
            .checked_add(3)
            .filter(|port| (1024..65_000).contains(port))
            .unwrap_or(9003);
        let spare_ports: Vec<u16> = (first_spare_port..)
            .filter(|port| Some(*port) != metrics.map(|address| address.port()))
            .take(4)
            .collect();
        let [peer, admin] = [spare_ports[0], spare_ports[1]].map(loopback);

        // During a take-over, Web3Signer still listens on its own addresses.
        if take_over.is_some() {
            listen.set_port(spare_ports[2]);
            settings.set(&TABLE.api.listen, &listen.to_string(), Origin::COMMAND_LINE);

            if let Some(mut metrics) = metrics.filter(|_| settings.is_set("metrics.listen")) {
                metrics.set_port(spare_ports[3]);
                settings.set(
                    &TABLE.metrics.listen,
                    &metrics.to_string(),
                    Origin::COMMAND_LINE,
                );
            }
        }

        let api = if listen.ip().is_unspecified() {
            loopback(listen.port())
        } else {
            listen
        };

        let mut node = Self {
            settings,
            admin: api,
            api,
            take_over,
        };

        node.set_default("node.id", "1");
        node.set_default("node.name", NODE);
        node.set_default("node.data-dir", DATA);
        node.set_default("cluster.id", cluster_id);
        node.set_default("network", "mainnet");
        node.set_default("api.listen", &listen.to_string());
        // No client is admitted before the policy is, although a key source may be faster.
        node.set_default("api.clients", "@policy");
        node.set_default("api.admins", ADMIN);
        node.set_default("peer.listen", &peer.to_string());
        node.set_default_certificate("peer");
        node.set_default("peer.tls.ca", &format!("{CERTS}/ca.pem"));
        node.set_default("metrics.enabled", "false");
        node.set_default("keys.sealer.local.key-file", MASTER_KEY);

        if node.settings.is_set("api.tls.known-clients") {
            // Otherwise a known client could become an administrator through its name.
            node.set_default("api.tls.admin-ca", &format!("{CERTS}/ca.pem"));
        } else {
            node.set_default("api.tls.client-ca", &format!("{CERTS}/ca.pem"));
        }
        if !node.has_keystore() {
            node.set_default_certificate("api");
        }

        let allows_api_host = HostAllowlist::parse(&node.settings.texts("api.host-allowlist"))
            .is_ok_and(|hosts| hosts.allows(&api.to_string()));
        // After a take-over, the API may move to Web3Signer's address. The profile stays valid.
        if node.has_keystore() || !allows_api_host || node.take_over.is_some() {
            node.admin = admin;
            node.set_default("admin.listen", &node.admin.to_string());
            node.set_default_certificate("admin");
        }

        if node.has_key_files() {
            node.set_default("keys.source.allow-loose-permissions", "true");
        }

        node
    }

    /// Sets a setting, unless it was already set from Web3Signer's options.
    fn set_default(&mut self, path: &str, text: &str) {
        if let Some(key) = keys::find(path).filter(|_| !self.settings.is_set(path)) {
            self.settings.set(key, text, Origin::COMMAND_LINE);
        }
    }

    fn set_default_certificate(&mut self, section: &str) {
        self.set_default(
            &format!("{section}.tls.cert"),
            &format!("{CERTS}/{NODE}.pem"),
        );
        self.set_default(
            &format!("{section}.tls.key"),
            &format!("{CERTS}/{NODE}-key.pem"),
        );
    }

    fn has_keystore(&self) -> bool {
        self.settings.is_set("api.tls.pkcs12")
    }

    fn has_key_files(&self) -> bool {
        ["keys.source.key-config-path", "keys.source.keystores-path"]
            .iter()
            .any(|key| self.settings.is_set(key))
    }

    /// Lists options without a counterpart, differences in behaviour, and the next steps.
    fn notes(&self, target_dir: Option<&Path>, fee_recipients: &BTreeSet<Address>) -> Vec<String> {
        let mut notes = [self.settings.remarks.as_slice(), &self.settings.warnings].concat();
        if self.settings.origin("network") == Origin::COMMAND_LINE {
            notes.push("no network is specified, so mainnet is used, as in Web3Signer".to_owned());
        }

        let network = self
            .settings
            .text("network")
            .filter(|network| network.contains('/'));
        if let Some(file) = network {
            let file = file.escape_debug();
            notes.push(format!(
                "the network is the file {file}: add genesis-validators-root and genesis-time if it lacks them"
            ));
        }

        if self.has_key_files() {
            let note = "key files that other users can read are accepted, as in Web3Signer: `chmod 600` \
                 them, then remove keys.source.allow-loose-permissions";
            notes.push(note.to_owned());
        }

        if self.take_over.is_none() && !self.settings.is_set("keys.source.key-config-path") {
            let note = "the working directory is not searched for key files: if Web3Signer has key \
                 files there, set keys.source.key-config-path to that directory";
            notes.push(note.to_owned());
        }

        if self
            .settings
            .text("keymanager.enabled")
            .is_some_and(|enabled| enabled == "true")
        {
            let note = "the key manager API takes only an administrator's certificate: for tools that speak plain HTTP, \
                        see `consigner connect --keymanager-listen`";
            notes.push(note.to_owned());
        }

        if self.take_over.is_some() {
            let note = "api.listen and metrics.listen are not Web3Signer's addresses, so that both \
                 signers can run during the move: tell Prometheus and the firewall";
            notes.push(note.to_owned());
        }

        let note = "unlike with Web3Signer, a key starts after an import or an outage only once a beacon node has \
                    seen no other signer: on a public network, set beacon.url, or cluster.doppelganger-protection: false";
        notes.push(note.to_owned());

        notes.push(format!(
            "unlike with Web3Signer, validator clients may sign no exits or deposits ({POLICY}): \
             to exit a validator, use `consigner keys exit`"
        ));
        if fee_recipients.is_empty() {
            notes.push(format!(
                "as with Web3Signer, validator clients may direct builders' payments to any \
                 address, unless the role validator in {POLICY} has fee-recipients (--fee-recipient)"
            ));
        }
        if self.settings.is_set("api.tls.known-clients") {
            notes.push(format!(
                "{POLICY} admits the known clients by their fingerprints: add a later certificate \
                 to the cluster's policy as well as to api.tls.known-clients"
            ));
        }

        notes.push(
            "this is a cluster of one node on loopback; docs/getting-started/install.md says how to run three"
                .to_owned(),
        );

        let steps = self.next_steps(target_dir).into_iter().enumerate();
        notes.extend(steps.map(|(index, step)| format!("step {}: {step}", index + 1)));
        notes
    }

    fn next_steps(&self, target_dir: Option<&Path>) -> Vec<String> {
        let dir = target_dir.unwrap_or(Path::new("DIR"));
        let path = |name: &str| output::shell_path(&dir.join(name));
        let profile = format!("--profile {}", path(PROFILE));
        let peer = self.settings.text("peer.listen").unwrap_or_default();
        let api = self.api;

        let clients_step = if self.settings.is_set("api.tls.known-clients") {
            format!(
                "point the validator clients at https://{api}, with the certificates that they have"
            )
        } else if self.has_keystore() {
            let cert = path("certs/client.pem");
            format!(
                "point the validator clients at https://{api}; they must show a certificate, such as {cert}"
            )
        } else {
            let [ca, cert, key] =
                ["certs/ca.pem", "certs/client.pem", "certs/client-key.pem"].map(path);
            format!(
                "the API takes only TLS with a client certificate. For validator clients that \
                 speak plain HTTP, run `consigner connect --endpoint https://{api} --ca {ca} \
                 --cert {cert} --key {key}` beside them. The endpoint's host must be in \
                 api.host-allowlist. Then point the clients at http://127.0.0.1:9900"
            )
        };

        let files_step = match target_dir {
            Some(_) => {
                format!(
                    "keep a copy of {}: without it the keys in {} cannot be decrypted",
                    path(MASTER_KEY),
                    path(DATA)
                )
            }
            None => format!(
                "run this command again with `--to DIR`: it writes {} and makes {MASTER_KEY} and \
                 {CERTS}/ beside that file. The node needs them all",
                path(CONFIG)
            ),
        };
        let run_step = format!("`consigner run --config {}`", path(CONFIG));
        let init_step =
            format!("once: `consigner cluster init {profile} --member 1,{NODE},{peer}`");

        let mut steps = match &self.take_over {
            Some(flags) => {
                let take_over = format!(
                    "prepare the next step first, then move the keys and their histories while \
                     Web3Signer runs: `consigner keys take-over {profile} {flags} \
                     --db-password-file FILE` with --db-ca FILE or --db-insecure; try --dry-run \
                     first"
                );
                vec![files_step, run_step, init_step, take_over]
            }
            None => {
                let stop_step =
                    "stop the validator clients, then permanently stop every Web3Signer that has \
                     these keys"
                        .to_owned();
                let history_step = format!(
                    "import the signing history: `consigner history import {profile} --from \
                     FILE` with the interchange file from the keys' previous slashing protection"
                );
                vec![files_step, stop_step, run_step, init_step, history_step]
            }
        };

        steps.push(clients_step);
        steps.push(RETIRE_WEB3SIGNER.to_owned());
        steps
    }

    /// Creates the missing files, each atomically. The configuration comes last, so that it never
    /// exists without the files that it names.
    fn create_files(
        &self,
        dir: &Path,
        text: &str,
        fee_recipients: &BTreeSet<Address>,
    ) -> CommandResult<()> {
        let known_clients = self.settings.text("api.tls.known-clients");
        let known_clients = known_clients.map(|file| dir.join(file));
        let policy = policy::document(fee_recipients, known_clients.as_deref());

        // Keeping the old file would leave the addresses unpinned without a word.
        let kept = batch::read(&dir.join(POLICY)).ok();
        if !fee_recipients.is_empty()
            && kept
                .zip(policy.as_ref().ok())
                .is_some_and(|(kept, new)| *kept != **new)
        {
            return Err(usage(format!(
                "{} already exists with other contents, and nothing is overwritten: delete it, or \
                 omit --fee-recipient. A cluster that is formed takes changes only from `consigner \
                 policy apply`",
                dir.join(POLICY).display()
            )));
        }

        let master_key = dir.join(MASTER_KEY);
        if !master_key.exists()
            && std::fs::read_dir(dir.join(DATA)).is_ok_and(|mut files| files.next().is_some())
        {
            let message = format!(
                "{} is not empty, and a new master key could not decrypt its contents",
                dir.join(DATA).display()
            );
            return Err(usage(format!(
                "{message}: choose another directory with --to"
            )));
        }

        std::fs::create_dir_all(dir).with_context(|| write_error_context(dir))?;
        let certs = dir.join(CERTS);
        if !certs.exists() {
            self.create_certificates(&certs)
                .with_context(|| write_error_context(&certs))?;
        }

        let endpoint = self.admin;
        let profile = format!(
            "endpoint: https://{endpoint}\nca: {CERTS}/ca.pem\ncert: {CERTS}/{ADMIN}.pem\nkey: {CERTS}/{ADMIN}-key.pem\npolicy: {POLICY}\n"
        );

        let mut batch = Batch::new(dir);
        batch.ensure_master_key(MASTER_KEY)?;
        match policy {
            Ok(policy) => batch.ensure(POLICY, policy, PUBLIC),
            // Web3Signer's files may be on another machine. Without this file, no cluster is formed.
            Err(error) => output::stderr_line(&format!(
                "fix this before forming the cluster: {POLICY} is not written, because it names \
                 the known clients: {}. Repeat this command once that file can be read",
                one_line(&error)
            )),
        }
        batch.ensure(PROFILE, profile, PUBLIC);
        batch.ensure(CONFIG, text, PUBLIC);
        Ok(batch.write()?)
    }

    /// Fills the folder under a temporary name, because a later run keeps whatever folder it finds.
    fn create_certificates(&self, folder: &Path) -> Result<(), Error> {
        let mut hosts = self.settings.texts("api.host-allowlist");
        hosts.retain(|host| !["*", "all", "none"].contains(&host.to_ascii_lowercase().as_str()));
        hosts.push(self.api.ip().to_string());
        let names = Names {
            authority: "Consigner CA",
            client: CLIENT,
            admin: ADMIN,
            hosts: &hosts,
        };

        let temporary = durable::temporary_path(folder)?;
        CertificateDir::new(temporary.clone()).ensure_named(&names, [NODE].into_iter())?;
        std::fs::rename(&temporary, folder)?;
        Ok(durable::sync_parent(folder)?)
    }
}
