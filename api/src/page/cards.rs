//! The sections of the page below the verdict.

use super::parts::{card, explain_link, icon, key, relative_time, status_line};
use super::plot;
use crate::overview::Document;
use consigner_status::{NodeStatus, Role};
use consigner_wire::words::{count, format_duration, number};
use consigner_wire::{
    IdleReason, IdleValidator, Level, MemberRow, Overview, Refusal, Section, TagCount,
};
use maud::{Markup, html};

/// Idle validators that are shown without opening the list.
const IDLE_SHOWN: usize = 4;

pub(super) fn all(document: &Document) -> Markup {
    let overview = &document.overview;
    html! {
        section #members aria-labelledby="members-title" {
            h2.unseen #members-title { "Members" }
            ul data-count=(overview.members.len()) {
                @for (row, node) in overview.members.iter().zip(&document.status.nodes) {
                    (member(row, node.status.as_ref(), overview.time_ms))
                }
            }
        }
        (card("hour", "Last hour, all nodes", &plot::hour(overview)))
        (card("refusals", "Last refusals", &refusals(overview)))
        (card("validators", "Validators", &validators(overview)))
        div.stack {
            (card("keys", "Keys", &section(&overview.keys)))
            (card("sidecars", "Sidecars and balancers", &section(&overview.sidecars)))
            (card("backup", "Last backup", &section(&overview.backup)))
            (card("archive", "Archive", &section(&overview.archive)))
        }
        (card("certificates", "Certificates", &certificates(overview)))
        (card("elections", "Last elections", &elections(overview)))
    }
}

/// The totals beside the verdict.
pub(super) fn figures(overview: &Overview) -> Markup {
    let hour = overview.total(overview.minutes.len());
    let is_partial = !overview.missing.is_empty();

    html! {
        dl.figures {
            div {
                dt { "Attested lately" }
                dd { (number(overview.validators.attesting)) small { " of " (number(overview.validators.total)) } }
            }
            @for (name, value) in [("Signed", hour.signed), ("Refused", hour.refused), ("Failed", hour.failed)] {
                div { dt { (name) ", 1 h" } dd { (number(value)) @if is_partial { small { " or more" } } } }
            }
        }
    }
}

fn member(row: &MemberRow, status: Option<&NodeStatus>, now_ms: u64) -> Markup {
    let (level, label) = match (status, &row.trouble) {
        (None, _) => (Level::Critical, "No answer"),
        (Some(_), Some(_)) => (Level::Warning, "Not ready"),
        (Some(_), None) => (Level::Ok, "Serving"),
    };
    let role = match row.role {
        Some(role) => format!("{role:?}"),
        None => if row.votes { "Voter" } else { "Learner" }.to_owned(),
    };

    html! {
        li.card.silent[status.is_none()] id={ "member-" (row.id) } {
            div.title {
                h3 { bdi { (row.name) } }
                span.tag.leader[row.role == Some(Role::Leader) && row.trouble.is_none()] { (role) }
                (status_line(level, label))
            }
            @if let Some(host) = &row.host { p.note { "on " bdi { (host) } } }
            @if let Some(status) = status {
                dl {
                    (fact("Id", Some(row.id.to_string())))
                    (fact("Lag", row.lag.map(number)))
                    (fact("Signed, 1 h", row.hour.map(|hour| number(hour.signed))))
                    (fact("Disk", status.description.disk_used_percent.map(|percent| format!("{percent} %"))))
                    (fact("Up", row.started_ms.map(|started| format_duration(now_ms.saturating_sub(started)))))
                    (fact("Version", Some(status.version.clone())))
                }
            }
            @if let Some(trouble) = &row.trouble { p.note { (trouble) } }
        }
    }
}

fn fact(name: &str, value: Option<String>) -> Markup {
    html! { div { dt { (name) } dd { (value.as_deref().unwrap_or("unknown")) } } }
}

fn section(section: &Section) -> Markup {
    html! {
        (status_line(section.level, &section.summary))
        @for detail in &section.details { p.note { (detail) } }
    }
}

fn refusals(overview: &Overview) -> Markup {
    html! {
        @if overview.refusals.is_empty() {
            p.empty { "None on the reachable nodes since they started." }
        } @else {
            div.scroll #refusal-list tabindex="0" role="group" aria-label="Refusals, newest first" {
                ol { @for each in &overview.refusals { (refusal(each, overview)) } }
            }
        }
        @if let Some(withheld) = &overview.withheld { p.note { (withheld) } }
    }
}

fn refusal(refusal: &Refusal, overview: &Overview) -> Markup {
    html! {
        li {
            p.title {
                strong { (refusal.cause) }
                @if refusal.times > 1 { span.tag { (number(refusal.times)) " times" } }
                (relative_time(refusal.time_ms, overview.time_ms))
            }
            @if let Some(reason) = &refusal.reason { p { (reason) } }
            p.note {
                (refusal.signing_type.as_deref().unwrap_or("Request"))
                @if let Some(pubkey) = &refusal.pubkey { " for " (explain_link(pubkey, refusal.epoch, &key(pubkey))) }
                @if let Some(client) = &refusal.client { " from " bdi { (client) } }
                " at " bdi { (overview.name_of(refusal.node)) }
            }
        }
    }
}

fn validators(overview: &Overview) -> Markup {
    let validators = &overview.validators;
    let not_attesting = validators.total - validators.attesting;
    let (level, label) = match not_attesting {
        _ if validators.total == 0 => (Level::Notice, "No validators".to_owned()),
        0 => (Level::Ok, "All have attested lately".to_owned()),
        _ if not_attesting == validators.unused => (
            Level::Notice,
            format!("{} without an attestation yet", number(not_attesting)),
        ),
        _ => (
            Level::Warning,
            format!("{} not attesting", number(not_attesting)),
        ),
    };
    let (shown, collapsed) = validators
        .idle
        .split_at(validators.idle.len().min(IDLE_SHOWN));

    html! {
        (status_line(level, &label))
        @if validators.total > 0 {
            p.note {
                (number(validators.attesting)) " of " (number(validators.total)) " attested in the last "
                (count(validators.idle_epochs, "epoch")) "."
            }
        }
        @if !validators.tags.is_empty() { (tags(&validators.tags)) }
        @if !shown.is_empty() { (idle("Validators that have not attested lately", shown, overview.time_ms)) }
        @if !collapsed.is_empty() {
            details #more-idle {
                summary { "Show " (collapsed.len()) " more" }
                (idle("More validators that have not attested lately", collapsed, overview.time_ms))
                p.note { code { "consigner keys list --idle" } " lists all." }
            }
        }
    }
}

fn tags(counts: &[TagCount]) -> Markup {
    html! {
        table aria-label="Validators by tag" {
            thead { tr { th scope="col" { "Tag" } th.number scope="col" { "Signing" } th.number scope="col" { "Silent" } } }
            tbody {
                @for count in counts {
                    tr {
                        th scope="row" { bdi { (count.label()) } }
                        td.number { (number(count.signing)) }
                        td.number { (number(count.silent)) }
                    }
                }
            }
        }
    }
}

fn idle(label: &str, validators: &[IdleValidator], now_ms: u64) -> Markup {
    html! {
        table aria-label=(label) {
            thead { tr { th scope="col" { "Validator" } th.number scope="col" { "Last attestation" } } }
            tbody {
                @for validator in validators {
                    @let time_ms = validator.last_time.as_deref().and_then(consigner_base::time::parse);
                    @let first_missed = validator.last_epoch.filter(|_| validator.reason == IdleReason::Stopped);
                    @let first_missed = first_missed.map(|last| last.saturating_add(1));
                    tr {
                        th scope="row" { (explain_link(&validator.pubkey, first_missed, &key(&validator.pubkey))) }
                        td.number {
                            @match (validator.reason, time_ms) {
                                (IdleReason::Never, _) => "never",
                                (IdleReason::Imported, _) => "none here",
                                (IdleReason::Stopped | IdleReason::Ahead, Some(time_ms)) => (relative_time(time_ms, now_ms)),
                                (IdleReason::Stopped | IdleReason::Ahead, None) => {
                                    "epoch " (validator.last_epoch.unwrap_or(0))
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn certificates(overview: &Overview) -> Markup {
    html! {
        table aria-labelledby="certificates-title" {
            thead { tr { th scope="col" { "Owner" } th.number scope="col" { "Ends" } } }
            tbody {
                @for row in &overview.certificates {
                    tr {
                        th scope="row" { bdi { (row.owner) } " " span.muted { (row.what) } }
                        td.number {
                            @if row.level != Level::Ok { (icon(row.level)) " " }
                            (relative_time(row.not_after_ms, overview.time_ms))
                        }
                    }
                }
            }
        }
    }
}

fn elections(overview: &Overview) -> Markup {
    html! {
        @if overview.elections.is_empty() {
            p.empty { "None since the reachable nodes started." }
        } @else {
            table aria-labelledby="elections-title" {
                thead { tr {
                    th scope="col" { "Leader" }
                    @for name in ["Term", "Elected"] { th.number scope="col" { (name) } }
                } }
                tbody {
                    @for elected in &overview.elections {
                        tr {
                            th scope="row" { bdi { (overview.name_of(elected.leader)) } }
                            td.number { (elected.term) }
                            td.number { (relative_time(elected.time_ms, overview.time_ms)) }
                        }
                    }
                }
            }
        }
    }
}
