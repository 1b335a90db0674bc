//! The directory's choice about doppelganger protection. The protection needs beacon nodes, so on a public
//! network the operator must either name some or opt out.

use crate::goal::Protection;
use crate::plan::{Node, Plan};
use crate::settings::overlay::Overlay;
use crate::shared;
use consigner_base::error::Result;
use consigner_beacon::check_url;
use consigner_client::job::{JobResult, usage};
use consigner_node::config::keys::TABLE;
use consigner_node::config::tree::Tree;
use consigner_node::config::{self, Config};
use consigner_node::serve::{doppelganger, network};
use consigner_rules::Network;
use consigner_rules::command::RULES_WITH_HOLDS;
use consigner_rules::hold::protection::Wish;
use std::path::Path;

const NEEDS_CHOICE: &str = "a public network needs --beacon-url. Give `--beacon-url URL,...` with beacon nodes that the \
     hosts can reach, so that a key starts only once no other signer was seen with it. Or give \
     --no-doppelganger-protection to go without";

/// A change of the beacon nodes, or the opt-out. The default changes nothing.
#[derive(Debug, Default)]
pub struct ProtectionChoice {
    /// The new beacon nodes. An empty list keeps the present ones, and the single word `none` removes them.
    pub beacon_urls: Vec<String>,
    pub opts_out: bool,
}

impl ProtectionChoice {
    pub const fn are_given(&self) -> bool {
        !self.beacon_urls.is_empty() || self.opts_out
    }

    /// Applies the choice to the plan.
    ///
    /// An empty URL is an error rather than `none`, because a shell variable that was not set must not end
    /// the protection. The error does not quote a wrong URL, which may hold a password.
    pub fn apply_to(&self, plan: &mut Plan) -> JobResult<()> {
        if self.beacon_urls == ["none"] {
            plan.beacon_urls.clear();
        } else if !self.beacon_urls.is_empty() {
            let urls = self.beacon_urls.iter().map(|url| url.trim().to_owned());
            plan.beacon_urls = urls.collect();
            plan.has_opted_out = false;
            for url in &plan.beacon_urls {
                check_url(url).map_err(|error| {
                    usage(format!("--beacon-url takes URLs, or `none`: {error}"))
                })?;
            }
        }
        plan.has_opted_out |= self.opts_out;
        Ok(())
    }
}

/// Whether the plan, together with its shared settings, gives the nodes doppelganger protection.
pub fn of(plan: &Plan, network: &Network) -> Result<Protection> {
    let Some(node) = plan.nodes.first() else {
        return Ok(Protection::Off);
    };
    let config = node_config(plan, node)?;
    let has_rules = config
        .rules_max
        .is_none_or(|rules| rules.get() >= RULES_WITH_HOLDS);

    Ok(match doppelganger::wish(&config, network) {
        Wish::On if config.beacon_urls.is_empty() && network::is_public(network) => {
            match config.doppelganger_protection {
                None => Protection::Unchosen,
                Some(_) => Protection::On,
            }
        }
        Wish::On if has_rules => Protection::On,
        Wish::On | Wish::Off => Protection::Off,
    })
}

fn node_config(plan: &Plan, node: &Node) -> Result<Config> {
    let document = Tree::parse(&shared::node_config(plan, node)?)?;
    let (config, _problems) = Config::with_problems(&config::settings_in(Path::new(""), document));
    Ok(config)
}

pub fn check_is_chosen(plan: &Plan, network: &Network) -> JobResult<()> {
    if of(plan, network)? == Protection::Unchosen {
        return Err(usage(NEEDS_CHOICE));
    }
    Ok(())
}

/// Adds the plan's beacon nodes to a node's configuration that lacks them, or returns `None` if there is
/// nothing to add. Release 0.5.0 wrote them only into the administrators' profiles.
pub fn with_beacon_urls(plan: &Plan, node_config: &str) -> Result<Option<String>> {
    let setting = TABLE.beacon.url.path;
    if plan.beacon_urls.is_empty() || crate::settings::values(node_config)?.contains_key(setting) {
        return Ok(None);
    }

    let mut addition = Tree::map();
    addition.set(setting, Tree::list(plan.beacon_urls.iter().cloned()));
    Overlay::new(addition).write_into(node_config).map(Some)
}
