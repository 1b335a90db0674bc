//! Keeps the key manager from importing keys that have a history in Web3Signer's database.
//!
//! The database is not asked which keys those are, because its password would go to a server that
//! nobody has verified. So any sign of such keys stops all imports.

use consigner_node::config::Settings;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::net::TcpStream;

const PROBE_TIME_MAX: Duration = Duration::from_secs(2);

/// Why imports are refused, if they are. `database` is `postgres://USER@HOST:PORT/NAME`.
pub(super) async fn import_refusal(options: &Settings, database: &str) -> Option<String> {
    let sign = sign_of_keys(options, database).await?;
    Some(format!(
        "no key is imported while Web3Signer may have keys with a history: {sign}. Move them with \
         `consigner keys take-over --web3signer-db {database}`. Then empty Web3Signer's key \
         folder, and restart this container (docs/getting-started/stand-in.md)"
    ))
}

async fn sign_of_keys(options: &Settings, database: &str) -> Option<String> {
    for store in ["aws-secrets", "azure-vault", "gcp-secrets"] {
        if options.texts(&format!("keys.source.{store}.enabled")) == ["true"] {
            return Some(format!("the options have --{store}-enabled"));
        }
    }

    let mut has_empty_folder = false;
    let folders = ["keys.source.key-config-path", "keys.source.keystores-path"];
    for folder in folders.into_iter().filter_map(|key| options.path(key)) {
        match std::fs::read_dir(&folder).map(|mut entries| entries.next()) {
            Ok(None) => has_empty_folder = true,
            Ok(Some(_)) => return Some(format!("{} is not empty", folder.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Some(format!("{} cannot be read: {error}", folder.display())),
        }
    }
    if has_empty_folder {
        return None;
    }

    let (address, _name) = database.split_once('@')?.1.split_once('/')?;
    let probe = tokio::time::timeout(PROBE_TIME_MAX, TcpStream::connect(address)).await;
    matches!(probe, Ok(Ok(_)))
        .then(|| "its database runs, and its key folder is not mounted here".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_node::config::Origin;
    use consigner_node::config::keys::TABLE;
    use consigner_testkit::ports::reserve_port;

    #[tokio::test]
    async fn imports_wait_for_a_take_over_unless_web3signer_is_empty_or_absent() {
        let dir = tempfile::tempdir().unwrap();
        let keys = dir.path().join("keys");
        let mut options = Settings::default();
        let source = &TABLE.keys.source;
        options.set(
            &source.key_config_path,
            keys.to_str().unwrap(),
            Origin::Default,
        );

        let address = format!("127.0.0.1:{}", reserve_port());
        let database = format!("postgres://postgres@{address}/web3signer");
        let refusal = async || import_refusal(&options, &database).await;
        assert_eq!(refusal().await, None);

        let _server = std::net::TcpListener::bind(&address).unwrap();
        assert!(refusal().await.unwrap().contains("is not mounted"));

        std::fs::create_dir(&keys).unwrap();
        assert_eq!(refusal().await, None);

        std::fs::write(keys.join("0xab.yaml"), "").unwrap();
        assert!(refusal().await.unwrap().contains("is not empty"));
    }
}
