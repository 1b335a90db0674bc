//! Listeners: address, allowlists and TLS. The API, peers, key manager, admin and token listeners
//! share one type.

use super::keys::table::{Access, OperatorTls, Tls, TlsRules};
use super::keys::{Key, Rows as _, Setting, TABLE};
use super::resolve::Resolver;
use consigner_net::tls::{
    CipherSuites, ClientAuth, ClientTrust, ListenerTls, OutgoingTls, ServerIdentity, TlsVersion,
    TlsVersions,
};
use consigner_net::{Balancers, IpAllowlist};
use consigner_net::{ClientTls, HostAllowlist, ServerTls};
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The listeners that a node can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenerName {
    /// The API port, for validator clients and operators.
    Api,
    /// For the key manager API alone.
    KeyManager,
    /// For administrators alone.
    Admin,
    /// For validator clients with a token instead of a certificate.
    Token,
    /// For the other nodes.
    Peer,
    /// For Prometheus; it has no TLS.
    Metrics,
}

impl ListenerName {
    /// Its section of the configuration, which is also its name in logs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::KeyManager => "keymanager",
            Self::Admin => "admin",
            Self::Token => "token-door",
            Self::Peer => "peer",
            Self::Metrics => "metrics",
        }
    }
}

impl fmt::Display for ListenerName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}

/// A listener with TLS.
#[derive(Debug, Clone, PartialEq)]
pub struct Listener {
    pub section: ListenerName,
    /// Where to listen.
    pub listen: SocketAddr,
    /// Host headers that are served; the peer listener does not check them.
    pub host_allowlist: HostAllowlist,
    /// Addresses that may connect.
    pub ip_allowlist: IpAllowlist,
    /// Load balancers in front of it.
    pub balancers: Option<Balancers>,
    /// Its certificate, and the clients that it trusts.
    pub tls: ListenerTls,
}

/// See `peer.*`.
#[derive(Debug, Clone, PartialEq)]
pub struct PeerConfig {
    /// For connections from the other nodes.
    pub listener: Listener,
    /// Where the other nodes connect, `host:port`.
    pub advertise: String,
    /// The same TLS settings, for connections to the other nodes.
    pub outgoing: OutgoingTls,
}

/// See `metrics.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsConfig {
    /// Where to listen, plain HTTP.
    pub listen: SocketAddr,
    /// Host headers that are served.
    pub host_allowlist: HostAllowlist,
    /// Addresses that may connect.
    pub ip_allowlist: IpAllowlist,
}

impl Listener {
    /// Every TLS file, with the last part of the setting that names it, such as `cert`. The file
    /// with the certificate comes first.
    #[must_use]
    pub fn tls_files(&self) -> Vec<(&'static str, &Path)> {
        let tls = &self.tls;
        let mut files = match &tls.identity {
            ServerIdentity::Pem { cert, key } => vec![("cert", cert.as_path()), ("key", key)],
            ServerIdentity::Pkcs12 {
                file,
                password_file,
            } => {
                vec![
                    ("pkcs12", file.as_path()),
                    ("pkcs12-password-file", password_file),
                ]
            }
        };

        let ca_setting = if self.section == ListenerName::Peer {
            "ca"
        } else {
            "client-ca"
        };
        let trusted = [
            (ca_setting, tls.trust.ca()),
            ("known-clients", tls.trust.known_clients()),
            ("admin-ca", tls.admin_ca.as_ref()),
        ];

        files.extend(
            trusted
                .into_iter()
                .filter_map(|(setting, file)| Some((setting, file?.as_path()))),
        );
        files.extend(tls.crls.iter().map(|file| ("crl", file.as_path())));

        files
    }
}

impl Resolver<'_> {
    pub(super) fn api_listener(&mut self) -> Listener {
        let section = &TABLE.api.tls;
        if !identity_settings(section)
            .iter()
            .any(|file| self.is_set(file))
        {
            for file in [&section.cert, &section.key] {
                self.require_set(
                    file,
                    "a path, or api.tls.pkcs12 with api.tls.pkcs12-password-file",
                );
            }
        }

        if !self.is_set(&section.known_clients) {
            self.require_set(&section.client_ca, "a path, or api.tls.known-clients");
        }

        let empty_paths = ServerTls {
            cert: PathBuf::new(),
            key: PathBuf::new(),
            client_ca: PathBuf::new(),
        };
        let tls = self.override_tls(section, empty_paths.into());
        self.listener(ListenerName::Api, &TABLE.api.listen, &TABLE.api.access, tls)
    }

    pub(super) fn keymanager_listener(&mut self, api: &Listener) -> Option<Listener> {
        let section = &TABLE.keymanager;
        let base = self.operator_tls(&section.tls, &section.listen, api);
        self.extra_listener(
            ListenerName::KeyManager,
            &section.listen,
            &section.access,
            &section.tls.inherited,
            base,
        )
    }

    pub(super) fn admin_listener(&mut self, api: &Listener) -> Option<Listener> {
        let section = &TABLE.admin;
        let base = self.operator_tls(&section.tls, &section.listen, api);
        self.extra_listener(
            ListenerName::Admin,
            &section.listen,
            &section.access,
            &section.tls.inherited,
            base,
        )
    }

    pub(super) fn token_listener(&mut self, api: &Listener) -> Option<Listener> {
        let section = &TABLE.token_door;
        // There is no `client-certificate` setting, because this listener exists for callers
        // without a certificate.
        let base = ListenerTls {
            client_auth: ClientAuth::Optional,
            ..api.tls.clone()
        };
        self.extra_listener(
            ListenerName::Token,
            &section.listen,
            &section.access,
            &section.tls,
            base,
        )
    }

    /// The TLS of the API port, with the section's own `client-certificate`.
    fn operator_tls(&mut self, section: &OperatorTls, listen: &Key, api: &Listener) -> ListenerTls {
        let client_auth = self.get_or_default(&section.client_certificate);
        if client_auth == ClientAuth::Optional {
            let message = format!("may be optional only with {listen}, never on the API port");
            self.require(self.is_set(listen), &section.client_certificate, message);
        }

        ListenerTls {
            client_auth,
            ..api.tls.clone()
        }
    }

    /// An additional listener, if it has an address. It inherits from `base` whatever its `tls`
    /// section leaves out.
    fn extra_listener(
        &mut self,
        section: ListenerName,
        listen: &Setting<SocketAddr>,
        access: &Access,
        tls_section: &Tls,
        base: ListenerTls,
    ) -> Option<Listener> {
        let tls = self.override_tls(tls_section, base);
        let listener = self.listener(section, listen, access, tls);
        if self.is_set(listen) {
            return Some(listener);
        }

        // Report these settings if the listener is not configured. They would have no effect, and
        // an operator who set them would wrongly rely on them.
        let keys = [access.keys(), tls_section.keys()].concat();
        self.report_ineffective(&keys, listen, "it has no effect without that listener");

        None
    }

    pub(super) fn peer(&mut self) -> PeerConfig {
        let section = &TABLE.peer;
        let files = ClientTls {
            cert: self.get(&section.tls.cert).unwrap_or_default(),
            key: self.get(&section.tls.key).unwrap_or_default(),
            ca: self.get(&section.tls.ca).unwrap_or_default(),
        };
        let ClientTls { cert, key, ca } = files.clone();
        let tls = self.override_tls_rules(
            &section.tls.rules,
            &section.tls.min_version,
            ServerTls {
                cert,
                key,
                client_ca: ca,
            }
            .into(),
        );

        let ListenerTls {
            crls,
            stale_crl,
            versions,
            suites,
            ..
        } = tls.clone();
        let listener = Listener {
            section: ListenerName::Peer,
            listen: self.listen_address(&section.listen),
            host_allowlist: HostAllowlist::default(),
            ip_allowlist: self.get_or_default(&section.ip_allowlist),
            balancers: None,
            tls,
        };
        if listener.listen.ip().is_unspecified() {
            self.require_set(
                &section.advertise,
                "peer.listen is a wildcard address, which other nodes cannot connect to",
            );
        }

        let advertise = self
            .get(&section.advertise)
            .unwrap_or(listener.listen.to_string());

        PeerConfig {
            listener,
            advertise,
            outgoing: OutgoingTls {
                files,
                crls,
                stale_crl,
                versions,
                suites,
            },
        }
    }

    pub(super) fn metrics(&mut self) -> Option<MetricsConfig> {
        let section = &TABLE.metrics;
        let metrics = MetricsConfig {
            listen: self.listen_address(&section.listen),
            host_allowlist: self
                .get(&section.allowlists.host_allowlist)
                .unwrap_or_default(),
            ip_allowlist: self.get_or_default(&section.allowlists.ip_allowlist),
        };
        self.get_or_default(&section.enabled).then_some(metrics)
    }

    fn listener(
        &mut self,
        section: ListenerName,
        listen: &Setting<SocketAddr>,
        access: &Access,
        tls: ListenerTls,
    ) -> Listener {
        Listener {
            section,
            listen: self.listen_address(listen),
            host_allowlist: self
                .get(&access.allowlists.host_allowlist)
                .unwrap_or_default(),
            ip_allowlist: self.get_or_default(&access.allowlists.ip_allowlist),
            balancers: self.get_or_default(&access.balancers),
            tls,
        }
    }

    /// Overrides `tls` with the section's settings. The server identity and the client trust are
    /// each replaced as a whole, never mixed with inherited files.
    fn override_tls(&mut self, section: &Tls, mut tls: ListenerTls) -> ListenerTls {
        tls.identity = self.server_identity(section).unwrap_or(tls.identity);
        tls.trust = match (
            self.get(&section.client_ca),
            self.get(&section.known_clients),
        ) {
            (Some(ca), Some(known_clients)) => ClientTrust::Both { ca, known_clients },
            (Some(ca), None) => ClientTrust::Ca(ca),
            (None, Some(known_clients)) => ClientTrust::KnownClients(known_clients),
            (None, None) => tls.trust,
        };
        tls.admin_ca = self.get(&section.admin_ca).or(tls.admin_ca);

        let tls = self.override_tls_rules(&section.rules, &section.min_version, tls);

        // Problems with inherited values were already reported for the API.
        if self.is_set(&section.rules.crl) || self.is_set(&section.known_clients) {
            let message = "revocation lists need a CA (client-ca): to revoke a known client, remove it \
                 from the known-clients file instead";
            self.require(
                tls.crls.is_empty() || tls.trust.ca().is_some() || tls.admin_ca.is_some(),
                &section.rules.crl,
                message,
            );
        }

        tls
    }

    fn server_identity(&mut self, section: &Tls) -> Option<ServerIdentity> {
        let files = identity_settings(section);
        let [cert, key, pkcs12, password] = files.map(|file| -> &Key { file });

        match files.map(|file| self.get(file)) {
            [None, None, None, None] => {}
            [Some(cert), Some(key), None, None] => return Some(ServerIdentity::Pem { cert, key }),
            [None, None, Some(file), Some(password_file)] => {
                return Some(ServerIdentity::Pkcs12 {
                    file,
                    password_file,
                });
            }
            [None, None, Some(_), None] => {
                self.require_set(
                    password,
                    &format!("{pkcs12} is set and needs a file with its password here"),
                );
            }
            [None, None, None, Some(_)] => self.require_set(pkcs12, &format!("{password} is set")),
            [cert_file, _, None, None] => {
                let missing = if cert_file.is_none() { cert } else { key };
                self.require_set(missing, &format!("{cert} and {key} must be set together"));
            }
            _ => self.report_problem(
                pkcs12.path,
                format!(
                    "cannot be set together with {cert} and key: a listener has one certificate"
                ),
            ),
        }

        None
    }

    /// Overrides revocation lists, versions and suites with what the section sets.
    fn override_tls_rules(
        &mut self,
        section: &TlsRules,
        min_version: &Setting<TlsVersion>,
        mut tls: ListenerTls,
    ) -> ListenerTls {
        tls.crls = self.get(&section.crl).unwrap_or(tls.crls);
        tls.stale_crl = self.get(&section.stale_crl).unwrap_or(tls.stale_crl);
        if let Some(min) = self.get(min_version) {
            tls.versions = TlsVersions { min };
        }
        tls.suites = self.get(&section.cipher_suites).unwrap_or(tls.suites);

        let is_overridden = self.is_set(min_version) || self.is_set(&section.cipher_suites);
        if is_overridden
            && tls.suites != CipherSuites::default()
            && let Some(message) = suite_mismatch(tls.versions.min, &tls.suites)
        {
            self.report_problem(section.cipher_suites.path, message);
        }

        tls
    }

    /// Reports listeners that share an address, because the second one would fail to bind.
    pub(super) fn check_addresses(&mut self, addresses: &[(ListenerName, SocketAddr)]) {
        for (index, (section, listen)) in addresses.iter().enumerate() {
            if let Some((other, _)) = addresses[..index]
                .iter()
                .find(|(_, other)| addresses_overlap(*listen, *other))
            {
                let message = format!(
                    "{listen} is taken by {other}.listen: every listener needs an address of its own"
                );
                self.report_problem(&format!("{section}.listen"), message);
            }
        }
    }
}

/// The settings that name a listener's certificate and its key.
fn identity_settings(section: &Tls) -> [&Setting<PathBuf>; 4] {
    [
        &section.cert,
        &section.key,
        &section.pkcs12,
        &section.pkcs12_password_file,
    ]
}

/// Why the chosen suites do not fit the versions.
fn suite_mismatch(min: TlsVersion, suites: &CipherSuites) -> Option<String> {
    // Only the names of TLS 1.2 suites include the key exchange.
    let (tls12, tls13): (Vec<_>, Vec<_>) = suites
        .names()
        .into_iter()
        .partition(|name| name.contains("_WITH_"));

    match (min, tls12.first()) {
        _ if tls13.is_empty() => {
            Some("no suite of TLS 1.3 is listed, e.g. TLS_AES_256_GCM_SHA384".to_owned())
        }
        (TlsVersion::Tls12, None) => Some(
            "TLS 1.2 is allowed by min-version, but no TLS 1.2 cipher suite is listed".to_owned(),
        ),
        (TlsVersion::Tls13, Some(name)) => Some(format!(
            "{name} is a suite of TLS 1.2, which min-version does not allow"
        )),
        (TlsVersion::Tls12, Some(_)) | (TlsVersion::Tls13, None) => None,
    }
}

/// Whether a second listener would find the port taken. Port 0 picks a free one.
fn addresses_overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let same_address = one.ip().to_canonical() == other.ip().to_canonical()
        || one.ip().is_unspecified()
        || other.ip().is_unspecified();
    one.port() == other.port() && one.port() != 0 && same_address
}

#[cfg(test)]
mod tests;
