//! Serves the node's requests. Decrypted keys live only as long as the node's connection and are
//! erased when it ends.

use crate::holder::ShareHolder;
use crate::identity::{Enclave, OwnKeys};
use crate::kms::Kms;
use crate::secrets::{DataKeys, MasterKeys};
use crate::settings::Settings;
use crate::watermarks::Watermarks;
use consigner_keys::keyholder::kms::{KmsFault, Progress};
use consigner_keys::keyholder::shares::{Host, ShareRequest};
use consigner_keys::keyholder::{
    Answer, DataKeySecret, HandOver, Parcel, Refusal, Reply, Request, SignRequest, Status, frame,
};
use consigner_keys::memory::scrubbed;
use consigner_keys::sealing::{Fingerprint, reseal};
use consigner_keys::{Keyring, KeyringOptions, PlainDataKey, SignError, seal};
use consigner_rules::command::SealedKey;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root};
use futures::FutureExt as _;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The limit on requests that are in progress or whose replies are not sent yet. At the limit, no
/// more frames are read. It exceeds the keyring's queue limit, so that an overloaded keyring
/// refuses requests before reading stalls.
const UNANSWERED_MAX: usize = 16_384;

/// State that outlives a connection.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) own_keys: OwnKeys,
    pub(crate) kms: Option<Kms>,
    pub(crate) watermarks: Arc<Watermarks>,
    pub(crate) master_keys: Mutex<MasterKeys>,
    pub(crate) keyring_options: KeyringOptions,
    pub(crate) has_landlock: bool,
    /// Refusals not yet reported to the node, each with the number of times it occurred.
    pub(crate) unreported_refusals: Mutex<Vec<(Refusal, u64)>>,
}

impl Shared {
    /// Records a refusal, to be reported in the next status reply to the node.
    pub(crate) fn record_refusal(&self, refusal: Refusal) {
        let mut unreported_refusals = self.unreported_refusals.lock();
        match unreported_refusals
            .iter_mut()
            .find(|(recorded, _)| *recorded == refusal)
        {
            Some((_, count)) => *count += 1,
            None => unreported_refusals.push((refusal, 1)),
        }
    }
}

struct Service {
    shared: Arc<Shared>,
    node_key: Root,
    keyring: Keyring,
    holder: ShareHolder,
    /// Whether the node has asked about shares, as a holder's node does when it connects.
    is_holder: AtomicBool,
    data_keys: Mutex<DataKeys>,
}

/// Serves a connection of the node until it ends.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    stream: impl AsyncRead + AsyncWrite,
    node_key: Root,
) {
    let Ok(keyring) = Keyring::new(&shared.keyring_options) else {
        return shared.record_refusal(Refusal::Failed);
    };

    let service = Arc::new(Service {
        holder: ShareHolder::new(Arc::clone(&shared.watermarks)),
        is_holder: AtomicBool::new(false),
        shared,
        node_key,
        keyring,
        data_keys: Mutex::default(),
    });

    let (reader, mut writer) = tokio::io::split(stream);
    let (replies, mut outbox) = mpsc::channel(UNANSWERED_MAX);
    let write_replies = async {
        let mut items = Vec::new();
        while outbox.recv_many(&mut items, frame::ITEMS_MAX).await > 0
            && frame::write(&mut writer, &items).await.is_ok()
        {
            items.clear();
        }
    };

    tokio::select! {
        () = write_replies => {}
        result = service.receive_requests(reader, replies) => {
            if let Err(refusal) = result {
                service.shared.record_refusal(refusal);
            }
        }
    }
}

impl Service {
    async fn receive_requests(
        self: &Arc<Self>,
        mut reader: impl AsyncRead + Unpin,
        replies: mpsc::Sender<(u64, Reply)>,
    ) -> Result<(), Refusal> {
        let mut in_flight = JoinSet::new();
        while let Some(requests) = frame::read(&mut reader).await? {
            // Reap the tasks that have finished.
            while in_flight.try_join_next().is_some() {}
            for (id, request) in requests {
                let Ok(reply_slot) = replies.clone().reserve_owned().await else {
                    return Ok(());
                };

                let service = Arc::clone(self);
                let mut work =
                    async move { drop(reply_slot.send((id, service.answer(request).await))) }
                        .boxed();
                // Poll once before spawning. The first poll performs every step that depends on the
                // order of requests, so those steps run in arrival order.
                if (&mut work).now_or_never().is_none() {
                    in_flight.spawn(work);
                }
            }
        }

        Ok(())
    }

    async fn answer(self: Arc<Self>, request: Request) -> Reply {
        match request {
            Request::Sign(request) => self.sign(request).await,
            // Boxed, so that requests for whole keys do not carry this large future.
            Request::Shares(host, request) => Box::pin(self.answer_as_holder(&host, request)).await,
            Request::Status => {
                // Wait for pending writes, so that a keyholder with a hung disk does not report
                // itself healthy.
                self.shared.watermarks.file.synced().await;
                Ok(Answer::Status(self.status()))
            }
            Request::Release(public_key) => {
                self.keyring.remove(&public_key).await;
                Ok(Answer::Done)
            }
            Request::Attest(nonce) => run_blocking(move || self.attest(&nonce)).await,
            Request::HandOver(document) => run_blocking(move || self.hand_over(&document)).await,
            Request::Unlock(parcel) => scrubbed(|| self.unlock(&parcel)),
            Request::NewDataKey(cluster_id, requested_master) => {
                scrubbed(|| self.new_data_key(&cluster_id, requested_master))
            }
            Request::OpenDataKey(cluster_id, id, secret) => {
                scrubbed(|| self.open_data_key(cluster_id, id, &secret))
            }
            Request::KeepDataKeys(ids) => {
                self.data_keys.lock().retain_only(&ids);
                Ok(Answer::Done)
            }
            Request::Hold(keys) => {
                let not_loaded = scrubbed(|| self.load_keys(&keys));
                Ok(Answer::NotHeld(not_loaded))
            }
            Request::MaySeal(id) => {
                let refusal = self.data_keys.lock().for_sealing(&id).err();
                Ok(Answer::Whether(refusal != Some(Refusal::ForeignMasterKey)))
            }
            Request::Seal(data_key, public_key, parcel) => {
                scrubbed(|| self.seal(&data_key, public_key, &parcel))
            }
            Request::Reseal(to, sealed) => scrubbed(|| self.reseal(&to, &sealed)),
            Request::NamesKmsKey(key) => Ok(Answer::Whether(
                self.shared
                    .kms
                    .as_ref()
                    .is_some_and(|kms| kms.is_configured_key(&key)),
            )),
            Request::CallKms(request) => {
                let begin = move |kms: &Kms, enclave: &Enclave| {
                    let attested_now_ms = enclave.own_document()?.timestamp_ms;
                    Ok(kms.begin(&request, attested_now_ms)?)
                };
                run_blocking(move || self.run_kms_step(begin)).await
            }
            Request::RelayKms(call, bytes) => {
                run_blocking(move || {
                    self.run_kms_step(|kms, enclave| {
                        Ok(kms.relay(call, &bytes, &enclave.recipient_key)?)
                    })
                })
                .await
            }
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the one place where a keyholder signs"
    )]
    async fn sign(&self, request: SignRequest) -> Reply {
        let public_key = request.public_key;
        // The keyring checks this too, but only after the watermarks would have moved.
        request.check()?;
        if !self.keyring.contains(&public_key) {
            return Err(Refusal::UnknownKey);
        }

        let watermarks = &self.shared.watermarks;
        // Any member can put a made-up secret into the log. It must not move the watermarks of a
        // threshold key.
        if self.is_holder.load(Ordering::Relaxed)
            && !scrubbed(|| self.keyring.is_genuine(&public_key))
        {
            return Err(Refusal::Mismatch(public_key));
        }

        let duty = request.signable.object.duty();
        if let Some(duty) = duty {
            watermarks
                .judge(public_key, duty, request.signing_root)
                .map_err(|violation| Refusal::Slashable(public_key, violation))?;
        }

        // Sync the disk concurrently with signing.
        let synced = duty.map(|_| watermarks.file.synced());
        let signature = self
            .keyring
            .sign(request)
            .await
            .map_err(|error| match error {
                SignError::UnknownKey => Refusal::UnknownKey,
                SignError::Mismatch => Refusal::Mismatch(public_key),
                SignError::Overloaded => Refusal::Overloaded,
                SignError::NotPermitted | SignError::Stopped | SignError::Keyholder(_) => {
                    Refusal::Failed
                }
            })?;

        if let Some(synced) = synced {
            synced.await;
        }
        Ok(Answer::Signature(signature))
    }

    async fn answer_as_holder(&self, host: &Host, request: ShareRequest) -> Reply {
        self.is_holder.store(true, Ordering::Relaxed);
        let holder = &self.holder;
        match request {
            ShareRequest::Sign(questions) => {
                return holder.sign(host, questions).await.map(Answer::Partials);
            }
            ShareRequest::Order(order) => {
                let answer = holder.follow(host, *order, &self.shared.own_keys.parcel_key);
                return Ok(Answer::Order(Box::new(answer.await?)));
            }
            ShareRequest::List(after) => return Ok(Answer::Listed(holder.list(after))),
            ShareRequest::Unseal(id) => {
                // From here on, the log's list of data keys cannot erase it.
                let (key, may_seal) = self.data_keys.lock().take(&id)?;
                scrubbed(|| holder.unseal(host, key, may_seal));
            }
            ShareRequest::SealUnder(key) => holder.seal_under(key).await?,
            ShareRequest::Status => {}
        }
        Ok(Answer::Shares(holder.status(host)))
    }

    fn status(&self) -> Status {
        let master_keys = self.shared.master_keys.lock();
        Status {
            keys: self.keyring.len() as u64,
            is_memory_locked: self.keyring.is_memory_locked() && self.holder.is_memory_locked(),
            has_landlock: self.shared.has_landlock,
            master_keys: master_keys.fingerprints(),
            own_master_key: master_keys.own_fingerprint(),
            refusals: std::mem::take(&mut self.shared.unreported_refusals.lock()),
        }
    }

    fn attest(&self, nonce: &Root) -> Reply {
        let identity = self.shared.own_keys.attest(nonce, self.node_key)?;
        Ok(Answer::Identity(identity))
    }

    fn new_data_key(&self, cluster_id: &ClusterId, requested_master: Option<Fingerprint>) -> Reply {
        let master_keys = self.shared.master_keys.lock();
        Ok(Answer::DataKey(
            master_keys.new_data_key(cluster_id, requested_master)?,
        ))
    }

    fn unlock(&self, parcel: &Parcel) -> Reply {
        let key = self
            .shared
            .own_keys
            .parcel_key
            .open_master_key(parcel)
            .ok_or(Refusal::OtherRecipient)?;
        self.shared
            .master_keys
            .lock()
            .add(key, &self.shared.settings)?;
        Ok(Answer::Done)
    }

    fn open_data_key(&self, cluster_id: ClusterId, id: [u8; 16], secret: &DataKeySecret) -> Reply {
        let Shared {
            own_keys,
            settings,
            master_keys,
            ..
        } = &*self.shared;

        // Anybody can encrypt a key of their choice to the keyholder. So if the settings name a
        // master key, a data key that the node supplies in a parcel or envelope may only unseal
        // keys, not seal them.
        let trusts_node = !settings.names_master_key();
        let (key, may_seal) = match secret {
            DataKeySecret::Wrapped(record) => {
                master_keys.lock().unwrap_data_key(record, &cluster_id)?
            }
            DataKeySecret::Parcel(parcel) => (
                own_keys
                    .parcel_key
                    .open_data_key(cluster_id, id, parcel)
                    .ok_or(Refusal::OtherRecipient)?,
                trusts_node,
            ),
            DataKeySecret::Envelope(envelope) => {
                let secret = own_keys.enclave()?.recipient_key.open(envelope);
                let secret = secret.ok_or(Refusal::OtherRecipient)?;
                (PlainDataKey::new(id, cluster_id, &secret), trusts_node)
            }
        };

        self.data_keys.lock().add(key, may_seal)?;
        Ok(Answer::Done)
    }

    /// Runs one step of the enclave's own call to KMS. A data key obtained this way may be used for
    /// sealing.
    fn run_kms_step(
        &self,
        step: impl FnOnce(&Kms, &Enclave) -> Result<Progress<PlainDataKey>, Refusal>,
    ) -> Reply {
        let enclave = self.shared.own_keys.enclave()?;
        let kms = self.shared.kms.as_ref().ok_or(KmsFault::OtherKey)?;

        let progress = step(kms, enclave)?;
        progress
            .store_data_key_with(|data_key| self.data_keys.lock().add(data_key, true))
            .map(Answer::Kms)
    }

    /// Loads the keys, and returns those that could not be loaded.
    fn load_keys(&self, keys: &[SealedKey]) -> Vec<PublicKey> {
        let data_keys = self.data_keys.lock();

        let mut not_loaded = Vec::new();
        for sealed in keys {
            let is_inserted = data_keys
                .for_unsealing(&sealed.data_key)
                .is_ok_and(|data_key| {
                    self.keyring
                        .insert(sealed, data_key, data_key.cluster_id())
                        .is_ok()
                });
            if !is_inserted && !self.keyring.contains(&sealed.public_key) {
                not_loaded.push(sealed.public_key);
            }
        }
        not_loaded
    }

    fn seal(&self, data_key: &[u8; 16], public_key: PublicKey, parcel: &Parcel) -> Reply {
        let secret = self
            .shared
            .own_keys
            .parcel_key
            .open_secret(&public_key, parcel)
            .ok_or(Refusal::OtherRecipient)?;

        let data_keys = self.data_keys.lock();
        let data_key = data_keys.for_sealing(data_key)?;
        let sealed = seal(data_key, data_key.cluster_id(), &secret).map_err(|_| Refusal::Failed)?;

        if sealed.public_key == public_key {
            Ok(Answer::Sealed(sealed))
        } else {
            Err(Refusal::Mismatch(public_key))
        }
    }

    fn reseal(&self, target_data_key: &[u8; 16], sealed: &SealedKey) -> Reply {
        let data_keys = self.data_keys.lock();
        let resealed = reseal(
            sealed,
            data_keys.for_unsealing(&sealed.data_key)?,
            data_keys.for_sealing(target_data_key)?,
        );
        resealed.map(Answer::Sealed).map_err(|_| Refusal::Damaged)
    }

    fn hand_over(&self, document: &[u8]) -> Reply {
        let enclave = self.shared.own_keys.enclave()?;
        let recipient = enclave.verify_sibling(document, &self.shared.settings)?;

        let master_keys = self.shared.master_keys.lock().to_parcels(&recipient)?;
        Ok(Answer::HandOver(HandOver {
            master_keys,
            data_keys: self.data_keys.lock().to_parcels(&recipient)?,
        }))
    }
}

/// Runs `work` on a blocking thread, because it may wait for the Nitro Secure Module.
async fn run_blocking(work: impl FnOnce() -> Reply + Send + 'static) -> Reply {
    tokio::task::spawn_blocking(|| scrubbed(work))
        .await
        .unwrap_or(Err(Refusal::Failed))
}
