//! Membership changes while the cluster signs, over real sockets.

use crate::support::{DEADLINE, Lab, attestation, cluster_identity, sign};
use consigner_raft::{
    AddMember, AuthorizeError, Change, Committer, InitialiseError, MembershipError,
    MembershipRefusal, TransferError, join_token_hash,
};
use consigner_rules::Command;
use consigner_rules::command::JoinToken;
use consigner_status::MembershipChange;
use consigner_testkit::wait::{Deadline, until};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn refusal<T: std::fmt::Debug>(answer: Result<T, MembershipError>) -> MembershipRefusal {
    match answer {
        Err(MembershipError::Refused(refusal)) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

/// Voters and learners according to one node.
fn members(lab: &Lab, node: u64) -> (Vec<u64>, Vec<u64>) {
    let status = lab.cluster(node).status();
    (status.voters, status.learners)
}

async fn equal_digests(lab: &Lab, nodes: &[u64]) {
    until("one applied index and one digest", async || {
        let standings: Vec<_> = nodes
            .iter()
            .map(|node| lab.cluster(*node).status())
            .collect();
        standings.iter().all(|one| {
            (one.applied_index, &one.digest) == (standings[0].applied_index, &standings[0].digest)
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_to_five_and_shrinks_to_three_while_it_signs() {
    let mut lab = Lab::steady(1, 20).await;
    let change = {
        let new = lab.newcomer(2, true).await;
        lab.cluster(1).change(Change::Add(new)).await.unwrap()
    };
    assert_eq!((change.voters, change.leader), (vec![1, 2], 1));
    assert!(
        change
            .warnings
            .iter()
            .any(|warning| warning.contains("odd number of voters: 2 voters")),
        "{:?}",
        change.warnings
    );

    let new = lab.newcomer(3, true).await;
    // A follower passes it on.
    let change = lab.cluster(2).change(Change::Add(new)).await.unwrap();
    assert_eq!(change.voters, [1, 2, 3]);
    assert!(
        !change
            .warnings
            .iter()
            .any(|warning| warning.contains("voters")),
        "{:?}",
        change.warnings
    );

    let (stop, signer) = (Arc::new(AtomicBool::new(false)), lab.cluster(3).clone());
    let stopped = Arc::clone(&stop);
    let signing = tokio::spawn(async move {
        let mut target = 0;
        while !stopped.load(Ordering::Relaxed) {
            target += 1;
            sign(&signer, &attestation(0, target, 1)).await.unwrap();
        }
        target
    });

    for id in [4, 5] {
        let new = lab.newcomer(id, true).await;
        lab.cluster(1).change(Change::Add(new)).await.unwrap();
    }

    let first = lab.leader().await;
    // Remove the leader, through itself unless it is the node that signs.
    let via = if first == 3 { 4 } else { first };
    let gone = if first == 3 { 1 } else { first };
    assert!(!removed(lab.cluster(via), gone).await.contains(&gone));

    lab.stop(gone).await;
    let next = *lab.nodes.keys().find(|id| **id != 3).unwrap();
    assert_eq!(removed(lab.cluster(3), next).await.len(), 3);
    lab.stop(next).await;

    stop.store(true, Ordering::Relaxed);
    let target = signing.await.unwrap();
    assert!(target > 0);

    let left: Vec<u64> = lab.nodes.keys().copied().collect();
    until("node 3 to know who is left", async || {
        members(&lab, 3) == (left.clone(), vec![])
    })
    .await;

    for id in &left {
        assert_eq!(lab.nodes[id].fatal(), "", "node {id}");
        let double = sign(lab.cluster(*id), &attestation(0, target, 2)).await;
        assert!(
            matches!(double, Err(AuthorizeError::Refused { .. })),
            "node {id}: {double:?}"
        );
    }
    equal_digests(&lab, &left).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_fresh_node_of_that_id_with_its_own_token_is_taken_in() {
    let mut lab = Lab::steady(1, 10_000).await;
    let one = lab.cluster(1).clone();

    let duplicate = AddMember {
        node: 1,
        ..lab.stranger(2, None).await
    };
    assert!(matches!(
        refusal(one.change(Change::Add(duplicate.clone())).await),
        MembershipRefusal::IsMember { node: 1, .. }
    ));

    let zero = AddMember {
        node: 0,
        ..duplicate.clone()
    };
    assert_eq!(
        refusal(one.change(Change::Add(zero)).await),
        MembershipRefusal::IdZero
    );

    let other = AddMember {
        node: 7,
        ..duplicate.clone()
    };
    let refused = refusal(one.change(Change::Add(other)).await);
    assert!(
        matches!(refused, MembershipRefusal::OtherIdentity { node: 7, .. }),
        "{refused}"
    );
    assert!(
        refused.to_string().contains("node 2"),
        "who it is, is told: {refused}"
    );

    let nobody = AddMember {
        node: 7,
        peer_addr: "127.0.0.1:9".to_owned(),
        ..duplicate.clone()
    };
    assert!(matches!(
        one.change(Change::Add(nobody)).await,
        Err(MembershipError::Silent { node: 7, .. })
    ));

    let elsewhere = AddMember {
        node: 2,
        api_url: "https://127.0.0.1:99".to_owned(),
        ..duplicate
    };
    assert!(matches!(
        refusal(one.change(Change::Add(elsewhere)).await),
        MembershipRefusal::Configured { node: 2, .. }
    ));

    let plain = |id: u64| AddMember {
        node: id,
        ..lab_member(id)
    };
    let new = lab.stranger(2, None).await;
    assert_eq!(
        refusal(one.change(Change::Add(new)).await),
        MembershipRefusal::NoToken { node: 2 }
    );

    let new = lab.stranger(2, Some(join_token_hash("cjt_made_up"))).await;
    assert_eq!(
        refusal(one.change(Change::Add(new)).await),
        MembershipRefusal::TokenUnknown { node: 2 }
    );

    let of_three = one
        .join_token_create(3, Duration::from_secs(600))
        .await
        .unwrap();
    let new = lab.stranger(2, Some(join_token_hash(&of_three.text))).await;
    assert_eq!(
        refusal(one.change(Change::Add(new)).await),
        MembershipRefusal::TokenOfOther { node: 2, owner: 3 }
    );

    let hash = join_token_hash("cjt_old");
    let old = JoinToken {
        id: [9; 8],
        node: 2,
        hash,
        created_ms: 1,
        expires_ms: 2,
    };
    one.propose(vec![Command::AddJoinToken(old)], DEADLINE)
        .await
        .unwrap();
    let new = lab.stranger(2, Some(hash)).await;
    assert_eq!(
        refusal(one.change(Change::Add(new)).await),
        MembershipRefusal::TokenExpired { node: 2 }
    );

    let taken_back = one
        .join_token_create(2, Duration::from_secs(600))
        .await
        .unwrap();
    assert!(one.join_token_revoke(taken_back.id).await.unwrap());
    assert!(
        !one.join_token_revoke(taken_back.id).await.unwrap(),
        "only once"
    );
    let new = lab
        .stranger(2, Some(join_token_hash(&taken_back.text)))
        .await;
    assert_eq!(
        refusal(one.change(Change::Add(new)).await),
        MembershipRefusal::TokenUnknown { node: 2 }
    );

    for lifetime in [1, 8 * 24 * 3600] {
        let created = one
            .join_token_create(2, Duration::from_secs(lifetime))
            .await
            .map(|_| ());
        assert!(matches!(
            refusal(created),
            MembershipRefusal::TokenLifetime { .. }
        ));
    }

    assert_eq!(
        members(&lab, 1),
        (vec![1], vec![]),
        "nothing of it changed anything"
    );
    assert!(one.read(|state| state.node_record(2).is_none()));

    let created = one
        .join_token_create(2, Duration::from_secs(600))
        .await
        .unwrap();
    let used = join_token_hash(&created.text);
    let new = lab.stranger(2, Some(used)).await;
    assert_eq!(one.change(Change::Add(new)).await.unwrap().voters, [1, 2]);

    let new = lab.stranger(4, Some(used)).await;
    assert_eq!(
        refusal(one.change(Change::Add(new)).await),
        MembershipRefusal::TokenUnknown { node: 4 },
        "used"
    );

    one.change(Change::Remove { node: 2 }).await.unwrap();
    let again = one
        .join_token_create(2, Duration::from_secs(600))
        .await
        .map(|_| ());
    assert_eq!(refusal(again), MembershipRefusal::IdUsed { node: 2 });
    assert_eq!(
        refusal(one.change(Change::Add(plain(2))).await),
        MembershipRefusal::IdUsed { node: 2 }
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_not_replaced_but_removed_and_its_id_is_retired() {
    let mut lab = Lab::steady(1, 10_000).await;
    let one = lab.cluster(1).clone();
    let learner = lab.newcomer(2, false).await;
    one.change(Change::Add(learner)).await.unwrap();

    let replace = Change::Replace {
        old: 2,
        new: lab_member(3),
    };
    assert_eq!(
        refusal(one.change(replace).await),
        MembershipRefusal::NotVoter { node: 2 }
    );

    let change = one.change(Change::Remove { node: 2 }).await.unwrap();
    assert_eq!((change.voters, change.learners), (vec![1], vec![]));
    assert!(one.read(|state| state.node_record(2).unwrap().retired));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_eighth_node_may_learn_but_not_vote() {
    let mut lab = Lab::steady(7, 10_000).await;
    let leader = lab.cluster(lab.leader().await).clone();
    let voter = lab.newcomer(8, true).await;
    let learner = AddMember {
        promote: false,
        ..voter.clone()
    };

    let added = leader.change(Change::Add(voter)).await;
    assert_eq!(refusal(added), MembershipRefusal::TooManyVoters);

    leader.change(Change::Add(learner)).await.unwrap();
    let promoted = leader
        .change(Change::Promote {
            node: 8,
            catch_up: DEADLINE,
        })
        .await;
    assert_eq!(refusal(promoted), MembershipRefusal::TooManyVoters);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_distinct_nodes_that_are_in_no_cluster_found_one() {
    let mut lab = Lab::new(2, 10_000);
    lab.stranger(1, None).await;
    lab.stranger(2, None).await;
    let one = lab.member(1);
    let two = lab.member(2);
    lab.initialise(&[1]).await;

    for (other, reason) in [
        ((0, one.clone()), "ids begin at 1"),
        ((1, two.clone()), "the same name or peer address"),
        ((1, one), "node 2 is not a member of this cluster"),
    ] {
        let list = BTreeMap::from([(2, two.clone()), other]);
        let refused = lab.cluster(2).initialise(list, cluster_identity()).await;
        assert!(
            matches!(&refused, Err(InitialiseError::Members(why)) if why.contains(reason)),
            "{reason}: {refused:?}"
        );
    }
    assert_eq!(members(&lab, 2), (vec![], vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_certificate_bears_another_name_is_not_taken_in() {
    let mut lab = Lab::steady(1, 10_000).await;
    let one = lab.cluster(1).clone();
    let _right = lab.newcomer(2, true).await;
    let token = join_token_hash(
        &one.join_token_create(2, Duration::from_secs(600))
            .await
            .unwrap()
            .text,
    );

    lab.issue_as(2, "somebody");
    let new = lab.stranger(2, Some(token)).await;
    let refused = refusal(one.change(Change::Add(new)).await);

    assert!(
        matches!(refused, MembershipRefusal::OtherIdentity { node: 2, .. }),
        "{refused}"
    );
    assert!(
        refused
            .to_string()
            .contains("names somebody, but its node.name is node2"),
        "{refused}"
    );
    assert_eq!(members(&lab, 1), (vec![1], vec![]), "nothing changed");
    assert!(
        one.read(|state| state.node_record(2).is_none()),
        "nor is its token or its id used up"
    );

    lab.issue_as(2, "node2");
    let new = lab.stranger(2, Some(token)).await;
    assert_eq!(one.change(Change::Add(new)).await.unwrap().voters, [1, 2]);
}

fn lab_member(node: u64) -> AddMember {
    let peer_addr = "127.0.0.1:9".to_owned();
    AddMember {
        node,
        peer_addr,
        api_url: String::new(),
        catch_up: DEADLINE,
        promote: true,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_learner_that_never_catches_up_goes_again_and_meanwhile_nothing_else_changes() {
    let mut lab = Lab::steady(1, 10_000).await;
    let new = AddMember {
        catch_up: Duration::from_secs(8),
        ..lab.newcomer(2, true).await
    };
    let one = lab.cluster(1).clone();

    let adding = tokio::spawn({
        let one = one.clone();
        async move { one.change(Change::Add(new)).await }
    });

    // As soon as it is identified, before two checks a second apart can find it caught up.
    until("its admission", async || {
        one.read(|state| state.node_record(2).is_some())
    })
    .await;
    lab.deafen(2).await;
    until("the learner", async || members(&lab, 1).1 == [2]).await;

    assert_eq!(
        one.change(Change::Remove { node: 2 }).await,
        Err(MembershipError::Busy)
    );

    let ended = adding.await.unwrap();
    let Err(MembershipError::NotLevel {
        node: 2,
        committed,
        ref then,
        ..
    }) = ended
    else {
        panic!("{ended:?}")
    };
    assert!(committed > 0 && then.contains("removed again"), "{then}");
    assert_eq!(members(&lab, 1), (vec![1], vec![]));
    assert!(one.read(|state| state.node_record(2).unwrap().retired));
    assert!(sign(&one, &attestation(0, 1, 1)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_was_cut_off_goes_on_from_its_learner() {
    let mut lab = Lab::steady(3, 10_000).await;
    let learner = lab.newcomer(4, false).await;
    let new = AddMember {
        promote: true,
        ..learner.clone()
    };
    let one = lab.cluster(1).clone();

    assert_eq!(
        one.change(Change::Add(learner)).await.unwrap().learners,
        [4]
    );

    let elsewhere = refusal(
        one.change(Change::Replace {
            old: 3,
            new: lab_member(4),
        })
        .await,
    );
    assert!(
        matches!(elsewhere, MembershipRefusal::IsMember { node: 4, .. }),
        "{elsewhere}"
    );

    lab.stop(4).await;
    let late = one
        .change(Change::Add(AddMember {
            catch_up: Duration::from_secs(1),
            ..new.clone()
        }))
        .await;
    assert!(
        matches!(&late, Err(MembershipError::NotLevel { then, .. }) if then.contains("stays a learner")),
        "{late:?}"
    );

    lab.start(4).await;
    let change = one.change(Change::Replace { old: 3, new }).await.unwrap();
    assert_eq!((change.voters, change.learners), (vec![1, 2, 4], vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_lose_the_quorum_is_refused() {
    let mut lab = Lab::steady(3, 10_000).await;
    let leader = lab.leader().await;
    let [alive, dead]: [u64; 2] = lab
        .nodes
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect::<Vec<_>>()
        .try_into()
        .unwrap();
    lab.stop(dead).await;
    let at_leader = lab.cluster(leader).clone();

    let refused = refusal(
        lab.cluster(alive)
            .change(Change::Remove { node: alive })
            .await,
    );
    assert!(
        matches!(refused, MembershipRefusal::QuorumLost { needed: 2, .. }),
        "{refused}"
    );
    assert!(
        refused
            .to_string()
            .contains(&format!("node {dead} is down")),
        "{refused}"
    );

    let refused = refusal(at_leader.change(Change::Remove { node: leader }).await);
    assert!(
        matches!(refused, MembershipRefusal::QuorumLost { .. }),
        "the leader asks before it hands over: {refused}"
    );
    assert_eq!(lab.leader().await, leader);

    assert_eq!(
        refusal(at_leader.change(Change::Remove { node: 9 }).await).to_string(),
        "node 9 is not a member; members are 1, 2, 3"
    );

    let change: MembershipChange = at_leader
        .change(Change::Remove { node: dead })
        .await
        .unwrap();
    assert_eq!(change.voters.len(), 2);
    assert!(
        change
            .warnings
            .iter()
            .any(|warning| warning.contains("odd number of voters: 2 voters")),
        "{:?}",
        change.warnings
    );

    assert_eq!(
        at_leader
            .change(Change::Remove { node: alive })
            .await
            .unwrap()
            .voters,
        [leader]
    );

    assert_eq!(
        refusal(at_leader.change(Change::Remove { node: leader }).await),
        MembershipRefusal::LastVoter { node: leader }
    );
    assert!(sign(&at_leader, &attestation(0, 1, 1)).await.is_ok());
}

/// Removes a member, and returns the voters. A leader must hand over first, and on a loaded machine
/// no other node may be able to take over so soon after an election: then it is asked again.
async fn removed(cluster: &Committer, node: u64) -> Vec<u64> {
    let deadline = Deadline::default();
    loop {
        match cluster.change(Change::Remove { node }).await {
            Ok(change) => return change.voters,
            Err(MembershipError::HandOver(reason)) => deadline.pause(reason).await,
            Err(error) => panic!("{error:?}"),
        }
    }
}

/// Moves the leadership. A loaded machine may need longer than an operator is made to wait: then it
/// is asked again.
async fn transferred(cluster: &Committer, to: Option<u64>, is_right: impl Fn(u64) -> bool) {
    let deadline = Deadline::default();
    let mut answers = Vec::new();
    while answers.len() < 10 {
        match cluster.change(Change::Transfer { to }).await {
            Ok(change) if is_right(change.leader) => return,
            // The leader refuses at once until it has reconnected to the successor.
            Err(MembershipError::HandOver(reason))
                if reason == TransferError::Refused.to_string() =>
            {
                deadline.pause(reason).await
            }
            answer @ (Ok(_) | Err(MembershipError::HandOver(_))) => answers.push(answer),
            Err(error) => panic!("{error:?}"),
        }
    }

    panic!("{answers:?}");
}

/// The new node signs alone, and the replaced one may be erased.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_node_is_replaced_to_the_end() {
    let mut lab = Lab::steady(1, 1_000).await;
    assert!(sign(lab.cluster(1), &attestation(0, 1, 1)).await.is_ok());

    let new = lab.newcomer(2, true).await;
    let change = lab
        .cluster(1)
        .change(Change::Replace { old: 1, new })
        .await
        .unwrap();
    assert_eq!((change.voters, change.leader), (vec![2], 2));

    lab.stop(1).await;
    assert!(sign(lab.cluster(2), &attestation(1, 2, 1)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_when_no_founder_is_left() {
    let mut lab = Lab::steady(1, 10_000).await;

    // The newcomer applies the founder's membership long before the one that names its leader.
    for epoch in 0..700 {
        assert!(
            sign(lab.cluster(1), &attestation(epoch, epoch + 1, 1))
                .await
                .is_ok()
        );
    }

    let heir = lab.newcomer(2, true).await;
    lab.cluster(1)
        .change(Change::Replace { old: 1, new: heir })
        .await
        .unwrap();
    lab.stop(1).await;

    let new = lab.newcomer(3, true).await;
    assert_eq!(
        lab.cluster(2)
            .change(Change::Add(new))
            .await
            .unwrap()
            .voters,
        [2, 3]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_replaced_and_leadership_is_moved() {
    let mut lab = Lab::steady(3, 10_000).await;
    let dead = lab.follower().await;
    lab.stop(dead).await;
    let new = lab.newcomer(4, true).await;
    let follower = lab.nodes.keys().copied().find(|id| *id != 4).unwrap();

    let unknown = refusal(
        lab.cluster(follower)
            .change(Change::Replace {
                old: 9,
                new: new.clone(),
            })
            .await,
    );
    assert!(matches!(
        unknown,
        MembershipRefusal::NotMember { node: 9, .. }
    ));

    let change = lab
        .cluster(follower)
        .change(Change::Replace { old: dead, new })
        .await
        .unwrap();
    assert!(
        change.voters.contains(&4) && !change.voters.contains(&dead),
        "{change:?}"
    );
    assert_eq!(change.voters.len(), 3, "never an even number: {change:?}");

    let retired = async || {
        lab.cluster(4)
            .read(|state| state.node_record(dead).is_some_and(|record| record.retired))
    };
    until("the id is used up on every node", retired).await;

    let learner = lab.newcomer(5, false).await;
    let change = lab.cluster(4).change(Change::Add(learner)).await.unwrap();
    assert_eq!(change.learners, [5]);

    assert_eq!(
        refusal(
            lab.cluster(4)
                .change(Change::Transfer { to: Some(5) })
                .await
        ),
        MembershipRefusal::NotVoter { node: 5 }
    );

    let from = lab.leader().await;
    let to = *lab
        .nodes
        .keys()
        .find(|id| **id != from && **id != 5)
        .unwrap();
    transferred(lab.cluster(4), Some(to), |leader| leader == to).await;
    until("the new leader", async || {
        lab.cluster(4).status().leader == Some(to)
    })
    .await;

    assert_eq!(
        lab.cluster(to)
            .change(Change::Transfer { to: Some(to) })
            .await
            .unwrap()
            .leader,
        to,
        "it leads already"
    );

    transferred(lab.cluster(to), None, |leader| leader != to).await;

    let change = lab
        .cluster(4)
        .change(Change::Promote {
            node: 5,
            catch_up: DEADLINE,
        })
        .await
        .unwrap();
    assert_eq!((change.voters.len(), change.learners.len()), (4, 0));

    assert!(matches!(
        refusal(
            lab.cluster(4)
                .change(Change::Promote {
                    node: 5,
                    catch_up: DEADLINE
                })
                .await
        ),
        MembershipRefusal::IsMember { node: 5, .. }
    ));

    assert!(sign(lab.cluster(4), &attestation(0, 1, 1)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_machine_with_a_new_disk_takes_its_own_place_and_no_other() {
    let mut lab = Lab::steady(3, 10_000).await;
    let lost = lab.follower().await;
    lab.stop(lost).await;
    let other = lab.follower().await;
    let cluster = lab.cluster(other).clone();
    assert!(sign(&cluster, &attestation(0, 1, 1)).await.is_ok());

    lab.hand_down(lost, 4);
    let new = lab.newcomer(4, true).await;
    let refused = refusal(cluster.change(Change::Add(new.clone())).await).to_string();
    assert!(
        refused.contains(&format!("consigner cluster replace --id {lost}")),
        "{refused}"
    );

    let change = cluster
        .change(Change::Replace {
            old: lost,
            new: AddMember {
                peer_addr: String::new(),
                ..new
            },
        })
        .await
        .unwrap();
    assert!(
        change.voters.len() == 3 && change.voters.contains(&4) && !change.voters.contains(&lost),
        "{change:?}"
    );

    let double = sign(lab.cluster(4), &attestation(0, 1, 2)).await;
    assert!(
        matches!(double, Err(AuthorizeError::Refused { .. })),
        "{double:?}"
    );
    assert!(lab.nodes.values().all(|node| node.fatal().is_empty()));

    // A node that still runs keeps its name.
    lab.hand_down(other, 5);
    lab.move_to(5, &format!("node{other}"));
    let twin = lab.newcomer(5, true).await;
    let refused = refusal(
        cluster
            .change(Change::Replace {
                old: other,
                new: twin,
            })
            .await,
    );
    assert!(
        matches!(refused, MembershipRefusal::Taken { member, .. } if member == other),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_away_follows_a_leader_that_joined_meanwhile() {
    let mut lab = Lab::steady(3, 10_000).await;
    let away = lab.follower().await;
    lab.stop(away).await;

    let new = lab.newcomer(4, true).await;
    let leader = lab.leader().await;
    assert_eq!(
        lab.cluster(leader)
            .change(Change::Add(new))
            .await
            .unwrap()
            .voters,
        [1, 2, 3, 4]
    );
    transferred(lab.cluster(leader), Some(4), |leader| leader == 4).await;
    assert!(sign(lab.cluster(4), &attestation(0, 1, 1)).await.is_ok());

    // It knows of node 4 only what the others tell.
    lab.start(away).await;
    until("it follows", async || {
        members(&lab, away).0 == [1, 2, 3, 4] && lab.cluster(away).status().leader == Some(4)
    })
    .await;
    let nodes: Vec<u64> = lab.nodes.keys().copied().collect();
    equal_digests(&lab, &nodes).await;
}

/// Its old cluster was lost, and knows the new one's first node by another disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_lost_cluster_does_not_stop_the_leader_that_would_add_it() {
    let mut lab = Lab::steady(2, 1_000).await;
    lab.stop(1).await;
    std::fs::remove_dir_all(lab.data_dir(1)).unwrap();
    lab.start(1).await;
    lab.initialise(&[1]).await;

    let old = lab.stranger(2, None).await;
    let answer = lab.cluster(1).change(Change::Add(old)).await;

    assert!(answer.is_err(), "{answer:?}");
    assert_eq!(lab.nodes[&1].fatal(), "");
    assert!(sign(lab.cluster(1), &attestation(0, 1, 1)).await.is_ok());
}

/// Node 2 was away when node 4 took the place of node 3. Of those that it knows, nobody comes back.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_that_was_away_finds_those_who_joined_meanwhile() {
    let mut lab = Lab::up(3, 1_000).await;

    lab.stop(2).await;
    let new = lab.newcomer(4, true).await;
    lab.cluster(1)
        .change(Change::Replace { old: 3, new })
        .await
        .unwrap();
    lab.stop(3).await;
    until("an answer of node 4", async || {
        lab.cluster(4).ready().is_ok()
    })
    .await;

    lab.stop(1).await;
    lab.start(2).await;

    let wait_reason = || lab.cluster(2).rejoin_waits_for().unwrap_or_default();
    until("the stranger to be named", async || {
        wait_reason().contains("certificate node4")
    })
    .await;
    assert!(
        wait_reason().contains("the members are node1, node2, node4")
            && wait_reason().contains("accept-restart --id 2"),
        "{}",
        wait_reason()
    );
    assert_eq!(
        members(&lab, 2),
        (vec![1, 2, 3], vec![]),
        "nobody is believed without an operator"
    );

    let (_, followed) = lab.cluster(2).accept_restart().unwrap();
    assert_eq!(followed.map(|claim| claim.by), Some(4));
    sign(lab.cluster(2), &attestation(0, 1, 1)).await.unwrap();
    assert_eq!(members(&lab, 2), (vec![1, 2, 4], vec![]));
}

fn addresses(lab: &Lab, node: u64) -> Vec<(String, String)> {
    let members = lab.cluster(node).known_members();
    members
        .into_values()
        .map(|member| (member.name, member.peer_addr))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_other_addresses_and_names_one_by_one() {
    let mut lab = Lab::steady(3, 1_000).await;

    for id in [1, 2, 3] {
        lab.stop(id).await;
        let moved = (format!("node{id}"), lab.move_to(id, &format!("node{id}")));
        lab.start(id).await;
        sign(lab.cluster(id), &attestation(0, id, 1)).await.unwrap();
        until("its address in the log", async || {
            (1..=3).all(|node| addresses(&lab, node).contains(&moved))
        })
        .await;
    }

    lab.stop(3).await;
    let address = lab.move_to(3, "renamed");
    lab.start(3).await;
    let leader = lab.leader().await;
    let renamed = Change::Move {
        node: 3,
        peer_addr: address.clone(),
    };

    let other_member = if leader == 1 { 2 } else { 1 };
    let told_by_a_member = refusal(lab.cluster(other_member).change(renamed.clone()).await);
    assert!(
        told_by_a_member.to_string().contains("has been renamed to"),
        "{told_by_a_member}"
    );

    lab.cluster(leader).change(renamed).await.unwrap();
    sign(lab.cluster(3), &attestation(0, 10, 1)).await.unwrap();
    until("the new name in the log", async || {
        addresses(&lab, 2)[2] == ("renamed".to_owned(), address.clone())
    })
    .await;

    let taken = lab
        .cluster(1)
        .change(Change::Move {
            node: 2,
            peer_addr: address,
        })
        .await;
    assert!(matches!(
        refusal(taken),
        MembershipRefusal::OtherIdentity { node: 2, .. }
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_have_all_moved_find_each_other_once_one_is_told() {
    let mut lab = Lab::up(3, 1_000).await;
    sign(lab.cluster(1), &attestation(0, 1, 1)).await.unwrap();

    for id in [1, 2, 3] {
        lab.stop(id).await;
    }
    let moved: Vec<(u64, String)> = [1, 2, 3]
        .map(|id| (id, lab.move_to(id, &format!("node{id}"))))
        .into();
    for id in [1, 2, 3] {
        lab.start(id).await;
    }

    for (node, peer_addr) in moved.iter().skip(1).cloned() {
        lab.cluster(1)
            .change(Change::Move { node, peer_addr })
            .await
            .unwrap();
    }

    for id in [1, 2, 3] {
        sign(lab.cluster(id), &attestation(0, 1 + id, 1))
            .await
            .unwrap();
    }
    until("the new addresses in the log", async || {
        addresses(&lab, 3)
            .into_iter()
            .map(|(_, address)| address)
            .eq(moved.iter().map(|(_, address)| address.clone()))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn from_one_voter_to_three_in_one_step() {
    let mut lab = Lab::steady(1, 1_000).await;
    for id in [2, 3] {
        let new = lab.newcomer(id, false).await;
        assert_eq!(
            lab.cluster(1)
                .change(Change::Add(new))
                .await
                .unwrap()
                .voters,
            [1]
        );
    }

    let both = Change::PromoteTogether {
        nodes: [2, 3].into(),
        catch_up: DEADLINE,
    };
    let change = lab.cluster(1).change(both).await.unwrap();
    assert_eq!((change.voters, change.warnings), (vec![1, 2, 3], vec![]));

    lab.stop(1).await;
    sign(lab.cluster(2), &attestation(0, 1, 1)).await.unwrap();
}
