//! The files of a run: the directory of `consigner init`, with a node's folder for every machine.

use super::machine::CONNECTIONS_MAX;
use super::{Options, clients};
use crate::fleet::random_hex;
use crate::namespaces::network::address;
use crate::namespaces::process::run_step;
use crate::perimeter::credentials::{ADMIN, CLIENT, lay};
use consigner_testkit::init::Operator;
use serde_json::{Value, json};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

pub(super) async fn write(
    operator: &Operator,
    home: &Path,
    options: &Options,
    machines: RangeInclusive<u64>,
) -> io::Result<()> {
    let hosts: Vec<_> = machines.map(address).collect();
    let (founders, spares) = hosts.split_at(options.nodes as usize);

    // Some faults apply the first policy.
    let chain = clients::write_files(operator)?;
    let flags = format!("{chain} --client {CLIENT} --admin {ADMIN} --no-policy");
    let mut init = operator.init(founders, &flags);
    init.args(options.uses_threshold.then_some("--threshold"));
    run_step(init).await?;
    run_step(operator.configure(&settings(home, options).to_string())?).await?;

    // A directory takes at most seven hosts, but the folder of a node that is removed stays.
    for (id, host) in (options.nodes + 1..).zip(spares) {
        run_step(operator.on_cluster(&format!("init node {host}"))).await?;
        run_step(operator.on_cluster(&format!("init update --remove {id}"))).await?;
    }

    let passphrase = random_hex::<16>().map_err(io::Error::other)?;
    lay(home, &[("backup.pass".to_owned(), passphrase)]).map_err(io::Error::other)
}

/// All timing is the default. Snapshots are frequent, so that a run meets many.
fn settings(home: &Path, options: &Options) -> Value {
    // A second cluster that a fault forms has the keys only if they come from a source.
    let mut keys = if options.uses_threshold {
        json!({"threshold": {"exits": ["all"]}})
    } else {
        json!({"source": {"key-config-path": home.join("keys")}})
    };
    if !options.uses_keyholder {
        keys["keyholder"] = json!({"address": null});
    }

    json!({
        "api": {"connections-max": CONNECTIONS_MAX, "drain-delay": "1ms", "follower-requests": "auto"},
        "limits": {"admin": {"per-second": 0}, "failed-credentials": {"free": 0}},
        "keys": keys,
        "raft": {"snapshot-every": 200},
    })
}
