//! Verifies client certificates by CA and revocation list, by pinned fingerprint, or by either, and
//! identifies administrators.
//!
//! ```text
//! client CA --\
//! admin CA ----+-> one of them accepts, and none says "revoked" -> in; the admin CA accepts -> an administrator
//! known clients/
//! ```
//!
//! A pinned certificate is accepted only if no revocation list names it. This is looked up directly
//! by issuer and serial number, because the client chooses the chain that it sends, and can thereby
//! choose which error webpki reports first. Revoking an intermediate CA does not affect a pinned
//! certificate, because the client need not send that CA.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use consigner_base::pem::PublicKey;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::capture;
use super::certificates::{self, Authorities};
use super::crl::{self, Crls, RevokedSerials};
use super::expiry::Expiry;
use super::known_clients::KnownClients;
use super::{ClientAuth, ListenerTls, StaleCrl, TlsError};
use crate::peer::PeerCertificate;

tokio::task_local! {
    /// The chain that the client presented, leaf first, saved for reports: rustls drops a refused
    /// chain before the accepting task sees the error.
    pub(crate) static PRESENTED_CHAIN: Cell<Option<Vec<CertificateDer<'static>>>>;
}

/// The verifier of a listener: accepts certificates of any of its CAs, and pinned ones.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    clients: Vec<Arc<dyn ClientCertVerifier>>,
    admins: Vec<Arc<dyn ClientCertVerifier>>,
    known: Option<KnownClients>,
    pub(super) revoked: RevokedSerials,
    /// The names of the CAs that have a revocation list.
    list_issuers: Vec<String>,
    /// Empty if certificates are pinned: a client that is sent CA names may withhold a certificate
    /// of another issuer (Java does).
    hints: Vec<DistinguishedName>,
    client_auth: ClientAuth,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Reads CA bundles, revocation lists and known clients, and adds their `expiries`.
    pub(super) fn load(
        tls: &ListenerTls,
        provider: &Arc<CryptoProvider>,
        expiries: &mut Vec<Expiry>,
    ) -> Result<Self, TlsError> {
        let client_cas = tls
            .trust
            .ca()
            .map(|ca| certificates::load_authorities(ca))
            .transpose()?;
        let admin_cas = tls
            .admin_ca
            .as_deref()
            .map(certificates::load_authorities)
            .transpose()?;

        let all_cas = match (&client_cas, &admin_cas) {
            (Some(client_cas), Some(admin_cas)) => {
                warn_about_shared_cas(client_cas, admin_cas);
                Some(client_cas.clone().merged_with(admin_cas))
            }
            (one, other) => one.as_ref().or(other.as_ref()).cloned(),
        };

        let crls = match &all_cas {
            Some(all_cas) => crl::load(&tls.crls, tls.stale_crl, all_cas, provider)?,
            None if tls.crls.is_empty() => Crls::default(),
            None => {
                let reason = "revocation lists are given, but no client CA. To revoke a known client, \
                     remove it from the known-clients file instead";
                return Err(TlsError::Unusable(reason.to_owned()));
            }
        };

        expiries.extend(
            all_cas
                .iter()
                .flat_map(|all_cas| &all_cas.expiries)
                .chain(&crls.expiries)
                .cloned(),
        );

        let build_verifiers =
            |bundle: Authorities| ca_verifiers(&bundle, &crls, tls.stale_crl, provider);
        let known_clients = tls.trust.known_clients();
        Ok(Self {
            clients: client_cas
                .map(build_verifiers)
                .transpose()?
                .unwrap_or_default(),
            admins: admin_cas
                .map(build_verifiers)
                .transpose()?
                .unwrap_or_default(),
            known: known_clients
                .map(|path| KnownClients::load(path))
                .transpose()?,
            revoked: crls.revoked_serials(),
            list_issuers: crls
                .expiries
                .iter()
                .map(|list| list.subject.clone())
                .collect(),
            hints: all_cas
                .filter(|_| known_clients.is_none())
                .map(|all_cas| all_cas.store.subjects())
                .unwrap_or_default(),
            client_auth: tls.client_auth,
            algorithms: provider.signature_verification_algorithms,
        })
    }

    /// Verifies the chain of an open connection, leaf first. An empty chain passes, since there is
    /// nothing to revoke.
    pub(crate) fn verify_chain(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        let Some((leaf, intermediates)) = chain.split_first() else {
            return Ok(());
        };
        self.verify_client_cert(leaf, intermediates, UnixTime::now())
            .map(drop)
    }

    /// The leaf of a chain that has expired, and that was acceptable until then.
    pub(crate) fn expired_leaf(&self, chain: &[CertificateDer<'_>]) -> Option<PeerCertificate> {
        let (leaf, intermediates) = chain.split_first()?;
        let certificate = PeerCertificate::parse(leaf).ok()?;
        let last_second = u64::try_from(certificate.not_after_unix).ok()?;
        let end = UnixTime::since_unix_epoch(Duration::from_secs(last_second));

        let has_expired = end < UnixTime::now() && !self.is_pinned(leaf);
        (has_expired && self.verify_client_cert(leaf, intermediates, end).is_ok())
            .then_some(certificate)
    }

    /// Whether the known-clients file names this certificate.
    pub(crate) fn is_pinned(&self, leaf: &CertificateDer<'_>) -> bool {
        self.known
            .as_ref()
            .is_some_and(|known| known.check(leaf).is_ok())
    }

    /// The raw public key of a pinned certificate. Needed because webpki cannot parse a certificate
    /// of X.509 version 1, or one with an unknown critical extension.
    fn pinned_key<'c>(&self, leaf: &'c CertificateDer<'_>) -> Option<PublicKey<'c>> {
        PublicKey::of(leaf).filter(|_| self.is_pinned(leaf))
    }

    /// Whether a CA of the administrators issued this chain, and has not revoked it.
    pub(crate) fn is_admin(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, intermediates)) = chain.split_first() else {
            return false;
        };

        let results = self
            .admins
            .iter()
            .map(|ca| ca.verify_client_cert(leaf, intermediates, UnixTime::now()));
        combine_results(results).is_ok()
    }
}

/// Builds one verifier for each set of revocation lists.
fn ca_verifiers(
    authorities: &Authorities,
    crls: &Crls,
    stale: StaleCrl,
    provider: &Arc<CryptoProvider>,
) -> Result<Vec<Arc<dyn ClientCertVerifier>>, TlsError> {
    let mut verifiers = Vec::with_capacity(crls.verifier_sets.len());
    for lists in &crls.verifier_sets {
        let mut verifier = WebPkiClientVerifier::builder_with_provider(
            authorities.store.clone(),
            provider.clone(),
        )
        .with_crls(lists.iter().cloned());
        if stale == StaleCrl::Refuse {
            verifier = verifier.enforce_revocation_expiration();
        }
        verifiers.push(verifier.build()?);
    }

    Ok(verifiers)
}

fn warn_about_shared_cas(clients: &Authorities, admins: &Authorities) {
    for shared in clients
        .certificates
        .iter()
        .filter(|ca| admins.certificates.contains(ca))
    {
        let ca = crate::peer::describe(shared);
        tracing::warn!(
            ca,
            "this CA is in both bundles (client CAs and admin CAs): every client with a \
             certificate from this CA is an administrator"
        );
    }
}

impl ClientCertVerifier for ClientVerifier {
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
        capture::put(&PRESENTED_CHAIN, || {
            let chain = std::iter::once(end_entity).chain(intermediates);
            chain
                .map(|certificate| certificate.clone().into_owned())
                .collect()
        });

        let all_verifiers = self.clients.iter().chain(&self.admins);
        let ca_result = combine_results(
            all_verifiers.map(|ca| ca.verify_client_cert(end_entity, intermediates, now)),
        );
        let Err(ca_error) = ca_result else {
            return Ok(ClientCertVerified::assertion());
        };

        let ca_error = crl::name_missing_lists(
            ca_error,
            [end_entity].into_iter().chain(intermediates),
            &self.list_issuers,
        );

        let Some(known) = &self.known else {
            return Err(ca_error);
        };

        // Before accepting a pinned certificate, look up its revocation directly. The CAs' error is
        // not enough, because a client could hide a revocation behind the error for an expired
        // intermediate that it adds to its chain. The lookup comes only after the CAs have refused,
        // because it goes by issuer name and two CAs may share a name.
        if is_revoked(&ca_error) || self.revoked.contains(end_entity) {
            return Err(CertificateError::Revoked.into());
        }

        match known.check(end_entity) {
            Ok(()) => Ok(ClientCertVerified::assertion()),
            // Not pinned, so the CA's error is the more useful one.
            Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)) => {
                Err(ca_error)
            }
            Err(error) => Err(error),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = self.pinned_key(cert) else {
            return verify_tls12_signature(message, cert, dss, &self.algorithms);
        };

        let supported = self.algorithms.mapping;
        key.has_signed_tls12(message, dss.signature(), dss.scheme, supported)
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.pinned_key(cert) {
            Some(key) => {
                verify_tls13_signature_with_raw_key(message, &key.info, dss, &self.algorithms)
            }
            None => verify_tls13_signature(message, cert, dss, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Combines the verdicts of several verifiers. A revocation wins, even if another verifier accepts
/// the certificate or it is still in the known-clients file.
pub(super) fn combine_results<V>(
    results: impl Iterator<Item = Result<V, Error>>,
) -> Result<V, Error> {
    let mut accepted = None;
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(verified) => accepted = Some(verified),
            Err(error) if is_revoked(&error) => return Err(error),
            Err(error) => errors.push(error),
        }
    }

    accepted.ok_or_else(|| most_specific_error(errors.into_iter()))
}

fn is_revoked(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Revoked))
}

/// Prefers an error from the issuing CA to one that only says that another CA did not issue the
/// certificate, or that a list was signed by another key.
fn most_specific_error(errors: impl Iterator<Item = Error>) -> Error {
    let is_about_other_issuer = |error: &Error| {
        matches!(
            error,
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature
            ) | Error::InvalidCertRevocationList(CertRevocationListError::BadSignature)
        )
    };
    errors
        .min_by_key(is_about_other_issuer)
        .unwrap_or(Error::InvalidCertificate(
            CertificateError::ApplicationVerificationFailure,
        ))
}
