//! AWS KMS, simulated by moto.

use super::{Service, ServiceError};
use consigner_testkit::server::Server;
use rustix::process::Signal;
use serde_json::json;

/// The keys' region; moto accepts any.
pub const REGION: &str = "us-east-1";

/// moto reads the service from the credential's scope, and accepts any signature.
const SCOPE: &str = "AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/kms/aws4_request, SignedHeaders=host, \
                     Signature=00";

/// A KMS with one symmetric key.
#[derive(Debug)]
pub struct Kms {
    service: Service,
    key_id: String,
}

impl Kms {
    /// Starts the service and creates the key.
    pub async fn start() -> Result<Self, ServiceError> {
        let service = Service {
            server: Server::moto(),
        };

        let headers = [
            ("Authorization", SCOPE),
            ("X-Amz-Target", "TrentService.CreateKey"),
            ("Content-Type", "application/x-amz-json-1.1"),
        ];
        let response = service.call("POST", "/", &headers, &json!({})).await?;
        let key_id = response["KeyMetadata"]["KeyId"]
            .as_str()
            .unwrap_or_default()
            .to_owned();

        Ok(Self { service, key_id })
    }

    /// The section `aws-kms` of a node's configuration, in one line.
    #[must_use]
    pub fn section(&self) -> String {
        format!(
            "{{key-id: {}, region: {REGION}, endpoint: \"{}\"}}",
            self.key_id,
            self.service.server.url()
        )
    }

    /// Credentials for the standard provider chain, set so that it does not wait for an instance
    /// role.
    #[must_use]
    pub fn environment() -> Vec<(String, String)> {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into()
    }

    /// Freezes the service: it accepts connections but never answers.
    pub fn hang(&self) {
        self.service.server.signal(Signal::STOP);
    }

    /// Resumes a frozen service.
    pub fn go_on(&self) {
        self.service.server.signal(Signal::CONT);
    }
}
