//! The sections `api`, `keymanager`, `oauth`, `limits` and `audit`.

use super::listener::{Listener, ListenerName};
use super::resolve::Resolver;
use super::values;
use consigner_api::{CredentialBackoff, FollowerRequests, Limits, ListenerRates, RateLimit};
use consigner_net::oauth::{KeySet, OAuth, OAuthError};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Each connection costs a task, buffers and a file descriptor; systems allow about a million
/// descriptors.
const CONNECTIONS_MAX: u64 = 1_000_000;

/// A shutdown must finish within 10 s, and part of that time is needed for requests in flight and
/// the leadership transfer.
const DRAIN_DELAY_MAX: Duration = Duration::from_secs(4);

/// Smaller audit files would hold only a few lines each.
const ROTATE_BYTES_MIN: u64 = 64 << 10;

/// See `api.*`.
#[derive(Debug, Clone, PartialEq)]
pub struct ApiConfig {
    /// The API port.
    pub listener: Listener,
    /// Where redirected clients go, `https://host:port`.
    pub advertise_url: Option<String>,
    /// Redirect or forward.
    pub follower_requests: FollowerRequests,
    /// Common names that may sign; `*` alone: every verified certificate.
    pub clients: Vec<String>,
    /// Common names that may administer and sign, until there is a policy.
    pub admins: Vec<String>,
    /// Most open connections.
    pub connections_max: usize,
    /// Time after which an idle connection is closed.
    pub idle_timeout: Duration,
    /// How long a stopping node keeps serving while `/ready` answers 503.
    pub drain_delay: Duration,
}

/// See `keymanager.*`.
#[derive(Debug, Clone, PartialEq)]
pub struct KeyManagerConfig {
    /// The key manager API's own listener. Without one, the API is served to administrators on the
    /// API port.
    pub listener: Option<Listener>,
    /// File with a bearer token that calls must also carry.
    pub token_file: Option<PathBuf>,
    /// The limit for one caller, if any.
    pub rate: Option<RateLimit>,
}

/// See `audit.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditConfig {
    /// Directory of the audit log.
    pub dir: PathBuf,
    /// Size at which a new file is started.
    pub rotate_bytes: u64,
    /// Files that are kept; 0: all.
    pub files_max: u64,
    /// One in this many attestations and similar duties is recorded; 0: none.
    pub attestation_sample: u64,
    /// Lines between signed checkpoints.
    pub checkpoint_lines: u64,
    /// Time between signed checkpoints.
    pub checkpoint_interval: Duration,
    /// Time between anchors in the replicated state.
    pub anchor_interval: Duration,
}

impl Resolver<'_> {
    pub(super) fn api(&mut self) -> ApiConfig {
        let api = ApiConfig {
            listener: self.api_listener(),
            advertise_url: self.optional("api.advertise-url", values::https_url),
            follower_requests: match self.word("api.follower-requests") {
                Some("redirect") => FollowerRequests::Redirect,
                Some("forward") => FollowerRequests::Forward,
                _ => FollowerRequests::Auto,
            },
            clients: self.list("api.clients", values::names).unwrap_or_default(),
            admins: self.list("api.admins", values::names).unwrap_or_default(),
            connections_max: self.number_up_to("api.connections-max", CONNECTIONS_MAX),
            idle_timeout: self.duration("api.idle-timeout"),
            drain_delay: self.duration("api.drain-delay"),
        };

        let message = format!("must be at most {DRAIN_DELAY_MAX:?}");
        self.require(
            api.drain_delay <= DRAIN_DELAY_MAX,
            "api.drain-delay",
            message,
        );

        api
    }

    pub(super) fn keymanager(&mut self, api: &Listener) -> Option<KeyManagerConfig> {
        const CERTIFICATE: &str = "keymanager.tls.client-certificate";
        let keymanager = KeyManagerConfig {
            listener: self.extra_listener(ListenerName::KeyManager, api),
            token_file: self.path("keymanager.token-file"),
            rate: self.rate("keymanager.rate"),
        };

        if self
            .settings
            .text(CERTIFICATE)
            .is_some_and(|word| word.eq_ignore_ascii_case("optional"))
        {
            let message = "may be optional only with keymanager.token-file or oauth.issuer: callers must \
                 authenticate";
            self.require(
                keymanager.token_file.is_some() || self.is_set("oauth.issuer"),
                CERTIFICATE,
                message,
            );
        }

        self.switch("keymanager.enabled").then_some(keymanager)
    }

    pub(super) fn oauth(&mut self) -> Option<OAuth> {
        let issuer = self.text("oauth.issuer");
        let audiences = self.list("oauth.audience", values::texts);
        let file = self.path("oauth.jwks-file");
        let url = self.optional("oauth.jwks-url", values::link);
        let ca = self.path("oauth.ca");
        let leeway = self.duration("oauth.leeway");
        let refresh = self.duration("oauth.refresh");

        if !self.is_set("oauth.issuer") {
            self.unused(
                |path| path.starts_with("oauth."),
                "oauth.issuer",
                "no token would be accepted",
            );
            return None;
        }

        if audiences.as_ref().is_some_and(Vec::is_empty) {
            self.complain(
                "oauth.audience",
                "missing; without an audience a token for another service would be accepted here \
                 too",
            );
            return None;
        }

        self.excludes(
            "oauth.jwks-url",
            "oauth.jwks-file",
            "the keys come from one place",
        );
        let keys = match (file, url) {
            (_, Some(url)) => KeySet::Url { url, ca },
            (Some(file), None) => {
                self.require(
                    ca.is_none(),
                    "oauth.ca",
                    "set without oauth.jwks-url: it is only used to fetch that URL",
                );
                KeySet::File(file)
            }
            (None, None) => {
                self.needs(
                    "oauth.jwks-url",
                    "oauth.issuer is set, which needs its keys here or in oauth.jwks-file",
                );
                return None;
            }
        };

        let oauth = OAuth {
            issuer: issuer?,
            audiences: audiences?,
            keys,
            leeway,
            refresh,
        };
        match oauth.check() {
            Ok(()) => {}
            Err(OAuthError::Setting { setting, reason }) => {
                self.complain(&format!("oauth.{setting}"), reason)
            }
            Err(error) => self.complain("oauth.issuer", error.to_string()),
        }
        Some(oauth)
    }

    pub(super) fn limits(&mut self) -> Limits {
        let back_off = CredentialBackoff {
            free: self.number("limits.failed-credentials.free"),
            first: self.duration("limits.failed-credentials.pause"),
            longest: self.duration("limits.failed-credentials.pause-max"),
        };

        let message = "must be at least limits.failed-credentials.pause";
        self.require(
            back_off.longest >= back_off.first,
            "limits.failed-credentials.pause-max",
            message,
        );

        Limits {
            sign_requests_max: self.number("api.sign-requests-max"),
            per_identity: self.rate("limits.identity"),
            per_listener: ListenerRates {
                api: self.rate("limits.api"),
                keymanager: self.rate("limits.keymanager"),
                admin: self.rate("limits.admin"),
                token_listener: self.rate("limits.token-door"),
            },
            failed_credentials: (back_off.free > 0).then_some(back_off),
            ..Limits::default()
        }
    }

    /// Reads a rate limit. Returns `None`, meaning unlimited, if `per-second` is 0.
    fn rate(&mut self, section: &str) -> Option<RateLimit> {
        let per_second = self.number(&format!("{section}.per-second"));
        let burst = self.number(&format!("{section}.burst"));
        (per_second > 0).then_some(RateLimit { per_second, burst })
    }

    pub(super) fn audit(&mut self, data_dir: &Path) -> Option<AuditConfig> {
        let audit = AuditConfig {
            dir: self
                .path("audit.dir")
                .unwrap_or_else(|| data_dir.join("audit")),
            rotate_bytes: self.value("audit.rotate-size", values::bytes),
            files_max: self.number("audit.files-max"),
            attestation_sample: self.number("audit.attestation-sample"),
            checkpoint_lines: self.number("audit.checkpoint-lines"),
            checkpoint_interval: self.duration("audit.checkpoint-interval"),
            anchor_interval: self.duration("audit.anchor-interval"),
        };

        let message = format!("must be at least {} KiB", ROTATE_BYTES_MIN >> 10);
        self.require(
            audit.rotate_bytes >= ROTATE_BYTES_MIN,
            "audit.rotate-size",
            message,
        );
        let message = "must be 0 (all are kept) or at least 2: the previous file is always kept";
        self.require(audit.files_max != 1, "audit.files-max", message);

        self.switch("audit.enabled").then_some(audit)
    }
}

#[cfg(test)]
mod tests;
