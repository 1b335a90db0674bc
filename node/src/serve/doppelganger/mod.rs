//! Doppelganger protection on a node: tries the beacon nodes, and watches the held keys through them.
//!
//! It runs beside signing, and holds the state's lock only to copy the held keys. The decisions are in
//! [`consigner_rules::hold`].

mod observer;
mod outage;
mod watcher;

use super::network;
use crate::config::Config;
use consigner_api::audit::{Actor, Auditor, Event, Operation, Outcome};
use consigner_base::error::Result;
use consigner_base::time::Ticker;
use consigner_raft::Leadership;
use consigner_rules::Network;
use consigner_rules::command::RULES_WITH_HOLDS;
use consigner_rules::hold::protection::Wish;
use consigner_signer::Signer;
use consigner_status::BeaconStatus;
use observer::Observer;
use std::sync::Arc;
use std::time::Duration;
use watcher::Watcher;

/// An import or a resume turns the protection on by itself, so nothing waits for this.
const SWITCH_INTERVAL: Duration = Duration::from_secs(2);

/// What a node's settings ask for.
#[must_use]
pub fn wish(config: &Config, chain: &Network) -> Wish {
    let time = network::time_settings(config, chain);
    Wish::of(
        config.doppelganger_protection,
        time.is_enabled && time.clock.is_some(),
        !config.beacon_urls.is_empty(),
        network::is_public(chain),
    )
}

/// A node's beacon nodes. It calls none if it does not ask for the protection.
pub(super) struct Beacons {
    pub wish: Wish,
    observers: Vec<Observer>,
}

impl Beacons {
    pub fn new(config: &Config, chain: &Network) -> Self {
        let wish = wish(config, chain);
        let identity = chain.genesis_validators_root().zip(chain.clock());
        let observers = match identity.filter(|_| wish == Wish::On) {
            Some((root, clock)) => (config.beacon_urls.iter())
                .map(|url| Observer::new(url, chain, root, clock))
                .collect(),
            None => Vec::new(),
        };
        Self { wish, observers }
    }

    pub fn status(&self) -> BeaconStatus {
        BeaconStatus {
            wish: self.wish,
            nodes: self.observers.iter().map(Observer::status).collect(),
        }
    }

    /// Never returns.
    pub async fn run(self: Arc<Self>, signer: Arc<Signer>, audit: Auditor) {
        let clock = signer.clock().and_then(Network::clock);
        let watching = async {
            if let Some(clock) = clock.filter(|_| !self.observers.is_empty()) {
                Watcher::new(&self.observers, &signer, clock).run().await;
            }
        };
        let outages = async {
            if let Some(clock) = clock {
                outage::report_outages(&signer, clock).await;
            }
        };
        tokio::join!(watching, outages, follow_settings(&signer, &audit));
    }
}

async fn follow_settings(signer: &Signer, audit: &Auditor) {
    let mut checks = Ticker::new(SWITCH_INTERVAL);
    loop {
        checks.tick().await;
        let cluster = signer.cluster();
        let has_rules = cluster.read(|state| state.rules_version() >= RULES_WITH_HOLDS);
        if has_rules
            && cluster.ready().is_ok()
            && let Err(error) = switch(signer, audit).await
        {
            tracing::warn!(%error, "doppelganger protection could not be switched yet");
        }
    }
}

async fn switch(signer: &Signer, audit: &Auditor) -> Result<()> {
    signer.turn_protection_on().await?;
    if signer.cluster().leadership() != Leadership::This || !signer.is_protection_unwanted().await {
        return Ok(());
    }

    let reason =
        "no member asks for doppelganger protection, so it is turned off and its holds end";
    let actor = Actor::node();
    let event = |outcome| Event::new(&actor, Operation::ClusterResume, outcome, reason);
    audit.record_begun(&event(Outcome::Begun)).await?;

    let result = signer.turn_protection_off().await;
    let outcome = if result.is_ok() {
        Outcome::Done
    } else {
        Outcome::Failed
    };
    audit.record_outcome(&event(outcome)).await?;
    Ok(result?)
}
