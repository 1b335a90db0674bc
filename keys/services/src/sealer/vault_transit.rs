//! The Vault transit sealer: data keys are generated here, and wrapped and unwrapped by Vault.
//!
//! It calls `encrypt` rather than `datakey`, because only `encrypt` takes associated data, which
//! binds the ciphertext to the cluster id and the data key's id. The two ids are also part of the
//! plaintext, for servers too old to check associated data. They are also sent as the context,
//! which derived transit keys need and other keys ignore.
//!
//! The transit key must be of an AEAD type. The Vault policy should grant `update` but not
//! `create`; otherwise a mistyped key name creates a new key.

use super::secret::{Secret, copy_secret};
use crate::remote::guard::{ATTEMPT_DEADLINE, Call, Workload};
use crate::remote::http::ErrorResponse;
use crate::remote::vault::{self, Permission, Session};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_base::error::Error;
use consigner_keys::random::{self, random};
use consigner_keys::remote::{CallError, Failure, VaultTransitConfig};
use consigner_keys::sealer::{Sealer, SealerError, VAULT_TRANSIT_SEALER};
use consigner_keys::sealing::record::{self, RemoteRecord, UnwrapError};
use consigner_keys::sealing::{KeyFileError, PlainDataKey, concatenate};
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use vaultrs::api::transit::requests::{DecryptDataRequest, EncryptDataRequest};
use vaultrs::api::transit::responses::{DecryptDataResponse, EncryptDataResponse};
use zeroize::Zeroizing;

const ENCRYPT: &str = "vault:transit/encrypt";
const DECRYPT: &str = "vault:transit/decrypt";
/// Vault's messages for a ciphertext that does not belong to this key and associated data.
const WRONG_KEY_MESSAGES: &[&str] = &[
    "message authentication failed",
    "invalid ciphertext",
    "could not decode",
    "too short",
];

const BINDING_BYTES: usize = ClusterId::LENGTH + 16;
const PLAINTEXT_BYTES: usize = BINDING_BYTES + 32;

/// Wraps and unwraps data keys under a transit key.
pub struct VaultTransitSealer {
    session: Arc<Session>,
    path: KeyPath,
    /// The newest version of the key that the server used; 0 while it is not known.
    version: AtomicU32,
}

impl VaultTransitSealer {
    /// Sets up the client and starts the login without waiting for it, so that a node starts while
    /// Vault is down. Must be called on a runtime.
    pub fn connect(config: VaultTransitConfig) -> Result<Self, SealerError> {
        let path = format!("{}/{}", config.mount.trim_matches('/'), config.key);
        let Some(path) = KeyPath::parse(&path).filter(|path| path.key == config.key) else {
            let problem = format!(
                "mount and name of the transit key: {path:?} is not a valid path of the form \
                 MOUNT/KEY"
            );
            return Err(SealerError::Config(Error::new(problem)));
        };

        let session = Session::open(
            config.vault,
            None,
            VAULT_TRANSIT_SEALER,
            ATTEMPT_DEADLINE,
            Workload::Single,
        );
        Ok(Self {
            session: session.map_err(SealerError::Config)?,
            path,
            version: AtomicU32::new(0),
        })
    }

    async fn new_data_key(
        &self,
        cluster_id: &ClusterId,
    ) -> Result<(DataKey, PlainDataKey), SealerError> {
        let id: [u8; 16] = random().map_err(SealerError::NewDataKey)?;
        let mut secret = Secret::default();
        random::fill(secret.as_mut_slice()).map_err(SealerError::NewDataKey)?;
        let ciphertext = self.encrypt(&binding(cluster_id, &id), &secret).await?;

        let path = self.path.to_string();
        let record = RemoteRecord {
            cluster_id: *cluster_id,
            master_key: &path,
            ciphertext: ciphertext.as_bytes(),
        };
        let data_key = record
            .encode(id, VAULT_TRANSIT_SEALER)
            .ok_or_else(|| self.malformed_error())?;

        Ok((data_key, PlainDataKey::new(id, *cluster_id, &secret)))
    }

    /// Encrypts a data key with its binding, and records the transit key's version from the
    /// response.
    async fn encrypt(
        &self,
        binding: &[u8; BINDING_BYTES],
        secret: &[u8; 32],
    ) -> Result<String, CallError> {
        let mut plaintext = Zeroizing::new([0_u8; PLAINTEXT_BYTES]);
        concatenate(plaintext.as_mut_slice(), &[binding, secret]);
        let plaintext = Zeroizing::new(STANDARD.encode(plaintext.as_slice()));
        let binding = STANDARD.encode(binding);

        let request = || EncryptDataRequest {
            mount: self.path.mount.clone(),
            name: self.path.key.clone(),
            plaintext: plaintext.to_string(),
            associated_data: Some(binding.clone()),
            context: Some(binding.clone()),
            ..EncryptDataRequest::default()
        };

        let call = Call {
            name: ENCRYPT,
            key: &self.path.to_string(),
        };
        let endpoint = self.path.endpoint("encrypt");
        let response = match self
            .session
            .call(call, Permission::Update(&endpoint), request, |_| false)
            .await
        {
            Err(denied) if denied.failure == Failure::Denied => {
                return Err(self.explain_denial(denied).await);
            }
            other => other?,
        };

        let EncryptDataResponse { ciphertext } = response.ok_or_else(|| self.malformed_error())?;
        let version = transit_key_version(&ciphertext).ok_or_else(|| self.malformed_error())?;
        self.version.fetch_max(version, Ordering::Relaxed);
        Ok(ciphertext)
    }

    /// Improves the error for a denied `encrypt`. Encrypting under a missing key would create it,
    /// so Vault reports a missing key as a missing permission. A trial `decrypt` distinguishes the
    /// two.
    async fn explain_denial(&self, denied: CallError) -> CallError {
        let KeyPath { mount, key } = &self.path;
        match self
            .decrypt(&self.path, "vault:v1:", &[0; BINDING_BYTES])
            .await
        {
            Err(not_found) if not_found.failure == Failure::NotFound => {
                let hint = format!(
                    "{} To create the key, run: vault write -f {mount}/keys/{key}",
                    not_found.hint
                );
                CallError {
                    call: denied.call,
                    hint,
                    ..not_found
                }
            }
            Err(also_denied) if also_denied.failure == Failure::Denied => CallError {
                hint: format!("{}, and the key {key} must exist", denied.hint),
                ..denied
            },
            Ok(_) | Err(_) => denied,
        }
    }

    async fn unwrap_data_key(
        &self,
        data_key: &DataKey,
        cluster_id: &ClusterId,
    ) -> Result<PlainDataKey, SealerError> {
        let wrapped = Wrapped::parse(data_key)?;
        record::check_cluster(data_key, wrapped.cluster_id, *cluster_id)?;

        let id = data_key.id;
        let binding = binding(cluster_id, &id);
        let plaintext = self
            .decrypt(&wrapped.path, wrapped.ciphertext, &binding)
            .await?;

        let secret = plaintext.and_then(|plaintext| extract_secret(&plaintext, &binding));
        let secret = secret.ok_or(UnwrapError::Altered { data_key: id })?;
        Ok(PlainDataKey::new(id, *cluster_id, &secret))
    }

    /// The plaintext in base64, or `None` if the ciphertext does not belong to this key and
    /// binding.
    async fn decrypt(
        &self,
        path: &KeyPath,
        ciphertext: &str,
        binding: &[u8; BINDING_BYTES],
    ) -> Result<Option<Zeroizing<String>>, CallError> {
        let binding = STANDARD.encode(binding);
        let request = || DecryptDataRequest {
            mount: path.mount.clone(),
            name: path.key.clone(),
            ciphertext: ciphertext.to_owned(),
            associated_data: Some(binding.clone()),
            context: Some(binding.clone()),
            nonce: None,
        };

        let call = Call {
            name: DECRYPT,
            key: &path.to_string(),
        };
        // A lagging standby also reports an invalid ciphertext, but that case should be retried.
        let is_wrong_key = |refusal: &ErrorResponse| {
            vault::mentions(refusal, WRONG_KEY_MESSAGES) && !vault::is_lagging(refusal)
        };

        let response = self
            .session
            .call(
                call,
                Permission::Update(&path.endpoint("decrypt")),
                request,
                is_wrong_key,
            )
            .await?;
        Ok(response.map(|DecryptDataResponse { plaintext }| Zeroizing::new(plaintext)))
    }

    fn malformed_error(&self) -> CallError {
        let call = Call {
            name: ENCRYPT,
            key: &self.path.to_string(),
        };
        let problem = "the response has no ciphertext in a known format".to_owned();
        call.failed(
            Failure::Malformed,
            &self.session.config().address,
            Some(problem),
        )
    }
}

impl Sealer for VaultTransitSealer {
    fn kind(&self) -> &'static str {
        VAULT_TRANSIT_SEALER
    }

    fn check_files(&self, _only_for: Option<&DataKey>) -> Result<(), KeyFileError> {
        // The current token may be renewed for ever without these files, but the next login needs
        // them.
        for path in self.session.config().auth.files() {
            let read_error = |cause| KeyFileError::Read(path.clone(), cause);
            let file = std::fs::File::open(&path).map_err(read_error)?;
            if file.metadata().map_err(read_error)?.len() == 0 {
                return Err(read_error(std::io::Error::other("it is empty")));
            }
        }
        Ok(())
    }

    fn master(&self) -> String {
        let namespace = self
            .session
            .config()
            .namespace
            .as_deref()
            .map(|namespace| format!(" in namespace {namespace}"));
        let version = match self.version.load(Ordering::Relaxed) {
            0 => String::new(),
            version => format!(" version {version}"),
        };

        format!("{}{version}{}", self.path, namespace.unwrap_or_default())
    }

    fn master_id(&self) -> Option<String> {
        let namespace = self
            .session
            .config()
            .namespace
            .as_deref()
            .map(|name| format!(" in namespace {}", name.trim_matches('/')));
        Some(format!("{}{}", self.path, namespace.unwrap_or_default()))
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        let Ok(wrapped) = Wrapped::parse(data_key) else {
            return false;
        };

        let version = transit_key_version(wrapped.ciphertext).unwrap_or(0);
        wrapped.path == self.path && version >= self.version.load(Ordering::Relaxed)
    }

    /// Finds the newest key version by encrypting zeros and reading the version from the
    /// ciphertext. Unlike reading the key, this needs no additional permission.
    fn refresh<'a>(&'a self, _: &'a ClusterId) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(async move {
            Ok(self
                .encrypt(&[0; BINDING_BYTES], &[0; 32])
                .await
                .map(drop)?)
        })
    }

    fn generate<'a>(
        &'a self,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        Box::pin(self.new_data_key(cluster_id))
    }

    fn unwrap<'a>(
        &'a self,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>> {
        Box::pin(self.unwrap_data_key(data_key, cluster_id))
    }
}

impl fmt::Debug for VaultTransitSealer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "VaultTransitSealer({})", self.path)
    }
}

/// Mount and name of a transit key.
#[derive(Clone, PartialEq, Eq)]
struct KeyPath {
    mount: String,
    key: String,
}

impl KeyPath {
    fn parse(path: &str) -> Option<Self> {
        // The name of a transit key has no slash, a mount may have several.
        let (mount, key) = path
            .rsplit_once('/')
            .filter(|_| vault::is_safe_path(path))?;
        Some(Self {
            mount: mount.to_owned(),
            key: key.to_owned(),
        })
    }

    fn endpoint(&self, operation: &str) -> String {
        format!("{}/{operation}/{}", self.mount, self.key)
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.mount, self.key)
    }
}

/// The parts of [`DataKey::wrapped`].
struct Wrapped<'a> {
    cluster_id: ClusterId,
    path: KeyPath,
    ciphertext: &'a str,
}

impl<'a> Wrapped<'a> {
    fn parse(data_key: &'a DataKey) -> Result<Self, UnwrapError> {
        let record = RemoteRecord::parse(data_key, VAULT_TRANSIT_SEALER)?;
        match (
            KeyPath::parse(record.master_key),
            std::str::from_utf8(record.ciphertext),
        ) {
            (Some(path), Ok(ciphertext)) => Ok(Self {
                cluster_id: record.cluster_id,
                path,
                ciphertext,
            }),
            _ => Err(record::length_error(data_key)),
        }
    }
}

/// The bytes that bind a data key to its cluster and id.
fn binding(cluster_id: &ClusterId, data_key: &[u8; 16]) -> [u8; BINDING_BYTES] {
    let mut binding = [0_u8; BINDING_BYTES];
    concatenate(&mut binding, &[cluster_id.as_bytes(), data_key]);
    binding
}

/// The data key, if the plaintext carries this binding.
fn extract_secret(plaintext: &str, binding: &[u8; BINDING_BYTES]) -> Option<Secret> {
    let plaintext = Zeroizing::new(STANDARD.decode(plaintext).ok()?);
    let secret = plaintext.strip_prefix(binding.as_slice())?;
    copy_secret(secret)
}

/// The version of the transit key, from `vault:v3:..`.
fn transit_key_version(ciphertext: &str) -> Option<u32> {
    ciphertext
        .strip_prefix("vault:v")?
        .split_once(':')?
        .0
        .parse()
        .ok()
}
