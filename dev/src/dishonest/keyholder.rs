//! A real keyholder on a copy of a holder's file, and without a clock. Each copy starts from the
//! same watermarks, so two copies sign two rival messages, and no code has to read a share.

use crate::faults::{POLL, TIMEOUT};
use consigner_base::error::{Context as _, Result};
use consigner_keyholder::connection::secure_and_attest;
use consigner_keyholder::tls::TlsKey;
use consigner_keys::keyholder::shares::Host;
use consigner_keys::{KeyLoader, Keyholder, Keyring};
use consigner_node::config::Config;
use consigner_node::serve::sealers;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};

pub(super) struct CopiedKeyholder {
    pub(super) loader: Arc<KeyLoader>,
    pub(super) file: NamedTempFile,
    _process: Child,
}

impl CopiedKeyholder {
    /// Returns once the host's own sealer has unsealed the shares.
    pub(super) async fn start(
        program: &Path,
        config: &Config,
        incarnation: [u8; 16],
        original: &Path,
    ) -> Result<Self> {
        let file = NamedTempFile::new()?;
        std::fs::copy(original, &file)
            .with_context(|| format!("{} cannot be copied", original.display()))?;

        let (our_end, its_end) = UnixStream::pair()?;
        let process = Command::new(program)
            .args(["keyholder", "run", "--watermarks"])
            .arg(file.path())
            .env_clear()
            .stdin(OwnedFd::from(its_end))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        our_end.set_nonblocking(true)?;
        let node_key = TlsKey::from_pkcs8(&TlsKey::generate_pkcs8()?)?;
        let (stream, identity) =
            secure_and_attest(tokio::net::UnixStream::from_std(our_end)?, &node_key, None).await?;

        let keyholder = Keyholder::new();
        let sealers =
            sealers::build(&config.keys.sealer, config.cluster_id, Some(&keyholder)).await?;
        let keyring = Arc::new(Keyring::with_keyholder(keyholder));
        let loader = KeyLoader::new(keyring, sealers, config.cluster_id);
        loader.hold_shares(Host {
            node: config.node.id,
            incarnation,
            clock: None,
        });

        // The task ends with the process.
        let connected = Arc::clone(&loader);
        tokio::spawn(async move { connected.use_keyholder(stream, identity).await });
        tokio::time::timeout(TIMEOUT, until_unsealed(&loader))
            .await
            .context("the copy of the shares was not unsealed")?;

        Ok(Self {
            loader,
            file,
            _process: process,
        })
    }
}

async fn until_unsealed(loader: &KeyLoader) {
    while loader
        .share_counts()
        .is_none_or(|counts| counts.open == 0 || counts.sealed > 0)
    {
        tokio::time::sleep(POLL).await;
    }
}
