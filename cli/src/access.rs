//! How a command reaches a cluster: by flags, environment or profile, or by the directory of
//! `consigner init` or `dev`.

use crate::exit::CommandResult;
use crate::output;
use crate::stand_in::mode::Mode;
use clap::Args;
use consigner_client::job::usage;
use consigner_client::{CheckedClient, ClusterClient};
use consigner_dev::deployment::Deployment;
use consigner_net::ClientTls;
use consigner_node::config::keyholder::Measurements;
use consigner_node::config::profile::{Profile, beacon_urls_in};
use consigner_wire::InitMember;
use std::path::{Path, PathBuf};

/// Flags of every command that talks to a cluster.
#[derive(Debug, Clone, Args)]
pub struct AccessArgs {
    /// URL of a node, e.g. https://node1.example:9000; comma-separated, tried in this order [env:
    /// CONSIGNER_ENDPOINT]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub endpoint: Vec<String>,
    /// CA certificates that issued the nodes' certificates, PEM [env: CONSIGNER_CA]
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// The operator's certificate, PEM [env: CONSIGNER_CERT]
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// Its private key, PEM [env: CONSIGNER_KEY]
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// YAML file with endpoint, ca, cert and key; a bare NAME is ~/.config/consigner/NAME.yaml
    /// [env: CONSIGNER_PROFILE] [default: ~/.config/consigner/profile.yaml]
    #[arg(long, value_name = "FILE|NAME")]
    pub profile: Option<PathBuf>,
    /// Directory of `consigner init` or `consigner dev`, instead of the five options above
    #[arg(long, value_name = "DIR", conflicts_with_all = ["endpoint", "ca", "cert", "key"])]
    pub dir: Option<PathBuf>,
    /// Print JSON for scripts
    #[arg(long)]
    pub json: bool,
}

const NO_CLUSTER_SPECIFIED: &str = "no cluster specified: use --endpoint with --ca, --cert and --key (or CONSIGNER_ENDPOINT, \
     CONSIGNER_CA, CONSIGNER_CERT and CONSIGNER_KEY), --profile, or --dir of `consigner init` or \
     `consigner dev`";

impl AccessArgs {
    /// As if `--dir` were the only flag.
    pub(crate) fn of_directory(dir: &Path) -> Self {
        Self {
            endpoint: Vec::new(),
            ca: None,
            cert: None,
            key: None,
            profile: None,
            dir: Some(dir.to_owned()),
            json: false,
        }
    }

    /// A client with the operator's certificate.
    pub fn admin_client(&self) -> CommandResult<CheckedClient> {
        if let Some(deployment) = self.dev_deployment()? {
            return Ok(deployment.admin()?.into());
        }

        let (endpoints, tls) = self.endpoints_and_tls(true)?;
        Ok(ClusterClient::new(endpoints, &tls, 1)?.into())
    }

    /// The client of a command that only shows what a node says, and changes nothing.
    pub fn client_for_display(&self) -> CommandResult<ClusterClient> {
        let client = self.admin_client()?;
        Ok(client.unchecked("the answer is only shown"))
    }

    /// Whether a cluster is specified in any way, for commands that also work without one. An
    /// invalid profile counts as specified, so that [`Self::admin_client`] gets to report the
    /// error.
    #[must_use]
    pub fn specifies_cluster(&self) -> bool {
        if self.dir.is_some() {
            return true;
        }

        match self.specified_profile(true) {
            Ok(profile) => !profile.endpoints.is_empty(),
            Err(_) => true,
        }
    }

    /// Whether command-line flags specify a cluster. Optional checks use this, so that they never
    /// contact an unrelated cluster that the environment or the default profile points to.
    #[must_use]
    pub fn flags_specify_cluster(&self) -> bool {
        self.dir.is_some() || self.profile.is_some() || !self.endpoint.is_empty()
    }

    /// The development cluster in `--dir`, or `None` if `--dir` is absent or was written by
    /// `consigner init`.
    pub(super) fn dev_deployment(&self) -> CommandResult<Option<Deployment>> {
        match &self.dir {
            Some(_) if self.profile.is_some() => Err(usage(
                "--dir and --profile both specify a cluster: use only one of them",
            )),
            Some(dir) if self.is_dev_directory() => Ok(Some(Deployment::read(dir)?)),
            Some(_) | None => Ok(None),
        }
    }

    /// The directory of `consigner init` to which the administrator's certificate belongs, however it was named.
    pub fn init_directory(&self) -> Option<PathBuf> {
        let (_, tls) = self.endpoints_and_tls(true).ok()?;
        consigner_directory::directory_of(&tls.cert)
    }

    fn is_dev_directory(&self) -> bool {
        self.dir
            .as_deref()
            .is_some_and(|dir| !consigner_directory::is_init_directory(dir))
    }

    /// Resolves the endpoints and TLS files. With `use_default`, falls back to the default profile.
    pub(super) fn endpoints_and_tls(
        &self,
        use_default: bool,
    ) -> CommandResult<(Vec<String>, ClientTls)> {
        match self.resolve_profile(use_default)? {
            Profile {
                endpoints,
                ca: Some(ca),
                cert: Some(cert),
                key: Some(key),
                ..
            } if !endpoints.is_empty() => Ok((endpoints, ClientTls { cert, key, ca })),
            profile if profile.endpoints.is_empty() => Err(usage(NO_CLUSTER_SPECIFIED)),
            profile => Err(usage(describe_missing_options(&profile.missing()))),
        }
    }

    /// The cluster's initial members, as listed in the profile; empty for a development cluster.
    pub(super) fn initial_members(&self) -> CommandResult<Vec<InitMember>> {
        if self.is_dev_directory() {
            return Ok(Vec::new());
        }
        Ok(self.resolve_profile(true)?.members)
    }

    /// The file with the cluster's initial policy, if the profile specifies one.
    pub(super) fn initial_policy_file(&self) -> CommandResult<Option<PathBuf>> {
        if self.is_dev_directory() {
            return Ok(None);
        }
        Ok(self.resolve_profile(true)?.policy)
    }

    /// The enclave measurements that the profile accepts; empty for a development cluster.
    pub(super) fn enclave_measurements(&self) -> CommandResult<Measurements> {
        if self.is_dev_directory() {
            return Ok(Measurements::default());
        }
        Ok(self.resolve_profile(true)?.enclave)
    }

    /// The beacon nodes for exits; none for a development cluster. Those of the environment count
    /// even beside a named profile, because each is checked against the cluster's chain.
    pub(super) fn beacon_urls(&self) -> CommandResult<Vec<String>> {
        if self.is_dev_directory() {
            return Ok(Vec::new());
        }

        let mut urls = self.resolve_profile(true)?.beacon_urls;
        for url in beacon_urls_in(&|name| std::env::var(name).ok()) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        Ok(urls)
    }

    /// In a stand-in's container, the commands that messages advise work as they are written.
    fn resolve_profile(&self, use_default: bool) -> CommandResult<Profile> {
        let profile = self.specified_profile(use_default)?;
        if !use_default || !profile.endpoints.is_empty() || self.flags_specify_cluster() {
            return Ok(profile);
        }
        let Some(stand_in) = Mode::read()? else {
            return Ok(profile);
        };

        let volume = Self {
            dir: Some(stand_in.cluster()),
            ..self.clone()
        };
        volume.specified_profile(use_default)
    }

    fn specified_profile(&self, use_default: bool) -> CommandResult<Profile> {
        let Self {
            endpoint: endpoints,
            ca,
            cert,
            key,
            profile,
            ..
        } = self.clone();
        let flags = Profile {
            endpoints,
            ca,
            cert,
            key,
            ..Profile::default()
        };

        let profile = match &self.dir {
            Some(dir) => Some(consigner_directory::admin_profile(dir)?),
            None => profile,
        };

        flags
            .complete(profile.as_deref(), use_default, &|name| {
                std::env::var(name).ok()
            })
            .map_err(usage)
    }

    /// Prints the value and returns true if `--json` was given.
    pub fn print_if_json<T: serde::Serialize>(&self, value: &T) -> bool {
        if self.json {
            output::json(value);
        }
        self.json
    }
}

fn describe_missing_options(keys: &[&str]) -> String {
    let options = keys.iter().map(|key| {
        format!(
            "--{key} (or CONSIGNER_{}, or `{key}` in the profile)",
            key.to_uppercase()
        )
    });

    format!(
        "an endpoint is specified, but these TLS files are missing: {}",
        options.collect::<Vec<_>>().join(", ")
    )
}
