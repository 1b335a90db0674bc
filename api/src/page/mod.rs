//! `GET /admin/status`: the overview as a self-contained HTML page. Its only script refreshes the
//! content.

mod cards;
mod duty;
mod parts;
mod plot;

use crate::admission::Admin;
use crate::error::ApiError;
use crate::overview::{Document, gather};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_base::time::format_ms;
use consigner_wire::{DutyReport, Finding, Level, path};
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, Method};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use parts::{STYLE, head, icon, render_backticks, sentence};
use sha2::{Digest as _, Sha256};
use std::sync::LazyLock;

const SCRIPT: &str = include_str!("live.js");

/// The content security policy: allows the inline style and script, the inline icon, and requests
/// to this node.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |text: &str| STANDARD.encode(Sha256::digest(text));
    format!(
        "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        hash(STYLE),
        hash(SCRIPT)
    )
});

pub(crate) async fn get(admin: Admin) -> Result<Response, ApiError> {
    Ok(html_response(page(&gather(admin).await?)))
}

/// The page that explains a duty.
pub(crate) fn duty_page(report: &DutyReport) -> Response {
    html_response(duty::page(report))
}

fn html_response(page: Markup) -> Response {
    let headers = [
        (CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CACHE_CONTROL, "no-store"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    (headers, Html(page.into_string())).into_response()
}

/// Redirects a browser to the status page. For every other client the path does not exist.
pub(crate) async fn redirect_to_status_page(
    method: Method,
    headers: HeaderMap,
) -> Result<Redirect, ApiError> {
    let wants_page = headers
        .get(ACCEPT)
        .is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
    if method == Method::GET && wants_page {
        Ok(Redirect::temporary(path::STATUS_PAGE))
    } else {
        Err(ApiError::NoSuchPath)
    }
}

fn page(document: &Document) -> Markup {
    let overview = &document.overview;
    let node = overview.name_of(document.status.node);
    let time = format_ms(overview.time_ms);
    let icon_link = html! { link rel="icon" href=(favicon(overview.verdict.level)) data-stale=(favicon(Level::Notice)); };

    html! {
        (DOCTYPE)
        html lang="en" {
            (head(&overview.verdict.headline, &icon_link))
            body {
                header {
                    p.brand { "Consigner" }
                    p #source data-live {
                        span.tag { (overview.network) }
                        span { "Seen from " bdi #node { (node) } " at " time #time datetime=(time) { (&time[11..19]) " UTC" } }
                    }
                    p.controls {
                        a #reload href=(path::STATUS_PAGE) { "Reload" }
                        button #pause type="button" hidden { "Pause updates" }
                    }
                }
                main {
                    div #stale role="alert" {}
                    (verdict(document))
                    div #cards data-live { (cards::all(document)) }
                }
                script { (PreEscaped(SCRIPT)) }
            }
        }
    }
}

fn verdict(document: &Document) -> Markup {
    let verdict = &document.overview.verdict;
    let findings = &document.overview.findings;

    html! {
        section #verdict class=(verdict.level.name()) aria-labelledby="headline" data-live {
            div.answer {
                (icon(verdict.level))
                div {
                    div role="status" { h1 #headline { (verdict.headline) } }
                    p { (verdict.summary) }
                }
            }
            (cards::figures(&document.overview))
            @if !findings.is_empty() {
                ul.findings aria-label="What needs attention" {
                    @for Finding { level, what, why, cure } in findings {
                        li class=(level.name()) {
                            (icon(*level))
                            p { strong { (sentence(what, document)) } " " (sentence(why, document)) }
                            p.cure { span.label { "What to do " } (render_backticks(cure)) }
                        }
                    }
                }
            }
        }
    }
}

/// The icon for the browser's tab, which shows the level by both shape and colour. Inlining it also
/// stops browsers from requesting `/favicon.ico`.
fn favicon(level: Level) -> String {
    let colour = match level {
        Level::Ok => "#1a7f4b",
        Level::Notice => "#667085",
        Level::Warning => "#b26a00",
        Level::Critical => "#c62828",
    };

    let (outline, mark) = parts::icon_paths(level);
    let svg = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24" {
            path d=(outline) fill=(colour) {}
            path d=(mark) fill="none" stroke="#fff" stroke-width="2.4" stroke-linecap="round" {}
        }
    };
    format!(
        "data:image/svg+xml;base64,{}",
        STANDARD.encode(svg.into_string())
    )
}
