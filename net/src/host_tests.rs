use super::{HostAllowlist, Invalid};

fn list(entries: &[&str]) -> HostAllowlist {
    HostAllowlist::parse(entries).unwrap()
}

#[test]
fn compares_exactly_without_port_and_case() {
    let list = list(&["localhost", "127.0.0.1", "Signer.Example.org", "::1", "[2001:db8::1]"]);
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
    assert_eq!(list(&["signer.ns.svc.cluster.local."]), list(&["signer.ns.svc.cluster.local"]));
}

#[test]
fn wildcards_stand_alone() {
    for wildcard in ["*", "all", "ALL"] {
        assert!(list(&[wildcard]).allows("any.host:1"));
        assert!(!list(&[wildcard]).allows(""), "an empty host names nobody");
        assert!(!list(&[wildcard]).allows(":9000"));
        assert_eq!(HostAllowlist::parse(&["localhost", wildcard]), Err(invalid(wildcard, "must be its only entry")));
    }
    assert!(!list(&["none"]).allows("localhost"));
    assert!(!list(&[]).allows("localhost"));
    assert_eq!(HostAllowlist::parse(&["none", "a"]), Err(invalid("none", "must be its only entry")));
}

#[test]
fn an_entry_that_could_never_match_is_refused() {
    for entry in ["localhost:9000", "https://localhost", "", "a b", "*.example.org", "[::1]:9000"] {
        assert_eq!(
            HostAllowlist::parse(&[entry]),
            Err(invalid(entry, "is not a host name or address (no port, no scheme)")),
            "{entry:?} should be refused"
        );
    }
}

fn invalid(entry: &str, why: &str) -> Invalid {
    Invalid(format!("\"{entry}\" in a host allowlist {why}"))
}
