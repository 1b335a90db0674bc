//! Checks the crate layers with `cargo metadata`: imports point down. `deny.toml` says who may use
//! which dependency.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[path = "layers/structure.rs"]
mod structure;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Crate, level, and what it may import. Tests may import `testkit` too, but break no layer.
const LAYERS: &[(&str, u8, &[&str])] = &[
    ("base", 0, &[]),
    ("crypto", 0, &[]),
    ("safety", 0, &[]),
    ("testkit", 0, &[]),
    ("net", 1, &["base"]),
    ("rules", 1, &["safety"]),
    ("beacon", 2, &["base", "net", "rules"]),
    ("keys", 2, &["base", "crypto", "rules"]),
    ("sidecar", 2, &["base", "net", "rules"]),
    ("status", 2, &["base", "safety", "rules"]),
    ("storage", 2, &["base", "rules"]),
    ("key-services", 3, &["base", "rules", "keys"]),
    ("keyholder", 3, &["base", "rules", "keys"]),
    ("postgres", 3, &["base", "rules", "storage"]),
    (
        "raft",
        3,
        &["base", "safety", "net", "rules", "status", "storage"],
    ),
    ("wire", 3, &["base", "safety", "rules", "keys", "status"]),
    (
        "client",
        4,
        &["base", "safety", "net", "rules", "keys", "wire"],
    ),
    ("signer", 4, &["base", "rules", "keys", "status", "raft"]),
    (
        "api",
        5,
        &[
            "base", "net", "rules", "keys", "status", "raft", "wire", "signer",
        ],
    ),
    (
        "node",
        6,
        &[
            "base",
            "net",
            "rules",
            "beacon",
            "keys",
            "status",
            "storage",
            "key-services",
            "keyholder",
            "postgres",
            "raft",
            "wire",
            "signer",
            "api",
        ],
    ),
    (
        "directory",
        7,
        &[
            "base", "safety", "net", "rules", "beacon", "keys", "storage", "raft", "wire",
            "client", "api", "node",
        ],
    ),
    (
        "operator-cluster",
        7,
        &[
            "base", "safety", "rules", "beacon", "keys", "status", "wire", "client", "node",
        ],
    ),
    (
        "dev",
        8,
        &[
            "base",
            "net",
            "rules",
            "keys",
            "status",
            "keyholder",
            "postgres",
            "raft",
            "wire",
            "client",
            "node",
            "directory",
        ],
    ),
    (
        "operator-keys",
        8,
        &[
            "base",
            "rules",
            "keys",
            "key-services",
            "keyholder",
            "postgres",
            "wire",
            "client",
            "node",
            "operator-cluster",
        ],
    ),
    (
        "hosts",
        9,
        &[
            "base",
            "safety",
            "net",
            "raft",
            "wire",
            "client",
            "directory",
            "operator-cluster",
            "operator-keys",
        ],
    ),
    (
        "restore",
        10,
        &[
            "base",
            "safety",
            "net",
            "rules",
            "keys",
            "status",
            "storage",
            "postgres",
            "raft",
            "client",
            "node",
            "directory",
            "operator-cluster",
            "operator-keys",
            "hosts",
        ],
    ),
    (
        "cli",
        11,
        &[
            "base",
            "net",
            "rules",
            "beacon",
            "keys",
            "sidecar",
            "status",
            "storage",
            "key-services",
            "keyholder",
            "postgres",
            "raft",
            "wire",
            "client",
            "api",
            "node",
            "directory",
            "operator-cluster",
            "dev",
            "operator-keys",
            "hosts",
            "restore",
        ],
    ),
    // The oracle stands outside the cluster and reads only what it answers.
    (
        "chaos-tests",
        3,
        &["base", "testkit", "net", "rules", "keys"],
    ),
];

/// Process-wide facilities, and the crate that installs each. Tests of other crates may use them to
/// read logs and metrics.
const ASSEMBLY: &[(&str, &str)] = &[
    ("tracing-subscriber", "node"),
    ("metrics-exporter-prometheus", "net"),
];

/// The dependencies that `rules` and `safety` may have besides data types: no I/O, clock,
/// randomness, logging or async.
const PURE: &[&str] = &[
    "consigner-safety",
    "hex",
    "rmp-serde",
    "serde",
    // Network files of the consensus specification are YAML; another crate reads the file.
    "serde-saphyr",
    "strsim",
    "serde_bytes",
    "serde_json",
    "sha2",
    "thiserror",
];

fn metadata() -> Metadata {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml");
    // Without the other packages: nothing is resolved, so nothing is downloaded.
    MetadataCommand::new()
        .manifest_path(manifest)
        .no_deps()
        .exec()
        .expect("cargo metadata")
}

fn crates(metadata: &Metadata) -> BTreeMap<String, &Package> {
    metadata
        .packages
        .iter()
        .map(|package| (short_name(&package.name).to_owned(), package))
        .collect()
}

fn short_name(package: &str) -> &str {
    package.strip_prefix("consigner-").unwrap_or(package)
}

fn layer(name: &str) -> &'static (&'static str, u8, &'static [&'static str]) {
    LAYERS
        .iter()
        .find(|(known, ..)| *known == name)
        .unwrap_or_else(|| panic!("{name} has no layer: add it to LAYERS"))
}

#[test]
fn the_table_lists_every_crate_in_its_folder() {
    let metadata = metadata();
    let crates = crates(&metadata);
    let known: BTreeSet<&str> = LAYERS.iter().map(|(name, ..)| *name).collect();

    assert_eq!(
        crates.keys().map(String::as_str).collect::<BTreeSet<_>>(),
        known
    );

    for (name, package) in crates {
        assert!(package.name.starts_with("consigner-"), "{name}");
        let folder = package.manifest_path.parent().unwrap().file_name().unwrap();
        assert!(name.ends_with(folder), "{name} is in the folder {folder}");
    }
}

#[test]
fn no_edge_points_up_or_sideways() {
    let metadata = metadata();
    for (name, package) in crates(&metadata) {
        let (_, level, may) = layer(&name);
        for dependency in package
            .dependencies
            .iter()
            .filter(|dependency| dependency.path.is_some())
        {
            let other = short_name(&dependency.name);
            if other == "testkit" && dependency.kind == DependencyKind::Development {
                continue;
            }
            assert!(may.contains(&other), "{name} must not import {other}");
            assert!(
                layer(other).1 < *level,
                "{name} (level {level}) imports {other} of level {}",
                layer(other).1
            );
        }
    }
}

#[test]
fn the_table_itself_points_down() {
    for (name, level, may) in LAYERS {
        for other in *may {
            assert!(layer(other).1 < *level, "{name} -> {other}");
        }
    }
}

#[test]
fn logging_and_the_exporter_belong_to_the_assembly() {
    let metadata = metadata();
    for (name, package) in crates(&metadata) {
        let normal = package
            .dependencies
            .iter()
            .filter(|dependency| dependency.kind == DependencyKind::Normal);
        for dependency in normal {
            let Some((_, owner)) = ASSEMBLY
                .iter()
                .find(|(global, _)| *global == dependency.name)
            else {
                continue;
            };
            assert!(
                name == *owner || name == "chaos-tests",
                "{name} names {}",
                dependency.name
            );
        }
    }
}

#[test]
fn rules_depend_on_nothing_that_acts() {
    let metadata = metadata();
    let crates = crates(&metadata);
    for name in ["rules", "safety"] {
        let normal = crates[name]
            .dependencies
            .iter()
            .filter(|dependency| dependency.kind == DependencyKind::Normal);
        for dependency in normal {
            assert!(
                PURE.contains(&dependency.name.as_str()),
                "{name} names {}: is it pure?",
                dependency.name
            );
        }
    }
}

#[test]
fn unsafe_code_is_forbidden_but_in_keys_and_crypto() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let workspace = std::fs::read_to_string(root.join("Cargo.toml")).unwrap();
    assert!(workspace.contains("unsafe_code = \"forbid\""));

    for (name, package) in crates(&metadata()) {
        let manifest = std::fs::read_to_string(&package.manifest_path).unwrap();
        let lints = manifest
            .split("[lints")
            .nth(1)
            .unwrap_or_else(|| panic!("{name} has no [lints]"));
        if ["crypto", "keys"].contains(&name.as_str()) {
            assert!(
                lints.contains("unsafe_code = \"deny\""),
                "{name} denies unsafe code and names its exceptions"
            );
        } else {
            assert!(
                lints.starts_with("]\nworkspace = true"),
                "{name} must take the lints of the workspace"
            );
        }
    }
}
