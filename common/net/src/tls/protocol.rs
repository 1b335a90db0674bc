//! Protocol versions and cipher suites: safe defaults, narrowed by name.

use std::str::FromStr;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, ProtocolVersion, SupportedCipherSuite, SupportedProtocolVersion};

use crate::error::Invalid;

/// A protocol version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum TlsVersion {
    /// The default minimum: Teku pins `TLSv1.2`, Nimbus offers nothing newer.
    #[default]
    Tls12,
    /// The newest.
    Tls13,
}

/// The protocol versions of a connection: `min` and everything newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TlsVersions {
    /// The oldest version that is spoken.
    pub min: TlsVersion,
}

/// The cipher suites of a connection, in our order of preference. `Default` is all that rustls has:
/// only AEAD suites with forward secrecy.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct CipherSuites {
    chosen: Option<Vec<SupportedCipherSuite>>,
}

impl FromStr for TlsVersion {
    type Err = Invalid;

    /// Parses `1.2` and `1.3`, with or without the prefix `TLSv` that Java and OpenSSL use.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        match text.strip_prefix("TLSv").unwrap_or(text) {
            "1.2" => Ok(Self::Tls12),
            "1.3" => Ok(Self::Tls13),
            _ => Err(Invalid(format!(
                "unknown TLS version {text:?}: use 1.2 or 1.3"
            ))),
        }
    }
}

impl CipherSuites {
    /// The suites with these IANA names (`TLS_AES_128_GCM_SHA256`,
    /// `TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256`), most wanted first.
    ///
    /// # Errors
    /// A name that is unknown or listed twice, or an empty list.
    pub fn named<N: AsRef<str>>(names: &[N]) -> Result<Self, Invalid> {
        if names.is_empty() {
            return Err(Invalid(
                "the list of cipher suites is empty: leave it out for the defaults".to_owned(),
            ));
        }

        let known = aws_lc_rs::ALL_CIPHER_SUITES;
        let mut chosen = Vec::with_capacity(names.len());
        for name in names.iter().map(|name| name.as_ref().trim()) {
            let found = known
                .iter()
                .find(|suite| iana_name(suite.suite()) == name)
                .ok_or_else(|| {
                    let known: Vec<_> =
                        known.iter().map(|suite| iana_name(suite.suite())).collect();
                    Invalid(format!(
                        "unknown or unsafe cipher suite {name:?}: choose among {}",
                        known.join(", ")
                    ))
                })?;
            if chosen.contains(found) {
                return Err(Invalid(format!("cipher suite {name:?} is listed twice")));
            }
            chosen.push(*found);
        }

        Ok(Self {
            chosen: Some(chosen),
        })
    }

    /// Whether the suites were configured explicitly, so that our order counts.
    pub(super) const fn is_explicit(&self) -> bool {
        self.chosen.is_some()
    }

    /// The IANA names, in order of preference.
    pub fn names(&self) -> Vec<String> {
        let all = self
            .chosen
            .as_deref()
            .unwrap_or(aws_lc_rs::DEFAULT_CIPHER_SUITES);
        all.iter().map(|suite| iana_name(suite.suite())).collect()
    }
}

/// The crypto provider, limited to the configured suites.
pub(super) fn crypto_provider(
    versions: TlsVersions,
    suites: &CipherSuites,
) -> Result<Arc<CryptoProvider>, Invalid> {
    let mut provider = aws_lc_rs::default_provider();
    // Warm up the random generator: its first use in a process costs about 40 ms of CPU, which
    // should not delay the first handshake.
    let _fails_again_in_the_handshake = provider.secure_random.fill(&mut [0]);

    if let Some(chosen) = &suites.chosen {
        require_suite_for(chosen, ProtocolVersion::TLSv1_3, "1.3")?;
        if versions.min == TlsVersion::Tls12 {
            require_suite_for(chosen, ProtocolVersion::TLSv1_2, "1.2")?;
        }

        let tls12_suite = chosen
            .iter()
            .find(|suite| suite.version().version == ProtocolVersion::TLSv1_2);
        if let (TlsVersion::Tls13, Some(tls12_suite)) = (versions.min, tls12_suite) {
            let name = iana_name(tls12_suite.suite());
            return Err(Invalid(format!(
                "cipher suite {name} is listed, but it requires TLS 1.2, which is not allowed"
            )));
        }

        provider.cipher_suites.clone_from(chosen);
    }

    Ok(Arc::new(provider))
}

/// Fails unless one of the `suites` belongs to `protocol`, which the error calls `version`.
fn require_suite_for(
    suites: &[SupportedCipherSuite],
    protocol: ProtocolVersion,
    version: &str,
) -> Result<(), Invalid> {
    if suites
        .iter()
        .any(|suite| suite.version().version == protocol)
    {
        return Ok(());
    }
    Err(Invalid(format!(
        "TLS {version} is allowed, but no cipher suite for it is listed"
    )))
}

impl TlsVersions {
    pub(super) const fn supported(self) -> &'static [&'static SupportedProtocolVersion] {
        static BOTH: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
        static NEW: [&SupportedProtocolVersion; 1] = [&TLS13];
        match self.min {
            TlsVersion::Tls12 => &BOTH,
            TlsVersion::Tls13 => &NEW,
        }
    }
}

/// rustls writes `TLS13_` where IANA writes `TLS_`.
fn iana_name(suite: CipherSuite) -> String {
    let name = format!("{suite:?}");
    name.strip_prefix("TLS13_")
        .map_or_else(|| name.clone(), |rest| format!("TLS_{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: &str = "TLS_AES_256_GCM_SHA384";
    const OLD: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";

    #[test]
    fn names_are_iana_names_and_anything_else_is_refused_with_the_choices() {
        assert_eq!(
            CipherSuites::named(&[NEW, OLD]).unwrap().names(),
            [NEW, OLD]
        );
        assert!(CipherSuites::default().names().contains(&NEW.to_owned()));

        for name in [
            "TLS13_AES_256_GCM_SHA384",
            "TLS_RSA_WITH_AES_128_CBC_SHA",
            "",
            "ECDHE-RSA-AES128-GCM-SHA256",
        ] {
            let error = CipherSuites::named(&[name]).unwrap_err();
            assert!(
                error.0.starts_with("unknown or unsafe") && error.0.contains(OLD),
                "{error}"
            );
        }

        assert_eq!(
            CipherSuites::named(&[NEW, NEW]).unwrap_err().0,
            format!("cipher suite {NEW:?} is listed twice")
        );
        assert!(
            CipherSuites::named::<&str>(&[])
                .unwrap_err()
                .0
                .contains("is empty")
        );
    }

    #[test]
    fn suites_and_versions_must_fit() {
        let both = TlsVersions::default();
        let new_only = TlsVersions {
            min: TlsVersion::Tls13,
        };
        let suites = |names: &[&str]| CipherSuites::named(names).unwrap();

        assert_eq!(
            crypto_provider(both, &suites(&[NEW, OLD]))
                .unwrap()
                .cipher_suites
                .len(),
            2
        );
        assert_eq!(
            crypto_provider(new_only, &suites(&[NEW]))
                .unwrap()
                .cipher_suites
                .len(),
            1
        );

        let refused =
            |versions, names: &[&str]| crypto_provider(versions, &suites(names)).unwrap_err().0;
        assert_eq!(
            refused(both, &[NEW]),
            "TLS 1.2 is allowed, but no cipher suite for it is listed"
        );
        assert_eq!(
            refused(both, &[OLD]),
            "TLS 1.3 is allowed, but no cipher suite for it is listed"
        );
        assert_eq!(
            refused(new_only, &[NEW, OLD]),
            format!("cipher suite {OLD} is listed, but it requires TLS 1.2, which is not allowed")
        );
    }

    #[test]
    fn versions_are_read_as_others_write_them() {
        for (text, version) in [
            ("1.2", TlsVersion::Tls12),
            ("1.3", TlsVersion::Tls13),
            ("TLSv1.3", TlsVersion::Tls13),
        ] {
            assert_eq!(text.parse(), Ok(version));
        }
        for text in ["1.1", "1.0", "TLSv1", "SSLv3", "", "13"] {
            assert!(text.parse::<TlsVersion>().is_err(), "{text}");
        }
    }
}
