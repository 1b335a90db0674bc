//! Parses a database URL. It cannot turn off TLS or the check of the CA.

use std::str::FromStr as _;

use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host};

use super::ConnectFault;
use super::verifier::Verify;
use crate::database::ServerProof;

/// libpq parameters that the driver rejects or mishandles. Dropping them changes neither the server
/// that is reached nor the security of the connection.
const IGNORED: [&str; 6] = [
    "client_encoding",
    "fallback_application_name",
    "keepalives_count",
    "sslcompression",
    "sslnegotiation",
    "sslsni",
];

pub(super) fn config(url: &str, server: &ServerProof) -> Result<(Config, Verify), ConnectFault> {
    let refuse = |reason: &str| Err(ConnectFault::Url(reason.to_owned()));
    if !(url.starts_with("postgres://") || url.starts_with("postgresql://")) {
        return refuse(
            "it must be postgres://USER@HOST:PORT/DATABASE (to convert a JDBC URL, remove the \
             \"jdbc:\" prefix and add the user)",
        );
    }

    let (url, sslmode) = for_driver(url);
    let mode = match sslmode {
        Some("require" | "verify-ca" | "verify-full") if *server == ServerProof::None => {
            return refuse(
                "its sslmode or ssl=true needs TLS; give a CA, or remove that parameter",
            );
        }
        Some("verify-ca") => Verify::Ca,
        None | Some("verify-full" | "require") => Verify::Full,
        Some(_) if *server == ServerProof::None => Verify::Full,
        Some(_) => return refuse("its sslmode is weaker than verify-ca; remove that parameter"),
    };

    // The parser's own error could repeat a part of the URL, in which somebody may have put a
    // password.
    let Ok(mut config) = Config::from_str(&url) else {
        return refuse(
            "it cannot be parsed as postgres://USER@HOST:PORT/DATABASE. Certificates and \
             passwords have settings of their own and cannot be given as parameters after the \
             \"?\"",
        );
    };

    // Released versions take seconds here, and the driver has changed to milliseconds.
    if let Some(&limit) = config.get_tcp_user_timeout() {
        config.tcp_user_timeout(limit.saturating_mul(1_000));
    }

    if config.get_password().is_some() {
        return refuse(
            "it contains a password, which every user of this machine can read in the process \
             list. Change the password, and put the new one into a file",
        );
    }
    if config.get_user().is_none() || config.get_dbname().is_none() || config.get_hosts().is_empty()
    {
        return refuse("it must include user, host and database");
    }

    let hosts = config.get_hosts().len();
    let ports = config.get_ports().len();
    let addresses = config.get_hostaddrs().len();
    if (ports > 1 && ports != hosts) || (addresses > 0 && addresses != hosts) {
        return refuse(
            "it must list as many ports and hostaddr values as hosts: HOST:PORT,HOST:PORT",
        );
    }

    let is_local = config
        .get_hosts()
        .iter()
        .any(|host| matches!(host, Host::Unix(_)));
    if is_local && *server != ServerProof::None {
        return refuse("TLS cannot be used over a local socket; specify a host");
    }

    if config.get_channel_binding() == ChannelBinding::Require && *server == ServerProof::None {
        return refuse(
            "its channel_binding=require needs TLS; give a CA, or remove that parameter",
        );
    }

    Ok((config, mode))
}

/// Translates libpq's parameters for the driver, and splits off `sslmode`, whose strict values it
/// does not know.
fn for_driver(url: &str) -> (String, Option<&str>) {
    let Some((base, query)) = url.split_once('?') else {
        return (url.to_owned(), None);
    };

    let mut sslmode = None;
    let mut kept = Vec::new();
    for pair in query.split('&') {
        match pair.split_once('=').unwrap_or_default() {
            ("sslmode", mode) => sslmode = Some(mode),
            ("ssl", "true") => sslmode = sslmode.or(Some("require")),
            ("target_session_attrs", "primary") => kept.push("target_session_attrs=read-write"),
            ("target_session_attrs", "standby") => kept.push("target_session_attrs=read-only"),
            ("target_session_attrs", "prefer-standby")
            | ("gssencmode", "disable" | "prefer")
            | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2") => {}
            (name, _) if IGNORED.contains(&name) => {}
            _ => kept.push(pair),
        }
    }

    (format!("{base}?{}", kept.join("&")), sslmode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_demands_tls_is_not_used_without_it() {
        for (query, is_refused) in [
            ("sslmode=require", true),
            ("sslmode=verify-ca", true),
            ("sslmode=verify-full", true),
            ("ssl=true", true),
            ("channel_binding=require", true),
            ("sslmode=prefer", false),
            ("sslmode=disable", false),
        ] {
            let url = format!("postgres://signer@db/web3signer?{query}");
            let result = config(&url, &ServerProof::None);
            assert_eq!(result.is_err(), is_refused, "{query}");
        }
    }

    #[test]
    fn tcp_user_timeout_is_in_seconds() {
        let url = "postgres://signer@db/web3signer?tcp_user_timeout=30";
        let (config, _) = config(url, &ServerProof::None).ok().unwrap();
        assert_eq!(config.get_tcp_user_timeout().unwrap().as_secs(), 30);
    }

    #[test]
    fn a_url_names_user_host_and_database_and_asks_for_nothing_weak() {
        let strict = ServerProof::Tls {
            ca: "ca.pem".into(),
            identity: None,
        };
        let good = "postgres://signer@db.example:5433/web3signer";
        for (query, expected) in [
            ("", Verify::Full),
            ("?sslmode=verify-full", Verify::Full),
            ("?sslmode=require&sslnegotiation=direct", Verify::Full),
            (
                "?gssencmode=disable&sslmode=verify-ca&target_session_attrs=primary",
                Verify::Ca,
            ),
        ] {
            let url = format!("{good}{query}");
            let Ok((config, mode)) = config(&url, &strict) else {
                panic!("{url}")
            };
            assert_eq!(mode, expected, "{url}");
            assert_eq!(
                (config.get_user(), config.get_dbname()),
                (Some("signer"), Some("web3signer")),
                "{url}"
            );
        }

        for (url, named) in [
            ("jdbc:postgresql://db/web3signer", "JDBC"),
            ("postgres://signer:hunter2@db/web3signer", "password"),
            ("postgres://db/web3signer", "user, host and database"),
            (
                "postgres://signer@one,two/web3signer?hostaddr=10.0.0.1",
                "as many",
            ),
            ("postgres://signer@db/web3signer?sslmode=disable", "sslmode"),
            ("postgres://signer@db/web3signer?sslmode=prefer", "sslmode"),
            (
                "postgres://signer@db/web3signer?sslrootcert=/x",
                "settings of their own",
            ),
            (
                "postgres://signer@%2Frun%2Fpostgresql/web3signer",
                "local socket",
            ),
        ] {
            let Err(ConnectFault::Url(text)) = config(url, &strict) else {
                panic!("{url}")
            };
            assert!(
                text.contains(named) && !text.contains("hunter2"),
                "{url}: {text}"
            );
        }

        assert!(
            config(
                "postgres://signer@%2Frun%2Fpostgresql/web3signer",
                &ServerProof::None
            )
            .is_ok()
        );
    }
}
