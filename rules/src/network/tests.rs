#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use super::*;
use crate::primitives::Root;

const MINIMAL: &str =
    "PRESET_BASE: 'minimal'\nGENESIS_FORK_VERSION: 0x00000001\nSECONDS_PER_SLOT: 6\n";

#[test]
fn every_known_network_is_whole() {
    for name in Network::NAMES {
        let network = Network::by_name(&name.to_uppercase()).unwrap();
        assert_eq!(network.name(), *name);
        assert!(network.fork_version(Fork::Phase0).is_some());
        assert_eq!(network.fork_epoch(Fork::Phase0), 0);
        assert!(
            Fork::ALL
                .windows(2)
                .all(|pair| network.fork_epoch(pair[0]) <= network.fork_epoch(pair[1]))
        );
        assert!(
            Fork::ALL
                .iter()
                .all(|fork| !network.is_scheduled(*fork) || network.fork_version(*fork).is_some())
        );
        assert_eq!(
            network.genesis_validators_root().is_some(),
            *name != "minimal",
            "{name}"
        );
    }

    assert_eq!(Network::by_name("goerli"), None);
}

/// The fork that each public network runs in December 2026: its version and epoch, and the next
/// version if announced.
const LIVE: &[(&str, Fork, u32, Epoch, Option<u32>)] = &[
    (
        "mainnet",
        Fork::Fulu,
        0x0600_0000,
        411_392,
        Some(0x0700_0000),
    ),
    ("hoodi", Fork::Gloas, 0x8000_0910, 143_616, None),
    ("sepolia", Fork::Gloas, 0x9000_0076, 353_024, None),
    (
        "plataberget",
        Fork::Gloas,
        0x8073_3183,
        1_536,
        Some(0x9000_0000),
    ),
    ("holesky", Fork::Fulu, 0x0701_7000, 165_120, None),
    (
        "gnosis",
        Fork::Fulu,
        0x0600_0064,
        1_714_688,
        Some(0x0700_0064),
    ),
    (
        "chiado",
        Fork::Fulu,
        0x0600_006f,
        1_353_216,
        Some(0x0700_006f),
    ),
    (
        "lukso",
        Fork::Electra,
        0x4200_0006,
        190_800,
        Some(0x4200_0007),
    ),
];

#[test]
fn every_public_network_reaches_the_fork_that_is_live_there() {
    const DECEMBER_2026_MS: u64 = 1_797_552_000_000;
    let version = |number: u32| Version(number.to_be_bytes());

    for name in Network::NAMES.iter().filter(|name| **name != "minimal") {
        let network = Network::by_name(name).unwrap();
        let (_, fork, number, epoch, next) = *LIVE.iter().find(|live| live.0 == *name).unwrap();
        let now = network.epoch_at_time(DECEMBER_2026_MS).unwrap_or(epoch);
        assert_eq!(network.fork_at_epoch(now), fork, "{name}");
        assert_eq!(
            (network.fork_version(fork), network.fork_epoch(fork)),
            (Some(version(number)), epoch),
            "{name}"
        );

        let following = Fork::ALL[fork as usize + 1];
        assert_eq!(network.fork_version(following), next.map(version), "{name}");
        assert!(!network.is_scheduled(following), "{name}");
    }

    let gloas_ms = |name| {
        let network = Network::by_name(name).unwrap();
        network.epoch_start_ms(network.fork_epoch(Fork::Gloas))
    };
    assert_eq!(
        gloas_ms("sepolia"),
        Some(1_791_294_816_000),
        "2026-10-06 13:53:36 UTC"
    );
    assert_eq!(
        gloas_ms("plataberget"),
        Some(1_787_212_224_000),
        "the execution layer's amsterdamTime"
    );
}

#[test]
fn mainnet_by_its_well_known_numbers() {
    let mainnet = Network::by_name("mainnet").unwrap();
    assert_eq!(
        mainnet.fork_version(Fork::Fulu),
        Some(Version([6, 0, 0, 0]))
    );
    assert_eq!(mainnet.fork_epoch(Fork::Fulu), 411_392);
    assert!(!mainnet.is_scheduled(Fork::Gloas));
    assert_eq!(mainnet.fork_at_epoch(411_391), Fork::Electra);
    assert_eq!(mainnet.fork_at_slot(411_392 * 32), Fork::Fulu);
    assert_eq!(mainnet.fork_at_epoch(u64::MAX), Fork::Fulu);
    assert_eq!(mainnet.slot_duration_ms(), 12_000);
    assert_eq!(mainnet.slots_per_epoch(), 32);
    assert_eq!(mainnet.genesis_time(), Some(1_606_824_023));
    assert_eq!(
        mainnet.fork_of_version(Version([7, 0, 0, 0])),
        Some(Fork::Gloas)
    );
    assert_eq!(
        mainnet.fork_of_version(Version([6, 0, 0, 0])),
        Some(Fork::Fulu)
    );

    assert_eq!(Network::by_name("gnosis").unwrap().slots_per_epoch(), 16);
}

#[test]
fn the_clock_says_which_slot_it_is() {
    let network = Network::by_name("mainnet").unwrap();
    let genesis_ms = network.genesis_time().unwrap() * 1000;

    for (unix_ms, slot, epoch) in [
        (0, 0, 0),
        (genesis_ms - 1, 0, 0),
        (genesis_ms, 0, 0),
        (genesis_ms + 11_999, 0, 0),
        (genesis_ms + 12_000, 1, 0),
        (genesis_ms + 383_999, 31, 0),
        (genesis_ms + 384_000, 32, 1),
        (genesis_ms + 12_000_000_000, 1_000_000, 31_250),
    ] {
        assert_eq!(network.slot_at_time(unix_ms), Some(slot), "{unix_ms}");
        assert_eq!(network.epoch_at_time(unix_ms), Some(epoch), "{unix_ms}");
    }
    assert_eq!(network.epoch_start_ms(1), Some(genesis_ms + 384_000));
    assert_eq!(network.epoch_start_ms(FAR_FUTURE_EPOCH), Some(u64::MAX));

    let without_genesis = Network::from_yaml(MINIMAL, "x").unwrap();
    assert_eq!(without_genesis.slot_at_time(genesis_ms), None);
}

#[test]
fn a_configuration_needs_little_and_ignores_what_it_does_not_know() {
    let text = format!(
        "{MINIMAL}ALTAIR_FORK_VERSION: 0x01000001\nALTAIR_FORK_EPOCH: 3\nBLOB_SCHEDULE:\n  - EPOCH: 1\n    X: [1, 2]\n"
    );

    let network = Network::from_yaml(&text, "devnet").unwrap();
    assert_eq!(network.name(), "devnet");
    assert_eq!(*network.preset(), Preset::MINIMAL);
    assert_eq!(network.slot_duration_ms(), 6000);
    assert_eq!(network.genesis_fork_version(), Version([0, 0, 0, 1]));
    assert_eq!(network.fork_at_epoch(3), Fork::Altair);
    assert_eq!(network.fork_at_epoch(u64::MAX), Fork::Altair);
    assert_eq!(network.fork_version(Fork::Capella), None);
    assert_eq!(network.genesis_validators_root(), None);

    let network = network
        .with_genesis_validators_root(Root([1; 32]))
        .with_genesis_time(5);
    assert_eq!(
        (network.genesis_validators_root(), network.genesis_time()),
        (Some(Root([1; 32])), Some(5))
    );

    let named = Network::from_yaml(
        &format!("{MINIMAL}CONFIG_NAME: hive\nSYNC_COMMITTEE_SIZE: 64\n"),
        "x",
    )
    .unwrap();
    assert_eq!(
        (named.name(), named.preset().sync_committee_size),
        ("hive", 64)
    );

    let gnosis = MINIMAL.replace("'minimal'", "gnosis");
    assert_eq!(
        *Network::from_yaml(&gnosis, "x").unwrap().preset(),
        Preset::GNOSIS
    );
}

const ALTAIR_AT_3: &str = "ALTAIR_FORK_VERSION: 0x01000001\nALTAIR_FORK_EPOCH: 3\n";

#[test]
fn a_scheduled_change_that_cannot_be_followed_is_refused_by_name() {
    for (keys, expected) in [
        (
            "SLOT_DURATION_MS_ALTAIR: 5000",
            "SLOT_DURATION_MS_ALTAIR changes the slot length at epoch 3",
        ),
        (
            "seconds_per_slot_altair: '7'",
            "SECONDS_PER_SLOT_ALTAIR changes the slot length at epoch 3",
        ),
        (
            "SLOT_DURATION_MS_EIP8198: 5000\nEIP8198_FORK_EPOCH: 9",
            "SLOT_DURATION_MS_EIP8198 changes the slot length at epoch 9",
        ),
        (
            "SLOT_DURATION_SCHEDULE:\n- {EPOCH: 0, SLOT_DURATION_MS: 6000}\n- {EPOCH: 8, SLOT_DURATION_MS: 5000}",
            "SLOT_DURATION_SCHEDULE changes the slot length at epoch 8",
        ),
        (
            "EIP8205_FORK_VERSION: 0xe8205000\nEIP8205_FORK_EPOCH: 900",
            "schedules the fork EIP8205 for epoch 900",
        ),
        (
            "EIP8205_FORK_EPOCH: 0",
            "schedules the fork EIP8205 for epoch 0",
        ),
    ] {
        let error = Network::from_yaml(&format!("{MINIMAL}{ALTAIR_AT_3}{keys}\n"), "x")
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(expected) && error.contains("upgrade Consigner"),
            "{keys}: {error}"
        );
    }

    let from_a_beacon_node = r#"{"data": {"GENESIS_FORK_VERSION": "0x00000001", "SECONDS_PER_SLOT": "12",
        "SLOT_DURATION_SCHEDULE": [{"EPOCH": "8", "SLOT_DURATION_MS": "10000"}]}}"#;
    let error = Network::from_yaml(from_a_beacon_node, "x").unwrap_err();
    assert!(
        matches!(error, NetworkError::SlotLengthChanges { epoch: 8, .. }),
        "{error}"
    );
}

#[test]
fn changes_without_a_date_or_an_effect_are_ignored() {
    let plain = format!("{MINIMAL}{ALTAIR_AT_3}");
    let expected = Network::from_yaml(&plain, "x").unwrap();

    for keys in [
        "SLOT_DURATION_MS_ALTAIR: 6000\nSECONDS_PER_SLOT_ALTAIR: 6",
        "SLOT_DURATION_MS_HEZE: 5000",
        "SLOT_DURATION_MS_EIP8198: 5000\nEIP8198_FORK_EPOCH: 18446744073709551615",
        "SLOT_DURATION_SCHEDULE:",
        "SLOT_DURATION_SCHEDULE: []",
        "SLOT_DURATION_SCHEDULE: [{EPOCH: 0, SLOT_DURATION_MS: 6000, AGGREGATE_DUE_MS: 4000}]",
        "SLOT_DURATION_SCHEDULE: [{EPOCH: 18446744073709551615, SLOT_DURATION_MS: 5000}]",
        "GENESIS_FORK_EPOCH: 0",
        "EIP8205_FORK_VERSION: 0xe8205000",
        "EIP8205_FORK_EPOCH:",
        "EIP8205_FORK_EPOCH:\nSLOT_DURATION_MS_EIP8205: 5000",
        "EIP8205_FORK_EPOCH: 1.8446744073709552e+19",
        "EIP8205_FORK_EPOCH: 99999999",
    ] {
        assert_eq!(
            Network::from_yaml(&format!("{plain}{keys}\n"), "x").unwrap(),
            expected,
            "{keys}"
        );
    }
}

#[test]
fn a_large_epoch_means_never_with_short_and_long_epochs() {
    let loads = |preset: &str, seconds: u64, epoch: u64| {
        let clock = format!("PRESET_BASE: {preset}\nSECONDS_PER_SLOT: {seconds}");
        let file =
            format!("{clock}\nGENESIS_FORK_VERSION: 0x00000001\nEIP8205_FORK_EPOCH: {epoch}");
        Network::from_yaml(&file, "x").is_ok()
    };

    assert!(loads("minimal", 1, 99_999_999));
    assert!(loads("mainnet", 12, 9_999_999));
    assert!(
        !loads("minimal", 1, 9_999_999),
        "less than three years after genesis"
    );
}

#[test]
fn what_is_wrong_in_a_configuration_is_named() {
    let cases = [
        ("SECONDS_PER_SLOT: 6\n", "GENESIS_FORK_VERSION: missing"),
        (
            "GENESIS_FORK_VERSION: 0x00000001\n",
            "SLOT_DURATION_MS: missing",
        ),
        (
            &format!("{MINIMAL}ALTAIR_FORK_EPOCH: 3\n"),
            "ALTAIR_FORK_EPOCH is 3, but ALTAIR_FORK_VERSION is missing",
        ),
        (
            &format!("{MINIMAL}ALTAIR_FORK_VERSION: 0x01\n"),
            "ALTAIR_FORK_VERSION: expected 4 bytes such as 0x01000000, found \"0x01\"",
        ),
        (
            &format!("{MINIMAL}DENEB_FORK_EPOCH: soon\n"),
            "DENEB_FORK_EPOCH: expected a decimal number below 2^64, found \"soon\"",
        ),
        (
            &format!(
                "{MINIMAL}ALTAIR_FORK_VERSION: 0x01000001\nALTAIR_FORK_EPOCH: 3\n\
                 BELLATRIX_FORK_VERSION: 0x02000001\nBELLATRIX_FORK_EPOCH: 2\n"
            ),
            "BELLATRIX_FORK_EPOCH is 2, before ALTAIR_FORK_EPOCH",
        ),
        (
            &MINIMAL.replace("minimal", "mini"),
            "PRESET_BASE: expected one of [\"mainnet\", \"minimal\", \"gnosis\"], found \"mini\"",
        ),
        (
            &format!("{MINIMAL}SLOTS_PER_EPOCH: 0\n"),
            "SLOTS_PER_EPOCH: expected a number from 1 to 16777216, found \"0\"",
        ),
        (
            &MINIMAL.replace("SLOT: 6", "SLOT: 0"),
            "SECONDS_PER_SLOT: expected more than zero, found \"0\"",
        ),
    ];

    for (text, expected) in cases {
        assert_eq!(
            Network::from_yaml(text, "x").unwrap_err().to_string(),
            expected
        );
    }

    for text in [
        "- 1",
        "a: [",
        &format!("{MINIMAL}{MINIMAL}"),
        &format!("{MINIMAL}CONFIG_NAME: [1]\n"),
    ] {
        assert!(
            matches!(Network::from_yaml(text, "x"), Err(NetworkError::Yaml(_))),
            "{text:?}"
        );
    }
}

/// A configuration with these versions from genesis on, and no dates.
fn with_versions(versions: &[&str]) -> Result<Vec<String>, String> {
    let mut text = "SECONDS_PER_SLOT: 12\n".to_owned();
    for (fork, version) in Fork::ALL.iter().zip(versions) {
        text += &[
            fork.name().replace("PHASE0", "GENESIS").as_str(),
            "_FORK_VERSION: ",
            version,
            "\n",
        ]
        .concat();
    }

    let network = Network::from_yaml(&text, "x").map_err(|error| error.to_string())?;
    Ok(Fork::ALL
        .iter()
        .filter_map(|fork| Some(network.fork_version(*fork)?.to_string()))
        .collect())
}

#[test]
fn versions_are_read_as_other_programs_save_them() {
    for (saved, expected) in [
        (
            &["0", "16777216", "100663296"][..],
            &["0x00000000", "0x01000000", "0x06000000"][..],
        ),
        (
            &["16871424", "'33648640'", "100757504"],
            &["0x01017000", "0x02017000", "0x06017000"],
        ),
        (&["16871424", "33648640"], &["0x01017000", "0x02017000"]),
        (&["100", "16777316"], &["0x00000064", "0x01000064"]),
        (&["2415919209"], &["0x90000069"]),
        (
            &["\"0X0000006F\"", "'0x0100006f'"],
            &["0x0000006f", "0x0100006f"],
        ),
        // Hexadecimal without its prefix.
        (&["01017000", "20000001"], &["0x01017000", "0x20000001"]),
        (&["1000006f"], &["0x1000006f"]),
        (&["90000069", "90000070"], &["0x90000069", "0x90000070"]),
        (&["10000038", "20000038"], &["0x10000038", "0x20000038"]),
    ] {
        assert_eq!(with_versions(saved).unwrap(), expected);
    }
}

#[test]
fn a_version_with_two_readings_or_none_is_refused() {
    assert_eq!(
        with_versions(&["16871424", "33648641"]).unwrap_err(),
        "GENESIS_FORK_VERSION: 16871424 is ambiguous: it could be 0x01017000 written as a \
         decimal number, or 0x16871424 without its prefix; write each fork version with 0x, as \
         the network's own config.yaml does"
    );

    for saved in [
        &["16871424"][..],
        &["0x01017000", "33648640"],
        &["0", "01000000", "33554432"],
    ] {
        assert!(
            with_versions(saved)
                .unwrap_err()
                .contains("as a decimal number"),
            "{saved:?}"
        );
    }

    for saved in [
        "4294967296",
        "1.6871424e+07",
        "-1",
        "+1",
        "0100",
        "0x1017000",
        "null",
        "",
    ] {
        let error = with_versions(&[saved]).unwrap_err();
        assert!(
            error.starts_with("GENESIS_FORK_VERSION: expected 4 bytes"),
            "{saved}: {error}"
        );
    }
}

#[test]
fn the_far_future_may_be_rounded_and_no_other_epoch() {
    let altair = |epoch: &str| {
        let text = format!(
            "{MINIMAL}ALTAIR_FORK_VERSION: 0x01000001\nALTAIR_FORK_EPOCH: {epoch}\nOTHER: {epoch}\n"
        );
        Network::from_yaml(&text, "x")
            .map(|network| network.fork_epoch(Fork::Altair))
            .map_err(|error| error.to_string())
    };

    for never in [
        "1.8446744073709552e+19",
        "18446744073709552000",
        "1.84467E+19",
        "Infinity",
        ".inf",
    ] {
        assert_eq!(altair(never), Ok(FAR_FUTURE_EPOCH), "{never}");
    }

    assert_eq!(altair("'74240'"), Ok(74_240));
    assert_eq!(altair("74240.0"), Ok(74_240));

    for unclear in ["7.424e+04", "74.240", "74.000", "1e30", "-1", "null"] {
        assert!(
            altair(unclear)
                .unwrap_err()
                .starts_with("ALTAIR_FORK_EPOCH: expected"),
            "{unclear}"
        );
    }
}

#[test]
fn a_beacon_nodes_answer_and_any_case_give_the_same_network() {
    let answer = "{\"data\":{\"PRESET_BASE\":\"minimal\",\"BLOB_SCHEDULE\":[{\"EPOCH\":\"1\"}],\n\t\
                  \"GENESIS_FORK_VERSION\":\"0x00000001\",\"SECONDS_PER_SLOT\":\"6\"}}";

    for text in [
        answer,
        &MINIMAL.to_uppercase(),
        &MINIMAL.to_lowercase(),
        &MINIMAL.replace('\n', "\r\n"),
    ] {
        assert_eq!(
            Network::from_yaml(text, "x").unwrap(),
            Network::from_yaml(MINIMAL, "x").unwrap(),
            "{text}"
        );
    }
}

#[test]
fn two_slot_lengths_must_agree_to_the_second() {
    let read = |seconds: u64, millis: u64| {
        let text = format!(
            "GENESIS_FORK_VERSION: 0x00000001\nSECONDS_PER_SLOT: {seconds}\nSLOT_DURATION_MS: {millis}\n"
        );
        Network::from_yaml(&text, "devnet").map(|network| network.slot_duration_ms())
    };

    assert_eq!(read(12, 12_000).unwrap(), 12_000);
    assert_eq!(read(2, 2_500).unwrap(), 2_500);
    let error = read(6, 12_000).unwrap_err().to_string();
    assert!(
        error.contains("SECONDS_PER_SLOT is 6, but SLOT_DURATION_MS is 12000"),
        "{error}"
    );
}

#[test]
fn a_schedule_differs_only_in_a_dated_fork() {
    let hoodi = Network::by_name("hoodi").unwrap();
    let compare = |later: &[(u32, Epoch)]| {
        let forks = [
            (0x5000_0910, 0),
            (0x6000_0910, 2_048),
            (0x7000_0910, 50_688),
        ];
        let forks = forks.iter().chain(later);
        let forks = forks.map(|(version, epoch)| (Version(version.to_be_bytes()), *epoch));
        let result = hoodi.compare_schedule(&forks.collect::<Vec<_>>());
        result
            .err()
            .map(|other| other.to_string())
            .unwrap_or_default()
    };

    let gloas = (0x8000_0910, 143_616);
    assert_eq!(
        compare(&[
            (0x7000_0910, 52_480),
            gloas,
            (0x9000_0910, FAR_FUTURE_EPOCH)
        ]),
        ""
    );
    assert!(compare(&[gloas, (0x9000_0910, 200_000)]).contains("0x90000910 at epoch 200000"));
    assert!(compare(&[(0x8000_0910, 150_000)]).contains("this node at epoch 143616"));
    assert!(compare(&[]).contains("no date for GLOAS"));

    let mainnet = Network::by_name("mainnet").unwrap();
    assert_eq!(
        mainnet.compare_schedule(&[(Version([7, 0, 0, 0]), 500_000)]),
        Err(OtherSchedule::Undated {
            fork: Fork::Gloas,
            epoch: 500_000
        })
    );
}
