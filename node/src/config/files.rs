//! The files that a configuration names, and the check that each is there and, if it is a secret,
//! private.

use super::diagnostics::Diagnostics;
use super::error::ConfigError;
use super::keys::table::Vault;
use super::keys::{Key, NETWORKS, TABLE};
use super::listener::ListenerName;
use super::node::Config;
use super::sealer::LocalSecret;
use super::settings::Settings;
use crate::files::{PrivateFileError, open_secret_for};
use crate::user::{self, User};
use consigner_base::error::one_line;
use consigner_keys::remote::{ClientSecret, VaultAuth, VaultConfig};
use consigner_keys::source::{LoosePermissions, Passwords};
use consigner_net::oauth::KeySet;
use consigner_postgres::database::{PasswordSource, ServerProof};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The requirements on a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Public,
    /// Other users must not be able to read the file. If they can, the value decides between an
    /// error and a warning.
    Secret(LoosePermissions),
    /// A secret of the local sealer: refused if somebody else can read it.
    SealerSecret,
    Directory,
}

const SECRET: Kind = Kind::Secret(LoosePermissions::Refuse);

/// Only a warning: tools that renew certificates often write keys with mode 0640.
const PRIVATE_KEY: Kind = Kind::Secret(LoosePermissions::Warn);

/// A file that holds a secret.
#[derive(Debug)]
pub struct SecretFile {
    /// The key of the configuration that names it.
    pub key: String,
    pub path: PathBuf,
    /// Whether it is a key file or passphrase of the local sealer.
    pub is_master_key: bool,
}

/// Files, each with the key that names it.
#[derive(Default)]
struct Files<'c>(Vec<(String, &'c Path, Kind)>);

impl<'c> Files<'c> {
    fn add<P: AsRef<Path> + 'c>(
        &mut self,
        key: &Key,
        files: impl IntoIterator<Item = &'c P>,
        kind: Kind,
    ) {
        self.0.extend(
            files
                .into_iter()
                .map(|file| (key.path.to_owned(), file.as_ref(), kind)),
        );
    }

    fn add_vault(&mut self, section: &Vault, access: &'c VaultConfig) {
        self.add(&section.ca, &access.ca, Kind::Public);
        match &access.auth {
            VaultAuth::Token { file } => self.add(&section.token_file, file, SECRET),
            VaultAuth::TokenText(_) => {}
            VaultAuth::AppRole {
                role_id_file,
                secret_id_file,
                ..
            } => {
                self.add(&section.role_id_file, [role_id_file], Kind::Public);
                self.add(&section.secret_id_file, [secret_id_file], SECRET);
            }
            // Kubernetes sets the mode of a projected token.
            VaultAuth::Kubernetes { jwt_file, .. } => {
                self.add(&section.jwt_file, [jwt_file], Kind::Public)
            }
            VaultAuth::Certificate {
                cert,
                key: private_key,
                ..
            } => {
                self.add(&section.cert, [cert], Kind::Public);
                self.add(&section.cert_key, [private_key], SECRET);
            }
        }
    }
}

impl Settings {
    /// The user for whom files are checked: the node's if this process is root, else its own.
    #[must_use]
    pub fn node_user(&self) -> User {
        User::of_node(
            self.path("node.data-dir").as_deref(),
            self.path("node.pid-file").as_deref(),
        )
    }
}

impl Config {
    /// [`Self::check_file_access`] for this process. Returns the warnings.
    pub fn check_files(&self, config_file: &Path) -> Result<Vec<String>, ConfigError> {
        let mut settings = Settings::default();
        config_file.clone_into(&mut settings.file);
        let mut diagnostics = Diagnostics::new(&settings);
        self.check_file_access(&User::this_process(), &mut diagnostics);
        diagnostics.finish()
    }

    /// Refuses files that `user` cannot read, and secrets that others can. A missing key source or
    /// database file is only a warning: the node starts and signs without them.
    pub fn check_file_access(&self, user: &User, diagnostics: &mut Diagnostics<'_>) {
        for (files, is_needed) in [
            (self.required_files(), true),
            (self.optional_files(), false),
        ] {
            for (key, file, kind) in files.0 {
                match check_file(file, kind, user) {
                    Ok(None) => {}
                    Err(FileProblem::Unsafe(message)) if !is_empty(file) => {
                        diagnostics.refuse(&key, message)
                    }
                    Err(FileProblem::Unsafe(message)) => {
                        diagnostics.refuse_transient(&key, message)
                    }
                    Err(FileProblem::Unreadable(message)) if is_needed => {
                        diagnostics.refuse_transient(&key, message)
                    }
                    Err(FileProblem::Unreadable(message)) | Ok(Some(message)) => {
                        diagnostics.warn(&key, message)
                    }
                }
            }
        }
    }

    /// Whether a required file under this key or section is empty. The tool that delivers the file
    /// may not have written it yet.
    #[must_use]
    pub fn has_empty_file(&self, section: &str) -> bool {
        self.required_files()
            .0
            .iter()
            .any(|(key, file, _)| key.starts_with(section) && is_empty(file))
    }

    /// Every file that holds a secret.
    #[must_use]
    pub fn secret_files(&self) -> Vec<SecretFile> {
        let all_files = self
            .required_files()
            .0
            .into_iter()
            .chain(self.optional_files().0);
        // A setting that is missing has an empty path; skip those.
        all_files
            .filter(|(_, path, kind)| {
                matches!(kind, Kind::Secret(_) | Kind::SealerSecret) && *path != Path::new("")
            })
            .map(|(key, path, kind)| SecretFile {
                key,
                path: path.to_owned(),
                is_master_key: kind == Kind::SealerSecret,
            })
            .collect()
    }

    /// The files without which the node does not start.
    fn required_files(&self) -> Files<'_> {
        let mut files = Files::default();
        let api_files = self.api.listener.tls_files();

        for listener in self.listeners() {
            let may_inherit_from_api =
                !matches!(listener.section, ListenerName::Api | ListenerName::Peer);
            for (setting, file) in listener
                .tls_files()
                .into_iter()
                .filter(|file| !(may_inherit_from_api && api_files.contains(file)))
            {
                let kind = match setting {
                    "pkcs12-password-file" => SECRET,
                    "key" | "pkcs12" => PRIVATE_KEY,
                    _ => Kind::Public,
                };
                files
                    .0
                    .push((format!("{}.tls.{setting}", listener.section), file, kind));
            }
        }

        match self.oauth.as_ref().map(|oauth| &oauth.keys) {
            Some(KeySet::File(file)) => files.add(&TABLE.oauth.jwks_file, [file], Kind::Public),
            Some(KeySet::Url { ca, .. }) => files.add(&TABLE.oauth.ca, ca, Kind::Public),
            None => {}
        }

        files.add(
            &TABLE.keys.import.raw_keys_file,
            &self.keys.import.raw_keys_file,
            Kind::Secret(self.keys.import.loose),
        );

        if !NETWORKS.contains(&self.network.name_or_file.as_str()) {
            files.add(&TABLE.network, [&self.network.name_or_file], Kind::Public);
        }
        if let Some(keymanager) = &self.keymanager {
            files.add(&TABLE.keymanager.token_file, &keymanager.token_file, SECRET);
        }
        if let Some(traces) = &self.traces {
            files.add(&TABLE.traces.ca, &traces.ca, Kind::Public);
            files.add(&TABLE.traces.headers_file, &traces.headers_file, SECRET);
        }

        if let Some(enclave) = self
            .keys
            .keyholder
            .as_ref()
            .and_then(|keyholder| keyholder.enclave.as_ref())
        {
            files.add(
                &TABLE.keys.keyholder.root_ca,
                &enclave.root_ca,
                Kind::Public,
            );
        }

        if let Some(local) = &self.keys.sealer.local {
            let (key, file) = match &local.secret {
                LocalSecret::KeyFile(file) => (&TABLE.keys.sealer.local.key_file, file),
                LocalSecret::PassphraseFile(file) => {
                    (&TABLE.keys.sealer.local.passphrase_file, file)
                }
            };
            files.add(key, [file], Kind::SealerSecret);
            files.add(
                &TABLE.keys.sealer.local.previous_key_files,
                &local.previous_key_files,
                Kind::SealerSecret,
            );
            files.add(
                &TABLE.keys.sealer.local.previous_passphrase_files,
                &local.previous_passphrase_files,
                Kind::SealerSecret,
            );
        }

        if let Some(transit) = &self.keys.sealer.vault_transit {
            files.add_vault(&TABLE.keys.sealer.vault_transit.vault, &transit.vault);
        }

        files
    }

    /// The files of the key sources and of the archive's database.
    fn optional_files(&self) -> Files<'_> {
        let mut files = Files::default();
        let source = &self.keys.source;
        files.add(
            &TABLE.keys.source.key_config_path,
            &source.key_config,
            Kind::Directory,
        );

        if let Some(keystores) = &source.keystores {
            files.add(
                &TABLE.keys.source.keystores_path,
                [&keystores.keystores],
                Kind::Directory,
            );
            match &keystores.passwords {
                Passwords::Beside => {}
                Passwords::Directory(path) => files.add(
                    &TABLE.keys.source.keystores_passwords_path,
                    [path],
                    Kind::Directory,
                ),
                Passwords::File(file) => {
                    files.add(
                        &TABLE.keys.source.keystores_password_file,
                        [file],
                        Kind::Secret(source.loose_files()),
                    );
                }
            }
        }

        if let Some(azure) = &source.azure_vault
            && let Some(ClientSecret::File(file)) = &azure.vault.client_secret
        {
            files.add(
                &TABLE.keys.source.azure_vault.client_secret_file,
                [file],
                SECRET,
            );
        }
        if let Some(kv) = &source.vault_kv {
            files.add_vault(&TABLE.keys.source.vault_kv.vault, &kv.vault);
        }

        let Some(postgres) = &self.archive.postgres else {
            return files;
        };
        if let ServerProof::Tls { ca, identity } = &postgres.database.server {
            files.add(&TABLE.archive.postgres.ca, [ca], Kind::Public);
            if let Some((cert, key)) = identity {
                files.add(&TABLE.archive.postgres.cert, [cert], Kind::Public);
                files.add(&TABLE.archive.postgres.key, [key], PRIVATE_KEY);
            }
        }

        if let PasswordSource::File(file) = &postgres.database.password {
            files.add(&TABLE.archive.postgres.password_file, [file], SECRET);
        }

        files
    }
}

/// Why a file cannot be used.
enum FileProblem {
    Unreadable(String),
    Unsafe(String),
}

impl From<PrivateFileError> for FileProblem {
    fn from(error: PrivateFileError) -> Self {
        match error {
            PrivateFileError::Read { .. } => Self::Unreadable(one_line(&error)),
            PrivateFileError::NotAFile(_) | PrivateFileError::Mode { .. } => {
                Self::Unsafe(one_line(&error))
            }
        }
    }
}

pub(super) fn is_empty(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.len() == 0)
}

/// Checks one file. Returns a warning if it is used despite a flaw.
fn check_file(path: &Path, kind: Kind, user: &User) -> Result<Option<String>, FileProblem> {
    let unreadable =
        |reason: String| FileProblem::Unreadable(format!("{} cannot be {reason}", path.display()));
    let required_access = if kind == Kind::Directory {
        user::LIST
    } else {
        user::READ
    };
    if let Some(reason) = user.why_inaccessible(path, required_access) {
        return Err(unreadable(format!("read {reason}")));
    }

    match kind {
        Kind::Public => File::open(path)
            .map(|_| None)
            .map_err(|error| unreadable(format!("read: {error}"))),
        Kind::Directory => std::fs::read_dir(path)
            .map(|_| None)
            .map_err(|error| unreadable(format!("listed: {error}"))),
        Kind::SealerSecret => check_file(path, SECRET, user),
        Kind::Secret(loose) => {
            let (_file, warning) = open_secret_for(&user.reader, path, loose)?;
            Ok(warning.map(|warning| warning.to_string()))
        }
    }
}
