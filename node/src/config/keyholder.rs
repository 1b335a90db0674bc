//! `keys.keyholder.*`: the keyholder that holds the keys instead of this process, and the enclave
//! images that are trusted with them.

use consigner_base::error::{Context as _, Result};
use consigner_base::pem;
use consigner_keyholder::attestation::{Expected, Pcr, aws_root};
use consigner_keyholder::socket::VSOCK_PORT;
use consigner_rules::primitives::decode_fixed;
use std::fmt;
use std::path::{Path, PathBuf};

/// The longest path of a Unix socket.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// See `keys.keyholder.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyholderConfig {
    pub address: KeyholderAddress,
    /// The measurements that the keyholder's enclave must attest to; `None` if it is an ordinary
    /// process.
    pub enclave: Option<Measurements>,
}

/// Where a keyholder is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyholderAddress {
    /// The node starts it.
    Child,
    /// It listens on this socket.
    Unix(PathBuf),
    /// It runs in the enclave with this context id, on this port.
    Vsock(u32, u32),
}

/// What an attestation document must say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Measurements {
    /// The accepted images; any if empty.
    pub pcr0: Vec<Pcr>,
    /// The signer of the image.
    pub pcr8: Option<Pcr>,
    /// The root of the document's certificates; AWS's if not set.
    pub root_ca: Option<PathBuf>,
}

impl Measurements {
    /// Parses a PCR: 48 bytes of hexadecimal. All zeros is rejected, because debug enclaves and
    /// unsigned images report that value.
    pub fn parse_pcr(text: &str) -> std::result::Result<Pcr, String> {
        let allowed = "expected 96 hexadecimal digits, as `consigner keyholder image` prints them";
        match decode_fixed(text.trim()) {
            Ok(pcr) if pcr == [0; 48] => Err(format!(
                "all zeros indicate a debug enclave or an unsigned image; {allowed}"
            )),
            Ok(pcr) => Ok(pcr),
            Err(error) => Err(format!("\"{text}\" is invalid: {error}; {allowed}")),
        }
    }

    /// Fills in from `other` whatever is not set here.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let pcr0 = if self.pcr0.is_empty() {
            other.pcr0
        } else {
            self.pcr0
        };

        Self {
            pcr0,
            pcr8: self.pcr8.or(other.pcr8),
            root_ca: self.root_ca.or(other.root_ca),
        }
    }

    /// Builds the expected attestation values, reading the root CA file if one is set.
    pub fn expected(&self) -> Result<Expected> {
        let read_root_ca = |file: &Path| -> Result<Vec<u8>> {
            Ok(pem::certificates(file)?
                .first()
                .context("the file holds no certificate")?
                .to_vec())
        };
        let root = self
            .root_ca
            .as_deref()
            .map_or_else(|| Ok(aws_root()), read_root_ca)?;

        Ok(Expected {
            root,
            pcr0: self.pcr0.clone(),
            pcr8: self.pcr8,
        })
    }
}

impl KeyholderAddress {
    pub(super) fn parse(text: &str, base: &Path) -> std::result::Result<Self, String> {
        let allowed = "expected `child`, the path of a socket such as /run/consigner-keyholder.sock, or \
             vsock:CID[:PORT]";
        let invalid = || format!("\"{text}\" is invalid; {allowed}");

        let lowercase = text.to_ascii_lowercase();
        if lowercase == "child" {
            return Ok(Self::Child);
        }

        if let Some(rest) = lowercase
            .strip_prefix("vsock:")
            .map(|rest| rest.trim_start_matches('/'))
        {
            let (cid, port) = match rest.split_once(':') {
                Some((cid, port)) => (cid, port.parse::<u32>().map_err(|_| invalid())?),
                None => (rest, VSOCK_PORT),
            };
            let cid = cid.parse::<u32>().map_err(|_| invalid())?;
            return Ok(Self::Vsock(cid, port));
        }

        // A bare word is more likely a mistyped `child` than a file.
        let path = text
            .strip_prefix("unix://")
            .or_else(|| text.strip_prefix("unix:"))
            .unwrap_or(text);
        if !path.contains(['/', '.']) || path.contains(':') {
            return Err(invalid());
        }

        let path = base.join(path);
        if path.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
            return Err(format!(
                "{} is too long: the path of a Unix socket is limited to {SOCKET_PATH_BYTES_MAX} \
                 bytes",
                path.display()
            ));
        }

        Ok(Self::Unix(path))
    }
}

impl fmt::Display for KeyholderAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Child => formatter.write_str("child"),
            Self::Unix(path) => path.display().fmt(formatter),
            Self::Vsock(cid, port) => write!(formatter, "vsock:{cid}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_understood_or_refused() {
        let parse = |text| {
            KeyholderAddress::parse(text, Path::new("/etc")).map(|address| address.to_string())
        };
        for (text, expected) in [
            ("Child", "child"),
            ("vsock:16", "vsock:16:5000"),
            ("vsock://16:7", "vsock:16:7"),
            ("/run/k.sock", "/run/k.sock"),
            ("unix:///run/k", "/run/k"),
            ("k.sock", "/etc/k.sock"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected));
        }

        for text in [
            "",
            "true",
            "process",
            "vsock:",
            "vsock:x",
            "vsock:16:",
            "10.0.0.1:5000",
            &"/long".repeat(30),
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
