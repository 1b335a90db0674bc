//! Keys in a Vault KV engine of version 2: everything below a folder, or one secret by path.
//!
//! It needs `list` on `<mount>/metadata/<folder>` and below, and `read` on `<mount>/data/..`.

use super::VaultKvSource;
use super::secrets::{self, SECRETS_MAX, invalid_candidate};
use crate::remote::guard::{ATTEMPT_DEADLINE, Call, Workload};
use crate::remote::vault::{self, Permission, Pins, Session};
use consigner_base::error::Error;
use consigner_keys::remote::{CallError, Failure, SecretText, VaultAuth, VaultConfig};
use consigner_keys::source::{Candidate, SourceError, VaultSecretAuth, VaultSecretSpec};
use futures::stream::{self, StreamExt as _};
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use vaultrs::api::kv1::requests::GetSecretRequest;
use vaultrs::api::kv2::requests::{ListSecretsRequest, ReadSecretRequest};
use vaultrs::api::kv2::responses::ListSecretsResponse;

/// Label of the metrics.
const SERVICE: &str = "vault-kv";
const LIST: &str = "vault:kv/metadata";
const READ: &str = "vault:kv/data";
const MOUNT: &str = "vault:sys/internal/ui/mounts";

/// The deepest nesting of folders.
const DEPTH_MAX: usize = 8;
/// Requests under way at once.
const CONCURRENCY: usize = 4;
/// Limits of a deadline that a key configuration may ask for.
const DEADLINE_MIN: Duration = Duration::from_millis(100);
const DEADLINE_MAX: Duration = Duration::from_secs(60);
/// The field that is read when a secret has it; Web3Signer's default.
const FIELD: &str = "value";

impl VaultKvSource {
    /// Lists and reads recursively. Takes the field `value` of each secret, or every field if it
    /// has none of that name. Leaves out those whose `MOUNT/PATH` is in `skip`. Must be called on a
    /// runtime.
    pub async fn read(&self, skip: &HashSet<String>) -> Result<Vec<Candidate>, SourceError> {
        let mount = self.mount.trim_matches('/');
        let path = self.path.trim_matches('/');
        if !vault::is_safe_path(mount) || !(path.is_empty() || vault::is_safe_path(path)) {
            return Err(SourceError::Invalid(format!(
                "{mount:?} and {path:?} are not a valid Vault mount and folder"
            )));
        }

        let session = Session::open(
            self.vault.clone(),
            None,
            SERVICE,
            ATTEMPT_DEADLINE,
            Workload::Bulk,
        );
        let session = session.map_err(secrets::setup_error)?;
        let engine = Engine {
            session: &session,
            mount,
        };

        let mut secrets = engine.list_below(path.to_owned()).await?;
        if secrets.is_empty() {
            engine.check_version().await?;
            tracing::warn!(
                mount = engine.mount,
                path = self.path,
                "this folder of Vault holds no secrets"
            );
        }

        secrets.retain(|path| !skip.contains(&format!("{mount}/{path}")));
        let candidates = stream::iter(secrets)
            .map(|path| engine.read_secret_keys(path))
            .buffered(CONCURRENCY);
        Ok(candidates
            .collect::<Vec<_>>()
            .await
            .into_iter()
            .flatten()
            .collect())
    }
}

/// A KV engine at a server.
struct Engine<'a> {
    session: &'a Session,
    mount: &'a str,
}

impl Engine<'_> {
    /// Paths of all secrets below a folder, in the order of their names.
    async fn list_below(&self, folder: String) -> Result<Vec<String>, SourceError> {
        let mut secrets = Vec::new();
        let mut folders = vec![(folder, 0)];
        while let Some((folder, depth)) = folders.pop() {
            let mut subfolders = Vec::new();
            for name in self.list(&folder).await? {
                let path = if folder.is_empty() {
                    name
                } else {
                    format!("{folder}/{name}")
                };
                match path.strip_suffix('/') {
                    Some(path) => subfolders.push((path.to_owned(), depth + 1)),
                    None => secrets.push(path),
                }
            }

            if depth == DEPTH_MAX && !subfolders.is_empty() {
                return Err(SourceError::Invalid(format!(
                    "{folder} has subfolders, but is already at the maximum depth of {DEPTH_MAX} \
                     folders"
                )));
            }
            if secrets.len() + subfolders.len() + folders.len() > SECRETS_MAX {
                return Err(SourceError::Invalid(format!(
                    "more than {SECRETS_MAX} secrets; specify a folder that contains fewer"
                )));
            }

            folders.extend(subfolders.into_iter().rev());
        }

        Ok(secrets)
    }

    /// The names in a folder. Vault answers 404 for an empty one.
    async fn list(&self, folder: &str) -> Result<Vec<String>, SourceError> {
        let call = Call {
            name: LIST,
            key: &format!("{}/{folder}", self.mount),
        };
        let path = format!("{}/metadata/{folder}", self.mount);
        let request = || ListSecretsRequest {
            mount: self.mount.to_owned(),
            path: folder.to_owned(),
        };

        match self
            .session
            .call(call, Permission::List(&path), request, vault::is_empty_path)
            .await
        {
            Ok(list) => Ok(list
                .map(|ListSecretsResponse { keys }| keys)
                .unwrap_or_default()),
            Err(error) => Err(self.explain_error(error).await),
        }
    }

    /// Converts a failed call to an error. If the mount is not a KV version 2 engine, the call
    /// fails as not found or denied, so in those cases check the engine and report a wrong one
    /// instead.
    async fn explain_error(&self, error: CallError) -> SourceError {
        if matches!(error.failure, Failure::NotFound | Failure::Denied)
            && let Err(other_engine) = self.check_version().await
        {
            return other_engine;
        }
        error.into()
    }

    /// Refuses an engine that is known not to be KV version 2. Uses the same request as Vault's
    /// CLI, which is allowed for any token with a capability inside the mount.
    async fn check_version(&self) -> Result<(), SourceError> {
        let mount = self.mount;
        // vaultrs has no request for this path, but a KV version 1 read is a plain GET of any path.
        let request = || GetSecretRequest {
            mount: "sys/internal/ui/mounts".to_owned(),
            path: mount.to_owned(),
        };

        let engine = self
            .session
            .call(
                Call {
                    name: MOUNT,
                    key: mount,
                },
                Permission::Read(mount),
                request,
                |_| false,
            )
            .await;
        let engine: Value = engine.ok().flatten().unwrap_or_default();

        let problem = match (
            engine["type"].as_str(),
            engine["options"]["version"].as_str(),
        ) {
            (None, _) | (Some("kv" | "generic"), Some("2")) => return Ok(()),
            (Some("kv" | "generic"), _) => format!(
                "{mount} is a KV engine of version 1, and only version 2 is read; copy the \
                 secrets to a version 2 engine, or upgrade this engine: vault kv \
                 enable-versioning {mount}"
            ),
            (Some(kind), _) => {
                format!(
                    "{mount} is an engine of type {kind:?}; specify the mount of a KV engine of \
                     version 2"
                )
            }
        };
        Err(SourceError::Invalid(problem))
    }

    /// The fields of a secret; `None` if its latest version was deleted.
    async fn read_fields(&self, path: &str) -> Result<Option<Fields>, CallError> {
        #[derive(Deserialize)]
        struct Secret {
            data: Fields,
        }

        let call = Call {
            name: READ,
            key: &format!("{}/{path}", self.mount),
        };
        let request = || ReadSecretRequest {
            mount: self.mount.to_owned(),
            path: path.to_owned(),
            version: None,
        };
        let policy_path = format!("{}/data/{path}", self.mount);

        let secret = self
            .session
            .call(
                call,
                Permission::Read(&policy_path),
                request,
                vault::is_deleted,
            )
            .await?;
        Ok(secret.map(|Secret { data }| data))
    }

    async fn read_secret_keys(&self, path: String) -> Vec<Candidate> {
        let origin = format!("{}/{path}", self.mount);
        match self.read_fields(&path).await {
            Ok(Some(fields)) if fields.0.contains_key(FIELD) => {
                fields.keys_in_field(&origin, FIELD)
            }
            Ok(Some(fields)) if fields.0.is_empty() => {
                vec![invalid_candidate(&origin, "the secret has no field")]
            }
            Ok(Some(fields)) => {
                let field_keys =
                    |name: &String| fields.keys_in_field(&format!("{origin}, field {name}"), name);
                fields.0.keys().flat_map(field_keys).collect()
            }
            Ok(None) => {
                tracing::debug!(
                    origin,
                    "the latest version of the secret was deleted; skipping the secret"
                );
                Vec::new()
            }
            Err(error) => vec![Candidate::failed(origin, None, error.into())],
        }
    }

    /// The keys in one field of one secret.
    async fn read_field(&self, path: &str, field: &str) -> Vec<Candidate> {
        let origin = format!("{}/{path}", self.mount);
        match self.read_fields(path).await {
            Ok(Some(fields)) => fields.keys_in_field(&origin, field),
            Ok(None) => vec![invalid_candidate(&origin, "its latest version was deleted")],
            Err(error) => vec![Candidate::failed(
                origin,
                None,
                self.explain_error(error).await,
            )],
        }
    }
}

/// The fields of a secret.
#[derive(Debug, Deserialize)]
struct Fields(BTreeMap<String, Field>);

/// Text is parsed straight into zeroizing memory, so a response that fails later leaves nothing
/// behind. Other values are skipped without a copy. An untagged enum would buffer both in plain
/// memory.
#[derive(Debug)]
enum Field {
    Text(SecretText),
    Other,
}

impl<'de> Deserialize<'de> for Field {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(FieldVisitor)
    }
}

struct FieldVisitor;

impl<'de> Visitor<'de> for FieldVisitor {
    type Value = Field;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_str<E>(self, text: &str) -> Result<Field, E> {
        Ok(Field::Text(text.to_owned().into()))
    }

    fn visit_unit<E>(self) -> Result<Field, E> {
        Ok(Field::Other)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Field, E> {
        Ok(Field::Other)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Field, E> {
        Ok(Field::Other)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Field, E> {
        Ok(Field::Other)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Field, E> {
        Ok(Field::Other)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Field, A::Error> {
        IgnoredAny.visit_seq(items).map(|_| Field::Other)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Field, A::Error> {
        IgnoredAny.visit_map(entries).map(|_| Field::Other)
    }
}

impl Fields {
    fn keys_in_field(&self, origin: &str, field: &str) -> Vec<Candidate> {
        match self.0.get(field) {
            Some(Field::Text(text)) => secrets::parse_keys(origin, text.expose()),
            Some(Field::Other) => vec![invalid_candidate(
                origin,
                &format!("the field {field} is not text"),
            )],
            None => vec![invalid_candidate(
                origin,
                &format!("the secret has no field {field}"),
            )],
        }
    }
}

/// Where a key configuration points: mount and path, from `/v1/<mount>/data/<path>`.
fn mount_and_path(spec: &VaultSecretSpec) -> Option<(&str, &str)> {
    let path = spec.key_path.trim_start_matches('/');
    let path = path.strip_prefix("v1/").unwrap_or(path);
    let (mount, path) = path.split_once("/data/")?;
    (vault::is_safe_path(mount) && vault::is_safe_path(path)).then_some((mount, path))
}

/// A session for the server and login of a key configuration.
pub(super) fn open_session(spec: &VaultSecretSpec) -> Result<Arc<Session>, Error> {
    let server = format!("{}:{}", spec.server_host, spec.server_port);
    let pins = spec
        .tls_known_servers_path
        .as_ref()
        .filter(|_| spec.tls_enabled);
    let pins = pins.map(|path| Pins::read(path, &server)).transpose()?;

    let scheme = if spec.tls_enabled { "https" } else { "http" };
    let auth = match &spec.auth {
        VaultSecretAuth::Token(token) => VaultAuth::TokenText(token.expose().to_owned().into()),
        VaultSecretAuth::Kubernetes {
            role,
            auth_path,
            token_path,
        } => VaultAuth::Kubernetes {
            mount: auth_path.clone(),
            role: role.clone(),
            jwt_file: token_path.clone(),
        },
    };

    let address = format!("{scheme}://{server}");
    let config = VaultConfig {
        address,
        namespace: None,
        ca: None,
        auth,
    };

    Session::open(
        config,
        pins,
        SERVICE,
        spec.timeout.clamp(DEADLINE_MIN, DEADLINE_MAX),
        Workload::Bulk,
    )
}

/// The keys that a key configuration refers to.
pub(super) async fn fetch(session: &Session, spec: &VaultSecretSpec) -> Vec<Candidate> {
    let Some((mount, path)) = mount_and_path(spec) else {
        return vec![invalid_candidate(
            &spec.key_path,
            "keyPath is not of the form /v1/<mount>/data/<path> of KV version 2",
        )];
    };

    Engine { session, mount }
        .read_field(path, &spec.key_name)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_parsed_into_erased_memory_and_nothing_else_is_kept() {
        let response = r#"{"value": "one\ntwo", "list": ["secret"], "map": {"a": "secret"}, "none": null, "switch": true,
                         "count": 1, "negative": -1, "fraction": 0.5}"#;
        let Fields(mut fields) = serde_json::from_str(response).unwrap();

        assert!(
            matches!(fields.remove("value"), Some(Field::Text(text)) if text.expose() == "one\ntwo")
        );
        assert_eq!(
            fields
                .values()
                .filter(|field| matches!(field, Field::Other))
                .count(),
            7,
            "{fields:?}"
        );
        assert!(serde_json::from_str::<Fields>(r#"{"value": "secret", "cut": "#).is_err());
    }
}
