//! The parts that all report pages are made of.

use std::fmt::{self, Formatter};
use std::ops::Range;

/// Begins a page with its verdict, and the command that repeats the run.
pub(crate) fn head(
    f: &mut Formatter<'_>,
    title: &str,
    is_good: bool,
    command: &str,
) -> fmt::Result {
    let (class, verdict) = if is_good {
        ("good", "every promise held")
    } else {
        ("bad", "failed")
    };
    writeln!(
        f,
        "<!doctype html>\n<html lang=en>\n<meta charset=utf-8>\n<meta name=viewport content=\"width=device-width\">\n\
         <title>{title}: {verdict}</title>\n<style>\n{}</style>\n\
         <h1>{title}: <span class={class}>{verdict}</span></h1>\n<pre>{}</pre>",
        include_str!("page.css"),
        escape(command),
    )
}

/// Explains colours, given as class and meaning.
pub(crate) fn legend<'a>(
    f: &mut Formatter<'_>,
    entries: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> fmt::Result {
    writeln!(f, "<p class=legend>")?;
    for (class, meaning) in entries {
        writeln!(f, "<span><i class={class}></i>{meaning}</span>")?;
    }
    writeln!(f, "</p>")
}

pub(crate) fn rectangle(across: Range<f64>, down: Range<f64>) -> String {
    format!(
        "M{:.1} {:.1}H{:.1}V{:.1}H{0:.1}z",
        across.start, down.start, across.end, down.end
    )
}

pub(crate) fn shape(f: &mut Formatter<'_>, class: &str, path: &str, tooltip: &str) -> fmt::Result {
    writeln!(
        f,
        "<path class={class} d=\"{path}\"><title>{}</title></path>",
        escape(tooltip)
    )
}

pub(crate) fn label(
    f: &mut Formatter<'_>,
    class: &str,
    (x, y): (f64, f64),
    anchor: &str,
    text: &str,
) -> fmt::Result {
    writeln!(
        f,
        "<text class={class} x={x:.1} y={y:.1} text-anchor={anchor}>{}</text>",
        escape(text)
    )
}

/// Escapes text between tags; no outside text goes into an attribute.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
