//! Builds the keyring, and connects it to the cluster's state and to its keyholder.

use super::view::KeyView;
use consigner_keys::keyholder::{HandOver, Identity, KeyholderError};
use consigner_keys::{KeyLoader, Keyholder, Keyring, KeyringOptions, Sealers};
use consigner_raft::{KeyringUpdate, OnKeys, OnSettle};
use consigner_rules::primitives::ClusterId;
use std::io;
use std::ops::Deref;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// The keyring as the code that starts a node sees it.
#[derive(Clone)]
pub struct NodeKeys(KeyView);

impl Deref for NodeKeys {
    type Target = KeyView;

    fn deref(&self) -> &KeyView {
        &self.0
    }
}

impl NodeKeys {
    /// Without a keyholder, this starts the signing threads.
    pub fn new(
        keyholder: Option<Arc<Keyholder>>,
        sealers: Sealers,
        cluster_id: ClusterId,
    ) -> io::Result<Self> {
        let keyring = match keyholder {
            Some(keyholder) => Keyring::with_keyholder(keyholder),
            None => Keyring::new(&KeyringOptions::default())?,
        };
        let loader = KeyLoader::new(Arc::new(keyring), sealers, cluster_id);
        Ok(Self(KeyView {
            loader,
            other_holders: Arc::default(),
            refusals: Arc::default(),
            votes: Arc::default(),
        }))
    }

    /// Passes every change of the replicated keys and data keys on to the keyring. It is called by
    /// `apply`, in log order, and never waits.
    #[must_use]
    pub fn on_keys(&self) -> OnKeys {
        let loader = Arc::clone(&self.loader);
        Arc::new(move |update| feed(&loader, update))
    }

    /// Waits until the keyring has followed those changes.
    #[must_use]
    pub fn on_settle(&self) -> OnSettle {
        let loader = Arc::clone(&self.loader);
        Arc::new(move || {
            let loader = Arc::clone(&loader);
            Box::pin(async move { loader.settled().await })
        })
    }

    /// Unseals keys as they arrive. Never returns.
    pub async fn keep_opening(self) {
        self.0.loader.run().await;
    }

    /// Checks the sealers periodically. Never returns.
    pub async fn keep_probing(self) {
        self.0.loader.probe_loop().await;
    }

    /// Uses a connection to the keyholder until it ends, and returns why it did.
    pub async fn use_keyholder(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        identity: Identity,
    ) -> String {
        self.loader.use_keyholder(stream, identity).await
    }

    /// Gives this node's enclave what another enclave has encrypted for it.
    pub async fn import_hand_over(&self, secrets: HandOver) -> Result<(), KeyholderError> {
        self.loader.import_hand_over(secrets).await
    }

    /// Refuses new requests but signs those already queued.
    pub fn stop(&self) {
        self.loader.keyring().stop();
    }
}

fn feed(key_loader: &Arc<KeyLoader>, update: KeyringUpdate<'_>) {
    match update {
        KeyringUpdate::Added { sealed, data_key } => key_loader.add(sealed, data_key),
        KeyringUpdate::Removed(public_key) => key_loader.remove(public_key),
        KeyringUpdate::DataKeyAdded(data_key) => key_loader.add_data_key(data_key),
        KeyringUpdate::DataKeyRemoved(id) => key_loader.remove_data_key(id),
        KeyringUpdate::Replaced(state) => {
            key_loader.replace(
                state.data_keys().cloned().collect(),
                state.whole_keys().cloned().collect(),
            );
        }
    }
}
