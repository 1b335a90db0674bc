//! Loads revocation lists from PEM files and validates them as far as possible before use.
//!
//! webpki checks a list's signature only when it verifies a certificate of that issuer, so a
//! damaged list would load and then lock everybody out. A list whose issuer is one of the
//! listener's CAs must therefore have a valid signature at load time.
//!
//! A list belongs to the key that signed it, because a CA may be renewed with a new key under its
//! old name. Of all lists with the same key and scope, only the newest counts.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consigner_base::pem;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, Error, OtherError};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT;
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

use super::certificates::Authorities;
use super::expiry::{Expiry, ExpiryKind};
use super::{StaleCrl, TlsError};
use crate::error::Invalid;

/// By how much the clock of a CA may be ahead, in seconds.
const CLOCK_SKEW_MAX_S: i64 = 300;

/// The effective lists of all files.
#[derive(Default)]
pub(super) struct Crls {
    /// One set of lists per verifier; see [`verifier_sets`]. Without any file there is one empty
    /// set.
    pub(super) verifier_sets: Vec<Vec<CertificateRevocationListDer<'static>>>,
    pub(super) expiries: Vec<Expiry>,
}

/// One list, with the fields that decide whether it counts.
pub(crate) struct Crl {
    der: CertificateRevocationListDer<'static>,
    /// Raw name.
    issuer: Vec<u8>,
    signer: Signer,
    /// The raw issuing distribution point: lists that differ in it cover different certificates.
    scope: Option<Vec<u8>>,
    /// The issue time and the CRL number, which together order the lists.
    version: (i64, Option<BigUint>),
    /// Whether the issue time is in the future. If so, the previous list stays in effect too.
    is_future_dated: bool,
    /// The list's expiry, or why the list is unusable. The error matters only if no newer list
    /// replaces this one.
    expiry: Result<Option<Expiry>, TlsError>,
}

/// The key that signed a list.
#[derive(PartialEq, Eq)]
enum Signer {
    /// A trusted CA, by its public key.
    Trusted(Vec<u8>),
    /// A CA that is in no bundle, by the list's authority key identifier. webpki checks the
    /// signature later.
    Intermediate(Option<Vec<u8>>),
    /// Has the name of a trusted CA, but a different key.
    UnknownKey,
}

impl Crls {
    /// The certificates that any of the lists revokes.
    pub(super) fn revoked_serials(&self) -> RevokedSerials {
        let mut revoked_serials = HashSet::new();
        for der in self.verifier_sets.iter().flatten() {
            // `load` has rejected every list that fails to parse.
            let Ok((_, list)) = CertificateRevocationList::from_der(der) else {
                continue;
            };

            let issuer: Arc<[u8]> = list.tbs_cert_list.issuer.as_raw().into();
            let with_issuer = |serial: &[u8]| (issuer.clone(), strip_leading_zeros(serial).into());
            revoked_serials.extend(
                list.iter_revoked_certificates()
                    .map(|revoked| with_issuer(revoked.raw_serial())),
            );
        }

        RevokedSerials(revoked_serials)
    }
}

/// Raw name of the issuer, and serial number without leading zeros.
type IssuerAndSerial = (Arc<[u8]>, Box<[u8]>);

/// The revoked certificates, looked up without a chain, so the intermediates that a client sends or
/// omits do not matter.
#[derive(Debug)]
pub(super) struct RevokedSerials(HashSet<IssuerAndSerial>);

impl RevokedSerials {
    /// Whether a list names this certificate. One that cannot be parsed is on no list.
    pub(super) fn contains(&self, leaf: &CertificateDer<'_>) -> bool {
        X509Certificate::from_der(leaf).is_ok_and(|(_, parsed)| {
            let serial = strip_leading_zeros(parsed.tbs_certificate.raw_serial());
            self.0
                .contains(&(parsed.issuer().as_raw().into(), serial.into()))
        })
    }
}

/// Strips leading zeros, in which encoders may differ.
fn strip_leading_zeros(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}

/// Reads all files, or says which of them cannot be used and why.
pub(super) fn load(
    files: &[PathBuf],
    stale: StaleCrl,
    authorities: &Authorities,
    provider: &Arc<CryptoProvider>,
) -> Result<Crls, TlsError> {
    let mut lists = Vec::new();
    for path in files {
        for der in pem::revocation_lists(path)? {
            lists.push(parse_and_check(path, &der, stale, authorities, provider)?);
        }
    }

    if !files.is_empty() {
        warn_about_cas_without_list(authorities, &lists);
    }

    let effective = keep_newest(without_replaced_keys(lists));
    let verifier_sets = verifier_sets(&effective);
    let expiries = effective
        .into_iter()
        .filter_map(|list| list.expiry.transpose());
    Ok(Crls {
        verifier_sets,
        expiries: expiries.collect::<Result<_, _>>()?,
    })
}

/// Drops lists signed by a CA's former key, if the CA has another, trusted list. An operator may
/// remove a key from the bundle before removing its list.
fn without_replaced_keys(mut lists: Vec<Crl>) -> Vec<Crl> {
    let is_trusted = |list: &&Crl| matches!(list.signer, Signer::Trusted(_));
    let trusted_issuers: HashSet<Vec<u8>> = lists
        .iter()
        .filter(is_trusted)
        .map(|list| list.issuer.clone())
        .collect();

    lists.retain(|list| match &list.expiry {
        Err(error) if list.signer == Signer::UnknownKey && trusted_issuers.contains(&list.issuer) => {
            tracing::warn!(why = %error, "revocation list ignored: it has the name of a trusted CA, but was signed by \
                 another key. The list that the trusted CA signed is used instead");
            false
        }
        Err(_) | Ok(_) => true,
    });
    lists
}

/// Keeps the newest list of each key and scope; on a tie, the one that was loaded last. The result
/// is sorted newest first, because webpki uses the first match.
fn keep_newest(mut lists: Vec<Crl>) -> Vec<Crl> {
    lists.reverse();
    lists.sort_by_key(|list| Reverse(list.version.clone()));

    let mut kept: Vec<Crl> = Vec::new();
    for list in lists {
        let replaces_list = |newer: &Crl| {
            let has_same_key_and_scope = newer.issuer == list.issuer
                && newer.signer == list.signer
                && newer.scope == list.scope;
            // A future-dated list replaces a current one only if the current one is unusable.
            let is_premature = newer.is_future_dated && !list.is_future_dated;
            has_same_key_and_scope && (!is_premature || list.expiry.is_err())
        };
        if !kept.iter().any(replaces_list) {
            kept.push(list);
        }
    }

    kept
}

/// Splits the lists into sets, one per verifier.
///
/// webpki checks a certificate against the first list with its issuer's name, and refuses it if
/// another key signed that list. So where several keys share a name, each key's lists get their own
/// verifier. Full and partial lists, and lists dated in the future, are separated too: the first
/// match may omit a certificate that another list revokes. Lists of trusted and of intermediate CAs
/// are combined in every pairing, because a chain may need one of each.
fn verifier_sets(lists: &[Crl]) -> Vec<Vec<CertificateRevocationListDer<'static>>> {
    let trusted_groups = max_group_count(lists, Crl::is_from_trusted_ca);
    let intermediate_groups = max_group_count(lists, |list| !list.is_from_trusted_ca());

    let mut verifier_sets = Vec::new();
    for trusted in 0..trusted_groups {
        for intermediate in 0..intermediate_groups {
            verifier_sets.push(select_groups(lists, trusted, intermediate));
        }
    }

    verifier_sets
}

/// The largest number of groups of any issuer whose lists pass `filter`; 1 if there is none.
fn max_group_count(lists: &[Crl], filter: impl Fn(&Crl) -> bool) -> usize {
    lists
        .iter()
        .filter(|&list| filter(list))
        .map(|list| groups_of_issuer(lists, &list.issuer).len())
        .max()
        .unwrap_or(1)
}

/// One group of lists per issuer: group number `trusted` of each trusted CA, and group number
/// `intermediate` of each intermediate CA. The numbers wrap around for issuers with fewer groups.
fn select_groups(
    lists: &[Crl],
    trusted: usize,
    intermediate: usize,
) -> Vec<CertificateRevocationListDer<'static>> {
    let mut selected = Vec::new();
    for list in lists {
        let groups = groups_of_issuer(lists, &list.issuer);
        let group_index = if list.is_from_trusted_ca() {
            trusted
        } else {
            intermediate
        };
        if groups.get(group_index % groups.len()) == Some(&list.group()) {
            selected.push(list.der.clone());
        }
    }
    selected
}

impl Crl {
    const fn is_from_trusted_ca(&self) -> bool {
        !matches!(self.signer, Signer::Intermediate(_))
    }

    /// Lists with different values of this key need separate verifiers.
    const fn group(&self) -> (&Signer, bool, bool) {
        (&self.signer, self.scope.is_some(), self.is_future_dated)
    }
}

/// The different groups of this issuer's lists.
fn groups_of_issuer<'l>(lists: &'l [Crl], issuer: &[u8]) -> Vec<(&'l Signer, bool, bool)> {
    let mut groups = Vec::new();
    for group in lists
        .iter()
        .filter(|list| list.issuer == issuer)
        .map(Crl::group)
    {
        if !groups.contains(&group) {
            groups.push(group);
        }
    }
    groups
}

/// Parses and validates one list. Whether a newer list replaces it is decided later.
pub(crate) fn parse_and_check(
    path: &Path,
    der: &CertificateRevocationListDer<'static>,
    stale: StaleCrl,
    authorities: &Authorities,
    provider: &Arc<CryptoProvider>,
) -> Result<Crl, TlsError> {
    let unusable = |reason: String| TlsError::unusable("revocation list", path, reason);
    let (rest, parsed) =
        CertificateRevocationList::from_der(der).map_err(|error| unusable(error.to_string()))?;
    if !rest.is_empty() {
        return Err(unusable("trailing bytes after the list".to_owned()));
    }

    if parsed.version().is_none() {
        let reason =
            "it has version 1. OpenSSL writes version 2 if its configuration has a `crlnumber`";
        return Err(unusable(reason.to_owned()));
    }

    // Let webpki decide which kinds of list it can use (no delta lists, no unknown critical
    // extensions).
    WebPkiClientVerifier::builder_with_provider(authorities.store.clone(), provider.clone())
        .with_crls([der.clone()])
        .build()
        .map_err(|error| unusable(error.to_string()))?;

    let bad_signature = || unusable(format!("the signature is not that of {}", parsed.issuer()));
    let signer = identify_signer(&parsed, authorities, provider).ok_or_else(bad_signature)?;
    let expiry = if signer == Signer::UnknownKey {
        Err(bad_signature())
    } else {
        list_expiry(path, &parsed, stale)
    };

    let issued = parsed.last_update().timestamp();
    let scope = parsed
        .tbs_cert_list
        .find_extension(&OID_X509_EXT_ISSUER_DISTRIBUTION_POINT);
    Ok(Crl {
        der: der.clone(),
        issuer: parsed.issuer().as_raw().to_vec(),
        signer,
        scope: scope.map(|extension| extension.value.to_vec()),
        version: (issued, parsed.crl_number().cloned()),
        is_future_dated: issued > x509_parser::time::ASN1Time::now().timestamp() + CLOCK_SKEW_MAX_S,
        expiry,
    })
}

fn list_expiry(
    path: &Path,
    list: &CertificateRevocationList<'_>,
    stale: StaleCrl,
) -> Result<Option<Expiry>, TlsError> {
    let issuer = list.issuer().to_string();
    let Some(next_update) = list.next_update() else {
        if stale == StaleCrl::Refuse {
            let reason = format!("the list of {issuer} does not say when it expires");
            return Err(TlsError::unusable("revocation list", path, reason));
        }
        return Ok(None);
    };

    if stale == StaleCrl::Refuse && x509_parser::time::ASN1Time::now() > next_update {
        let message = format!(
            "the revocation list of {issuer} in {} expired on {next_update}",
            path.display()
        );
        return Err(TlsError::OutsideValidity(message));
    }

    Ok(Some(Expiry {
        what: ExpiryKind::Crl,
        subject: issuer,
        unix: next_update.timestamp(),
    }))
}

/// Identifies the key that signed a list.
///
/// Returns `None` if the list has a trusted CA's name and names either no key or that CA's key, yet
/// no trusted CA signed it. Such a list is damaged and must be an error, so that an older list does
/// not silently take its place.
fn identify_signer(
    list: &CertificateRevocationList<'_>,
    authorities: &Authorities,
    provider: &CryptoProvider,
) -> Option<Signer> {
    let trusted_cas = authorities
        .certificates
        .iter()
        .filter_map(|ca| X509Certificate::from_der(ca).ok());
    let of_this_name = trusted_cas
        .map(|(_, ca)| ca)
        .filter(|ca| ca.subject().as_raw() == list.issuer().as_raw());
    let same_name_cas: Vec<_> = of_this_name.collect();
    let issuer_key_id = list.extensions().iter().find_map(authority_key_id);

    if same_name_cas.is_empty() {
        return Some(Signer::Intermediate(issuer_key_id.map(<[u8]>::to_vec)));
    }
    if let Some(ca) = same_name_cas
        .iter()
        .find(|ca| is_signed_by(list, ca, provider))
    {
        return Some(Signer::Trusted(public_key(ca)));
    }

    let names_trusted_key = same_name_cas
        .iter()
        .any(|ca| ca.extensions().iter().find_map(subject_key_id) == issuer_key_id);
    (issuer_key_id.is_some() && !names_trusted_key).then_some(Signer::UnknownKey)
}

/// The authority key identifier, if this is that extension.
fn authority_key_id<'d>(extension: &X509Extension<'d>) -> Option<&'d [u8]> {
    let ParsedExtension::AuthorityKeyIdentifier(issuer) = extension.parsed_extension() else {
        return None;
    };
    issuer.key_identifier.as_ref().map(|key| key.0)
}

/// The subject key identifier, if this is that extension.
pub(super) fn subject_key_id<'d>(extension: &X509Extension<'d>) -> Option<&'d [u8]> {
    let ParsedExtension::SubjectKeyIdentifier(key) = extension.parsed_extension() else {
        return None;
    };
    Some(key.0)
}

fn is_signed_by(
    list: &CertificateRevocationList<'_>,
    ca: &X509Certificate<'_>,
    provider: &CryptoProvider,
) -> bool {
    let key = public_key(ca);
    let message = list.tbs_cert_list.as_ref();
    let signature = &list.signature_value.data;
    // An algorithm for another key type rejects the key as malformed, which also counts as a
    // mismatch.
    let algorithms = provider.signature_verification_algorithms.all;
    algorithms
        .iter()
        .any(|algorithm| algorithm.verify_signature(&key, message, signature).is_ok())
}

fn public_key(ca: &X509Certificate<'_>) -> Vec<u8> {
    ca.public_key().subject_public_key.data.to_vec()
}

fn warn_about_cas_without_list(authorities: &Authorities, lists: &[Crl]) {
    for ca in &authorities.certificates {
        let Ok((_, parsed)) = X509Certificate::from_der(ca) else {
            continue;
        };
        let signer = Signer::Trusted(public_key(&parsed));
        let has_list = lists
            .iter()
            .any(|list| list.signer == signer && list.issuer == parsed.subject().as_raw());
        if !has_list {
            let subject = parsed.subject().to_string();
            tracing::warn!(
                subject,
                "this CA has no revocation list, so every certificate issued under it is \
                 refused; add its list"
            );
        }
    }
}

/// Rewrites webpki's "unknown revocation status" error to name the CA whose list is missing. Other
/// errors are returned unchanged.
pub(super) fn name_missing_lists<'c>(
    error: Error,
    chain: impl Iterator<Item = &'c CertificateDer<'c>>,
    list_issuers: &[String],
) -> Error {
    if error != CertificateError::UnknownRevocationStatus.into() {
        return error;
    }

    let mut issuers = chain.filter_map(|der| {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        Some(parsed.issuer().to_string())
    });
    issuers
        .find(|issuer| !list_issuers.contains(issuer))
        .map_or(error, |issuer| {
            let reason = Invalid(format!(
                "no revocation list of {issuer}: add it to the listener's `crl`"
            ));
            CertificateError::Other(OtherError(Arc::new(reason))).into()
        })
}
