//! The rounds of a storm, each sent to all nodes at once. Unlike in a storm, a round waits for the
//! answers to the one before, so that nodes without optimization are never overloaded.

use crate::common::harness::{ATTACKED, Harness, key};
use consigner_chaos::oracle::Phase;
use consigner_chaos::storm::{Generator, Shot};
use consigner_testkit::seed::seed;
use consigner_testkit::wait::until;
use futures::future::join_all;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The validators that get rivals. A generator keeps one more for a pulse, and the one after that is
/// left for [`Harness::verdict`].
const RIVALLED: u64 = ATTACKED - 2;

const PAUSE: Duration = Duration::from_millis(50);

pub struct Rivals {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Rivals {
    pub fn start(harness: &Harness) -> Self {
        let chain = harness.chain.clone();
        let members = harness.fleet.founders();
        let mut generator = Generator::new(seed(), chain, members, RIVALLED + 1).unwrap();
        let recorder = harness.recorder.clone();

        let (stop, mut stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            while timeout(PAUSE, &mut stopped).await.is_err() {
                let shots = generator.round(generator.chain().epoch());
                let asked = shots.iter().map(|shot: &Shot| {
                    recorder.ask(shot.node, &shot.message, shot.agent, Phase::Storm)
                });
                join_all(asked.into_iter().collect::<Vec<_>>()).await;
            }
        });
        Self { stop, task }
    }

    /// Waits until every node has both signed and refused a request that is sent from now on.
    pub async fn until_judged_by_all(&self, harness: &Harness) {
        let since = harness.now();
        let history = harness.recorder.history();
        let keys: Vec<_> = (0..RIVALLED).map(key).collect();

        for node in harness.fleet.founders() {
            for status in [200, 412] {
                until(
                    &format!("{status} for a rival at node {node}"),
                    async || {
                        keys.iter()
                            .flat_map(|key| history.answers_of(node, key, since))
                            .any(|answer| answer.status() == Some(status))
                    },
                )
                .await;
            }
        }
    }

    /// Stops after the round in flight.
    pub async fn stop(self) {
        drop(self.stop);
        self.task.await.unwrap();
    }
}
