//! Every change by an attacker with the disk is detected and located.

use super::*;
use crate::audit::key::{AuditKey, GROUP_READABLE, KEY, PUBLIC_KEY};
use crate::audit::line::{Body, hash_of};
use crate::audit::signer::RecordSigner;
use crate::records::ChainHead;
use consigner_testkit::seed;
use proptest::prelude::*;
use proptest::sample::Index;

const ALTERED: &str = "altered: this line does not match its hash";
const REPLACED: &str = "replaced: the next line records a different hash for this line";
const UNFINISHED: &str = "cut off: the file ends in the middle of this line";
const UNSIGNED_DELETION: &str = "forged: this line records the deletion of a file, but the next line is not a signed checkpoint";

fn removed(seq: u64) -> String {
    format!("removed: lines {seq} to {seq} are missing before this line")
}

fn cut_off(from: u64, upto: u64, witness: &str) -> String {
    format!(
        "cut off: lines {from} to {upto} are missing at the end; {witness} has a record of line {upto}"
    )
}

/// The chain, if it ends with this line.
fn head_at(line: &str) -> ChainHead {
    ChainHead {
        seq: seq(line),
        hash: hex::decode(field(line, "hash").as_str().unwrap())
            .unwrap()
            .try_into()
            .unwrap(),
    }
}

/// Signs with the key on the disk.
fn own_signer(disk: &SimDisk, node: u64) -> RecordSigner {
    RecordSigner {
        key: AuditKey::read(dir_on(disk)).unwrap().unwrap(),
        node,
        cluster: CLUSTER,
    }
}

fn compose(signer: RecordSigner, after: ChainHead, body: &Body) -> String {
    signer.compose(after, std::slice::from_ref(body)).unwrap().0
}

/// An intact log of several files.
fn whole(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    written(&disk, 100);
    assert!(numbers(&disk).len() >= 3);
    verified(&disk);
    disk
}

/// File, line and sequence number of a finding.
fn place(failure: &Finding<LineLocation>) -> (PathBuf, u64, Option<u64>) {
    (
        failure.location.file.clone(),
        failure.location.line,
        failure.location.seq,
    )
}

#[test]
fn a_removed_line_is_named() {
    let disk = whole(20);
    let gone = seq(&lines(&disk, 2)[7]);

    rewrite(&disk, 2, |lines| drop(lines.remove(7)));

    let failure = broken(&disk);
    assert_eq!(place(&failure), (path(2), 8, Some(gone + 1)));
    assert_eq!(failure.what, removed(gone));
}

#[test]
fn the_first_and_the_last_line_of_a_file_are_missed_too() {
    let disk = whole(21);
    let (first, last) = (
        seq(&lines(&disk, 2)[0]),
        seq(lines(&disk, 1).last().unwrap()),
    );
    let other = disk.fork();

    rewrite(&disk, 2, |lines| drop(lines.remove(0)));
    assert_eq!(broken(&disk).what, removed(first));

    rewrite(&other, 1, |lines| drop(lines.pop()));
    let failure = broken(&other);
    assert_eq!(place(&failure), (path(2), 1, Some(first)));
    assert_eq!(failure.what, removed(last));

    rewrite(&other, 1, |lines| drop(lines.remove(0)));
    assert_eq!(broken(&other).what, removed(1));
}

#[test]
fn an_altered_line_is_named() {
    let disk = whole(22);
    let altered = seq(&lines(&disk, 1)[12]);

    rewrite(&disk, 1, |lines| {
        lines[12] = lines[12].replace("reason", "season")
    });

    let failure = broken(&disk);
    assert_eq!(
        (place(&failure), failure.what.clone()),
        ((path(1), 13, Some(altered)), ALTERED.to_owned())
    );
    assert!(
        failure.to_string().contains(&format!(
            "audit-00000001.jsonl line 13 (seq {altered}): altered"
        )),
        "{failure}"
    );
}

/// Recomputes the hash of an edited line.
fn rehash(line: &str) -> String {
    let head = &line[..line.len() - 76];
    format!(
        "{head},\"hash\":\"{}\"}}\n",
        hex::encode(hash_of(head.as_bytes()))
    )
}

#[test]
fn a_line_that_was_altered_with_its_hash_is_named() {
    let disk = whole(23);
    let at = lines(&disk, 1)
        .iter()
        .position(|line| field(line, "kind") == "event")
        .unwrap()
        + 3;

    rewrite(&disk, 1, |lines| {
        lines[at] = rehash(&lines[at].replace("vc-", "xx-"))
    });

    let failure = broken(&disk);
    assert_eq!(
        (failure.location.line, failure.what),
        (at as u64 + 1, REPLACED.to_owned())
    );
}

#[test]
fn a_line_that_was_altered_with_all_hashes_after_it_is_found_at_the_next_checkpoint() {
    let disk = whole(24);
    let at = 3;
    let mut checkpoint = 0;

    rewrite(&disk, 1, |lines| {
        lines[at] = rehash(&lines[at].replace("vc-", "xx-"));
        for next in at + 1..lines.len() {
            let (old, new) = (field(&lines[next], "prev"), field(&lines[next - 1], "hash"));
            lines[next] =
                rehash(&lines[next].replacen(old.as_str().unwrap(), new.as_str().unwrap(), 1));
        }
        checkpoint = lines
            .iter()
            .skip(at)
            .position(|line| field(line, "kind") == "checkpoint")
            .unwrap()
            + at;
    });

    let failure = broken(&disk);
    let forged = "forged: this checkpoint has an invalid signature; the checkpoint or a line since line 1 was rewritten";
    assert_eq!(
        (failure.location.line, failure.what.as_str()),
        (checkpoint as u64 + 1, forged)
    );
}

#[test]
fn swapped_and_repeated_lines_are_named() {
    let disk = whole(25);
    let other = disk.fork();
    let expected = seq(&lines(&disk, 1)[4]);

    rewrite(&disk, 1, |lines| lines.swap(4, 5));
    let failure = broken(&disk);
    assert_eq!(
        (place(&failure), failure.what),
        (
            (path(1), 5, Some(expected + 1)),
            format!("moved: line {expected} was expected here, but comes after this line")
        )
    );

    rewrite(&other, 1, |lines| lines.insert(5, lines[4].clone()));
    let failure = broken(&other);
    assert_eq!(
        (place(&failure), failure.what),
        (
            (path(1), 6, Some(expected)),
            format!("repeated or moved: line {} was expected here", expected + 1)
        )
    );
}

#[test]
fn a_file_cut_at_a_line_end_or_in_a_line_is_named() {
    let disk = whole(26);
    let last = *numbers(&disk).last().unwrap();
    let (at_end, inside) = (disk.fork(), disk.fork());
    let count = lines(&disk, last).len();
    let upto = seq(&lines(&disk, last)[count - 1]);

    rewrite(&at_end, last, |lines| lines.truncate(count - 2));
    let failure = broken(&at_end);
    assert_eq!(
        place(&failure),
        (path(last), count as u64 - 1, Some(upto - 1))
    );
    assert_eq!(failure.what, cut_off(upto - 1, upto, "the head file"));

    inside
        .corrupt(&path(last), |bytes| bytes.truncate(bytes.len() - 5))
        .unwrap();
    let failure = broken(&inside);
    assert_eq!(
        (place(&failure), failure.what),
        (
            (path(last), count as u64, Some(upto)),
            UNFINISHED.to_owned()
        )
    );

    // Also in a file that is not the last.
    disk.corrupt(&path(1), |bytes| bytes.truncate(bytes.len() - 5))
        .unwrap();
    let failure = broken(&disk);
    assert_eq!(
        (failure.location.file, failure.what),
        (path(1), UNFINISHED.to_owned())
    );
}

#[test]
fn files_are_said_to_follow_an_empty_file_only_if_they_do() {
    let disk = whole(41);
    rewrite(&disk, 1, Vec::clear);
    let failure = broken(&disk);
    assert_eq!(place(&failure), (path(1), 0, None));
    assert_eq!(
        failure.what,
        "this file is empty, but it is not the last file of the log"
    );

    for number in numbers(&disk).into_iter().skip(1) {
        disk.remove(&path(number)).unwrap();
    }
    for from in [None, Some(1)] {
        let failure = broken_with(
            &disk,
            &Expect {
                from,
                ..Expect::default()
            },
        );
        assert_eq!(place(&failure), (path(1), 0, None));
        assert_eq!(
            failure.what,
            "this file is empty, and the log has no other file"
        );
    }
}

#[test]
fn an_empty_last_file_is_not_blamed_for_a_start_beyond_the_last_checkpoint() {
    let disk = whole(42);
    let from = verified(&disk).last_seq + 1;
    let next = numbers(&disk).last().unwrap() + 1;
    dir_on(&disk)
        .replace(&name(next), b"", GROUP_READABLE)
        .unwrap();
    assert_eq!(verified(&disk).files, next);

    let expect = Expect {
        from: Some(from),
        ..Expect::default()
    };
    assert_eq!(
        check(&disk, &expect).unwrap_err().to_string(),
        format!("audit log: there is no checkpoint at or after line {from}")
    );
}

/// A key that is not the node's.
fn foreign_key() -> AuditKey {
    let disk = SimDisk::new(0);
    disk.create_dir(Path::new("/other")).unwrap();
    AuditKey::open(Directory::new(&disk, Path::new("/other")))
        .unwrap()
        .0
}

/// All lines from `from` (an index) on, signed and chained by somebody else.
fn forge(lines: &mut [String], key: &AuditKey, from: usize) {
    for at in from..lines.len() {
        let line: serde_json::Value = serde_json::from_str(&lines[at]).unwrap();
        let prev = if at == 0 {
            "0".repeat(64)
        } else {
            field(&lines[at - 1], "hash").as_str().unwrap().to_owned()
        };

        if line["kind"] == "checkpoint" {
            let (head, _) = lines[at].split_once(",\"signature\":\"").unwrap();
            let head = head.replacen(line["prev"].as_str().unwrap(), &prev, 1);
            let mut head = head.replace(
                line["public_key"].as_str().unwrap(),
                &hex::encode(key.public),
            );
            key.sign("consigner audit checkpoint 1", &mut head);
            lines[at] = format!(
                "{head},\"hash\":\"{}\"}}\n",
                hex::encode(hash_of(head.as_bytes()))
            );
        } else {
            lines[at] = rehash(&lines[at].replacen(line["prev"].as_str().unwrap(), &prev, 1));
        }
    }
}

#[test]
fn a_checkpoint_signed_by_another_key_is_named() {
    let disk = whole(27);
    let key = foreign_key();
    let at = lines(&disk, 1)
        .iter()
        .skip(1)
        .position(|line| field(line, "kind") == "checkpoint")
        .unwrap()
        + 1;

    rewrite(&disk, 1, |lines| forge(lines, &key, at));

    let failure = broken(&disk);
    assert_eq!(
        (failure.location.file.clone(), failure.location.line),
        (path(1), at as u64 + 1)
    );
    assert!(
        failure.what.starts_with(&format!(
            "forged: signed with the key {},",
            hex::encode(key.public)
        )),
        "{failure}"
    );
}

#[test]
fn a_whole_file_that_is_gone_is_named() {
    for number in [1, 2] {
        let disk = whole(28);
        disk.remove(&path(number)).unwrap();
        let failure = broken(&disk);
        assert_eq!(
            (failure.location.file, failure.what),
            (path(number), FILE_GONE.to_owned())
        );
    }

    let disk = whole(28);
    let last = *numbers(&disk).last().unwrap();
    let first_gone = seq(&lines(&disk, last)[0]);
    disk.remove(&path(last)).unwrap();
    let failure = broken(&disk);
    assert_eq!(
        (failure.location.file, failure.location.seq),
        (path(last - 1), Some(first_gone))
    );
    assert!(
        failure
            .what
            .starts_with(&format!("cut off: lines {first_gone} to "))
    );
}

#[test]
fn a_replaced_key_file_or_head_is_named() {
    let whole = whole(29);
    let key = foreign_key();

    for file in [KEY, PUBLIC_KEY] {
        let disk = whole.fork();
        let text = if file == KEY {
            "11".repeat(32)
        } else {
            hex::encode(key.public)
        };
        disk.corrupt(&dir().join(file), |bytes| {
            *bytes = format!("{text}\n").into_bytes()
        })
        .unwrap();

        let failure = broken(&disk);
        assert_eq!(
            (failure.location.file.clone(), failure.location.seq),
            (dir().join(file), Some(1))
        );
        assert!(
            failure
                .what
                .starts_with("replaced: this file holds the key "),
            "{failure}"
        );
    }

    let disk = whole.fork();
    disk.remove(&dir().join("head")).unwrap();
    assert_eq!(broken(&disk).what, "this file is missing");

    // A copy of the lines without the secret verifies, and says what was not compared.
    let disk = whole.fork();
    disk.remove(&dir().join(KEY)).unwrap();
    assert!(
        verified(&disk)
            .notices
            .iter()
            .any(|notice| notice.what.contains("key file was not compared"))
    );
}

/// An attacker with the key can write a valid log, but the cluster's anchor names the original.
#[test]
fn a_log_rewritten_with_the_nodes_own_key_is_found_by_the_clusters_anchor() {
    let disk = SimDisk::new(30);
    let log = open(&disk).unwrap();
    fill(&log, 20);
    let anchor = log.head();
    drop(log);

    let expect = Expect {
        anchors: Some(vec![AuditAnchor { node: 99, ..anchor }, anchor.clone()]),
        ..Expect::default()
    };
    assert_eq!(check(&disk, &expect).unwrap().anchor, Some(anchor.sequence));

    let signer = own_signer(&disk, NODE);
    let rewritten = disk.fork();
    rewrite(&rewritten, 1, |lines| {
        lines[5] = lines[5].replace("vc-", "xx-");
        forge(lines, &signer.key, 5);
    });

    let last = lines(&rewritten, 1).last().unwrap().clone();
    crate::audit::head::write(dir_on(&rewritten), &signer, head_at(&last)).unwrap();
    verified(&rewritten);

    let failure = broken_with(&rewritten, &expect);
    assert_eq!(failure.location.seq, Some(anchor.sequence));
    assert!(
        failure
            .what
            .starts_with("rewritten: the cluster records a different hash for this line"),
        "{failure}"
    );

    // Or starts over, with fewer lines.
    let emptied = SimDisk::new(31);
    written(&emptied, 2);
    emptied
        .corrupt(&dir().join(KEY), |bytes| {
            *bytes = read_file(&disk, &dir().join(KEY)).unwrap()
        })
        .unwrap();
    let failure = broken_with(&emptied, &expect);
    assert!(
        failure.what.starts_with("forged: signed with the key "),
        "{failure}"
    );

    let cut = disk.fork();
    rewrite(&cut, 1, |lines| lines.truncate(11));
    let at = lines(&cut, 1).last().unwrap().clone();
    crate::audit::head::write(dir_on(&cut), &signer, head_at(&at)).unwrap();
    verified(&cut);
    let failure = broken_with(&cut, &expect);
    assert_eq!(failure.what, cut_off(12, anchor.sequence, "the cluster"));
}

#[test]
fn a_line_of_another_node_does_not_fit() {
    let disk = SimDisk::new(32);
    written(&disk, 5);
    let signer = own_signer(&disk, NODE + 1);

    rewrite(&disk, 1, |lines| {
        let body = Body::LeftOut {
            count: 1,
            reason: String::new(),
        };
        lines.push(compose(signer, head_at(lines.last().unwrap()), &body));
    });

    assert_eq!(
        broken(&disk).what,
        "foreign: this line belongs to node 4, but the earlier lines belong to node 3"
    );
}

/// An attacker names another node in every line, and signs with a new key.
#[test]
fn a_log_rewritten_for_another_node_is_foreign() {
    let disk = SimDisk::new(34);
    let log = open(&disk).unwrap();
    fill(&log, 20);
    let anchor = log.head();
    drop(log);

    let options = AuditOptions {
        node_id: 99,
        ..small()
    };
    let forged = SimDisk::new(35);
    drop(AuditLog::open(Arc::new(forged.clone()), options).unwrap());
    verified(&forged);

    let anchored = Expect {
        anchors: Some(vec![anchor]),
        ..Expect::default()
    };
    let failure = broken_with(&forged, &anchored);
    assert!(
        failure
            .what
            .starts_with("foreign: the cluster has anchors of node 3, but none of node 99 "),
        "{failure}"
    );

    let failure = broken_with(
        &forged,
        &Expect {
            node: Some(NODE),
            ..Expect::default()
        },
    );
    assert_eq!((failure.location.line, failure.location.seq), (1, Some(1)));
    assert_eq!(
        failure.what,
        "foreign: this is the log of node 99, not of node 3"
    );

    let failure = broken_with(
        &disk,
        &Expect {
            cluster: Some([8; 16]),
            ..Expect::default()
        },
    );
    assert!(
        failure
            .what
            .starts_with("foreign: this is the log of cluster 0707"),
        "{failure}"
    );

    check(
        &disk,
        &Expect {
            node: Some(NODE),
            cluster: Some(CLUSTER),
            ..anchored
        },
    )
    .unwrap();

    // A new cluster has no anchors yet.
    check(
        &disk,
        &Expect {
            anchors: Some(Vec::new()),
            ..Expect::default()
        },
    )
    .unwrap();
}

#[test]
fn a_record_that_is_gone_is_missed_by_whoever_remembers_it() {
    let disk = SimDisk::new(36);
    let log = open(&disk).unwrap();
    fill(&log, 5);
    let anchor = log.head();
    drop(log);
    let expect = Expect {
        anchors: Some(vec![anchor.clone()]),
        node: Some(NODE),
        ..Expect::default()
    };

    disk.remove(&path(1)).unwrap();
    let at_head = Expect {
        anchors: None,
        ..expect.clone()
    };
    assert_eq!(
        broken_with(&disk, &at_head).what,
        cut_off(1, anchor.sequence + 1, "the head file")
    );

    disk.remove(&dir().join("head")).unwrap();
    let gone = cut_off(1, anchor.sequence, "the cluster");
    assert_eq!(broken_with(&disk, &expect).what, gone);
    match verify(&dir().join("not-there"), &expect, &mut |_, _| {}) {
        Err(AuditError::Broken(failure)) => assert_eq!(failure.what, gone),
        other => panic!("must not hold: {other:?}"),
    }

    // Node 4 has no anchor.
    let other = Expect {
        node: Some(NODE + 1),
        ..expect
    };
    assert!(matches!(check(&disk, &other), Err(AuditError::Nothing(_))));
}

/// Appends a chained but unsigned line, as anybody with the disk can.
fn append(disk: &SimDisk, number: u64, body: &Body) {
    let signer = RecordSigner {
        key: foreign_key(),
        node: NODE,
        cluster: CLUSTER,
    };
    rewrite(disk, number, |lines| {
        lines.push(compose(signer, head_at(lines.last().unwrap()), body))
    });
}

#[test]
fn a_deletion_that_nobody_signed_hides_no_file() {
    let disk = whole(37);
    let last = *numbers(&disk).last().unwrap();
    let upto = seq(&lines(&disk, 2)[0]) - 1;

    append(
        &disk,
        last,
        &Body::Deleted {
            file: name(1),
            upto,
        },
    );
    let at = lines(&disk, last).len() as u64;
    disk.remove(&path(1)).unwrap();

    let failure = broken(&disk);
    assert_eq!(
        place(&failure),
        (
            path(last),
            at,
            Some(seq(lines(&disk, last).last().unwrap()))
        )
    );
    assert_eq!(failure.what, UNSIGNED_DELETION.to_owned());

    // Also with a line after it.
    let other = disk.fork();
    append(
        &other,
        last,
        &Body::LeftOut {
            count: 1,
            reason: String::new(),
        },
    );
    let failure = broken(&other);
    assert_eq!(
        (failure.location.line, failure.what),
        (at, UNSIGNED_DELETION.to_owned())
    );

    // The node's next start does not sign it.
    for disk in [disk, other] {
        let log = open(&disk).unwrap();
        assert_eq!(log.stats().torn, 1);
        drop(log);
        let failure = broken(&disk);
        assert_eq!(
            (failure.location.file, failure.what),
            (path(1), FILE_GONE.to_owned())
        );
    }
}

#[test]
fn a_deletion_is_signed_at_once_and_none_is_believed_where_all_files_are_kept() {
    let disk = SimDisk::new(38);
    let log = AuditLog::open(
        Arc::new(disk.clone()),
        AuditOptions {
            files_max: 2,
            ..small()
        },
    )
    .unwrap();

    fill(&log, 150);
    drop(log);

    let all: Vec<String> = numbers(&disk)
        .into_iter()
        .flat_map(|number| lines(&disk, number))
        .collect();
    let at = all
        .iter()
        .position(|line| field(line, "kind") == "deleted")
        .unwrap();
    assert_eq!(field(&all[at + 1], "why"), "deleted");

    check(
        &disk,
        &Expect {
            files_max: Some(2),
            ..Expect::default()
        },
    )
    .unwrap();

    let failure = broken_with(
        &disk,
        &Expect {
            files_max: Some(0),
            ..Expect::default()
        },
    );
    let never = "forged: this line records the deletion of a file, but audit.files-max is 0, so this node never deletes files";
    assert_eq!(
        (failure.location.seq, failure.what.as_str()),
        (Some(seq(&all[at])), never)
    );
}

#[test]
fn lines_that_a_start_adopts_unsigned_are_counted_in_its_checkpoint() {
    let disk = SimDisk::new(39);
    written(&disk, 5);
    let last = verified(&disk).last_seq;
    for _ in 0..2 {
        append(
            &disk,
            1,
            &Body::LeftOut {
                count: 1,
                reason: String::new(),
            },
        );
    }

    drop(open(&disk).unwrap());

    let all = lines(&disk, 1);
    let start = all
        .iter()
        .rfind(|line| field(line, "why") == "start")
        .unwrap();
    let expected_reason = format!(
        "2 lines that no checkpoint had signed were adopted, from line {} to line {}",
        last + 1,
        last + 2
    );
    assert_eq!(field(start, "reason"), expected_reason);
    assert!(
        verified(&disk)
            .notices
            .iter()
            .any(|notice| notice.what == expected_reason)
    );
}

#[test]
fn numbers_that_no_log_reaches_are_refused() {
    let disk = SimDisk::new(40);
    written(&disk, 5);

    for far in [u64::MAX, (1 << 53) + 1] {
        let disk = disk.fork();
        rewrite(&disk, 1, |lines| {
            let body = Body::LeftOut {
                count: 1,
                reason: String::new(),
            };
            let first = compose(own_signer(&disk, NODE), ChainHead::default(), &body);
            lines.push(rehash(&first.replacen(
                "\"seq\":1,",
                &format!("\"seq\":{far},"),
                1,
            )));
        });

        assert!(
            broken(&disk)
                .what
                .starts_with("damaged: this is not an audit log line (its number is above")
        );
        drop(open(&disk).unwrap());
    }
}

proptest! {
    #![proptest_config(seed::cases(400))]

    /// Any byte of any file, changed to any other.
    #[test]
    fn any_single_byte_change_is_detected(file in any::<Index>(), at in any::<Index>(), by in 1u8..) {
        let disk = template().fork();
        let files: Vec<String> = disk.list(dir()).unwrap().into_iter().filter(|name| name != "lock").collect();
        let path = dir().join(file.get(&files));

        disk.corrupt(&path, |bytes| {
            let at = at.index(bytes.len());
            bytes[at] ^= by;
        }).unwrap();

        prop_assert!(check(&disk, &Expect::default()).is_err());
    }

    /// Any line of any file removed, or moved to any other place.
    #[test]
    fn any_removed_or_moved_line_is_detected(
        file in any::<Index>(), from in any::<Index>(), to in any::<Index>(), stays in any::<bool>(),
    ) {
        let disk = template().fork();
        let number = *file.get(&numbers(&disk));
        let mut changed = false;

        rewrite(&disk, number, |lines| {
            let (from, to) = (from.index(lines.len()), to.index(lines.len()));
            let line = lines.remove(from);
            changed = !stays || from != to;
            if stays {
                lines.insert(to, line);
            }
        });

        prop_assert_eq!(check(&disk, &Expect::default()).is_err(), changed);
    }
}

fn template() -> &'static SimDisk {
    static TEMPLATE: std::sync::OnceLock<SimDisk> = std::sync::OnceLock::new();
    TEMPLATE.get_or_init(|| whole(33))
}
