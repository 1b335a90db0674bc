//! The final probe: after recovery, every node must repeat the newest message of every validator
//! and refuse a rival.
//!
//! The newest message is taken from the export, because all replies to a recorded message may have
//! been lost. S2 checks the export itself.

use crate::oracle::message::MessageError;
use crate::oracle::recorder::Agent;
use crate::oracle::{Content, ExportSample, Message, Phase, Reply, RequestRecorder};
use crate::storm::Chain;
use consigner_rules::{PublicKey, Root};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two attempts; an election takes about a second.
const AGAIN: Duration = Duration::from_millis(500);

/// Tries per node before a temporary failure counts as final.
const TRIES: usize = 100;

/// No storm numbers its messages this high, so a rival made here is new.
const RIVAL_HEAD: u64 = u64::MAX;

/// Asks these nodes to repeat and to refuse, for every validator of the export.
pub async fn run(
    recorder: &RequestRecorder,
    nodes: &[u64],
    chain: &Chain,
    export: &ExportSample,
) -> Result<(), MessageError> {
    let asked = asked(recorder);
    for (validator, marks) in &export.marks {
        let roots = [
            marks.block.and_then(|(_, root)| root),
            marks.target.and_then(|(_, root)| root),
        ];
        for root in roots.into_iter().flatten() {
            // A root that nobody asked for is a violation of S2, found there.
            let Some(newest) = asked.get(&(*validator, root)) else {
                continue;
            };

            let rival = Arc::new(chain.message(*validator, newest.content, RIVAL_HEAD)?);
            let doubled = doubled(newest.content);
            let doubled = doubled
                .map(|content| chain.message(*validator, content, RIVAL_HEAD))
                .transpose()?;

            for node in nodes {
                until_verdict(recorder, *node, &rival).await;
                until_verdict(recorder, *node, newest).await;
                if let Some(doubled) = doubled.clone().map(Arc::new) {
                    until_verdict(recorder, *node, &doubled).await;
                }
            }
        }
    }
    Ok(())
}

/// A vote with the same target and another source: a double vote, too.
fn doubled(content: Content) -> Option<Content> {
    match content {
        Content::Block { .. } | Content::Unslashable { .. } => None,
        Content::Attestation { source, target } => Some(Content::Attestation {
            source: source + 1,
            target,
        }),
    }
}

fn asked(recorder: &RequestRecorder) -> BTreeMap<(PublicKey, Root), Arc<Message>> {
    let exchanges = recorder.history().exchanges();
    exchanges
        .into_iter()
        .map(|exchange| {
            (
                (exchange.message.validator, exchange.message.root),
                exchange.message,
            )
        })
        .collect()
}

async fn until_verdict(recorder: &RequestRecorder, node: u64, message: &Arc<Message>) {
    for _ in 0..TRIES {
        let reply = recorder
            .ask(node, message, Agent::Unknown, Phase::Probe)
            .await;
        if let Some(Reply::Answer {
            status: 200 | 412, ..
        }) = reply
        {
            return;
        }
        tokio::time::sleep(AGAIN).await;
    }
}
