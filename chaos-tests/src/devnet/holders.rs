//! The faults of threshold keys. The operator follows docs/runbooks/members.md.

use super::import_relay::ImportStep;
use super::machines::SPARE;
use super::site::Site;
use super::{Error, progress};
use consigner_testkit::init::IMPORT;
use std::time::Duration;

impl Site {
    pub async fn grow(&mut self) -> Result<(), Error> {
        self.cluster.join(SPARE, None).await?;
        self.kill_imports().await?;
        self.start_balancer().await?;
        self.wait_for_finality().await
    }

    pub async fn shrink(&mut self) -> Result<(), Error> {
        let id = self.cluster.id(SPARE);
        self.cluster
            .operate(&format!("init update --remove {id}"))
            .await?;
        self.start_balancer().await?;
        self.cluster
            .operate(&format!("cluster remove --id {id}"))
            .await?;

        // The worst moment for the validators that have yet to vote. The slot's block is out by then,
        // and justifies the epoch.
        let chain = self.calendar.chain;
        let last_slot = chain.first_slot(self.calendar.epoch() + 1) - 1;
        self.calendar
            .sleep_until(self.calendar.start_of(last_slot) + chain.slot / 4)
            .await;
        self.import(IMPORT, self.calendar.now()).await?;

        self.cluster.wipe(SPARE).await?;
        self.wait_for_finality().await
    }

    pub async fn replace_host(&mut self, node: u64) -> Result<(), Error> {
        let id = self.cluster.id(node);
        self.cluster.wipe(node).await?;
        self.calendar.sleep_slots(1).await;

        self.cluster.join(node, Some(id)).await?;
        self.import(IMPORT, self.calendar.now()).await?;
        self.start_balancer().await?;
        self.wait_for_finality().await
    }

    async fn kill_imports(&mut self) -> Result<(), Error> {
        for step in ImportStep::ALL {
            let start = self.calendar.now();
            self.cluster.kill_import(step).await?;
            progress(&format!("  the import is killed {step}"));

            if step.silences_keys() {
                let is_reported = async || {
                    let status = self.cluster.status(&[]).await;
                    status.is_ok_and(|status| {
                        String::from_utf8_lossy(&status.stdout).contains("an import is unfinished")
                    })
                };
                self.wait_for("the status to name the unfinished import", is_reported)
                    .await?;
            }

            // Without --fresh-shares, the command must find out by itself what is left to do.
            self.import(IMPORT, start).await?;
            self.wait_for_signature().await?;
        }
        Ok(())
    }

    /// Runs an import, and notes that the keys may have been without shares since `start`.
    async fn import(&mut self, command: &str, start: Duration) -> Result<(), Error> {
        let outcome = self.cluster.operate(command).await;
        let end = self.calendar.now();
        self.imports.push(start..end);
        outcome?;

        progress(&format!(
            "  imported in slot {}, after {:.1?}",
            self.calendar.slot(),
            end - start
        ));
        Ok(())
    }

    /// No floor holds back the sync committee, so new shares show at once whether they sign.
    async fn wait_for_signature(&self) -> Result<(), Error> {
        let since = self.calendar.now();
        let has_signed = async || {
            self.exchanges()
                .iter()
                .any(|exchange| exchange.is_ok() && exchange.sent_at > since)
        };
        self.wait_for("a signature after the import", has_signed)
            .await
    }

    async fn wait_for_finality(&self) -> Result<(), Error> {
        let next_epoch = self.calendar.epoch() + 1;
        self.wait_until_healthy().await?;
        self.wait_for("finality after the import", async || {
            self.is_finalized(next_epoch).await
        })
        .await
    }
}
