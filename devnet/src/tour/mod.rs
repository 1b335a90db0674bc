//! `consigner dev --tour`: demonstrates the cluster's guarantees on the running cluster, one line each.
//!
//! It treats the nodes as black boxes and verifies every signature against a locally computed root.

mod steps;

use crate::deployment::Deployment;
use crate::history::highest;
use crate::output;
use crate::signing::Chain;
use consigner_base::error::{Context as _, Error};
use consigner_node::config::NetworkConfig;
use consigner_node::serve::network;
use consigner_rules::{Epoch, PublicKey};
use std::path::Path;
use steps::Tour;

/// Walks through everything; whether all of it held.
pub async fn run(dir: &Path, network: &NetworkConfig, follower_requests: &str) -> bool {
    let tour = match prepare(dir, network, follower_requests).await {
        Ok(tour) => tour,
        Err(reason) => {
            tell(&format!("FAILED to begin: {reason}"));
            return false;
        }
    };
    let mut report = Report::default();
    tour.walk(&mut report).await;
    report.end()
}

/// Counts passed and failed steps.
#[derive(Debug, Default)]
struct Report {
    held: usize,
    failed: Vec<String>,
}

impl Report {
    /// Prints one step and records its result.
    fn step(&mut self, promise: &str, seen: Result<String, String>) {
        match seen {
            Ok(seen) => {
                self.held += 1;
                tell(&format!("held    {promise}: {seen}"));
            }
            Err(seen) => {
                self.failed.push(promise.to_owned());
                tell(&format!("FAILED  {promise}: {seen}"));
            }
        }
    }

    /// Prints a step that does not apply to this cluster.
    fn skip(&self, promise: &str, reason: &str) {
        tell(&format!("skipped {promise}: {reason}"));
    }

    fn end(&self) -> bool {
        if self.failed.is_empty() {
            tell(&format!("all {} promises held", self.held));
        } else {
            tell(&format!("{} held, {} FAILED: {}", self.held, self.failed.len(), self.failed.join("; ")));
        }
        self.failed.is_empty()
    }
}

fn tell(text: &str) {
    output::line(&format!("tour: {text}"));
}

async fn prepare(dir: &Path, network: &NetworkConfig, follower_requests: &str) -> Result<Tour, Error> {
    let (network, root) = network::load(network)?;
    let chain = Chain::new(network, root);
    let deployment = Deployment::read(dir)?;
    let admin = deployment.admin()?;
    let signer = deployment.signer(4)?;
    let highest = highest(&admin).await?;
    let keys = crate::signing::public_keys(&signer).await?;
    let key: PublicKey = *keys.first().context("the cluster holds no keys; start it with --validators 1 or more")?;
    let signed: Epoch = highest.target.max(chain.network().epoch_at_slot(highest.slot));
    let first_epoch = (signed + 2).max(chain.newest_fork_epoch() + 2);
    Ok(Tour {
        dir: dir.to_owned(),
        nodes: deployment.nodes.len(),
        follower_requests: follower_requests.to_owned(),
        chain,
        admin,
        signer,
        key,
        first_epoch,
    })
}
