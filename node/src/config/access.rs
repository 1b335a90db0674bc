//! The sections `api`, `keymanager`, `oauth`, `limits` and `audit`.

use super::keys::table::Rate;
use super::keys::{Rows as _, TABLE};
use super::listener::Listener;
use super::resolve::Resolver;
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
    /// Common name of the client whose blocks and votes go first.
    pub preferred_client: Option<String>,
    /// The maximum number of open connections.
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
        let section = &TABLE.api;
        let api = ApiConfig {
            listener: self.api_listener(),
            advertise_url: self.get(&section.advertise_url),
            follower_requests: self.get_or_default(&section.follower_requests),
            clients: self.get(&section.clients).unwrap_or_default(),
            admins: self.get_or_default(&section.admins),
            preferred_client: self.get(&section.preferred_client),
            connections_max: self.value_at_most(&section.connections_max, CONNECTIONS_MAX),
            idle_timeout: self.get_or_default(&section.idle_timeout),
            drain_delay: self.get_or_default(&section.drain_delay),
        };

        let message = format!("must be at most {DRAIN_DELAY_MAX:?}");
        self.require(
            api.drain_delay <= DRAIN_DELAY_MAX,
            &section.drain_delay,
            message,
        );

        api
    }

    pub(super) fn keymanager(&mut self, api: &Listener) -> Option<KeyManagerConfig> {
        let section = &TABLE.keymanager;
        let keymanager = KeyManagerConfig {
            listener: self.keymanager_listener(api),
            token_file: self.get(&section.token_file),
            rate: self.rate_limit(&section.rate),
        };

        let is_certificate_optional = self
            .settings
            .text(section.tls.client_certificate.path)
            .is_some_and(|word| word.eq_ignore_ascii_case("optional"));
        if is_certificate_optional {
            let message = "may be optional only with keymanager.token-file or oauth.issuer, because \
                 callers without a certificate must authenticate with a token";
            self.require(
                keymanager.token_file.is_some() || self.is_set(&TABLE.oauth.issuer),
                &section.tls.client_certificate,
                message,
            );
        }

        self.get_or_default(&section.enabled).then_some(keymanager)
    }

    pub(super) fn oauth(&mut self) -> Option<OAuth> {
        let section = &TABLE.oauth;
        let issuer = self.get(&section.issuer);
        let audiences = self.get(&section.audience);
        let jwks_file = self.get(&section.jwks_file);
        let jwks_url = self.get(&section.jwks_url);
        let ca = self.get(&section.ca);
        let leeway = self.get_or_default(&section.leeway);
        let refresh = self.get_or_default(&section.refresh);

        if !self.is_set(&section.issuer) {
            self.report_ineffective(
                &section.keys(),
                &section.issuer,
                "no token would be accepted",
            );
            return None;
        }

        if audiences.as_ref().is_some_and(Vec::is_empty) {
            self.report_problem(
                section.audience.path,
                "missing; without an audience, a token for another service would be accepted \
                 here too",
            );
            return None;
        }

        self.forbid_together(
            &section.jwks_url,
            &section.jwks_file,
            "choose one source for the issuer's keys",
        );
        let keys = match (jwks_file, jwks_url) {
            (_, Some(jwks_url)) => KeySet::Url { url: jwks_url, ca },
            (Some(jwks_file), None) => {
                self.require(
                    ca.is_none(),
                    &section.ca,
                    "set without oauth.jwks-url: it is only used to fetch that URL",
                );
                KeySet::File(jwks_file)
            }
            (None, None) => {
                self.require_set(
                    &section.jwks_url,
                    "oauth.issuer is set, so give the issuer's public keys here or in \
                     oauth.jwks-file",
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
                self.report_problem(&format!("oauth.{setting}"), reason)
            }
            Err(error) => self.report_problem(section.issuer.path, error.to_string()),
        }
        Some(oauth)
    }

    pub(super) fn limits(&mut self) -> Limits {
        let section = &TABLE.limits;
        let back_off = CredentialBackoff {
            free: self.get_or_default(&section.failed_credentials.free),
            first: self.get_or_default(&section.failed_credentials.pause),
            longest: self.get_or_default(&section.failed_credentials.pause_max),
        };

        let message = "must be at least limits.failed-credentials.pause";
        self.require(
            back_off.longest >= back_off.first,
            &section.failed_credentials.pause_max,
            message,
        );

        Limits {
            sign_requests_max: self.get_or_default(&TABLE.api.sign_requests_max),
            per_identity: self.rate_limit(&section.identity),
            per_listener: ListenerRates {
                api: self.rate_limit(&section.api),
                keymanager: self.rate_limit(&section.keymanager),
                admin: self.rate_limit(&section.admin),
                token_listener: self.rate_limit(&section.token_door),
            },
            failed_credentials: (back_off.free > 0).then_some(back_off),
            ..Limits::default()
        }
    }

    /// Reads a rate limit. Returns `None`, meaning unlimited, if `per-second` is 0.
    fn rate_limit(&mut self, section: &Rate) -> Option<RateLimit> {
        let per_second = self.get_or_default(&section.per_second);
        let burst = self.get_or_default(&section.burst);
        (per_second > 0).then_some(RateLimit { per_second, burst })
    }

    pub(super) fn audit(&mut self, data_dir: &Path) -> Option<AuditConfig> {
        let section = &TABLE.audit;
        let audit = AuditConfig {
            dir: self
                .get(&section.dir)
                .unwrap_or_else(|| data_dir.join("audit")),
            rotate_bytes: self.get_or_default(&section.rotate_size),
            files_max: self.get_or_default(&section.files_max),
            attestation_sample: self.get_or_default(&section.attestation_sample),
            checkpoint_lines: self.get_or_default(&section.checkpoint_lines),
            checkpoint_interval: self.get_or_default(&section.checkpoint_interval),
            anchor_interval: self.get_or_default(&section.anchor_interval),
        };

        let message = format!("must be at least {} KiB", ROTATE_BYTES_MIN >> 10);
        self.require(
            audit.rotate_bytes >= ROTATE_BYTES_MIN,
            &section.rotate_size,
            message,
        );
        let message = "must be 0 (all are kept) or at least 2: the previous file is always kept";
        self.require(audit.files_max != 1, &section.files_max, message);

        self.get_or_default(&section.enabled).then_some(audit)
    }
}

#[cfg(test)]
mod tests;
