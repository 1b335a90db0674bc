//! Keeps the key manager from importing keys that have a history in Web3Signer's database.
//!
//! The sidecar cannot tell which key a keystore holds, so any sign of such keys stops all imports.

use consigner_node::config::Settings;
use consigner_postgres::database::PasswordSource;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::net::TcpStream;

const PROBE_TIME_MAX: Duration = Duration::from_secs(15);

/// Why imports are refused, if they are. `database` is `postgres://USER@HOST:PORT/NAME`.
pub(super) async fn import_refusal(
    options: &Settings,
    database: &str,
    password: &PasswordSource,
) -> Option<String> {
    let sign = sign_of_keys(options, database, password).await?;
    Some(format!(
        "no key is imported while Web3Signer may have keys with a history: {sign}. Move them with \
         `consigner keys take-over --web3signer-db {database}`. Then empty Web3Signer's key \
         folder, and restart this container. If Web3Signer is retired for good, you can instead \
         stop its database (docs/reference/web3signer.md)"
    ))
}

async fn sign_of_keys(
    options: &Settings,
    database: &str,
    password: &PasswordSource,
) -> Option<String> {
    for store in ["aws-secrets", "azure-vault", "gcp-secrets"] {
        if options.texts(&format!("keys.source.{store}.enabled")) == ["true"] {
            return Some(format!("the options have --{store}-enabled"));
        }
    }

    let folders = ["keys.source.key-config-path", "keys.source.keystores-path"];
    for folder in folders.into_iter().filter_map(|key| options.path(key)) {
        match std::fs::read_dir(&folder).map(|mut entries| entries.next()) {
            Ok(None) => {}
            Ok(Some(_)) => return Some(format!("{} is not empty", folder.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Some(format!("{} cannot be read: {error}", folder.display())),
        }
    }

    let (address, _name) = database.split_once('@')?.1.split_once('/')?;
    let probe = tokio::time::timeout(PROBE_TIME_MAX, TcpStream::connect(address)).await;
    let answer = match probe {
        // A stack that has never run Web3Signer has no such server.
        Ok(Err(error)) if error.kind() != ErrorKind::InvalidInput => return None,
        Ok(_) | Err(_) => has_enabled_validators(database, password).await,
    };
    match answer {
        Ok(false) => None,
        Ok(true) => Some("its database has enabled validators".to_owned()),
        Err(reason) => Some(format!("its database cannot be read ({reason})")),
    }
}

/// Connects without TLS, as Web3Signer may with a plain URL.
#[cfg(feature = "postgres")]
async fn has_enabled_validators(url: &str, password: &PasswordSource) -> Result<bool, String> {
    use consigner_postgres::web3signer::{self, ServerProof, Web3SignerDb};

    let database = Web3SignerDb {
        url: url.to_owned(),
        password: password.clone(),
        server: ServerProof::None,
        deadline: PROBE_TIME_MAX,
    };
    web3signer::has_enabled_validators(&database)
        .await
        .map_err(|error| error.to_string())
}

#[cfg(not(feature = "postgres"))]
async fn has_enabled_validators(_url: &str, _password: &PasswordSource) -> Result<bool, String> {
    Err("this build lacks Postgres".to_owned())
}
