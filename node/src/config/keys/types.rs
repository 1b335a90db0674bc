//! The types that a setting can have. Each pairs a [`Form`] with its parser.

use crate::config::form::{Form, NETWORKS};
use crate::config::keyholder::{KeyholderAddress, Measurements};
use crate::config::values;
use consigner_base::time;
use consigner_keyholder::attestation::Pcr;
use consigner_keys::remote::AzureAuthMode;
use consigner_net::tls::CipherSuites;
use consigner_net::{Balancers, HostAllowlist, IpAllowlist};
use consigner_rules::primitives::{ClusterId, Root};
use consigner_rules::threshold::limits::Exits;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where relative paths start.
#[derive(Debug, Clone, Copy)]
pub(in crate::config) struct Directories<'a> {
    /// The directory of the configuration file.
    pub base: &'a Path,
    /// Where systemd has put the credentials of this service.
    pub credentials: Option<&'a Path>,
}

impl Directories<'_> {
    fn path(self, text: &str) -> PathBuf {
        self.base.join(text)
    }

    /// The systemd credential that `text` names, if there is one; else the path.
    fn credential_or_path(self, text: &str) -> PathBuf {
        let path = self.path(text);
        let Some(credentials) = self.credentials else {
            return path;
        };

        // The name of a credential has no slash.
        let relative = path.strip_prefix(self.base).ok().and_then(Path::to_str);
        let name = relative.map(|relative| relative.replace('/', "_"));
        let names = name.as_deref().into_iter().chain([text]);
        let mut files = names.map(|name| credentials.join(name));
        files.find(|file| file.exists()).unwrap_or(path)
    }
}

type Parser<T> = dyn Fn(&[String], Directories<'_>) -> Result<T, String> + Send + Sync;

/// How a `T` is written and parsed.
pub(super) struct Type<T> {
    pub(super) form: Form,
    pub(super) parse: Box<Parser<T>>,
}

impl<T> Type<T> {
    /// A type whose parser has error messages of its own.
    fn new(
        form: Form,
        parse: impl Fn(&[String], Directories<'_>) -> Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        let parse = Box::new(parse);
        Self { form, parse }
    }

    /// A list whose error message is built from its form.
    fn list(
        form: Form,
        parse: impl Fn(&[String], Directories<'_>) -> Option<T> + Send + Sync + 'static,
    ) -> Self {
        // It is safe to quote the value, because no setting holds a secret.
        Self::new(form, move |texts, directories| {
            parse(texts, directories).ok_or_else(|| form.mismatch_message(&texts.join(",")))
        })
    }

    /// A single value whose error message is built from its form.
    fn single(form: Form, parse: impl Fn(&str) -> Option<T> + Send + Sync + 'static) -> Self {
        Self::list(form, move |texts, _| parse(texts.first()?))
    }
}

pub(super) fn positive<T: TryFrom<u64>>() -> Type<T> {
    Type::single(Form::Id, |text| values::number(text, 1)?.try_into().ok())
}

pub(super) fn count<T: TryFrom<u64>>() -> Type<T> {
    Type::single(Form::Count, |text| values::number(text, 0)?.try_into().ok())
}

pub(super) fn ratio() -> Type<f64> {
    Type::single(Form::Ratio, values::ratio)
}

pub(super) fn bytes() -> Type<u64> {
    Type::single(Form::Bytes, values::bytes)
}

pub(super) fn switch() -> Type<bool> {
    Type::single(Form::Switch, values::switch)
}

pub(super) fn duration() -> Type<Duration> {
    Type::single(Form::Duration, values::duration)
}

pub(super) fn time_span() -> Type<Duration> {
    Type::single(Form::TimeSpan, time::parse_duration)
}

pub(super) fn date() -> Type<u64> {
    Type::single(Form::Date, values::date)
}

pub(super) fn name() -> Type<String> {
    Type::single(Form::Name, values::name)
}

pub(super) fn text() -> Type<String> {
    Type::single(Form::Text, values::text)
}

pub(super) fn variable() -> Type<String> {
    Type::single(Form::Text, values::variable)
}

pub(super) fn folder() -> Type<String> {
    Type::single(Form::Text, |text| Some(text.trim_matches('/').to_owned()))
}

pub(super) fn cluster_id() -> Type<ClusterId> {
    Type::single(Form::ClusterId, |text| text.parse().ok())
}

pub(super) fn root() -> Type<Root> {
    Type::single(Form::Root, |text| text.parse().ok())
}

pub(super) fn listen() -> Type<SocketAddr> {
    Type::single(Form::Listen, values::listen)
}

pub(super) fn host_port() -> Type<String> {
    Type::single(Form::HostPort, values::host_port)
}

pub(super) fn https_url() -> Type<String> {
    Type::single(Form::HttpsUrl, values::https_url)
}

pub(super) fn service_url() -> Type<String> {
    Type::single(Form::Url, values::service_url)
}

pub(super) fn link() -> Type<String> {
    Type::single(Form::Link, values::link)
}

pub(super) fn azure_auth_mode() -> Type<AzureAuthMode> {
    Type::single(Form::Word(&AzureAuthMode::NAMES), AzureAuthMode::named)
}

pub(super) fn names() -> Type<Vec<String>> {
    Type::list(Form::Names, |texts, _| values::names(texts))
}

pub(super) fn texts() -> Type<Vec<String>> {
    Type::list(Form::Texts, |texts, _| values::texts(texts))
}

/// Whoever calls them checks them, so that a wrong one stops no node, and no error quotes a token.
pub(super) fn urls() -> Type<Vec<String>> {
    Type::new(Form::Texts, |texts, _| {
        let urls = texts.iter().map(|text| text.trim());
        Ok(urls
            .filter(|url| !url.is_empty())
            .map(str::to_owned)
            .collect())
    })
}

pub(super) fn pairs() -> Type<Vec<(String, String)>> {
    Type::list(Form::Pairs, |texts, _| values::pairs(texts))
}

pub(super) fn azure_tags() -> Type<Vec<(String, String)>> {
    Type::list(Form::Pairs, |tags, _| {
        tags.iter().map(|tag| values::azure_tag(tag)).collect()
    })
}

pub(super) fn word(words: &'static [&'static str]) -> Type<&'static str> {
    Type::single(Form::Word(words), move |text| values::word(text, words))
}

/// One of several words, each of which stands for a value.
pub(super) fn one_of<T: Copy + Send + Sync + 'static>(choices: &[(&'static str, T)]) -> Type<T> {
    let (words, meanings): (Vec<_>, Vec<_>) = choices.iter().copied().unzip();
    let words: &'static [&'static str] = words.leak();

    Type::single(Form::Word(words), move |text| {
        let word = values::word(text, words)?;
        let index = words.iter().position(|known| *known == word)?;
        Some(meanings[index])
    })
}

pub(super) fn path() -> Type<PathBuf> {
    Type::list(Form::Path, |texts, directories| {
        let text = texts.first().filter(|text| !text.is_empty())?;
        Some(directories.path(text))
    })
}

pub(super) fn paths() -> Type<Vec<PathBuf>> {
    Type::list(Form::Paths, |texts, directories| {
        Some(texts.iter().map(|text| directories.path(text)).collect())
    })
}

/// Like [`path`], but a systemd credential of that name is preferred.
pub(super) fn credential() -> Type<PathBuf> {
    Type::list(Form::Path, |texts, directories| {
        let text = texts.first().filter(|text| !text.is_empty())?;
        Some(directories.credential_or_path(text))
    })
}

pub(super) fn credentials() -> Type<Vec<PathBuf>> {
    Type::list(Form::Paths, |texts, directories| {
        let files = texts
            .iter()
            .map(|text| directories.credential_or_path(text));
        Some(files.collect())
    })
}

/// The name of a built-in network in lower case, or the path of a file.
pub(super) fn network() -> Type<String> {
    Type::list(Form::Network, |texts, directories| {
        let text = texts.first()?;
        if NETWORKS.iter().any(|name| text.eq_ignore_ascii_case(name)) {
            return Some(text.to_ascii_lowercase());
        }

        let is_file = text.contains(['/', '.']) && !text.contains("://");
        is_file.then(|| directories.path(text).display().to_string())
    })
}

pub(super) fn collector() -> Type<String> {
    Type::new(Form::Collector, |texts, _| {
        values::collector(&texts.join(","))
    })
}

pub(super) fn hosts() -> Type<HostAllowlist> {
    Type::new(Form::Hosts, |entries, _| {
        HostAllowlist::parse(entries).map_err(|error| error.to_string())
    })
}

pub(super) fn addresses() -> Type<IpAllowlist> {
    Type::new(Form::Addresses, |entries, _| match entries {
        [] => {
            Err("an empty list rejects every client; use \"*\" to allow every address".to_owned())
        }
        entries => IpAllowlist::parse(entries).map_err(|error| error.to_string()),
    })
}

pub(super) fn balancers() -> Type<Option<Balancers>> {
    Type::new(Form::Balancers, |entries, _| match entries {
        [] => Ok(None),
        entries => Balancers::parse(entries)
            .map(Some)
            .map_err(|error| error.to_string()),
    })
}

pub(super) fn cipher_suites() -> Type<CipherSuites> {
    Type::new(Form::Texts, |names, _| match names {
        [] => Ok(CipherSuites::default()),
        names => CipherSuites::named(names).map_err(|error| error.to_string()),
    })
}

pub(super) fn keyholder_address() -> Type<KeyholderAddress> {
    Type::new(Form::Text, |texts, directories| {
        KeyholderAddress::parse(&texts.concat(), directories.base)
    })
}

pub(super) fn pcr() -> Type<Pcr> {
    Type::new(Form::Text, |texts, _| {
        Measurements::parse_pcr(&texts.concat())
    })
}

pub(super) fn exits() -> Type<Exits> {
    Type::new(Form::Texts, |texts, _| parse_exits(texts))
}

fn parse_exits(texts: &[String]) -> Result<Exits, String> {
    if matches!(texts, [only] if only.trim().eq_ignore_ascii_case("all")) {
        return Ok(Exits::All);
    }

    let parse = |text: &String| {
        text.trim().parse().map_err(|error| {
            format!("\"{text}\" is invalid: {error}; expected public keys, or `all` alone")
        })
    };
    texts
        .iter()
        .map(parse)
        .collect::<Result<_, _>>()
        .map(Exits::Only)
}

pub(super) fn pcrs() -> Type<Vec<Pcr>> {
    Type::new(Form::Texts, |texts, _| {
        texts
            .iter()
            .map(|text| Measurements::parse_pcr(text))
            .collect()
    })
}
