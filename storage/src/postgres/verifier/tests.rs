//! Certificates that only libpq's rules accept, and those that they refuse too.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints,
    date_time_ymd,
};
use rustls::CertificateError::{
    Expired, InvalidPurpose, NotValidForName, UnhandledCriticalExtension, UnknownIssuer,
};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::{Verifier, Verify};

type Certificate = CertifiedIssuer<'static, KeyPair>;
type Change = fn(&mut CertificateParams);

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

    let key = KeyPair::generate().unwrap();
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
        let names = CertificateParams::new(Vec::from_iter(alternative.map(str::to_owned)))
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
