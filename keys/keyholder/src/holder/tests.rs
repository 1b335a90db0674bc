//! Tests a holder with its real file, and cuts the power at every step of its orders.

use super::*;
use crate::slot_file::SLOT_BYTES;
use consigner_keys::SignPriority;
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::shares::{Order, OrderAnswer};
use consigner_keys::keyholder::{Parcel, ParcelKey};
use consigner_rules::clock::SlotClock;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::{ClusterId, HolderId, OrderId};
use consigner_rules::slashing::{ActiveFloor, Floor, FloorCause};
use consigner_rules::threshold::holder::{OrderRefusal, Record, SETS_MAX, Waivers};
use consigner_rules::threshold::resume::Bounds;
use consigner_rules::threshold::{HolderSet, Stop};
use consigner_rules::{SignedObject, Violation};
use std::cell::RefCell;
use std::pin::pin;
use std::task::Poll;
use tempfile::NamedTempFile;

const KEY: PublicKey = PublicKey([1; 48]);
const CLUSTER: ClusterId = ClusterId([2; 16]);
const HOST: Host = Host {
    node: 1,
    incarnation: [3; 16],
    clock: None,
};

struct Site {
    file: NamedTempFile,
    host: Host,
    holder: ShareHolder,
    parcel_key: ParcelKey,
    /// What a power cut, or a write that failed, could have left so far.
    remains: RefCell<BTreeSet<Vec<u8>>>,
}

fn plain_key(number: u8) -> PlainDataKey {
    PlainDataKey::new([number; 16], CLUSTER, &[number; 32])
}

fn set_with(me: HolderId, other: u8) -> HolderSet {
    HolderSet::try_from(vec![me, HolderId([0xff; 16]), HolderId([other; 16])]).unwrap()
}

/// `before`, with each subset of the slots that differ in `after`.
fn mixtures(before: &[u8], after: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![before.to_vec()];
    for (index, slot) in after.chunks(SLOT_BYTES).enumerate() {
        let range = index * SLOT_BYTES..(index + 1) * SLOT_BYTES;
        if before.get(range.clone()) == Some(slot) {
            continue;
        }
        for mut bytes in all.clone() {
            bytes.resize(bytes.len().max(range.end), 0);
            bytes[range.clone()].copy_from_slice(slot);
            all.push(bytes);
        }
    }
    all
}

impl Site {
    fn start(bytes: &[u8], host: Host) -> Self {
        let site = Self::start_sealed(bytes, host);
        for key in site.holder.status(&host).closed_keys {
            site.holder
                .unseal(&host, plain_key(key.wrapped.id[0]), true);
        }
        site
    }

    fn start_sealed(bytes: &[u8], host: Host) -> Self {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let holder = ShareHolder::new(Arc::new(Watermarks::open(file.path()).unwrap()));

        Self {
            file,
            host,
            holder,
            parcel_key: ParcelKey::generate().unwrap(),
            remains: RefCell::default(),
        }
    }

    fn bytes(&self) -> Vec<u8> {
        std::fs::read(&self.file).unwrap()
    }

    /// Syncs whenever `work` waits, and checks that it answers only with all of its writes on disk.
    async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let synced = self.bytes();
            if let Poll::Ready(answer) = futures::poll!(&mut work) {
                assert!(self.bytes() == synced, "answered before a sync");
                return answer;
            }
            self.remains
                .borrow_mut()
                .extend(mixtures(&synced, &self.bytes()));
            self.holder.watermarks.file.sync_now().await;
            tokio::task::yield_now().await;
        }
    }

    async fn rewrap(&self, number: u8) {
        self.holder.unseal(&self.host, plain_key(number), true);
        let wrapped = DataKey {
            id: [number; 16],
            sealer: "aws-kms".to_owned(),
            wrapped: vec![number; 300],
        };
        self.run(self.holder.seal_under(OwnKey {
            cluster_id: CLUSTER,
            wrapped,
        }))
        .await
        .unwrap();
    }

    async fn order(&self, order: Order) -> OrderAnswer {
        let answer = self.holder.follow(&self.host, order, &self.parcel_key);
        let answer = self.run(answer).await.unwrap();

        // Every test thus checks that the tally has followed its orders.
        let followed = self.holder.open.lock().tally.take();
        assert_eq!(answer.counts, self.holder.status(&self.host).counts);
        self.holder.open.lock().tally = followed;
        answer
    }

    async fn inspect(&self) -> Record {
        let order = Order::Inspect {
            keys: vec![KEY],
            rewrap: false,
        };
        self.order(order).await.keys.remove(0).unwrap().record
    }

    /// Dealing `number` has that interop key as its share, a set of its own, and watermarks up to
    /// slot `merged`.
    async fn import(&self, number: u8, merged: u64) {
        let stop = Stop {
            id: OrderId([number; 16]),
            at_ms: number.into(),
            next: Some(set_with(self.holder.me(&self.host).id, number)),
        };
        let keys = vec![(KEY, Waivers::default())];
        self.order(Order::Stop {
            stop: stop.clone(),
            keys,
        })
        .await;
        assert_eq!(self.sign_block(1_000, 1).await, Err(Declined::NoShare));

        let share = interop_secret(number.into());
        let parcel = Parcel::of_secret(&KEY, &share, &self.parcel_key.recipient()).unwrap();
        let merged = Floor {
            slot: merged,
            ..Floor::default()
        };
        let accept = Order::Accept {
            stop,
            justified: None,
            shares: vec![(merged.as_import(KEY), parcel)],
            kept_floors: [].into(),
        };
        for _repeat in 0..2 {
            let report = self.order(accept.clone()).await.keys.remove(0).unwrap();
            assert_eq!(report.share_key, Some(share.public_key()));
        }
    }

    fn question(object: SignedObject) -> Questions {
        Questions {
            priority: SignPriority::High,
            messages: vec![(
                KEY,
                Signable {
                    object,
                    domain: Root([0; 32]),
                },
            )],
        }
    }

    /// Returns the number of the dealing that signed.
    async fn sign(&self, object: SignedObject) -> Result<u8, Declined> {
        let answers = self
            .run(self.holder.sign(&self.host, Self::question(object)))
            .await;
        answers.unwrap()[0].map(|partial| partial.share.dealing.0[0])
    }

    async fn sign_block(&self, slot: u64, body: u8) -> Result<u8, Declined> {
        self.sign(block(slot, body)).await
    }

    async fn with_a_share(host: Host) -> Self {
        let site = Self::start(&[], host);
        site.rewrap(1).await;
        site.import(1, 0).await;
        site
    }
}

const fn block(slot: u64, body: u8) -> SignedObject {
    let root = Root([body; 32]);
    SignedObject::Block {
        slot,
        proposer_index: 0,
        parent_root: root,
        state_root: root,
        body_root: root,
    }
}

#[tokio::test]
async fn a_crash_at_any_step_of_an_import_loses_no_watermark_and_a_repeat_signs() {
    let site = Site::with_a_share(HOST).await;
    let of_first_import = site.remains.take();
    assert_eq!(site.sign_block(10, 1).await, Ok(1));
    site.remains.take();
    site.import(2, 20).await;

    let mut dealings = BTreeSet::new();
    for bytes in site.remains.borrow().iter() {
        let after = Site::start(bytes, HOST);
        let signed = after.holder.watermarks.of(&KEY).block.unwrap().max_slot;
        let share = after.holder.open.lock().shares.get(&KEY).cloned();
        let dealing = share.map(|(id, share)| {
            let number = u64::from(id.dealing.0[0]);
            assert_eq!(share.public_key(), interop_secret(number).public_key());
            number
        });
        assert!(
            signed >= 10 * dealing.unwrap_or(1),
            "{signed} with {dealing:?}"
        );
        dealings.insert(dealing);
    }
    assert_eq!(dealings, BTreeSet::from([None, Some(1), Some(2)]));

    for bytes in site.remains.take().union(&of_first_import) {
        let after = Site::start(bytes, HOST);
        after.rewrap(1).await;
        after.import(3, 0).await;
        assert_eq!(after.sign_block(21, 1).await, Ok(3));
    }
}

#[tokio::test]
async fn a_crash_at_any_step_of_a_rewrap_loses_no_share() {
    let site = Site::with_a_share(HOST).await;
    site.remains.take();
    // Bytes from 128 on take the most room in a slot.
    site.rewrap(0xff).await;

    for bytes in site.remains.take() {
        assert_eq!(Site::start(&bytes, HOST).sign_block(1, 1).await, Ok(1));
    }
    assert!(
        !site.bytes().windows(100).any(|window| window == [1; 100]),
        "the old key remains"
    );
}

#[tokio::test]
async fn no_partial_signature_leaves_before_its_watermark_is_synced() {
    let site = Site::with_a_share(HOST).await;
    let mut signing = pin!(site.holder.sign(&HOST, Site::question(block(5, 1))));

    // The thread is given back once the signature is made.
    assert!(futures::poll!(&mut signing).is_pending());
    while site.holder.threads[0].available_permits() == 0 {
        tokio::task::yield_now().await;
        assert!(futures::poll!(&mut signing).is_pending());
    }
    assert!(site.run(signing).await.unwrap()[0].is_ok());
}

#[tokio::test]
async fn the_file_does_not_grow_with_imports_rewraps_or_signatures() {
    let site = Site::with_a_share(HOST).await;
    let mut sizes = BTreeSet::new();
    for number in 2..8 {
        site.rewrap(number).await;
        site.import(number, 0).await;
        assert_eq!(site.sign_block(number.into(), 1).await, Ok(number));
        sizes.insert(site.bytes().len());
    }
    assert_eq!(sizes.len(), 1, "{sizes:?}");
}

#[tokio::test]
async fn merged_watermarks_admit_neither_a_repeat_nor_a_late_message() {
    let site = Site::with_a_share(HOST).await;
    for slot in [10, 10, 9] {
        assert_eq!(site.sign_block(slot, 1).await, Ok(1));
    }

    site.import(2, 10).await;
    for slot in [10, 8] {
        assert!(matches!(
            site.sign_block(slot, 1).await,
            Err(Declined::Slashable(_))
        ));
    }
}

#[tokio::test]
async fn a_holder_applies_its_own_floor_and_ceiling_and_signs_no_bare_block_root() {
    // An hour into a slot that lasts a day.
    let clock = SlotClock::new(now_ms() / 1000 - 3600, 86_400_000, 32);
    let site = Site::with_a_share(Host { clock, ..HOST }).await;

    assert!(matches!(
        site.sign_block(1, 1).await,
        Err(Declined::Slashable(Violation::BelowFloor(_)))
    ));
    assert!(matches!(
        site.sign_block(32, 1).await,
        Err(Declined::Slashable(Violation::AboveCeiling(_)))
    ));
    assert_eq!(
        site.sign(SignedObject::Other(Root([1; 32]))).await,
        Err(Forbidden::Other.into())
    );
}

#[tokio::test]
async fn a_new_node_with_the_old_file_has_the_watermarks_but_no_share() {
    let site = Site::with_a_share(HOST).await;
    assert_eq!(site.sign_block(10, 1).await, Ok(1));

    let replaced = Site::start(
        &site.bytes(),
        Host {
            incarnation: [4; 16],
            ..HOST
        },
    );
    replaced.rewrap(1).await;
    assert_eq!(replaced.sign_block(11, 1).await, Err(Declined::NoShare));

    replaced.import(2, 0).await;
    assert_eq!(
        replaced.sign_block(10, 2).await,
        Err(Violation::DoubleBlock { slot: 10 }.into())
    );
}

#[tokio::test]
async fn a_node_with_a_new_file_is_a_new_holder() {
    for incarnation in [[0; 16], [0xff; 16]] {
        let host = Host {
            incarnation,
            ..HOST
        };
        let mut ids = BTreeSet::new();
        for _file in 0..2 {
            let site = Site::start(&[], host);
            site.rewrap(1).await;
            ids.insert(site.holder.me(&host).id);
        }
        assert_eq!(ids.len(), 2, "{incarnation:?}");
    }
}

#[tokio::test]
async fn a_share_that_is_still_sealed_signs_nothing_and_is_not_reported() {
    let counts = |site: &Site| {
        let counts = site.holder.status(&HOST).counts;
        (counts.open, counts.sealed)
    };
    let site = Site::start_sealed(&Site::with_a_share(HOST).await.bytes(), HOST);

    assert_eq!(site.sign_block(1, 1).await, Err(Declined::Sealed));
    assert_eq!(site.inspect().await.share, None);
    assert_eq!(counts(&site), (0, 1));

    site.holder.unseal(&HOST, plain_key(1), true);
    assert_eq!(site.sign_block(1, 1).await, Ok(1));
    assert!(site.inspect().await.share.is_some());
    assert_eq!(counts(&site), (1, 0));
}

#[tokio::test]
async fn an_import_counts_no_other_key_again() {
    let site = Site::with_a_share(HOST).await;
    // Only a recount would lose this key, which has no record.
    let mark = |tally: &mut Tally| tally.add(KeyState::Awaited);
    site.holder.open.lock().tally.as_mut().map(mark).unwrap();

    let next = Some(set_with(site.holder.me(&HOST).id, 2));
    let stop = Stop {
        id: OrderId([2; 16]),
        at_ms: 2,
        next,
    };
    let order = Order::Stop {
        stop,
        keys: vec![(KEY, Waivers::default())],
    };
    let answer = site
        .run(site.holder.follow(&HOST, order, &site.parcel_key))
        .await
        .unwrap();
    assert_eq!((answer.counts.open, answer.counts.awaited), (0, 2));
}

#[tokio::test]
async fn the_counts_follow_what_another_connection_changes() {
    let site = Site::with_a_share(HOST).await;
    assert_eq!(site.holder.status(&HOST).counts.open, 1);

    let other = ShareHolder::new(Arc::clone(&site.holder.watermarks));
    other.commit(KEY, Record::default(), None);
    assert_eq!(site.holder.status(&HOST).counts, ShareCounts::default());
}

#[tokio::test]
async fn a_stopped_key_stays_listed_and_is_awaited_unless_it_was_deleted() {
    let site = Site::with_a_share(HOST).await;
    let next = set_with(site.holder.me(&HOST).id, 2);

    for (number, next, awaited) in [(2, Some(next), 1), (3, None, 0)] {
        let stop = Stop {
            id: OrderId([number; 16]),
            at_ms: number.into(),
            next,
        };
        let keys = vec![(KEY, Waivers::default())];
        let counts = site.order(Order::Stop { stop, keys }).await.counts;

        assert_eq!(
            (counts.open, counts.sealed, counts.awaited),
            (0, 0, awaited)
        );
        assert_eq!(site.holder.list(None), [KEY]);
        assert_eq!(site.holder.list(Some(KEY)), []);
    }
}

#[tokio::test]
async fn only_a_current_order_corrects_a_floor_and_the_correction_outlives_a_restart() {
    // An hour into epoch 100, and an epoch lasts a day.
    let clock = SlotClock::new(now_ms() / 1000 - 100 * 86_400 - 3600, 86_400_000, 1);
    let site = Site::with_a_share(Host { clock, ..HOST }).await;
    let imported = site.inspect().await.floor.unwrap().marks;
    assert_eq!(imported.source, 100);
    let correction = |at_ms| Order::CorrectFloors {
        at_ms,
        justified: Some(50),
    };

    let outdated = correction(now_ms() - 60_000);
    let answer = site.holder.follow(&site.host, outdated, &site.parcel_key);
    assert_eq!(
        site.run(answer).await,
        Err(OrderRefusal::ClocksDiffer.into())
    );
    assert_eq!(site.inspect().await.floor.unwrap().marks, imported);

    site.order(correction(now_ms())).await;
    let restarted = Site::start(&site.bytes(), site.host);
    assert_eq!(
        restarted.inspect().await.floor.unwrap().marks,
        Floor {
            source: 50,
            ..imported
        }
    );
}

#[tokio::test]
async fn the_floor_of_a_resume_covers_later_shares_until_an_earlier_epoch_is_named() {
    // An hour into epoch 100, which has a single slot and lasts a day. The ceiling allows slot 101.
    let clock = SlotClock::new(now_ms() / 1000 - 100 * 86_400 - 3600, 86_400_000, 1);
    let floor_before = |epoch| Floor::before(clock.unwrap(), epoch);
    let site = Site::start(&[], Host { clock, ..HOST });
    site.order(Order::BoundFloor(Bounds {
        at_least: floor_before(110),
        at_most: None,
    }))
    .await;
    assert_eq!(site.holder.list(None), []);

    let site = Site::start(&site.bytes(), site.host);
    site.rewrap(1).await;
    site.import(1, 0).await;
    site.order(Order::CorrectFloors {
        at_ms: now_ms(),
        justified: Some(50),
    })
    .await;
    let floor = site.inspect().await.floor.unwrap();
    assert_eq!((floor.marks.source, floor.marks.target), (50, 109));
    assert_eq!(
        site.sign_block(101, 1).await,
        Err(Violation::BelowFloor(floor).into())
    );

    site.order(Order::BoundFloor(Bounds {
        at_least: None,
        at_most: floor_before(105),
    }))
    .await;
    assert_eq!(site.inspect().await.floor.unwrap().marks.target, 104);
}

#[tokio::test]
async fn a_file_that_has_lost_any_slot_signs_no_rival() {
    let site = Site::with_a_share(HOST).await;
    assert_eq!(site.sign_block(10, 1).await, Ok(1));

    for lost in 0..site.bytes().len() / SLOT_BYTES {
        let mut bytes = site.bytes();
        bytes[lost * SLOT_BYTES..][..SLOT_BYTES].fill(0);
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, &bytes).unwrap();

        if Watermarks::open(file.path()).is_ok() {
            assert!(
                Site::start(&bytes, HOST).sign_block(10, 2).await.is_err(),
                "slot {lost}"
            );
        }
    }
}

#[tokio::test]
async fn the_largest_record_fits_its_slot() {
    // Free slots are used from the end, where their indices are longest.
    let mut bytes = Site::with_a_share(HOST).await.bytes();
    bytes.resize(66_000 * SLOT_BYTES, 0);
    let site = Site::start(&bytes, HOST);

    let me = site.holder.me(&HOST).id;
    let stop = Stop {
        id: OrderId([0xff; 16]),
        at_ms: u64::MAX,
        next: Some(set_with(me, 9)),
    };
    let marks = Floor {
        slot: u64::MAX,
        source: u64::MAX,
        target: u64::MAX,
    };
    let record = Record {
        share: stop.share_of(me),
        last_stop: Some(stop),
        accepted_as: Some(me),
        sets: (9..)
            .take(SETS_MAX)
            .map(|other| set_with(me, other))
            .collect(),
        floor: Some(ActiveFloor {
            marks,
            cause: FloorCause::NewKey,
            set_at_ms: u64::MAX,
        }),
    };
    let Watermarks { file, shares, .. } = &*site.holder.watermarks;
    shares.lock().put_record(file, KEY, record.clone());

    let restarted = Site::start(&site.bytes(), HOST);
    assert_eq!(
        restarted.holder.watermarks.shares.lock().record(&KEY),
        record
    );
}

/// The fuzz target checks only what is signed, so it would pass if nothing were.
#[test]
fn the_holder_of_the_fuzz_target_signs_and_refuses() {
    let me = ShareHolder::new(Arc::default()).me(&HOST);
    let [first, rival, next] =
        [block(1, 1), block(1, 2), block(2, 1)].map(|object| Site::question(object).messages[0]);

    let signed = fuzzing::signed(&me, KEY, vec![first, rival, next]);
    assert_eq!(signed, [first, next]);
}
