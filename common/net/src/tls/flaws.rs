//! Finds flaws in a certificate that loads here but that the other side would refuse.

use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

/// The signature algorithms that both rustls and the validator clients' libraries verify: RSA-PSS,
/// RSA and ECDSA with SHA-256 to SHA-512, Ed25519.
const SIGNATURES: &[&str] = &[
    "1.2.840.113549.1.1.10",
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    "1.2.840.10045.4.3.4",
    ED25519,
];
const ED25519: &str = "1.3.101.112";
/// ML-DSA uses the same OID for the key and the signature.
const ML_DSA: &[&str] = &[
    "2.16.840.1.101.3.4.3.17",
    "2.16.840.1.101.3.4.3.18",
    "2.16.840.1.101.3.4.3.19",
];
/// P-256, P-384, P-521.
const CURVES: &[&str] = &["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];

/// The keys that work, for messages.
pub(super) const SUPPORTED_KEYS: &str =
    "RSA of 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519";

/// Returns one sentence for each flaw in a listener's certificate chain (leaf first).
pub(super) fn chain_flaws(chain: &[X509Certificate<'_>]) -> Vec<String> {
    let mut flaws = Vec::new();
    for (position, certificate) in chain.iter().enumerate() {
        let mut certificate_flaws = match position {
            0 => leaf_flaws(certificate),
            // Clients use their own copy of a root.
            _ if is_self_issued(certificate) => continue,
            _ => intermediate_flaws(certificate),
        };

        if !is_self_issued(certificate) {
            certificate_flaws.extend(signature_flaw(certificate));
            certificate_flaws.extend(order_flaw(chain, position));
        }

        flaws.extend(
            certificate_flaws
                .iter()
                .map(|flaw| format!("the certificate {} {flaw}", subject(certificate))),
        );
    }

    flaws
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Whether signatures of its key can be verified.
pub(super) fn has_supported_key(certificate: &X509Certificate<'_>) -> bool {
    let key = certificate.public_key();
    let curve = key
        .algorithm
        .parameters
        .as_ref()
        .and_then(|parameters| parameters.as_oid().ok());
    if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        let bytes = rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
        return (2048..=8192).contains(&(bytes * 8));
    }

    let algorithm = key.algorithm.algorithm.to_id_string();
    algorithm == ED25519
        || ML_DSA.contains(&algorithm.as_str())
        || curve.is_some_and(|curve| CURVES.contains(&curve.to_id_string().as_str()))
}

fn subject(certificate: &X509Certificate<'_>) -> String {
    certificate.subject().to_string().escape_debug().to_string()
}

fn leaf_flaws(leaf: &X509Certificate<'_>) -> Vec<String> {
    let mut flaws = Vec::new();
    if leaf.is_ca() {
        flaws.push(
            "is a CA certificate; nodes, consigner commands and clients built on rustls refuse \
             it as a server certificate: issue one with basicConstraints=CA:FALSE",
        );
    }

    if leaf
        .key_usage()
        .ok()
        .flatten()
        .is_some_and(|usage| !usage.value.digital_signature())
    {
        flaws.push(
            "lacks digitalSignature in its key usage, so clients such as Teku refuse the \
             certificate: issue it with keyUsage=digitalSignature",
        );
    }

    flaws.into_iter().map(str::to_owned).collect()
}

fn intermediate_flaws(ca: &X509Certificate<'_>) -> Vec<String> {
    let mut flaws = Vec::new();
    if !ca.is_ca() {
        flaws.push(
            "is in the chain but is not a CA: remove it, or have it issued with CA:TRUE".to_owned(),
        );
    }

    if !ca.validity().is_valid() {
        let validity = ca.validity();
        let period = format!("from {} to {}", validity.not_before, validity.not_after);
        flaws.push(format!(
            "in the chain is valid only {period}: replace it with the CA's current certificate"
        ));
    }

    if ca
        .extended_key_usage()
        .ok()
        .flatten()
        .is_some_and(|usage| !usage.value.server_auth)
    {
        flaws.push(
            "in the chain lacks serverAuth in its extended key usage: use a CA that may issue \
             server certificates"
                .to_owned(),
        );
    }

    if !has_supported_key(ca) {
        flaws.push(format!(
            "in the chain has a weak or unsupported key: use a CA with {SUPPORTED_KEYS}"
        ));
    }

    flaws
}

fn signature_flaw(certificate: &X509Certificate<'_>) -> Option<String> {
    let algorithm = certificate.signature_algorithm.algorithm.to_id_string();
    let is_supported = SIGNATURES
        .iter()
        .chain(ML_DSA)
        .any(|supported| *supported == algorithm);
    (!is_supported).then(|| {
        format!("has a weak or unsupported signature ({algorithm}), such as SHA-1: have it signed with SHA-256")
    })
}

fn order_flaw(chain: &[X509Certificate<'_>], position: usize) -> Option<String> {
    let issuer = chain[position].issuer();
    let is_issuer = |other: &X509Certificate<'_>| other.subject().as_raw() == issuer.as_raw();
    let next = chain.get(position + 1);
    let issuer_name = issuer.to_string().escape_debug().to_string();

    if next.is_some_and(is_issuer) {
        None
    } else if chain
        .iter()
        .any(|other| is_issuer(other) && !is_self_issued(other))
    {
        Some(format!(
            "is not followed by its issuer {issuer_name}, and strict clients refuse a chain in the \
             wrong order: put each certificate directly before its issuer"
        ))
    } else if next.is_some() && !chain.iter().any(is_issuer) {
        Some(format!(
            "is followed by a certificate other than its issuer {issuer_name}: put the missing \
             intermediate CA there"
        ))
    } else {
        None
    }
}
