//! Revocation lists of a test CA.

use std::path::PathBuf;

use rcgen::{CrlDistributionPoint, CrlIssuingDistributionPoint, SerialNumber};

use super::pki::Pki;

/// What to write into a list.
pub struct List {
    pub revoked: Vec<u64>,
    /// Year at the begin of which the list was issued.
    pub since: i32,
    /// Year at the begin of which the list ends.
    pub until: i32,
    pub number: u64,
    /// Speaks only of certificates with this distribution point.
    pub scope: Option<&'static str>,
}

impl List {
    pub fn of(revoked: &[u64]) -> Self {
        Self {
            revoked: revoked.to_vec(),
            since: 2020,
            until: 2400,
            number: 1,
            scope: None,
        }
    }

    pub fn since(mut self, year: i32) -> Self {
        self.since = year;
        self
    }

    pub fn until(mut self, year: i32) -> Self {
        self.until = year;
        self
    }
}

impl Pki {
    /// A list of this CA, as PEM.
    pub fn crl_pem(
        &self,
        List {
            revoked,
            since,
            until,
            number,
            scope,
        }: &List,
    ) -> String {
        self.ca.revoked_with(revoked, |params| {
            params.this_update = rcgen::date_time_ymd(*since, 1, 1);
            params.next_update = rcgen::date_time_ymd(*until, 1, 1);
            params.crl_number = SerialNumber::from(*number);
            params.issuing_distribution_point = scope.map(|uri| CrlIssuingDistributionPoint {
                distribution_point: CrlDistributionPoint {
                    uris: vec![uri.to_owned()],
                },
                scope: None,
            });
        })
    }

    pub fn crl(&self, name: &str, list: &List) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::write(&path, self.crl_pem(list)).unwrap();
        path
    }
}
