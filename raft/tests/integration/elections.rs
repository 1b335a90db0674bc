//! Leader transfer and failover; a leader without a quorum serves nothing.

use crate::support::{DEADLINE, Lab, attestation, sign, try_sign};
use consigner_raft::{AuthorizeError, Leadership, Timing, TransferError};
use consigner_rules::Root;
use consigner_status::Role;
use consigner_testkit::wait::{Deadline, until};

/// Moves leadership to `to`. On a busy machine a successor may be late, and the third node be
/// elected meanwhile: then it is asked, too.
async fn move_leadership(lab: &Lab, to: u64) {
    let deadline = Deadline::default();
    let mut elected = Vec::new();

    loop {
        let from = lab.leader().await;
        if from == to {
            return;
        }
        assert!(
            elected.len() < 20,
            "wanted node {to}, but elected {elected:?}"
        );

        match lab.cluster(from).hand_over(Some(to), DEADLINE).await {
            Ok(leader) => elected.push(leader),
            // No election took place. After a stall, the leader refuses until it has reconnected to
            // the successor, which can take seconds.
            Err(
                error @ (TransferError::NotLeader
                | TransferError::InProgress
                | TransferError::Refused),
            ) => deadline.pause(error).await,
            Err(
                error @ (TransferError::NotAVoter(_)
                | TransferError::NobodyElse
                | TransferError::Late),
            ) => {
                panic!("{error:?}")
            }
        }
    }
}

/// The leader's refusal of a transfer to `to`.
async fn refused(lab: &Lab, to: impl Fn(u64) -> Option<u64>) -> (u64, TransferError) {
    let deadline = Deadline::default();
    loop {
        let leader = lab.leader().await;
        let refusal = lab
            .cluster(leader)
            .hand_over(to(leader), DEADLINE)
            .await
            .unwrap_err();
        if refusal != TransferError::NotLeader {
            return (leader, refusal);
        }
        deadline.pause(refusal).await;
    }
}

/// The leader and its term, from one reading: another node may already be a candidate in the next.
async fn leader_and_term(lab: &Lab) -> (u64, u64) {
    let deadline = Deadline::default();
    loop {
        let leader = lab.leader().await;
        let status = lab.cluster(leader).status();
        if status.role == Role::Leader {
            return (leader, status.term);
        }
        deadline.pause("no node stays the leader").await;
    }
}

/// Timers under which a request outlasts an election on a loaded machine. These tests assert an
/// answer, not its speed.
fn patient() -> Timing {
    Timing {
        leader_wait: DEADLINE,
        ..Timing::default()
    }
}

async fn patient_lab(nodes: u64) -> Lab {
    let mut lab = Lab::new(nodes, 1_000);
    lab.timing = patient();
    lab.found().await;
    lab
}

async fn moves_without_a_failed_request(lab: &Lab) {
    let (from, term) = leader_and_term(lab).await;
    let to = *lab.nodes.keys().find(|id| **id != from).unwrap();
    let other = lab
        .cluster(
            *lab.nodes
                .keys()
                .find(|id| **id != from && **id != to)
                .unwrap(),
        )
        .clone();

    let signing = tokio::spawn(async move {
        let mut failed = Vec::new();
        for target in 3..=150 {
            if let Err(error) = try_sign(&other, &attestation(1, target, 1)).await {
                failed.push(error);
            }
        }
        failed
    });

    move_leadership(lab, to).await;
    assert_eq!(
        signing.await.unwrap(),
        Vec::<AuthorizeError>::new(),
        "no request fails while the leadership moves"
    );
    assert!(lab.cluster(to).status().term > term);

    // The former leader takes part as before, and may lead again.
    assert_eq!(
        sign(lab.cluster(from), &attestation(1, 151, 1)).await,
        Ok(Root([1; 32]))
    );
    move_leadership(lab, from).await;
    assert_eq!(
        sign(lab.cluster(to), &attestation(1, 152, 1)).await,
        Ok(Root([1; 32]))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_to_the_wanted_node_and_back() {
    let lab = patient_lab(3).await;
    moves_without_a_failed_request(&lab).await;

    assert_eq!(
        refused(&lab, |_| Some(9)).await.1,
        TransferError::NotAVoter(9)
    );

    let (leader, refusal) = refused(&lab, Some).await;
    assert_eq!(refusal, TransferError::NotAVoter(leader));

    // Whoever can hand over was elected meanwhile.
    let mut answers = Vec::new();
    while !answers.contains(&Err(TransferError::NotLeader)) {
        assert!(answers.len() < 20, "{answers:?}");
        let follower = lab.follower().await;
        answers.push(lab.cluster(follower).hand_over(None, DEADLINE).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_five_nodes_a_third_voter_agrees_in_time() {
    let lab = patient_lab(5).await;
    moves_without_a_failed_request(&lab).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_has_nobody_to_hand_over_to() {
    let lab = Lab::up(1, 1_000).await;
    assert_eq!(
        lab.cluster(1).hand_over(None, DEADLINE).await,
        Err(TransferError::NobodyElse)
    );
    assert_eq!(
        sign(lab.cluster(1), &attestation(1, 2, 1)).await,
        Ok(Root([1; 32]))
    );
}

/// Stops all but the leader. If another one was elected before that, everybody comes back and it is
/// tried again.
async fn cut_off_the_leader(lab: &mut Lab) -> (u64, Vec<u64>) {
    for _ in 0..10 {
        let leader = lab.leader().await;
        assert!(
            sign(lab.cluster(leader), &attestation(1, 2, 1))
                .await
                .is_ok()
        );

        let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
        for id in &others {
            lab.stop(*id).await;
        }

        if lab.cluster(leader).status().role == Role::Leader {
            return (leader, others);
        }
        for id in &others {
            lab.start(*id).await;
        }
    }

    panic!("no leader stays one until the others are stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_is_not_ready_and_leads_on_when_it_is_back() {
    let mut lab = Lab::up(3, 1_000).await;
    let (leader, others) = cut_off_the_leader(&mut lab).await;

    let alone = lab.cluster(leader).clone();
    until("the leader to notice that it is alone", async || {
        alone.leadership() == Leadership::Unknown
            && alone
                .ready()
                .is_err_and(|error| error.reason.contains("no quorum has answered"))
    })
    .await;
    assert!(matches!(
        try_sign(&alone, &attestation(1, 3, 1)).await,
        Err(AuthorizeError::Unavailable { .. })
    ));

    lab.start(others[0]).await;
    assert_eq!(sign(&alone, &attestation(1, 4, 1)).await, Ok(Root([1; 32])));
    until("the leader, whoever it is, to have a quorum", async || {
        lab.nodes.values().all(|node| node.cluster.ready().is_ok())
    })
    .await;
}
