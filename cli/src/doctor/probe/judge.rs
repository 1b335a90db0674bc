//! Judges what a probe saw.

use super::ProbeResult;
use crate::doctor::report::Verdict;

const NOT_OURS: &str = "something other than this program answers there, or stands in front of it";
const USE_TLS: &str = "TLS on every listener but metrics";

/// Whether a caller without a certificate gets in.
pub fn mutual_tls(listener: &str, probe: &ProbeResult) -> Verdict {
    match probe.certificate {
        _ if probe.accepts_anonymous => Verdict::fail(
            format!("{listener}: a handshake without a certificate succeeds"),
            "this is not the listener it should be: ask every caller for a certificate",
        ),
        Some(_) => Verdict::pass(format!(
            "{listener}: a handshake without a certificate is refused"
        )),
        None if probe.tls13 => Verdict::skip(format!(
            "{listener} speaks TLS 1.3 only, whose handshake does not show this"
        )),
        None => Verdict::fail(format!("{listener} speaks no TLS"), USE_TLS),
    }
}

/// Which versions and suites are accepted.
pub fn versions(listener: &str, probe: &ProbeResult) -> Verdict {
    match (probe.certificate.is_some(), probe.tls13) {
        _ if !probe.weak.is_empty() => Verdict::fail(
            format!("{listener} accepts {}", probe.weak.join(", ")),
            NOT_OURS,
        ),
        (true, true) => Verdict::pass(format!(
            "{listener}: TLS 1.2 and 1.3; 1.0, 1.1 and weak suites are refused"
        )),
        (false, true) => Verdict::pass(format!("{listener}: TLS 1.3 only")),
        (true, false) => Verdict::warn(
            format!("{listener} does not speak TLS 1.3"),
            "enable it in the proxy in front",
        ),
        (false, false) => Verdict::fail(format!("{listener} speaks no TLS"), USE_TLS),
    }
}

/// Whether plain HTTP is answered.
pub fn plain_http(listener: &str, probe: &ProbeResult) -> Verdict {
    match &probe.plain_http {
        None => Verdict::pass(format!("{listener} does not answer plain HTTP")),
        // Some proxies answer this way before they close.
        Some(line) if line.contains(" 400") => {
            Verdict::pass(format!("{listener} answers plain HTTP with {line} only"))
        }
        Some(line) => Verdict::fail(format!("{listener} answers plain HTTP: {line}"), NOT_OURS),
    }
}
