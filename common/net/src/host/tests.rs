use super::*;

fn list(entries: &[&str]) -> HostAllowlist {
    HostAllowlist::parse(entries).unwrap()
}

#[test]
fn compares_exactly_without_port_and_case() {
    let list = list(&[
        "localhost",
        "127.0.0.1",
        "Signer.Example.org",
        "::1",
        "[2001:db8::1]",
    ]);

    let allowed = [
        "localhost",
        "localhost:9000",
        "LOCALHOST:1",
        "localhost.",
        "signer.example.org.:9000",
        "127.0.0.1.",
        "localhost:",
        "127.0.0.1:9000",
        "signer.example.ORG",
        "[::1]:9000",
        "[::1]",
        "::1",
        "[0:0:0:0:0:0:0:1]:443",
        "[2001:db8::1]:443",
        " localhost:9000 ",
    ];
    for host in allowed {
        assert!(list.allows(host), "{host:?} should be allowed");
    }

    let refused = [
        "",
        " ",
        ":9000",
        "evil.example.org",
        "localhost..",
        ".",
        "[::1].",
        "localhost.evil.org",
        "xlocalhost",
        "user@localhost",
        "localhost:80:80",
        "localhost:http",
        "localhost:99999",
        "localhost, evil",
        "127.0.0.2",
        "[::2]:9000",
        "[::1",
        "::1]",
        "[localhost]",
        "http://localhost",
        "localhost/",
    ];
    for host in refused {
        assert!(!list.allows(host), "{host:?} should be refused");
    }
}

#[test]
fn an_entry_with_a_final_dot_is_the_same_host() {
    assert_eq!(
        list(&["signer.ns.svc.cluster.local."]),
        list(&["signer.ns.svc.cluster.local"])
    );
}

#[test]
fn wildcards_stand_alone() {
    for wildcard in ["*", "all", "ALL"] {
        assert!(list(&[wildcard]).allows("any.host:1"));
        assert!(!list(&[wildcard]).allows(""), "an empty host names nobody");
        assert!(!list(&[wildcard]).allows(":9000"));
        assert_eq!(
            HostAllowlist::parse(&["localhost", wildcard]),
            Err(invalid(wildcard, "must be its only entry"))
        );
    }

    assert!(!list(&["none"]).allows("localhost"));
    assert!(!list(&[]).allows("localhost"));
    assert_eq!(
        HostAllowlist::parse(&["none", "a"]),
        Err(invalid("none", "must be its only entry"))
    );
}

#[test]
fn an_entry_that_could_never_match_is_refused() {
    for entry in [
        "localhost:9000",
        "https://localhost",
        "",
        "a b",
        "*.example.org",
        "[::1]:9000",
    ] {
        assert_eq!(
            HostAllowlist::parse(&[entry]),
            Err(invalid(
                entry,
                "is not a host name or address (no port, no scheme)"
            )),
            "{entry:?} should be refused"
        );
    }
}

fn invalid(entry: &str, reason: &str) -> Invalid {
    Invalid(format!("\"{entry}\" in a host allowlist {reason}"))
}

fn judged(target: &str, hosts: &[&str]) -> Result<(), HostProblem> {
    let mut request = http::Request::builder().uri(target);
    for host in hosts {
        request = request.header(HOST, *host);
    }

    let allowlist = HostAllowlist::parse(&["localhost", "127.0.0.1"]).unwrap();
    allowlist.check(&request.body(()).unwrap().into_parts().0)
}

#[test]
fn every_host_that_is_named_must_be_allowed() {
    let refused = |host: &str| Err(HostProblem::NotAllowed(host.to_owned()));
    let cases: &[(&str, &[&str], Result<(), HostProblem>)] = &[
        ("/upcheck", &["localhost"], Ok(())),
        ("/upcheck", &["LOCALHOST:9000"], Ok(())),
        ("/upcheck", &["127.0.0.1:1"], Ok(())),
        ("/upcheck", &[], Err(HostProblem::Missing)),
        ("/upcheck", &[""], refused("")),
        ("/upcheck", &["evil.example"], refused("evil.example")),
        (
            "/upcheck",
            &["localhost", "localhost"],
            Err(HostProblem::Several),
        ),
        ("https://localhost:9000/upcheck", &[], Ok(())),
        ("https://evil.example/upcheck", &[], refused("evil.example")),
        (
            "https://localhost/upcheck",
            &["evil.example"],
            refused("evil.example"),
        ),
        (
            "https://evil.example/upcheck",
            &["localhost"],
            refused("evil.example"),
        ),
        (
            "https://user@localhost/upcheck",
            &[],
            refused("user@localhost"),
        ),
    ];

    for (target, hosts, expected) in cases {
        assert_eq!(judged(target, hosts), *expected, "{target} {hosts:?}");
    }
}

#[test]
fn what_a_log_line_repeats_is_short() {
    let Err(HostProblem::NotAllowed(host)) = judged("/", &["x".repeat(5000).as_str()]) else {
        unreachable!("a foreign host passed")
    };
    assert_eq!(host.len(), HOST_LOGGED_MAX);
}
