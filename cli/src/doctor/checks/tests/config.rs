//! Tests of the configuration checks, setting by setting.

use crate::doctor::checks::files::check_data_dir;
use crate::doctor::checks::keyholder;
use crate::doctor::host::Host;
use crate::doctor::local::examine_node;
use crate::doctor::offline::examine;
use crate::doctor::report::Finding;
use crate::doctor::report::Status::{self, Fail, Pass, Skip, Warn};
use crate::doctor::setup::NodeSetup;
use consigner_keys::FileUser;
use consigner_node::config::keyholder::Measurements;
use consigner_node::config::{Config, Origin, Settings, keys};
use consigner_node::user::User;
use consigner_testkit::pki::{Leaf, Subject};
use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::{Duration, SystemTime};

/// A configuration of `KEY=VALUE` words.
fn setup(words: &str) -> NodeSetup {
    let mut settings = Settings::default();
    for (key, value) in words
        .split_whitespace()
        .map(|word| word.split_once('=').unwrap())
    {
        settings.set(keys::find(key).unwrap(), value, Origin::COMMAND_LINE);
    }

    let config = Config::with_problems(&settings).0;
    NodeSetup {
        name: "node1".into(),
        settings,
        config,
        user: User::this_process(),
        start: Ok(Vec::new()),
    }
}

fn finding(id: &str, node: &NodeSetup, policy: Option<u64>) -> Finding {
    let finding = examine(node, policy)
        .into_iter()
        .find(|finding| finding.id == id)
        .unwrap();
    assert!(!finding.reason.contains("hunter2"), "{finding:?}");
    finding
}

fn status(id: &str, words: &str, policy: Option<u64>) -> Status {
    finding(id, &setup(words), policy).status
}

const CASES: &[(&str, &str, Status)] = &[
    ("access.bind", "api.listen=127.0.0.1:1", Pass),
    ("access.bind", "api.listen=[::1]:1", Pass),
    (
        "access.bind",
        "api.listen=10.0.0.1:1 api.ip-allowlist=10.0.0.0/8",
        Pass,
    ),
    ("access.bind", "api.listen=10.0.0.1:1", Warn),
    (
        "access.bind",
        "api.listen=10.0.0.1:1 api.ip-allowlist=0.0.0.0/0",
        Warn,
    ),
    (
        "access.bind",
        "api.listen=[::]:1 api.ip-allowlist=10.0.0.0/8",
        Warn,
    ),
    ("access.bind", "api.listen=0.0.0.0:1", Fail),
    (
        "access.bind",
        "api.listen=[::]:1 api.ip-allowlist=10.0.0.0/8,::/0",
        Fail,
    ),
    ("access.hosts", "api.host-allowlist=*", Fail),
    ("access.hosts", "metrics.host-allowlist=All", Fail),
    (
        "access.hosts",
        "api.host-allowlist=signer.example,10.0.0.1",
        Pass,
    ),
    ("access.hosts", "api.host-allowlist=none", Pass),
    ("access.clients", "api.clients=vc-1", Pass),
    ("access.clients", "api.clients=*", Fail),
    ("access.admin-ca", "", Warn),
    ("access.keymanager", "", Pass),
    (
        "access.keymanager",
        "keymanager.enabled=true keymanager.token-file=t",
        Warn,
    ),
    ("access.limits", "", Warn),
    (
        "access.limits",
        "limits.identity.per-second=5 token-door.listen=127.0.0.1:1",
        Pass,
    ),
    (
        "access.limits",
        "limits.identity.per-second=5 limits.failed-credentials.free=0",
        Pass,
    ),
    (
        "access.limits",
        "token-door.listen=127.0.0.1:1 limits.failed-credentials.free=0",
        Fail,
    ),
    ("access.audit", "", Pass),
    ("access.audit", "audit.enabled=false", Fail),
    ("tls.mutual", "", Pass),
    (
        "tls.mutual",
        "admin.listen=127.0.0.1:1 admin.tls.client-certificate=optional",
        Warn,
    ),
    ("tls.mutual", "token-door.listen=127.0.0.1:1", Warn),
    ("tls.mutual", "metrics.listen=10.0.0.1:1", Warn),
    ("tls.versions", "api.tls.min-version=1.3", Pass),
    ("tls.versions", "peer.tls.min-version=1.2", Warn),
    ("tls.files", "", Fail),
    ("tls.revocation", "api.tls.client-ca=c", Warn),
    ("tls.revocation", "api.tls.known-clients=k", Pass),
    ("tls.revocation", "api.tls.client-ca=c api.tls.crl=r", Pass),
    (
        "tls.key-services",
        "keys.sealer.aws-kms.endpoint=https://kms.example",
        Pass,
    ),
    (
        "tls.key-services",
        "keys.source.vault-kv.address=http://127.0.0.1:8200",
        Warn,
    ),
    ("tls.archive", "", Skip),
    ("archive.kept", "", Pass),
    ("archive.kept", "archive.retention-days=1", Warn),
    ("keys.sealer", "keys.sealer.local.passphrase-file=p", Warn),
    ("keys.sealer", "keys.keyholder.address=/run/k.sock", Pass),
    (
        "keys.sealer",
        "keys.keyholder.address=/run/k.sock keys.sealer.local.key-file=k",
        Warn,
    ),
    ("keys.sealer", "keys.sealer.use=vault-transit", Pass),
    ("keys.at-rest", "", Skip),
    (
        "keys.at-rest",
        "node.data-dir=c keys.sealer.local.key-file=c/k",
        Fail,
    ),
    (
        "keys.at-rest",
        "node.data-dir=c keys.sealer.local.key-file=c2/k",
        Pass,
    ),
    ("keys.development", "", Pass),
    ("keys.development", "keys.import.interop-count=64", Warn),
    (
        "keys.development",
        "keys.import.interop-count=64 api.listen=10.0.0.1:1",
        Fail,
    ),
    ("keys.development", "keys.import.raw-keys-file=k", Fail),
    ("keys.generation", "", Skip),
    ("keys.generation", "keys.import.interop-count=1", Warn),
    ("keys.rotation", "keys.sealer.local.key-file=k", Skip),
    (
        "keys.rotation",
        "keys.sealer.local.key-file=k keys.sealer.local.previous-key-files=old",
        Warn,
    ),
    ("keys.rotation", "keys.sealer.use=aws-kms", Skip),
    (
        "keys.rotation",
        "keys.sealer.use=aws-kms keys.sealer.local.previous-key-files=old",
        Warn,
    ),
    (
        "keys.at-rest",
        "node.data-dir=c keys.sealer.use=aws-kms keys.sealer.local.previous-key-files=c/old",
        Fail,
    ),
    (
        "keys.credentials",
        "keys.source.vault-kv.address=https://v",
        Pass,
    ),
    (
        "keys.credentials",
        "keys.source.vault-kv.address=https://v keys.source.vault-kv.auth=approle",
        Pass,
    ),
    (
        "keys.credentials",
        "keys.source.vault-kv.address=https://v keys.source.vault-kv.token-file=t",
        Warn,
    ),
    ("keys.credentials", "keys.sealer.aws-kms.key-id=k", Pass),
    (
        "keys.credentials",
        "keys.sealer.aws-kms.key-id=k keys.sealer.aws-kms.profile=prod",
        Warn,
    ),
    (
        "keys.credentials",
        "oauth.jwks-url=https://user:hunter2@idp.example",
        Fail,
    ),
    (
        "keys.credentials",
        "oauth.jwks-url=https://hunter2@idp.example/v1?x=a@b",
        Fail,
    ),
    (
        "keys.credentials",
        "oauth.jwks-url=https://idp.example/a@b oauth.issuer=ops@example.org",
        Pass,
    ),
    (
        "keys.credentials",
        "archive.postgres.url=postgres://writer@db/archive",
        Pass,
    ),
    (
        "keys.credentials",
        "archive.postgres.url=postgres://writer:hunter2@db/archive",
        Fail,
    ),
];

#[test]
fn each_setting_gets_its_status() {
    for (id, words, expected) in CASES {
        assert_eq!(status(id, words, None), *expected, "{id}: {words}");
    }
}

#[test]
fn an_applied_policy_names_clients_and_sets_rates() {
    assert_eq!(status("access.clients", "api.clients=*", Some(0)), Fail);
    assert_eq!(status("access.clients", "api.clients=*", Some(3)), Pass);
    assert_eq!(status("access.limits", "", Some(3)), Pass);
}

#[test]
fn each_missing_protection_of_the_key_manager_counts() {
    for (words, expected) in [
        ("keymanager.token-file=t", Pass),
        (
            "keymanager.token-file=t keymanager.tls.client-certificate=optional",
            Pass,
        ),
        ("keymanager.token-file=t keymanager.listen=10.0.0.1:1", Warn),
        ("keymanager.token-file=t keymanager.rate.per-second=0", Warn),
        ("keymanager.token-file=t audit.enabled=false", Fail),
        ("", Warn),
        ("keymanager.tls.client-certificate=optional", Fail),
    ] {
        let words = format!("keymanager.enabled=true keymanager.listen=127.0.0.1:1 {words}");
        assert_eq!(
            status("access.keymanager", &words, None),
            expected,
            "{words}"
        );
    }
}

#[test]
fn weaker_connections_to_the_database_count() {
    for (words, expected) in [
        (
            "url=postgres://w@db/a ca=c cert=c key=k password-file=p",
            Pass,
        ),
        ("url=postgres://w@db/a insecure-no-tls=true", Fail),
        ("url=postgres://w@db/a ca=c password-file=p", Warn),
        (
            "url=postgres://w@db/a ca=c cert=c key=k password-file=p channel-binding=prefer",
            Warn,
        ),
        (
            "url=postgres://w@db/a ca=c cert=c key=k channel-binding=prefer",
            Pass,
        ),
    ] {
        let words: String = words
            .split(' ')
            .map(|word| format!("archive.postgres.{word} "))
            .collect();
        assert_eq!(status("tls.archive", &words, None), expected, "{words}");
        assert_eq!(status("archive.kept", &words, None), Pass, "{words}");
    }
}

#[test]
fn modes_and_ages_of_files_count() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    let file = File::create(&key).unwrap();
    let sealer = format!("keys.sealer.local.key-file={}", key.display());

    for (mode, expected) in [(0o600, Pass), (0o400, Pass), (0o640, Fail), (0o604, Fail)] {
        file.set_permissions(Permissions::from_mode(mode)).unwrap();
        assert_eq!(status("files.secrets", &sealer, None), expected, "{mode:o}");
    }

    assert_eq!(
        status("files.secrets", &format!("{sealer}-gone"), None),
        Fail
    );

    for (days, expected) in [(3, Pass), (366, Warn)] {
        file.set_modified(SystemTime::now() - Duration::from_secs(days * 86_400))
            .unwrap();
        assert_eq!(status("keys.rotation", &sealer, None), expected, "{days}");
    }

    for (mode, expected) in [(0o700, Pass), (0o755, Warn), (0o777, Fail)] {
        std::fs::set_permissions(&dir, Permissions::from_mode(mode)).unwrap();
        assert_eq!(
            status(
                "files.data",
                &format!("node.data-dir={}", dir.path().display()),
                None
            ),
            expected,
            "{mode:o}"
        );
    }
}

#[test]
fn the_path_in_a_fix_is_quoted() {
    let dir = tempfile::Builder::new().prefix("r&d").tempdir().unwrap();
    std::fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
    let path = dir.path().display();

    let result = check_data_dir(&setup(&format!("node.data-dir={path}")));

    assert_eq!(result.fix, Some(format!("chmod 700 '{path}'")));
}

#[test]
fn a_secret_counts_even_if_the_node_does_not_read_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for key in [
        "keymanager.token-file",
        "keymanager.tls.key",
        "keys.source.vault-kv.secret-id-file",
    ] {
        for (mode, expected) in [(0o600, Pass), (0o644, Fail)] {
            std::fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            let words = format!("{key}={}", file.path().display());
            assert_eq!(
                status("files.secrets", &words, None),
                expected,
                "{key} {mode:o}"
            );
        }
    }
}

#[test]
fn owners_and_groups_of_files_count() {
    let file = tempfile::NamedTempFile::new().unwrap();
    // Root may own any file of a node, so as root the test gives this one to another user. Other
    // users need not.
    let _given = std::os::unix::fs::chown(&file, Some(54_321), None);
    let metadata = file.as_file().metadata().unwrap();
    let (owner, group) = (metadata.uid(), metadata.gid());
    let mut node = setup(&format!(
        "keymanager.enabled=true keymanager.token-file={}",
        file.path().display()
    ));

    for (id, mode, uid, gid, expected) in [
        // A Kubernetes volume with fsGroup: the node can read only through the group.
        ("files.secrets", 0o440, owner + 1, group, Pass),
        ("files.secrets", 0o444, owner + 1, group, Fail),
        ("files.secrets", 0o440, owner + 1, group + 1, Fail),
        ("files.secrets", 0o640, owner, group, Fail),
        ("files.owners", 0o600, owner, group, Pass),
        (
            "files.owners",
            0o600,
            owner + 1,
            group,
            if owner == 0 { Pass } else { Fail },
        ),
    ] {
        std::fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
        node.user.reader = FileUser {
            uid,
            groups: vec![gid],
        };

        assert_eq!(
            finding(id, &node, None).status,
            expected,
            "{id} {mode:o} {uid}:{gid}"
        );
    }
}

#[test]
fn others_may_read_the_configuration_but_not_change_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut node = setup("");
    node.settings.file = file.path().to_owned();

    for (mode, expected) in [(0o644, Pass), (0o664, Fail), (0o646, Fail)] {
        std::fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
        assert_eq!(
            finding("files.config", &node, None).status,
            expected,
            "{mode:o}"
        );
    }
}

#[test]
fn a_data_directory_in_memory_fails() {
    if std::fs::read_to_string("/proc/mounts")
        .is_ok_and(|mounts| mounts.contains(" /dev/shm tmpfs "))
    {
        let findings = examine_node(
            &Host::local(),
            &setup("node.data-dir=/dev/shm/not-made-yet"),
            None,
        );
        assert_eq!(
            findings
                .iter()
                .find(|finding| finding.id == "host.volume")
                .unwrap()
                .status,
            Fail
        );
    }
}

#[test]
fn literal_credentials_are_counted_by_kind() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.yaml");
    let node = setup(&format!(
        "keys.source.key-config-path={}",
        dir.path().display()
    ));
    let raw = format!("type: file-raw\nprivateKey: \"0x{}\"\n", "1a".repeat(32));
    let vault = "type: hashicorp\nserverHost: v\nkeyPath: /k\n";
    let aws = "type: aws-secret\nregion: r\nsecretName: s\n";
    let azure = "type: azure-secret\nvaultName: v\nsecretName: s\n";

    for (text, expected, expected_reason) in [
        (
            format!("{raw}---\n{raw}"),
            Fail,
            "2 key configuration document(s) with a private key",
        ),
        (format!("{vault}token: hunter2\n"), Fail, "a Vault token"),
        (
            format!("{aws}accessKeyId: a\nsecretAccessKey: hunter2\n"),
            Fail,
            "an AWS secret key",
        ),
        (
            format!("{azure}clientSecret: hunter2\n"),
            Fail,
            "an Azure client secret",
        ),
        (
            format!("{vault}authMethod: KUBERNETES\nkubernetesRole: r\n"),
            Pass,
            "no key configuration file",
        ),
        (
            format!("{aws}authenticationMode: ENVIRONMENT\n"),
            Pass,
            "no key configuration file",
        ),
    ] {
        std::fs::write(&file, &text).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();

        let found = finding("keys.credentials", &node, None);
        assert!(
            found.status == expected && found.reason.contains(expected_reason),
            "{text}: {found:?}"
        );
    }
}

#[test]
fn shared_authorities_and_wrong_names_count() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["a", "b"] {
        let leaf = Leaf::self_signed(
            &Subject::named(name).dns(&format!("{name}.example")),
            |_| {},
        );
        std::fs::write(dir.path().join(name), leaf.cert).unwrap();
    }

    let base = "node.name=b peer.advertise=b.example:1 api.advertise-url=https://a.example \
                api.tls.cert=@a api.tls.key=@k api.tls.client-ca=@a peer.tls.cert=@b peer.tls.key=@k peer.tls.ca=@b";
    for (id, words, expected) in [
        ("tls.separate-cas", "", Pass),
        ("tls.separate-cas", "peer.tls.ca=@a", Warn),
        ("tls.separate-cas", "peer.tls.cert=@a", Warn),
        ("access.admin-ca", "api.tls.admin-ca=@b", Pass),
        ("access.admin-ca", "api.tls.admin-ca=@a", Warn),
        ("tls.names", "", Pass),
        ("tls.names", "api.advertise-url=https://b.example", Fail),
        ("tls.names", "peer.advertise=a.example:1", Fail),
        ("tls.names", "node.name=a", Fail),
    ] {
        let all = format!("{base} {words}").replace('@', &format!("{}/", dir.path().display()));
        assert_eq!(status(id, &all, None), expected, "{id}: {words}");
    }
}

#[test]
fn a_keyholder_is_judged_by_its_configuration_and_by_what_the_operator_expects() {
    let enclave = format!(
        "keys.keyholder.address=vsock:16 keys.keyholder.pcr0={}",
        "aa".repeat(48)
    );
    let nothing = Measurements::default();
    let image = |byte| Measurements {
        pcr0: vec![[byte; 48]],
        ..Measurements::default()
    };

    for (words, named, expected) in [
        ("", &nothing, Skip),
        ("", &image(0xaa), Fail),
        (
            "keys.keyholder.address=child keys.sealer.local.key-file=k",
            &nothing,
            Pass,
        ),
        ("keys.keyholder.address=/run/k.sock", &image(0xaa), Fail),
        (&enclave, &nothing, Pass),
        (&enclave, &image(0xaa), Pass),
        (&enclave, &image(0xbb), Fail),
        (
            &format!("{enclave} keys.sealer.local.key-file=k"),
            &nothing,
            Warn,
        ),
    ] {
        assert_eq!(
            keyholder::check_configured(&setup(words).config, named).status,
            expected,
            "{words}"
        );
    }

    assert_eq!(status("keys.enclave", &enclave, None), Pass);
}
