//! The limits of request bodies.

use axum::extract::Request;
use consigner_net::{BodyError, BodyReader, Budget, BufferedBody};
use std::time::Duration;

/// The limits for one kind of body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BodyLimits {
    pub(crate) bytes_max: usize,
    /// The time allowed from the first byte to the last.
    pub(crate) time_max: Duration,
}

impl BodyLimits {
    /// For bodies with only a few fields.
    pub(crate) const SMALL: Self = Self {
        bytes_max: 64 << 10,
        time_max: Duration::from_secs(10),
    };

    /// 100,000 public keys take 10 MiB.
    pub(crate) const PUBLIC_KEYS: Self = Self {
        bytes_max: 16 << 20,
        time_max: Duration::from_secs(30),
    };

    /// A hundred keystores take 100 KiB, and the complete history of a few hundred validators a few
    /// MiB. Anything larger is imported in parts, or its history through
    /// `/admin/v1/history/import`.
    pub(crate) const SECRET_KEYS: Self = Self {
        bytes_max: 32 << 20,
        time_max: Duration::from_secs(60),
    };
}

/// Reads the whole body. If `budget` is given, the body counts against the named caller's share of
/// it. After an error, the `drain` module discards the rest of the body.
pub(crate) async fn read(
    request: Request,
    BodyLimits {
        bytes_max,
        time_max,
    }: BodyLimits,
    budget: Option<(&Budget, &str)>,
) -> Result<BufferedBody, BodyError> {
    BodyReader {
        bytes_max,
        time_max,
        budget,
        is_secret: false,
    }
    .read(request.into_body())
    .await
}

#[cfg(test)]
mod tests;
