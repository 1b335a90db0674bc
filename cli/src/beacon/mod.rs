//! Which beacon nodes a command asks before it starts a key or sets a floor. Only commands call a
//! beacon node; nodes never do.
//!
//! The *standing* ones come from the profile and from `CONSIGNER_BEACON_URL`. They can only stop a
//! command, so one answer is enough. The *explicit* ones of `--beacon-url` take their place. Those
//! also give a floor its source, so all of them must answer.

mod chain;
pub(crate) mod exits;
mod live;
mod node;
pub(crate) mod url;

pub(crate) use live::FormerSigner;

use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::output;
use chain::Chain;
use clap::Args;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_client::ClusterClient;
use consigner_rules::{Epoch, HistoryImport, Network, PublicKey};
use futures::future::join_all;
use live::LiveKeys;
use node::BeaconNode;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use tokio::sync::OnceCell;

/// Why one live key stops a whole command.
pub(crate) const ANOTHER_SIGNER_RUNS: &str = "another signer still runs. It may have the other keys too, because beacon nodes \
     do not see every live validator";

pub(crate) const HOW_TO_NAME: &str =
    "name yours once with `consigner init update --beacon-url`, or in CONSIGNER_BEACON_URL";

const UNCHECKED: &str = "could not check whether these keys sign elsewhere. If you are sure that they \
     do not, pass --skip-beacon-check";

/// The flags that give the justified epoch by hand.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct JustifiedArgs {
    /// Highest epoch that any of your beacon nodes has justified; lets validators attest above a
    /// floor while the chain is stalled
    #[arg(long, value_name = "EPOCH")]
    pub(crate) justified_epoch: Option<u64>,
    /// Accept a justified epoch below the source of an attestation that the cluster has signed; only for a
    /// chain that has left the fork on which that source was justified
    #[arg(long)]
    pub(crate) allow_lower_source: bool,
}

/// The flags that ask the chain.
#[derive(Debug, Default, Args)]
pub(crate) struct BeaconArgs {
    /// Your beacon nodes (comma-separated), instead of those that `init` or CONSIGNER_BEACON_URL
    /// names. Like those, they stop the command if a key signs elsewhere. These also give the
    /// justified epoch, and must all answer
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    beacon_url: Vec<String>,
    /// Go on with keys that were live in an epoch that their history lacks; confirms that their
    /// other signer is stopped
    #[arg(long)]
    allow_live_keys: bool,
    /// Do not ask beacon nodes whether the keys sign elsewhere; for when none of them answers
    #[arg(long)]
    skip_beacon_check: bool,
}

impl BeaconArgs {
    /// Checks the explicit beacon nodes. The standing ones are not called until a key needs them.
    pub(crate) async fn connect(
        &self,
        access: &AccessArgs,
        client: &ClusterClient,
    ) -> CommandResult<Beacons> {
        self.connect_on(None, access, client).await
    }

    /// With a `network`, the cluster need not run.
    pub(crate) async fn connect_on(
        &self,
        network: Option<&Network>,
        access: &AccessArgs,
        client: &ClusterClient,
    ) -> CommandResult<Beacons> {
        let mut beacons = Beacons {
            cluster: client.clone(),
            chain: OnceCell::new_with(network.and_then(Chain::on)),
            explicit: Vec::new(),
            standing: RefCell::new(access.beacon_urls()?),
            allow_live_keys: self.allow_live_keys,
            skips_check: self.skip_beacon_check,
            has_said_unchecked: Cell::new(false),
        };
        for url in &self.beacon_url {
            beacons
                .add_explicit(url)
                .await
                .context("nothing was changed")?;
        }
        Ok(beacons)
    }
}

/// The beacon nodes of one command, which may be none.
pub(crate) struct Beacons {
    cluster: ClusterClient,
    chain: OnceCell<Chain>,
    explicit: Vec<BeaconNode>,
    /// One that fails beside one that answers is dropped, so that it does not delay every batch.
    standing: RefCell<Vec<String>>,
    pub(crate) allow_live_keys: bool,
    skips_check: bool,
    has_said_unchecked: Cell<bool>,
}

impl Beacons {
    async fn chain(&self) -> Result<&Chain> {
        self.chain
            .get_or_try_init(|| Chain::of(&self.cluster))
            .await
    }

    async fn add_explicit(&mut self, url: &str) -> Result<()> {
        let node = BeaconNode::new(url)?;
        self.chain().await?.check(&node).await?;
        self.explicit.push(node);
        Ok(())
    }

    pub(crate) const fn are_explicit(&self) -> bool {
        !self.explicit.is_empty()
    }

    /// The source for a floor that is set now, if explicit beacon nodes give one.
    pub(crate) async fn justified(&self) -> Result<Option<Epoch>> {
        if !self.are_explicit() {
            return Ok(None);
        }
        Ok(Some(self.chain().await?.justified(&self.explicit).await?))
    }

    /// The justified epoch, if explicit beacon nodes show that the chain has stalled.
    pub(crate) async fn stalled_at(&self) -> Result<Option<Epoch>> {
        if !self.are_explicit() {
            return Ok(None);
        }
        self.chain().await?.stalled_at(&self.explicit).await
    }

    const fn is_check_waived(&self) -> bool {
        self.allow_live_keys || self.skips_check
    }

    /// Whether [`Self::live_keys`] asks anybody.
    pub(crate) fn can_check(&self) -> bool {
        !self.is_check_waived() && (self.are_explicit() || !self.standing.borrow().is_empty())
    }

    /// Says once that nobody is asked.
    pub(crate) fn note_unchecked(&self) {
        if self.has_said_unchecked.replace(true) {
            return;
        }

        let note = "note: did not check whether these keys sign elsewhere";
        if self.is_check_waived() {
            output::stderr_line(note);
        } else {
            output::stderr_line(&format!("{note}. That takes a beacon node: {HOW_TO_NAME}"));
        }
    }

    /// Those of the keys that were live lately. Read histories only after this call, so that they
    /// cover all that it has seen.
    pub(crate) async fn live_keys(&self, keys: &[PublicKey]) -> Result<LiveKeys> {
        let mut live = LiveKeys::default();
        if keys.is_empty() {
            return Ok(live);
        }
        if !self.can_check() {
            self.note_unchecked();
            return Ok(live);
        }

        let chain = self.chain().await.context(UNCHECKED)?;
        for node in &self.explicit {
            live.ask(chain, node, keys).await?;
        }
        // Before genesis nobody is live, and beacon nodes need not answer.
        if !self.are_explicit() && chain.clock.has_begun(chain.now_ms()) {
            self.ask_standing(chain, keys, &mut live).await?;
        }
        Ok(live)
    }

    async fn ask_standing(
        &self,
        chain: &Chain,
        keys: &[PublicKey],
        live: &mut LiveKeys,
    ) -> Result<()> {
        let mut ask = async |url: &str| {
            let node = BeaconNode::new(url)?;
            chain.check(&node).await?;
            live.ask(chain, &node, keys).await
        };

        let urls = self.standing.borrow().clone();
        let mut answered = Vec::new();
        for url in urls {
            match ask(&url).await {
                Ok(()) => answered.push(url),
                Err(error) => output::stderr_line(&format!("warning: {error}")),
            }
        }

        if answered.is_empty() {
            if !live.is_empty() {
                output::stderr_line(
                    "warning: an incomplete answer shows that some of these keys are live",
                );
            }
            bail!("no beacon node gave an answer, so the command {UNCHECKED}");
        }
        self.standing.replace(answered);
        Ok(())
    }

    /// Like [`Self::signing_elsewhere`], for the keys and records of a cluster that is stopped.
    pub(crate) async fn live_beyond(
        &self,
        histories: Vec<HistoryImport>,
    ) -> Result<BTreeMap<PublicKey, String>> {
        let keys = Vec::from_iter(histories.iter().map(|it| it.public_key));
        let mut live = self.live_keys(&keys).await?;
        if !live.is_empty() {
            live.explain_by_former_signer(
                self.chain().await?,
                FormerSigner {
                    histories,
                    still_runs: false,
                },
            );
        }
        Ok(live.into_refusals())
    }

    /// Those of the `live` keys that neither their former signer's records nor the cluster's explain,
    /// each with the reason to refuse it.
    pub(crate) async fn signing_elsewhere(
        &self,
        mut live: LiveKeys,
        former: FormerSigner,
    ) -> Result<BTreeMap<PublicKey, String>> {
        if live.is_empty() {
            return Ok(BTreeMap::new());
        }

        let chain = self.chain().await?;
        live.explain_by_former_signer(chain, former);
        live.explain_by_cluster(chain, &self.cluster).await?;
        Ok(live.into_refusals())
    }
}

/// Asks each beacon node as a command would, but about the chain's first validator. Fails as a whole
/// only if the cluster does not tell its chain.
pub(crate) async fn try_each(client: &ClusterClient, urls: &[String]) -> Result<Vec<Result<()>>> {
    let chain = Chain::of(client).await?;
    let trials = urls.iter().map(async |url| {
        let node = BeaconNode::new(url)?;
        chain.check(&node).await?;
        chain.find_live(&node, &[0], &mut Vec::new()).await
    });
    Ok(join_all(trials).await)
}
