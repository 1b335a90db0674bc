//! The part of startup that comes before opening sockets and locking the data directory.
//!
//! `run` starts with what [`load`] returns; `config check`, `doctor` and `dev` call it and throw
//! the result away, so a configuration that they accept also starts. Problems that a node can
//! tolerate are warnings, as is every line that a loader logs.

mod allowlists;
mod certificates;
mod logged;
mod places;
mod plain_http;

pub use certificates::{host_of, usage_flaws};
pub use places::is_in_memory;

use super::sealers::{self, SealersError};
use super::token::TokenFile;
use super::traces::Collector;
use super::{development_keys, join_token, keyholder, network, sources};
use crate::config::{self, Config, ConfigError, Diagnostics, Settings};
use crate::user::{self, User};
use certificates::Certificates;
use consigner_base::error::one_line;
use consigner_keys::Sealers;
use consigner_keys::sealing::KeyFileError;
use consigner_keys::source::LoosePermissions;
use consigner_net::oauth::{KeySet, OAuthError, TokenVerifier};
use consigner_rules::Network;
use consigner_rules::primitives::Root;
use std::path::PathBuf;
use std::sync::Arc;

/// A configuration with the contents of all its files: everything a node needs to start.
pub struct Prepared {
    pub config: Config,
    /// Warnings for the operator, each with file, line and key.
    pub warnings: Vec<String>,
    pub(super) chain: (Network, Root),
    pub(super) secrets: Secrets,
    /// Where a holder reads its list of exits again.
    pub(super) exits_file: Option<PathBuf>,
}

/// The node's own credentials, and what it verifies others with.
pub(super) struct Secrets {
    pub(super) certificates: Certificates,
    pub(super) sealers: Sealers,
    pub(super) keyholder: Option<keyholder::ConfiguredKeyholder>,
    pub(super) token: Option<TokenFile>,
    pub(super) oauth: Option<Arc<TokenVerifier>>,
    pub(super) collector: Option<Collector>,
}

/// Loads and checks everything that a node running as `user` needs. Changes nothing on disk.
///
/// # Errors
/// Problems are reported in three stages, and the first stage that has any ends the check: invalid
/// settings, unreadable files, then everything else.
pub async fn load(settings: &Settings, user: &User) -> Result<Prepared, ConfigError> {
    // Secrets are read from here on. The node logs later whether hardening succeeded.
    let _hardening = consigner_keys::harden_process();

    let config = config::resolve(settings)?.config;
    let mut diagnostics = Diagnostics::new(settings);
    diagnostics.warnings.clone_from(&settings.warnings);
    if let Some(reason) = user.why_inaccessible(&settings.file, user::READ) {
        diagnostics.refuse_transient("", format!("cannot be read {reason}"));
    }
    config.check_file_access(user, &mut diagnostics);

    if !diagnostics.problems.is_empty() {
        return Err(ConfigError(diagnostics.problems));
    }

    let chain = network::check(&config, &mut diagnostics);
    let has_clock = chain
        .as_ref()
        .is_none_or(|chain| network::time_settings(&config, &chain.0).clock.is_some());
    for (key, reason) in config.threshold_conflicts(has_clock) {
        diagnostics.refuse(key, reason.to_owned());
    }

    // Check memory before loading the secrets: the memory used to stretch a passphrase would count
    // as in use.
    for (key, warning) in sources::memory::shortages(&config) {
        diagnostics.warn(key, warning);
    }

    let secrets = load_secrets(&config, user, &mut diagnostics).await;
    places::check(&config, user, &mut diagnostics);
    allowlists::check(&config, &mut diagnostics);
    config::retired::warn_about_elections(settings, &config, &mut diagnostics);
    warn_of_limitations(&config, user, &mut diagnostics);

    for problem in &mut diagnostics.problems {
        problem.is_transient |= config.has_empty_file(&problem.key);
    }

    match (chain, secrets) {
        (Some(chain), Some(secrets)) => Ok(Prepared {
            config,
            warnings: diagnostics.finish()?,
            chain,
            secrets,
            exits_file: config::exits::deciding_file(settings),
        }),
        _ => Err(ConfigError(diagnostics.problems)),
    }
}

/// [`load`] for callers that start nothing, inside a runtime or not. Returns the warnings.
///
/// It also refuses a key service that would be reached over plain HTTP. A node starts despite one
/// and never calls it, because one key file must not keep all other keys from signing.
pub fn check(settings: &Settings, user: &User) -> Result<Vec<String>, ConfigError> {
    let loading = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| {
                ConfigError(vec![config::Problem::new(
                    settings.origin(""),
                    "",
                    format!("cannot be checked: {error}"),
                )])
            })?;
        let prepared = runtime.block_on(load(settings, user))?;

        let mut diagnostics = Diagnostics::new(settings);
        diagnostics.warnings = prepared.warnings;
        plain_http::check(&prepared.config, &mut diagnostics);
        diagnostics.finish()
    };

    std::thread::scope(|scope| scope.spawn(loading).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Warns of problems that let a node start but limit what it can do.
fn warn_of_limitations(config: &Config, user: &User, diagnostics: &mut Diagnostics<'_>) {
    // The file may be absent: it is put there before the node joins and removed afterwards.
    if let Some(file) = config
        .node
        .join_token_file
        .as_deref()
        .filter(|file| file.try_exists().unwrap_or(true))
    {
        let unreadable = user
            .why_inaccessible(file, user::READ)
            .map(|reason| format!("{} cannot be read {reason}", file.display()));
        if let Some(reason) = unreadable.or_else(|| join_token::read(file, &user.reader).err()) {
            diagnostics.warn(
                "cluster.join-token-file",
                format!("{reason}; the node cannot join with it"),
            );
        }
    }

    let sealer = &config.keys.sealer;
    let is_enclave = config
        .keys
        .keyholder
        .as_ref()
        .is_some_and(|keyholder| keyholder.enclave.is_some());
    for (key, is_set) in [
        ("keys.sealer.local", sealer.local.is_some()),
        ("keys.sealer.vault-transit", sealer.vault_transit.is_some()),
    ] {
        if is_enclave && is_set {
            let warning = "root on this host can decrypt this sealer's data keys without the enclave. \
                 Remove the sealer once no validator key is encrypted with those data keys";
            diagnostics.warn(key, warning.to_owned());
        }
    }

    // Only a warning: the cluster may already hold the keys, and a check may run without the node's
    // environment variables.
    for (key, warning) in crate::source::unusable_logins(&config.keys.source) {
        diagnostics.warn(key, warning);
    }

    let Some(file) = &config.keys.import.raw_keys_file else {
        return;
    };
    // The file's permissions were already checked for the node's user.
    let flaw = match development_keys::raw_secrets(file, LoosePermissions::Warn) {
        Ok(secrets) if secrets.is_empty() => format!("{} holds no key", file.display()),
        Ok(_) => return,
        Err(error) => format!("{error}; no keys are imported from this file"),
    };
    diagnostics.warn("keys.import.raw-keys-file", flaw);
}

/// Loads the node's credentials. Returns `None` if a problem was added to `diagnostics`.
async fn load_secrets(
    config: &Config,
    user: &User,
    diagnostics: &mut Diagnostics<'_>,
) -> Option<Secrets> {
    let certificates = Certificates::load(config, diagnostics);

    let token = config
        .keymanager
        .as_ref()
        .and_then(|keymanager| keymanager.token_file.as_deref());
    let token = token
        .map(|file| TokenFile::open(file, &user.reader))
        .transpose();
    let token =
        token.inspect_err(|error| diagnostics.refuse_with_error("keymanager.token-file", error));

    let oauth = load_token_verifier(config, diagnostics);
    let collector = match &config.traces {
        Some(traces) => Collector::load(traces, &user.reader, diagnostics).map(Some),
        None => Some(None),
    };

    let keyholder = config
        .keys
        .keyholder
        .as_ref()
        .map(keyholder::ConfiguredKeyholder::load)
        .transpose();
    let keyholder = keyholder
        .inspect_err(|error| diagnostics.refuse("keys.keyholder.root-ca", error.to_string()))
        .ok()?;
    let keyholder_handle = keyholder.as_ref().map(|configured| &configured.keyholder);

    let sealers = sealers::build(&config.keys.sealer, config.cluster_id, keyholder_handle);
    let sealers = logged::awaited_as_warnings(diagnostics, "keys.sealer", sealers).await;
    let sealers = sealers.inspect_err(|error| match error {
        SealersError::Local {
            key,
            source: source @ KeyFileError::Memory(_),
        } => {
            diagnostics.refuse_transient(&format!("keys.sealer.local.{key}"), one_line(source));
        }
        SealersError::Local { key, source } => {
            diagnostics.refuse_with_error(&format!("keys.sealer.local.{key}"), source)
        }
        // Region and credentials may come from a service in the machine's environment, which may
        // not be up yet.
        SealersError::Remote { kind, source } => {
            diagnostics.refuse_transient(&format!("keys.sealer.{kind}"), one_line(source));
        }
        SealersError::NotSetUp(_) => diagnostics.refuse_with_error("keys.sealer", error),
    });

    Some(Secrets {
        certificates: certificates?,
        sealers: sealers.ok()?,
        keyholder,
        token: token.ok()?,
        oauth: oauth?,
        collector: collector?,
    })
}

/// Builds the token verifier. Returns `Some(None)` if OAuth is not configured, and `None` if a
/// problem was added to `diagnostics`.
fn load_token_verifier(
    config: &Config,
    diagnostics: &mut Diagnostics<'_>,
) -> Option<Option<Arc<TokenVerifier>>> {
    let Some(oauth) = &config.oauth else {
        return Some(None);
    };

    let (key, file) = match &oauth.keys {
        KeySet::File(file) => ("oauth.jwks-file", Some(file)),
        KeySet::Url { ca, .. } => ("oauth.ca", ca.as_ref()),
    };
    let verifier = logged::as_warnings(diagnostics, key, || TokenVerifier::new(oauth.clone()));

    let report_problem = |error: &OAuthError| {
        let file = file.map_or_else(
            || "the system's CAs".to_owned(),
            |file| file.display().to_string(),
        );
        let problem = format!("{file}: {}", one_line(error));
        if matches!(error, OAuthError::Tls(tls_error) if tls_error.is_outside_validity()) {
            diagnostics.refuse_transient(key, problem);
        } else {
            diagnostics.refuse(key, problem);
        }
    };

    verifier.inspect_err(report_problem).ok().map(Some)
}
