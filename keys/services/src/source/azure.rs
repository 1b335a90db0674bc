//! Keys in the secrets of an Azure Key Vault: all that have certain tags, or one by name.

use super::AzureVaultSource;
use super::cloud::{self, Store};
use super::paging::{self, Page};
use super::secrets::setup_error;
use crate::remote::cloud::session::{Hints, Session, parse_number};
use crate::remote::cloud::{azure, request};
use crate::remote::guard::Call;
use crate::remote::http;
use consigner_base::error::Error;
use consigner_keys::remote::{AzureAuthMode, AzureVault, CallError, Failure, SecretText};
use consigner_keys::source::{Candidate, SourceError, Warning};
use reqwest::Url;
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashSet;

//= Azure Key Vault REST API 7.4, "Get Secrets" and "Get Secret".
const VERSION: (&str, &str) = ("api-version", "7.4");
const PAGE_MAX: (&str, &str) = ("maxresults", "25");

const HINTS: Hints<'_> = Hints {
    denied: "the identity needs the role Key Vault Secrets User, or an access policy with Get and \
         List on secrets. The vault's firewall must also allow this node",
    not_found: "are the names of vault and secret right, and is the secret not deleted?",
};

impl AzureVaultSource {
    /// Checks that the settings for a login are complete. Makes no request.
    pub fn check(&self) -> Result<(), Error> {
        azure::service(&self.vault, &request::env_variable).map(drop)
    }

    /// Fetches the listed secrets, except `skip`. A secret that cannot be read becomes a candidate
    /// that says why.
    pub async fn read(&self, skip: &HashSet<String>) -> Result<Vec<Candidate>, SourceError> {
        let client = Client::new(&self.vault).map_err(setup_error)?;
        let names = paging::list(skip, |next| client.list_page(&self.tags, next)).await?;
        Ok(cloud::fetch_all(&client, names).await)
    }
}

/// A reusable client of one vault.
pub(super) struct Client {
    session: Session,
    name: String,
}

impl Client {
    fn new(vault: &AzureVault) -> Result<Self, Error> {
        Ok(Self {
            session: Session::new(azure::service(vault, &request::env_variable)?)?,
            name: vault.name.clone(),
        })
    }

    /// A client for a key configuration file. The file may name any address only if it has its own
    /// credentials; otherwise it could capture this machine's token.
    pub(super) fn for_key_config(vault: &AzureVault) -> Result<Self, Error> {
        let has_own_secret =
            vault.auth_mode == AzureAuthMode::ClientSecret && vault.client_secret.is_some();
        if vault.authority.is_some() && !has_own_secret {
            consigner_base::bail!(
                "authorityHostOverride: needs clientSecret in the same file; without it, set \
                 AZURE_AUTHORITY_HOST instead"
            );
        }

        let client = Self::new(vault)?;
        if !has_own_secret {
            client.session.check_vendor_host(&azure::DOMAINS)?;
        }
        Ok(client)
    }
}

#[derive(Deserialize)]
struct List {
    value: Vec<Item>,
    #[serde(rename = "nextLink")]
    next_link: Option<String>,
}

#[derive(Deserialize)]
struct Item {
    #[serde(default)]
    id: String,
    #[serde(default)]
    tags: Value,
    /// Whether it is the private part of a certificate.
    managed: Option<bool>,
}

#[derive(Deserialize)]
struct Secret {
    value: SecretText,
    #[serde(default)]
    attributes: Value,
}

impl Client {
    async fn list_page(
        &self,
        tags: &[(String, String)],
        next: Option<String>,
    ) -> Result<Page, CallError> {
        let call = Call {
            name: "keyvault:GetSecrets",
            key: &self.name,
        };

        let mut url = http::join(self.session.address(), &["secrets"], &[VERSION, PAGE_MAX]);
        let link = next.as_deref().map(Url::parse).transpose();
        match link.map_err(|_| call.failed(Failure::Malformed, "nextLink is not a URL", None))? {
            Some(link) if link.origin() == url.origin() => url = link,
            // Behind a gateway, the link names the vault's own host. Only the configured host may
            // receive the token, so use just the link's query.
            Some(link) => url.set_query(link.query()),
            None => {}
        }

        let list: List = self.session.get(call, &url, &HINTS).await?;
        let has_tags = |item: &Item| {
            tags.iter()
                .all(|(name, value)| item.tags[name].as_str() == Some(value))
        };
        let wanted = list
            .value
            .iter()
            .filter(|item| item.managed != Some(true) && has_tags(item));

        Ok(Page {
            names: wanted.map(|item| cloud::last_segment(&item.id)).collect(),
            next: list.next_link,
        })
    }
}

impl Store for Client {
    async fn fetch_keys(&self, name: &str) -> Result<Vec<Candidate>, CallError> {
        let url = http::join(self.session.address(), &["secrets", name], &[VERSION]);
        let secret: Secret = self
            .session
            .get(
                Call {
                    name: "keyvault:GetSecret",
                    key: name,
                },
                &url,
                &HINTS,
            )
            .await?;
        let mut candidates = cloud::decode_and_parse_keys(name, secret.value.expose().as_bytes());

        // The vault returns expired secrets and Web3Signer accepts them. Only warn, so that an
        // expiry date cannot stop a validator.
        let timestamp = |field: &str| parse_number(&secret.attributes[field]);
        let now = consigner_base::time::now_secs();
        let is_expired = timestamp("exp").is_some_and(|end| end <= now);
        let is_not_yet_valid = timestamp("nbf").is_some_and(|start| now < start);
        if (is_expired || is_not_yet_valid)
            && let Some(first) = candidates.first_mut()
        {
            let warning = format!(
                "the secret {name} has expired or is not valid yet; it is used anyway unless you \
                 disable it"
            );
            first.warnings.push(Warning::Other(warning));
        }

        Ok(candidates)
    }
}
