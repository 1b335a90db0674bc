//! Proposes commands from any node and waits for their outcomes.

use crate::clock;
use crate::consensus::Consensus;
use crate::disk::guard::DiskGuard;
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::peer::wire::{self, Failure};
use crate::proposals::Proposals;
use crate::status::StatusReporter;
use crate::types::{Leadership, Logged, Unavailable};
use consigner_base::error::one_line;
use consigner_rules::command::{COMMAND_BYTES_MAX, Proposal, Rejection};
use consigner_rules::{Command, Outcome, codec};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Why a command has no outcome. Whether it was committed is unknown; commands are safe to repeat.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The encoded command is larger than an entry may be.
    #[error("a command of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// Encoded size.
        bytes: usize,
        /// [`COMMAND_BYTES_MAX`].
        limit: usize,
    },
    /// There is no leader or no quorum, or the node is shedding load.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The command needs a newer rules version than the cluster uses. Nothing was proposed.
    #[error(
        "this operation needs rules version {needed}, but the cluster uses version {current} \
         until every member supports it; {}",
        describe_upgrade_wait(waiting_for)
    )]
    NeedsRules {
        /// The version that the command needs.
        needed: u32,
        /// The cluster's current version.
        current: u32,
        /// Ids of the members that do not support the needed version, or that did not answer.
        waiting_for: Vec<u64>,
    },
    /// The command was committed and changed nothing. Only [`crate::Committer::commit`] reports
    /// this as an error.
    #[error(transparent)]
    Rejected(Rejection),
}

/// Whether a command helps to empty the outbox, and is therefore allowed on a full disk.
/// `RaiseRules` qualifies because advancing the archive cursor may need a newer rules version.
const fn drains_the_outbox(command: &Command) -> bool {
    matches!(
        command,
        Command::AdvanceArchive { .. } | Command::RaiseRules { .. }
    )
}

/// Whether a command would move the archive cursor beyond this node's last applied entry. No
/// archive can contain such entries yet.
const fn moves_cursor_beyond(command: &Command, applied: u64) -> bool {
    matches!(command, Command::AdvanceArchive { mark, .. } if mark.index > applied)
}

fn mismatched_outcome() -> Unavailable {
    Unavailable::because("the leader's answer does not match the command")
}

/// The command's answer or its rejection. An outcome that belongs to another kind of command is an
/// error.
fn read_outcome<T>(
    outcome: Outcome,
    extract_answer: fn(Outcome) -> Option<T>,
) -> Result<Result<T, Rejection>, Unavailable> {
    if let Outcome::Rejected(rejection) = outcome {
        return Ok(Err(rejection));
    }
    extract_answer(outcome)
        .map(Ok)
        .ok_or_else(mismatched_outcome)
}

fn describe_upgrade_wait(nodes: &[u64]) -> String {
    if nodes.is_empty() {
        return "all members now support it, and the leader is about to raise the version"
            .to_owned();
    }

    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("upgrade or start these nodes: {}", nodes.join(", "))
}

/// Commands sent to the leader in one call: well below [`wire::BODY_BYTES_MAX`].
const PROPOSE_BYTES: usize = 1024 * 1024;

/// Timeout for one attempt to propose through another node. A full chunk commits in far less, and a
/// frozen leader keeps its sockets open.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Gets commands into the log, through the leader if that is another node.
#[derive(Clone)]
pub struct Proposer {
    pub consensus: Consensus,
    pub proposals: Arc<Proposals>,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub disk: Arc<DiskGuard>,
    pub reporter: StatusReporter,
}

impl Proposer {
    /// See [`crate::Committer::commit`].
    pub async fn commit<T>(
        &self,
        proposal: Proposal<T>,
        timeout: Duration,
    ) -> Result<Logged<T>, ProposeError> {
        let committed = self.commit_all(vec![proposal], timeout).await?.pop();
        let Logged { index, answer } = committed.ok_or_else(mismatched_outcome)?;
        Ok(Logged {
            index,
            answer: answer.map_err(ProposeError::Rejected)?,
        })
    }

    /// See [`crate::Committer::commit_all`].
    pub async fn commit_all<T>(
        &self,
        proposals: Vec<Proposal<T>>,
        timeout: Duration,
    ) -> Result<Vec<Logged<Result<T, Rejection>>>, ProposeError> {
        let (commands, extractors): (_, Vec<_>) = proposals
            .into_iter()
            .map(|proposal| (proposal.command, proposal.answer))
            .unzip();

        let outcomes = self.propose_logged(commands, timeout).await?;

        let mut answers = Vec::with_capacity(extractors.len());
        for (Logged { index, answer }, extract_answer) in outcomes.into_iter().zip(extractors) {
            answers.push(Logged {
                index,
                answer: read_outcome(answer, extract_answer)?,
            });
        }

        Ok(answers)
    }

    /// See [`crate::Committer::propose`].
    pub async fn propose(
        &self,
        commands: Vec<Command>,
        timeout: Duration,
    ) -> Result<Vec<Outcome>, ProposeError> {
        let outcomes = self.propose_logged(commands, timeout).await?;
        Ok(outcomes.into_iter().map(|logged| logged.answer).collect())
    }

    /// Like [`Self::propose`], but also returns the log index of each outcome.
    pub async fn propose_logged(
        &self,
        commands: Vec<Command>,
        timeout: Duration,
    ) -> Result<Vec<Logged<Outcome>>, ProposeError> {
        let deadline = Instant::now() + timeout;
        self.await_rules_for(&commands, deadline).await?;

        let mut outcomes = Vec::with_capacity(commands.len());
        let mut chunk = Vec::new();
        let mut bytes = 0;
        for command in commands {
            bytes += codec::encode(&command).len();
            chunk.push(command);
            if bytes >= PROPOSE_BYTES {
                outcomes.extend(
                    self.propose_chunk(std::mem::take(&mut chunk), deadline)
                        .await?,
                );
                bytes = 0;
            }
        }

        if !chunk.is_empty() {
            outcomes.extend(self.propose_chunk(chunk, deadline).await?);
        }

        Ok(outcomes)
    }

    /// Repeats the whole chunk until every command has an outcome; commands are safe to repeat.
    async fn propose_chunk(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Vec<Logged<Outcome>>, ProposeError> {
        if !commands.iter().all(drains_the_outbox) {
            self.disk.check_room_for_proposals()?;
        }

        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let results: wire::Proposed = match self.liveness.leadership(&self.consensus) {
                Leadership::This => {
                    match tokio::time::timeout(remaining, self.propose_as_leader(commands.clone()))
                        .await
                    {
                        Ok(proposed) => proposed,
                        Err(_) => vec![Err(Failure::Unknown)],
                    }
                }
                Leadership::Other { id, member } => {
                    let call = self.peers.links.call(
                        (id, &member),
                        wire::PROPOSE,
                        &commands,
                        remaining.min(PROPOSE_TIMEOUT),
                    );
                    match self.consensus.unless_deposed(id, call).await {
                        Some(Ok(proposed)) => proposed,
                        Some(Err(error)) => vec![Err(Failure::Unreachable(one_line(&error)))],
                        None => vec![Err(Failure::Unknown)],
                    }
                }
                Leadership::Unknown => {
                    vec![Err(Failure::Unreachable("no leader is known".to_owned()))]
                }
            };

            if results.contains(&Err(Failure::TooLarge)) {
                let bytes = commands
                    .iter()
                    .map(|command| codec::encode(command).len())
                    .max()
                    .unwrap_or(0);
                return Err(ProposeError::TooLarge {
                    bytes,
                    limit: COMMAND_BYTES_MAX,
                });
            }

            match results.into_iter().collect::<Result<Vec<_>, _>>() {
                Ok(outcomes) if outcomes.len() == commands.len() => return Ok(outcomes),
                Ok(_) if remaining.is_zero() => {
                    return Err(Unavailable::because(
                        "the number of results from the leader does not match the number of \
                         commands",
                    )
                    .into());
                }
                Ok(_) => {}
                Err(failure) if remaining.is_zero() => {
                    return Err(Unavailable::because(failure.to_string()).into());
                }
                Err(_) => {}
            }

            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Proposes the commands, in order, on this node. Fails unless it is the leader.
    pub async fn propose_as_leader(&self, commands: wire::Propose) -> wire::Proposed {
        if self.liveness.leadership(&self.consensus) != Leadership::This {
            return vec![Err(Failure::NotLeader {
                node: self.consensus.node_id,
            })];
        }
        if self.disk.is_starved() {
            return vec![Err(Failure::Unreachable("its disk is full".to_owned()))];
        }
        if let Err(failure) = self.check_rules_of(&commands) {
            return vec![Err(failure)];
        }

        let applied = self.consensus.applied_index();
        if commands
            .iter()
            .any(|command| moves_cursor_beyond(command, applied))
        {
            // The caller may just be slightly ahead of this node in applying the log. It will
            // retry.
            let reason = "the archive cursor would pass its last applied entry";
            return vec![Err(Failure::Unreachable(reason.to_owned()))];
        }

        let submitted_at = clock::Instant::now();
        let receivers: Vec<_> = commands
            .into_iter()
            .map(|command| self.proposals.batcher.enqueue(vec![command]))
            .collect();

        let mut results = Vec::with_capacity(receivers.len());
        for reply in receivers {
            let agreed = match reply {
                Ok(reply) => reply.await.unwrap_or(Err(Failure::Stopping)),
                Err(failure) => Err(failure),
            };
            results.push(agreed.and_then(|Logged { index, mut answer }| {
                let outcome = answer.pop().ok_or(Failure::Unknown)?;
                Ok(Logged {
                    index,
                    answer: outcome,
                })
            }));
        }

        if results.iter().any(Result::is_ok) {
            self.liveness.elections.record_quorum_ack(submitted_at);
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::command::proposal;

    #[test]
    fn only_the_outcome_of_the_command_is_an_answer() {
        let read = proposal::remove_data_key([1; 16]).answer;
        assert_eq!(
            read_outcome(Outcome::DataKeyRemoved { was_held: true }, read).unwrap(),
            Ok(true)
        );
        let rejected = Outcome::Rejected(Rejection::UnknownDataKey);
        assert_eq!(
            read_outcome(rejected, read).unwrap(),
            Err(Rejection::UnknownDataKey)
        );
        assert!(read_outcome(Outcome::DataKeyHeld, read).is_err());

        let delete = proposal::delete_key(consigner_rules::PublicKey([1; 48]), 0).answer;
        assert!(read_outcome(Outcome::DataKeyHeld, delete).is_err());
    }
}
