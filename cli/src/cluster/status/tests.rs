use super::*;
use consigner_status::{
    CertificateEnd, Description, DiskUse, Member, NodeStatus, Role, SealerHealth, TimeStatus,
};
use consigner_wire::{ClusterStatus, Counts, MemberStatus, Minute, Overview, Refusal};

fn status(id: u64, applied: u64, description: Description) -> MemberStatus {
    let status = NodeStatus {
        id,
        member: Member {
            name: format!("node{id}"),
            peer_addr: format!("n{id}:9001"),
            ..Member::default()
        },
        role: if id == 1 { Role::Leader } else { Role::Learner },
        term: 7,
        leader: Some(1),
        last_log_index: Some(applied),
        commit_index: Some(applied),
        applied_index: Some(applied),
        snapshot_index: None,
        digest: "0xabcdef0123456789".to_owned(),
        keys: 4,
        ready: true,
        not_ready: None,
        version: "0.1.0".to_owned(),
        voters: vec![1],
        rules: 2,
        rules_max: 3,
        boot_counter: 5,
        learners: vec![2],
        outbox_rows: 12,
        agrees_to_nothing: None,
        description,
        activity: None,
    };
    MemberStatus {
        id,
        status: Some(status),
        error: None,
    }
}

#[test]
fn every_member_has_its_lines_and_warnings_follow() {
    let healthy = Description {
        keys_open: 4,
        sealers: vec![SealerHealth {
            kind: "local".to_owned(),
            error: None,
        }],
        certificate: Some(CertificateEnd {
            what: "api".to_owned(),
            not_after: 10 * 86_400,
        }),
        disk: Some(DiskUse {
            free_bytes: 30,
            total_bytes: 100,
        }),
        disk_used_percent: Some(18),
        disk_write_us: Some(1_250),
        round_trips_us: [(2, 45_000), (3, 290_400)].into(),
        lease_us: Some(750_000),
        timeouts_us: [(2, 250_000)].into(),
        ..Description::default()
    };
    let unhealthy = Description {
        not_ready: Some("2 keys wait".to_owned()),
        lease_us: Some(2_000_000),
        warnings: vec!["node 3 is far".to_owned()],
        sealers: vec![SealerHealth {
            kind: "aws-kms".to_owned(),
            error: Some("denied".to_owned()),
        }],
        ..Description::default()
    };
    let silent = MemberStatus {
        id: 3,
        status: None,
        error: Some("refused".to_owned()),
    };
    let all = Status {
        cluster: ClusterStatus {
            node: 1,
            nodes: vec![status(1, 100, healthy), status(2, 90, unhealthy), silent],
        },
        endpoints: vec![],
        overview: None,
        holder_findings: vec![],
    };

    let text = render_tables(&all, Layout::Wide, 0);

    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 4 + 1 + 4 + 1 + 3 + 7, "{text}");
    let words = |line: &str| {
        line.split_whitespace()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        words(lines[1])[..8],
        ["1", "node1", "leader", "7", "100", "100", "100", "0"]
    );
    assert_eq!(
        words(lines[2])[2..8],
        ["learner", "7", "90", "90", "90", "10"]
    );
    assert!(
        lines[1].ends_with("yes") && lines[2].ends_with("no"),
        "{text}"
    );

    assert_eq!(
        words(lines[6]).join(" "),
        "1 0.1.0 2 of 3 5 ok 12 1970-01-11T00:00:00Z, 10 d (api) 18 %"
    );
    assert!(lines[7].contains("aws-kms fails"), "{text}");

    assert_eq!(
        words(lines[11]).join(" "),
        "1 750.0 ms 1.2 ms 2: 45.0 ms, 3: 290.4 ms 2: 250.0 ms"
    );
    assert_eq!(words(lines[12]).join(" "), "2 2000.0 ms - - -");

    assert_eq!(
        lines[13..15],
        [
            "node 2 is not ready: 2 keys wait",
            "node 2: aws-kms: denied"
        ]
    );
    assert_eq!(lines[15], "warning: node 2: node 3 is far");
    assert!(
        lines[17].contains("is not in force yet. At version 2,"),
        "{text}"
    );
    assert!(lines[16].contains("the leases differ"), "{text}");
    assert_eq!(lines[18], "node 3: refused");
    assert_eq!(lines[19], "hosts: node 1 on n1, node 2 on n2");
}

#[test]
fn the_exit_code_needs_every_member_ready_and_no_floor_alert() {
    let is_healthy_with = |description| {
        is_healthy(&Status {
            cluster: ClusterStatus {
                node: 1,
                nodes: vec![status(1, 1, description)],
            },
            endpoints: vec![],
            overview: None,
            holder_findings: vec![],
        })
    };
    let open = Description {
        keys_open: 4,
        ..Description::default()
    };
    let alert = TimeStatus {
        floor_alert: Some("blocked".to_owned()),
        ..TimeStatus::default()
    };

    assert!(is_healthy_with(open.clone()));
    assert!(!is_healthy_with(Description {
        keys_open: 0,
        ..open.clone()
    }));
    assert!(!is_healthy_with(Description {
        time: Some(alert),
        ..open
    }));
}

#[test]
fn a_frame_clears_the_screen_of_a_terminal_only() {
    let status = Ok(Status {
        cluster: ClusterStatus {
            node: 1,
            nodes: vec![status(1, 1, Description::default())],
        },
        endpoints: vec![],
        overview: None,
        holder_findings: vec![],
    });

    assert!(render_frame(&status, Layout::Wide, false, true).starts_with(CLEAR));
    assert!(!render_frame(&status, Layout::Wide, false, false).contains('\u{1b}'));

    let json = render_frame(&status, Layout::Wide, true, true);
    assert!(!json.contains('\n') && !json.contains('\u{1b}'));
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&json).unwrap()["nodes"][0]["status"]["boot_counter"],
        5
    );
}

#[test]
fn endpoints_of_different_clusters_are_named() {
    let at = |url: &str, cluster: Option<&str>, instance: Option<&str>| Endpoint {
        url: url.to_owned(),
        cluster: cluster.map(str::to_owned),
        instance: instance.map(str::to_owned),
    };
    let (old, young) = (at("old", None, None), at("young", Some("0xc"), None));
    let (one, other) = (
        at("one", Some("0xc"), Some("0xa")),
        at("other", Some("0xc"), Some("0xb")),
    );

    assert_eq!(
        cluster_id_lines(std::slice::from_ref(&old)),
        Vec::<String>::new()
    );
    assert_eq!(
        cluster_id_lines(&[old.clone(), young.clone()]),
        ["cluster 0xc, no instance id yet"]
    );
    assert_eq!(
        cluster_id_lines(&[old, young, one.clone()]),
        ["cluster 0xc, instance 0xa"]
    );

    let lines = cluster_id_lines(&[one, other]);
    assert!(lines[0].contains("DIFFERENT CLUSTERS"), "{lines:?}");
    assert_eq!(
        lines[1..],
        [
            "  one: cluster 0xc, instance 0xa",
            "  other: cluster 0xc, instance 0xb"
        ]
    );

    assert!(!admin::are_one_cluster(&[
        at("a", Some("0xc"), None),
        at("b", Some("0xd"), None)
    ]));
}

#[test]
fn a_watch_shows_the_overview_as_plain_text_and_says_when_a_node_has_none() {
    let cluster = ClusterStatus {
        node: 1,
        nodes: vec![status(1, 1, Description::default())],
    };
    let mut all = Status {
        cluster,
        endpoints: vec![],
        overview: None,
        holder_findings: vec![],
    };

    assert!(
        render_watch(&all, Layout::Wide, 0).starts_with("NODE")
            && render_watch(&all, Layout::Wide, 0).ends_with("from node 1\n")
    );

    let minute = |signed, complete| Minute {
        time_ms: 0,
        counts: Counts {
            signed,
            ..Counts::default()
        },
        complete,
    };
    all.overview = Some(Overview {
        minutes: vec![
            minute(0, false),
            minute(0, true),
            minute(1, true),
            minute(50, true),
            minute(100, true),
        ],
        refusals: vec![Refusal {
            client: Some("a\u{1b}[2J\nOK".to_owned()),
            ..Refusal::default()
        }],
        ..Overview::default()
    });

    let text = render_watch(&all, Layout::Wide, 0);
    assert!(
        text.contains("151    ?.▁▄█") && text.contains(r"from a\u{1b}[2J\nOK"),
        "{text}"
    );
}

fn with_overview(nodes: Vec<MemberStatus>) -> Status {
    Status {
        cluster: ClusterStatus { node: 1, nodes },
        endpoints: vec![],
        overview: Some(Overview::default()),
        holder_findings: vec![],
    }
}

fn warning(why: &str) -> Finding {
    Finding {
        level: Level::Warning,
        what: "no spare".to_owned(),
        why: why.to_owned(),
        cure: "Repair.".to_owned(),
    }
}

#[test]
fn seven_troubled_nodes_with_long_names_fit_a_terminal() {
    let troubled = |id| {
        let mut member = status(id, 1, Description::default());
        let node = member.status.as_mut().unwrap();
        node.member.name = format!("{}-{id}", "signer".repeat(20));
        node.version = "0.3.0+1a2b3c4d".to_owned();
        node.not_ready = Some("a long reason ".repeat(20));
        member
    };
    let key = format!("0x{}", "ab".repeat(48));
    let mut all = with_overview((1..=7).map(troubled).collect());
    all.add_holder_findings(vec![warning(&key)]);

    let once = render_once(&all, Layout::Compact, 0);
    let frame = render_frame(&Ok(all), Layout::Compact, false, true);

    for text in [once, frame.replace(CLEAR, "")] {
        assert!(
            text.lines().all(|line| line.chars().count() <= 100),
            "{text}"
        );
        assert!(text.contains(&key), "{text}");
        let row = text.lines().find(|line| line.starts_with("7 ")).unwrap();
        assert!(row.contains("signer-7  learner  no"), "{text}");
        assert!(row.ends_with("0.3.0+1a2b3c4d  2 of 3"), "{text}");
    }
}

#[test]
fn a_warning_of_the_holders_withdraws_the_margin_at_every_level() {
    for level in [Level::Ok, Level::Notice, Level::Warning, Level::Critical] {
        let mut all = with_overview(vec![]);
        let verdict = &mut all.overview.as_mut().unwrap().verdict;
        verdict.level = level;
        verdict.summary = "The cluster can lose 1 node.".to_owned();

        all.add_holder_findings(vec![warning("")]);

        let verdict = all.overview.unwrap().verdict;
        assert!(!verdict.summary.contains("can lose"), "{level:?}");
        assert_eq!(verdict.level, level.max(Level::Warning));
        assert_eq!(
            verdict.headline.contains("no spare"),
            level != Level::Critical
        );
    }
}
