//! Asks the Nitro Secure Module (`/dev/nsm`) for attestation documents.
//!
//! A Unix socket may stand in for the device. It carries the same CBOR messages, each prefixed with
//! its length (4 bytes, big-endian).

use crate::attestation::{from_cbor, to_cbor};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// The driver's limit for a response.
const MESSAGE_BYTES_MAX: usize = 0x3000;
/// The read and write timeout for a socket. The driver has its own.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The one request that the keyholder makes.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Attestation {
        user_data: Option<ByteBuf>,
        nonce: Option<ByteBuf>,
        public_key: Option<ByteBuf>,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    Attestation { document: ByteBuf },
    Error(ErrorCode),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ErrorCode {
    Success,
    InvalidArgument,
    InvalidIndex,
    InvalidResponse,
    ReadOnlyIndex,
    InvalidOperation,
    BufferTooSmall,
    InputTooLarge,
    InternalError,
}

/// An open Nitro Secure Module. It needs no system calls but `read`, `write`, `ioctl` and `close`.
#[derive(Debug)]
pub struct Nsm(Link);

#[derive(Debug)]
enum Link {
    Device(File),
    /// `None` after a failure, because a late response could be mistaken for the response to the
    /// next request.
    Socket(Mutex<Option<File>>),
}

impl Nsm {
    /// Opens the character device, or connects to the Unix socket.
    pub fn open(path: &Path) -> io::Result<Self> {
        let kind = std::fs::metadata(path)?.file_type();
        if kind.is_char_device() {
            return Ok(Self(Link::Device(
                File::options().read(true).write(true).open(path)?,
            )));
        }
        if !kind.is_socket() {
            let problem =
                "neither a character device nor a Unix socket; in an enclave, use /dev/nsm";
            return Err(io::Error::new(ErrorKind::InvalidInput, problem));
        }

        let socket = UnixStream::connect(path)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        // Wrap the socket in a `File`, so that it is accessed with `read` and `write` rather than
        // `recv` and `send`.
        Ok(Self(Link::Socket(Mutex::new(Some(
            OwnedFd::from(socket).into(),
        )))))
    }

    /// Returns a signed document with these fields; empty ones are left out. Blocks.
    pub fn attest(&self, nonce: &[u8], user_data: &[u8], public_key: &[u8]) -> io::Result<Vec<u8>> {
        let non_empty = |bytes: &[u8]| (!bytes.is_empty()).then(|| ByteBuf::from(bytes));
        let request = Request::Attestation {
            user_data: non_empty(user_data),
            nonce: non_empty(nonce),
            public_key: non_empty(public_key),
        };

        match from_cbor(&self.exchange(&to_cbor(&request))?) {
            Some(Response::Attestation { document }) => Ok(document.into_vec()),
            Some(Response::Error(code)) => Err(io::Error::other(format!(
                "the Nitro Secure Module returned the error {code:?}"
            ))),
            None => Err(io::Error::new(
                ErrorKind::InvalidData,
                "invalid response from the Nitro Secure Module",
            )),
        }
    }

    fn exchange(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        match &self.0 {
            #[cfg(target_os = "linux")]
            Link::Device(device) => Ok(consigner_keys::nsm_ioctl::exchange(
                device,
                request,
                &mut [0; MESSAGE_BYTES_MAX],
            )?
            .to_vec()),
            #[cfg(not(target_os = "linux"))]
            Link::Device(_) => Err(io::Error::new(
                ErrorKind::Unsupported,
                "/dev/nsm exists only in a Linux enclave",
            )),
            Link::Socket(shared) => {
                let mut shared = shared.lock();
                let problem =
                    "the socket of the Nitro Secure Module failed earlier; restart the keyholder";
                let mut socket = shared
                    .take()
                    .ok_or_else(|| io::Error::new(ErrorKind::NotConnected, problem))?;

                write_frame(&mut socket, request)?;
                let response = read_frame(&mut socket)?;
                *shared = Some(socket);
                Ok(response)
            }
        }
    }
}

pub(crate) fn write_frame(writer: &mut impl Write, message: &[u8]) -> io::Result<()> {
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    writer.write_all(&[&length.to_be_bytes(), message].concat())
}

pub(crate) fn read_frame(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MESSAGE_BYTES_MAX {
        let problem = format!(
            "a message of {length} bytes exceeds the Nitro Secure Module's limit of \
             {MESSAGE_BYTES_MAX}"
        );
        return Err(io::Error::new(ErrorKind::InvalidData, problem));
    }

    let mut message = vec![0; length];
    reader.read_exact(&mut message)?;
    Ok(message)
}
