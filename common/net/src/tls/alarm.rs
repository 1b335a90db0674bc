//! Warns before certificates and revocation lists expire: always as a metric, once a day in the
//! log.

use std::collections::HashMap;

use super::expiry::{Expiry, ExpiryKind};

const DAY: i64 = 86_400;

/// Daily log lines start this many days ahead: time enough to plan a renewal.
const NOTICE_DAYS: i64 = 30;

/// With this few days left, automatic renewal has probably failed.
const WARNING_DAYS: i64 = 7;

/// With this little time left, clients will be refused tomorrow.
const ALARM_DAYS: i64 = 1;

/// Revocation lists are valid for only a day or a week, so warn only when fewer than this many
/// seconds are left.
const CRL_WARNING_S: i64 = 3600;

/// How close an expiry is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Month,
    Week,
    Day,
    Hour,
    Expired,
}

/// Remembers when each expiry was logged, and how urgently.
#[derive(Default)]
pub(super) struct ExpiryAlarm {
    logged: HashMap<Expiry, (i64, Urgency)>,
}

impl ExpiryAlarm {
    /// Sets the gauges, and writes the lines that are due.
    #[expect(
        clippy::cast_precision_loss,
        reason = "seconds since 1970 are far below 2^52"
    )]
    pub(super) fn check(&mut self, door: &str, expiries: &[Expiry], now: i64) {
        for kind in ExpiryKind::ALL {
            if let Some(earliest) = expiries
                .iter()
                .filter(|expiry| expiry.what == kind)
                .map(|expiry| expiry.unix)
                .min()
            {
                let labels = [("door", door.to_owned()), ("what", kind.label().to_owned())];
                metrics::gauge!("consigner_tls_certificate_expiry_seconds", &labels)
                    .set(earliest as f64);
            }
        }

        for (expiry, urgency) in self.take_due(expiries, now) {
            log_expiry(door, expiry, urgency, (expiry.unix - now) / DAY);
        }
    }

    /// The expiries to log now: each once a day, and at once when it becomes more urgent.
    fn take_due<'e>(&mut self, expiries: &'e [Expiry], now: i64) -> Vec<(&'e Expiry, Urgency)> {
        self.logged.retain(|expiry, _| expiries.contains(expiry));

        let mut due = Vec::new();
        for expiry in expiries {
            let Some(urgency) = urgency(expiry.what, expiry.unix - now) else {
                continue;
            };
            let is_logged = self
                .logged
                .get(expiry)
                .is_some_and(|(logged_at, logged_urgency)| {
                    now - logged_at < DAY && *logged_urgency >= urgency
                });
            if !is_logged {
                self.logged.insert(expiry.clone(), (now, urgency));
                due.push((expiry, urgency));
            }
        }

        due
    }
}

fn urgency(kind: ExpiryKind, remaining_secs: i64) -> Option<Urgency> {
    match remaining_secs {
        i64::MIN..0 => Some(Urgency::Expired),
        remaining_secs if kind == ExpiryKind::Crl => {
            (remaining_secs < CRL_WARNING_S).then_some(Urgency::Hour)
        }
        remaining_secs if remaining_secs <= ALARM_DAYS * DAY => Some(Urgency::Day),
        remaining_secs if remaining_secs <= WARNING_DAYS * DAY => Some(Urgency::Week),
        remaining_secs if remaining_secs <= NOTICE_DAYS * DAY => Some(Urgency::Month),
        _far => None,
    }
}

fn log_expiry(door: &str, expiry: &Expiry, urgency: Urgency, days: i64) {
    let what = expiry.what.label();
    let subject = &expiry.subject;
    match urgency {
        Urgency::Expired => {
            tracing::error!(door = %door, what, subject, "a certificate or revocation list has expired: renew it now")
        }
        Urgency::Hour => {
            tracing::warn!(door = %door, what, subject, "a revocation list expires within an hour: fetch the next one")
        }
        Urgency::Day => {
            tracing::error!(door = %door, what, subject, days, "a certificate expires within a day: renew it now")
        }
        Urgency::Week => {
            tracing::warn!(door = %door, what, subject, days, "a certificate expires within a week: renew it")
        }
        Urgency::Month => {
            tracing::warn!(door = %door, what, subject, days, "a certificate expires within 30 days")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn end(days: i64) -> Expiry {
        Expiry {
            what: ExpiryKind::Ca,
            subject: format!("CN=in {days} days"),
            unix: NOW + days * DAY,
        }
    }

    #[test]
    fn every_expiry_is_logged_once_per_day_and_when_it_comes_nearer() {
        let far = end(31);
        let near = end(8);
        let ends = [far.clone(), near.clone()];
        let mut alarm = ExpiryAlarm::default();
        let mut at = |seconds: i64| {
            alarm
                .take_due(&ends, NOW + seconds)
                .into_iter()
                .map(|(end, near)| (end.clone(), near))
                .collect::<Vec<_>>()
        };

        assert_eq!(at(0), [(near.clone(), Urgency::Month)]);
        assert_eq!(at(1), []);
        assert_eq!(at(DAY - 1), []);
        assert_eq!(
            at(DAY),
            [(far.clone(), Urgency::Month), (near.clone(), Urgency::Week)]
        );
        assert_eq!(at(2 * DAY - 1), []);
        assert_eq!(at(7 * DAY)[1], (near.clone(), Urgency::Day));
        assert_eq!(at(8 * DAY)[1], (near.clone(), Urgency::Day));
        assert_eq!(at(8 * DAY + 1), [(near, Urgency::Expired)]);
    }

    #[test]
    fn a_revocation_list_is_logged_only_when_it_is_late() {
        let daily = [Expiry {
            what: ExpiryKind::Crl,
            ..end(1)
        }];
        let mut alarm = ExpiryAlarm::default();
        let mut at = |seconds: i64| {
            alarm
                .take_due(&daily, NOW + seconds)
                .first()
                .map(|(_, near)| *near)
        };
        assert_eq!([at(0), at(DAY - CRL_WARNING_S)], [None, None]);
        assert_eq!(
            [at(DAY - 60), at(DAY + 1)],
            [Some(Urgency::Hour), Some(Urgency::Expired)]
        );
    }

    #[test]
    fn a_renewed_certificate_is_forgotten() {
        let mut alarm = ExpiryAlarm::default();
        assert_eq!(alarm.take_due(&[end(3)], NOW).len(), 1);
        assert_eq!(alarm.take_due(&[end(300)], NOW).len(), 0);
        assert_eq!(alarm.logged.len(), 0);
    }
}
