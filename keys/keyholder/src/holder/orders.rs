//! Carries out orders. Each first syncs what its records will refer to, and then writes them.

use super::ShareHolder;
use crate::watermarks::Watermarks;
use consigner_keys::keyholder::shares::{Host, KeyReport, Order, OrderAnswer};
use consigner_keys::keyholder::{Parcel, ParcelKey, Refusal};
use consigner_keys::memory::scrubbed;
use consigner_keys::threshold::Share;
use consigner_rules::slashing::ActiveFloor;
use consigner_rules::threshold::Stop;
use consigner_rules::threshold::holder::{
    FloorTerms, Holder, OrderRefusal, Record, Waivers, merge_history,
};
use consigner_rules::threshold::resume::{self, ALL_KEYS};
use consigner_rules::{Epoch, HistoryImport, PublicKey};

type Reports = Vec<Result<KeyReport, OrderRefusal>>;

impl ShareHolder {
    pub(crate) async fn follow(
        &self,
        host: &Host,
        order: Order,
        parcel_key: &ParcelKey,
    ) -> Result<OrderAnswer, Refusal> {
        let _changing = self.begin_change().await?;
        let holder = self.me(host);

        let keys = match order {
            Order::Inspect { keys, .. } => keys
                .iter()
                .map(|key| Ok(self.report(&holder, key)))
                .collect(),
            Order::Stop { stop, keys } => self.stop(&holder, &stop, keys).await,
            Order::Accept {
                stop,
                justified,
                shares,
                kept_floors,
            } => {
                let shares = self.open_parcels(shares, parcel_key).await?;
                let floor_of = |key: &PublicKey| FloorTerms {
                    justified,
                    may_keep: kept_floors.contains(key),
                };
                self.accept(&holder, &stop, floor_of, shares).await?
            }
            Order::CorrectFloors { at_ms, justified } => {
                self.correct_floors(&holder, at_ms, justified)?;
                self.change_resume_floor(|floor| resume::corrected(floor, justified));
                Vec::new()
            }
            Order::Raise { histories } => histories
                .iter()
                .map(|history| self.raise(&holder, history))
                .collect(),
            Order::BoundFloor(bounds) => {
                self.change_resume_floor(|floor| bounds.apply(&holder, floor));
                Vec::new()
            }
        };

        self.finish_change().await;
        Ok(OrderAnswer {
            node: host.node,
            holder,
            id_proof: self.id_proof(host),
            recipient: parcel_key.recipient(),
            counts: self.counts(holder.id),
            keys,
            can_keep_floors: true,
        })
    }

    fn report(&self, holder: &Holder, key: &PublicKey) -> KeyReport {
        let open = self.open.lock();
        KeyReport {
            record: Record {
                share: open.shares.get(key).map(|(id, _)| *id),
                ..self.record(holder, key)
            },
            watermarks: self.watermarks.of(key),
            share_key: None,
        }
    }

    fn record(&self, holder: &Holder, key: &PublicKey) -> Record {
        let records = self.watermarks.shares.lock();
        records.record(key).under(holder, records.resume_floor())
    }

    /// Changes the record, the open share and the tally together.
    pub(super) fn commit(&self, key: PublicKey, record: Record, share: Option<Share>) {
        let Watermarks { file, shares, .. } = &*self.watermarks;
        let mut open = self.open.lock();
        let mut records = shares.lock();
        let mut tally = open.take_current_tally(&records);
        if let Some(tally) = &mut tally {
            tally.remove(open.state_of(&records, &key, tally.holder));
        }

        match record.share.zip(share) {
            Some(share) => open.shares.insert(key, share),
            None => open.shares.remove(&key),
        };
        records.put_record(file, key, record);

        if let Some(tally) = &mut tally {
            tally.add(open.state_of(&records, &key, tally.holder));
            tally.revision = records.revision();
        }
        open.tally = tally;
    }

    async fn stop(&self, holder: &Holder, stop: &Stop, keys: Vec<(PublicKey, Waivers)>) -> Reports {
        let Watermarks { file, shares, .. } = &*self.watermarks;
        if let Some(next) = &stop.next {
            shares.lock().put_set(file, next);
            file.synced().await;
        }

        let stop_key = |(key, waivers)| {
            // A deleted key's record takes over the floor of the last resume, which belongs in its export. Any
            // other record stays without it, so that a later resume can still shorten that floor.
            let mut record = match stop.next {
                Some(_) => shares.lock().record(&key),
                None => self.record(holder, &key),
            };
            record.stop(holder, stop, waivers)?;
            self.commit(key, record, None);
            Ok(self.report(holder, &key))
        };
        keys.into_iter().map(stop_key).collect()
    }

    async fn open_parcels(
        &self,
        parcels: Vec<(HistoryImport, Parcel)>,
        parcel_key: &ParcelKey,
    ) -> Result<Vec<(HistoryImport, Share)>, Refusal> {
        let mut shares = Vec::with_capacity(parcels.len());
        for (merged, parcel) in parcels {
            let share = scrubbed(|| {
                let secret = parcel_key.open_secret(&merged.public_key, &parcel)?;
                Some(self.signer.keep(&secret))
            });
            shares.push((merged, share.ok_or(Refusal::OtherRecipient)?));
            // Other validators have duties meanwhile.
            tokio::task::yield_now().await;
        }
        Ok(shares)
    }

    async fn accept(
        &self,
        holder: &Holder,
        stop: &Stop,
        floor_of: impl Fn(&PublicKey) -> FloorTerms,
        shares: Vec<(HistoryImport, Share)>,
    ) -> Result<Reports, Refusal> {
        let mut prepared = Vec::with_capacity(shares.len());
        for (merged, share) in shares {
            let key = merged.public_key;
            let mut record = self.watermarks.shares.lock().record(&key);
            let is_repeat = record.share.is_some();
            let result = self.watermarks.update(key, |watermarks, recent| {
                record.accept(holder, stop, watermarks, recent, &merged, floor_of(&key))
            });

            let change = result.map(|()| (!is_repeat).then_some((record, share)));
            if let Ok(Some((_, share))) = &change {
                self.write_share(key, stop, share)?;
            }
            prepared.push((key, change));
        }
        self.watermarks.file.synced().await;

        let finish = |(key, change): (PublicKey, Result<_, OrderRefusal>)| {
            if let Some((record, share)) = change? {
                self.commit(key, record, Some(share));
            }
            let share = self.open.lock().shares.get(&key).cloned();
            Ok(KeyReport {
                share_key: share.map(|(_, share)| scrubbed(|| share.public_key())),
                ..self.report(holder, &key)
            })
        };
        Ok(prepared.into_iter().map(finish).collect())
    }

    fn write_share(&self, key: PublicKey, stop: &Stop, share: &Share) -> Result<(), Refusal> {
        let open = self.open.lock();
        let own_key = open.sealing_key(open.key_in_use)?;
        let sealed = scrubbed(|| share.seal(key, own_key)).map_err(|_| Refusal::Failed)?;

        let Watermarks { file, shares, .. } = &*self.watermarks;
        shares.lock().put_share(file, stop.id, sealed);
        Ok(())
    }

    fn raise(&self, holder: &Holder, history: &HistoryImport) -> Result<KeyReport, OrderRefusal> {
        let merged = self
            .watermarks
            .update(history.public_key, |watermarks, recent| {
                merge_history(watermarks, recent, history);
                Ok(())
            });
        merged.map(|()| self.report(holder, &history.public_key))
    }

    fn change_resume_floor(&self, change: impl Fn(Option<ActiveFloor>) -> Option<ActiveFloor>) {
        let mut records = self.watermarks.shares.lock();
        let before = records.record(&ALL_KEYS);
        let floor = change(before.floor);
        if floor != before.floor {
            records.put_record(&self.watermarks.file, ALL_KEYS, Record { floor, ..before });
        }
    }

    fn correct_floors(
        &self,
        holder: &Holder,
        at_ms: u64,
        justified: Option<Epoch>,
    ) -> Result<(), OrderRefusal> {
        let mut records = self.watermarks.shares.lock();
        for key in records.keys_after(None).collect::<Vec<_>>() {
            let mut record = records.record(&key);
            let before = record.clone();
            record.correct_floor(holder, at_ms, justified)?;
            if record != before {
                records.put_record(&self.watermarks.file, key, record);
            }
        }
        Ok(())
    }
}
