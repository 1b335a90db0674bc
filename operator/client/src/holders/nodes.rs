//! Reads the log through the nodes on the holders' hosts.
//!
//! At most one host lies, so two nodes that agree show what the log has. That does not make an entry true,
//! because any one member may have written it.

use super::{HolderClient, Holders, ORDER_TIMEOUT, is_too_fast, refusal};
use crate::{CallError, ClusterClient, keys, retry};
use consigner_base::error::one_line;
use consigner_rules::PublicKey;
use consigner_rules::threshold::agreement::{Agreement, WITNESSES, confirmed};
use consigner_wire::KeyEntry;
use futures::future::join_all;
use http::StatusCode;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

pub(super) const ELECTION_PATIENCE: Duration = Duration::from_secs(15);

/// What the listed nodes have answered to one call.
pub(crate) struct NodeAnswers<T> {
    /// The successful answers, each with the name of its host.
    pub received: Vec<(String, T)>,
    failures: Vec<(String, CallError)>,
}

/// The keys in the log, as the listed nodes report them.
#[derive(Default)]
pub(crate) struct LoggedKeys {
    pub entries: BTreeMap<PublicKey, KeyEntry>,
    pub instance: Option<String>,
    /// Set if some of the entries rest on one node's answer alone; the text says why.
    pub doubt: Option<String>,
}

impl Holders<'_> {
    /// Makes `call` on all listed nodes at once. Repeats it while fewer than two answer because of an election.
    pub(crate) async fn ask_nodes<T>(
        &self,
        call: impl AsyncFn(&ClusterClient) -> Result<T, CallError>,
    ) -> NodeAnswers<T> {
        let round = || async { Err::<!, _>(self.ask_nodes_once(&call).await) };
        let Err(answers) = retry(ELECTION_PATIENCE, NodeAnswers::needs_leader, round).await;
        answers
    }

    async fn ask_nodes_once<T>(
        &self,
        call: &impl AsyncFn(&ClusterClient) -> Result<T, CallError>,
    ) -> NodeAnswers<T> {
        let ended = watch::Sender::new(0);
        let calls = self.listed.iter().map(async |holder| {
            // A call's own deadline may be minutes. So that a frozen host does not cost that long, give up
            // on it `ORDER_TIMEOUT` after two other calls have ended.
            let is_late = async {
                let _sender_outlives_us = ended
                    .subscribe()
                    .wait_for(|count| *count >= WITNESSES)
                    .await
                    .is_ok();
                tokio::time::sleep(ORDER_TIMEOUT).await;
                holder
                    .outage
                    .get_or_init(|| vec!["it has not answered in time".to_owned()])
            };
            let answer = tokio::select! {
                answer = self.ask_node(holder, call) => answer,
                reasons = is_late => Err(CallError::Unreachable(reasons.clone())),
            };
            ended.send_modify(|count| *count += 1);
            (holder.name.clone(), answer)
        });

        let mut answers = NodeAnswers {
            received: Vec::new(),
            failures: Vec::new(),
        };
        for (name, answer) in join_all(calls).await {
            match answer {
                Ok(answer) => answers.received.push((name, answer)),
                Err(error) => answers.failures.push((name, error)),
            }
        }
        answers
    }

    async fn ask_node<T>(
        &self,
        holder: &HolderClient,
        call: &impl AsyncFn(&ClusterClient) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        if let Some(reasons) = holder.outage.get() {
            return Err(CallError::Unreachable(reasons.clone()));
        }

        // Use a client without the size limit for answers to orders, because a node's answers can be longer.
        let node = ClusterClient {
            http: self.cluster.http.only_to(&holder.name),
            ..holder.client.clone()
        };
        let answer = retry(ORDER_TIMEOUT, is_too_fast, || call(&node)).await?;
        if !node.was_answer_current() {
            return Err(CallError::Holders {
                reason: "it is in no cluster, or out of contact with it".to_owned(),
                is_transient: true,
            });
        }
        Ok(answer)
    }

    /// Like [`Self::ask_nodes`], but returns at least one answer. If no listed node answers, as when the
    /// operator connects through a tunnel, the client's own endpoints are asked.
    pub(crate) async fn read<T>(
        &self,
        call: impl AsyncFn(&ClusterClient) -> Result<T, CallError>,
    ) -> Result<NodeAnswers<T>, CallError> {
        let mut answers = self.ask_nodes(&call).await;
        if answers.received.is_empty() {
            let answer = call(self.cluster).await?;
            answers
                .received
                .push((self.cluster.last_endpoint(), answer));
        }
        Ok(answers)
    }

    /// Fails unless `agrees` returns true for two listed nodes, which confirms the endpoint's last answer.
    /// If `agrees` repeats a change, success also means that an honest node has made that change.
    pub(crate) async fn confirm(
        &self,
        agrees: impl AsyncFn(&ClusterClient) -> Result<bool, CallError>,
    ) -> Result<(), CallError> {
        let check = async |node: &ClusterClient| {
            agrees(node)
                .await?
                .then_some(())
                .ok_or_else(|| refusal("it answers otherwise".to_owned()))
        };
        let claim = format!("what {} has answered", self.cluster.last_endpoint());
        self.ask_nodes(check).await.check_witnesses(&claim)
    }

    pub(crate) async fn logged_keys(&self) -> Result<LoggedKeys, CallError> {
        let ask = async |node: &ClusterClient| {
            Ok((keys::list(node).await?, node.instance().map(str::to_owned)))
        };
        let answers = self.read(ask).await?;

        // Honest nodes may differ in whether they have opened a key, so compare that field separately.
        let comparable = |entry: &KeyEntry| {
            (
                entry.pubkey,
                KeyEntry {
                    open: false,
                    ..entry.clone()
                },
            )
        };
        let (mut entries, doubt) = answers.agree(|(list, _)| list.iter().map(comparable).collect());

        let (open, _) = answers.agree(|(list, _)| {
            list.iter()
                .map(|entry| (entry.pubkey, entry.open))
                .collect()
        });
        for (key, entry) in &mut entries {
            entry.open = open.get(key) == Some(&true);
        }
        Ok(LoggedKeys {
            entries,
            instance: answers
                .agree_on(|(_, instance)| instance.clone())
                .ok()
                .flatten(),
            doubt,
        })
    }
}

impl<T> NodeAnswers<T> {
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.received.iter().map(|(_, answer)| answer)
    }

    fn needs_leader(&self) -> bool {
        let waiting = self.failures.iter().filter(|(_, error)| {
            matches!(
                error,
                CallError::Status {
                    status: StatusCode::SERVICE_UNAVAILABLE,
                    ..
                }
            )
        });
        let received = self.received.len();
        received < WITNESSES && received + waiting.count() >= WITNESSES
    }

    /// Fails unless two nodes have answered, of which at least one is honest. `claim` names the subject in
    /// the error.
    pub fn check_witnesses(&self, claim: &str) -> Result<(), CallError> {
        if self.received.len() >= WITNESSES {
            return Ok(());
        }
        Err(self.unconfirmed(claim))
    }

    /// Returns a doubt if fewer than two nodes have answered.
    pub fn doubt(&self) -> Option<String> {
        Some(self.check_witnesses(&self.claim()).err()?.to_string())
    }

    /// Returns the `part` of the answers on which two nodes agree. If only one node has answered, returns
    /// its value, and the caller must check [`Self::doubt`].
    pub fn agree_on<V: Clone + PartialEq>(&self, part: impl Fn(&T) -> V) -> Result<V, CallError> {
        match self.values().map(part).collect::<Vec<_>>().as_slice() {
            [only] => Ok(only.clone()),
            several => confirmed(several).ok_or_else(|| self.unconfirmed(&self.claim())),
        }
    }

    /// Compares a table in the answers entry by entry. Returns the entries of the [`Agreement`], and a
    /// doubt if any rests on one node's answer alone.
    pub fn agree<K: Ord + Clone, V: Clone + PartialEq>(
        &self,
        table: impl Fn(&T) -> BTreeMap<K, V>,
    ) -> (BTreeMap<K, V>, Option<String>) {
        let Agreement {
            entries,
            unconfirmed,
        } = Agreement::of(&self.values().map(table).collect::<Vec<_>>());
        if unconfirmed.is_empty() {
            return (entries, self.doubt());
        }
        (entries, Some(self.unconfirmed(&self.claim()).to_string()))
    }

    fn claim(&self) -> String {
        let names: Vec<_> = self
            .received
            .iter()
            .map(|(name, _)| name.as_str())
            .collect();
        format!("what {} has answered", names.join(" or "))
    }

    fn unconfirmed(&self, claim: &str) -> CallError {
        let failures = self.failures.iter();
        let reasons: String = failures
            .clone()
            .map(|(name, error)| format!("; {name}: {}", one_line(error)))
            .collect();
        CallError::Holders {
            reason: format!(
                "no two nodes confirm {claim}{reasons}. Repeat the command while all nodes run, and \
                 replace a host that goes on contradicting the others"
            ),
            is_transient: failures.filter(|(_, error)| !error.is_transient()).count() < WITNESSES,
        }
    }
}
