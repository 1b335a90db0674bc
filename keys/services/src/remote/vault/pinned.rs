//! Trusts a server by its certificate's fingerprint, as Web3Signer's `tlsKnownServersPath` does.
//!
//! The file has lines `host:port fingerprint`: SHA-256 in hexadecimal, with or without colons; `#`
//! begins a comment. A pinned certificate is accepted whatever its issuer and name.

use crate::remote::files;
use consigner_base::error::{self, Context as _};
use consigner_base::text;
use sha2::{Digest as _, Sha256};
use std::path::Path;

/// Certificates of one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pins(Vec<[u8; 32]>);

impl Pins {
    /// Reads the pins of `server` (`host:port`) from a known-servers file.
    pub(crate) fn read(path: &Path, server: &str) -> error::Result<Self> {
        let what = "file of known servers";
        let context = format!("{what}: {}", path.display());
        let text = text::decode(&files::read_bytes(what, path)?).context(&context)?;
        Self::parse(&text, server)
            .map_err(error::Error::new)
            .context(&context)
    }

    fn parse(text: &str, server: &str) -> Result<Self, String> {
        let normalize = |server: &str| server.to_ascii_lowercase().replace(".:", ":");
        let mut pins = Vec::new();

        for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r'))) {
            // Files that were joined have byte-order marks in the middle.
            let line = line
                .trim_start_matches('\u{feff}')
                .split('#')
                .next()
                .unwrap_or_default();
            let mut words = line.split_whitespace();
            let Some(name) = words.next() else { continue };

            let mut pin = [0_u8; 32];
            let digits = words.next().unwrap_or_default().replace(':', "");
            hex::decode_to_slice(digits, &mut pin).map_err(|_| {
                format!(
                    "line {number}: expected HOST:PORT AA:BB:.. (SHA-256, 32 bytes in hexadecimal)"
                )
            })?;
            if normalize(name) == normalize(server) {
                pins.push(pin);
            }
        }

        if pins.is_empty() {
            Err(format!("it does not list this server: add {server}"))
        } else {
            Ok(Self(pins))
        }
    }

    pub(super) fn contains(&self, certificate: &[u8]) -> bool {
        self.0.contains(&Sha256::digest(certificate).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_known_servers_is_read_by_host_and_port() {
        let one = "AB".repeat(32);
        let two = ["0c"; 32].join(":");
        let text =
            format!("# known\nvault:8200 {one}\n\n  VAULT:8200 {two} # both\nother:8200 {one}\n");

        assert_eq!(
            Pins::parse(&text, "vault:8200"),
            Ok(Pins(vec![[0xAB; 32], [0x0C; 32]]))
        );
        assert_eq!(Pins::parse(&text, "other:8200"), Ok(Pins(vec![[0xAB; 32]])));

        for bad in [
            "vault:8200",
            &format!("vault:8200 {}", "AB".repeat(31)),
            "vault:8200 nonsense",
            "",
            "x:1 00",
        ] {
            assert!(Pins::parse(bad, "vault:8200").is_err(), "{bad}");
        }

        assert_eq!(
            Pins::parse(&text, "vault:8201"),
            Err("it does not list this server: add vault:8201".to_owned())
        );
        assert!(
            Pins::parse("# known\r\nvault:8200", "vault:8200")
                .is_err_and(|error| error.starts_with("line 2: "))
        );

        let joined = format!("other:8200 {two}\r\u{feff}vault.:8200 {one}");
        assert_eq!(
            Pins::parse(&joined, "vault:8200"),
            Ok(Pins(vec![[0xAB; 32]]))
        );
    }
}
