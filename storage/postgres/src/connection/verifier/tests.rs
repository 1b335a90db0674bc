//! Certificates that only libpq's rules accept, and those that they refuse too.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints,
    PKCS_ECDSA_P256_SHA256, SanType, SigningKey as _, date_time_ymd,
};
use rustls::CertificateError::{
    Expired, InvalidPurpose, NotValidForName, UnhandledCriticalExtension, UnknownIssuer,
};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::{Verifier, Verify};

type Certificate = CertifiedIssuer<'static, KeyPair>;
type Change = fn(&mut CertificateParams);

const ECDSA_WITH_SHA256: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];

/// As `openssl req -x509` makes it: marked as a CA, and without alternative names.
fn issue(
    name: &str,
    issuer: Option<&Certificate>,
    change: impl FnOnce(&mut CertificateParams),
) -> Certificate {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);

    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn refusal(
    root: &Certificate,
    chain: &[&Certificate],
    host: &str,
    mode: Verify,
) -> Option<rustls::Error> {
    let chain: Vec<CertificateDer<'_>> = chain
        .iter()
        .map(|certificate| certificate.der().clone())
        .collect();
    refusal_of_der(root, &chain, host, mode)
}

fn refusal_of_der(
    root: &Certificate,
    chain: &[CertificateDer<'_>],
    host: &str,
    mode: Verify,
) -> Option<rustls::Error> {
    let verifier = Verifier::new(vec![root.der().clone()], mode).unwrap();

    verifier
        .verify_server_cert(
            &chain[0],
            &chain[1..],
            &host.try_into().unwrap(),
            &[],
            UnixTime::now(),
        )
        .err()
}

#[test]
fn the_common_name_counts_without_an_alternative_name_of_the_hosts_kind() {
    for (common_name, alternative, host, is_accepted) in [
        ("DB.example", None, "db.example", true),
        ("*.example", None, "db.example", true),
        ("*.example", None, "a.db.example", false),
        ("db", Some("other"), "db", false),
        ("db", Some("10.0.0.1"), "db", true),
        ("db", Some("::1"), "::1", true),
        ("10.0.0.1", Some("db"), "10.0.0.1", true),
        ("10.0.0.1", Some("10.0.0.2"), "10.0.0.1", false),
        ("project:instance", None, "10.0.0.1", false),
    ] {
        let names = CertificateParams::new(
            alternative
                .map(str::to_owned)
                .into_iter()
                .collect::<Vec<_>>(),
        )
        .unwrap()
        .subject_alt_names;
        let server = issue(common_name, None, |params| params.subject_alt_names = names);

        let expected = (!is_accepted).then(|| NotValidForName.into());
        assert_eq!(
            refusal(&server, &[&server], host, Verify::Full),
            expected,
            "{common_name} for {host}"
        );
        assert_eq!(refusal(&server, &[&server], host, Verify::Ca), None);
    }
}

#[test]
fn every_link_of_a_chain_is_checked() {
    let root = issue("root", None, |_| ());
    let judge = |root: &Certificate, of_ca: Change, of_server: Change| {
        let ca = issue("ca", Some(root), of_ca);
        refusal(
            root,
            &[&issue("db", Some(&ca), of_server), &ca],
            "db",
            Verify::Full,
        )
    };

    assert_eq!(judge(&root, |_| (), |_| ()), None);

    let unknown_extension: Change = |params| {
        params
            .custom_extensions
            .push(CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]));
        params.custom_extensions[0].set_criticality(true);
    };
    for (change, fault) in [
        (unknown_extension, UnhandledCriticalExtension),
        (
            |params| params.not_after = date_time_ymd(2020, 1, 1),
            Expired,
        ),
        (
            |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
            InvalidPurpose,
        ),
    ] {
        assert_eq!(judge(&root, |_| (), change), Some(fault.into()));
        assert_eq!(judge(&root, change, |_| ()), Some(UnknownIssuer.into()));
    }

    let constrained: Change = |params| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example".to_owned())];
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees,
            excluded_subtrees: Vec::new(),
        });
    };
    for change in [
        constrained,
        |params| params.is_ca = IsCa::NoCa,
        |params| params.is_ca = IsCa::ExplicitNoCa,
        |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature],
    ] {
        assert_eq!(
            judge(&root, change, |params| params.is_ca = IsCa::NoCa),
            Some(UnknownIssuer.into())
        );
    }

    let without_intermediates = issue("root", None, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))
    });
    assert_eq!(
        judge(&without_intermediates, |_| (), |_| ()),
        Some(UnknownIssuer.into())
    );

    let namesake = issue("root", None, |_| ());
    let server = issue("db", Some(&namesake), |_| ());
    assert_eq!(
        refusal(&root, &[&server, &namesake], "db", Verify::Ca),
        Some(UnknownIssuer.into())
    );
}

/// A server's certificate for `db` that WebPKI accepts.
fn ordinary(params: &mut CertificateParams) {
    params.is_ca = IsCa::ExplicitNoCa;
    params.subject_alt_names = vec![SanType::DnsName("db".try_into().unwrap())];
}

#[test]
fn what_only_webpki_refuses_is_accepted() {
    let root = issue("root", None, |_| ());
    let changes: [(&str, Change); 3] = [
        ("marked as a CA", |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
        }),
        ("only a common name", |params| {
            params.subject_alt_names.clear()
        }),
        ("valid since 1960", |params| {
            params.not_before = date_time_ymd(1960, 1, 1)
        }),
    ];

    for (what, change) in changes {
        let server = issue("db", Some(&root), |params| {
            ordinary(params);
            change(params);
        });
        assert_eq!(
            refusal(&root, &[&server], "db", Verify::Full),
            None,
            "{what}"
        );
    }
}

/// One element of DER.
fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ 0..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

#[test]
fn a_signature_algorithm_may_have_null_parameters() {
    let root = issue("root", None, |_| ());
    let server = issue("db", Some(&root), ordinary);
    let (_, parsed) = X509Certificate::from_der(server.der()).unwrap();

    let oid = element(6, &[&ECDSA_WITH_SHA256]);
    let (usual, with_null) = (element(0x30, &[&oid]), element(0x30, &[&oid, &[5, 0]]));
    let signed = parsed.tbs_certificate.as_ref();
    let fields = &signed[2 + usize::from(signed[1] - 0x80)..];
    let at = fields.windows(usual.len()).position(|bytes| bytes == usual);
    let (before, rest) = fields.split_at(at.unwrap());

    let signed = element(0x30, &[before, &with_null, &rest[usual.len()..]]);
    let signature = element(3, &[&[0], &root.key().sign(&signed).unwrap()]);
    let der = element(0x30, &[&signed, &with_null, &signature]);

    assert_eq!(
        refusal_of_der(&root, &[der.into()], "db", Verify::Full),
        None
    );
}

#[test]
fn a_configured_certificate_needs_no_issuer() {
    let root = issue("root", None, |_| ());
    let server = issue("db", Some(&root), ordinary);

    assert_eq!(refusal(&server, &[&server], "db", Verify::Full), None);
    assert_eq!(
        refusal(&server, &[&server], "other", Verify::Full),
        Some(NotValidForName.into())
    );
}

#[test]
fn a_certificate_that_names_two_signature_algorithms_is_refused() {
    let root = issue("root", None, |_| ());
    let server = issue("db", Some(&root), ordinary);
    assert_eq!(refusal(&root, &[&server], "db", Verify::Full), None);

    // The second mention is outside the signed part, so the signature stays valid.
    let mut der = server.der().to_vec();
    let at = der.windows(8).rposition(|bytes| bytes == ECDSA_WITH_SHA256);
    der[at.unwrap() + 7] += 1;

    assert_eq!(
        refusal_of_der(&root, &[der.into()], "db", Verify::Full),
        Some(UnknownIssuer.into())
    );
}

#[test]
fn a_certificate_with_two_basic_constraints_is_refused() {
    let root = issue("root", None, |_| ());
    let server = issue("db", Some(&root), |params| {
        ordinary(params);
        let again = CustomExtension::from_oid_content(&[2, 5, 29, 19], vec![0x30, 0]);
        params.custom_extensions.push(again);
    });

    assert_eq!(
        refusal(&root, &[&server], "db", Verify::Full),
        Some(UnknownIssuer.into())
    );
}
