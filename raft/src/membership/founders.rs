//! Initialises a cluster. The first members are identified before the membership is written, so
//! that each is bound to its disk from the start.

use super::MembershipError;
use super::identify::{Identified, Identifier};
use crate::consensus::Consensus;
use crate::local::LocalNode;
use crate::proposals::propose::Proposer;
use consigner_base::error::one_line;
use consigner_rules::command::{ClusterIdentity, Rejection};
use consigner_rules::{Command, Outcome};
use consigner_status::Member;
use openraft::error::{InitializeError, RaftError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Why a cluster could not be initialised.
#[derive(Debug, thiserror::Error)]
pub enum InitialiseError {
    /// The member list is not usable.
    #[error("{0}")]
    Members(String),
    /// There is a cluster already.
    #[error("this node already belongs to an initialised cluster")]
    AlreadyInitialised,
    /// No quorum came together in time; the call may be repeated.
    #[error(
        "timed out waiting for the members to elect a leader and commit the initialisation: {0}"
    )]
    Unavailable(String),
    /// Raft refused.
    #[error("raft refused: {0}")]
    Raft(String),
}

/// How long initialisation waits for the first election and agreement.
const INITIALISE_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes a cluster out of fresh nodes.
pub struct Initialiser {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub proposer: Proposer,
    pub identifier: Identifier,
}

impl Initialiser {
    /// The members, each with the incarnation of its disk. Fails if one does not answer, is not the
    /// listed node, or is not fresh.
    async fn identify_founders(
        &self,
        members: BTreeMap<u64, Member>,
    ) -> Result<BTreeMap<u64, Member>, InitialiseError> {
        let lookups = members.into_iter().map(|(node, member)| async move {
            let result = self.identifier.identify_peer(node, &member.peer_addr).await;
            let (identified, _) = result.map_err(|error| {
                if let MembershipError::Refused(refusal) = &error {
                    InitialiseError::Members(refusal.to_string())
                } else {
                    InitialiseError::Unavailable(error.to_string())
                }
            })?;
            check_founder(node, member, identified)
        });
        futures::future::join_all(lookups)
            .await
            .into_iter()
            .collect()
    }

    /// See [`crate::Committer::initialise`].
    pub async fn initialise(
        &self,
        members: BTreeMap<u64, Member>,
        identity: ClusterIdentity,
    ) -> Result<(), InitialiseError> {
        self.check_members(&members)?;
        if self.consensus.read(|state| state.identity().is_some()) {
            return Err(InitialiseError::AlreadyInitialised);
        }

        // If Raft is already initialised, an earlier call may have been interrupted before it
        // committed the identity. Skip ahead to that step.
        if self.consensus.is_fresh() {
            let members = self.identify_founders(members).await?;
            match self.consensus.raft.initialize(members).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(InitialiseError::Raft(one_line(&error))),
            }
        }

        let outcomes = self
            .proposer
            .propose(
                vec![Command::Initialise(identity.clone())],
                INITIALISE_TIMEOUT,
            )
            .await
            .map_err(|error| InitialiseError::Unavailable(error.to_string()))?;
        match outcomes.first() {
            Some(Outcome::Initialised) => Ok(()),
            // An earlier attempt may have been committed although its answer was lost.
            Some(Outcome::Rejected(Rejection::AlreadyInitialised(id)))
                if *id == identity.cluster_id =>
            {
                Ok(())
            }
            _ => Err(InitialiseError::AlreadyInitialised),
        }
    }

    fn check_members(&self, members: &BTreeMap<u64, Member>) -> Result<(), InitialiseError> {
        let me = self.consensus.node_id;
        if members.contains_key(&0) {
            return Err(InitialiseError::Members("node ids begin at 1".to_owned()));
        }

        let expected = &self.local.member;
        if members
            .get(&me)
            .is_none_or(|member| without_disk(member) != without_disk(expected))
        {
            return Err(InitialiseError::Members(format!(
                "this node's entry in the member list must match what the node advertises: id \
                 {me}, name {}, peer address {}, API URL {}",
                expected.name, expected.peer_addr, expected.api_url
            )));
        }

        let names = members.values().map(|member| &member.name).collect();
        let addresses = members.values().map(|member| &member.peer_addr).collect();
        if !all_distinct(names) || !all_distinct(addresses) {
            return Err(InitialiseError::Members(
                "two members have the same name or peer address".to_owned(),
            ));
        }

        Ok(())
    }
}

/// A copy of `member` without its disk incarnation.
fn without_disk(member: &Member) -> Member {
    Member {
        incarnation: String::new(),
        ..member.clone()
    }
}

fn all_distinct(mut values: Vec<&String>) -> bool {
    let count = values.len();
    values.sort_unstable();
    values.dedup();
    values.len() == count
}

fn check_founder(
    node: u64,
    member: Member,
    identified: Identified,
) -> Result<(u64, Member), InitialiseError> {
    let reported = identified.member;
    if reported.name != member.name {
        return Err(InitialiseError::Members(format!(
            "node {node} at {} is configured with the name {}, not {}",
            member.peer_addr, reported.name, member.name
        )));
    }

    if !identified.fresh {
        return Err(InitialiseError::Members(format!(
            "node {node} at {} already has Raft data: give it an empty data directory",
            member.peer_addr
        )));
    }

    Ok((
        node,
        Member {
            incarnation: reported.incarnation,
            ..member
        },
    ))
}
