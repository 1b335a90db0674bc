//! Tests of the configuration: the example file, precedence, and the message for each mistake.

mod key;

use super::error::Origin;
use super::keys::{Form, KEYS, Key, find};
use super::tree::{Tree, Value};
use super::{Config, ConfigError, FlagValue, LogFormat, load, web3signer};
use consigner_api::FollowerRequests;
use std::path::{Path, PathBuf};
use std::time::Duration;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/consigner.example.yaml");

/// The minimal configuration.
pub(crate) const MINIMAL: &str = "\
node: {id: 1, name: node1, data-dir: data}
cluster: {id: 000102030405060708090a0b0c0d0e0f}
api:
  clients: [vc]
  tls: {cert: a.pem, key: a-key.pem, client-ca: ca.pem}
peer:
  listen: 127.0.0.1:9001
  tls: {cert: p.pem, key: p-key.pem, ca: ca.pem}
keys: {sealer: {local: {key-file: sealing.key}}}
";

fn written(text: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("consigner.yaml");
    std::fs::write(&file, text).unwrap();
    (dir, file)
}

pub(crate) fn loaded(
    text: &str,
    environment: &[(&str, &str)],
    flags: &[FlagValue],
) -> Result<Config, ConfigError> {
    let (_dir, file) = written(text);
    let environment = environment
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    load(&file, environment, flags).map(|loaded| loaded.config)
}

#[test]
fn a_file_that_windows_saved_means_the_same() {
    let example = std::fs::read_to_string(EXAMPLE).unwrap();
    let (_dir, file) = written(&example);
    let plain = load(&file, [], &[]).unwrap().config;

    let saved = format!("\u{feff}{}", example.replace('\n', "\r\n"));
    for bytes in [
        saved.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        saved.into_bytes(),
    ] {
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(load(&file, [], &[]).unwrap().config, plain);
    }

    std::fs::write(&file, b"node:\n  name: Z\xfcrich\n").unwrap();
    let refusal = load(&file, [], &[]).unwrap_err().to_string();
    assert!(
        refusal.contains("line 2 is not UTF-8 or UTF-16 text"),
        "{refusal}"
    );

    let refusal = loaded("node:\n  id:\u{a0}1\n  name: a\n", &[], &[])
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("line 2 has a no-break space"), "{refusal}");
}

#[test]
fn the_example_file_is_a_configuration() {
    let config = load(Path::new(EXAMPLE), [], &[]).unwrap().config;

    assert_eq!(config.node.name, "node1");
    assert_eq!(config.api.follower_requests, FollowerRequests::Auto);
    assert_eq!(config.log.format, LogFormat::Json);
    assert_eq!(
        config.raft,
        consigner_raft::Timing::default(),
        "tests of raft run with the defaults of the table"
    );

    let beside = Path::new(EXAMPLE).parent().unwrap();
    assert_eq!(
        config.api.listener.tls_files()[0],
        ("cert", beside.join("tls/api.pem").as_path()),
        "relative to the file"
    );
    assert_eq!(config.node.data_dir, Path::new("/var/lib/consigner"));
}

#[test]
fn defaults_fill_what_is_not_set() {
    let config = loaded(MINIMAL, &[], &[]).unwrap();

    assert_eq!(
        config.api.listener.listen,
        "127.0.0.1:9000".parse().unwrap()
    );
    assert_eq!(config.api.admins, Vec::<String>::new());
    assert_eq!(config.api.advertise_url, None);
    assert_eq!(config.peer.advertise, "127.0.0.1:9001");
    assert_eq!(config.network.name_or_file, "mainnet");
    assert_eq!(
        config.metrics.unwrap().listen,
        "127.0.0.1:9002".parse().unwrap()
    );
    assert_eq!(config.keys.import.interop_count, 0);
    assert!(
        config.api.listener.host_allowlist.allows("localhost:1")
            && !config.api.listener.host_allowlist.allows("example.org")
    );
}

#[test]
fn only_the_files_of_consigner_dev_configure_development_nodes() {
    let is_development = |header: &str, import: &str, listen: &str| {
        let text = MINIMAL.replace(
            "key-file: sealing.key}}",
            &format!("key-file: sealing.key}}}}, import: {import}"),
        );
        let text = header.to_owned() + &text.replace("127.0.0.1:9001", listen);
        loaded(&text, &[], &[]).unwrap().is_development()
    };
    let (here, elsewhere) = ("127.0.0.1:9001", "10.0.0.1:9001");
    // As every release has written it.
    let dev =
        "# Written by `consigner dev` at every start; change it with --config-overlay instead.\n";

    for (import, listen, is_so_from_dev) in [
        ("{}", here, false),
        ("{raw-keys-file: secrets}", here, false),
        ("{interop-count: 0}", here, true),
        ("{interop-count: 0}", elsewhere, false),
        ("{interop-count: 1}", here, true),
        ("{interop-count: 1}", elsewhere, true),
    ] {
        assert!(!is_development("", import, listen), "{import} {listen}");
        let from_dev = is_development(dev, import, listen);
        assert_eq!(from_dev, is_so_from_dev, "{import} {listen}");
    }

    let variable = [("CONSIGNER_KEYS_IMPORT_INTEROP_COUNT", "1")];
    assert!(!loaded(MINIMAL, &variable, &[]).unwrap().is_development());
    assert!(
        !load(Path::new(EXAMPLE), [], &[])
            .unwrap()
            .config
            .is_development()
    );
}

#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_file() {
    let text = format!("{MINIMAL}log: {{level: warn}}\n");
    let flag = |level: &str| FlagValue {
        key: find("log.level").unwrap(),
        text: level.into(),
    };

    assert_eq!(loaded(&text, &[], &[]).unwrap().log.level, "warn");
    assert_eq!(
        loaded(&text, &[("CONSIGNER_LOG_LEVEL", "debug")], &[])
            .unwrap()
            .log
            .level,
        "debug"
    );
    let all = loaded(&text, &[("CONSIGNER_LOG_LEVEL", "debug")], &[flag("error")]).unwrap();
    assert_eq!(all.log.level, "error");
}

#[test]
fn minutes_may_be_written_as_in_flags() {
    for text in ["3m", "3min"] {
        let config = loaded(MINIMAL, &[("CONSIGNER_API_IDLE_TIMEOUT", text)], &[]).unwrap();
        assert_eq!(config.api.idle_timeout, Duration::from_secs(180), "{text}");
    }
}

#[test]
fn web3signer_flags_set_parts_of_an_address() {
    let api = |line: &str| {
        let (_dir, file) = written(MINIMAL);
        let words: Vec<_> = line.split(' ').map(Into::into).collect();
        let (line, _) = web3signer::CommandLine::split(&words, |_| None);
        super::resolve(&web3signer::gather(Some(&file), true, &[], &[], &line))
            .unwrap()
            .config
            .api
    };

    let both = api("--http-listen-host=0.0.0.0 --http-listen-port=9999");
    assert_eq!(both.listener.listen, "0.0.0.0:9999".parse().unwrap());
    assert_eq!(
        api("--http-listen-host=::1").listener.listen,
        "[::1]:9000".parse().unwrap()
    );
    assert_eq!(
        api("--idle-connection-timeout-seconds=30").idle_timeout,
        Duration::from_secs(30)
    );
}

#[test]
fn variables_and_flags_of_all_keys_are_different() {
    for name in [Key::variable, Key::flag] {
        let mut names: Vec<String> = KEYS.iter().map(name).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), KEYS.len());
    }

    assert_eq!(
        find("api.tls.client-ca").unwrap().variable(),
        "CONSIGNER_API_TLS_CLIENT_CA"
    );
}

/// Fails for a row of the table that nothing reads.
#[test]
fn every_number_time_and_switch_refuses_other_text() {
    let forms = [
        Form::Id,
        Form::Count,
        Form::Bytes,
        Form::Duration,
        Form::Switch,
    ];

    for key in KEYS.iter().filter(|key| forms.contains(&key.form)) {
        let error = loaded(MINIMAL, &[(key.variable().as_str(), "x")], &[]).expect_err(key.path);
        assert!(
            error.0.iter().any(|problem| problem.key == key.path),
            "{}: {error}",
            key.path
        );
    }
}

#[test]
fn a_foreign_variable_is_a_remark_not_an_error() {
    let (_dir, file) = written(MINIMAL);
    let variables = [
        ("CONSIGNER_API_LISTENN".to_owned(), "x".to_owned()),
        ("HOME".to_owned(), "/".to_owned()),
    ];

    let loaded = load(&file, variables, &[]).unwrap();

    assert_eq!(loaded.remarks.len(), 1);
    assert!(
        loaded.remarks[0].contains("did you mean CONSIGNER_API_LISTEN?"),
        "{:?}",
        loaded.remarks
    );
}

/// Text added to the minimal configuration, line (within the addition, from 1), key, and a part of
/// the message.
const MISTAKES: &[(&str, usize, &str, &str)] = &[
    (
        "metrics: {listn: 1}",
        1,
        "metrics.listn",
        "did you mean \"metrics.listen\"?",
    ),
    (
        "metrics:\n  lisen: 127.0.0.1:1",
        2,
        "metrics.lisen",
        "did you mean \"metrics.listen\"?",
    ),
    ("netwrk: mainnet", 1, "netwrk", "did you mean \"network\"?"),
    (
        "pid-file: x",
        1,
        "pid-file",
        "did you mean \"node.pid-file\"?",
    ),
    (
        "zzz: {}",
        1,
        "zzz",
        "expected one of node, cluster, network",
    ),
    (
        "metrics: {listen: 9002}",
        1,
        "metrics.listen",
        "\"9002\" is invalid; expected IP:PORT",
    ),
    (
        "metrics: {listen: \"example.org:9002\"}",
        1,
        "metrics.listen",
        "expected IP:PORT",
    ),
    (
        "metrics: {listen: [a, b]}",
        1,
        "metrics.listen",
        "expected IP:PORT",
    ),
    (
        "metrics: 9002",
        1,
        "metrics",
        "a mapping of settings is expected",
    ),
    (
        "metrics: {enabled: maybe}",
        1,
        "metrics.enabled",
        "true or false",
    ),
    (
        "metrics: {host-allowlist: [\"*\", a]}",
        1,
        "metrics.host-allowlist",
        "must be its only entry",
    ),
    (
        "metrics: {host-allowlist: [\"http://a\"]}",
        1,
        "metrics.host-allowlist",
        "is not a host name",
    ),
    ("network: mainet", 1, "network", "mainnet, hoodi"),
    (
        "genesis-validators-root: 0x12",
        1,
        "genesis-validators-root",
        "32 bytes of hexadecimal",
    ),
    (
        "log: {level: loud}",
        1,
        "log.level",
        "one of off, error, warn, info, debug, trace",
    ),
    ("log:\n  format: xml", 2, "log.format", "one of text, json"),
    (
        "traces: {endpoint: \"collector:4318\"}",
        1,
        "traces.endpoint",
        "expected http:// or https://",
    ),
    (
        "traces: {endpoint: \"http://a\", sample-ratio: 1.5}",
        1,
        "traces.sample-ratio",
        "from 0 to 1",
    ),
    (
        "traces: {endpoint: \"http://a\", sample-ratio: NaN}",
        1,
        "traces.sample-ratio",
        "from 0 to 1",
    ),
    (
        "traces: {endpoint: \"http://a\", ca: ca.pem}",
        1,
        "traces.ca",
        "use https://",
    ),
    (
        "traces: {sample-ratio: 0.1}",
        1,
        "traces.sample-ratio",
        "set without traces.endpoint",
    ),
    (
        "raft: {heartbeat: 50}",
        1,
        "raft.heartbeat",
        "a duration with a unit",
    ),
    (
        "raft: {heartbeat: 0ms}",
        1,
        "raft.heartbeat",
        "a duration with a unit",
    ),
    ("raft: {election: bultin}", 1, "raft.election", "is invalid"),
    (
        "raft: {snapshot-every: 0}",
        1,
        "raft.snapshot-every",
        "from 1 up",
    ),
    (
        "raft: {snapshot-bytes: 1MiB}",
        1,
        "raft.snapshot-bytes",
        "at least 16MiB",
    ),
    (
        "disk: {stop-percent: 100}",
        1,
        "disk.stop-percent",
        "at most 99",
    ),
    (
        "disk: {warn-percent: 95}",
        1,
        "disk.warn-percent",
        "less than disk.stop-percent",
    ),
    (
        "raft: {heartbeat: 18446744073709551615s}",
        1,
        "raft.heartbeat",
        "is invalid",
    ),
    ("raft: {lease: 9999s}", 1, "raft.lease", "must lie between"),
    (
        "log: {level: info}\nlog: {level: warn}",
        2,
        "",
        "\"log\" is already set in line",
    ),
    ("log: &a {level: info}", 1, "", "anchors"),
    ("log: *a", 1, "", ""),
    ("log: {level: info", 1, "", "not YAML"),
    ("---\nlog: {}", 2, "", "a second document"),
];

#[test]
fn every_mistake_is_named_with_file_line_key_and_what_is_allowed() {
    let above = MINIMAL.lines().count();
    for (addition, line, key, expected) in MISTAKES {
        let (_dir, file) = written(&format!("{MINIMAL}{addition}\n"));
        let error = load(&file, [], &[]).expect_err(addition);

        let problem = &error.0[0];
        assert_eq!(problem.key, *key, "{addition}: {error}");
        assert!(problem.what.contains(expected), "{addition}: {error}");

        let Origin::File {
            file: named,
            line: at,
        } = &problem.origin
        else {
            panic!("{addition}: {error}")
        };
        assert_eq!(named, &file, "{addition}");
        assert_eq!(*at, above + line, "{addition}: {error}");
    }
}

#[test]
fn what_is_missing_is_named_all_at_once() {
    let error = loaded("node: {id: 1}", &[], &[]).unwrap_err();

    let missing: Vec<&str> = error.0.iter().map(|problem| problem.key.as_str()).collect();
    let mut required: Vec<&str> = KEYS
        .iter()
        .filter(|key| key.required && key.path != "node.id")
        .map(|key| key.path)
        .collect();
    let mut sorted = missing.clone();
    sorted.sort_by_key(|path| {
        required
            .iter()
            .position(|known| known == path)
            .unwrap_or(usize::MAX)
    });

    // Which keys are needed here depends on others (a PKCS#12 file, another sealer): the table
    // calls none required.
    required.extend([
        "api.tls.cert",
        "api.tls.key",
        "api.tls.client-ca",
        "keys.sealer.local.key-file",
    ]);

    assert_eq!(sorted, required);
    assert!(
        error.to_string().contains("node.name: missing; a name of"),
        "{error}"
    );
}

#[test]
fn a_wrong_variable_or_flag_is_named_as_such() {
    let error = loaded(MINIMAL, &[("CONSIGNER_NODE_ID", "0")], &[]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "environment variable CONSIGNER_NODE_ID: node.id: \"0\" is invalid; expected a whole \
         number from 1 up"
    );

    let flag = FlagValue {
        key: find("node.id").unwrap(),
        text: "x".into(),
    };
    assert!(
        loaded(MINIMAL, &[], &[flag])
            .unwrap_err()
            .to_string()
            .starts_with("flag --node-id: node.id")
    );
}

#[test]
fn an_address_nobody_can_connect_to_needs_an_advertised_one() {
    let text = MINIMAL.replace("127.0.0.1:9001", "0.0.0.0:9001");
    let error = loaded(&text, &[], &[]).unwrap_err();
    assert_eq!(error.0[0].key, "peer.advertise");

    let text = text.replace(
        "listen: 0.0.0.0:9001",
        "listen: 0.0.0.0:9001\n  advertise: node1:9001",
    );
    assert_eq!(
        loaded(&text, &[], &[]).unwrap().peer.advertise,
        "node1:9001"
    );
}

#[test]
fn scalars_keep_their_text() {
    let text = MINIMAL.replace(
        "000102030405060708090a0b0c0d0e0f",
        "00000000000000000000000000000010",
    );
    let config = loaded(&text, &[], &[]).unwrap();

    assert_eq!(
        hex::encode(config.cluster_id.0),
        "00000000000000000000000000000010"
    );
}

#[test]
fn a_file_that_is_missing_or_binary_is_said() {
    let error = load(Path::new("/nonexistent/consigner.yaml"), [], &[]).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("/nonexistent/consigner.yaml: cannot be read"),
        "{error}"
    );

    let (_dir, file) = written("");
    std::fs::write(&file, b"\x89PNG\r\n").unwrap();
    assert!(
        load(&file, [], &[])
            .unwrap_err()
            .to_string()
            .contains("cannot be read")
    );
}

#[test]
fn files_that_are_not_there_are_named_by_key() {
    let (_dir, file) = written(MINIMAL);
    let config = load(&file, [], &[]).unwrap().config;

    let error = config.check_files(&file).unwrap_err();

    let keys: Vec<&str> = error.0.iter().map(|problem| problem.key.as_str()).collect();
    assert!(
        keys.contains(&"api.tls.cert") && keys.contains(&"keys.sealer.local.key-file"),
        "{error}"
    );
}

#[test]
fn a_tree_merges_and_survives_being_written() {
    let mut tree = Tree::map();
    tree.set("a.b", Tree::text("0x10"));
    tree.set("a.c", Tree::list(["x", "true"]));

    tree.merge(Tree::parse("a: {b: over, d: 1}\ne: null").unwrap());
    let text = serde_saphyr::to_string(&tree).unwrap();
    let mut again = Tree::parse(&text).unwrap();

    let mut expected = Tree::map();
    expected.set("a.b", Tree::text("over"));
    expected.set("a.c", Tree::list(["x", "true"]));
    expected.set("a.d", Tree::text("1"));
    expected.set(
        "e",
        Tree {
            line: 0,
            value: Value::Null,
        },
    );

    forget_lines(&mut again);
    assert_eq!(again, expected, "{text}");
}

fn forget_lines(tree: &mut Tree) {
    tree.line = 0;
    match &mut tree.value {
        Value::List(items) => items.iter_mut().for_each(forget_lines),
        Value::Map(entries) => entries
            .iter_mut()
            .for_each(|(_, value)| forget_lines(value)),
        Value::Null | Value::Text(_) => {}
    }
}
