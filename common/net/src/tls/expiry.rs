//! The expiry dates of certificates and revocation lists.

/// The kind of thing that expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExpiryKind {
    /// A certificate that we present.
    Certificate,
    /// A CA that may issue the other side's certificate.
    Ca,
    /// A revocation list.
    Crl,
}

/// One expiry date.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Expiry {
    /// The kind of thing that expires.
    pub what: ExpiryKind,
    /// Distinguished name of the certificate, or of the list's issuer.
    pub subject: String,
    /// When, in seconds since 1970.
    pub unix: i64,
}

impl ExpiryKind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Certificate, Self::Ca, Self::Crl];

    /// The metric label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Ca => "ca",
            Self::Crl => "crl",
        }
    }
}
