//! Which cluster a command talks to, and with which certificate: flags, then the environment, then
//! a profile file.

use super::error::{Origin, Problem};
use super::keyholder::Measurements;
use super::profile_variables::{BEACON_URL, CA, CERT, ENDPOINT, KEY, PCR0, PCR8, PROFILE, ROOT_CA};
use super::tree::{FILE_BYTES_MAX, Tree, Value};
use consigner_keyholder::attestation::Pcr;
use consigner_rules::nearest::nearest;
use consigner_wire::InitMember;
use std::path::{Path, PathBuf};

/// The keys of a profile file.
const KEYS: [&str; 11] = [
    "endpoint",
    "ca",
    "cert",
    "key",
    "members",
    "policy",
    "beacon-url",
    "pcr0",
    "pcr8",
    "root-ca",
    "min-version",
];

/// The profile that is read when none is named, in the user's configuration directory.
const DEFAULT_FILE: &str = "profile.yaml";

/// Looks up an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The endpoints and certificates for a cluster, as far as they are known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    /// Base URLs of nodes.
    pub endpoints: Vec<String>,
    /// Issuers of the nodes' certificates.
    pub ca: Option<PathBuf>,
    /// The caller's certificate.
    pub cert: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The nodes that `cluster init` makes a cluster of.
    pub members: Vec<InitMember>,
    /// The policy with which `cluster init` starts the cluster.
    pub policy: Option<PathBuf>,
    /// The beacon nodes that commands ask. Only those commands check the URLs, so that a wrong one
    /// stops no other.
    pub beacon_urls: Vec<String>,
    /// The enclaves that may be given secrets.
    pub enclave: Measurements,
}

impl Profile {
    /// Fills in the values that the flags left out.
    ///
    /// If a profile is `named`, they come from that profile alone. Otherwise they come from the
    /// environment first, and then from the profile that the environment names or, if `use_default`
    /// is set, from the user's default profile.
    pub fn complete(
        mut self,
        named: Option<&Path>,
        use_default: bool,
        env: Environment<'_>,
    ) -> Result<Self, Problem> {
        self.endpoints = parse_endpoints(&self.endpoints.join(","))
            .map_err(|message| Problem::new(Origin::Flag("--endpoint".to_owned()), "", message))?;

        // Ignore the environment if a profile is named, because the variables may belong to another
        // cluster.
        if named.is_none() {
            self.fill_from_environment(env)?;
        }

        let requested_profile = named
            .map(Path::to_owned)
            .or_else(|| read_variable(env, PROFILE).map(PathBuf::from));
        let file = match requested_profile {
            Some(name_or_path) => Some(profile_file(name_or_path, env)),
            None => profile_dir(env)
                .map(|dir| dir.join(DEFAULT_FILE))
                .filter(|file| use_default && file.exists()),
        };
        let Some(file) = file else { return Ok(self) };

        // A command that supplies all values must work even if the user's profile is broken, so
        // errors in the profile are ignored here. Its enclave measurements still apply if it
        // describes the same cluster, so that secrets are sent only to an attested enclave. So do
        // its beacon nodes.
        if named.is_none() && self.missing().is_empty() {
            let is_same_cluster = |profile: &Self| {
                read_variable(env, PROFILE).is_some()
                    || profile
                        .endpoints
                        .iter()
                        .any(|url| self.endpoints.contains(url))
            };
            let matching_profile = Self::read(&file, env).ok().filter(is_same_cluster);
            let Self {
                enclave,
                beacon_urls,
                ..
            } = matching_profile.unwrap_or_default();
            return Ok(Self {
                enclave,
                beacon_urls,
                ..self
            });
        }

        let from_file = Self::read(&file, env)?;
        Ok(Self {
            endpoints: if self.endpoints.is_empty() {
                from_file.endpoints
            } else {
                self.endpoints
            },
            ca: self.ca.or(from_file.ca),
            cert: self.cert.or(from_file.cert),
            key: self.key.or(from_file.key),
            ..from_file
        })
    }

    /// The keys that every command needs and that have no value.
    #[must_use]
    pub fn missing(&self) -> Vec<&'static str> {
        let is_missing = [
            self.endpoints.is_empty(),
            self.ca.is_none(),
            self.cert.is_none(),
            self.key.is_none(),
        ];
        KEYS.into_iter()
            .zip(is_missing)
            .filter_map(|(key, is_missing)| is_missing.then_some(key))
            .collect()
    }

    fn fill_from_environment(&mut self, env: Environment<'_>) -> Result<(), Problem> {
        let invalid =
            |name: &str, message| Problem::new(Origin::Variable(name.to_owned()), "", message);
        if let Some(text) = read_variable(env, ENDPOINT).filter(|_| self.endpoints.is_empty()) {
            self.endpoints =
                parse_endpoints(&text).map_err(|message| invalid(ENDPOINT, message))?;
        }

        for (name, file) in [
            (CA, &mut self.ca),
            (CERT, &mut self.cert),
            (KEY, &mut self.key),
        ] {
            if let Some(text) = read_variable(env, name).filter(|_| file.is_none()) {
                *file = Some(parse_path(&text, env).map_err(|message| invalid(name, message))?);
            }
        }

        Ok(())
    }

    fn read(file: &Path, env: Environment<'_>) -> Result<Self, Problem> {
        let origin_at = |line| Origin::File {
            file: file.to_owned(),
            line,
        };

        let text = consigner_base::text::read(file, FILE_BYTES_MAX).map_err(|read_error| {
            Problem::new(
                origin_at(0),
                "",
                format!("the profile cannot be read: {read_error}"),
            )
        })?;
        let tree = Tree::parse(&text)
            .map_err(|error| Problem::new(origin_at(error.line), "", error.what))?;
        let Value::Map(entries) = tree.value else {
            return Err(Problem::new(
                origin_at(tree.line),
                "",
                format!(
                    "a profile must be a YAML mapping with the settings {}",
                    KEYS.join(", ")
                ),
            ));
        };

        let base = file.parent().unwrap_or(Path::new(""));
        let mut profile = Self::default();
        for (key, entry) in entries {
            profile
                .set(&key, &entry.value, base, env)
                .map_err(|message| Problem::new(origin_at(entry.line), &key, message))?;
        }

        Ok(profile)
    }

    fn set(
        &mut self,
        key: &str,
        value: &Value,
        base: &Path,
        env: Environment<'_>,
    ) -> Result<(), String> {
        let file = match key {
            "endpoint" => {
                let text = comma_joined(value)
                    .ok_or("must be a URL or a list of URLs, e.g. https://node1.example:9000")?;
                self.endpoints = parse_endpoints(&text)?;
                return Ok(());
            }
            "members" => {
                self.members = parse_members(value)?;
                return Ok(());
            }
            "beacon-url" => {
                let text = comma_joined(value)
                    .ok_or("must be a URL or a list of URLs, e.g. http://localhost:5052")?;
                self.beacon_urls = split_urls(&text).map(str::to_owned).collect();
                return Ok(());
            }
            "pcr0" => {
                let text = comma_joined(value).ok_or("must be a measurement or a list of them")?;
                self.enclave.pcr0 = parse_pcrs(&text)?;
                return Ok(());
            }
            "pcr8" => {
                let text = comma_joined(value).ok_or("must be a measurement")?;
                self.enclave.pcr8 = Some(Measurements::parse_pcr(&text)?);
                return Ok(());
            }
            "min-version" => return check_min_version(value),
            "policy" => &mut self.policy,
            "root-ca" => &mut self.enclave.root_ca,
            "ca" => &mut self.ca,
            "cert" => &mut self.cert,
            "key" => &mut self.key,
            _ => {
                let hint = nearest(key, KEYS.into_iter())
                    .map(|suggestion| format!("; did you mean {suggestion}?"));
                return Err(format!(
                    "unknown setting; a profile has {}{}",
                    KEYS.join(", "),
                    hint.unwrap_or_default()
                ));
            }
        };

        *file = match value {
            Value::Null => None,
            Value::Text(text) => Some(base.join(parse_path(text, env)?)),
            Value::List(_) | Value::Map(_) => return Err("must be the path of one file".to_owned()),
        };
        Ok(())
    }
}

/// Programs from before this setting refuse it as unknown, which has the same effect.
fn check_min_version(value: &Value) -> Result<(), String> {
    let numbers = |version: &str| -> Option<Vec<u64>> {
        let parts = version.split(['.', '-', '+']).take(3);
        parts.map(|part| part.parse().ok()).collect()
    };

    let own = env!("CARGO_PKG_VERSION");
    let needed = comma_joined(value).and_then(|text| numbers(&text));
    if needed.is_none() {
        return Err(format!("must be a version, such as {own}"));
    }
    if needed > numbers(own) {
        return Err(format!("this program is only version {own}; upgrade it"));
    }
    Ok(())
}

/// The beacon nodes that the environment names.
#[must_use]
pub fn beacon_urls_in(env: Environment<'_>) -> Vec<String> {
    let text = read_variable(env, BEACON_URL).unwrap_or_default();
    split_urls(&text).map(str::to_owned).collect()
}

/// The enclaves that the environment names.
pub fn enclave_in(env: Environment<'_>) -> Result<Measurements, Problem> {
    let invalid = |name: &'static str| {
        move |message| Problem::new(Origin::Variable(name.to_owned()), "", message)
    };
    Ok(Measurements {
        pcr0: read_variable(env, PCR0)
            .map(|text| parse_pcrs(&text))
            .transpose()
            .map_err(invalid(PCR0))?
            .unwrap_or_default(),
        pcr8: read_variable(env, PCR8)
            .map(|text| Measurements::parse_pcr(&text))
            .transpose()
            .map_err(invalid(PCR8))?,
        root_ca: read_variable(env, ROOT_CA)
            .map(|text| parse_path(&text, env))
            .transpose()
            .map_err(invalid(ROOT_CA))?,
    })
}

/// Parses a comma-separated list of PCRs. An empty list is rejected, because it would silently
/// accept a node without an enclave.
fn parse_pcrs(text: &str) -> Result<Vec<Pcr>, String> {
    text.split(',').map(Measurements::parse_pcr).collect()
}

/// Reads a variable; an empty one counts as unset. Whitespace and quotes are trimmed, because the
/// environment files of containers pass quotes and carriage returns through.
fn read_variable(env: Environment<'_>, name: &str) -> Option<String> {
    let text = env(name)?.trim().trim_matches(['"', '\'']).to_owned();
    (!text.is_empty()).then_some(text)
}

/// Where the user's profiles are.
fn profile_dir(env: Environment<'_>) -> Option<PathBuf> {
    let config_home = read_variable(env, "XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .filter(|dir| dir.is_absolute());
    let config_home = match config_home {
        Some(dir) => dir,
        None => Path::new(&read_variable(env, "HOME")?).join(".config"),
    };
    Some(config_home.join("consigner"))
}

/// Resolves a profile name to a file. A bare name such as `hoodi` always refers to the user's
/// configuration directory, never to the working directory.
fn profile_file(name_or_path: PathBuf, env: Environment<'_>) -> PathBuf {
    let bare_name = name_or_path
        .to_str()
        .filter(|bare_name| !bare_name.contains(['/', '.']));
    match bare_name.zip(profile_dir(env)) {
        Some((bare_name, dir)) => dir.join(format!("{bare_name}.yaml")),
        None => expand_home(&name_or_path, env),
    }
}

fn expand_home(path: &Path, env: Environment<'_>) -> PathBuf {
    match (path.strip_prefix("~"), read_variable(env, "HOME")) {
        (Ok(rest), Some(home)) => Path::new(&home).join(rest),
        _ => path.to_owned(),
    }
}

/// Parses a path. Rejects PEM text that was given by mistake, because a later error message about
/// the path would print the private key.
fn parse_path(text: &str, env: Environment<'_>) -> Result<PathBuf, String> {
    if text.contains("-----BEGIN") {
        return Err(
            "holds PEM text instead of a path; save the text in a file and give its path"
                .to_owned(),
        );
    }
    Ok(expand_home(Path::new(text), env))
}

fn comma_joined(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::Text(text) => Some(text.clone()),
        Value::List(items) => Some(
            items
                .iter()
                .map(|item| comma_joined(&item.value))
                .collect::<Option<Vec<_>>>()?
                .join(","),
        ),
        Value::Map(_) => None,
    }
}

fn parse_members(value: &Value) -> Result<Vec<InitMember>, String> {
    let Value::List(items) = value else {
        return Err("must be a list, each item ID,NAME,PEER-HOST:PORT[,API-URL]".to_owned());
    };

    let texts = items
        .iter()
        .map(|item| comma_joined(&item.value).unwrap_or_default());
    texts
        .map(|text| member(&text).map_err(|error| format!("{text:?}: {error}")))
        .collect()
}

/// Parses `ID,NAME,PEER-HOST:PORT[,API-URL]`.
pub fn member(text: &str) -> Result<InitMember, String> {
    let mut parts = text.split(',').map(str::trim);
    let mut part = |label: &str| {
        parts
            .next()
            .filter(|part| !part.is_empty())
            .ok_or(format!("{label} is missing"))
    };

    let id = part("ID")?
        .parse()
        .map_err(|_| "ID must be a whole number".to_owned())?;
    let name = part("NAME")?.to_owned();
    let peer_addr = part("PEER-HOST:PORT")?.to_owned();
    let api_url = parts.next().unwrap_or_default().to_owned();
    if parts.next().is_some() {
        return Err("more than four parts; expected ID,NAME,PEER-HOST:PORT[,API-URL]".to_owned());
    }

    Ok(InitMember {
        id,
        name,
        peer_addr,
        api_url,
    })
}

fn split_urls(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_whitespace())
        .filter(|url| !url.is_empty())
}

fn parse_endpoints(text: &str) -> Result<Vec<String>, String> {
    split_urls(text).map(parse_endpoint).collect()
}

/// Nodes speak only TLS, so `host:port` means `https://`.
fn parse_endpoint(text: &str) -> Result<String, String> {
    if text.contains('@') {
        return Err(
            "an endpoint takes no user or password: the certificate identifies the caller"
                .to_owned(),
        );
    }

    let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
    let url = format!("https://{}", rest.trim_end_matches('/'));
    if !scheme.eq_ignore_ascii_case("https") {
        return Err(format!("{text}: nodes speak TLS only; write {url}"));
    }

    let is_base_url = |uri: http::Uri| {
        let Some(authority) = uri.authority() else {
            return false;
        };
        let is_port_valid = authority.port_u16().is_some_and(|port| port != 0)
            || authority.as_str() == authority.host();
        !authority.host().is_empty() && is_port_valid && uri.query().is_none()
    };

    if url.parse().is_ok_and(is_base_url) {
        return Ok(url);
    }
    Err(format!(
        "{text:?} is not an endpoint: write https://HOST:PORT, e.g. https://node1.example:9000"
    ))
}

#[cfg(test)]
mod tests;
