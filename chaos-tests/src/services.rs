//! Runs the services that nodes use as child processes: AWS KMS (moto) and Vault (OpenBao). They
//! are killed on drop.

mod kms;
mod plain;
mod vault;

pub use kms::Kms;
pub use vault::Vault;

use consigner_testkit::server::Server;
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

/// The timeout of one call to a service.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// Why a service failed.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// It gives no answer.
    #[error("{path}: no answer")]
    Silent {
        /// The request's path.
        path: String,
        source: std::io::Error,
    },
    /// It answers with an error.
    #[error("{path}: {status}: {body}")]
    Answer {
        /// The request's path.
        path: String,
        status: u16,
        body: String,
    },
}

/// A running service on a loopback port.
#[derive(Debug)]
struct Service {
    server: Server,
}

impl Service {
    /// A call with a JSON body; anything but success is an error.
    async fn call(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value, ServiceError> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };

        let authority = format!("127.0.0.1:{}", self.server.port);
        let result = timeout(
            CALL_DEADLINE,
            plain::call(&authority, method, path, headers, &body),
        )
        .await;
        let result = result.unwrap_or_else(|_late| Err(std::io::ErrorKind::TimedOut.into()));
        let (status, body) = result.map_err(|source| ServiceError::Silent {
            path: path.to_owned(),
            source,
        })?;

        if (200..300).contains(&status) {
            return Ok(serde_json::from_slice(&body).unwrap_or_default());
        }
        let body = String::from_utf8_lossy(&body).into_owned();
        Err(ServiceError::Answer {
            path: path.to_owned(),
            status,
            body,
        })
    }
}
