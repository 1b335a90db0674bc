//! The page that explains a duty. It has no script.

use super::parts::{card, explain_link, head, key, render_backticks, status_line};
use consigner_base::time::format_with_millis;
use consigner_wire::{DutyOutcome, DutyReport, Level, path};
use maud::{DOCTYPE, Markup, html};

pub(super) fn page(report: &DutyReport) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            (head(&report.title(), &html! { link rel="icon" href="data:,"; }))
            body {
                header { p.brand { "Consigner" } }
                main #duty {
                    h1 { (report.title()) }
                    p { "Validator " (key(&report.pubkey)) }
                    (navigation(report))
                    @for verdict in &report.duties {
                        section.card {
                            (status_line(level(verdict.outcome), &verdict.headline()))
                            p { (render_backticks(&verdict.summary)) }
                        }
                    }
                    @if !report.events.is_empty() { (card("events", "What happened", &events(report))) }
                    (card("unknown", "What the cluster cannot know", &unknown(report)))
                }
            }
        }
    }
}

const fn level(outcome: DutyOutcome) -> Level {
    match outcome {
        DutyOutcome::Signed => Level::Ok,
        DutyOutcome::NotAsked | DutyOutcome::Unknown => Level::Notice,
        DutyOutcome::Refused => Level::Warning,
        DutyOutcome::Failed => Level::Critical,
    }
}

fn navigation(report: &DutyReport) -> Markup {
    let neighbours = [
        (report.epoch.checked_sub(1), "Previous epoch"),
        (report.epoch.checked_add(1), "Next epoch"),
    ];

    html! {
        nav {
            a href=(path::STATUS_PAGE) { "Status" }
            @for (epoch, label) in neighbours {
                @if epoch.is_some() { (explain_link(&report.pubkey, epoch, &html! { (label) })) }
            }
        }
    }
}

fn events(report: &DutyReport) -> Markup {
    html! {
        ol {
            @for event in &report.events {
                li { time { (format_with_millis(event.time_ms)) } " " bdi { (event.text) } }
            }
        }
    }
}

fn unknown(report: &DutyReport) -> Markup {
    html! { ul { @for sentence in &report.unknown { li { (render_backticks(sentence)) } } } }
}
