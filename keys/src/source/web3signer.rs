//! Web3Signer's key configuration: YAML files that hold keys or refer to them.

use super::error::SourceError;
use super::files::{self, LoosePermissions};
use super::key_document::{self, FILE_BYTES_MAX, KeyDocument};
use super::layout::KEYSTORES_MAX;
use super::remote::{
    AwsSecretCredentials, AwsSecretSpec, RemoteSecret, VaultSecretAuth, VaultSecretSpec,
};
use super::{Candidate, Material, lock, passwords};
use crate::bls::{BadSecret, SecretKey};
use crate::keystore::{KEYSTORE_BYTES_MAX, Keystore, Lines};
use crate::remote::{AzureAuthMode, AzureVault, ClientSecret, GcpProject, SecretText};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

const LOOKED_FOR: &str = "*.yaml and *.yml";

//= Web3Signer documentation, "Use key configuration files": the defaults of the fields.
const VAULT_PORT_DEFAULT: u16 = 8200;
const VAULT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const VAULT_KEY_NAME_DEFAULT: &str = "value";
const KUBERNETES_AUTH_PATH_DEFAULT: &str = "kubernetes";
const KUBERNETES_TOKEN_PATH_DEFAULT: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// A directory of key configuration files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyConfigSource {
    /// The directory; its files `*.yaml` and `*.yml`, not those below it.
    pub directory: PathBuf,
}

impl KeyConfigSource {
    /// As [`Self::read_with`], with a warning for files that other users can read: for an
    /// operator's own machine.
    pub fn read(&self) -> Result<Vec<Candidate>, SourceError> {
        self.read_with(LoosePermissions::Warn)
    }

    /// Reads all files, and the keystores and passwords that they name; decrypts and fetches
    /// nothing. Blocks on the file system.
    pub fn read_with(&self, loose_policy: LoosePermissions) -> Result<Vec<Candidate>, SourceError> {
        let mut candidates = Vec::new();
        for path in files::list(&self.directory)? {
            if is_configuration(&path) {
                candidates.extend(self.read_file(&path, loose_policy));
            }
            if candidates.len() > KEYSTORES_MAX {
                return Err(SourceError::too_many(&self.directory, KEYSTORES_MAX));
            }
        }

        if candidates.is_empty() {
            return Err(SourceError::NoKeystores {
                path: self.directory.clone(),
                looked_for: LOOKED_FOR,
            });
        }
        Ok(candidates)
    }

    /// The keystores and password files that the configurations name, wherever they are. Blocks on
    /// the file system.
    #[must_use]
    pub fn named_files(&self) -> Vec<PathBuf> {
        let documents = |path: &PathBuf| {
            key_document::read::<KeyDocument>(&files::read(path, FILE_BYTES_MAX)?.text(path)?)
        };
        let paths = files::list(&self.directory).unwrap_or_default();

        let mut named = Vec::new();
        for document in paths
            .iter()
            .filter(|path| is_configuration(path))
            .flat_map(documents)
            .flatten()
        {
            let names = ["keystoreFile", "keystorePasswordFile"]
                .into_iter()
                .filter_map(|name| document.optional(name));
            named.extend(names.map(|name| self.directory.join(name)));
        }

        named
    }

    fn read_file(&self, path: &Path, loose_policy: LoosePermissions) -> Vec<Candidate> {
        let origin = path.display().to_string();
        let parsed = files::read(path, FILE_BYTES_MAX).and_then(|content| {
            let documents: Vec<KeyDocument> = key_document::read(&content.text(path)?)?;
            if documents.is_empty() {
                let reason = "the file is empty or holds only comments; write its key configuration, or remove it";
                return Err(SourceError::invalid(reason));
            }
            // A file that only refers to keys is not a secret.
            let holds_secret = documents.iter().any(KeyDocument::holds_secret);
            let warning = if holds_secret { loose_policy.check(path, content.loose_mode)? } else { None };
            Ok((documents, warning))
        });
        let (documents, warning) = match parsed {
            Ok(parsed) => parsed,
            Err(error) => return vec![Candidate::failed(origin, None, error)],
        };

        let has_several_documents = documents.len() > 1;
        let to_candidate = |(index, document): (usize, &KeyDocument)| {
            let origin = if has_several_documents {
                format!("{origin}, document {}", index + 1)
            } else {
                origin.clone()
            };
            let candidate = self.parse_candidate(&origin, document, loose_policy);
            let mut candidate =
                candidate.unwrap_or_else(|error| Candidate::failed(origin, None, error));
            // One warning per file.
            if index == 0 {
                candidate.warnings.extend(warning.clone());
            }
            candidate
        };

        documents.iter().enumerate().map(to_candidate).collect()
    }

    fn parse_candidate(
        &self,
        origin: &str,
        document: &KeyDocument,
        loose_policy: LoosePermissions,
    ) -> Result<Candidate, SourceError> {
        check_key_type(document)?;
        let secret = match document.required("type")? {
            "file-raw" => return Ok(Candidate::raw(origin, parse_private_key(document)?)),
            "file-keystore" => return self.read_keystore(origin, document, loose_policy),
            "hashicorp" => RemoteSecret::Vault(Box::new(self.parse_vault_secret(document)?)),
            "aws-secret" => RemoteSecret::Aws(Box::new(parse_aws_secret(document)?)),
            "azure-secret" => parse_azure_secret(document, &self.directory)?,
            "gcp-secret" => parse_gcp_secret(document)?,
            other => return Err(SourceError::Invalid(unsupported_type_message(other))),
        };

        Ok(Candidate::new(origin, None, Material::Remote(secret)))
    }

    fn read_keystore(
        &self,
        origin: &str,
        document: &KeyDocument,
        loose_policy: LoosePermissions,
    ) -> Result<Candidate, SourceError> {
        let keystore_name = document.required("keystoreFile")?;
        let password_name = document.required("keystorePasswordFile")?;
        let path = self.resolve_path(keystore_name)?;
        let password_file = self.resolve_path(password_name)?;

        let content = files::read(&path, KEYSTORE_BYTES_MAX as u64)?;
        loose_policy.check(&path, content.loose_mode)?;
        lock::check_not_in_use(&path)?;
        let keystore = Box::new(Keystore::parse(&content.bytes)?);
        // Web3Signer takes the first line.
        let passwords::FoundPassword { password, warnings } =
            passwords::read(&password_file, loose_policy, Lines::First)?;

        let public_key = keystore.public_key();
        Ok(Candidate {
            origin: origin.to_owned(),
            public_key,
            material: Material::Keystore { keystore, password },
            warnings,
        })
    }

    /// Resolves a path of a configuration. A missing file is not looked for elsewhere: one of the
    /// same name may hold another key.
    fn resolve_path(&self, name: &str) -> Result<PathBuf, SourceError> {
        let path = self.directory.join(name);
        let may_be_from_another_machine = name.starts_with('/') || name.contains(['\\', ':']);
        if may_be_from_another_machine && matches!(path.try_exists(), Ok(false)) {
            return Err(SourceError::Invalid(format!(
                "cannot read {name}: there is no such file here. If the configuration comes from a container or \
                 another machine, mount the files at that path, or make the path relative to {}",
                self.directory.display()
            )));
        }
        Ok(path)
    }

    fn parse_vault_secret(&self, document: &KeyDocument) -> Result<VaultSecretSpec, SourceError> {
        let path = |field| {
            document
                .optional(field)
                .map(|path| self.directory.join(path))
        };
        let text_or = |field, default: &str| document.optional(field).unwrap_or(default).to_owned();
        let timeout = document
            .number("timeout")?
            .map_or(VAULT_TIMEOUT_DEFAULT, Duration::from_millis);
        let port = document
            .number("serverPort")?
            .unwrap_or(VAULT_PORT_DEFAULT.into());
        let server_port = u16::try_from(port).ok().filter(|port| *port != 0);

        let auth = match document
            .optional("authMethod")
            .unwrap_or("TOKEN")
            .to_ascii_uppercase()
            .as_str()
        {
            "TOKEN" => VaultSecretAuth::Token(document.secret("token")?),
            "KUBERNETES" => VaultSecretAuth::Kubernetes {
                role: document.required("kubernetesRole")?.to_owned(),
                auth_path: text_or("kubernetesAuthPath", KUBERNETES_AUTH_PATH_DEFAULT),
                token_path: path("kubernetesServiceAccountTokenPath")
                    .unwrap_or_else(|| PathBuf::from(KUBERNETES_TOKEN_PATH_DEFAULT)),
            },
            _ => return Err(document.field_error("authMethod", "neither TOKEN nor KUBERNETES")),
        };

        Ok(VaultSecretSpec {
            server_host: document.required("serverHost")?.to_owned(),
            server_port: server_port
                .ok_or_else(|| document.field_error("serverPort", "not a port"))?,
            key_path: document.required("keyPath")?.to_owned(),
            key_name: text_or("keyName", VAULT_KEY_NAME_DEFAULT),
            timeout,
            tls_enabled: document.flag("tlsEnabled")?.unwrap_or(false),
            tls_known_servers_path: path("tlsKnownServersPath"),
            auth,
        })
    }
}

pub(super) fn is_configuration(path: &Path) -> bool {
    let extension = path
        .extension()
        .and_then(OsStr::to_str)
        .map(str::to_ascii_lowercase);
    matches!(extension.as_deref(), Some("yaml" | "yml")) && !path.is_dir()
}

/// Parses `privateKey`, in hexadecimal or decimal. YAML treats an unquoted `0x25..` as a number, so
/// a program that rewrites the file may save the key in decimal.
fn parse_private_key(document: &KeyDocument) -> Result<SecretKey, SourceError> {
    let text = document.required("privateKey")?;
    let rounded_error = || {
        let problem = "a program saved it as a rounded number; copy the key from the original file, and \
             put it in quotes";
        document.field_error("privateKey", problem)
    };

    // Treat up to 64 digits as hexadecimal: only one key in 10^12 is that short in decimal.
    if text.len() <= 64 || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        let is_float = text.contains(['.', '+']) && text.parse::<f64>().is_ok();
        return if is_float {
            Err(rounded_error())
        } else {
            Ok(text.parse()?)
        };
    }

    // Convert from decimal: for each digit, multiply the big-endian number by ten and add the
    // digit.
    let mut bytes = Zeroizing::new([0_u8; 32]);
    for digit in text.bytes() {
        let mut carry = u16::from(digit - b'0');
        for byte in bytes.iter_mut().rev() {
            let [high, low] = (u16::from(*byte) * 10 + carry).to_be_bytes();
            *byte = low;
            carry = high.into();
        }
        if carry != 0 {
            return Err(BadSecret::TooLarge.into());
        }
    }

    // Reject a number that was rounded to a float, which ends in zeros in decimal or in binary. It
    // would otherwise be imported as another validator's key.
    if text.ends_with("0000000000000000") || bytes.ends_with(&[0; 8]) {
        return Err(rounded_error());
    }

    Ok(SecretKey::from_bytes(&bytes)?)
}

fn parse_aws_secret(document: &KeyDocument) -> Result<AwsSecretSpec, SourceError> {
    let mode = document
        .optional("authenticationMode")
        .unwrap_or("SPECIFIED")
        .to_ascii_uppercase();
    let credentials = match mode.as_str() {
        "SPECIFIED" => Some(AwsSecretCredentials {
            access_key_id: document.required("accessKeyId")?.to_owned(),
            secret_access_key: document.secret("secretAccessKey")?,
        }),
        "ENVIRONMENT" => None,
        _ => {
            return Err(
                document.field_error("authenticationMode", "neither SPECIFIED nor ENVIRONMENT")
            );
        }
    };

    Ok(AwsSecretSpec {
        region: document.required("region")?.to_owned(),
        secret_name: document.required("secretName")?.to_owned(),
        credentials,
        endpoint_override: document.optional("endpointOverride").map(str::to_owned),
    })
}

fn parse_azure_secret(
    document: &KeyDocument,
    directory: &Path,
) -> Result<RemoteSecret, SourceError> {
    let text = |field| document.optional(field).map(str::to_owned);
    let mode = document
        .optional("authenticationMode")
        .map_or(Some(AzureAuthMode::ClientSecret), AzureAuthMode::named);

    let seconds = document
        .number("timeout")?
        .unwrap_or(AzureVault::TIMEOUT_DEFAULT.as_secs());
    if !(1..=86_400).contains(&seconds) {
        return Err(document.field_error("timeout", "not between 1 and 86400 seconds"));
    }

    let vault = AzureVault {
        name: document.required("vaultName")?.to_owned(),
        endpoint: text("endpointOverride"),
        authority: text("authorityHostOverride"),
        ca: document
            .optional("trustCertificateOverride")
            .map(|file| directory.join(file)),
        auth_mode: mode.ok_or_else(|| {
            let modes = AzureAuthMode::NAMES.join(", ").to_uppercase();
            document.field_error("authenticationMode", &format!("none of {modes}"))
        })?,
        tenant_id: text("tenantId"),
        client_id: text("clientId"),
        client_secret: text("clientSecret")
            .map(SecretText::from)
            .map(ClientSecret::Text),
        timeout: Duration::from_secs(seconds),
    };
    Ok(RemoteSecret::Azure(
        Box::new(vault),
        document.required("secretName")?.to_owned(),
    ))
}

fn parse_gcp_secret(document: &KeyDocument) -> Result<RemoteSecret, SourceError> {
    let project = GcpProject {
        id: document.required("projectId")?.to_owned(),
        endpoint: document.optional("endpointOverride").map(str::to_owned),
    };
    Ok(RemoteSecret::Gcp(
        Box::new(project),
        document.required("secretName")?.to_owned(),
    ))
}

fn check_key_type(document: &KeyDocument) -> Result<(), SourceError> {
    match document.optional("keyType") {
        None => Ok(()),
        Some(kind) if kind.eq_ignore_ascii_case("BLS") => Ok(()),
        Some(kind) if kind.eq_ignore_ascii_case("SECP256K1") => {
            let reason = "keyType SECP256K1 is not a validator key; this program signs for validators \
                 (BLS) only";
            Err(SourceError::invalid(reason))
        }
        Some(_) => Err(document.field_error("keyType", "neither BLS nor SECP256K1")),
    }
}

fn unsupported_type_message(kind: &str) -> String {
    match kind {
        "aws-kms" | "azure-key" => {
            format!("type {kind}: such a key never leaves its vault and is not a validator key")
        }
        "yubihsm" | "usb-armory" => {
            format!("type {kind} is not supported; Web3Signer removed it in 25.6.0")
        }
        other => {
            let shown: String = other.chars().take(40).collect();
            format!(
                "type {shown} is not known; the supported types are file-raw, file-keystore, \
                 hashicorp, aws-secret, azure-secret, gcp-secret"
            )
        }
    }
}
