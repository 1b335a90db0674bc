//! Turns probe results into check results.

use super::ProbeResult;
use crate::doctor::report::CheckResult;

const NOT_OURS: &str = "check whether another program listens at this address, or a proxy is in front of the \
     listener";
const USE_TLS: &str = "enable TLS on every listener except metrics";

/// Whether a caller without a certificate gets in.
pub fn check_mutual_tls(listener: &str, probe: &ProbeResult) -> CheckResult {
    match probe.certificate {
        _ if probe.accepts_anonymous => CheckResult::fail(
            format!("{listener}: a handshake without a certificate succeeds"),
            "the listener does not behave as expected: require a certificate from every caller",
        ),
        Some(_) => CheckResult::pass(format!(
            "{listener}: a handshake without a certificate is refused"
        )),
        None if probe.tls13 => CheckResult::skip(format!(
            "{listener} speaks TLS 1.3 only, whose handshake does not reveal whether a client \
             certificate is required"
        )),
        None => CheckResult::fail(format!("{listener} speaks no TLS"), USE_TLS),
    }
}

/// Which versions and suites are accepted.
pub fn check_tls_versions(listener: &str, probe: &ProbeResult) -> CheckResult {
    match (probe.certificate.is_some(), probe.tls13) {
        _ if !probe.weak.is_empty() => CheckResult::fail(
            format!("{listener} accepts {}", probe.weak.join(", ")),
            NOT_OURS,
        ),
        (true, true) => CheckResult::pass(format!(
            "{listener}: TLS 1.2 and 1.3; 1.0, 1.1 and weak suites are refused"
        )),
        (false, true) => CheckResult::pass(format!("{listener}: TLS 1.3 only")),
        (true, false) => CheckResult::warn(
            format!("{listener} does not speak TLS 1.3"),
            "enable TLS 1.3 in the proxy in front of the listener",
        ),
        (false, false) => CheckResult::fail(format!("{listener} speaks no TLS"), USE_TLS),
    }
}

/// Whether plain HTTP is answered.
pub fn check_plain_http(listener: &str, probe: &ProbeResult) -> CheckResult {
    match &probe.plain_http {
        None => CheckResult::pass(format!("{listener} does not answer plain HTTP")),
        // Some proxies answer this way before they close.
        Some(line) if line.contains(" 400") => {
            CheckResult::pass(format!("{listener} answers plain HTTP with {line} only"))
        }
        Some(line) => CheckResult::fail(format!("{listener} answers plain HTTP: {line}"), NOT_OURS),
    }
}
