//! The steps of the tour, in order.

use super::{Scorecard, print_tour_line};
use crate::deployment::Deployment;
use crate::faults::{self, Kill};
use crate::signing::{Chain, Duty, Signed, Vote, sign, sign_as};
use bytes::Bytes;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_client::{ClusterClient, admin};
use consigner_rules::{Epoch, PublicKey, Signature};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Prysm's user agent, which follows redirects.
const FOLLOWING_AGENT: &str = "Go-http-client/2.0";

/// An unknown user agent, which must be served without a redirect.
const UNKNOWN_AGENT: &str = "tour";

/// The longest acceptable failover. Invariant L1 requires one second, but only on a machine that is
/// not overloaded.
const GAP_MAX: Duration = Duration::from_secs(10);

/// How many elections may interrupt one step.
const ELECTIONS_MAX: usize = 5;

/// How long a follower on a busy machine may take to hear from its leader.
const CONTACT_WAIT_MAX: Duration = Duration::from_secs(30);

/// State shared by the steps.
pub(super) struct Tour {
    pub dir: PathBuf,
    pub nodes: usize,
    pub has_keyholders: bool,
    pub follower_requests: String,
    pub chain: Chain,
    pub admin: ClusterClient,
    pub signer: ClusterClient,
    pub key: PublicKey,
    pub first_epoch: Epoch,
}

/// A step's observation, or the reason it failed.
pub(super) type StepResult = Result<String>;

impl Tour {
    pub(super) async fn run_steps(&self, scorecard: &mut Scorecard) {
        print_tour_line(&format!(
            "validator {}, from epoch {}",
            self.key, self.first_epoch
        ));

        self.run_follower_steps(scorecard).await;
        scorecard.record_step(
            "a repeated vote gets the same signature on every node",
            self.check_repeated_vote().await,
        );
        scorecard.record_step(
            "a double vote is refused by every node",
            self.check_double_vote().await,
        );
        scorecard.record_step(
            "a surrounding vote is refused by every node",
            self.check_surround_vote().await,
        );

        let second_block = "a second block for a slot is refused by every node";
        if self
            .chain
            .signs_headers(self.chain.first_slot(self.first_epoch))
        {
            scorecard.record_step(second_block, self.check_double_block().await);
        } else {
            scorecard.skip(
                second_block,
                "this network has not reached Bellatrix, so blocks are not signed by their header",
            );
        }

        if self.has_keyholders {
            scorecard.record_step(
                "signing resumes after the keyholders are killed",
                self.kill_keyholders().await,
            );
        }

        match self.kill_leader().await {
            Ok(kill) => {
                scorecard.record_step(
                    "signing resumes after the leader is killed",
                    check_failover_time(&kill),
                );
                let survivors = self.check_double_vote_except(Some(kill.leader)).await;
                scorecard.record_step("what was refused stays refused by the survivors", survivors);
                scorecard.record_step(
                    "the killed node comes back",
                    self.wait_for_restart(&kill).await,
                );
                scorecard.record_step(
                    "what was refused stays refused by every node",
                    self.check_double_vote().await,
                );
            }
            Err(error) => {
                scorecard.record_step("signing resumes after the leader is killed", Err(error))
            }
        }
    }

    /// Signs through a follower, once by redirect and once by forwarding.
    async fn run_follower_steps(&self, scorecard: &mut Scorecard) {
        let redirect = "a follower redirects a client that follows";
        let forward = "a follower forwards for any other client";
        if self.nodes == 1 {
            scorecard.skip(redirect, "a single node has no follower");
            scorecard.skip(forward, "a single node has no follower");
            return;
        }

        if self.follower_requests == "forward" {
            scorecard.skip(redirect, "--follower-requests forward");
        } else {
            scorecard.record_step(redirect, self.check_redirect().await);
        }

        if self.follower_requests == "redirect" {
            scorecard.skip(forward, "--follower-requests redirect");
        } else {
            scorecard.record_step(forward, self.check_forwarding().await);
        }
    }

    async fn check_redirect(&self) -> StepResult {
        let duty = self.duty(self.chain.attestation(&self.vote(0, 1)));
        let (leader_url, follower) =
            within_one_term(|| self.term(), || self.expect_redirect(&duty)).await?;

        let followed = sign_as(
            &follower.following_redirects(true),
            &duty,
            Some(FOLLOWING_AGENT),
        )
        .await;
        self.verify_signature(&duty, followed?)?;
        Ok(format!(
            "307 to {leader_url}, signed there, signature verified"
        ))
    }

    /// Returns the leader's URL and the follower that redirected to it.
    async fn expect_redirect(&self, duty: &Duty) -> Result<(String, ClusterClient)> {
        let deadline = Instant::now() + CONTACT_WAIT_MAX;
        let (leader_url, follower, response) = loop {
            let (leader_url, follower) = self.leader_and_follower().await?;
            let response = sign_as(&follower, duty, Some(FOLLOWING_AGENT)).await?;
            // A follower forwards instead until it has fresh word of a leader that has its keys.
            if !matches!(response, Signed::Signature(_)) || Instant::now() >= deadline {
                break (leader_url, follower, response);
            }
            sleep(Duration::from_millis(100)).await;
        };

        let Signed::Redirect(location) = response else {
            bail!("expected a redirect, got {response}")
        };
        if !location.starts_with(&leader_url) {
            bail!("redirected to {location}, but the leader is {leader_url}");
        }
        Ok((leader_url, follower))
    }

    async fn check_forwarding(&self) -> StepResult {
        let (_, follower) = self.leader_and_follower().await?;
        let duty = self.duty(self.chain.attestation(&self.vote(1, 1)));
        let signed = sign_as(&follower, &duty, Some(UNKNOWN_AGENT)).await?;
        self.verify_signature(&duty, signed)?;

        Ok(format!(
            "{} answered 200 itself, signature verified",
            follower.endpoints().join(",")
        ))
    }

    async fn check_repeated_vote(&self) -> StepResult {
        let duty = self.duty(self.chain.attestation(&self.vote(2, 1)));
        let mut first: Option<Signature> = None;

        for node in self.each_node() {
            let signature = self.verify_signature(&duty, sign(&node, &duty).await?)?;
            if *first.get_or_insert(signature) != signature {
                bail!(
                    "{} returned a different signature",
                    node.endpoints().join(",")
                );
            }
        }

        Ok(format!("{} nodes, one signature", self.nodes))
    }

    async fn check_double_vote(&self) -> StepResult {
        self.check_double_vote_except(None).await
    }

    async fn check_double_vote_except(&self, dead_node: Option<u64>) -> StepResult {
        self.check_refused_everywhere(self.chain.attestation(&self.vote(2, 2)), dead_node)
            .await
    }

    async fn check_surround_vote(&self) -> StepResult {
        let vote = self.vote(2, 1);
        // An earlier source and a later target, so it surrounds the newest vote.
        let surrounding = Vote {
            source: vote.source - 1,
            target: vote.target + 1,
            ..vote
        };
        self.check_refused_everywhere(self.chain.attestation(&surrounding), None)
            .await
    }

    async fn check_double_block(&self) -> StepResult {
        let slot = self.chain.first_slot(self.first_epoch);
        let duty = self.duty(self.chain.block(slot, 1));
        let signer = self.signer.clone().following_redirects(true);
        self.verify_signature(&duty, sign(&signer, &duty).await?)?;

        self.check_refused_everywhere(self.chain.block(slot, 2), None)
            .await
    }

    /// Checks that every live node refuses the request.
    async fn check_refused_everywhere(&self, body: Bytes, dead_node: Option<u64>) -> StepResult {
        let deployment = Deployment::read(&self.dir)?;
        let duty = self.duty(body);
        let mut last_reason = String::new();

        for entry in deployment
            .nodes
            .iter()
            .filter(|entry| Some(entry.id) != dead_node || self.nodes == 1)
        {
            let node = self.signer.only(&entry.api_url).following_redirects(true);
            match sign(&node, &duty).await? {
                Signed::Refused(reason) => last_reason = reason,
                other @ (Signed::Signature(_) | Signed::Redirect(_) | Signed::Other(..)) => {
                    bail!("{} answered {other}", entry.api_url);
                }
            }
        }

        Ok(format!("412 {last_reason}"))
    }

    async fn kill_keyholders(&self) -> StepResult {
        let elapsed = faults::kill_keyholders(&Deployment::read(&self.dir)?).await?;
        Ok(format!(
            "SIGKILL; every node is ready {} ms later; {}",
            elapsed.as_millis(),
            self.check_repeated_vote().await?
        ))
    }

    async fn kill_leader(&self) -> Result<Kill> {
        let mut step = 3;
        let next_duty = || {
            step += 1;
            self.duty(self.chain.attestation(&self.vote(step, 1)))
        };
        faults::kill_leader(&self.dir, next_duty).await
    }

    async fn wait_for_restart(&self, kill: &Kill) -> StepResult {
        let elapsed = faults::wait_until_restarted(&self.dir, kill.leader, kill.pid).await?;
        Ok(format!(
            "node {} runs again and every node is ready, {:.1} s later",
            kill.leader,
            elapsed.as_secs_f64()
        ))
    }

    pub(super) async fn check_digests(&self) -> StepResult {
        let (index, digest) = faults::equal_digests(&self.admin).await?;
        Ok(format!(
            "index {index}, digest {digest} on {} nodes",
            self.nodes
        ))
    }

    async fn leader_and_follower(&self) -> Result<(String, ClusterClient)> {
        let leader = faults::leader(&self.admin).await?;
        let deployment = Deployment::read(&self.dir)?;

        let url = deployment
            .node(leader)
            .map(|node| node.api_url.clone())
            .context("the leader is not in cluster.json")?;
        let follower = deployment
            .nodes
            .iter()
            .find(|node| node.id != leader)
            .context("no follower")?;
        Ok((url, self.signer.only(&follower.api_url)))
    }

    async fn term(&self) -> Result<u64> {
        let cluster = admin::status(&self.admin).await?;
        let members = cluster.nodes.iter().filter_map(|node| node.status.as_ref());
        members
            .map(|status| status.term)
            .max()
            .context("no node reports its term")
    }

    fn each_node(&self) -> impl Iterator<Item = ClusterClient> {
        self.signer
            .endpoints()
            .iter()
            .map(|url| self.signer.only(url).following_redirects(true))
    }

    pub(super) fn duty(&self, body: Bytes) -> Duty {
        Duty {
            public_key: self.key,
            body,
        }
    }

    /// A vote whose target lies `step` epochs above the first, for one of several heads.
    pub(super) fn vote(&self, step: u64, head: u64) -> Vote {
        let target = self.first_epoch + step;
        Vote {
            slot: self.chain.first_slot(target),
            source: target - 1,
            target,
            head,
        }
    }

    pub(super) fn verify_signature(&self, duty: &Duty, signed: Signed) -> Result<Signature> {
        let Signed::Signature(signature) = signed else {
            bail!("expected a signature, got {signed}")
        };
        if !self.chain.verify(duty, &signature)? {
            bail!("the signature does not verify");
        }
        Ok(signature)
    }
}

/// Makes an observation that depends on which node leads. On a busy machine an election can
/// interrupt it, which makes the result meaningless either way, so it is repeated.
async fn within_one_term<T, Term, Observation>(
    term: impl Fn() -> Term,
    observe: impl Fn() -> Observation,
) -> Result<T>
where
    Term: Future<Output = Result<u64>>,
    Observation: Future<Output = Result<T>>,
{
    for _ in 0..ELECTIONS_MAX {
        let term_before = term().await?;
        let result = observe().await;
        if term().await? == term_before {
            return result;
        }
    }
    bail!(
        "{ELECTIONS_MAX} elections interrupted this step; run the tour again when the machine is less busy"
    )
}

fn check_failover_time(kill: &Kill) -> StepResult {
    let description = format!(
        "node {} (pid {}) got SIGKILL; next signature after {} ms",
        kill.leader,
        kill.pid,
        kill.gap.as_millis()
    );
    if kill.gap <= GAP_MAX {
        Ok(description)
    } else {
        Err(Error::new(description))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// The first `elections` observations each end a term. An observation fails unless it is made
    /// in `good_term`.
    async fn observe(elections: u64, good_term: u64) -> std::result::Result<u64, String> {
        let term = Cell::new(0);
        let observation = async || {
            let observed = term.replace(elections.min(term.get() + 1));
            if observed == good_term {
                Ok(observed)
            } else {
                Err(Error::new(format!("wrong in term {observed}")))
            }
        };

        within_one_term(async || Ok(term.get()), observation)
            .await
            .map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn only_an_observation_without_an_election_counts() {
        assert_eq!(observe(0, 0).await, Ok(0));
        assert_eq!(observe(2, 2).await, Ok(2));
        assert_eq!(observe(0, 1).await, Err("wrong in term 0".to_owned()));
        assert_eq!(observe(1, 0).await, Err("wrong in term 1".to_owned()));
        assert!(
            observe(u64::MAX, 0)
                .await
                .unwrap_err()
                .starts_with("5 elections")
        );
    }
}
