//! The errors of the HTTPS client.

use std::io;
use std::time::Duration;

use crate::dial;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Not an absolute `http://` or `https://` URL.
    #[error("{url}: not a usable URL: {reason}")]
    Url {
        /// The URL as given.
        url: String,
        /// What is wrong.
        reason: String,
    },
    /// No TCP connection.
    #[error("{url}: cannot connect")]
    Connect {
        /// The requested URL.
        url: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The TLS handshake failed: one side does not trust the other.
    #[error("{url}: TLS handshake failed")]
    Tls {
        /// The requested URL.
        url: String,
        /// The TLS error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// No complete response in time. The request may have been processed.
    #[error("{url}: no answer within {deadline:?}")]
    Deadline {
        /// The requested URL.
        url: String,
        /// The caller's deadline.
        deadline: Duration,
    },
    /// The connection failed during the request, which may have been processed.
    #[error("{url}: connection failed before the response arrived")]
    Http {
        /// The requested URL.
        url: String,
        /// The HTTP error.
        source: hyper::Error,
    },
    /// The answer is too long.
    #[error("{url}: the response exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The requested URL.
        url: String,
        /// The limit, in bytes.
        limit: usize,
    },
    /// A redirect that cannot or must not be followed.
    #[error("{url}: redirect not followed: {reason}")]
    Redirect {
        /// The URL that redirected.
        url: String,
        /// What is wrong.
        reason: String,
    },
}

impl ClientError {
    /// A TLS 1.3 server rejects a client certificate only after the client's handshake is over, so
    /// the rejection arrives in place of a response.
    pub(super) fn from_hyper(target: &impl ToString, error: hyper::Error) -> Self {
        let url = target.to_string();
        match dial::tls_error_in(&error) {
            Some(_) => Self::Tls {
                url,
                source: error.into(),
            },
            None => Self::Http { url, source: error },
        }
    }
}
