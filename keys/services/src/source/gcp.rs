//! Keys in GCP Secret Manager: the latest version of all secrets that match a filter, or of one by
//! name.

use super::GcpSecretsSource;
use super::cloud::{self, Store};
use super::paging::{self, Page};
use super::secrets::setup_error;
use crate::remote::cloud::session::{Hints, Session, parse_number};
use crate::remote::cloud::{gcp, request};
use crate::remote::guard::Call;
use crate::remote::http;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_base::error::Error;
use consigner_keys::remote::{CallError, Failure, GcpProject, SecretText};
use consigner_keys::source::{Candidate, SourceError};
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashSet;
use zeroize::Zeroizing;

const LIST_HINTS: Hints<'_> = Hints {
    denied: "the identity needs roles/secretmanager.viewer on the project, and the Secret Manager API must be enabled",
    not_found: "is the project id right?",
};
const ACCESS_HINTS: Hints<'_> = Hints {
    denied: "the identity needs roles/secretmanager.secretAccessor on the secret or its project",
    not_found: "are project id and name right, and does the secret have a version?",
};

impl GcpSecretsSource {
    /// Checks the credentials as far as possible without a request.
    pub fn check(&self) -> Result<(), Error> {
        gcp::service(&self.project, &request::env_variable).map(drop)
    }

    /// Fetches the listed secrets, except `skip`. A secret that cannot be read becomes a candidate
    /// that says why.
    pub async fn read(&self, skip: &HashSet<String>) -> Result<Vec<Candidate>, SourceError> {
        let client = Client::new(&self.project).map_err(setup_error)?;
        let names =
            paging::list(skip, |next| client.list_page(self.filter.as_deref(), next)).await?;
        Ok(cloud::fetch_all(&client, names).await)
    }
}

/// A reusable client of one project.
pub(super) struct Client {
    session: Session,
    project: String,
}

impl Client {
    fn new(project: &GcpProject) -> Result<Self, Error> {
        Ok(Self {
            session: Session::new(gcp::service(project, &request::env_variable)?)?,
            project: project.id.clone(),
        })
    }

    pub(super) fn for_key_config(project: &GcpProject) -> Result<Self, Error> {
        let client = Self::new(project)?;
        client.session.check_vendor_host(&["googleapis.com"])?;
        Ok(client)
    }
}

//= google/cloud/secretmanager/v1/service.proto: ListSecrets and AccessSecretVersion. Empty fields are left out.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct List {
    #[serde(default)]
    secrets: Vec<Item>,
    next_page_token: Option<String>,
}

#[derive(Deserialize)]
struct Item {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct Version {
    payload: Payload,
}

#[derive(Deserialize)]
struct Payload {
    data: Option<SecretText>,
    #[serde(default, rename = "dataCrc32c")]
    checksum: Value,
}

impl Client {
    async fn list_page(
        &self,
        filter: Option<&str>,
        next: Option<String>,
    ) -> Result<Page, CallError> {
        let mut query = vec![("pageSize", "1000")];
        query.extend(filter.map(|filter| ("filter", filter)));
        query.extend(next.as_deref().map(|token| ("pageToken", token)));
        let url = http::join(
            self.session.address(),
            &["v1", "projects", &self.project, "secrets"],
            &query,
        );
        let call = Call {
            name: "secretmanager.secrets.list",
            key: &self.project,
        };

        let list: List = self.session.get(call, &url, &LIST_HINTS).await?;
        let names = list
            .secrets
            .iter()
            .map(|item| cloud::last_segment(&item.name))
            .collect();

        Ok(Page {
            names,
            next: list.next_page_token,
        })
    }
}

impl Store for Client {
    async fn fetch_keys(&self, name: &str) -> Result<Vec<Candidate>, CallError> {
        let path = [
            "v1",
            "projects",
            &self.project,
            "secrets",
            name,
            "versions",
            "latest:access",
        ];
        let url = http::join(self.session.address(), &path, &[]);
        let call = Call {
            name: "secretmanager.versions.access",
            key: name,
        };
        let Version { payload } = self.session.get(call, &url, &ACCESS_HINTS).await?;

        let encoded = payload.data.as_ref().map_or("", SecretText::expose);
        let mut value = Zeroizing::new(Vec::with_capacity(encoded.len() + 3));
        STANDARD
            .decode_vec(encoded, &mut value)
            .map_err(|_| call.failed(Failure::Malformed, "it is not base64", None))?;

        // Almost any 64 hex digits are a valid key, so without the checksum a corrupted secret
        // would be imported as another validator.
        if !payload.checksum.is_null()
            && parse_number(&payload.checksum) != Some(crc32c(&value).into())
        {
            return Err(call.failed(
                Failure::Malformed,
                "its CRC32C checksum does not match; read it again",
                None,
            ));
        }

        Ok(cloud::decode_and_parse_keys(name, &value))
    }
}

/// CRC-32C, computed without a lookup table so that memory accesses do not depend on the secret
/// bytes.
fn crc32c(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    !bytes.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), shift)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_checksum_is_that_of_rfc_3720() {
        assert_eq!(super::crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(super::crc32c(b"123456789"), 0xe306_9283);
    }
}
