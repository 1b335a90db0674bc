//! The beacon nodes of an exit: the newest head is believed, and all of them publish.

use super::cluster::Cluster;
use super::report::Outcome;
use crate::beacon::exits::{Head, PublishError, SignedExit};
use crate::output;
use consigner_base::error::{Context as _, Result};
use futures::future::join_all;

pub(super) struct Heads {
    pub(super) newest: Head,
    others: Vec<Head>,
}

impl Heads {
    /// Leaves out the beacon nodes that cannot be used, and fails if none remains.
    pub(super) async fn read(urls: &[String], cluster: &Cluster) -> Result<Self> {
        let mut heads: Vec<Head> = Vec::new();
        for url in urls {
            let root = cluster.root.or(heads.first().map(|head| head.root));
            match Head::read(url, root, cluster.clock).await {
                Ok(head) => heads.push(head),
                Err(error) => output::stderr_line(&format!("warning: {error}")),
            }
        }

        // Among equals, the one that was named first.
        heads.sort_by_key(|head| std::cmp::Reverse(head.slot));
        let mut heads = heads.into_iter();
        let newest = heads.next().context(
            "nothing was signed, because no beacon node can be used: name another with --beacon-url",
        )?;
        Ok(Self {
            newest,
            others: heads.collect(),
        })
    }

    fn all(&self) -> impl Iterator<Item = &Head> {
        std::iter::once(&self.newest).chain(&self.others)
    }

    pub(super) fn is_in_every_pool(&self, index: u64) -> bool {
        self.all().all(|head| head.has_in_pool(index))
    }

    /// A beacon node does not pass on an exit that it already has, so only the others get it.
    pub(super) async fn publish(&self, exit: &SignedExit) -> Outcome {
        let has_it = |head: &Head| head.has_in_pool(exit.message.validator_index);
        let calls = self
            .all()
            .filter(|head| !has_it(head))
            .map(|head| head.publish(exit));

        let mut may_be_published = self.all().any(has_it);
        let mut reasons = Vec::new();
        for answer in join_all(calls).await {
            match answer {
                Ok(()) => return Outcome::Published,
                Err(PublishError::Refused(error)) => reasons.push(error.to_string()),
                Err(PublishError::Unanswered(error)) => {
                    may_be_published = true;
                    reasons.push(error.to_string());
                }
            }
        }

        let reasons = reasons.join("; ");
        if may_be_published {
            Outcome::Unknown(format!("the exit may have been published: {reasons}"))
        } else {
            Outcome::Refused(format!("the exit was signed, but {reasons}"))
        }
    }
}
