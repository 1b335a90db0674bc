//! Certificate details for operators. Nothing here verifies the certificate.

use super::crl::subject_key_id;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, ServerName};
use std::net::IpAddr;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

/// When the newest certificate or revocation list of a PEM file was issued, in seconds since 1970.
#[must_use]
pub fn last_issued(pem: &[u8]) -> Option<i64> {
    let issued = |section: Pem| {
        let der = &section.contents;
        match CertificateRevocationList::from_der(der) {
            Ok((_, list)) => Some(list.last_update().timestamp()),
            Err(_) => Some(CertificateInfo::parse(der)?.not_before),
        }
    };
    let sections = Pem::iter_from_buffer(pem).map_while(Result::ok);
    sections.filter_map(issued).max()
}

/// Names and validity of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The common name, or "without a name".
    pub name: String,
    /// Its DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// Start of its validity, in seconds since 1970.
    pub not_before: i64,
    /// End of its validity, in seconds since 1970.
    pub not_after: i64,
    /// The subject's distinguished name, as DER.
    pub subject: Vec<u8>,
    /// The issuer's distinguished name, as DER.
    pub issuer: Vec<u8>,
    /// Whether this is a CA certificate whose key may sign certificates.
    pub may_issue: bool,
    /// Its serial number, big-endian.
    pub serial: Vec<u8>,
    /// Its subject key identifier, if it has one.
    pub key_id: Option<Vec<u8>>,
    /// The certificate itself.
    pub der: Vec<u8>,
}

impl CertificateInfo {
    /// Returns `None` if the bytes are not a certificate.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let name = parsed
            .subject()
            .iter_common_name()
            .next()
            .and_then(|name| name.as_str().ok());

        Some(Self {
            name: name.unwrap_or("without a name").to_owned(),
            hosts: hosts(&parsed),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            may_issue: parsed.is_ca()
                && parsed
                    .key_usage()
                    .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign())),
            serial: parsed.raw_serial().to_vec(),
            key_id: parsed
                .extensions()
                .iter()
                .find_map(subject_key_id)
                .map(<[u8]>::to_vec),
            der: der.to_vec(),
        })
    }

    /// Whether a client that connects to this name or address accepts it.
    #[must_use]
    pub fn is_valid_for_host(&self, host: &str) -> bool {
        is_valid_for_host(&self.der.as_slice().into(), host)
    }
}

pub(super) fn is_valid_for_host(leaf: &CertificateDer<'_>, host: &str) -> bool {
    let name = ServerName::try_from(consigner_base::host::unbracketed(host)).ok();
    ParsedCertificate::try_from(leaf)
        .ok()
        .zip(name)
        .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}

/// The DNS names and IP addresses among the alternative names.
pub(super) fn hosts(certificate: &X509Certificate<'_>) -> Vec<String> {
    let host = |name: &GeneralName<'_>| {
        if let GeneralName::DNSName(name) = name {
            return Some((*name).to_owned());
        }

        let GeneralName::IPAddress(bytes) = name else {
            return None;
        };
        let ipv4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
        let ipv6 = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
        let address = ipv4.or(ipv6).ok()?;
        Some(address.to_string())
    };

    let names = certificate.subject_alternative_name().ok().flatten();
    names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(host)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    #[test]
    fn names_and_times_are_those_that_were_written() {
        let hosts = ["node1.example", "*.nodes.example", "127.0.0.1", "::1"];
        let mut params = CertificateParams::new(hosts.map(str::to_owned)).unwrap();
        params.distinguished_name.push(DnType::CommonName, "node1");
        params.not_before = date_time_ymd(2024, 2, 29);
        params.not_after = date_time_ymd(2051, 1, 1);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();

        let info = CertificateInfo::parse(certificate.der()).unwrap();
        assert_eq!(
            (info.name.as_str(), info.not_before, info.not_after),
            ("node1", 1_709_164_800, 2_556_144_000)
        );
        assert_eq!(info.hosts, hosts);

        for host in [
            "node1.example",
            "NODE1.example",
            "a.nodes.example",
            "127.0.0.1",
            "[::1]",
        ] {
            assert!(info.is_valid_for_host(host), "{host}");
        }

        for host in ["a.b.nodes.example", "nodes.example", "127.0.0.2", "node1"] {
            assert!(!info.is_valid_for_host(host), "{host}");
        }
        assert_eq!(CertificateInfo::parse(&certificate.der()[..100]), None);
    }
}
