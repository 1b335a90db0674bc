//! The small pieces that the pages repeat.

use crate::overview::Document;
use consigner_base::time::format_ms;
use consigner_rules::PublicKey;
use consigner_wire::words::format_relative;
use consigner_wire::{Level, path};
use maud::{Markup, PreEscaped, html};

pub(super) const STYLE: &str = include_str!("style.css");

/// The head of every page. `favicon` is its `link` element.
pub(super) fn head(title: &str, favicon: &Markup) -> Markup {
    html! {
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta name="color-scheme" content="light dark";
            title { (title) " · Consigner" }
            (favicon)
            style { (PreEscaped(STYLE)) }
        }
    }
}

/// The outline and the mark of a level's icon, as SVG paths: each level has a shape of its own.
pub(super) const fn icon_paths(level: Level) -> (&'static str, &'static str) {
    const CIRCLE: &str = "M12 1a11 11 0 1 0 0 22a11 11 0 0 0 0-22z";
    match level {
        Level::Ok => (CIRCLE, "M7 12.5l3.4 3.4L17 9"),
        Level::Notice => (
            "M6 2h12a4 4 0 0 1 4 4v12a4 4 0 0 1-4 4H6a4 4 0 0 1-4-4V6a4 4 0 0 1 4-4z",
            "M12 7v.1M12 11.5V17",
        ),
        Level::Warning => (
            "M10.3 2.5a2 2 0 0 1 3.4 0l10 17a2 2 0 0 1-1.7 3H2a2 2 0 0 1-1.7-3z",
            "M12 8.5v5.5M12 18v.1",
        ),
        Level::Critical => (
            "M7.5 1h9L23 7.5v9L16.5 23h-9L1 16.5v-9z",
            "M8.3 8.3l7.4 7.4M15.7 8.3l-7.4 7.4",
        ),
    }
}

pub(super) fn icon(level: Level) -> Markup {
    let (outline, mark) = icon_paths(level);
    html! {
        svg class={ "icon " (level.name()) } viewBox="0 0 24 24" role="img" aria-label=(level.name()) {
            path d=(outline) {}
            path.mark d=(mark) {}
        }
    }
}

/// A level's icon, followed by a description.
pub(super) fn status_line(level: Level, words: &str) -> Markup {
    html! { p.state { (icon(level)) span { (words) } } }
}

/// A section with a heading that names it.
pub(super) fn card(id: &str, title: &str, content: &Markup) -> Markup {
    html! {
        section.card id=(id) aria-labelledby={ (id) "-title" } {
            h2 id={ (id) "-title" } { (title) }
            (content)
        }
    }
}

/// A time relative to the overview's; the exact one is its tooltip.
pub(super) fn relative_time(time_ms: u64, now_ms: u64) -> Markup {
    let exact = format_ms(time_ms);
    html! { time datetime=(exact) title=(exact) { (format_relative(time_ms, now_ms)) } }
}

/// Renders the whole key, so that it can be searched for and copied; the style sheet truncates it.
pub(super) fn key(key: &PublicKey) -> Markup {
    html! { code.key title=(key) { (key) } }
}

/// A link to what became of a validator's duties in an epoch, by default the last one.
pub(super) fn explain_link(key: &PublicKey, epoch: Option<u64>, label: &Markup) -> Markup {
    let epoch = epoch
        .map(|epoch| format!("&epoch={epoch}"))
        .unwrap_or_default();
    html! { a href={ (path::EXPLAIN_PAGE) "?pubkey=" (key) (epoch) } title="Explain" { (label) } }
}

/// Turns a clause into a sentence. A leading member name is not capitalized.
pub(super) fn sentence(clause: &str, document: &Document) -> String {
    let begins_with_name = document
        .overview
        .members
        .iter()
        .any(|member| clause.starts_with(&member.name));

    let mut sentence = clause.trim_end_matches('.').to_owned();
    if let Some(first) = sentence.get_mut(..1).filter(|_| !begins_with_name) {
        first.make_ascii_uppercase();
    }
    sentence + "."
}

/// Renders text in backticks as code.
pub(super) fn render_backticks(text: &str) -> Markup {
    html! {
        @for (index, piece) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (piece) } } @else { (piece) }
        }
    }
}
