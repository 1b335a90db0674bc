//! The client of an OTLP/HTTP collector, with the CAs and headers from its files.

use crate::config::{Diagnostics, TracesConfig, values};
use crate::files::open_secret_for;
use bytes::Bytes;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::{bail, text};
use consigner_keys::FileUser;
use consigner_keys::source::LoosePermissions;
use consigner_net::{ClientError, HttpsClient, Response, tls};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING, USER_AGENT};
use http::{HeaderName, HeaderValue, Method};
use std::path::Path;
use std::time::Duration;
use zeroize::Zeroizing;

/// The timeout of one export, covering name resolution, handshake and response.
const DEADLINE: Duration = Duration::from_secs(5);

const ANSWER_BYTES_MAX: usize = 64 << 10;
const HEADERS_BYTES_MAX: u64 = 16 << 10;

/// The headers that describe the body.
const RESERVED_HEADERS: [HeaderName; 4] = [
    CONTENT_TYPE,
    CONTENT_LENGTH,
    CONTENT_ENCODING,
    TRANSFER_ENCODING,
];

const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("consigner/", env!("CARGO_PKG_VERSION")));

type Headers = Vec<(HeaderName, HeaderValue)>;

/// Where spans go.
pub(in crate::serve) struct Collector {
    pub(super) config: TracesConfig,
    client: HttpsClient,
    headers: Headers,
}

impl Collector {
    /// Reads the files without contacting the collector. Returns `None` if a problem was added to
    /// `diagnostics`.
    pub(in crate::serve) fn load(
        config: &TracesConfig,
        reader: &FileUser,
        diagnostics: &mut Diagnostics<'_>,
    ) -> Option<Self> {
        if config.endpoint.contains(":4317/") {
            diagnostics.warn(
                "traces.endpoint",
                "4317 is the port of OTLP over gRPC, but nodes export with OTLP/HTTP, which \
                 usually uses port 4318",
            );
        }
        if config.headers_file.is_some() && values::link(&config.endpoint).is_none() {
            diagnostics.refuse(
                "traces.headers-file",
                "http:// to another machine would carry these headers unencrypted; use an \
                 https:// endpoint, or a collector on this machine",
            );
        }

        let client = build_client(config)
            .inspect_err(|error| diagnostics.refuse("traces.ca", error.to_string()));
        let headers = load_headers(config, reader)
            .inspect_err(|error| diagnostics.refuse("traces.headers-file", error.to_string()));

        Some(Self {
            config: config.clone(),
            client: client.ok()?,
            headers: headers.ok()?,
        })
    }

    /// Reloads the files, which may hold a new token or CA. If one cannot be used, its old content
    /// stays in effect.
    pub(super) fn reload(&mut self) -> Result<()> {
        self.headers =
            load_headers(&self.config, &FileUser::this_process()).context("traces.headers-file")?;
        if self.config.ca.is_some() {
            self.client = build_client(&self.config).context("traces.ca")?;
        }
        Ok(())
    }

    pub(super) async fn post(&self, body: Bytes) -> std::result::Result<Response, ClientError> {
        self.client
            .request(
                Method::POST,
                &self.config.endpoint,
                &self.headers,
                body,
                DEADLINE,
            )
            .await
    }
}

fn build_client(config: &TracesConfig) -> Result<HttpsClient> {
    let client = if config.is_tls() {
        HttpsClient::new(tls::anonymous_client(config.ca.as_deref())?, 1)
    } else {
        HttpsClient::plain(1)?
    };
    Ok(client.answer_bytes_max(ANSWER_BYTES_MAX))
}

fn load_headers(config: &TracesConfig, reader: &FileUser) -> Result<Headers> {
    let mut headers = config
        .headers_file
        .as_deref()
        .map(|file| read_headers_file(file, reader))
        .transpose()?
        .unwrap_or_default();

    if !headers.iter().any(|(name, _)| name == USER_AGENT) {
        headers.push((USER_AGENT, AGENT));
    }
    headers.push((
        CONTENT_TYPE,
        HeaderValue::from_static("application/x-protobuf"),
    ));

    Ok(headers)
}

fn read_headers_file(path: &Path, reader: &FileUser) -> Result<Headers> {
    let (file, _) = open_secret_for(reader, path, LoosePermissions::Refuse)?;
    let text = text::read_open(&file, HEADERS_BYTES_MAX).map_err(Error::from);
    text.and_then(|text| parse_headers(&text))
        .with_context(|| path.display().to_string())
}

/// Parses a headers file. Errors never quote a line, because it may be a bare token.
fn parse_headers(text: &str) -> Result<Headers> {
    let mut headers = Headers::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let not_a_header = || {
            format!(
                "line {number} is not a header; write `Name: value`, e.g. `Authorization: Bearer \
                 TOKEN`"
            )
        };
        let (name, value) = parse_header(line).with_context(not_a_header)?;
        if RESERVED_HEADERS.contains(&name) {
            bail!("line {number} sets {name}, which the node sets itself; remove it");
        }

        headers.push((name, value));
    }

    if headers.is_empty() {
        bail!("holds no header; write one `Name: value` per line");
    }
    Ok(headers)
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line
        .split_once(':')
        .filter(|(_, value)| !value.is_empty())?;

    let wiped_when_dropped = Bytes::from_owner(Zeroizing::new(value.trim().as_bytes().to_vec()));
    let mut value = HeaderValue::from_maybe_shared(wiped_when_dropped).ok()?;
    value.set_sensitive(true);
    Some((name.parse().ok()?, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_headers_file_has_one_header_to_a_line() {
        let headers =
            parse_headers("# tenant\r\nX-Scope-OrgID:7\r\n\r\n Authorization: Basic YTpi== \n")
                .unwrap();
        let read: Vec<_> = headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.to_str().unwrap()))
            .collect();

        assert_eq!(
            read,
            [("x-scope-orgid", "7"), ("authorization", "Basic YTpi==")]
        );
        assert!(!format!("{headers:?}").contains("YTpi"));
    }

    #[test]
    fn a_wrong_line_is_named_but_not_shown() {
        for (text, expected) in [
            ("hunter2", "line 1 is not a header"),
            ("a: b\napi-key=hunter2", "line 2 is not a header"),
            ("a b: hunter2", "line 1 is not a header"),
            ("hunter2:", "line 1 is not a header"),
            ("a: hunter2\u{7f}", "line 1 is not a header"),
            ("Content-Length: hunter2", "sets content-length"),
            ("# hunter2\n", "holds no header"),
        ] {
            let error = parse_headers(text).unwrap_err().to_string();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{text}: {error}"
            );
        }
    }
}
