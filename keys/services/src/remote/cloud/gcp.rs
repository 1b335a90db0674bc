//! Google's application default credentials: a named file, gcloud's file, or the metadata server.

use super::request::{self, GOOGLE_METADATA_HOST, Variables};
use super::session::{Credential, Login, MakeSecret, Service};
use crate::remote::{files, http};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use consigner_base::error::Error;
use consigner_keys::remote::{GcpProject, SecretText};
use reqwest::header::{HeaderMap, HeaderValue};
use serde::Deserialize;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

const ENDPOINT: &str = "https://secretmanager.googleapis.com";
const TOKEN_URI: &str = "https://oauth2.googleapis.com/token";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The longest lifetime that Google allows for an assertion.
const ASSERTION_SECONDS: u64 = 3600;
/// The deadline of one request, including its login.
const DEADLINE: Duration = Duration::from_secs(15);
const FILE_DESCRIPTION: &str = "credentials file of Google Cloud";

/// Describes Secret Manager and its login. Reads the credentials, but makes no request.
//= Google AIP-4110, "Application Default Credentials": the order of the places.
pub(crate) fn service(project: &GcpProject, variables: Variables<'_>) -> Result<Service, Error> {
    request::checked_name("project id", &project.id, "-.:")?;
    let address = request::checked_address(
        "endpoint of Secret Manager",
        project.endpoint.as_deref().unwrap_or(ENDPOINT),
    )?;

    let mut headers = HeaderMap::new();
    let explicit_path = variables("GOOGLE_APPLICATION_CREDENTIALS").map(PathBuf::from);
    let login = match explicit_path.or_else(|| gcloud_file(variables)) {
        Some(path) => {
            let credentials = Credentials::read(&path)?;
            let quota_project = credentials
                .quota_project_id
                .as_deref()
                .and_then(|id| HeaderValue::from_str(id).ok());
            if let Some(quota_project) = quota_project {
                headers.insert("x-goog-user-project", quota_project);
            }
            credentials.login(&path)?
        }
        None => metadata_login(variables)?,
    };

    Ok(Service {
        label: "gcp-secrets",
        address,
        ca: None,
        login,
        headers,
        deadline: DEADLINE,
    })
}

/// The file that `gcloud auth application-default login` writes.
fn gcloud_file(variables: Variables<'_>) -> Option<PathBuf> {
    let default_folder = || Some(Path::new(&variables("HOME")?).join(".config/gcloud"));
    let folder = variables("CLOUDSDK_CONFIG")
        .map(PathBuf::from)
        .or_else(default_folder)?;
    Some(folder.join("application_default_credentials.json")).filter(|path| path.exists())
}

fn metadata_login(variables: Variables<'_>) -> Result<Login, Error> {
    let host_variable = "GCE_METADATA_HOST";
    let host = variables(host_variable).unwrap_or_else(|| GOOGLE_METADATA_HOST.to_owned());
    let address = if host.contains("://") {
        host
    } else {
        format!("http://{host}")
    };
    let server = request::checked_metadata_address(host_variable, &address)?;

    Ok(Login {
        url: http::join(
            &server,
            &[
                "computeMetadata",
                "v1",
                "instance",
                "service-accounts",
                "default",
                "token",
            ],
            &[],
        ),
        credential: Credential::Header {
            name: "metadata-flavor",
            value: "Google".to_owned().into(),
            is_secret: false,
        },
        hint: "does this node run in Google Cloud, with a service account attached? If not, set \
               GOOGLE_APPLICATION_CREDENTIALS"
            .to_owned(),
    })
}

/// The fields of a credentials file, for both `service_account` and `authorized_user`.
#[derive(Deserialize)]
struct Credentials {
    #[serde(rename = "type")]
    kind: Option<String>,
    token_uri: Option<String>,
    quota_project_id: Option<String>,
    client_email: Option<String>,
    private_key_id: Option<String>,
    private_key: Option<SecretText>,
    client_id: Option<String>,
    /// gcloud's own client secret, which is the same for all users.
    client_secret: Option<String>,
    refresh_token: Option<SecretText>,
}

impl Credentials {
    fn read(path: &Path) -> Result<Self, Error> {
        let text = consigner_base::text::decode(&files::read_bytes(FILE_DESCRIPTION, path)?)
            .map_err(|reason| credentials_file_error(path, reason))?;
        // Report only the line number, because the parser's message may quote a secret.
        serde_json::from_str(&text).map_err(|error| {
            credentials_file_error(
                path,
                format!(
                    "line {} is not the JSON of a Google credentials file",
                    error.line()
                ),
            )
        })
    }

    fn login(self, path: &Path) -> Result<Login, Error> {
        let missing = |field: &str| credentials_file_error(path, format!("{field} is missing"));
        let token_uri = self.token_uri.unwrap_or_else(|| TOKEN_URI.to_owned());
        let url = request::checked_address("token_uri", &token_uri)
            .map_err(|reason| credentials_file_error(path, reason))?;

        let (credential, hint) = match self.kind.ok_or_else(|| missing("type"))?.as_str() {
            "service_account" => {
                let email = self.client_email.ok_or_else(|| missing("client_email"))?;
                let key = parse_rsa_key(
                    path,
                    &self.private_key.ok_or_else(|| missing("private_key"))?,
                )?;
                let fields = vec![(
                    "grant_type",
                    "urn:ietf:params:oauth:grant-type:jwt-bearer".to_owned(),
                )];
                let secret = assertion_signer(key, self.private_key_id, email, token_uri);
                let hint = "is the service account's key deleted, the account disabled, or the clock of \
                     this node wrong?";
                (
                    Credential::Form {
                        fields,
                        secret_field: "assertion",
                        secret,
                    },
                    hint,
                )
            }
            "authorized_user" => {
                let token = self.refresh_token.ok_or_else(|| missing("refresh_token"))?;
                let fields = vec![
                    ("grant_type", "refresh_token".to_owned()),
                    (
                        "client_id",
                        self.client_id.ok_or_else(|| missing("client_id"))?,
                    ),
                    (
                        "client_secret",
                        self.client_secret.ok_or_else(|| missing("client_secret"))?,
                    ),
                ];
                let secret = Box::new(move || Ok(token.clone()));
                let hint = "renew it with `gcloud auth application-default login`";
                (
                    Credential::Form {
                        fields,
                        secret_field: "refresh_token",
                        secret,
                    },
                    hint,
                )
            }
            other => {
                let reason = format!(
                    "type \"{:.40}\" is not supported; use service_account or authorized_user \
                     credentials, or omit the file to use the machine's service account",
                    other.escape_debug().to_string()
                );
                return Err(credentials_file_error(path, reason));
            }
        };

        Ok(Login {
            url,
            credential,
            hint: format!("{}: {hint}", path.display()),
        })
    }
}

fn parse_rsa_key(path: &Path, pem: &SecretText) -> Result<RsaKeyPair, Error> {
    let invalid_key = || {
        credentials_file_error(
            path,
            "private_key is not an RSA key in PEM; create a new key for the service account",
        )
    };
    let der = Zeroizing::new(
        consigner_base::pem::private_key_in(path, pem.expose().as_bytes())
            .map_err(|_| invalid_key())?,
    );
    RsaKeyPair::from_pkcs8(der.secret_der())
        .or_else(|_| RsaKeyPair::from_der(der.secret_der()))
        .map_err(|_| invalid_key())
}

//= Google, "Using OAuth 2.0 for Server to Server Applications": header and claims of the JWT.
fn assertion_signer(
    key: RsaKeyPair,
    key_id: Option<String>,
    email: String,
    audience: String,
) -> MakeSecret {
    let header = json!({"alg": "RS256", "typ": "JWT", "kid": key_id.unwrap_or_default()});

    Box::new(move || {
        let now = consigner_base::time::now_secs();
        let claims = json!({"iss": email, "scope": SCOPE, "aud": audience, "iat": now, "exp": now + ASSERTION_SECONDS});
        let signing_input = [&header, &claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");

        let mut signature = Zeroizing::new(vec![0; key.public_modulus_len()]);
        key.sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            signing_input.as_bytes(),
            &mut signature,
        )
        .map_err(|_| Error::new(format!("{FILE_DESCRIPTION}: cannot sign with private_key")))?;

        Ok([
            signing_input.as_str(),
            ".",
            &Zeroizing::new(URL_SAFE_NO_PAD.encode(&signature)),
        ]
        .concat()
        .into())
    })
}

fn credentials_file_error(path: &Path, reason: impl std::fmt::Display) -> Error {
    Error::new(format!("{FILE_DESCRIPTION}: {}: {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The addresses of service and login as text, or the error, with this content as gcloud's
    /// file.
    fn addresses(file: Option<&str>) -> String {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join(".config/gcloud");
        std::fs::create_dir_all(&folder).unwrap();
        if let Some(file) = file {
            std::fs::write(folder.join("application_default_credentials.json"), file).unwrap();
        }

        let project = GcpProject {
            id: "p".to_owned(),
            endpoint: None,
        };
        let service = service(&project, &|name| {
            (name == "HOME").then(|| home.path().display().to_string())
        });
        service.map_or_else(
            |error| error.to_string(),
            |service| format!("{} {}", service.address, service.login.url),
        )
    }

    #[test]
    fn the_usual_addresses_are_googles() {
        assert_eq!(
            addresses(None),
            "https://secretmanager.googleapis.com/ \
             http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token"
        );

        let user = r#"{"type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "r"}"#;
        let expected = "https://secretmanager.googleapis.com/ https://oauth2.googleapis.com/token";
        assert_eq!(addresses(Some(&format!("\u{feff}{user}\r\n"))), expected);
    }

    #[test]
    fn credentials_that_cannot_be_used_say_why() {
        for (file, expected) in [
            (
                r#"{"type": "external_account"}"#,
                "type \"external_account\" is not supported; use service_account",
            ),
            (
                r#"{"type": "service_account", "client_email": "e"}"#,
                "private_key is missing",
            ),
            (
                r#"{"type": "service_account", "client_email": "e", "private_key": "s3cret"}"#,
                "not an RSA key",
            ),
            (
                r#"{"type": "authorized_user", "token_uri": "http://a.example"}"#,
                "token_uri: \"http://a.example\"",
            ),
            ("\n\"s3cret\"", "line 2 is not the JSON"),
        ] {
            let message = addresses(Some(file));
            assert!(
                message.contains("credentials.json: ")
                    && message.contains(expected)
                    && !message.contains("s3cret"),
                "{message}"
            );
        }
    }
}
