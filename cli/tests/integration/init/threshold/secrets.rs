//! Searches all that the hosts have for whole keys, with and without `--threshold`.

use super::cluster::{Cluster, Frozen, IMPORT};
use super::image;
use super::life::follow;
use super::relay::Relay;
use super::tap::{PeerTraffic, tap_peers};
use crate::common::START;
use bytes::Bytes;
use consigner_keys::{MasterKey, unseal};
use consigner_rules::codec::{self, DecodeError, FORMAT_VERSION};
use consigner_rules::command::{DataKey, SealedKey};
use consigner_testkit::files::read_tree;
use consigner_testkit::need;
use consigner_wire::path;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::io::BufRead as _;

/// How these records begin in MessagePack: the number of fields, and the start of the first.
const DATA_KEY_START: &[u8] = &[0x93, 0xc4, 16];
const SEALED_KEY_START: &[u8] = &[0x95, 1];
const RECORD_BYTES_MAX: usize = 256;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn no_host_has_a_whole_key() {
    need::root();
    let mut cluster = Cluster::init(4, "--threshold");
    let peers = tap_peers(&mut cluster).await;
    cluster.form();
    let (evidence, sent) = Evidence::of_an_import(&cluster, &peers).await;

    for secret in &cluster.secrets {
        assert_eq!(evidence.places_of(&secret.expose_hex()), [""; 0]);
    }
    assert_eq!(sent.len(), 4 * cluster.secrets.len());
    for share in &sent {
        assert_eq!(evidence.places_of(share), ["traffic", "keyholder", "disk"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn the_same_search_finds_whole_keys_until_they_are_split() {
    need::root();
    let mut cluster = Cluster::init(3, "");
    let peers = tap_peers(&mut cluster).await;
    cluster.form();
    let (evidence, _) = Evidence::of_an_import(&cluster, &peers).await;
    let everywhere = [
        &["traffic", "peers", "backup"][..],
        &["keyholder", "disk"].repeat(3),
    ]
    .concat();
    for secret in &cluster.secrets {
        assert_eq!(evidence.places_of(&secret.expose_hex()), everywhere);
    }

    cluster.site.shell("cp -r cluster/admin unmarked");
    let steps = cluster
        .site
        .ends(0, "init update --dir cluster --threshold");
    cluster.restart();
    for key in cluster.keys() {
        cluster.until_votes(key).await;
    }
    cluster.until_status_says("3 keys are still whole").await;
    follow(&mut cluster, &steps);

    let remove = "cluster remove --profile unmarked/profile.yaml --id 3";
    let refusal = cluster.site.ends(1, remove);
    assert!(refusal.contains("not marked for threshold"), "{refusal}");
    let resume = "cluster resume --profile unmarked/profile.yaml --at-epoch 99999999999";
    let refusal = cluster.site.ends(1, resume);
    assert!(refusal.contains("holders keep their floors"), "{refusal}");

    peers.lock().unwrap().clear();
    let evidence = Evidence::gather(&cluster, &peers, Vec::new()).await;
    for secret in &cluster.secrets {
        assert_eq!(evidence.places_of(&secret.expose_hex()), [""; 0]);
    }
}

/// The bytes of each place, followed by the secrets that could be decrypted there.
struct Evidence(Vec<(&'static str, Vec<u8>)>);

impl Evidence {
    /// Imports the keys through relays. Also returns the secrets that were sent.
    async fn of_an_import(cluster: &Cluster, peers: &PeerTraffic) -> (Self, BTreeSet<String>) {
        let site = &cluster.site;
        let mut relays = Vec::new();
        site.shell("cp -r cluster/admin relayed");
        for (place, _) in (1..).zip(cluster.nodes()) {
            let relay = Relay::to(site, place).await;
            let host = site.host(place);
            let address = &relay.address;
            site.shell(&format!("sed -i s/{host}/{address}/ relayed/*"));
            relays.push(relay);
        }
        site.ends(
            0,
            &IMPORT.replace("--dir cluster", "--profile relayed/profile.yaml"),
        );

        let sent: BTreeSet<_> = relays
            .iter()
            .flat_map(|relay| relay.opened.lock().unwrap().clone())
            .collect();
        let bodies = relays
            .iter()
            .flat_map(|relay| relay.bodies.lock().unwrap().clone());
        let traffic = bodies
            .chain(sent.iter().flat_map(|body| body.bytes()))
            .collect();
        (Self::gather(cluster, peers, traffic).await, sent)
    }

    async fn gather(cluster: &Cluster, peers: &PeerTraffic, traffic: Vec<u8>) -> Self {
        // Signing must not put a key together either.
        for (place, _) in (1..).zip(cluster.nodes()) {
            cluster
                .assert_all_sign(place, &cluster.chain.randao(1))
                .await;
        }

        // What `cluster backup` encrypts with the passphrase.
        let admin = cluster.admin();
        let backup = admin.call(http::Method::GET, path::BACKUP, &[], Bytes::new(), START);
        let backup = backup.await.unwrap().ok().unwrap().response.body.to_vec();
        let between_peers = peers.lock().unwrap().clone();
        let mut places = vec![
            ("traffic", traffic),
            ("peers", with_unsealed(cluster, between_peers)),
            ("backup", with_unsealed(cluster, backup)),
        ];

        for node in cluster.nodes() {
            for (place, pid) in ["node", "keyholder"].into_iter().zip(cluster.pids(&node)) {
                let _frozen = Frozen::new(pid);
                let (_, mappings): (Vec<_>, Vec<_>) = image::of(pid).unwrap().into_iter().unzip();
                places.push((place, mappings.concat()));
            }

            let files = read_tree(&cluster.site.path(&format!("cluster/{node}")));
            let disk = files.into_values().collect::<Vec<_>>().concat();
            places.push(("disk", with_unsealed(cluster, disk)));
            places.push((
                "log",
                cluster.site.read(&format!("{node}.log")).into_bytes(),
            ));
        }
        Self(places)
    }

    /// The places that have this secret in either byte order, raw or in hexadecimal.
    fn places_of(&self, secret_hex: &str) -> Vec<&'static str> {
        let big_endian = hex::decode(secret_hex.trim_start_matches("0x")).unwrap();
        let little_endian: Vec<_> = big_endian.iter().rev().copied().collect();
        let forms = [big_endian, little_endian]
            .map(|raw| [hex::encode(&raw).into_bytes(), raw])
            .concat();

        let has_it = |bytes| forms.iter().any(|form| !positions(bytes, form).is_empty());
        self.0
            .iter()
            .filter(|(_, bytes)| has_it(bytes))
            .map(|(place, _)| *place)
            .collect()
    }
}

/// Appends every secret in these bytes that the master key opens, whatever file format is around it.
fn with_unsealed(cluster: &Cluster, mut bytes: Vec<u8>) -> Vec<u8> {
    let master = MasterKey::from_key_file(&cluster.site.path("cluster/sealing.key")).unwrap();
    let plan: serde_json::Value =
        serde_json::from_str(&cluster.site.read("cluster/plan.json")).unwrap();
    let id = plan["cluster_id"].as_str().unwrap().parse().unwrap();

    let sealed: Vec<SealedKey> = records(&bytes, SEALED_KEY_START);
    let wrapped: Vec<DataKey> = records(&bytes, DATA_KEY_START);
    for data_key in wrapped.iter().flat_map(|key| master.unwrap(key, &id)) {
        for secret in sealed.iter().flat_map(|key| unseal(&data_key, &id, key)) {
            bytes.extend(secret.expose_hex().bytes());
        }
    }
    bytes
}

fn records<T: DeserializeOwned>(bytes: &[u8], start: &[u8]) -> Vec<T> {
    let decode = |at: usize| {
        let end = bytes.len().min(at + RECORD_BYTES_MAX);
        let record = [&[FORMAT_VERSION], &bytes[at..end]].concat();
        match codec::decode(&record) {
            Err(DecodeError::Trailing(count)) => codec::decode(&record[..record.len() - count]),
            result => result,
        }
    };
    positions(bytes, start)
        .into_iter()
        .flat_map(decode)
        .collect()
}

/// `skip_until` is fast even in a build that is not optimized.
fn positions(bytes: &[u8], needle: &[u8]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut rest = bytes;
    while rest.skip_until(needle[0]).unwrap() > 0 {
        if rest.starts_with(&needle[1..]) {
            found.push(bytes.len() - rest.len() - 1);
        }
    }
    found
}
