//! Tests of Web3Signer's options: each source, their precedence, and the messages when a start is
//! refused.

use super::options::{self, Meaning, Shape};
use super::{CommandLine, convert, gather};
use crate::config::tests::MINIMAL;
use crate::config::{Config, Settings, keys, resolve};
use std::ffi::OsString;
use std::path::Path;

const PASSWORD: &str = "hunter2";

fn pairs(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

/// Our file and Web3Signer's, which is `THEIRS` in a command line.
struct Site(tempfile::TempDir);

impl Site {
    fn new(ours: &str, theirs: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(
            dir.path().join("ours.yaml"),
            format!("{MINIMAL}{ours}").replace(":9001", ":9003"),
        )
        .unwrap();
        std::fs::write(dir.path().join("theirs.yaml"), theirs).unwrap();
        Self(dir)
    }

    fn line(&self, line: &str) -> CommandLine {
        let path = |name| self.0.path().join(name).display().to_string();
        let line = line
            .replace("THEIRS", &path("theirs.yaml"))
            .replace("OURS", &path("ours.yaml"));
        let words: Vec<OsString> = line.split_whitespace().map(Into::into).collect();
        CommandLine::split(&words, |_| None).0
    }

    fn settings(&self, line: &str, variables: &[(&str, &str)]) -> Settings {
        gather(
            Some(&self.0.path().join("ours.yaml")),
            true,
            &pairs(variables),
            &[],
            &self.line(line),
        )
    }

    fn config(&self, line: &str, variables: &[(&str, &str)]) -> Config {
        resolve(&self.settings(line, variables))
            .unwrap_or_else(|error| panic!("{line}: {error}"))
            .config
    }

    fn refusal(&self, line: &str, variables: &[(&str, &str)]) -> String {
        resolve(&self.settings(line, variables))
            .expect_err(line)
            .to_string()
    }
}

#[test]
fn every_option_has_names_of_its_own_and_every_key_exists() {
    for option in options::all() {
        assert!(
            option
                .names()
                .all(|name| options::find(name) == Some(option)),
            "{option:?}"
        );

        if let Meaning::Key(key, _) = option.meaning {
            assert_eq!(keys::find(key.path), Some(key));
            assert_eq!(
                key.form.is_list(),
                matches!(option.shape, Shape::List(_)),
                "{key}"
            );
        }
    }
}

#[test]
fn flags_variables_and_the_file_say_the_same() {
    let theirs = "http-listen-host: 0.0.0.0\nhttp-listen-port: 9500\nhttp-host-allowlist: [a, b]\nlogging: ALL\n\
                  metrics-enabled: true\neth2.network: HOODI\neth2.enable-key-manager-api: true\neth1.chain-id: 1\n";
    let site = Site::new("", theirs);

    let config = site.config("--config-file THEIRS", &[]);
    assert_eq!(config.api.listener.listen, "0.0.0.0:9500".parse().unwrap());
    assert_eq!(
        config.metrics.as_ref().unwrap().listen,
        "127.0.0.1:9001".parse().unwrap()
    );
    assert_eq!(
        (
            config.network.name_or_file.as_str(),
            config.log.level.as_str()
        ),
        ("hoodi", "trace")
    );
    assert!(config.keymanager.is_some() && config.api.listener.host_allowlist.allows("b"));

    for line in [
        "--http-listen-host=0.0.0.0 --http-listen-port=9500 --http-host-allowlist=a,b --logging=all \
         --metrics-enabled=TRUE eth2 --network=hoodi --key-manager-api-enabled=true",
        "--http-listen-host 0.0.0.0 --http-listen-port 9500 --http-host-allowlist a --http-host-allowlist b -l ALL \
         --metrics-category HTTP JVM --metrics-enabled eth2 --enable-key-manager-api true --network hoodi",
    ] {
        assert_eq!(site.config(line, &[]), config, "{line}");
    }

    let variables = [
        ("WEB3SIGNER_HTTP_LISTEN_HOST", "0.0.0.0"),
        ("WEB3SIGNER_HTTP_LISTEN_PORT", "9500"),
        ("WEB3SIGNER_HTTP_HOST_ALLOWLIST", "a, b"),
        ("WEB3SIGNER_L", "ALL"),
        ("WEB3SIGNER_METRICS_ENABLED", "true"),
        ("WEB3SIGNER_METRICS_PORT", "tcp://10.96.0.12:9001"),
        ("WEB3SIGNER_ETH2_NETWORK", "hoodi"),
        ("WEB3SIGNER_ETH2_KEY_MANAGER_API_ENABLED", "true"),
    ];
    assert_eq!(site.config("eth2", &variables), config);
}

#[test]
fn a_flag_wins_then_our_file_then_a_variable_then_their_file() {
    let debug = [("WEB3SIGNER_LOGGING", "DEBUG")];
    let open = Site::new("", "logging: FATAL");
    assert_eq!(
        open.config("--config-file THEIRS eth2", &[]).log.level,
        "error"
    );
    assert_eq!(
        open.config("--config-file THEIRS eth2", &debug).log.level,
        "debug"
    );

    let set = Site::new("log: {level: warn}", "logging: FATAL");
    assert_eq!(
        set.config("--config-file THEIRS eth2", &debug).log.level,
        "warn"
    );
    assert!(
        set.settings("eth2", &debug).remarks[0].contains("WEB3SIGNER_LOGGING: not used, because")
    );
    assert_eq!(set.config("-lOFF eth2", &debug).log.level, "off");
}

#[test]
fn variables_that_are_left_over_change_nothing() {
    let site = Site::new("", "");
    let left_over = [
        ("WEB3SIGNER_PORT", "tcp://10.96.0.12:9000"),
        ("WEB3SIGNER_HTTP_HOST_ALLOWLIST", "*"),
        ("WEB3SIGNER_TLS_ALLOW_ANY_CLIENT", "true"),
        ("WEB3SIGNER_DATA_PATH", "/tmp"),
        ("WEB3SIGNER_CONFIG_FILE", "/gone"),
    ];

    assert_eq!(
        site.config("--logging INFO", &left_over),
        site.config("", &[])
    );
    assert_eq!(site.settings("", &left_over).remarks.len(), 4);
}

#[test]
fn config_file_names_ours_or_theirs() {
    let site = Site::new("", "eth2.network: hoodi");
    let alone = |line: &str| resolve(&gather(None, false, &[], &[], &site.line(line)));

    assert_eq!(
        alone("--config-file OURS").unwrap().config,
        site.config("", &[])
    );

    let never_pauses = Config {
        pause_after_outage: Some(false),
        ..site.config("", &[])
    };
    assert_eq!(
        alone("--config-file OURS eth2").unwrap().config,
        never_pauses
    );

    let missing = alone("--config-file THEIRS").unwrap_err().to_string();
    assert!(
        missing.contains("config from-web3signer") && missing.contains("node.id: missing"),
        "{missing}"
    );

    assert!(
        Site::new("", "")
            .refusal("--config-file THEIRS eth2", &[])
            .contains("is empty")
    );

    let mistaken = crate::config::load(&site.0.path().join("theirs.yaml"), [], &[])
        .unwrap_err()
        .to_string();
    assert!(mistaken.contains("is Web3Signer's file"), "{mistaken}");
}

#[test]
fn relative_paths_start_where_they_did() {
    let site = Site::new("", "");
    let keys = |line| site.config(line, &[]).keys.source.key_config.unwrap();

    assert_eq!(keys("--key-store-path keys"), site.0.path().join("keys"));
    assert_eq!(
        keys("--key-store-path keys eth2"),
        std::env::current_dir().unwrap().join("keys")
    );
}

#[test]
fn every_problem_is_told_at_once_and_no_password_is() {
    let site = Site::new(
        "",
        &format!("network: hoodi\nlogging: [a]\neth2.slashing-protection-db-pasword: {PASSWORD}"),
    );
    let line = format!(
        "--config-file THEIRS --tls-allow-any-client --tls-allow-ca-clients=false --http-listen-port=x --metrics-port \
         --metrics-enabled=maybe eth2 --slashing-protection-enabled=false --slashing-protection-db-pasword {PASSWORD} \
         --slashing-protection-db-password=two {PASSWORD} --network a --network b \
         --aws-endpoint-override=https://me:{PASSWORD}@host"
    );

    let message = site.refusal(&line, &[("WEB3SIGNER_ETH2_XSIGNING_EXT_ENABLED", "true")]);

    for part in [
        "flag --tls-allow-any-client: not supported, because anyone who reaches the port could \
         sign",
        "flag --http-listen-port: api.listen: \"127.0.0.1:x\" is invalid",
        "flag --metrics-port: needs a value",
        "flag --metrics-enabled: must be true or false",
        "flag --slashing-protection-enabled: slashing protection is always on",
        "did you mean --slashing-protection-db-password?",
        "a word after --slashing-protection-db-password belongs to no option",
        "flag --network: is given twice",
        "flag --aws-endpoint-override: this URL is not accepted",
        "WEB3SIGNER_ETH2_XSIGNING_EXT_ENABLED: /api/v1/eth2/ext/sign is not served",
        "theirs.yaml:1: network: not a known Web3Signer setting; did you mean \"eth2.network\"?",
        "theirs.yaml:2: logging: expects a plain value",
        "theirs.yaml:3: eth2.slashing-protection-db-pasword: not a known Web3Signer setting",
    ] {
        assert!(message.contains(part), "{part} is not in\n{message}");
    }
    assert!(
        !message.contains(PASSWORD) && !message.contains("--tls-allow-ca-clients"),
        "{message}"
    );
}

#[test]
fn the_database_is_named_with_its_import_and_without_its_password() {
    let site = Site::new("", "");
    for (url, shown) in [
        ("jdbc:postgresql://db/w3s", "db:5432/w3s"),
        (
            "jdbc:postgresql://db:6432/w3s?user=a&password=x@hunter2/y",
            "db:6432/w3s",
        ),
        ("jdbc:postgresql://me:hunter2@db/w3s", "db:5432/w3s"),
        ("jdbc:postgresql://me:hunter2?@db/w3s", "HOST:PORT/DATABASE"),
    ] {
        let line = format!(
            "eth2 --slashing-protection-db-url {url} --slashing-protection-db-username me \
             --slashing-protection-db-password --{PASSWORD}"
        );

        let settings = site.settings(&line, &[]);

        assert_eq!(settings.problems, []);
        assert!(
            settings.warnings[0].contains(&format!(
                "keys take-over --web3signer-db postgres://me@{shown}`"
            )),
            "{url}"
        );
        assert!(
            !format!("{settings:?} {:?}", site.line(&line)).contains(PASSWORD),
            "{url}"
        );
    }
}

#[test]
#[cfg(feature = "aws")]
fn an_access_key_reaches_the_source_unless_the_mode_is_environment() {
    let site = Site::new("", "eth2:\n  aws-secrets-tag: {env: prod, team: a}");
    let line = format!(
        "--config-file THEIRS eth2 --aws-secrets-enabled --aws-secrets-access-key-id=id \
         --aws-secrets-secret-access-key={PASSWORD}"
    );

    let source = site.config(&line, &[]).keys.source.aws_secrets.unwrap();
    assert_eq!(source.tags, pairs(&[("env", "prod"), ("team", "a")]));
    assert!(!format!("{source:?}").contains(PASSWORD));
    assert_eq!(source.access_key.unwrap().1, PASSWORD.to_owned().into());

    let chain = site.config(&format!("{line} --aws-secrets-auth-mode=ENVIRONMENT"), &[]);
    assert_eq!(chain.keys.source.aws_secrets.unwrap().access_key, None);
}

#[test]
#[cfg(all(feature = "azure", feature = "gcp"))]
fn azure_and_gcp_become_sources() {
    use consigner_keys::remote::ClientSecret;
    let line = format!(
        "eth2 --azure-vault-enabled=true --azure-vault-name=v --azure-vault-auth-mode=CLIENT_SECRET --azure-tenant-id=t \
         --azure-client-id=c --azure-client-secret={PASSWORD} --azure-tags a=1 --azure-tags b=2 \
         --azure-response-timeout=40 --gcp-secrets-enabled --gcp-project-id=p"
    );

    let source = Site::new("", "").config(&line, &[]).keys.source;

    assert!(!format!("{source:?}").contains(PASSWORD));

    let azure = source.azure_vault.unwrap();
    assert_eq!(
        azure.vault.client_secret,
        Some(ClientSecret::Text(PASSWORD.to_owned().into()))
    );
    assert_eq!(
        (azure.tags, azure.vault.timeout.as_secs()),
        (pairs(&[("a", "1"), ("b", "2")]), 40)
    );

    assert_eq!(source.gcp_secrets.unwrap().project.id, "p");
}

#[test]
fn the_data_path_is_taken_only_where_a_node_has_its_state() {
    let site = Site::new("", "");
    let line = format!("--data-path {}", site.0.path().display());

    let message = site.refusal(&line, &[]);
    assert!(
        message.contains("temporary files") && message.contains("--node-data-dir"),
        "{message}"
    );

    std::fs::write(site.0.path().join("initialized"), "").unwrap();
    assert_eq!(site.config(&line, &[]).node.data_dir, site.0.path());
    assert!(site.settings(&line, &[]).warnings[0].contains("temporary files"));
}

const COMPOSE: &str = "\
x-common: &common {restart: always}
services:
  database: {command: [postgres, -c, fsync=on]}
  signer:
    <<: *common
    volumes: ['./theirs.yaml:/etc/signer.yaml:ro']
    environment: [WEB3SIGNER_LOGGING=DEBUG, 'NETWORK=${CHAIN}']
    entrypoint: [start.sh, /opt/web3signer/bin/web3signer, --config-file=/etc/signer.yaml]
    command: >
      --key-store-path ${KEYS:-/${FOLDER:-keys}} eth2 ${EXTRA}
";

const MANIFEST: &str = "\
apiVersion: v1
kind: ConfigMap
data:
  signer.yaml: |
    http-listen-port: 9500
---
apiVersion: apps/v1
kind: StatefulSet
spec:
  template:
    spec:
      containers:
        - env: [{name: WEB3SIGNER_LOGGING, value: DEBUG}, {name: CHAIN, value: hoodi}]
          command:
            - sh
            - -ac
            - >
              exec web3signer --config-file=/etc/signer.yaml
              --key-store-path=\"/keys\" eth2 --network=$(CHAIN)
";

const UNIT: &str = "\
[Unit]
Description=Web3Signer eth2 signer
[Service]
Environment=\"WEB3SIGNER_LOGGING=DEBUG\"
# It's started by hand.
ExecStart=/opt/web3signer/bin/web3signer --http-listen-host=0.0.0.0 \\
  --http-listen-port 9500 --key-store-path '/keys' \\
# --logging=INFO \\
  eth2 --network=hoodi
";

const SCRIPT: &str = "#!/bin/sh\r\ndocker run --network host --name web3signer -v /keys:/opt/web3signer/keys \\\r\n\
                      -e WEB3SIGNER_LOGGING=DEBUG consensys/web3signer:latest --http-listen-port=9500 \\\r\n\
                      --key-store-path=/keys eth2 --network \"$CHAIN\" > log &\r\n";

const ENTRYPOINT: &str = "ROOT=/\nKEYS=${ROOT}keys\nexport WEB3SIGNER_LOGGING=DEBUG\nrun() {\n\
                          FLAGS=\"--key-store-path=$KEYS --http-listen-host 0.0.0.0 --http-listen-port=9500 \\\n\
                          eth2 --network=${CHAIN:-hoodi}\"\nexec web3signer $FLAGS\n}\n";

const WRAPPED: &str = "sudo -u web3signer WEB3SIGNER_LOGGING=DEBUG java -Xmx2g tech.pegasys.web3signer.Web3SignerApp \
                       --data-path /var/lib/web3signer --http-listen-host 0.0.0.0 --http-listen-port=9500 \
                       --key-store-path=/keys eth2 --network hoodi \"$@\"";

#[test]
fn options_that_ran_together_are_refused_without_their_text() {
    let password = format!("--slashing-protection-db-password={PASSWORD}");
    for (word, is_refused) in [
        (format!("--keystores-path=/keys {password}"), true),
        (password.replace('=', ":"), false),
    ] {
        let settings = convert(&["eth2".to_owned(), word], None, None, &[])
            .unwrap()
            .settings;

        assert_eq!(!settings.problems.is_empty(), is_refused, "{settings:?}");
        assert!(!format!("{settings:?}").contains(PASSWORD), "{settings:?}");
    }
}

#[test]
fn a_manifest_with_two_files_of_one_name_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        format!("{MANIFEST}---\nkind: Secret\nstringData: {{signer.yaml: 'logging: WARN'}}\n"),
    )
    .unwrap();

    let problems = convert(&[], Some(file.path()), None, &[])
        .unwrap()
        .settings
        .problems;

    assert!(
        problems[0].what.contains("several files of this name"),
        "{problems:?}"
    );
}

#[test]
fn the_command_line_is_found_in_what_starts_it() {
    let site = Site::new("", "http-listen-port: 9500");
    std::fs::write(site.0.path().join(".env"), "# The chain.\nCHAIN=hoodi\n").unwrap();
    let file = site.0.path().join("launcher");

    for (text, environment) in [
        (COMPOSE, &[][..]),
        (MANIFEST, &[]),
        (UNIT, &[]),
        (WRAPPED, &[]),
        (ENTRYPOINT, &[]),
        (SCRIPT, &[("CHAIN", "hoodi")]),
    ] {
        std::fs::write(&file, text).unwrap();
        let settings = convert(&[], Some(&file), None, &pairs(environment))
            .unwrap()
            .settings;

        assert_eq!(settings.problems, [], "{text}");
        let values = [
            "api.listen",
            "log.level",
            "network",
            "keys.source.key-config-path",
        ]
        .map(|key| settings.text(key));
        assert_eq!(
            values.map(Option::unwrap),
            ["0.0.0.0:9500", "DEBUG", "hoodi", "/keys"],
            "{text}"
        );
    }

    std::fs::write(&file, format!("services:\n  a: [{PASSWORD}\n")).unwrap();
    let broken = convert(&[], Some(&file), None, &[])
        .unwrap_err()
        .to_string();
    assert!(
        broken.contains("cannot be parsed as YAML") && !broken.contains(PASSWORD),
        "{broken}"
    );

    assert!(convert(&[], Some(Path::new("/dev/null")), None, &[]).is_err());
}
