//! Path normalisation: Prysm and Lodestar write `base + "/api/.."`, so a base URL with a trailing
//! slash gives `//`.
//!
//! There is no percent-decoding and no `..`, which no client sends and no route needs.

use http::Uri;

/// The URI with repeated slashes collapsed and a trailing slash removed; `None` if it is normal
/// already.
pub(super) fn normalised(uri: &Uri) -> Option<Uri> {
    let path = collapse_slashes(uri.path())?;
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

fn collapse_slashes(path: &str) -> Option<String> {
    let trailing = path.len() > 1 && path.ends_with('/');
    if !trailing && !path.contains("//") {
        return None;
    }

    let segments: Vec<&str> = path
        .split('/')
        .filter(|segment| !segment.is_empty())
        .collect();
    Some(format!("/{}", segments.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slashes_are_collapsed_and_nothing_else_changes() {
        let cases = [
            ("/upcheck", None),
            ("/", None),
            ("*", None),
            ("/upcheck?a=//b/", None),
            ("//api/v1/eth2/publicKeys", Some("/api/v1/eth2/publicKeys")),
            (
                "/api//v1///eth2/publicKeys",
                Some("/api/v1/eth2/publicKeys"),
            ),
            ("/upcheck/", Some("/upcheck")),
            ("/upcheck//?x=1//2", Some("/upcheck?x=1//2")),
            ("///", Some("/")),
            ("/a/%2F%2f/b/", Some("/a/%2F%2f/b")),
            (
                "https://localhost:9000//upcheck/",
                Some("https://localhost:9000/upcheck"),
            ),
        ];

        for (sent, expected) in cases {
            let sent: Uri = if sent.starts_with("//") {
                // The URI parser would take the first segment for an authority, which the request
                // parser does not.
                let mut parts = http::uri::Parts::default();
                parts.path_and_query = Some(sent.parse().unwrap());
                Uri::from_parts(parts).unwrap()
            } else {
                sent.parse().unwrap()
            };

            assert_eq!(
                normalised(&sent).map(|uri| uri.to_string()).as_deref(),
                expected,
                "{sent}"
            );
        }
    }
}
