//! What a test asks of a fleet. The default is what `consigner init` writes, and each departure
//! from that mode takes a reason.

use super::mode::Mode;
use super::network::Timing;
use consigner_testkit::settings::with_test_defaults;

/// Makes followers redirect the clients that are known to follow. `init` has them forward all.
pub const REDIRECTS: &str = "api: {follower-requests: auto}\n";

/// Serves the key manager API on the API port.
pub const KEY_MANAGER: &str = "keymanager: {enabled: true}\n";

/// The nodes share a file system, so they cannot all use `/var/lib/consigner`.
const DATA_DIR: &str = "node: {data-dir: data}\n";

/// The size, keys and settings of a cluster.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The nodes that found the cluster, numbered from 1.
    pub(super) founders: u16,
    /// Machines beyond those of the founders.
    pub(super) spares: u16,
    /// The interop validators that are imported, numbered from 0.
    pub(super) validators: u64,
    pub(super) has_shares: bool,
    pub(super) timing: Timing,
    pub(super) environment: Vec<(String, String)>,
    pub(super) mode: Mode,
    /// Why the mode is not that of `init`.
    pub(super) reasons: Vec<&'static str>,
    pub(super) is_development: bool,
    settings: String,
}

impl Setup {
    #[must_use]
    pub const fn new(founders: u16, validators: u64) -> Self {
        Self {
            founders,
            spares: 0,
            validators,
            has_shares: false,
            timing: Timing::FAST,
            environment: Vec::new(),
            mode: Mode::OF_INIT,
            reasons: Vec::new(),
            is_development: false,
            settings: String::new(),
        }
    }

    /// Reserves machines for nodes that come later.
    #[must_use]
    pub const fn with_spares(mut self, spares: u16) -> Self {
        self.spares = spares;
        self
    }

    /// Splits the keys among the founders, as after `init --threshold`.
    #[must_use]
    pub const fn with_shares(mut self) -> Self {
        self.has_shares = true;
        self
    }

    /// Gives the chain mainnet's slots and epochs, so that a floor lasts for minutes.
    #[must_use]
    pub const fn with_real_slots(mut self) -> Self {
        self.timing = Timing::MAINNET;
        self
    }

    /// Sets the sections of `shared.yaml`. Relative paths start at each node's folder.
    #[must_use]
    pub fn with_settings(mut self, sections: &str) -> Self {
        sections.clone_into(&mut self.settings);
        self
    }

    /// Sets these variables for every node.
    #[must_use]
    pub fn with_environment(mut self, environment: Vec<(String, String)>) -> Self {
        self.environment = environment;
        self
    }

    /// Keeps the keys in the nodes' own processes. The settings must have no section `keys`.
    #[must_use]
    pub fn without_keyholder(mut self, why: &'static str) -> Self {
        self.mode.has_keyholder = false;
        self.because(why)
    }

    /// Forms the cluster as after `init --no-policy`.
    #[must_use]
    pub fn without_policy(mut self, why: &'static str) -> Self {
        self.mode.has_policy = false;
        self.because(why)
    }

    /// Turns off the ceiling and the gap rule, with `cluster.clock-protection`.
    #[must_use]
    pub fn without_gap_rule(mut self, why: &'static str) -> Self {
        self.mode.has_gap_rule = false;
        self.because(why)
    }

    #[must_use]
    pub const fn has_gap_rule(&self) -> bool {
        self.mode.has_gap_rule
    }

    /// Runs development nodes, which lack the ceiling and the gap rule, and set no floor at an
    /// import either.
    #[must_use]
    pub fn with_development_nodes(mut self, why: &'static str) -> Self {
        self.is_development = true;
        self.without_gap_rule(why)
    }

    fn because(mut self, why: &'static str) -> Self {
        self.reasons.push(why);
        self
    }

    /// The text of `shared.yaml`.
    pub(super) fn shared_yaml(&self) -> String {
        let keyholder = if self.mode.has_keyholder {
            ""
        } else {
            "keys: {keyholder: {address: null}}\n"
        };
        with_test_defaults(&format!("{DATA_DIR}{keyholder}{}", self.settings))
    }

    /// The flags of `consigner run` that turn off the gap rule, if it is to be off.
    pub(super) fn flags(&self) -> Vec<String> {
        if self.is_development {
            vec!["--keys-import-interop-count=0".to_owned()]
        } else if self.mode.has_gap_rule {
            Vec::new()
        } else {
            vec!["--cluster-clock-protection=false".to_owned()]
        }
    }
}
