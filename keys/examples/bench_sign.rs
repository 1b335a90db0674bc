//! Measures the cost of signing: plain, with a hashed root, through the keyring, and with 10,000
//! sealed keys.
//!
//! `cargo run --release -p consigner-keys --example bench_sign [KEYS]`
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "an example that prints its results"
)]

use consigner_keys::bls::hash_to_curve;
use consigner_keys::development::{ReferenceSigner, interop_secret};
use consigner_keys::keyholder::SignRequest;
use consigner_keys::{Keyring, KeyringOptions, LocalSealer, PlainDataKey, SignPriority, seal};
use consigner_rules::command::SealedKey;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root, Signable, Signature};
use std::sync::Arc;
use std::time::Instant;
use tokio::task::JoinHandle;

const ROUNDS: u32 = 500;
const CLUSTER: ClusterId = ClusterId([1; 16]);

fn main() {
    let keys: u64 = std::env::args()
        .nth(1)
        .map_or(10_000, |number| number.parse().unwrap());
    signatures();

    let (data_key, sealed) = sealed_keys(keys);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(keyring(data_key, &sealed));
}

fn signatures() {
    let reference = ReferenceSigner::new();
    let root = |number: u32| Root(std::array::from_fn(|index| number.to_le_bytes()[index % 4]));
    let hashed = hash_to_curve(&root(0));

    let plain = per_round(|number| reference.sign_plain(&root(number)));
    let cached = per_round(|_| reference.sign_hashed(&hashed));
    let derive = per_round(|_| reference.public_key());

    println!(
        "CPU us: plain signature {plain:.1}, root hashed already {cached:.1}, public key {derive:.1}"
    );
    println!("hashed root / plain: {:.3}", cached / plain);
}

/// CPU microseconds of one round, over the whole process.
fn per_round<T>(work: impl Fn(u32) -> T) -> f64 {
    let start = cpu_us();
    for number in 0..ROUNDS {
        std::hint::black_box(work(number));
    }
    (cpu_us() - start) / f64::from(ROUNDS)
}

fn sealed_keys(keys: u64) -> (PlainDataKey, Vec<SealedKey>) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key");
    LocalSealer::create_key_file(&path).unwrap();
    let (_, data_key) = LocalSealer::from_key_file(&path)
        .unwrap()
        .new_data_key(&CLUSTER)
        .unwrap();

    let sealed = (0..keys)
        .map(|index| seal(&data_key, &CLUSTER, &interop_secret(index)).unwrap())
        .collect();
    (data_key, sealed)
}

async fn keyring(data_key: PlainDataKey, sealed: &[SealedKey]) {
    let keyring = Arc::new(Keyring::new(&KeyringOptions::default()).unwrap());
    let (before, start) = (resident_bytes(), Instant::now());
    for sealed in sealed {
        keyring.insert(sealed, &data_key, &CLUSTER).unwrap();
    }

    let (elapsed, grown) = (start.elapsed(), resident_bytes() - before);
    assert_eq!(keyring.len(), sealed.len());
    println!(
        "{} keys: opened in {:.1} ms, {} bytes of memory each, locked: {}",
        sealed.len(),
        elapsed.as_secs_f64() * 1e3,
        grown / sealed.len() as u64,
        keyring.is_memory_locked()
    );

    let public_keys: Vec<PublicKey> = sealed
        .iter()
        .take(1000)
        .map(|sealed| sealed.public_key)
        .collect();

    for (label, root) in [
        ("first use of each key", 1),
        ("same root, keys checked", 2),
        ("once more", 3),
    ] {
        let (start, cpu) = (Instant::now(), cpu_us());
        let calls: Vec<_> = public_keys
            .iter()
            .map(|public_key| call(&keyring, *public_key, Root([root; 32])))
            .collect();
        for call in calls {
            call.await.unwrap();
        }

        let each = (cpu_us() - cpu) / public_keys.len() as f64;
        println!(
            "burst of {} through the keyring, {label}: {each:.1} CPU us each, {:.1?}",
            public_keys.len(),
            start.elapsed()
        );
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the benchmark has its own keyring"
)]
fn call(keyring: &Arc<Keyring>, public_key: PublicKey, object_root: Root) -> JoinHandle<Signature> {
    let signable = Signable {
        object: object_root.0.into(),
        domain: Root([7; 32]),
    };
    let request = SignRequest {
        public_key,
        signable,
        signing_root: signable.signing_root(),
        is_agreed: false,
        priority: SignPriority::default(),
    };
    let keyring = Arc::clone(keyring);
    tokio::spawn(async move { keyring.sign(request).await.unwrap() })
}

/// User and system time of this process so far, in microseconds.
fn cpu_us() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
    pages.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * rustix::param::page_size() as u64
}
