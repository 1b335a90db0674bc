//! Who does not prove who it is gets the precise reason; what is renewed on the disk is used by the
//! next connection.

use consigner_postgres::archive::{ArchiveDb, ChannelBinding, PasswordSource, ServerProof};
use consigner_testkit::need;
use consigner_testkit::wait::eventually;
use std::time::Duration;

use crate::common::{Route, Servers, told};
use consigner_testkit::postgres::{READER, ServerCertificate, WRITER};

fn tls(servers: &Servers, ca: &str, certificate: Option<&str>) -> ServerProof {
    let file = |name: String| servers.postgres.path(&name);
    let identity =
        certificate.map(|name| (file(format!("{name}.pem")), file(format!("{name}-key.pem"))));
    ServerProof::Tls {
        ca: file(ca.to_owned()),
        identity,
    }
}

/// What is asked, the class of the answer, and a part of its text.
async fn refused(what: &str, db: ArchiveDb, class: &str, named: &str) {
    // Some refusals of this side's certificate come only with the first answer.
    let answer = match db.connect().await {
        Ok(mut archive) => archive.check_schema().await,
        Err(error) => Err(error),
    };

    let told = told(answer);
    assert!(
        told.0 == class && told.1.contains(named),
        "{what}: {told:?}"
    );
    assert!(
        !told.1.contains("a password of this test"),
        "{what}: {told:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres and PgBouncer"]
async fn who_is_not_right_gets_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let servers = Servers::start(dir.path());
    let postgres = &servers.postgres;
    postgres.issue_foreign("foreign", WRITER);
    postgres.issue_expired("expired", WRITER);

    // Written by `issue_foreign`: a CA that issued nothing here.
    for route in Route::ALL {
        let right = || servers.writer(route, "roles");
        let with = |ca: &str, certificate: Option<&str>| ArchiveDb {
            server: tls(&servers, ca, certificate),
            ..right()
        };

        let fresh = right()
            .connect()
            .await
            .unwrap()
            .check_schema()
            .await
            .unwrap_err();
        assert!(
            fresh.class() == "schema" && fresh.message.contains("no archive schema"),
            "{fresh}"
        );

        refused(
            "unknown CA",
            with("other-ca.pem", Some(WRITER)),
            "tls",
            "not issued by a configured CA",
        )
        .await;

        refused(
            "no certificate",
            with("ca.pem", None),
            "tls",
            "received none",
        )
        .await;

        refused(
            "no such file",
            with("ca.pem", Some("absent")),
            "tls",
            "absent-key.pem",
        )
        .await;

        let other = ArchiveDb {
            password: PasswordSource::File(postgres.path("wrong-password")),
            ..right()
        };
        refused(
            "wrong password",
            other,
            "auth",
            "rejected the login of this role",
        )
        .await;

        let other = ArchiveDb {
            password: PasswordSource::File(postgres.path("absent")),
            ..right()
        };
        refused("no password file", other, "auth", "absent").await;

        refused(
            "a certificate of another CA",
            with("ca.pem", Some("foreign")),
            "tls",
            "does not know",
        )
        .await;

        refused(
            "an expired certificate",
            with("ca.pem", Some("expired")),
            "tls",
            "expired",
        )
        .await;

        let clear = ArchiveDb {
            server: ServerProof::None,
            ..right()
        };
        let class = told(clear.connect().await).0;
        assert!(
            ["auth", "address", "tls"].contains(&class),
            "the server refuses it in the clear: {class}"
        );
    }

    direct(&servers).await;
}

async fn direct(servers: &Servers) {
    let postgres = &servers.postgres;
    let right = || servers.writer(Route::Direct, "roles");

    let mallory = ArchiveDb {
        server: tls(servers, "ca.pem", Some("other")),
        ..right()
    };
    refused(
        "a certificate of another name",
        mallory,
        "auth",
        "client certificate",
    )
    .await;

    let url = right().url.replace("localhost", "127.0.0.2");
    refused(
        "another host",
        ArchiveDb { url, ..right() },
        "tls",
        "not valid for the host name",
    )
    .await;

    let url = right().url.replace("/roles", "/absent");
    refused(
        "no such database",
        ArchiveDb { url, ..right() },
        "address",
        "absent",
    )
    .await;

    let url = "mysql://x@y/z".to_owned();
    refused(
        "no Postgres URL",
        ArchiveDb { url, ..right() },
        "address",
        "postgres://",
    )
    .await;

    refused(
        "no password",
        ArchiveDb {
            password: PasswordSource::None,
            ..right()
        },
        "auth",
        "password",
    )
    .await;

    let unset = PasswordSource::Env("CONSIGNER_TEST_UNSET".to_owned());
    refused(
        "no variable",
        ArchiveDb {
            password: unset,
            ..right()
        },
        "auth",
        "CONSIGNER_TEST_UNSET",
    )
    .await;

    for (certificate, named) in [
        (ServerCertificate::OtherName, "not valid for the host name"),
        (ServerCertificate::Expired, "has expired"),
        (ServerCertificate::NotYet, "not valid yet"),
        (
            ServerCertificate::UnknownCa,
            "not issued by a configured CA",
        ),
    ] {
        postgres.show(certificate);
        refused("the server's certificate", right(), "tls", named).await;

        let any_name = ArchiveDb {
            url: format!("{}?sslmode=verify-ca", right().url),
            ..right()
        };
        assert_eq!(
            any_name.connect().await.is_ok(),
            named == "not valid for the host name",
            "{named}"
        );
    }

    postgres.show(ServerCertificate::CommonNameOnly);
    right().connect().await.unwrap();

    // Rotated back, and on this side, under a running process.
    postgres.show(ServerCertificate::Right);
    postgres.issue(WRITER, WRITER);
    right().connect().await.unwrap();

    std::fs::write(
        postgres.path("password"),
        "\u{feff}renewed\r\n# since Monday\r\n",
    )
    .unwrap();
    refused(
        "a password that is not valid yet",
        right(),
        "auth",
        "password",
    )
    .await;

    postgres.sql(
        "postgres",
        &format!("ALTER ROLE {WRITER} PASSWORD 'renewed'"),
    );
    right().connect().await.unwrap();

    loose(servers).await;

    // A direct connection binds the channel; without TLS there is none to bind.
    let shown = "SELECT ssl, version FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'archive_writer'";
    let _open = right().connect().await.unwrap();
    assert!(postgres.sql("postgres", shown).starts_with("t,TLSv1.3"));

    made_by_openssl(servers).await;

    postgres.stop();
    refused("no server", right(), "address", "cannot be reached").await;
}

/// Before OpenSSL 3.2, `x509 -req` makes certificates of version 1.
async fn made_by_openssl(servers: &Servers) {
    let postgres = &servers.postgres;
    let openssl = |line: &str| {
        let ended = need::command("openssl")
            .current_dir(postgres.path(""))
            .args(line.split(' '))
            .output()
            .unwrap();
        assert!(ended.status.success(), "{line}: {ended:?}");
    };

    openssl("req -x509 -key other-key.pem -subj /CN=root -out ca.pem");
    for (file, name) in [("server", "localhost"), (WRITER, WRITER)] {
        openssl(&format!(
            "req -new -key {file}-key.pem -subj /CN={name} -out request"
        ));
        openssl(&format!(
            "x509 -req -in request -CA ca.pem -CAkey other-key.pem -CAcreateserial -out {file}.pem"
        ));
    }

    for version in ["TLSv1.3", "TLSv1.2"] {
        for bound in ["min", "max"] {
            postgres.sql(
                "postgres",
                &format!("ALTER SYSTEM SET ssl_{bound}_protocol_version = '{version}'"),
            );
        }

        postgres.restart();
        servers
            .writer(Route::Direct, "roles")
            .connect()
            .await
            .unwrap();
    }
}

/// What everybody on the machine could read is no secret.
async fn loose(servers: &Servers) {
    use std::os::unix::fs::PermissionsExt as _;
    let right = || servers.writer(Route::Direct, "roles");

    for (file, class) in [("password", "auth"), ("archive_writer-key.pem", "tls")] {
        let file = servers.postgres.path(file);
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
        refused("a file for everybody", right(), class, "mode 644").await;
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
        right().connect().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres and PgBouncer"]
async fn a_channel_is_bound_where_it_can_be_and_a_silent_server_costs_the_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let servers = Servers::start(dir.path());
    servers.db(READER, "roles").connect().await.unwrap();

    let strict = servers.writer(Route::Pooler, "roles");
    let strict = ArchiveDb {
        channel_binding: ChannelBinding::Require,
        ..strict
    };
    refused(
        "the pooler has no channel binding",
        strict,
        "auth",
        "PgBouncer",
    )
    .await;

    let lenient = servers.writer(Route::Pooler, "roles");
    let strict_url = ArchiveDb {
        url: format!("{}?channel_binding=require", lenient.url),
        ..lenient
    };
    refused("the URL demands it", strict_url, "auth", "PgBouncer").await;

    // Accepts, and says nothing.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "postgres://{WRITER}@localhost:{}/roles",
        silent.local_addr().unwrap().port()
    );
    let deadline = Duration::from_millis(200);
    let db = ArchiveDb {
        url,
        deadline,
        ..servers.writer(Route::Direct, "roles")
    };
    refused("a silent server", db, "deadline", "200 ms").await;
    several_servers(&servers, silent.local_addr().unwrap().port()).await;
}

/// A silent server takes only its part of the deadline, and a standby is passed over.
async fn several_servers(servers: &Servers, silent: u16) {
    let primary = &servers.postgres;
    let standby = servers.postgres.standby();
    let db = |ports: &[u16], query: &str, seconds| {
        let hosts: Vec<String> = ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let url = format!("postgres://{WRITER}@{}/roles{query}", hosts.join(","));
        ArchiveDb {
            url,
            deadline: Duration::from_secs(seconds),
            ..servers.writer(Route::Direct, "roles")
        }
    };

    let all = [silent, standby.port, primary.port];
    let _required = db(&all, "", 12).connect_to_primary().await.unwrap();
    let _preferred = db(&all[1..], "", 60).connect().await.unwrap();
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'archive_writer'";
    eventually("no session on the standby", || {
        (standby.sql("postgres", sessions).trim() == "0").then_some(())
    });

    refused(
        "the URL's own limit",
        db(&[silent], "?connect_timeout=1", 60),
        "deadline",
        "1000 ms",
    )
    .await;

    primary.kill();
    assert_eq!(
        told(db(&all[1..], "", 60).connect_to_primary().await).0,
        "read_only"
    );
    db(&all[1..], "", 60).connect().await.unwrap();
}
