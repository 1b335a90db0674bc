//! The forms of configuration values, and how error messages describe them.

use consigner_base::time::DURATION_UNITS;

/// The networks that are built in.
pub const NETWORKS: &[&str] = consigner_rules::Network::NAMES;

/// The form of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// A positive integer.
    Id,
    /// An integer from 0 up.
    Count,
    /// A certificate's common name, or a display name.
    Name,
    /// A file or directory; relative ones start at the directory of the configuration file.
    Path,
    /// A network name, or a file like [`Form::Path`].
    Network,
    /// 16 bytes of hexadecimal.
    ClusterId,
    /// 32 bytes of hexadecimal.
    Root,
    /// `IP:PORT`.
    Listen,
    /// `HOST:PORT`.
    HostPort,
    /// `https://HOST:PORT`.
    HttpsUrl,
    /// A list of host names and addresses.
    Hosts,
    /// A list of common names.
    Names,
    /// A list of files, each like [`Form::Path`].
    Paths,
    /// One line of text.
    Text,
    /// A list of texts.
    Texts,
    /// A list of `name=value`.
    Pairs,
    /// `https://HOST[:PORT]`; `http://` to this machine only.
    Url,
    /// `https://HOST[:PORT]/PATH`; `http://` to this machine only.
    Link,
    /// `http[s]://HOST[:PORT][/PATH]`.
    Collector,
    /// A number from 0 to 1.
    Ratio,
    /// A list of addresses and networks, or `*`.
    Addresses,
    /// A list of addresses and networks of balancers.
    Balancers,
    /// An amount of memory with a unit.
    Bytes,
    /// One of these words.
    Word(&'static [&'static str]),
    /// `true` or `false`.
    Switch,
    /// A time with a unit, for a timer.
    Duration,
    /// A time with a unit, of any length.
    TimeSpan,
    /// A date, or seconds since 1970.
    Date,
}

impl Form {
    /// Whether the value is a list.
    #[must_use]
    pub const fn is_list(self) -> bool {
        matches!(
            self,
            Self::Hosts
                | Self::Names
                | Self::Paths
                | Self::Texts
                | Self::Pairs
                | Self::Addresses
                | Self::Balancers
        )
    }

    /// The words of a [`Form::Word`]; no other form has any.
    #[must_use]
    pub const fn words(self) -> &'static [&'static str] {
        if let Self::Word(words) = self {
            words
        } else {
            &[]
        }
    }

    /// The items of a list, or a single value as the only item.
    pub(super) fn split(self, text: &str) -> Vec<String> {
        if !self.is_list() {
            return vec![text.trim().to_owned()];
        }

        // Web3Signer separates tags with `|`.
        let separator = |c| c == ',' || (c == '|' && self == Self::Pairs);
        text.split(separator)
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// The error message for a value that does not have this form.
    pub(super) fn mismatch_message(self, text: &str) -> String {
        format!("\"{text}\" is invalid; expected {}", self.allowed())
    }

    /// The end of an error message: what is allowed, with an example.
    #[must_use]
    pub fn allowed(self) -> String {
        match self {
            Self::Id => "a whole number from 1 up".into(),
            Self::Count => "a whole number from 0 up".into(),
            Self::Name => "a name of 1 to 64 letters, digits and . _ -".into(),
            Self::Path => "a path".into(),
            Self::Network => format!(
                "one of {}, or a network configuration file such as ./config.yaml. For any other network (ephemery, swift, \
                 less-swift, a URL) save its config.yaml, or a beacon node's /eth/v1/config/spec, and name that file",
                NETWORKS.join(", ")
            ),
            Self::ClusterId => "16 bytes of hexadecimal, e.g. from `openssl rand -hex 16`".into(),
            Self::Root => "32 bytes of hexadecimal, in quotes so that YAML tools do not treat it as a \
                 number".into(),
            Self::Listen => "IP:PORT, e.g. 127.0.0.1:9000".into(),
            Self::HostPort => "HOST:PORT, e.g. node1.example:9001".into(),
            Self::HttpsUrl => "https://HOST[:PORT] without a path, e.g. https://node1.example:9000".into(),
            Self::Hosts => "a list of host names and addresses without ports, or \"*\" alone".into(),
            Self::Names => {
                "a list of common names, or \"*\" alone for every certificate that the CA issued; api.clients \
                            also takes \"@policy\" alone"
                    .into()
            }
            Self::Word(words) => format!("one of {}", words.join(", ")),
            Self::Paths => "a list of paths".into(),
            Self::Text => "one line of text".into(),
            Self::Texts => "a list of strings".into(),
            Self::Pairs => "a list of name=value".into(),
            Self::Url => "https://HOST[:PORT], e.g. https://vault.example:8200; http:// is allowed for \
                 loopback addresses only".into(),
            Self::Link => {
                "https://HOST[:PORT]/PATH, e.g. https://idp.example/keys; http:// is allowed for \
                 loopback addresses only".into()
            }
            Self::Collector => "http:// or https://HOST[:PORT][/PATH], e.g. http://collector.example:4318".into(),
            Self::Ratio => "a number from 0 to 1, e.g. 0.05".into(),
            Self::Addresses => "a list of addresses and networks, e.g. 10.0.0.0/8, or \"*\" alone".into(),
            Self::Balancers => "a list of addresses and networks, e.g. 10.0.0.5".into(),
            Self::Bytes => "an amount of memory with a unit KiB, MiB or GiB, e.g. 512MiB".into(),
            Self::Date => {
                "a date in UTC, e.g. 2020-12-01T12:00:23Z, or seconds since 1970: a whole number from 1 up".into()
            }
            Self::Switch => "true or false".into(),
            Self::Duration => format!("a duration with a unit {DURATION_UNITS}, above zero and at most one day, e.g. \
                 350ms"),
            Self::TimeSpan => format!("a duration with a unit {DURATION_UNITS}, e.g. 30d"),
        }
    }
}
