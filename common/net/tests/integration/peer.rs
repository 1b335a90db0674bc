//! What a listener learns from a certificate.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::support::pki::Pki;
use consigner_net::{Peer, PeerCertificate};
use rcgen::{CertificateParams, DistinguishedName, DnType};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};

fn leaf(change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(Pki::new().issue_with("node1", change).cert).unwrap()
}

fn name(certificate: PeerCertificate) -> String {
    let addr = SocketAddr::from(([127, 0, 0, 1], 1));
    Peer {
        addr,
        certificate: Some(Arc::new(certificate)),
    }
    .name()
}

#[test]
fn names_fingerprint_and_end_are_read() {
    let der = leaf(|params| params.not_after = rcgen::date_time_ymd(2040, 1, 1));

    let parsed = PeerCertificate::parse(&der).unwrap();

    let expected = PeerCertificate {
        common_name: Some("node1".to_owned()),
        dns_names: vec!["localhost".to_owned()],
        uris: vec!["spiffe://test/node1".to_owned()],
        fingerprint_sha256: Sha256::digest(&der).into(),
        not_after_unix: 2_208_988_800,
        from_admin_ca: false,
    };
    assert_eq!(parsed, expected);
    assert_eq!(name(parsed), "node1");
}

#[test]
fn without_a_common_name_the_fingerprint_is_the_name() {
    let der = leaf(|params| params.distinguished_name = DistinguishedName::new());

    let parsed = PeerCertificate::parse(&der).unwrap();

    assert_eq!(
        (parsed.common_name.clone(), name(parsed)),
        (None, hex::encode(Sha256::digest(&der)))
    );
}

#[test]
fn names_that_could_deceive_are_refused() {
    let forged = leaf(|params| {
        params
            .distinguished_name
            .push(DnType::CommonName, "a\nWARN b")
    });
    assert!(
        PeerCertificate::parse(&forged)
            .unwrap_err()
            .to_string()
            .starts_with("control character")
    );

    let two = leaf(|params| {
        params
            .distinguished_name
            .push(DnType::CustomDnType(vec![2, 5, 4, 3]), "node2");
    });
    assert!(
        PeerCertificate::parse(&two)
            .unwrap_err()
            .to_string()
            .starts_with("more than one common name")
    );

    let malformed = CertificateDer::from(vec![0x30, 0x03, 1, 2, 3]);
    assert!(
        PeerCertificate::parse(&malformed)
            .unwrap_err()
            .to_string()
            .starts_with("malformed certificate")
    );
}

#[test]
fn a_common_name_in_an_older_encoding_is_read() {
    let bmp = rcgen::DnValue::BmpString("Zoë's client".try_into().unwrap());
    let teletex = rcgen::DnValue::TeletexString("vc_1 @home".try_into().unwrap());

    for (value, text) in [(bmp, "Zoë's client"), (teletex, "vc_1 @home")] {
        let der = leaf(|params| params.distinguished_name.push(DnType::CommonName, value));
        assert_eq!(name(PeerCertificate::parse(&der).unwrap()), text);
    }
}
