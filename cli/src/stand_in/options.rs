//! Divides Web3Signer's options between the sidecar and the node.

use super::genesis;
use super::mode::{self, ACCEPT_DELETED, SWITCH};
use super::volume::Volume;
use crate::exit::CommandResult;
use crate::run::RunArgs;
use consigner_base::error::one_line;
use consigner_beacon::check_url;
use consigner_client::job::usage;
use consigner_keys::keystore::Kdf;
use consigner_net::HostAllowlist;
use consigner_node::config::keys::{KEYS, Key, TABLE};
use consigner_node::config::web3signer::{self, Converted};
use consigner_node::config::{
    self, Config, ConfigError, FlagValue, NetworkConfig, Origin, Settings, StandIn, values,
};
use consigner_node::serve::network;
use consigner_node::serve::sources::register::REGISTER_FILE;
use consigner_postgres::database::PasswordSource;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::thread::available_parallelism;

/// What a launcher asks for.
pub(super) struct Options {
    /// Web3Signer's options, in our keys.
    pub given: Settings,
    /// Its slashing database, as `--web3signer-db` takes it.
    pub database: Option<String>,
    pub database_password: PasswordSource,
    /// Its HTTP port.
    pub listen: SocketAddr,
    pub network: NetworkConfig,
    /// Whether the key manager may bring back deleted keys.
    pub accepts_deleted: bool,
}

impl Options {
    /// Checks what the first start writes to the volume, and what the sidecar needs.
    pub(super) fn read(args: &RunArgs) -> CommandResult<Self> {
        let line = &args.web3signer;
        if let Some(reason) = &line.other_command {
            return Err(usage(reason));
        }
        if !line.is_eth2 {
            return Err(usage(format!(
                "{SWITCH} needs Web3Signer's command line, such as `eth2 --network=hoodi`. For an \
                 ordinary node, remove the variable or give --config"
            )));
        }

        let (
            Converted {
                settings: given,
                database,
            },
            database_password,
        ) = web3signer::stand_in_options(&environment(), line);
        if !given.problems.is_empty() {
            return Err(usage(ConfigError(given.problems)));
        }
        if let Some(key) = keys_set(&given, "api.tls.").next() {
            return Err(usage(format!(
                "{}: the stand-in serves only plain HTTP. To keep TLS, run an ordinary node: see \
                 `consigner config from-web3signer`",
                given.origin(key.path)
            )));
        }

        HostAllowlist::parse(&given.texts("api.host-allowlist"))
            .map_err(|error| usage(format!("--http-host-allowlist: {error}")))?;
        let listen = values::listen(&given.texts("api.listen").concat()).ok_or_else(|| {
            usage("--http-listen-host must be an IP address, and --http-listen-port a port")
        })?;
        Ok(Self {
            network: network(&given, args.flags())?,
            given,
            database,
            database_password,
            listen,
            accepts_deleted: mode::is_on(ACCEPT_DELETED)?,
        })
    }

    /// Refuses a first start without a choice about doppelganger protection. Later starts must go on
    /// signing, so the node only reports what is missing.
    pub(super) fn check_protection(&self, flags: &[FlagValue]) -> CommandResult<()> {
        let (config, _problems) = Config::with_problems(&own_settings(flags));
        for url in &config.beacon_urls {
            check_url(url).map_err(|error| usage(format!("CONSIGNER_BEACON_URL: {error}")))?;
        }

        let (chain, _) = network::load(&self.network).map_err(|error| usage(one_line(&error)))?;
        let is_chosen =
            !config.beacon_urls.is_empty() || config.doppelganger_protection == Some(false);
        if is_chosen || !network::is_public(&chain) {
            return Ok(());
        }
        Err(usage(
            "a public network needs a beacon node. Set CONSIGNER_BEACON_URL (beacon.url), so that a key \
             starts only once no other signer was seen with it. Or set \
             CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION=false (cluster.doppelganger-protection) to go \
             without",
        ))
    }

    /// As with Web3Signer, the options must ask for it. The volume's settings do not count.
    pub(super) fn has_key_manager(&self) -> bool {
        self.is_on("keymanager.enabled")
    }

    fn is_on(&self, switch: &str) -> bool {
        self.given.is_set(switch) && self.given.texts(switch) == ["true"]
    }

    /// The volume's configuration, with the options that concern the node.
    pub(super) fn node_settings(
        &self,
        volume: &Volume,
        flags: &[FlagValue],
    ) -> CommandResult<Settings> {
        let file = volume.cluster().join("node1/consigner.yaml");
        let saved = config::load(&file, [], &[]).map_err(usage)?.config.network;
        let (root, time) = genesis::identify(&saved)?;
        if genesis::identify(&self.network)? != (root, time) {
            return Err(usage(format!(
                "--network names another chain than the volume's ({}, genesis time {time}, root \
                 {root}): correct the option, or give this chain an empty volume",
                saved.name_or_file
            )));
        }

        let mut settings = config::gather(&file, environment(), flags);
        if settings.path("node.data-dir") != Some(volume.data()) {
            return Err(usage(format!(
                "{}: the stand-in keeps its history in {}: remove node.data-dir",
                settings.origin("node.data-dir"),
                volume.data().display()
            )));
        }

        // The launcher's network file may have newer forks than the volume's copy.
        settings.take_all("network", &self.given);
        settings.take_all("log.", &self.given);
        if self.is_on("metrics.enabled") {
            settings.take_all("metrics.", &self.given);
        }
        settings.remarks.extend_from_slice(&self.given.remarks);
        self.add_key_sources(&mut settings);
        decrypt_on_all_cores(&mut settings);

        // 0.4.0 wrote this, and `init update` leaves it in a file that was edited.
        let pause = TABLE.cluster.pause_after_outage.path;
        let pauses = settings.text(pause).and_then(|text| values::switch(&text));
        if pauses == Some(false) && matches!(settings.origin(pause), Origin::File { .. }) {
            settings.unset_all(pause);
        }

        // Its own sidecar has closed by then, so the delay would only put off the next start.
        let drain_delay = &TABLE.api.drain_delay;
        if !volume.has_grown()? && !settings.is_set(drain_delay.path) {
            settings.set(drain_delay, "1ms", settings.origin(drain_delay.path));
        }

        // The steps for growing took the sources out of the options, and left their keys signing.
        let has_sources =
            config::resolve(&settings).is_ok_and(|loaded| !loaded.config.keys.source.is_empty());
        let follows_sources = has_sources || !volume.has_grown()?;
        settings.stand_in = Some(StandIn {
            source_keys: follows_sources.then(|| volume.cluster().join(REGISTER_FILE)),
        });
        Ok(settings)
    }

    fn add_key_sources(&self, settings: &mut Settings) {
        if let Some(database) = &self.database {
            settings.has_slashing_database = true;
            settings.warnings.push(format!(
                "Web3Signer's history and key files are not read. If it has keys, move them with \
                 `consigner keys take-over --web3signer-db {database}`"
            ));
            return;
        }

        settings.take_all("keys.source.", &self.given);
        settings.logins = self.given.logins.clone();

        // Web3Signer's key manager would write there, so the folder need not be a source.
        let key_folder = "keys.source.key-config-path";
        if let Some(folder) = self.given.path(key_folder)
            && self.has_key_manager()
            && folder.try_exists().is_ok_and(|exists| !exists)
        {
            settings.unset_all(key_folder);
            let remark = format!("{} does not exist, and is not watched", folder.display());
            settings.remarks.push(remark);
        }

        // A file that is taken away must stop its key soon, because the open port starts no reload.
        let poll = &TABLE.keys.source.poll_interval;
        let has_folder =
            settings.is_set(key_folder) || settings.is_set("keys.source.keystores-path");
        if has_folder && !settings.is_set(poll.path) {
            settings.set(poll, "5s", Origin::Default);
        }

        // Launchers mount key files that everybody can read.
        let loose = &TABLE.keys.source.allow_loose_permissions;
        if keys_set(settings, "keys.source.").next().is_some() && !settings.is_set(loose.path) {
            settings.set(loose, "true", Origin::Default);
        }
    }
}

/// The variables of this process, but for the stand-in's own, which are no settings.
fn environment() -> Vec<(String, String)> {
    config::environment()
        .filter(|(name, _)| !name.starts_with(SWITCH))
        .collect::<Vec<_>>()
}

fn keys_set(settings: &Settings, prefix: &str) -> impl Iterator<Item = &'static Key> {
    KEYS.iter()
        .filter(move |key| key.path.starts_with(prefix) && settings.is_set(key.path))
}

/// What the variables and the flags set.
fn own_settings(flags: &[FlagValue]) -> Settings {
    let mut own = Settings::default();
    own.take_environment(environment());
    own.take_flags(flags);
    own
}

fn network(given: &Settings, flags: &[FlagValue]) -> CommandResult<NetworkConfig> {
    let own = own_settings(flags);

    let mut network = NetworkConfig {
        name_or_file: given.texts("network").concat(),
        genesis_validators_root: parsed(&own, &TABLE.genesis_validators_root, |text| {
            text.parse().ok()
        })?,
        genesis_time: parsed(&own, &TABLE.genesis_time, values::date)?,
    };
    genesis::complete(&mut network)?;
    genesis::identify(&network)?;
    Ok(network)
}

fn parsed<T>(
    settings: &Settings,
    key: &Key,
    parse: fn(&str) -> Option<T>,
) -> CommandResult<Option<T>> {
    let invalid = || {
        let origin = settings.origin(key.path);
        usage(format!("{origin}: expected {}", key.form.allowed()))
    };
    let text = settings.text(key.path);
    text.map(|text| parse(&text).ok_or_else(invalid))
        .transpose()
}

/// The client gets no list of keys until all keystores are open. The pool itself keeps within the memory of the
/// container and the machine.
fn decrypt_on_all_cores(settings: &mut Settings) {
    let decrypt = &TABLE.keys.decrypt;
    let (threads, memory) = (&decrypt.threads, &decrypt.memory_max);
    let cores = available_parallelism().map_or(1, NonZeroUsize::get);
    if cores == 1 || settings.is_set(threads.path) {
        return;
    }

    settings.set(threads, &cores.to_string(), settings.origin(threads.path));
    if !settings.is_set(memory.path) {
        let mebibytes = cores as u64 * (Kdf::SCRYPT.memory_bytes() >> 20);
        settings.set(
            memory,
            &format!("{mebibytes}MiB"),
            settings.origin(memory.path),
        );
    }
}
