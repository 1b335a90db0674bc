//! No token or key travels to another machine over plain HTTP.

use super::running::formed_alone;
use super::site::{Site, assert_says, ended};
use consigner_base::durable;
use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::TcpListener;

/// A port of this test that nobody may call.
struct Eavesdropper(TcpListener);

impl Eavesdropper {
    /// Linux delivers connections for this address locally, but it is no loopback address.
    const HOST: &str = "0.0.0.0";

    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    fn port(&self) -> u16 {
        self.0.local_addr().unwrap().port()
    }

    fn url(&self) -> String {
        format!("http://{}:{}", Self::HOST, self.port())
    }

    #[track_caller]
    fn assert_heard_nothing(&self) {
        assert_eq!(self.0.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

fn in_vault(host: &str, port: u16) -> String {
    format!(
        "type: hashicorp\nserverHost: {host}\nserverPort: {port}\nkeyPath: /v1/secret/data/a\n\
         token: t\n"
    )
}

fn in_aws(endpoint: &str) -> String {
    format!(
        "type: aws-secret\nregion: eu-west-1\nsecretName: a\naccessKeyId: a\nsecretAccessKey: b\n\
         endpointOverride: {endpoint}\n"
    )
}

/// A Vault on loopback that redirects every request to `target`. Returns its port.
fn standby(target: String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let _caller_left = write!(
                stream,
                "HTTP/1.1 307 Moved\r\nlocation: {target}/v1/a\r\ncontent-length: 0\r\n\
                 connection: close\r\n\r\n"
            );
        }
    });
    port
}

#[test]
fn the_check_of_a_configuration_refuses_plain_http_to_another_machine() {
    let site = Site::new();
    let remote = Eavesdropper::new();
    let init = "init --to cluster --network hoodi --host 127.0.0.1";
    let vault = format!("{init} --vault-key k --vault-transit {}", remote.url());
    assert_says(&site.ends(2, &vault), &["https://"]);

    site.ends(0, init);
    std::fs::create_dir(site.path("keys")).unwrap();
    let check = |code, variables: &[(&str, &str)]| {
        let mut check = site.command("config check --config cluster/node1/consigner.yaml");
        check.env("CONSIGNER_NODE_DATA_DIR", site.path("data"));
        check.env("CONSIGNER_KEYS_SOURCE_KEY_CONFIG_PATH", site.path("keys"));
        ended(code, check.envs(variables.iter().copied()))
    };

    let plain_vault = in_vault(Eavesdropper::HOST, remote.port());
    for (file, way_out) in [
        (&plain_vault, "`tlsEnabled: true`"),
        (&in_aws(&remote.url()), "use https://"),
    ] {
        site.write("keys/a.yaml", file);
        assert_says(&check(2, &[]), &["a.yaml", "unencrypted", way_out]);
    }

    for file in [
        plain_vault + "tlsEnabled: true\n",
        in_vault("localhost", remote.port()),
        in_aws(&format!("http://127.0.0.1:{}", remote.port())),
    ] {
        site.write("keys/a.yaml", &file);
        check(0, &[]);
    }

    let url = remote.url();
    let variables = [
        ("CONSIGNER_KEYS_SOURCE_AWS_SECRETS_ENABLED", "true"),
        ("AWS_REGION", "eu-west-1"),
        ("AWS_ENDPOINT_URL", &url),
    ];
    assert_says(&check(2, &variables), &["AWS_ENDPOINT_URL", "https://"]);

    let headers = site.path("headers");
    durable::replace(&headers, b"Authorization: Bearer t\n", durable::SECRET).unwrap();
    let headers = ("CONSIGNER_TRACES_HEADERS_FILE", headers.to_str().unwrap());
    let collector = "CONSIGNER_TRACES_ENDPOINT";
    let local = "http://localhost:4318";
    let said = check(2, &[(collector, &url), headers]);
    assert_says(&said, &["traces.headers-file", "https://"]);
    check(0, &[(collector, &url)]);
    check(0, &[(collector, local), headers]);

    remote.assert_heard_nothing();
}

#[test]
#[ignore = "needs bash"]
fn no_key_file_redirect_or_proxy_leads_a_token_to_another_machine_in_the_clear() {
    let site = formed_alone("", |_| ());
    let remote = Eavesdropper::new();
    std::fs::create_dir(site.path("remote")).unwrap();

    for (file, reason) in [
        (in_vault(Eavesdropper::HOST, remote.port()), "tlsEnabled"),
        (in_aws(&remote.url()), "https://"),
        (in_vault("127.0.0.1", standby(remote.url())), "api_addr"),
    ] {
        site.write("remote/a.yaml", &file);
        let mut import = site.command("keys import --web3signer-config remote");
        import.env_remove("NO_PROXY").env_remove("no_proxy");
        import.envs(["HTTP_PROXY", "http_proxy"].map(|name| (name, remote.url())));

        assert_says(&ended(3, &mut import), &[reason]);
        remote.assert_heard_nothing();
    }
}
