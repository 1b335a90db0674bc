//! `consigner dev --tour`: demonstrates the cluster's guarantees on the running cluster, one line
//! each.
//!
//! It treats the nodes as black boxes and verifies every signature against a locally computed root.

mod intrusion;
mod steps;

use crate::deployment::Deployment;
use crate::history::first_free_epoch;
use crate::output;
use crate::processes::keyholder_of;
use crate::signing::Chain;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_rules::PublicKey;
use std::path::Path;
use steps::Tour;
use tokio::sync::Mutex;

/// Runs all steps, and fails if any of them did. Locking `restarts` keeps a dead node down.
pub async fn run(
    dir: &Path,
    chain: Chain,
    follower_requests: &str,
    restarts: &Mutex<()>,
) -> Result<(), Error> {
    let tour = prepare(dir, chain, follower_requests)
        .await
        .context("the tour cannot begin")?;

    let mut scorecard = Scorecard::default();
    tour.run_steps(&mut scorecard).await;
    if tour.admin.has_threshold_keys()
        && let Err(error) = tour.run_intrusion(&mut scorecard, restarts).await
    {
        scorecard.record_step("a dishonest host has its try", Err(error));
    }
    scorecard.record_step(
        "all nodes hold equal state at equal index",
        tour.check_digests().await,
    );
    scorecard.finish()
}

/// Counts passed and failed steps.
#[derive(Debug, Default)]
struct Scorecard {
    passed: usize,
    failed: Vec<String>,
}

impl Scorecard {
    /// Prints one step and records its result.
    fn record_step(&mut self, promise: &str, outcome: Result<String, Error>) {
        match outcome {
            Ok(outcome) => {
                self.passed += 1;
                print_tour_line(&format!("held    {promise}: {outcome}"));
            }
            Err(outcome) => {
                self.failed.push(promise.to_owned());
                print_tour_line(&format!("FAILED  {promise}: {outcome}"));
            }
        }
    }

    /// Prints a step that does not apply to this cluster.
    fn skip(&self, promise: &str, reason: &str) {
        print_tour_line(&format!("skipped {promise}: {reason}"));
    }

    fn finish(&self) -> Result<(), Error> {
        if !self.failed.is_empty() {
            print_tour_line(&format!(
                "{} held, {} FAILED: {}",
                self.passed,
                self.failed.len(),
                self.failed.join("; ")
            ));
            bail!("the tour failed");
        }

        print_tour_line(&format!("all {} promises held", self.passed));
        Ok(())
    }
}

fn print_tour_line(text: &str) {
    output::line(&format!("tour: {text}"));
}

async fn prepare(dir: &Path, chain: Chain, follower_requests: &str) -> Result<Tour, Error> {
    let deployment = Deployment::read(dir)?;
    let admin = deployment.admin()?;
    let signer = deployment.signer(4)?;

    let keys = crate::signing::public_keys(&signer).await?;
    let key: PublicKey = *keys
        .first()
        .context("the cluster holds no keys; start it with --validators 1 or more")?;
    let first_epoch = first_free_epoch(&admin, &chain).await?;

    Ok(Tour {
        dir: dir.to_owned(),
        nodes: deployment.nodes.len(),
        has_keyholders: deployment
            .nodes
            .iter()
            .any(|node| keyholder_of(node.pid).is_some()),
        follower_requests: follower_requests.to_owned(),
        chain,
        admin,
        signer,
        key,
        first_epoch,
    })
}
