//! The runbooks as they stand, one after another on one cluster, while a client signs through the
//! sidecar and through HAProxy.

use super::beacon::{Beacon, assert_valid_exit};
use super::machines::{Machines, curl_for_a_signature, curl_through_haproxy, first_signature};
use super::site::assert_says;
use consigner_rules::Network;
use consigner_testkit::manual::{block, steps};
use consigner_testkit::{need, postgres};

/// Starts a beacon node on Hoodi. Returns it, and the commands that exit the validator there.
fn exit_by_the_runbook(machines: &Machines) -> (Beacon, String) {
    let beacon = Beacon {
        network: Network::by_name("hoodi"),
        validators: vec![machines.public_key.parse().unwrap()],
        ..Beacon::default()
    };
    beacon.clone().serve_at(&machines.site.path("beacon.sock"));

    let bridge = "listen beacon\n  bind 127.0.0.1:5052\n  server only /mnt/beacon.sock\n";
    machines.site.write("beacon.cfg", bridge);
    let commands = format!(
        "haproxy -q -D -f beacon.cfg\nBEACON=http://127.0.0.1:5052\necho yes | {}",
        block("exit: publish")
    );
    (beacon, commands)
}

fn assert_exited(beacon: &Beacon) {
    let network = beacon.network.as_ref().unwrap();
    assert_valid_exit(network, &beacon.validators[0], &beacon.exits()[0]);
}

/// A Postgres server with TLS on the administrator's machine, and `psql` as its superuser.
const START_POSTGRES: &str = r#"
echo postgres:x:992:992::/:/bin/sh >>/etc/passwd
as_postgres() { setpriv --reuid 992 --regid 992 --clear-groups "$@"; }
install -d -o 992 /var/lib/postgresql
as_postgres initdb -U postgres -A trust -E UTF8 --locale=C --no-sync -D /var/lib/postgresql >/dev/null
install -o 992 -m 0600 db-ca.pem /var/lib/postgresql/server.crt
install -o 992 -m 0600 db.key /var/lib/postgresql/server.key
echo 'hostssl consigner all 10.0.0.0/24 scram-sha-256' >>/var/lib/postgresql/pg_hba.conf
as_postgres pg_ctl start -D /var/lib/postgresql -l /var/lib/postgresql/log \
    -o '-c ssl=on -c fsync=off -c listen_addresses=10.0.0.9 -c unix_socket_directories=/var/lib/postgresql'
export PGHOST=/var/lib/postgresql PGUSER=postgres
DB=10.0.0.9:5432
"#;

/// `is_refused FOLDER PATH`: whether the holder of the folder gets 403.
const IS_REFUSED: &str = r#"
is_refused() {
    [ "$(curl -s -o /dev/null -w '%{http_code}' --cacert $1/ca.pem --cert $1/cert.pem --key $1/key.pem https://10.0.0.2:9000$2)" = 403 ]
}
"#;

/// All commands of a job, in their order.
fn commands(job: &str) -> String {
    steps(job).into_iter().map(block).collect::<String>()
}

/// Runs commands while a validator client signs with its own copy of its folder. A duty that it
/// cannot get signed in three seconds is lost, and so is one that the sidecar does not sign at once.
fn while_a_client_signs(commands: &str) -> String {
    let duty = format!(
        "{} >/dev/null && {}",
        curl_for_a_signature().replace("--retry 60", "--retry 0"),
        curl_through_haproxy("client").replace("--retry 60", "--retry 3")
    );
    format!(
        "rm -rf client done
        cp -r cluster/clients/validator client
        until [ -e done ]; do
            if {duty} >/dev/null; then echo signed; else echo lost; fi
            sleep 0.2
        done >>duties &
        client=$!
        {commands}
        touch done
        wait $client
        "
    )
}

#[test]
#[ignore = "needs root, iproute2, HAProxy, Postgres, openssl and curl"]
fn the_runbooks_lose_no_duty() {
    let machines = Machines::new();
    need::program("openssl");
    machines.site.shell(
        "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=db \
         -addext subjectAltName=IP:10.0.0.9 -keyout db.key -out db-ca.pem",
    );

    let (beacon, exit) = exit_by_the_runbook(&machines);
    let before_the_restore = [
        &commands("postgres"),
        &exit,
        "cp cluster/ca/nodes.pem first-ca.pem\n",
        &commands("ca").replace("apply --dir cluster\n", "apply --dir cluster\ncp cluster/clients/validator/* client\n"),
        "if curl -s --cacert first-ca.pem --cert client/cert.pem --key client/key.pem https://10.0.0.1:9000/upcheck; then
            exit 1
        fi
        ssh root@10.0.0.3 cat /etc/consigner/tls/nodes-ca.pem | cmp - cluster/ca/nodes.pem
        ",
        &commands("settings"),
        // The old master key is not dropped before the rewrap.
        &commands("master-key").replace(
            "consigner keys rewrap",
            "if consigner init update --dir cluster --drop-old-master-keys; then exit 1; fi\nconsigner keys rewrap",
        ),
        "ssh root@10.0.0.2 grep -q shared/master /etc/consigner/consigner.yaml
        if ssh root@10.0.0.2 grep sealing.key /etc/consigner/consigner.yaml; then exit 1; fi
        ssh root@10.0.0.2 test ! -e node2
        test ! -e cluster/not-restarted
        SLOT=$((($(date +%s) - 1742213400) / 12))
        ",
        &format!("{{\n{}}} >explained\n", commands("duty")),
        &commands("backup"),
        &commands("members"),
        "cmp cluster/admins/daily-backup/profile.yaml /etc/consigner-backup/profile.yaml
        cmp cluster/haproxy/haproxy.cfg /etc/haproxy/haproxy.cfg
        ",
    ];
    let script = [
        IS_REFUSED,
        &format!("PATH={}:$PATH\n", postgres::programs().display()),
        &first_signature(),
        block("install: haproxy"),
        START_POSTGRES,
        &while_a_client_signs(&before_the_restore.concat()),
        "cp $(ls /var/lib/consigner-backup/backup-* | tail -n 1) backup.consigner\n",
        block("restore: directory"),
        &block("restore: restore").replace("--backup", "--replace-running-cluster --backup"),
        block("restore: finish"),
        &format!("{} >restored.json\n", curl_for_a_signature()),
        &while_a_client_signs(&commands("access")),
        "if curl -s --cacert client/ca.pem --cert cluster/clients/teku/cert.pem --key cluster/clients/teku/key.pem \\
            https://10.0.0.2:9000/upcheck; then
            exit 1
        fi
        is_refused cluster/admin /admin/v1/cluster/status
        ",
    ];

    let output = machines.run(&script.concat());

    let duties = machines.site.read("duties");
    assert!(
        duties.contains("signed") && !duties.contains("lost"),
        "{duties}{output}"
    );
    assert_says(&machines.site.read("explained"), &["Attestation: "]);
    assert_exited(&beacon);
    machines.assert_signed(
        curl_for_a_signature().split('\'').nth(1).unwrap(),
        "restored.json",
    );
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn holders_are_installed_replaced_added_and_removed() {
    let machines = Machines::new();
    let curl = curl_for_a_signature();
    let script = [
        block("threshold: nodes"),
        block("install: cluster"),
        block("install: sign"),
        "ssh root@10.0.0.2 'systemctl disable --now consigner && rm -r /etc/consigner /var/lib/consigner/*'\n",
        &commands("holder"),
        // Now the host that was replaced must take part.
        "ssh root@10.0.0.3 systemctl disable --now consigner\n",
        &format!("{curl} >last.json\n"),
    ];

    let output = machines.run(&script.concat());

    assert_eq!(output.matches("1 imported").count(), 4, "{output}");
    machines.assert_signed(curl.split('\'').nth(1).unwrap(), "last.json");
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn a_threshold_key_exits_without_a_restart() {
    let machines = Machines::new();
    let (beacon, exit) = exit_by_the_runbook(&machines);
    let script = [
        block("threshold: nodes"),
        block("install: cluster"),
        "pids() { for n in 1 2 3 4; do ssh root@10.0.0.$n cat /run/consigner.pid; done; }
        pids >pids
        ",
        block("threshold: list"),
        &exit,
        "sed -i /exits/d cluster/shared.yaml
        consigner init update --dir cluster
        for n in 1 2; do ssh root@10.0.0.$n 'echo log.level: info >>/etc/consigner/consigner.yaml'; done
        consigner apply --dir=cluster --yes --only files >edited
        if consigner keys exit --dir cluster --beacon-url $BEACON $PUBKEY --out exits --yes; then exit 1; fi
        ssh root@10.0.0.1 grep -q log.level /etc/consigner/consigner.yaml
        ssh root@10.0.0.3 cat /etc/consigner/consigner.yaml | cmp - cluster/node3/consigner.yaml
        pids | cmp - pids
        ",
    ];

    let output = machines.run(&script.concat());

    assert_exited(&beacon);
    assert_says(&output, &["the validator may not exit"]);
    let edited = machines.site.read("edited");
    assert_eq!(edited.matches("only with --restart").count(), 2, "{edited}");
}
