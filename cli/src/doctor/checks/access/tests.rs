use super::*;
use crate::doctor::report::Status::{self, Fail, Pass, Skip, Warn};
use std::time::Duration;

#[test]
fn a_missing_policy_is_a_warning() {
    assert_eq!(
        (check_policy(0).status, check_policy(1).status),
        (Warn, Pass)
    );
}

#[test]
fn one_role_that_may_name_any_fee_recipient_is_a_warning() {
    let status = |role: &str| {
        let pinned = format!("fee-recipients: [\"0x{}\"]", "ab".repeat(20));
        let policy = format!(
            "version: 1\nroles:\n  a: {{keys: all, operations: [VALIDATOR_REGISTRATION], {pinned}}}\n  \
             b: {{keys: all, operations: [{role}]}}\nclients: []\n"
        );
        check_fee_recipients(Some(&policy)).status
    };

    assert_eq!(status("ATTESTATION"), Pass);
    assert_eq!(status("VALIDATOR_REGISTRATION"), Warn);
    assert_eq!(status("PROPOSER_PREFERENCES"), Warn);
    assert_eq!(check_fee_recipients(None).status, Warn);
}

#[test]
fn ends_of_tokens() {
    let now = UNIX_EPOCH + Duration::from_secs(1000);
    let token = |expires_ms| TokenEntry {
        id: "ab".into(),
        name: "t".into(),
        roles: Vec::new(),
        created_ms: 0,
        expires_ms,
        expired: false,
    };
    let cases: [(&[TokenEntry], Status); 4] = [
        (&[], Pass),
        (&[token(Some(1_000_001))], Pass),
        (&[token(Some(1_000_001)), token(None)], Warn),
        (&[token(Some(999_999))], Warn),
    ];

    for (list, status) in cases {
        assert_eq!(check_tokens(list, now).status, status, "{list:?}");
    }
}

#[test]
fn what_was_proved_of_a_record() {
    let report = VerifyReport {
        lines: 7,
        anchor: Some(5),
        ..VerifyReport::default()
    };
    let location = consigner_storage::audit::LineLocation {
        file: "/a".into(),
        line: 3,
        seq: Some(3),
    };
    let broken = consigner_storage::records::Finding {
        location,
        what: "altered".to_owned(),
    };

    for (verified, asked, status, expected_reason) in [
        (
            Ok(report.clone()),
            true,
            Pass,
            "7 lines verified; the cluster has an anchor for line 5",
        ),
        (
            Ok(VerifyReport {
                anchor: None,
                ..report.clone()
            }),
            true,
            Pass,
            "no anchor for this log yet",
        ),
        (Ok(report), false, Warn, "not compared"),
        (
            Err(AuditError::Broken(broken)),
            true,
            Fail,
            "/a line 3 (seq 3)",
        ),
        (Err(AuditError::Nothing("/a".into())), true, Skip, "/a"),
    ] {
        let verdict = audit_log_result(&verified, asked);
        assert_eq!(verdict.status, status, "{verdict:?}");
        assert!(
            verdict.reason.contains(expected_reason),
            "{}",
            verdict.reason
        );
    }
}
