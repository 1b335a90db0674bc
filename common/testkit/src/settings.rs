//! Default settings that make test nodes tolerate a full or starved machine. Leases, elections and
//! heartbeats are left alone, because checks depend on them.

/// By default nodes warn at 80 % disk use and refuse work at 95 %, which would make tests depend on
/// the host. These are the highest values allowed.
const DISK: &str = "disk: {warn-percent: 98, stop-percent: 99}\n";

/// A starved machine causes spurious elections. Requests wait them out instead of getting 503 after
/// 2 s; this stays below the 6 s timeout of the command line's client.
const LEADER_WAIT: &str = "leader-wait: 5s";

/// Adds these defaults to `sections` (one per line) where the test sets none.
#[must_use]
pub fn with_test_defaults(sections: &str) -> String {
    // Nothing can be appended to the empty document `{}`.
    let mut lines: Vec<String> = sections
        .lines()
        .filter(|line| line.trim() != "{}")
        .map(str::to_owned)
        .collect();

    match lines.iter_mut().find(|line| line.starts_with("raft:")) {
        Some(line) if line.contains("leader-wait") => {}
        Some(line) => *line = line.replacen('{', &format!("{{{LEADER_WAIT}, "), 1),
        None => lines.push(format!("raft: {{{LEADER_WAIT}}}")),
    }

    let text = lines.join("\n") + "\n";
    if text.lines().any(|line| line.starts_with("disk:")) {
        text
    } else {
        text + DISK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_test_leaves_open_is_filled_in_and_the_rest_stays() {
        assert_eq!(
            with_test_defaults(""),
            format!("raft: {{{LEADER_WAIT}}}\n{DISK}")
        );

        let custom =
            "keymanager: {enabled: true}\nraft: {snapshot-every: 40}\ndisk: {stop-percent: 90}\n";
        let expected = custom.replace("raft: {", &format!("raft: {{{LEADER_WAIT}, "));
        assert_eq!(with_test_defaults(custom), expected);
        assert_eq!(with_test_defaults(&expected), expected);

        assert_eq!(
            with_test_defaults("a:\n  b: c"),
            format!("a:\n  b: c\nraft: {{{LEADER_WAIT}}}\n{DISK}")
        );
    }
}
