use super::*;

const WHOLE: &str =
    "endpoint: [a:1, https://b:2/]\nca: ca.pem\ncert: ~/cert.pem\nkey: /etc/key.pem\n";

/// A home directory with these profiles.
fn home(profiles: &[(&str, &str)]) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join(".config/consigner");
    std::fs::create_dir_all(&dir).unwrap();

    for (name, text) in profiles {
        std::fs::write(dir.join(name), text).unwrap();
    }
    home
}

fn completed(
    home: &Path,
    flags: Profile,
    named: Option<&str>,
    set: &[(&str, &str)],
) -> Result<Profile, String> {
    let env = |name: &str| {
        let value = set
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| (*value).to_owned());
        value.or_else(|| (name == "HOME").then(|| home.display().to_string()))
    };

    flags
        .complete(named.map(Path::new), true, &env)
        .map_err(|problem| problem.to_string())
}

#[test]
fn flags_beat_the_environment_which_beats_the_profile() {
    let saved_on_windows = format!("\u{feff}{}", WHOLE.replace('\n', "\r\n"));
    let home = home(&[("profile.yaml", &saved_on_windows)]);
    let home = home.path();

    let of_file = Profile {
        endpoints: vec!["https://a:1".to_owned(), "https://b:2".to_owned()],
        ca: Some(home.join(".config/consigner/ca.pem")),
        cert: Some(home.join("cert.pem")),
        key: Some("/etc/key.pem".into()),
        ..Profile::default()
    };
    assert_eq!(
        completed(home, Profile::default(), None, &[(CA, "")]),
        Ok(of_file.clone())
    );

    let flags = Profile {
        cert: Some("flag.pem".into()),
        ..Profile::default()
    };
    let set = [
        (CERT, "env.pem"),
        (KEY, "\"env-key.pem\"\r"),
        (ENDPOINT, "c:3, [::1]:4,"),
    ];
    let mixed = Profile {
        endpoints: vec!["https://c:3".to_owned(), "https://[::1]:4".to_owned()],
        cert: Some("flag.pem".into()),
        key: Some("env-key.pem".into()),
        ..of_file
    };
    assert_eq!(completed(home, flags, None, &set), Ok(mixed));
}

#[test]
fn a_complete_command_keeps_the_enclave_of_its_cluster() {
    let text = format!("{WHOLE}\npcr0: {}", "ab".repeat(48));
    let home = home(&[("profile.yaml", &text), ("main.yaml", &text)]);

    for (endpoint, profile, images) in [("b:2", "", 1), ("other:1", "main", 1), ("other:1", "", 0)]
    {
        let set = [
            (ENDPOINT, endpoint),
            (CA, "a"),
            (CERT, "b"),
            (KEY, "c"),
            (PROFILE, profile),
        ];

        let resolved = completed(home.path(), Profile::default(), None, &set).unwrap();
        assert_eq!(resolved.enclave.pcr0.len(), images, "{endpoint} {profile}");
    }
}

#[test]
fn beacon_nodes_come_from_the_clusters_profile_and_from_a_variable() {
    let both = ["http://a:5052", "https://b/path"];
    let text = format!("{WHOLE}beacon-url: {both:?}");
    let home = home(&[("profile.yaml", &text)]);

    for (endpoint, expected) in [("", &both[..]), ("b:2", &both), ("other:1", &[])] {
        let set = [(ENDPOINT, endpoint), (CA, "a"), (CERT, "b"), (KEY, "c")];
        let resolved = completed(home.path(), Profile::default(), None, &set).unwrap();
        assert_eq!(resolved.beacon_urls, expected, "{endpoint}");
    }

    let from_variable = |text: &str| beacon_urls_in(&|_| Some(text.to_owned()));
    assert_eq!(from_variable("\"http://a:5052, https://b/path,\"\r"), both);
    assert!(from_variable("").is_empty());
}

#[test]
fn a_named_profile_takes_the_place_of_the_default() {
    let home = home(&[
        ("profile.yaml", WHOLE),
        ("hoodi.yaml", "endpoint: h:1"),
        ("main.yaml", "endpoint: m:1"),
    ]);
    let resolve = |named, set: &[_]| completed(home.path(), Profile::default(), named, set);

    let hoodi = resolve(None, &[(PROFILE, "hoodi")]).unwrap();
    assert_eq!(
        (hoodi.endpoints[0].as_str(), hoodi.missing()),
        ("https://h:1", vec!["ca", "cert", "key"])
    );

    assert_eq!(
        resolve(Some("~/.config/consigner/main.yaml"), &[(PROFILE, "hoodi")])
            .unwrap()
            .endpoints,
        ["https://m:1"]
    );

    assert_eq!(
        resolve(Some("hoodi"), &[(ENDPOINT, "m:1")])
            .unwrap()
            .endpoints,
        ["https://h:1"],
        "the flag wins"
    );

    assert!(
        resolve(Some("gone"), &[])
            .unwrap_err()
            .contains("gone.yaml: the profile cannot be read")
    );

    let env = |name: &str| (name == "HOME").then(|| home.path().display().to_string());
    assert_eq!(
        Profile::default().complete(None, false, &env),
        Ok(Profile::default())
    );
}

#[test]
fn a_broken_profile_is_named_by_line_and_stops_no_complete_command() {
    for (text, expected) in [
        (
            "ca: a\nendpoints: a:1",
            "profile.yaml:2: endpoints: unknown setting; a profile has endpoint, ca, cert, key, \
             members, policy, beacon-url, pcr0, pcr8, root-ca, min-version; did you mean endpoint?",
        ),
        (
            "endpoint: http://a:1",
            "profile.yaml:1: endpoint: http://a:1: nodes speak TLS only; write https://a:1",
        ),
        (
            "ca: [a, b]",
            "profile.yaml:1: ca: must be the path of one file",
        ),
        (
            "key: |\n  -----BEGIN PRIVATE KEY-----\n  c2VjcmV0\n",
            "key: holds PEM text instead of a path; save the text in a file and give its path",
        ),
        (
            "CONSIGNER_CA=a",
            "a profile must be a YAML mapping with the settings endpoint, ca, cert, key, \
             members, policy, beacon-url, pcr0, pcr8, root-ca, min-version",
        ),
        ("min-version: 0.100.0", "; upgrade it"),
        (
            "min-version: newest",
            concat!("must be a version, such as ", env!("CARGO_PKG_VERSION")),
        ),
        (
            "members: [\"1,a\"]",
            "profile.yaml:1: members: \"1,a\": PEER-HOST:PORT is missing",
        ),
    ] {
        let home = home(&[("profile.yaml", text)]);

        let error = completed(home.path(), Profile::default(), None, &[]).unwrap_err();
        assert!(error.ends_with(expected), "{error}");

        let all = [(ENDPOINT, "a:1"), (CA, "a"), (CERT, "b"), (KEY, "c")];
        assert!(completed(home.path(), Profile::default(), None, &all).is_ok());
    }
}

#[test]
fn what_is_no_endpoint_is_refused() {
    assert_eq!(
        parse_endpoint("HTTPS://node_1/"),
        Ok("https://node_1".to_owned())
    );

    for text in [
        "http://a:1",
        "tcp://a:1",
        "https://",
        ":9000",
        "a:port",
        "a:70000",
        "a:0",
        "a:1/?q",
        "https:/a:1",
    ] {
        assert!(parse_endpoint(text).is_err(), "{text}");
    }

    assert!(
        !parse_endpoint("http://user:secret@a:1")
            .unwrap_err()
            .contains("secret")
    );
}
