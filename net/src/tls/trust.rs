//! Decides about client certificates: by CA and revocation list, by pinned fingerprint, or by either; and which of them
//! are administrators'.
//!
//! ```text
//! client CA --\
//! admin CA ----+-> one of them accepts, and none says "revoked" -> in; the admin CA accepts -> an administrator
//! known clients/
//! ```
//!
//! A pin counts only for a certificate that no revocation list names. This is looked up by issuer and serial number: the
//! caller chooses the chain, and with it the first thing that webpki finds wrong. What a list says about an intermediate
//! CA does not touch a pin: the chain that would show it need not be sent.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::certificates::{self, Authorities};
use super::crl::{self, Crls, Named};
use super::expiry::Expiry;
use super::known_clients::KnownClients;
use super::{ClientAuth, DoorTls, StaleCrl, TlsError};

/// Which client certificates a door accepts, out of one reading of its files.
pub(super) struct Clients {
    /// Decides who gets in.
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// Decide who of them is an administrator; none: nobody.
    admins: Vec<Arc<dyn ClientCertVerifier>>,
    /// Of CAs and revocation lists.
    pub(super) expiries: Vec<Expiry>,
    /// Whom the revocation lists name.
    pub(super) revoked: Arc<Named>,
}

impl Clients {
    /// Reads CA bundles, revocation lists and known clients.
    pub(super) fn load(door: &DoorTls, provider: &Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let by_ca = door.trust.ca().map(|ca| certificates::authorities(ca)).transpose()?;
        let admins = door.admin_ca.as_deref().map(certificates::authorities).transpose()?;
        let all = match (&by_ca, &admins) {
            (Some(by_ca), Some(admins)) => {
                warn_of_shared(by_ca, admins);
                Some(by_ca.clone().and(admins))
            }
            (Some(one), None) | (None, Some(one)) => Some(one.clone()),
            (None, None) => None,
        };
        let crls = match &all {
            Some(all) => crl::load(&door.crls, door.stale_crl, all, provider)?,
            None if door.crls.is_empty() => Crls::default(),
            None => return Err(TlsError::CrlWithoutCa),
        };
        let verifiers = |of: &Authorities| ca_verifiers(of, &crls, door.stale_crl, provider);
        let by_ca = by_ca.as_ref().map(verifiers).transpose()?.unwrap_or_default();
        let admins = admins.as_ref().map(verifiers).transpose()?.unwrap_or_default();
        let known = door.trust.known_clients().map(|path| KnownClients::load(path)).transpose()?;
        let names = all.as_ref().map(|all| all.store.subjects()).unwrap_or_default();
        let revoked = Arc::new(crls.named());
        let verifier = JoiningVerifier {
            by_ca: by_ca.into_iter().chain(admins.iter().cloned()).collect(),
            revoked: if known.is_some() { revoked.clone() } else { Arc::default() },
            hints: if known.is_some() { Vec::new() } else { names },
            known: known.unwrap_or_default(),
            client_auth: door.client_auth,
            algorithms: provider.signature_verification_algorithms,
        };
        let expiries = all.into_iter().flat_map(|all| all.expiries).chain(crls.expiries).collect();
        Ok(Self { verifier: Arc::new(verifier), admins, expiries, revoked })
    }

    /// Whether a CA of the administrators issued this chain, and has not revoked it.
    pub(super) fn are_admins(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        joined(self.admins.iter().map(|admins| admins.verify_client_cert(leaf, intermediates, now))).is_ok()
    }
}

/// One for each choice of revocation lists.
fn ca_verifiers(
    authorities: &Authorities,
    crls: &Crls,
    stale: StaleCrl,
    provider: &Arc<CryptoProvider>,
) -> Result<Vec<Arc<dyn ClientCertVerifier>>, TlsError> {
    let mut verifiers = Vec::with_capacity(crls.choices.len());
    for lists in &crls.choices {
        let mut verifier = WebPkiClientVerifier::builder_with_provider(authorities.store.clone(), provider.clone())
            .with_crls(lists.iter().cloned());
        if stale == StaleCrl::Refuse {
            verifier = verifier.enforce_revocation_expiration();
        }
        verifiers.push(verifier.build()?);
    }
    Ok(verifiers)
}

fn warn_of_shared(clients: &Authorities, admins: &Authorities) {
    for shared in clients.certificates.iter().filter(|ca| admins.certificates.contains(ca)) {
        let ca = crate::peer::describe(shared);
        tracing::warn!(ca, "this CA is in both bundles: every client that it certifies is an administrator");
    }
}

/// The verifier of a door: accepts certificates of any of its CAs, and pinned ones.
#[derive(Debug)]
struct JoiningVerifier {
    by_ca: Vec<Arc<dyn ClientCertVerifier>>,
    /// Of all lists; empty where nothing is pinned.
    revoked: Arc<Named>,
    known: KnownClients,
    /// Empty where certificates are pinned: a client that sees names of CAs shows no certificate of another issuer
    /// (Java does so).
    hints: Vec<DistinguishedName>,
    client_auth: ClientAuth,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for JoiningVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let by_ca = joined(self.by_ca.iter().map(|ca| ca.verify_client_cert(end_entity, intermediates, now)));
        let Err(why) = by_ca else { return Ok(ClientCertVerified::assertion()) };
        // No CA vouches, for a reason that the caller may have chosen (a junk intermediate is expired before anything is
        // revoked). Not before the CAs' verdicts: a list goes by names here, and two CAs may have the same one.
        if is_revoked(&why) || self.revoked.has(end_entity) {
            return Err(CertificateError::Revoked.into());
        }
        match self.known.check(end_entity, now) {
            Ok(()) => Ok(ClientCertVerified::assertion()),
            // Not pinned: then what a CA's verifier says is more to the point.
            Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)) => Err(why),
            Err(error) => Err(error),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// One verdict out of those of several verifiers. Whoever revokes a certificate means it, also where another vouches or
/// a name was forgotten in the file of known clients.
pub(super) fn joined<V>(verdicts: impl Iterator<Item = Result<V, Error>>) -> Result<V, Error> {
    let mut accepted = None;
    let mut errors = Vec::new();
    for verdict in verdicts {
        match verdict {
            Ok(verified) => accepted = Some(verified),
            Err(why) if is_revoked(&why) => return Err(why),
            Err(why) => errors.push(why),
        }
    }
    accepted.ok_or_else(|| most_telling(errors.into_iter()))
}

fn is_revoked(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Revoked))
}

/// What the issuing CA finds wrong says more than that another did not issue it (by name, or by key only), or that a
/// list is of another key.
fn most_telling(errors: impl Iterator<Item = Error>) -> Error {
    let is_foreign = |error: &Error| {
        matches!(
            error,
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)
                | Error::InvalidCertRevocationList(CertRevocationListError::BadSignature)
        )
    };
    errors.min_by_key(is_foreign).unwrap_or(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure))
}
