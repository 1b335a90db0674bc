//! The entry points of `fuzz/`: every parser of untrusted bytes, without the file or socket
//! around it.
//!
//! Each function must return quickly for any input. Programs are built without the feature
//! `fuzzing`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consigner_base::pem;
use rustls::crypto::aws_lc_rs;

use crate::oauth::{JwtError, KeySet, Keys, OAuth, REFRESH_MAX};
use crate::peer::{PeerCertificate, describe};
use crate::tls::StaleCrl;
use crate::tls::known_clients::KnownClients;
use crate::tls::{certificates, crl, pkcs12};

/// Certificates, a CA bundle and revocation lists, all in one PEM text; the lists are checked
/// against the bundle.
pub fn pem_and_crl(text: &[u8]) {
    let path = Path::new("fuzz.pem");
    let provider = Arc::new(aws_lc_rs::default_provider());
    let _key = pem::private_key_in(path, text);
    let chain = pem::certificates_in(path, text).unwrap_or_default();

    for certificate in &chain {
        let _names = PeerCertificate::parse(certificate);
        assert!(
            !describe(certificate).contains(char::is_control),
            "a certificate could forge log lines"
        );
    }

    let _expiries = certificates::chain_expiries(path, &chain);
    let authorities = certificates::authorities_from(path, chain);
    let (Ok(authorities), Ok(lists)) = (authorities, pem::revocation_lists_in(path, text)) else {
        return;
    };

    for list in &lists {
        for stale in [StaleCrl::Warn, StaleCrl::Refuse] {
            let _verdict = crl::parse_and_check(path, list, stale, &authorities, &provider);
        }
    }
}

/// A known-clients file, and, behind a NUL byte, a certificate that is looked up in it.
pub fn known_clients(bytes: &[u8]) {
    let (text, leaf) = bytes.split_at(
        bytes
            .iter()
            .position(|byte| *byte == 0)
            .unwrap_or(bytes.len()),
    );
    let Ok(known) = KnownClients::parse(Path::new("fuzz.txt"), text) else {
        return;
    };

    let leaf = leaf.strip_prefix(&[0]).unwrap_or(leaf).into();
    let _verdict = known.check(&leaf);
}

/// A PKCS#12 file.
pub fn pkcs12(bytes: &[u8]) {
    let _key = pkcs12::parse_certified_key(
        Path::new("fuzz.p12"),
        bytes,
        "changeit",
        &aws_lc_rs::default_provider(),
    );
}

/// A PROXY header; true if it is valid.
pub fn proxy(bytes: &[u8]) -> bool {
    crate::listener::proxy::is_valid(bytes)
}

/// A fixed key set and what is expected of tokens.
pub struct Jwt {
    keys: Keys,
    expected: OAuth,
}

impl Jwt {
    /// The issuer `https://idp`, the audience `consigner`. `None`: not a key set.
    pub fn new(key_set: &[u8]) -> Option<Self> {
        let expected = OAuth {
            issuer: "https://idp".to_owned(),
            audiences: vec!["consigner".to_owned()],
            keys: KeySet::File("fuzz.json".into()),
            leeway: Duration::from_secs(60),
            refresh: REFRESH_MAX,
        };
        Some(Self {
            keys: Keys::parse(key_set).ok()?,
            expected,
        })
    }

    /// The same bytes as a token, as the claims of a verified one, and as a key set. True if the
    /// token is accepted, or is refused only for its dates.
    pub fn read(&self, bytes: &[u8]) -> bool {
        if let Ok(object) = serde_json::from_slice(bytes)
            && let Ok(claims) = crate::oauth::read_claims(&object)
        {
            assert!(
                !claims.subject.contains(char::is_control),
                "a subject could forge log lines"
            );
        }

        let _other_keys = Keys::parse(bytes);
        std::str::from_utf8(bytes).is_ok_and(|token| {
            // The dates are checked after the signature, and against the real clock.
            let verdict = crate::oauth::verify(token, &self.keys, &self.expected);
            matches!(
                verdict,
                Ok(_) | Err(JwtError::Expired | JwtError::NotYetValid)
            )
        })
    }
}
