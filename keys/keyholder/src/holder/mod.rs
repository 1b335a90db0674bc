//! The keyholder as a holder of shares. It unseals them, and signs with them by the rules of
//! [`consigner_rules::threshold::holder`].

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod orders;
mod tally;
#[cfg(test)]
mod tests;

use crate::share_records::ShareRecords;
use crate::watermarks::Watermarks;
use consigner_base::time::now_ms;
use consigner_keys::keyholder::Refusal;
use consigner_keys::keyholder::shares::{
    Declined, Host, IdProof, LISTED_KEYS_MAX, OwnKey, Partial, Partials, Questions, ShareCounts,
    ShareStatus,
};
use consigner_keys::memory::scrubbed;
use consigner_keys::threshold::{Share, ShareSigner};
use consigner_keys::{PlainDataKey, unseal};
use consigner_rules::primitives::HolderId;
use consigner_rules::threshold::ShareId;
use consigner_rules::threshold::holder::Holder;
use consigner_rules::threshold::limits::{Forbidden, Purpose};
use consigner_rules::{PublicKey, Root, Signable};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tally::{KeyState, Tally};
use tokio::sync::Semaphore;

/// How many threads may sign for each priority, so that none waits for another.
pub(crate) const THREADS: [usize; 3] = [1, 4, 1];

/// The shares of one connection to the node.
pub(crate) struct ShareHolder {
    watermarks: Arc<Watermarks>,
    signer: Arc<ShareSigner>,
    /// Lock order: this, the records, the watermarks.
    open: Mutex<OpenShares>,
    /// Held by whatever changes the records, across its syncs.
    changing: tokio::sync::Mutex<()>,
    threads: [Semaphore; 3],
}

#[derive(Default)]
struct OpenShares {
    shares: HashMap<PublicKey, (ShareId, Share)>,
    /// The holder's own keys, each with whether it may seal.
    keys: BTreeMap<[u8; 16], (PlainDataKey, bool)>,
    /// The one that seals new shares.
    key_in_use: Option<[u8; 16]>,
    /// `None` until the shares have been counted since the last were unsealed.
    tally: Option<Tally>,
}

impl OpenShares {
    fn state_of(&self, records: &ShareRecords, key: &PublicKey, me: HolderId) -> KeyState {
        KeyState::of(records, key, me, self.shares.contains_key(key))
    }

    /// Takes the tally out, unless it has missed a change of the records.
    fn take_current_tally(&mut self, records: &ShareRecords) -> Option<Tally> {
        self.tally
            .take()
            .filter(|tally| tally.revision == records.revision())
    }

    fn sealing_key(&self, id: Option<[u8; 16]>) -> Result<&PlainDataKey, Refusal> {
        match id.and_then(|id| self.keys.get(&id)) {
            Some((key, true)) => Ok(key),
            Some((_, false)) => Err(Refusal::ForeignMasterKey),
            None => Err(Refusal::DataKeyClosed(id.unwrap_or_default())),
        }
    }
}

impl ShareHolder {
    pub(crate) fn new(watermarks: Arc<Watermarks>) -> Self {
        Self {
            watermarks,
            signer: Arc::default(),
            open: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
            threads: THREADS.map(Semaphore::new),
        }
    }

    pub(crate) fn is_memory_locked(&self) -> bool {
        self.signer.is_memory_locked()
    }

    fn id_proof(&self, host: &Host) -> IdProof {
        let file_id = self.watermarks.file.id().unwrap_or_default();
        IdProof(std::array::from_fn(|byte| {
            file_id[byte] ^ host.incarnation[byte]
        }))
    }

    fn me(&self, host: &Host) -> Holder {
        Holder {
            id: self.id_proof(host).id(),
            clock: host.clock,
            now_ms: now_ms(),
        }
    }

    /// Records the messages when it is first polled, and answers once the records are on disk.
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place where a share signs"
    )]
    pub(crate) async fn sign(
        &self,
        host: &Host,
        questions: Questions,
    ) -> Result<Partials, Refusal> {
        let holder = self.me(host);
        let mut jobs = Vec::with_capacity(questions.messages.len());
        let mut verdicts = Vec::with_capacity(questions.messages.len());
        for (key, message) in &questions.messages {
            let verdict = self.judge(&holder, key, message);
            verdicts.push(verdict.map(|(id, root, share)| {
                jobs.push((root, share));
                id
            }));
        }

        let synced = self.watermarks.file.synced();
        let thread = self.threads[questions.priority as usize].acquire().await;
        let signer = Arc::clone(&self.signer);
        let signatures = tokio::task::spawn_blocking(move || signer.sign(&jobs)).await;
        drop(thread);
        synced.await;

        let mut signatures = signatures.map_err(|_| Refusal::Failed)?.into_iter();
        let with_signature = |verdict: Result<ShareId, Declined>| {
            Ok(Partial {
                share: verdict?,
                signature: signatures.next().ok_or(Declined::Sealed)?,
            })
        };
        Ok(verdicts.into_iter().map(with_signature).collect())
    }

    /// A stop takes the same locks, so it reports every message that gets a share from here.
    fn judge(
        &self,
        holder: &Holder,
        key: &PublicKey,
        message: &Signable,
    ) -> Result<(ShareId, Root, Share), Declined> {
        if message.purpose() == Purpose::Other {
            return Err(Forbidden::Other.into());
        }

        let open = self.open.lock();
        let records = self.watermarks.shares.lock();
        let record = records.stored(key).ok_or(Declined::NoShare)?.for_signing();
        let id = record.share_of(holder.id).ok_or(Declined::NoShare)?;
        let (_, share) = open.shares.get(key).ok_or(Declined::Sealed)?;

        let root = message.signing_root();
        if let Some(duty) = message.object.duty() {
            let record = record.under(holder, records.resume_floor());
            record.check_bounds(holder, &duty)?;
            self.watermarks.judge(*key, duty, root)?;
        }
        Ok((id, root, share.clone()))
    }

    /// Keeps one of the holder's own keys, and unseals the shares under it.
    pub(crate) fn unseal(&self, host: &Host, own_key: PlainDataKey, may_seal: bool) {
        let me = self.me(host).id;
        let mut open = self.open.lock();
        let records = self.watermarks.shares.lock();

        for (key, stored) in records.all() {
            if let Some(id) = stored.for_signing().share_of(me)
                && let Some(sealed) = records.sealed_share(key)
                && let Ok(secret) = unseal(&own_key, own_key.cluster_id(), sealed)
            {
                open.shares.insert(*key, (id, self.signer.keep(&secret)));
            }
        }
        open.keys.insert(*own_key.id(), (own_key, may_seal));
        open.tally = None;
    }

    /// Moves the open shares under this key. After a crash, each is under the old key or the new.
    pub(crate) async fn seal_under(&self, own_key: OwnKey) -> Result<(), Refusal> {
        let _changing = self.begin_change().await?;
        let Watermarks { file, shares, .. } = &*self.watermarks;
        let id = own_key.wrapped.id;

        self.open.lock().sealing_key(Some(id))?;
        shares.lock().put_own_key(file, own_key);
        file.synced().await;

        scrubbed(|| {
            let mut open = self.open.lock();
            let mut records = shares.lock();
            let own_key = open.sealing_key(Some(id))?;
            for (key, (share_id, share)) in &open.shares {
                if records
                    .sealed_share(key)
                    .is_none_or(|key| key.data_key != id)
                {
                    let sealed = share.seal(*key, own_key).map_err(|_| Refusal::Failed)?;
                    records.put_share(file, share_id.dealing, sealed);
                }
            }

            open.key_in_use = Some(id);
            open.keys.retain(|known, _| *known == id);
            Ok::<_, Refusal>(())
        })?;
        self.finish_change().await;
        Ok(())
    }

    /// Also syncs what an interrupted change has left, so the next one may refer to it.
    async fn begin_change(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, Refusal> {
        let changing = self.changing.lock().await;
        self.watermarks.file.ensure_id().ok_or(Refusal::Failed)?;
        self.watermarks.file.synced().await;
        Ok(changing)
    }

    async fn finish_change(&self) {
        let Watermarks { file, shares, .. } = &*self.watermarks;
        file.synced().await;
        let key_in_use = self.open.lock().key_in_use;
        shares.lock().erase_unused(file, key_in_use);
        file.synced().await;
    }

    pub(crate) fn list(&self, after: Option<PublicKey>) -> Vec<PublicKey> {
        let records = self.watermarks.shares.lock();
        records.keys_after(after).take(LISTED_KEYS_MAX).collect()
    }

    /// Counts the shares, in constant time unless the tally has missed a change.
    fn counts(&self, me: HolderId) -> ShareCounts {
        let mut open = self.open.lock();
        let records = self.watermarks.shares.lock();
        let current = open
            .take_current_tally(&records)
            .filter(|tally| tally.holder == me);
        let tally = current.unwrap_or_else(|| {
            let mut tally = Tally::new(me, records.revision());
            for (key, _) in records.all() {
                tally.add(open.state_of(&records, key, me));
            }
            tally
        });
        open.tally.insert(tally).counts()
    }

    pub(crate) fn status(&self, host: &Host) -> ShareStatus {
        let me = self.me(host).id;
        let mut status = ShareStatus {
            counts: self.counts(me),
            ..ShareStatus::default()
        };
        let open = self.open.lock();
        let records = self.watermarks.shares.lock();

        let mut needed_keys = BTreeSet::new();
        if status.counts.sealed > 0 {
            for (key, _) in records.all() {
                if let KeyState::Sealed(own_key) = open.state_of(&records, key, me) {
                    needed_keys.insert(own_key);
                }
            }
        }

        for key in records.own_keys() {
            if open.keys.contains_key(&key.wrapped.id) {
                status.open_keys.push(key.clone());
            } else if needed_keys.contains(&key.wrapped.id) {
                status.closed_keys.push(key.clone());
            }
        }
        status
    }
}
