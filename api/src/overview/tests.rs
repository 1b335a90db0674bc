use super::*;
use consigner_status::activity::{Activity, Elected, MINUTE_MS};
use consigner_wire::client_paths::ClientPaths;
use consigner_wire::{Counts, Level, MemberStatus, Section, Validators};
use serde_json::json;

const MINUTE: u64 = 30_000_000;
const NOW_MS: u64 = MINUTE * MINUTE_MS + 30_000;

/// A ready member of three, in its second start; without `activity`, of an older version.
fn member(id: u64, activity: Option<Activity>) -> MemberStatus {
    let status = json!({
        "id": id, "member": {"name": format!("node{id}"), "peer_addr": "", "api_url": ""}, "term": 2, "leader": 1,
        "role": if id == 1 { "leader" } else { "follower" }, "digest": "", "keys": 0, "ready": true, "version": "",
        "voters": [1, 2, 3], "boot_counter": 2, "activity": activity,
    });
    serde_json::from_value(json!({"id": id, "status": status})).unwrap()
}

fn signed(now_ms: u64, signed: u64) -> Activity {
    Activity {
        now_ms,
        minutes: [(
            now_ms / MINUTE_MS,
            Counts {
                signed,
                ..Counts::default()
            },
        )]
        .into(),
        ..Activity::default()
    }
}

fn healthy(status: &ClusterStatus) -> Overview {
    Overview {
        time_ms: NOW_MS,
        members: sections::members(&ClusterHealth::of(status), &[].into()),
        minutes: merge::minutes(status, NOW_MS),
        validators: Validators {
            total: 10,
            attesting: 10,
            ..Validators::default()
        },
        ..Overview::default()
    }
}

fn headline(status: &ClusterStatus, overview: &Overview) -> String {
    let (verdict, _) = verdict::judge(&ClusterHealth::of(status), overview);
    format!("{}: {}", verdict.level.name(), verdict.headline)
}

#[test]
fn counts_add_up_across_wrong_clocks_and_what_is_missing_is_named() {
    let elected = |time_ms| {
        vec![Elected {
            time_ms,
            term: 2,
            leader: 1,
        }]
    };
    let restarted = Activity {
        since_ms: NOW_MS - 5 * MINUTE_MS,
        elections: elected(NOW_MS),
        ..signed(NOW_MS, 3)
    };

    let fast_ms = NOW_MS + 180 * MINUTE_MS;
    let mut fast = Activity {
        elections: elected(fast_ms - 7),
        ..signed(fast_ms, 4)
    };
    merge::align_to_local_clock(&mut fast, NOW_MS);

    let mut status = ClusterStatus {
        node: 1,
        nodes: vec![member(1, Some(restarted)), member(2, Some(fast))],
    };

    let overview = healthy(&status);
    assert_eq!(
        (overview.minutes.len(), overview.minutes[59].counts.signed),
        (60, 7)
    );
    assert_eq!(
        overview.minutes.iter().position(|minute| minute.complete),
        Some(55)
    );
    assert_eq!(merge::elections(&status), elected(NOW_MS - 7));

    status.nodes.push(member(3, None));
    let overview = healthy(&status);
    assert!(overview.minutes.iter().all(|minute| !minute.complete));
    assert_eq!(
        merge::describe_missing_counts(&status, &overview),
        [
            "node1 restarted at 07:55 UTC: its earlier counts are lost.",
            "node3 runs an older version, which keeps no counts."
        ]
    );
}

#[test]
fn the_headline_warns_of_a_diverged_state() {
    let mut status = ClusterStatus {
        node: 1,
        nodes: [1, 2, 3]
            .map(|id| member(id, Some(signed(NOW_MS, 100))))
            .into(),
    };
    for (member, digest) in status.nodes.iter_mut().zip(["aa", "aa", "bb"]) {
        let report = member.status.as_mut().unwrap();
        report.applied_index = Some(7);
        report.digest = digest.to_owned();
    }

    assert_eq!(
        headline(&status, &healthy(&status)),
        "warning: Signing, but the nodes' states differ"
    );
}

#[test]
fn the_headline_names_the_worst_finding() {
    let status = ClusterStatus {
        node: 1,
        nodes: [1, 2, 3]
            .map(|id| member(id, Some(signed(NOW_MS, 100))))
            .into(),
    };
    let judged = |change: fn(&mut Overview)| {
        let mut overview = healthy(&status);
        change(&mut overview);
        headline(&status, &overview)
    };

    assert_eq!(judged(|_| {}), "ok: Everything is signing");
    assert_eq!(
        judged(|facts| facts.validators = Validators {
            total: 10,
            unused: 10,
            ..Validators::default()
        }),
        "notice: Signing, but no validator has attested yet"
    );
    assert_eq!(
        judged(|facts| facts.minutes.fill(Default::default())),
        "notice: Ready to sign, but no signature was counted lately"
    );
    assert_eq!(
        judged(|facts| facts.minutes[59].counts.refused = 2),
        "ok: Everything is signing"
    );
    assert_eq!(
        judged(|facts| facts.minutes[59].counts.failed = 50),
        "warning: Signing, but 50 requests failed"
    );
    assert_eq!(
        judged(|facts| facts.minutes[50].counts.failed = 50),
        "ok: Everything is signing"
    );

    let mut lagging = status.clone();
    for (member, applied) in lagging.nodes.iter_mut().zip([5_000, 0, 5_000]) {
        let report = member.status.as_mut().unwrap();
        report.commit_index = Some(applied);
        report.applied_index = Some(applied);
    }
    assert_eq!(
        headline(&lagging, &healthy(&lagging)),
        "warning: Signing, but node2 lags behind"
    );

    assert_eq!(
        judged(|facts| facts.validators = Validators {
            total: 10,
            attesting: 8,
            stopped: 2,
            ..Validators::default()
        }),
        "warning: Signing, but 2 of 10 validators stopped attesting"
    );
    assert_eq!(
        judged(|facts| facts.validators = Validators {
            total: 10,
            attesting: 9,
            unused: 1,
            ..Validators::default()
        }),
        "ok: Signing for 9 of 10 validators"
    );

    let quiet = judged(|facts| {
        facts.minutes[53].counts = std::mem::take(&mut facts.minutes[59].counts);
        facts.validators = Validators {
            total: 100,
            attesting: 100,
            ..Validators::default()
        };
    });
    assert_eq!(
        quiet,
        "critical: Ready to sign, but nothing was signed for 5 minutes"
    );

    let few =
        judged(|facts| facts.minutes[53].counts = std::mem::take(&mut facts.minutes[59].counts));
    assert_eq!(few, "ok: Everything is signing");

    let silent = judged(|facts| {
        facts.minutes.clear();
        facts.validators = Validators {
            total: 10,
            stopped: 10,
            ..Validators::default()
        };
    });
    assert_eq!(
        silent,
        "critical: Ready to sign, but 10 of 10 validators stopped attesting"
    );

    assert_eq!(
        judged(|facts| facts.archive = Section {
            level: Level::Warning,
            ..Section::default()
        }),
        "warning: Signing, but the archive needs attention"
    );

    let ending = judged(|facts| {
        let client = [(
            "vc".to_owned(),
            String::new(),
            (NOW_MS / 1_000 + 3 * 86_400).cast_signed(),
        )];
        let nobody = ClusterStatus {
            node: 1,
            nodes: Vec::new(),
        };
        facts.certificates = sections::certificates(&nobody, client.into_iter(), NOW_MS);
    });
    assert_eq!(ending, "warning: Signing, but a certificate ends in 3 days");
}

#[test]
fn an_outage_is_blamed_on_the_quorum_only_if_voters_do_not_answer() {
    let mut alone = member(1, None);
    alone.status.as_mut().unwrap().ready = false;
    let mut status = ClusterStatus {
        node: 1,
        nodes: vec![alone],
    };
    assert_eq!(
        headline(&status, &healthy(&status)),
        "critical: Not signing: no node is ready"
    );

    status.nodes.extend([2, 3].map(|id| MemberStatus {
        id,
        status: None,
        error: Some("refused".to_owned()),
    }));
    let (_, findings) = verdict::judge(&ClusterHealth::of(&status), &healthy(&status));
    assert_eq!(findings[0].what, "no quorum");
    assert_eq!(
        findings[0].why,
        "node1 reaches 1 of 3 voters and needs 2. No answer from node 2, node 3"
    );

    status.nodes[0].status.as_mut().unwrap().voters.clear();
    assert_eq!(
        headline(&status, &healthy(&status)),
        "critical: Not signing: this node is in no cluster"
    );
}

#[test]
fn only_the_first_seconds_of_a_restored_node_are_no_emergency() {
    let judge = |boot_counter, uptime_ms: u64, awaits_resume| {
        let activity = Activity {
            since_ms: NOW_MS - uptime_ms,
            ..signed(NOW_MS, 0)
        };
        let mut only = member(1, Some(activity));
        let node = only.status.as_mut().unwrap();
        node.voters = vec![1];
        node.ready = false;
        node.boot_counter = boot_counter;
        node.description.time.get_or_insert_default().awaits_resume = awaits_resume;

        let status = ClusterStatus {
            node: 1,
            nodes: vec![only],
        };
        headline(&status, &healthy(&status))
    };

    assert_eq!(
        judge(1, 900, false),
        "warning: Not signing: node1 is starting"
    );
    for outage in [
        judge(1, 10_000, false),
        judge(2, 900, false),
        judge(1, 900, true),
    ] {
        assert_eq!(outage, "critical: Not signing: no node is ready");
    }
}

#[test]
fn the_sidecars_card_names_those_that_miss_a_node() {
    let paths = |name: &str, reached: &[u64]| ClientPaths {
        name: name.to_owned(),
        reached: reached.iter().copied().collect(),
        missed: (1..=3).filter(|id| !reached.contains(id)).collect(),
    };

    assert_eq!(sections::sidecars(&[]).level, Level::Notice);
    assert_eq!(
        sections::sidecars(&[paths("a", &[1, 2, 3])]).level,
        Level::Ok
    );

    let card = sections::sidecars(&[paths("a", &[1, 2, 3]), paths("b", &[2])]);
    assert_eq!(card.level, Level::Warning);
    assert_eq!(card.summary, "1 of 2 misses a node");
    assert_eq!(card.details[1], "b reaches node 2, but not node 1, node 3");
}

#[test]
fn the_backup_card_goes_by_the_newest_backup_of_any_node() {
    let level = |hours_ago: [Option<u64>; 2]| {
        let mut nodes = vec![member(1, None), member(2, None)];
        for (node, hours) in nodes.iter_mut().zip(hours_ago) {
            node.status.as_mut().unwrap().description.last_backup_ms =
                hours.map(|hours| NOW_MS - hours * 60 * MINUTE_MS);
        }
        sections::backup(&ClusterStatus { node: 1, nodes }, NOW_MS).level
    };

    assert_eq!(level([None, None]), Level::Notice);
    assert_eq!(level([Some(27), None]), Level::Notice);
    assert_eq!(level([Some(27), Some(25)]), Level::Ok);
}
