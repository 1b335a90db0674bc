//! Logins to Microsoft Entra ID with a client secret, a managed identity or a workload identity.

use super::request::{self, Variables};
use super::session::{AZURE_METADATA_HEADER, Credential, Login, MakeSecret, Service};
use crate::remote::{files, http};
use consigner_base::error::Error;
use consigner_keys::remote::{AzureAuthMode, AzureVault, ClientSecret, SecretText};
use reqwest::Url;
use reqwest::header::HeaderMap;
use std::path::PathBuf;

const AUTHORITY: &str = "https://login.microsoftonline.com";
/// The Instance Metadata Service of a virtual machine.
const METADATA_SERVICE: &str = "http://169.254.169.254";
/// The Key Vault domain of each Azure cloud, the public cloud first. The domain is also the OAuth
/// resource for which a token is requested.
pub(crate) const DOMAINS: [&str; 3] = [
    "vault.azure.net",
    "vault.azure.cn",
    "vault.usgovcloudapi.net",
];
const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";

/// Works out the vault's address and how to log in to it. Reads credential files, but sends no
/// request.
pub(crate) fn service(vault: &AzureVault, variables: Variables<'_>) -> Result<Service, Error> {
    let default_endpoint = format!(
        "https://{}.{}",
        request::checked_name("name of the vault", &vault.name, "-")?,
        DOMAINS[0]
    );
    let address = request::checked_address(
        "endpoint of the vault",
        vault.endpoint.as_ref().unwrap_or(&default_endpoint),
    )?;

    let host = address.host_str().unwrap_or_default();
    let domain = DOMAINS
        .into_iter()
        .find(|domain| host.ends_with(domain))
        .unwrap_or(DOMAINS[0]);
    let identity = Identity {
        vault,
        variables,
        resource: format!("https://{domain}"),
    };

    let login = match vault.auth_mode {
        AzureAuthMode::ClientSecret => identity.client_secret_login(),
        AzureAuthMode::WorkloadIdentity => identity.workload_identity_login(),
        // As in Azure's SDKs, and therefore in Web3Signer, a pod's workload identity serves as its
        // managed identity.
        AzureAuthMode::SystemAssignedManagedIdentity
        | AzureAuthMode::UserAssignedManagedIdentity
            if variables(TOKEN_FILE).is_some() =>
        {
            identity.workload_identity_login()
        }
        AzureAuthMode::SystemAssignedManagedIdentity => identity.managed_identity_login(None),
        AzureAuthMode::UserAssignedManagedIdentity => {
            identity.managed_identity_login(Some(&identity.client_id()?))
        }
    };

    Ok(Service {
        label: "azure-vault",
        address,
        ca: vault.ca.clone(),
        login: login?,
        headers: HeaderMap::new(),
        deadline: vault.timeout,
    })
}

// The inputs from which a login is built. Settings of the vault take precedence over environment
// variables.
struct Identity<'a> {
    vault: &'a AzureVault,
    variables: Variables<'a>,
    resource: String,
}

impl Identity<'_> {
    fn client_secret_login(&self) -> Result<Login, Error> {
        let from_env =
            || (self.variables)("AZURE_CLIENT_SECRET").map(|text| ClientSecret::Text(text.into()));
        let secret = self.vault.client_secret.clone().or_else(from_env);
        let settings_to_set = "client-secret-file (clientSecret in a key file) or AZURE_CLIENT_SECRET, or another auth-mode";
        let secret: MakeSecret =
            match secret.ok_or_else(|| missing_setting_error("client secret", settings_to_set))? {
                ClientSecret::Text(text) => Box::new(move || Ok(text.clone())),
                ClientSecret::File(path) => secret_from_file("client secret file", path)?,
            };

        let hint = "check tenant id and client id. Also check that the client secret is the secret's \
             value, not its id, and that it has not expired";
        self.client_credentials_login(Vec::new(), ("client_secret", secret), hint)
    }

    fn workload_identity_login(&self) -> Result<Login, Error> {
        let settings_to_set = format!(
            "{TOKEN_FILE} (in Kubernetes, the pod label azure.workload.identity/use sets it)"
        );
        let path = (self.variables)(TOKEN_FILE)
            .ok_or_else(|| missing_setting_error("federated token", &settings_to_set))?;

        let assertion_type = (
            "client_assertion_type",
            "urn:ietf:params:oauth:client-assertion-type:jwt-bearer".to_owned(),
        );
        let hint = "the identity needs a federated credential for the issuer and service account of this pod";
        self.client_credentials_login(
            vec![assertion_type],
            (
                "client_assertion",
                secret_from_file("federated token file", path.into())?,
            ),
            hint,
        )
    }

    //= Microsoft identity platform, "OAuth 2.0 client credentials flow".
    fn client_credentials_login(
        &self,
        mut fields: Vec<(&'static str, String)>,
        (secret_field, secret): (&'static str, MakeSecret),
        hint: &str,
    ) -> Result<Login, Error> {
        let tenant = self
            .vault
            .tenant_id
            .clone()
            .or_else(|| (self.variables)("AZURE_TENANT_ID"));
        let tenant = tenant.ok_or_else(|| {
            missing_setting_error(
                "tenant id",
                "tenant-id (tenantId in a key file) or AZURE_TENANT_ID",
            )
        })?;

        let authority = self
            .vault
            .authority
            .clone()
            .or_else(|| (self.variables)("AZURE_AUTHORITY_HOST"));
        let authority = authority.unwrap_or_else(|| AUTHORITY.to_owned());
        // Some Azure SDKs accept a host name without a scheme, so accept that too.
        let authority = if authority.contains("://") {
            authority
        } else {
            format!("https://{authority}")
        };
        let authority =
            request::checked_address("authorityHostOverride or AZURE_AUTHORITY_HOST", &authority)?;

        let url = http::join(
            &authority,
            &[
                request::checked_name("tenant id", &tenant, "-.")?,
                "oauth2",
                "v2.0",
                "token",
            ],
            &[],
        );

        fields.push(("grant_type", "client_credentials".to_owned()));
        fields.push(("client_id", self.client_id()?));
        fields.push(("scope", format!("{}/.default", self.resource)));

        Ok(Login {
            url,
            credential: Credential::Form {
                fields,
                secret_field,
                secret,
            },
            hint: hint.to_owned(),
        })
    }

    //= Azure, "Use managed identities on a virtual machine to acquire an access token", and the same for App Service.
    fn managed_identity_login(&self, client_id: Option<&str>) -> Result<Login, Error> {
        let token_url = |base: Url, path: &[&str], version| {
            let mut query = vec![
                ("api-version", version),
                ("resource", self.resource.as_str()),
            ];
            query.extend(client_id.map(|id| ("client_id", id)));
            http::join(&base, path, &query)
        };

        let hint = "does this node run in Azure, with this managed identity assigned? If not, use another auth-mode";
        let (url, credential) = match (
            (self.variables)("IDENTITY_ENDPOINT"),
            (self.variables)("IDENTITY_HEADER"),
        ) {
            // App Service provides its own token endpoint, and a secret header to send to it.
            (Some(endpoint), Some(header)) => (
                token_url(
                    request::checked_metadata_address("IDENTITY_ENDPOINT", &endpoint)?,
                    &[],
                    "2019-08-01",
                ),
                Credential::Header {
                    name: "x-identity-header",
                    value: header.into(),
                    is_secret: true,
                },
            ),
            (Some(_), None) => {
                return Err(missing_setting_error(
                    "IDENTITY_HEADER",
                    "it together with IDENTITY_ENDPOINT; Azure Arc is not supported",
                ));
            }
            // Otherwise, ask the Instance Metadata Service.
            (None, _) => {
                let host_variable = "AZURE_POD_IDENTITY_AUTHORITY_HOST";
                let host =
                    (self.variables)(host_variable).unwrap_or_else(|| METADATA_SERVICE.to_owned());
                (
                    token_url(
                        request::checked_metadata_address(host_variable, &host)?,
                        &["metadata", "identity", "oauth2", "token"],
                        "2018-02-01",
                    ),
                    Credential::Header {
                        name: AZURE_METADATA_HEADER,
                        value: "true".to_owned().into(),
                        is_secret: false,
                    },
                )
            }
        };

        Ok(Login {
            url,
            credential,
            hint: hint.to_owned(),
        })
    }

    fn client_id(&self) -> Result<String, Error> {
        let id = self
            .vault
            .client_id
            .clone()
            .or_else(|| (self.variables)("AZURE_CLIENT_ID"));
        id.ok_or_else(|| {
            missing_setting_error(
                "client id",
                "client-id (clientId in a key file) or AZURE_CLIENT_ID",
            )
        })
    }
}

// Returns a closure that rereads the secret from the file on each call. The file is also read once
// now, so that an unusable file is reported early.
fn secret_from_file(what: &'static str, path: PathBuf) -> Result<MakeSecret, Error> {
    let read = move || files::read_line(what, &path).map(SecretText::from);
    read()?;
    Ok(Box::new(read))
}

fn missing_setting_error(what: &'static str, settings_to_set: &str) -> Error {
    Error::new(format!("{what}: missing; set {settings_to_set}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vault's address and the login URL as text, or the error message.
    fn addresses(
        auth_mode: AzureAuthMode,
        endpoint: Option<&str>,
        variables: &[(&str, &str)],
    ) -> String {
        let vault = AzureVault {
            name: "keys".to_owned(),
            authority: None,
            ca: None,
            endpoint: endpoint.map(str::to_owned),
            auth_mode,
            tenant_id: None,
            client_id: None,
            client_secret: None,
            timeout: std::time::Duration::MAX,
        };
        let variable = |name: &str| {
            variables
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };

        service(&vault, &variable).map_or_else(
            |error| error.to_string(),
            |resolved| format!("{} {}", resolved.address, resolved.login.url),
        )
    }

    #[test]
    fn the_usual_addresses_are_azures() {
        let application = [
            ("AZURE_CLIENT_SECRET", "s"),
            ("AZURE_TENANT_ID", "t"),
            ("AZURE_CLIENT_ID", "c"),
        ];

        assert_eq!(
            addresses(AzureAuthMode::ClientSecret, None, &application),
            "https://keys.vault.azure.net/ https://login.microsoftonline.com/t/oauth2/v2.0/token"
        );
        assert_eq!(
            addresses(
                AzureAuthMode::UserAssignedManagedIdentity,
                Some("https://keys.vault.azure.cn"),
                &application
            ),
            "https://keys.vault.azure.cn/ http://169.254.169.254/metadata/identity/oauth2/token\
             ?api-version=2018-02-01&resource=https%3A%2F%2Fvault.azure.cn&client_id=c"
        );

        for (count, missing_name) in ["client secret", "tenant id", "client id"]
            .into_iter()
            .enumerate()
        {
            let message = addresses(AzureAuthMode::ClientSecret, None, &application[..count]);
            assert!(
                message.starts_with(&format!("{missing_name}: missing; set ")),
                "{message}"
            );
        }
    }
}
