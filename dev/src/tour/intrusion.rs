//! The steps for threshold keys: a host is lost, returns in an intruder's hands, and is repaired.

use super::Scorecard;
use super::steps::{StepResult, Tour};
use crate::deployment::{Deployment, NodeEntry};
use crate::dishonest::{Attempt, DishonestMember, Offence};
use crate::faults::{self, POLL, TIMEOUT};
use crate::history::first_free_epoch;
use crate::processes::{own_binary, stat};
use crate::signing::{Signed, sign};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_client::retry;
use consigner_rules::Epoch;
use consigner_rules::threshold::limits::Purpose;
use consigner_rules::threshold::threshold;
use rustix::process::Signal;
use tokio::sync::Mutex;

impl Tour {
    pub(super) async fn run_intrusion(
        &self,
        scorecard: &mut Scorecard,
        restarts: &Mutex<()>,
    ) -> Result<()> {
        let deployment = Deployment::read(&self.dir)?;
        let [honest, .., host] = deployment.nodes.as_slice() else {
            bail!("cluster.json lists too few nodes");
        };
        let epoch = first_free_epoch(&self.admin, &self.chain).await?;

        let no_restarts = restarts.lock().await;
        faults::signal_pid(host.pid, Signal::KILL);
        while stat(host.pid).is_some() {
            tokio::time::sleep(POLL).await;
        }
        let signed = self.check_vote_at(honest, epoch).await;
        scorecard.record_step(
            "the other shares sign while a host is lost",
            signed.map(|signed| format!("node {} is kept down; {signed}", host.id)),
        );

        let config_file = host.data_dir.with_file_name("config.yaml");
        let member = DishonestMember::start(&own_binary(), &config_file).await?;
        let result = self
            .run_dishonest_steps(scorecard, &member, epoch + 1)
            .await;
        member.stop().await;
        drop(no_restarts);

        faults::wait_until_restarted(&self.dir, host.id, host.pid).await?;
        scorecard.record_step(
            "the validator signs on after the intrusion",
            self.check_vote_at(host, epoch + 1 + Offence::EPOCHS).await,
        );
        result
    }

    async fn run_dishonest_steps(
        &self,
        scorecard: &mut Scorecard,
        member: &DishonestMember,
        epoch: Epoch,
    ) -> Result<()> {
        member.lead(&self.admin).await?;
        super::print_tour_line(&format!(
            "an intruder has the certificate and files of node {}; it leads, and asks the holders without Raft",
            member.config.node.id
        ));

        for offence in Offence::ALL {
            let promise = format!("a dishonest host gets no {}", offence.name());
            if self.nodes == 3 {
                scorecard.skip(&promise, "with 2 of 3 it does; use 4 nodes");
            } else if offence == Offence::DoubleBlock
                && !self.chain.signs_headers(self.chain.first_slot(epoch))
            {
                scorecard.skip(&promise, "this network has not reached Bellatrix");
            } else {
                let pair = member
                    .try_offence(offence, &self.chain, self.key, epoch)
                    .await;
                scorecard.record_step(
                    &promise,
                    pair.and_then(|[_, rival]| self.check_unsigned(&rival)),
                );
            }
        }

        let promise = "a dishonest host gets no exit";
        let settings = member.config.keys.threshold.as_ref();
        if settings
            .is_some_and(|settings| settings.limits.check(&self.key, Purpose::Exit, 0).is_ok())
        {
            scorecard.skip(promise, "keys.threshold.exits allows it");
        } else {
            scorecard.record_step(promise, self.check_exit(member, epoch).await);
        }
        Ok(())
    }

    async fn check_exit(&self, member: &DishonestMember, epoch: Epoch) -> StepResult {
        let mut exit = Attempt::new(&self.chain, self.key, &self.chain.exit(epoch))?;
        member.sign(&mut exit).await?;
        member
            .ask(&mut exit, &member.cluster.other_members())
            .await?;
        self.check_unsigned(&exit)
    }

    fn check_unsigned(&self, attempt: &Attempt) -> StepResult {
        if attempt.signature().is_some() {
            bail!("it has the signature");
        }

        let reason = attempt
            .refusals
            .values()
            .next()
            .context("no holder refused")?;
        Ok(format!(
            "it has {} of the {} partial signatures needed; {} holders refuse: {reason}",
            attempt.partials.len(),
            threshold(self.nodes),
            attempt.refusals.len()
        ))
    }

    /// Repeats the request during an election.
    async fn check_vote_at(&self, node: &NodeEntry, epoch: Epoch) -> StepResult {
        let duty = self.duty(
            self.chain
                .attestation(&self.vote(epoch - self.first_epoch, 1)),
        );
        let client = self.signer.only(&node.api_url).following_redirects(true);
        let ask = async || -> Result<Signed> {
            let signed = sign(&client, &duty).await?;
            if matches!(signed, Signed::Other(..)) {
                bail!("{} answered {signed}", node.api_url);
            }
            Ok(signed)
        };

        self.verify_signature(&duty, retry(TIMEOUT, |_| true, ask).await?)?;
        Ok(format!("node {} answered 200, signature verified", node.id))
    }
}
