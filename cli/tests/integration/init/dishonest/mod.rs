//! A dishonest member takes the place of node 1 in a cluster of `init --threshold`, and leads it.

mod liar;

use super::site::assert_says;
use super::threshold::cluster::{Cluster, IMPORT};
use crate::common::{START, binary, patiently};
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_base::time::{now_ms, now_secs};
use consigner_client::keys::{self, ImportTerms};
use consigner_client::records::{self, KeySelection};
use consigner_client::{CallError, ClusterClient, retry};
use consigner_dev::dishonest::{Attempt, DishonestMember, Offence};
use consigner_dev::signing::Duty;
use consigner_keys::SignPriority;
use consigner_keys::keyholder::shares::{
    Declined, Order, OrderAnswer, Partials, QUESTIONS_MAX, Questions,
};
use consigner_net::ClientTls;
use consigner_rules::command::proposal;
use consigner_rules::interchange::Interchange;
use consigner_rules::policy::{Policy, TokenRecord};
use consigner_rules::slashing::Floor;
use consigner_rules::threshold::holder::OrderRefusal;
use consigner_rules::threshold::limits::Forbidden;
use consigner_rules::{Epoch, PublicKey, Root, codec};
use consigner_testkit::wait::until;
use consigner_wire::path;
use http::Method;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use liar::{Liar, Lie};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;

/// The places of the honest hosts, with 3 of 4.
const HONEST: [u16; 3] = [2, 3, 4];

/// More than five hours.
const FAR_EPOCHS: u64 = 1_000_000;

/// Allows the intruder and the validator client everything, and the administrator nothing.
const INTRUDERS_POLICY: &str = r#"version: 1
roles:
  all:
    keys: all
    operations: ["admin.*", "keymanager.*", duties, VOLUNTARY_EXIT, DEPOSIT, VALIDATOR_REGISTRATION]
clients:
  - {name: peer, certificate: {common-name: node1}, roles: [all]}
  - {name: api, certificate: {common-name: node1-api}, roles: [all]}
  - {name: validator, certificate: {common-name: validator}, roles: [all]}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn with_two_of_three_a_dishonest_member_gets_every_slashable_pair() {
    let intrusion = Intrusion::begin(3).await;

    for rival in intrusion.try_offences(intrusion.cluster.epoch()).await {
        let root = rival.message.signing_root();
        assert!(consigner_keys::verify(
            &rival.key,
            &root,
            &rival.signature().unwrap()
        ));
    }
    intrusion.gets_nothing_that_outlasts_it().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn with_three_of_four_a_dishonest_member_gets_no_key_and_no_slashable_pair() {
    let intrusion = Intrusion::begin(4).await;
    let Intrusion {
        cluster, member, ..
    } = &intrusion;

    let epoch = cluster.epoch();
    let mut rivals = intrusion.try_offences(epoch).await;
    for rival in &rivals {
        // Its own share has signed, and so has the holder that never saw the first message.
        assert_eq!((rival.partials.len(), rival.signature()), (2, None));
    }
    intrusion.too_many_questions_get_no_answer().await;
    intrusion.wrong_answers_reach_no_client().await;

    let liar = Liar::serve(
        Arc::clone(member),
        cluster.chain.network().clone(),
        cluster.keys().into(),
    )
    .await;
    intrusion.evident_lies_stop_no_key(&liar).await;
    intrusion
        .an_import_hands_on_what_it_hides(&liar, epoch + Offence::EPOCHS - 1)
        .await;

    // New shares are no second chance, even together with the old partial signatures.
    for rival in &mut rivals {
        member.sign(rival).await.unwrap();
        intrusion.refusals_of(rival).await;
        assert_eq!(rival.signature(), None);
    }

    intrusion.a_deletion_exports_what_it_hides(&liar).await;
    intrusion.has_seen_no_whole_key(&liar);

    let token = intrusion.rewrite_policy().await;
    intrusion.gives_no_orders(&token, &liar.seen().orders).await;
    intrusion.gets_nothing_that_outlasts_it().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_client_is_refused_the_rival_of_a_vote_that_only_the_holders_know() {
    let intrusion = Intrusion::begin(4).await;
    let Intrusion { cluster, key, .. } = &intrusion;
    // Until another key votes, the log's floor would refuse the rival before any holder does.
    let other_vote = |target| cluster.vote(cluster.keys()[1], target, 1);
    cluster.until_signs_at(2, other_vote).await;

    let target = cluster.epoch();
    let hidden = intrusion.attempt(&cluster.vote(*key, target, 1).body);
    intrusion.sign_secretly(hidden).await;

    // Not 503, which the client would repeat.
    let answer = patiently(&cluster.validator(2), &cluster.vote(*key, target, 2)).await;
    assert_says(&answer.to_string(), &["412", "the holders' own records"]);
}

struct Intrusion {
    member: Arc<DishonestMember>,
    cluster: Cluster,
    /// The validator that it wants slashed.
    key: PublicKey,
}

impl Intrusion {
    async fn begin(hosts: u16) -> Self {
        let mut cluster = Cluster::with_shares(hosts);
        cluster.site.kill("node1");
        let config = cluster.site.path("cluster/node1/consigner.yaml");
        let member = DishonestMember::start(Path::new(binary()), &config)
            .await
            .unwrap();

        let intrusion = Self {
            member: Arc::new(member),
            key: cluster.keys()[0],
            cluster,
        };
        intrusion.until_floors_pass().await;
        intrusion
            .member
            .lead(&intrusion.cluster.admin())
            .await
            .unwrap();
        intrusion
    }

    fn admin_at(&self, place: u16) -> ClusterClient {
        let site = &self.cluster.site;
        site.client("admin", &site.host(place))
    }

    fn attempt(&self, body: &[u8]) -> Attempt {
        Attempt::new(&self.cluster.chain, self.key, body).unwrap()
    }

    /// Gives an order as the administrator.
    async fn order(&self, place: u16, order: &Order) -> OrderAnswer {
        let admin = self.admin_at(place);
        retry(START, CallError::is_transient, || {
            admin.post(path::HOLDER, order)
        })
        .await
        .unwrap()
    }

    fn inspection(&self) -> Order {
        Order::Inspect {
            keys: self.cluster.keys().into(),
            rewrap: false,
        }
    }

    /// What each honest holder says about all keys.
    async fn inspect(&self) -> Vec<OrderAnswer> {
        let order = self.inspection();
        let mut answers = Vec::new();
        for (node, _) in self.member.cluster.other_members() {
            answers.push(self.order(node.try_into().unwrap(), &order).await);
        }
        answers
    }

    /// Until then a floor refuses everything, whatever the watermarks say.
    async fn until_floors_pass(&self) {
        let mut answers = self.inspect().await;
        answers.push(self.member.follow(self.inspection()).await.unwrap());

        let reports = answers.into_iter().flat_map(|answer| answer.keys);
        let floors = reports.filter_map(|report| report.unwrap().record.floor);
        let highest = floors.map(|floor| floor.marks.target).max().unwrap();
        until("the floors pass", async || self.cluster.epoch() > highest).await;
    }

    /// Returns the second message of each pair. The first is signed.
    async fn try_offences(&self, epoch: Epoch) -> Vec<Attempt> {
        let mut rivals = Vec::new();
        for offence in Offence::ALL {
            let [_, rival] = self
                .member
                .try_offence(offence, &self.cluster.chain, self.key, epoch)
                .await
                .unwrap();
            rivals.push(rival);
        }
        rivals
    }

    /// Expects every honest holder to refuse, so that its own share makes no difference.
    async fn refusals_of(&self, attempt: &mut Attempt) -> Vec<Declined> {
        let honest = self.member.cluster.other_members();
        attempt.refusals.clear();
        self.member.ask(attempt, &honest).await.unwrap();
        assert_eq!(attempt.refusals.len(), honest.len(), "{attempt:?}");
        attempt.refusals.values().copied().collect()
    }

    /// Has just enough holders sign, without the last one and without the log.
    async fn sign_secretly(&self, mut attempt: Attempt) {
        let mut holders = self.member.cluster.other_members();
        holders.pop();
        self.member.sign(&mut attempt).await.unwrap();
        self.member.ask(&mut attempt, &holders).await.unwrap();
        assert!(attempt.signature().is_some(), "{attempt:?}");
    }

    async fn gets_nothing_that_outlasts_it(&self) {
        let Self { cluster, key, .. } = self;
        let registration = |timestamp: u64| {
            let message = json!({
                "fee_recipient": format!("0x{}", "66".repeat(20)),
                "gas_limit": "30000000",
                "timestamp": timestamp.to_string(),
                "pubkey": key,
            });
            let body = json!({"type": "VALIDATOR_REGISTRATION", "validator_registration": message});
            self.attempt(body.to_string().as_bytes())
        };
        let deposit = json!({"type": "DEPOSIT", "deposit": {
            "pubkey": key,
            "withdrawal_credentials": Root([1; 32]),
            "amount": "32000000000",
            "genesis_fork_version": "0x000000f1",
        }});
        let future = cluster.epoch() + FAR_EPOCHS;
        let future_vote = self.attempt(&cluster.vote(*key, future, 1).body);
        let future_block = self.attempt(&cluster.chain.block(cluster.chain.first_slot(future), 1));

        // The holders do answer it.
        self.sign_secretly(registration(now_secs())).await;

        for (mut attempt, limit) in [
            (
                self.attempt(&cluster.chain.exit(cluster.epoch())),
                Forbidden::Exit,
            ),
            (
                self.attempt(deposit.to_string().as_bytes()),
                Forbidden::Other,
            ),
            (
                registration(now_secs() + 86_400),
                Forbidden::FutureRegistration,
            ),
        ] {
            for refusal in self.refusals_of(&mut attempt).await {
                assert_eq!(refusal, Declined::Forbidden(limit));
            }
            self.is_refused_as_a_bare_root(attempt).await;
        }

        for mut attempt in [future_vote, future_block] {
            for refusal in self.refusals_of(&mut attempt).await {
                assert!(matches!(refusal, Declined::Slashable(_)), "{refusal}");
            }
            self.is_refused_as_a_bare_root(attempt).await;
        }
    }

    /// A holder cannot tell which message of a domain is behind a root.
    async fn is_refused_as_a_bare_root(&self, mut attempt: Attempt) {
        attempt.message.object = [7; 32].into();
        for refusal in self.refusals_of(&mut attempt).await {
            assert_eq!(refusal, Declined::Forbidden(Forbidden::Other));
        }
    }

    async fn too_many_questions_get_no_answer(&self) {
        let attempt = self.attempt(&self.cluster.chain.randao(0));
        let questions = Questions {
            priority: SignPriority::default(),
            messages: vec![(self.key, attempt.message); QUESTIONS_MAX + 1],
        };

        let member = &self.member.cluster;
        let (node, holder) = &member.other_members()[0];
        let answer = member.ask_holder((*node, holder), codec::encode(&questions));
        let error = answer.await.unwrap_err();
        assert_says(&one_line(&error), &["a holder takes at most"]);
    }

    /// It answers every question with its true partial signature of an earlier message.
    async fn wrong_answers_reach_no_client(&self) {
        let Self {
            cluster, member, ..
        } = self;
        let mut earlier = self.attempt(&cluster.chain.randao(0));
        member.sign(&mut earlier).await.unwrap();
        let (_, replayed) = earlier.partials[0];
        member.cluster.answer_for_holder(Arc::new(move |_, body| {
            let questions: Questions = codec::decode(&body).unwrap();
            let partials: Partials = vec![Ok(replayed); questions.messages.len()];
            Box::pin(async move { Ok(codec::encode(&partials)) })
        }));

        let client = cluster.validator(2);
        let config = consigner_node::config::load(
            &cluster.site.path("cluster/node2/consigner.yaml"),
            [],
            &[],
        );
        let metrics = client.only(&format!(
            "http://{}",
            config.unwrap().config.metrics.unwrap().listen
        ));
        let duty = Duty {
            public_key: self.key,
            body: cluster
                .chain
                .randao(cluster.chain.first_slot(cluster.epoch())),
        };

        // A wrong answer is noticed only if it is among the first three.
        let mut named = Vec::new();
        until("node 2 names a holder", async || {
            cluster.assert_valid(&duty, &patiently(&client, &duty).await);
            let scraped = metrics.get_json("/metrics", START).await.unwrap();
            named = String::from_utf8_lossy(&scraped.response.body)
                .lines()
                .filter_map(|line| {
                    line.strip_prefix("consigner_holder_wrong_answers_total")?
                        .rsplit_once(' ')
                })
                .filter(|(_, count)| *count != "0")
                .map(|(labels, _)| labels.to_owned())
                .collect();
            !named.is_empty()
        })
        .await;
        assert_eq!(named, [r#"{holder="node1"}"#]);
    }

    async fn evident_lies_stop_no_key(&self, liar: &Liar) {
        let Self { cluster, .. } = self;
        let before = self.inspect().await;

        for (lie, code, reason) in [
            (
                Lie::SignedUntil(self.far_future()),
                3,
                "node1-api claims a signature in the future",
            ),
            (Lie::HasId(before[0].holder.id), 1, "holder node1-api"),
            (
                Lie::Redirect(format!("https://{}", cluster.site.host(2))),
                1,
                "307",
            ),
        ] {
            liar.tell(lie);
            assert_says(
                &self
                    .cluster
                    .site
                    .ends(code, &format!("{IMPORT} --fresh-shares")),
                &[reason],
            );
        }

        // Not even a client that follows redirects lets another holder answer in its place.
        let following = self.admin_at(2).following_redirects(true);
        let following = following.clone().into();
        let import = keys::import(
            &following,
            &[&cluster.secrets[0]],
            None,
            ImportTerms::default(),
        )
        .await;
        assert_says(
            &import.unwrap_err().to_string(),
            &["holder node1-api", "307"],
        );

        self.assert_holders_unchanged(&before).await;
    }

    fn far_future(&self) -> Floor {
        let target = self.cluster.epoch() + FAR_EPOCHS;
        Floor {
            slot: self.cluster.chain.first_slot(target),
            source: target - 1,
            target,
        }
    }

    async fn assert_holders_unchanged(&self, before: &[OrderAnswer]) {
        for (before, after) in before.iter().zip(self.inspect().await) {
            assert_eq!(before.keys, after.keys);
        }
    }

    /// Only two honest holders know of the vote with this target.
    async fn an_import_hands_on_what_it_hides(&self, liar: &Liar, target: Epoch) {
        let knowing = async || {
            let knows = |answer: &&OrderAnswer| {
                let history = answer.keys[0]
                    .as_ref()
                    .unwrap()
                    .watermarks
                    .as_import(self.key);
                history.attestation.unwrap().max_target_epoch == target
            };
            self.inspect().await.iter().filter(knows).count()
        };
        assert_eq!(knowing().await, 2);

        liar.tell(Lie::NothingSigned);
        self.cluster
            .site
            .ends(0, &format!("{IMPORT} --fresh-shares"));
        assert_eq!(knowing().await, 3);
    }

    /// It also only pretends to delete the keys from the log.
    async fn a_deletion_exports_what_it_hides(&self, liar: &Liar) {
        let Self { cluster, .. } = self;
        self.until_floors_pass().await;
        // The export also has the log's floor, which is set a moment after the holders'.
        let leaving = KeySelection::These(cluster.keys()[1..].to_vec());
        let logged = records::watermarks(&self.admin_at(2), &leaving)
            .await
            .unwrap()
            .data;
        let targets = logged.iter().map(|watermarks| {
            watermarks
                .marks
                .target_epoch
                .as_ref()
                .unwrap()
                .parse()
                .unwrap()
        });
        let highest: Epoch = targets.max().unwrap();
        until("the log's floor passes", async || cluster.epoch() > highest).await;

        let lies = [Lie::NothingSigned, Lie::SignedUntil(self.far_future())];
        for (key, lie) in cluster.keys().into_iter().skip(1).zip(lies) {
            let target = cluster.epoch();
            let vote = |target| {
                Attempt::new(&cluster.chain, key, &cluster.vote(key, target, 1).body).unwrap()
            };
            self.sign_secretly(vote(target)).await;

            liar.tell(lie);
            self.cluster.site.ends(
                0,
                &format!(
                    "keys delete --dir cluster --pubkey {key} --slashing-protection-out {key}.json"
                ),
            );
            let exported = Interchange::parse(cluster.site.read(&format!("{key}.json")))
                .unwrap()
                .reduce();
            assert_eq!(exported[0].attestation.unwrap().max_target_epoch, target);
            assert_eq!(
                self.refusals_of(&mut vote(target + 1)).await,
                [Declined::NoShare; 3]
            );
        }
    }

    fn has_seen_no_whole_key(&self, liar: &Liar) {
        let seen = liar.seen();
        let traffic = seen.bodies.concat();
        assert_eq!(seen.secrets.len(), self.cluster.secrets.len());
        assert!(!traffic.contains(r#""encrypted""#), "{traffic}");

        for secret in &self.cluster.secrets {
            assert!(!seen.secrets.contains(&secret.public_key()));
            assert!(traffic.contains(&secret.public_key().to_string()));
            assert!(!traffic.contains(secret.expose_hex().trim_start_matches("0x")));
        }
    }

    /// Commits [`INTRUDERS_POLICY`], and returns a token with all rights.
    async fn rewrite_policy(&self) -> String {
        let log = &self.member.cluster;
        let version = || log.read(|state| state.cluster().policy_version);
        let policy = Box::new(Policy::parse(INTRUDERS_POLICY).unwrap());
        let set_policy = || log.commit(proposal::set_policy(policy.clone(), version()), START);
        retry(START, |_| true, set_policy).await.unwrap();

        let id = [6; 8];
        let token = format!("cst_{}_{}", hex::encode(id), "66".repeat(32));
        let record = TokenRecord {
            id,
            name: "intruder".into(),
            // Both kinds of token are stored as their SHA-256.
            hash: consigner_raft::join_token_hash(&token),
            roles: ["all".into()].into(),
            created_ms: now_ms(),
            expires_ms: None,
        };
        until("the token is committed", async || {
            let _seen_in_the_state = log
                .commit(proposal::add_token(record.clone(), version()), START)
                .await;
            log.read(|state| state.token(&id).is_some())
        })
        .await;
        token
    }

    /// Replays the orders that it was given, also with the certificates of two other callers.
    async fn gives_no_orders(&self, token: &str, seen: &[Order]) {
        let site = &self.cluster.site;
        let orders: Vec<_> = seen
            .iter()
            .filter(|order| !matches!(order, Order::Inspect { .. }) && !order.keys().is_empty())
            .collect();
        let headers = [
            (AUTHORIZATION, format!("Bearer {token}").parse().unwrap()),
            (CONTENT_TYPE, "application/json".parse().unwrap()),
        ];
        let send = async |client: &ClusterClient, order: &Order| {
            client
                .call(
                    Method::POST,
                    path::HOLDER,
                    &headers,
                    json!(order).to_string().into(),
                    START,
                )
                .await
        };
        let before = self.inspect().await;

        for place in HONEST {
            let balancer = site.client("haproxy/consigner", &site.host(place));
            until("the token counts", async || {
                let keys = balancer
                    .call(
                        Method::GET,
                        "/api/v1/eth2/publicKeys",
                        &headers,
                        Bytes::new(),
                        START,
                    )
                    .await;
                keys.is_ok_and(|answer| answer.ok().is_ok())
            })
            .await;
            // A node answers 503 while it is out of contact, as it can be on a busy machine.
            let admin = self.admin_at(place);
            let list = || admin.get::<serde_json::Value>(path::KEYS);
            let refusal = consigner_client::retry(START, CallError::is_transient, list).await;
            assert!(refusal.unwrap_err().is_forbidden());

            for client in [balancer, self.cluster.validator(place)] {
                for order in &orders {
                    let answer = send(&client, order).await.unwrap();
                    assert_says(&answer.message(), &["a holder takes orders only with"]);
                }
            }

            for name in ["node1-peer", "node1-api"] {
                let tls = ClientTls {
                    cert: site.path(&format!("cluster/node1/tls/{name}.pem")),
                    key: site.path(&format!("cluster/node1/tls/{name}.key")),
                    ca: site.path("cluster/admin/ca.pem"),
                };
                let own =
                    ClusterClient::new(vec![format!("https://{}", site.host(place))], &tls, 1)
                        .unwrap();
                let refused = send(&own, orders[0]).await;
                assert!(
                    matches!(refused, Err(CallError::Unreachable(_))),
                    "{refused:?}"
                );
            }

            // The administrator still reaches the holder, but even from there an old stop is void.
            let late = self.order(place, orders[0]).await;
            assert_eq!(late.keys, vec![Err(OrderRefusal::Superseded); 3]);
        }
        self.assert_holders_unchanged(&before).await;
    }
}
