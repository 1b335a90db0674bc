//! The facts that a survey has gathered from the machines and the cluster, and the parser of a machine's report.

use crate::cluster::Cluster;
use crate::package::Build;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_base::error::Result;
use consigner_base::{bail, time};
use consigner_directory::goal::{NODE_FOLDER, NODE_SETTINGS, PROFILE, Service, text_of};
use consigner_directory::revisions::{self, Revision};
use consigner_directory::{checksum, settings};
use consigner_safety::hosts::Occupant;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use zeroize::Zeroizing;

#[derive(Clone, Default)]
pub struct Facts {
    /// What was found of each service of the goal, or the error that kept the survey from looking.
    pub services: BTreeMap<Service, Result<ServiceFacts>>,
    pub cluster: Cluster,
}

/// The state of one service on its machine.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ServiceFacts {
    /// The path of the service's program, if both the program and the service's user exist.
    pub program: Option<String>,
    /// What `consigner --version` prints.
    pub version: String,
    pub build: Option<Build>,
    /// Whether that build has a higher version than the run's package.
    pub has_newer_package: bool,
    /// The machine's architecture as dpkg names it. It is empty without dpkg.
    pub architecture: String,
    /// How many seconds the machine's clock is ahead of this machine's.
    pub clock_ahead_s: i64,
    /// The addresses on which some program listens on a node's host.
    pub listening: Vec<SocketAddr>,
    /// For a running sidecar, the result of a call to each node that was tried from its machine.
    pub paths: BTreeMap<u64, Result<()>>,
    pub state: State,
    /// Whether the program was replaced after the service had started.
    pub runs_old_program: bool,
    pub has_data: bool,
    /// Whether a systemd timer starts the service.
    pub has_active_timer: bool,
    /// Whether a run has changed the service's settings, and has not yet seen it work with them.
    pub is_unconfirmed: bool,
    /// Whether the running service has received new files, and has not reloaded them.
    pub awaits_reload: bool,
    /// The checksum of each file in the service's folder, by name. For a sealed key, it is that of the unsealed
    /// content.
    pub checksums: BTreeMap<String, String>,
    /// The content of the settings and of the certificates.
    pub texts: BTreeMap<String, Zeroizing<String>>,
    pub tpm: Tpm,
    /// Whether the program can open a sealed master key.
    pub program_unseals: bool,
    /// Whether the program is too old for doppelganger protection, and refuses its settings.
    pub predates_protection: bool,
    /// The checksum of each file of the host's present and former nodes as it is on the disk, by path. A large
    /// file has `-` instead.
    pub stored: BTreeMap<String, String>,
    /// The checksum of each sealed key's unsealed content, by the path of the empty file that marks the key's place.
    pub sealed: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Tpm {
    #[default]
    Absent,
    Unusable,
    /// The TPM has sealed a test value, and has unsealed it again.
    Works,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    Running,
    /// The service is meant to run, but cannot.
    Failing,
    /// Somebody has stopped the service, or it has never been started.
    #[default]
    Stopped,
}

impl ServiceFacts {
    /// Parses the output of the task `survey`. Lines that are no facts are skipped, since the login's shell may
    /// print some.
    pub fn parse(output: &str) -> Result<Self> {
        let mut found = Self::default();
        let mut state = "";
        let mut is_enabled = false;
        for (name, value) in facts_in(output) {
            let (first, rest) = value.split_once(' ').unwrap_or((value, ""));
            match name {
                "program" if !value.is_empty() => found.program = Some(value.to_owned()),
                "version" => rest.clone_into(&mut found.version),
                "package" if first == "installed" => {
                    found.build = rest.split_once(' ').map(|(version, files)| Build {
                        version: version.to_owned(),
                        files: files.to_owned(),
                    });
                }
                "architecture" => value.clone_into(&mut found.architecture),
                "clock" => {
                    let ahead = value
                        .parse()
                        .ok()
                        .and_then(|now: u64| now.checked_signed_diff(time::now_secs()));
                    found.clock_ahead_s = ahead.unwrap_or_default();
                }
                "listens" => found.listening.extend(socket_address(value)),
                "runs" => found.runs_old_program = value.ends_with(" (deleted)"),
                "state" => state = value,
                "enabled" => is_enabled = true,
                "timer" => found.has_active_timer = true,
                "data" => found.has_data = true,
                "unconfirmed" => found.is_unconfirmed = true,
                "not-reloaded" => found.awaits_reload = state == "active",
                "file" => drop(found.checksums.insert(rest.to_owned(), first.to_owned())),
                "tpm-device" => found.tpm = Tpm::Unusable,
                "tpm-works" => found.tpm = Tpm::Works,
                "program-unseals" => found.program_unseals = true,
                "cannot-hold-keys" => found.predates_protection = true,
                "stored" => drop(found.stored.insert(rest.trim_start().into(), first.into())),
                "sealed" => found.add_sealed(rest, first),
                "text" => {
                    let text = text_of(&STANDARD.decode(first)?);
                    found.texts.insert(rest.to_owned(), text);
                }
                "end" => {
                    found.state = match state {
                        "active" => State::Running,
                        "activating" => State::Failing,
                        // A unit stays failed when it is disabled.
                        "failed" if is_enabled => State::Failing,
                        _ => State::Stopped,
                    };
                    return Ok(found);
                }
                _ => {}
            }
        }
        bail!("its answer is incomplete. Check that this user gets a shell there")
    }

    /// Records a sealed key, unless the plain file at `path` has content, which then takes precedence.
    fn add_sealed(&mut self, path: &str, sum: &str) {
        if self
            .stored
            .get(path)
            .is_some_and(|content| *content != checksum(""))
        {
            return;
        }
        self.sealed.insert(path.to_owned(), sum.to_owned());
        if let Some(name) = path.strip_prefix(&format!("{NODE_FOLDER}/")) {
            self.checksums.insert(name.to_owned(), sum.to_owned());
        }
    }

    /// Whether the key at `path` is sealed, and the TPM fails to unseal it.
    pub fn is_locked_out(&self, path: &str) -> bool {
        self.sealed.get(path) == Some(&checksum(""))
    }

    /// The content of the file `name`, or an empty string if the survey has not reported it.
    pub fn text(&self, name: &str) -> &str {
        self.texts.get(name).map_or("", |text| text)
    }

    pub fn has(&self, name: &str) -> bool {
        self.checksums.contains_key(name)
    }

    pub fn has_content(&self, name: &str, content: &[u8]) -> bool {
        self.checksums.get(name) == Some(&checksum(content))
    }

    /// The revision of the directory from which the service has last received files.
    pub fn revision(&self, service: &Service) -> Option<Revision> {
        let list = self.text(&service.own_file(revisions::FILE));
        list.lines().rev().find_map(Revision::parse)
    }

    /// The cluster from which a sidecar, HAProxy or the timer has its files, if they name one.
    pub fn cluster_of_client(&self, service: &Service) -> Option<String> {
        let head = self.text(PROFILE).lines().next().unwrap_or_default();
        let named = head
            .strip_prefix("# Client ")
            .and_then(|head| head.split_once(" of cluster "));
        let named = named.map(|(_, cluster)| cluster.trim().to_owned());
        named.or(self.revision(service).map(|revision| revision.cluster))
    }

    /// The cluster and the id that a node's configuration names.
    pub fn node(&self) -> Option<(String, u64)> {
        settings::identity(self.text(NODE_SETTINGS))
    }

    /// Classifies what occupies this host, on which node `id` of `cluster` is expected.
    pub fn occupant(&self, cluster: &str, id: u64) -> Occupant {
        if let Some((own_cluster, own_id)) = self.node() {
            let is_ours = own_cluster == cluster;
            return if is_ours {
                Occupant::Node(own_id)
            } else {
                Occupant::ForeignNode
            };
        }

        // If the configuration is damaged, the peer key identifies the node. Replacing the configuration is
        // safe, because a node refuses the data of any other node.
        if self.has(NODE_SETTINGS) && self.has(&format!("tls/node{id}-peer.key")) {
            Occupant::Node(id)
        } else if self.has(NODE_SETTINGS) || self.state == State::Running {
            Occupant::ForeignNode
        } else if self.has_data {
            Occupant::Remains
        } else {
            Occupant::Nobody
        }
    }
}

/// The name and the value of each fact in a task's output.
pub(crate) fn facts_in(output: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = output.lines().filter_map(|line| line.strip_prefix("fact "));
    lines.map(|line| line.split_once(' ').unwrap_or((line, "")))
}

/// Parses an address of `/proc/net/tcp`. It is in words of 32 bits, which both our platforms store little-endian.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let mut bytes = hex::decode(address).ok()?;
    bytes.chunks_mut(4).for_each(<[u8]>::reverse);
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(
        address,
        u16::from_str_radix(port, 16).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_addresses_are_read_as_linux_writes_them() {
        for (written, address) in [
            ("0100007F:2328", "127.0.0.1:9000"),
            ("00000000000000000000000001000000:0016", "[::1]:22"),
            ("0000000000000000FFFF00000100000A:2329", "10.0.0.1:9001"),
        ] {
            assert_eq!(socket_address(written), address.parse().ok());
        }
    }

    #[test]
    fn half_an_answer_is_no_empty_host() {
        for output in ["", "Please log in as admin.\n", "fact state inactive\n"] {
            assert!(ServiceFacts::parse(output).is_err(), "{output}");
        }
        let empty = ServiceFacts::parse("Welcome!\nfact program \nfact state failed\nfact end\n");
        assert!(empty == Ok(ServiceFacts::default()));
    }
}
