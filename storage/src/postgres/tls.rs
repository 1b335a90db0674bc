//! The TLS configuration: the CAs to verify the server against, and the client certificate.

use std::path::Path;
use std::sync::Arc;

use consigner_base::file;
use consigner_base::pem::{self, PemError};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};

use super::ConnectFault;

/// rustls always compares the certificate with the host's name.
pub(super) fn config(ca: &Path, identity: Option<(&Path, &Path)>) -> Result<ClientConfig, ConnectFault> {
    let bad = |path: &Path, problem: String| ConnectFault::File { path: path.to_owned(), problem };
    let mut roots = RootCertStore::empty();
    for certificate in read(ca, pem::certificates_in)? {
        roots.add(certificate).map_err(|error| bad(ca, error.to_string()))?;
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .map_err(|error| bad(ca, error.to_string()))?
        .with_root_certificates(roots);
    let Some((cert, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    let chain = read(cert, pem::certificates_in)?;
    let private = read(key, pem::private_key_in)?;
    builder.with_client_auth_cert(chain, private).map_err(|error| bad(cert, error.to_string()))
}

fn read<T>(path: &Path, parse: fn(&Path, &[u8]) -> Result<T, PemError>) -> Result<T, ConnectFault> {
    let bad = |problem: String| ConnectFault::File { path: path.to_owned(), problem };
    let bytes = file::read(path, pem::FILE_BYTES_MAX).map_err(|error| bad(error.to_string()))?;
    // The fault has the path already.
    parse(Path::new("the file"), &bytes).map_err(|error| bad(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_file_of_joined_parts_is_ca_certificate_and_key() {
        let made = rcgen::generate_simple_self_signed(["db".to_owned()]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("\u{feff}{}\u{feff}{}", made.cert.pem().trim_end(), made.signing_key.serialize_pem());
        std::fs::write(&file, text).unwrap();
        assert!(config(file.path(), Some((file.path(), file.path()))).is_ok());
    }

    #[test]
    fn a_ca_that_is_none_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        std::fs::write(&file, "no certificate").unwrap();
        for file in [file, dir.path().join("absent")] {
            let Err(ConnectFault::File { path, .. }) = config(&file, None) else { panic!("{}", file.display()) };
            assert_eq!(path, file);
        }
    }
}
