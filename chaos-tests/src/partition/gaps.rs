//! Faults of the whole cluster that leave a gap in its log. Each starts from a repaired cluster.

use super::Error;
use super::quorum::GAP;
use super::site::Site;
use crate::oracle::{Content, ExportSample};
use rustix::process::Signal;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

impl Site {
    pub async fn rewind(&mut self) -> Result<(), Error> {
        let all = self.whole_cluster().await?;
        self.freeze(&all);
        for number in &all {
            self.victim(*number).save(false).await?;
        }
        self.step("snapshots of all disks");
        self.hold().await;

        self.end(&all, Signal::KILL).await?;
        for number in &all {
            self.victim(*number).put_back(false).await?;
        }
        sleep(GAP).await;

        // The indexes of the lost entries are used again.
        self.rebuilds.push(self.now()..self.now());
        self.bring_back(&all).await
    }

    /// If the records show the stall, validators must attest again by themselves; otherwise after
    /// `cluster resume`.
    pub async fn stall(&mut self) -> Result<(), Error> {
        let all = self.whole_cluster().await?;
        let is_on_record = self.rng.one_in(2);
        let justified = self.justification.stall();
        self.step(format!(
            "the chain justifies nothing after epoch {justified}"
        ));
        if is_on_record {
            self.hold().await;
            self.hold().await;
        }

        self.end(&all, Signal::KILL).await?;
        sleep(GAP).await;
        let since = self.now();
        self.bring_back(&all).await?;
        if !is_on_record {
            // With threshold keys, the command also calls each holder.
            let called = if self.uses_threshold { &all } else { &all[..1] };
            for number in called {
                self.until(&format!("node {number} is not ready"), async |site| {
                    site.get(*number, "/ready").await == Some(200)
                })
                .await?;
            }
            self.command(
                &all,
                &format!("cluster resume --justified-epoch {justified}"),
                &[],
            )
            .await?;
        }

        self.settle().await;
        let attests = async |site: &Self| {
            let mut signed = site
                .recorder
                .history()
                .exchanges()
                .into_iter()
                .filter(|exchange| exchange.is_ok());
            signed.any(|exchange| {
                exchange.sent_at > since
                    && matches!(exchange.message.content, Content::Attestation { .. })
            })
        };
        self.until("no validator attests on the stalled chain", attests)
            .await?;

        self.chain_stalls.push((since..self.now(), justified));
        self.justification.recover();
        self.step("the chain justifies again");
        Ok(())
    }

    async fn whole_cluster(&mut self) -> Result<Vec<u64>, Error> {
        self.heal().await?;
        self.repair().await?;
        Ok(self.members().into_iter().collect::<Vec<_>>())
    }
}

/// During a stall, a source above the justified epoch is a floor's guess, which may be lowered to
/// that epoch.
pub(super) fn correct_sources(exports: &mut [ExportSample], stalls: &[(Range<Duration>, u64)]) {
    for (period, justified) in stalls {
        let during = exports
            .iter_mut()
            .filter(|export| period.contains(&export.answered_at));
        for marks in during.flat_map(|export| export.marks.values_mut()) {
            marks.source = marks.source.min(Some(*justified));
        }
    }
}
