//! The TLS configuration: the CAs to verify the server against, and the client certificate.

use std::path::Path;
use std::sync::Arc;

use consigner_base::file;
use consigner_base::pem::{self, PemError, PublicKey};
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::ConnectFault;
use super::verifier::{Verifier, Verify};

pub(super) fn config(
    ca: &Path,
    identity: Option<(&Path, &Path)>,
    mode: Verify,
) -> Result<ClientConfig, ConnectFault> {
    let file_fault = |path: &Path, problem: String| ConnectFault::File {
        path: path.to_owned(),
        problem,
    };

    let verifier = Verifier::new(read_pem(ca, pem::certificates_in)?, mode)
        .map_err(|error| file_fault(ca, error.to_string()))?;
    #[expect(
        clippy::disallowed_methods,
        reason = "Postgres is verified by libpq's rules"
    )]
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .map_err(|error| file_fault(ca, error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let Some((cert, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };

    let chain = read_pem(cert, pem::certificates_in)?;
    let private = builder
        .crypto_provider()
        .key_provider
        .load_private_key(read_pem(key, pem::private_key_in)?);
    let private = private.map_err(|_| {
        file_fault(
            key,
            "this key type is not supported; generate an RSA 2048 or P-256 key".into(),
        )
    })?;

    // Compare the keys here, because rustls's own check would refuse an X.509 version 1
    // certificate. Whether to accept such a certificate is the server's decision.
    let leaf_key = chain.first().and_then(|leaf| PublicKey::of(leaf));
    if leaf_key.map(|public| public.info) != private.public_key() {
        return Err(file_fault(
            cert,
            format!(
                "its first certificate does not match the private key {}; use a matching \
                 certificate and key",
                key.display()
            ),
        ));
    }

    let resolver = SingleCertAndKey::from(CertifiedKey::new(chain, private));
    Ok(builder.with_client_cert_resolver(Arc::new(resolver)))
}

fn read_pem<T>(
    path: &Path,
    parse: fn(&Path, &[u8]) -> Result<T, PemError>,
) -> Result<T, ConnectFault> {
    let file_fault = |problem: String| ConnectFault::File {
        path: path.to_owned(),
        problem,
    };
    let bytes =
        file::read(path, pem::FILE_BYTES_MAX).map_err(|error| file_fault(error.to_string()))?;
    // Pass a placeholder path, because the fault already names the real one.
    parse(Path::new("the file"), &bytes).map_err(|error| file_fault(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_file_of_joined_parts_is_ca_certificate_and_key() {
        let certified = rcgen::generate_simple_self_signed(["db".to_owned()]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!(
            "\u{feff}{}\u{feff}{}",
            certified.cert.pem().trim_end(),
            certified.signing_key.serialize_pem()
        );
        std::fs::write(&file, text).unwrap();
        assert!(config(file.path(), Some((file.path(), file.path())), Verify::Full).is_ok());

        let other_key = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            &other_key,
            rcgen::KeyPair::generate().unwrap().serialize_pem(),
        )
        .unwrap();
        let mixed = config(
            file.path(),
            Some((file.path(), other_key.path())),
            Verify::Full,
        );
        assert!(
            matches!(mixed, Err(ConnectFault::File { problem, .. }) if problem.contains("a matching certificate and key"))
        );
    }

    #[test]
    fn a_ca_that_is_none_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        std::fs::write(&file, "no certificate").unwrap();
        for file in [file, dir.path().join("absent")] {
            let Err(ConnectFault::File { path, .. }) = config(&file, None, Verify::Full) else {
                panic!("{}", file.display())
            };
            assert_eq!(path, file);
        }
    }
}
