//! Reads bodies within limits on their size, their duration, and the memory that they share.

use crate::budget::{Budget, Share};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use std::fmt;
use std::ops::Deref;
use std::time::Duration;
use zeroize::{Zeroize as _, Zeroizing};

/// Bodies are charged to the memory budget in whole units of this size, rounded down. Most signing
/// requests are smaller, so they cost nothing and are limited only by the number of requests.
const UNIT_BYTES: usize = 4 << 10;

/// Why the body of a request could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// Longer than allowed; no more of it was kept.
    #[error("the body exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The caller's bodies would exceed their part of the memory budget.
    #[error("too many request bodies are in flight")]
    NoRoom,
    /// It did not arrive in time.
    #[error("the body did not arrive within {} s", .0.as_secs())]
    Slow(Duration),
    /// The connection broke off, or the framing is wrong.
    #[error("the body is incomplete or malformed")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// A whole body. Its share of the memory budget is given back when it is dropped.
pub struct BufferedBody {
    bytes: Bytes,
    _shares: Vec<Share>,
}

impl Deref for BufferedBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Omits the content, which may be secret.
impl fmt::Debug for BufferedBody {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "BufferedBody({} bytes)", self.len())
    }
}

impl BufferedBody {
    /// The content, shared and not copied.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }
}

/// How the body of a request is read.
#[derive(Debug, Clone, Copy)]
pub struct BodyReader<'a> {
    /// The maximum size, in bytes.
    pub bytes_max: usize,
    /// The time allowed from its first byte to its last.
    pub time_max: Duration,
    /// The bytes that all bodies may hold together, and the caller to charge.
    pub budget: Option<(&'a Budget, &'a str)>,
    /// Whether to zeroize the buffer afterwards. Copies made by the TLS and HTTP layers are not
    /// zeroized.
    pub is_secret: bool,
}

impl BodyReader<'_> {
    /// Reads the whole body. After an error, the rest of it is left unread.
    pub async fn read<B>(self, body: B) -> Result<BufferedBody, BodyError>
    where
        B: Body<Data = Bytes> + Unpin,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        tokio::time::timeout(self.time_max, self.read_frames(body))
            .await
            .unwrap_or(Err(BodyError::Slow(self.time_max)))
    }

    async fn read_frames<B>(self, mut body: B) -> Result<BufferedBody, BodyError>
    where
        B: Body<Data = Bytes> + Unpin,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        let too_large = BodyError::TooLarge {
            bytes_max: self.bytes_max,
        };
        // Refuse before reading a byte, so that a client that sent `Expect: 100-continue` never
        // sends the body.
        let declared_bytes = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        if declared_bytes > self.bytes_max {
            return Err(too_large);
        }

        let mut buffer = if self.is_secret {
            Buffer::Secret(Zeroizing::new(Vec::with_capacity(declared_bytes)))
        } else {
            Buffer::Empty
        };
        let mut shares = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| BodyError::Broken(error.into()))?;
            let Ok(data) = frame.into_data() else {
                continue;
            };

            let total_bytes = buffer.len() + data.len();
            if total_bytes > self.bytes_max {
                return Err(too_large);
            }

            let new_units = total_bytes / UNIT_BYTES - buffer.len() / UNIT_BYTES;
            if new_units > 0
                && let Some((budget, caller)) = self.budget
            {
                let share = budget.take(caller, new_units * UNIT_BYTES);
                shares.push(share.ok_or(BodyError::NoRoom)?);
            }

            buffer.push(data);
        }

        Ok(BufferedBody {
            bytes: buffer.into_bytes(),
            _shares: shares,
        })
    }
}

/// The body of a response; `None` if it is longer than `limit`. Calls `on_data` for each frame.
pub(crate) async fn read_response<B: Body<Data = Bytes> + Unpin>(
    mut body: B,
    limit: usize,
    on_data: impl Fn(),
) -> Result<Option<Bytes>, B::Error> {
    if body.size_hint().lower() > limit as u64 {
        return Ok(None);
    }

    let mut buffer = Buffer::Empty;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        on_data();
        if buffer.len() + data.len() > limit {
            return Ok(None);
        }
        buffer.push(data);
    }

    Ok(Some(buffer.into_bytes()))
}

/// The frames of a body so far.
enum Buffer {
    Empty,
    /// Most bodies are one frame, which is handed on without a copy.
    One(Bytes),
    Joined(Vec<u8>),
    Secret(Zeroizing<Vec<u8>>),
}

impl Buffer {
    fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::One(bytes) => bytes.len(),
            Self::Joined(bytes) => bytes.len(),
            Self::Secret(bytes) => bytes.len(),
        }
    }

    fn push(&mut self, data: Bytes) {
        match self {
            Self::Empty => *self = Self::One(data),
            Self::One(first) => *self = Self::Joined([&first[..], &data[..]].concat()),
            Self::Joined(bytes) => bytes.extend_from_slice(&data),
            Self::Secret(bytes) => {
                // Grown by hand: a vector that reallocates leaves its old memory unerased.
                let required_len = bytes.len() + data.len();
                if required_len > bytes.capacity() {
                    let mut larger =
                        Zeroizing::new(Vec::with_capacity(required_len.max(2 * bytes.capacity())));
                    larger.extend_from_slice(bytes);
                    *bytes = larger;
                }
                bytes.extend_from_slice(&data);

                // Zeroize the frame only if it is not shared: a shared frame is part of a buffer
                // that the connection still uses.
                if let Ok(mut unshared) = data.try_into_mut() {
                    unshared.zeroize();
                }
            }
        }
    }

    fn into_bytes(self) -> Bytes {
        match self {
            Self::Empty => Bytes::new(),
            Self::One(bytes) => bytes,
            Self::Joined(bytes) => bytes.into(),
            Self::Secret(bytes) => Bytes::from_owner(bytes),
        }
    }
}
