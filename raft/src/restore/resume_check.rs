//! Looks for reasons why a restored or paused cluster must not sign yet.

use crate::peer::Peers;
use crate::restore::check_clock;
use crate::restore::old_members::{Listeners, ask_old_members};
use crate::restore::predecessor_probe::PredecessorProbe;
use crate::status::StatusReporter;
use consigner_base::bail;
use consigner_base::error::Error;
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct ResumeCheck {
    pub peers: Arc<Peers>,
    pub reporter: StatusReporter,
    pub predecessor_probe: PredecessorProbe,
}

impl ResumeCheck {
    /// See [`crate::Cluster::may_resume`].
    pub async fn may_resume(&self, now_ms: u64, listeners: Listeners) -> Result<(), Error> {
        let Some(restored) = self.predecessor_probe.fetch_record().await? else {
            return Ok(());
        };

        check_clock(&restored, now_ms)?;
        self.predecessor_probe.adopt(&restored);

        // A new node's certificate has only its own name for the machine.
        let mut old_members = BTreeSet::new();
        for mut member in restored.all_members() {
            if let Some(address) = self.predecessor_probe.member_at(&member.peer_addr).await {
                member.peer_addr = address;
            }
            old_members.insert(member);
        }
        let links = &self.peers.links;
        let asked = ask_old_members(&old_members, links.me().cluster_id, links.tls(), listeners);
        let (asked, _) = tokio::join!(asked, self.predecessor_probe.look(&restored));
        asked?;
        self.check_sole_signer().await
    }

    /// See [`crate::Cluster::check_sole_signer`].
    pub async fn check_sole_signer(&self) -> Result<(), Error> {
        let statuses = self.reporter.cluster_status().await.into_values().flatten();
        let mut others = statuses.flat_map(|status| status.description.other_signers);
        // Anything may listen at a reused address, and must not keep a paused cluster silent.
        match others.find(|other| other.is_running && !other.is_unidentified()) {
            None => Ok(()),
            Some(other) => bail!(
                "{other} runs, and has the same keys. Stop one of the two clusters for good. If \
                 this one is to sign, retry half a minute later"
            ),
        }
    }
}
