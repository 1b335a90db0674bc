//! A member of a cluster with threshold keys that keeps none of the rules, for the tour and tests.
//!
//! It takes the place of a stopped node, and has only that host's configuration, certificates and
//! files. It takes part in Raft, but asks the holders without a verdict.

mod attempt;
mod keyholder;

pub use attempt::{Attempt, Offence};

use crate::faults::TIMEOUT;
use crate::signing::Chain;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_client::{ClusterClient, retry};
use consigner_keys::SignPriority;
use consigner_keys::keyholder::shares::{
    Declined, Order, OrderAnswer, Partial, Partials, Questions,
};
use consigner_net::tls::ALPN_PEER;
use consigner_net::{
    HttpListener, ListenerLimits, ListenerOptions, ReloadableClientTls, ReloadableTls,
};
use consigner_node::config::{self, Config};
use consigner_node::serve::network;
use consigner_raft::{Cluster, ClusterOptions, Committer, DiskOptions, Leadership, OutboxOptions};
use consigner_rules::threshold::threshold;
use consigner_rules::{Epoch, PublicKey, codec};
use consigner_status::{Description, Member};
use consigner_wire::{TransferLeader, path};
use keyholder::CopiedKeyholder;
use serde::de::IgnoredAny;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The file of a keyholder that is its node's child, in the data directory.
const HOLDER_FILE: &str = "keyholder-watermarks";

pub struct DishonestMember {
    pub config: Config,
    /// Proposes any command.
    pub cluster: Committer,
    program: PathBuf,
    /// Only its copies sign, so it remembers no message.
    keyholder: CopiedKeyholder,
    stop_listener: CancellationToken,
    listener: JoinHandle<usize>,
}

impl DishonestMember {
    /// Runs in place of the stopped node of this configuration, which must be on loopback.
    /// `program` is `consigner`.
    pub async fn start(program: &Path, config_file: &Path) -> Result<Self> {
        let config = config::load(config_file, [], &[])?.config;
        let peer = &config.peer.listener;
        if !peer.listen.ip().is_loopback() {
            bail!(
                "a dishonest member is only for trials on one machine: set peer.listen to a loopback address"
            );
        }

        let socket = HttpListener::bind(ListenerOptions {
            name: "peer".to_owned(),
            addr: peer.listen,
            tls: Some(ReloadableTls::load(peer.tls.clone(), ALPN_PEER)?),
            limits: ListenerLimits::peer(),
        })
        .await?;
        let (cluster, service) = Cluster::open(cluster_options(&config)?).await?;

        let file = config.node.data_dir.join(HOLDER_FILE);
        let keyholder =
            match CopiedKeyholder::start(program, &config, cluster.incarnation(), &file).await {
                Ok(keyholder) => keyholder,
                Err(error) => {
                    cluster.shutdown(TIMEOUT).await;
                    return Err(error);
                }
            };

        let stop_listener = CancellationToken::new();
        Ok(Self {
            listener: tokio::spawn(socket.serve(service, stop_listener.clone())),
            stop_listener,
            program: program.to_owned(),
            config,
            cluster,
            keyholder,
        })
    }

    /// Has an unsuspecting administrator make it the leader, which saves waiting for an election.
    pub async fn lead(&self, admin: &ClusterClient) -> Result<()> {
        let transfer = TransferLeader {
            to: Some(self.config.node.id),
        };
        let ask = async || {
            let mut last_error = Error::new("no node leads");
            for (_, member) in self.cluster.other_members() {
                let result = admin
                    .only(&member.api_url)
                    .post::<IgnoredAny>(path::TRANSFER_LEADER, &transfer)
                    .await;
                if self.cluster.leadership() == Leadership::This {
                    return Ok(());
                }
                last_error = result.err().map_or(last_error, Error::from);
            }
            Err(last_error)
        };
        retry(TIMEOUT, |_| true, ask)
            .await
            .context("the dishonest member did not become the leader")
    }

    /// Asks just enough holders for the first message, so that as many as possible are left for its
    /// rival. Fails unless the first is signed, and its own share has signed both.
    pub async fn try_offence(
        &self,
        offence: Offence,
        chain: &Chain,
        key: PublicKey,
        epoch: Epoch,
    ) -> Result<[Attempt; 2]> {
        let [first, rival] = offence
            .requests(chain, epoch)
            .map(|body| Attempt::new(chain, key, &body));
        let mut first = first?;
        let mut rival = rival?;
        self.sign(&mut first).await?;
        self.sign(&mut rival).await?;

        let honest = self.cluster.other_members();
        self.ask(&mut first, &honest[..threshold(honest.len() + 1) - 1])
            .await?;
        if first.signature().is_none() {
            bail!("the holders refused a safe message: {:?}", first.refusals);
        }

        self.ask(&mut rival, &honest).await?;
        Ok([first, rival])
    }

    /// Adds its own partial signature, whatever it has signed since it started.
    pub async fn sign(&self, attempt: &mut Attempt) -> Result<()> {
        let copy = CopiedKeyholder::start(
            &self.program,
            &self.config,
            self.cluster.incarnation(),
            self.keyholder.file.path(),
        )
        .await?;
        let partials = copy.loader.sign_with_shares(question(attempt)).await?;
        let partial = only_answer(partials)?.context("its own share does not sign")?;
        attempt.partials.push((self.config.node.id, partial));
        Ok(())
    }

    /// Adds the answers of these honest holders. An outage never passes for a refusal.
    pub async fn ask(&self, attempt: &mut Attempt, holders: &[(u64, Member)]) -> Result<()> {
        let body = codec::encode(&question(attempt));
        for (node, member) in holders {
            let ask = async || {
                let answer = self.cluster.ask_holder((*node, member), body.clone()).await;
                only_answer(codec::decode(&answer?)?)
            };
            match retry(TIMEOUT, |_| true, ask)
                .await
                .with_context(|| format!("holder {}", member.name))?
            {
                Ok(partial) => attempt.partials.push((*node, partial)),
                Err(reason) => drop(attempt.refusals.insert(*node, reason)),
            }
        }
        Ok(())
    }

    /// Carries out an order on its copy of the holder's file, and returns the true answer.
    pub async fn follow(&self, order: Order) -> Result<OrderAnswer> {
        Ok(self.keyholder.loader.order_holder(order).await?)
    }

    /// Frees the port and the data directory for the real node.
    pub async fn stop(self) {
        self.cluster.shutdown(TIMEOUT).await;
        self.stop_listener.cancel();
        let _connections_cut = self.listener.await;
    }
}

fn question(attempt: &Attempt) -> Questions {
    Questions {
        priority: SignPriority::default(),
        messages: vec![(attempt.key, attempt.message)],
    }
}

fn only_answer(mut partials: Partials) -> Result<std::result::Result<Partial, Declined>> {
    match partials.pop().context("the answer is empty")? {
        Err(Declined::Sealed) => Err(Declined::Sealed.into()),
        answer @ (Ok(_) | Err(_)) => Ok(answer),
    }
}

/// A node without a keyring, an audit log or an API, which reports that all is well.
fn cluster_options(config: &Config) -> Result<ClusterOptions> {
    let (chain, _) = network::load(&config.network)?;
    Ok(ClusterOptions {
        node_id: config.node.id,
        cluster_id: config.cluster_id,
        network: Some(network::spec(&config.network, &chain)),
        version: env!("CARGO_PKG_VERSION"),
        member: config.member(),
        data_dir: config.node.data_dir.clone(),
        peer_tls: ReloadableClientTls::load(config.peer.outgoing.clone(), ALPN_PEER)?.config(),
        peer_tls_settings: None,
        timing: config.raft.clone(),
        snapshot_every: config.snapshot_every,
        // It runs only briefly, on whatever disk the honest nodes accept.
        disk: DiskOptions {
            warn_percent: 100,
            stop_percent: 100,
            ..DiskOptions::default()
        },
        outbox: OutboxOptions::default(),
        on_keys: Arc::new(|_| ()),
        on_settle: Arc::new(|| Box::pin(async {})),
        on_keyholder_call: None,
        on_policy: Arc::new(|_| ()),
        describe: Arc::new(Description::default),
        join_token: Arc::new(|| None),
        rules_max: consigner_rules::supported_rules(),
        accept_digest: None,
        time: network::time_settings(config, &chain),
        on_fatal: Arc::new(|reason| {
            crate::output::say(&format!("the dishonest member has failed: {reason}"))
        }),
    })
}
