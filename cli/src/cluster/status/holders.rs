//! Checks the nodes' report against the holders themselves, key by key.

use consigner_api::holder_health::{CORRECT_FLOORS, REPAIR, STRAYS};
use consigner_api::wire::{ClusterStatus, Finding, Level};
use consigner_base::error::one_line;
use consigner_client::holders::Census;
use consigner_client::{ClusterClient, keys};
use consigner_rules::threshold::census::{Standing, is_floor_stuck, spare_holders};

/// What the nodes' report lacks, the worst first. Anything above a notice forbids a restart.
pub(super) async fn check(client: &ClusterClient, status: &ClusterStatus) -> Vec<Finding> {
    let holders = match client.holders() {
        Ok(Some(holders)) => holders,
        Ok(None) => return Vec::new(),
        Err(error) => return vec![unchecked(Level::Notice, one_line(&error))],
    };

    match keys::list(client).await {
        Ok(logged) => judge(&holders.census(&logged, &[]).await, status),
        Err(error) if error.is_forbidden() => {
            vec![unchecked(Level::Notice, one_line(&error))]
        }
        Err(error) => vec![unchecked(Level::Warning, one_line(&error))],
    }
}

fn judge(census: &Census, status: &ClusterStatus) -> Vec<Finding> {
    if census.is_forbidden() {
        return vec![unchecked(
            Level::Notice,
            "This certificate may not ask them".to_owned(),
        )];
    }

    let mut findings = Vec::new();
    let strays = census.select(|key| key.standing == Standing::Stray);
    if let Some(key) = strays.first() {
        findings.push(Finding {
            level: Level::Warning,
            what: STRAYS.to_owned(),
            why: format!(
                "The holders have {} such keys, among them {key}",
                strays.len()
            ),
            cure: "`consigner keys list` names them, and says what to do.".to_owned(),
        });
    }
    findings.extend(find_key_without_spare(census, status));

    // Only a notice, because the cure may be a restart: that is how a host learns of new holders
    // and administrators.
    let doubts = census.doubts();
    if !doubts.is_empty() {
        findings.push(unchecked(Level::Notice, doubts.join("; ")));
    }
    findings
}

fn find_key_without_spare(census: &Census, status: &ClusterStatus) -> Option<Finding> {
    let answers = census.holders.at_least(1).ok()?;
    let not_asked = status
        .reports()
        .filter(|node| answers.iter().all(|it| it.node != node.id));
    let vouched_for = not_asked.count();

    let at_risk = census.select(|key| {
        key.standing.is_logged() && spare_holders(&key.reports, vouched_for).unwrap_or(0) == 0
    });
    let key = at_risk.first()?;
    let reports = &census.keys[key].reports;
    let is_stuck = reports
        .iter()
        .flatten()
        .any(|it| is_floor_stuck(it, reports));
    Some(Finding {
        level: Level::Warning,
        what: "some keys have no holder to spare".to_owned(),
        why: format!(
            "{} keys would not attest during a restart, among them {key}",
            at_risk.len()
        ),
        cure: if is_stuck { CORRECT_FLOORS } else { REPAIR }.to_owned(),
    })
}

fn unchecked(level: Level, why: String) -> Finding {
    Finding {
        level,
        what: "not all holders have confirmed this report".to_owned(),
        why,
        cure: "Only an operator's `consigner keys list` shows that a key cannot sign here."
            .to_owned(),
    }
}
