//! Keeps a node from being ready while it reaches too few holders. A quorum does not show that: a
//! node runs without its keyholder, and five holders need four. Also tells the others of unsigned
//! votes.

use super::round::Holders;
use consigner_keys::SignPriority;
use consigner_keys::keyholder::shares::Questions;
use consigner_rules::codec;
use consigner_rules::threshold::threshold;
use futures::StreamExt as _;
use std::sync::{Arc, Weak};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// The interval after a failed probe, so that readiness returns soon after a holder does.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The news of this many keys fits one call to a holder.
const NEWS_MAX: usize = 500;

/// Runs until the signer is dropped.
pub(super) async fn keep_probing(holders: Weak<Holders>) {
    while let Some(holders) = holders.upgrade() {
        let shortage = find_shortage(&holders).await;
        let pause = if shortage.is_some() {
            RETRY_INTERVAL
        } else {
            INTERVAL
        };
        *holders.keys.other_holders.shortage.lock() = shortage;
        tell_of_votes(&holders);

        drop(holders);
        tokio::time::sleep(pause).await;
    }
}

/// Tells the other members the news of this node's votes. One that misses it hears again with the
/// key's next vote.
fn tell_of_votes(holders: &Holders) {
    let news = holders.keys.votes.take_news();
    if news.is_empty() {
        return;
    }

    let mut others = holders.cluster.known_members();
    others.remove(&holders.cluster.node_id());
    for (node, member) in others {
        let cluster = holders.cluster.clone();
        let bodies: Vec<_> = news
            .chunks(NEWS_MAX)
            .map(|part| codec::encode(&part))
            .collect();
        tokio::spawn(async move {
            for body in bodies {
                if cluster.ask_holder((node, &member), body).await.is_err() {
                    break;
                }
            }
        });
    }
}

async fn find_shortage(holders: &Arc<Holders>) -> Option<String> {
    // As with keys that stay sealed, a minority must not take the others out of service.
    let cluster = &holders.cluster;
    if cluster.read(|state| 2 * state.shared_key_count() <= state.key_count()) {
        return None;
    }

    let members = cluster.known_members();
    let needed = threshold(match holders.keys.share_counts()?.holders {
        0 => members.len().saturating_sub(1),
        dealt_among => dealt_among.into(),
    });

    let nothing = Questions {
        priority: SignPriority::High,
        messages: Vec::new(),
    };
    let mut answers = holders.ask_all(&members, nothing);
    let mut reached = 0;
    let mut silent = Vec::new();
    while reached < needed
        && let Some(Ok((node, answer))) = answers.next().await
    {
        match answer {
            Ok(_) => reached += 1,
            Err(_) => silent.push(members[&node].name.as_str()),
        }
    }

    silent.sort_unstable();
    (reached < needed && !silent.is_empty()).then(|| {
        format!("{needed} holders must sign, but there is no answer from {}; start their nodes and keyholders", silent.join(", "))
    })
}
