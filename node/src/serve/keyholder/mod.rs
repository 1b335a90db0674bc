//! Keeps a node connected to its keyholder, spawns the keyholder if it runs as a child process, and
//! reports refusals by either side.

mod hand_over;
mod leadership;

pub(super) use hand_over::request_handler;

use crate::config::keyholder::{KeyholderAddress, KeyholderConfig};
use consigner_api::audit::{Actor, AuditRateLimit, Auditor, Event, Operation, Outcome};
use consigner_base::backoff::Backoff;
use consigner_base::durable;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::task::poll_only_when_woken;
use consigner_keyholder::attestation::Expected;
use consigner_keyholder::connection::{self, ConnectError};
use consigner_keyholder::socket;
use consigner_keyholder::tls::TlsKey;
use consigner_keys::Keyholder;
use consigner_net::LogThrottle;
use consigner_raft::Maintenance;
use consigner_rules::PublicKey;
use consigner_signer::NodeKeys;
use metrics::counter;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

pub(super) const REFUSALS: &str = "consigner_keyholder_refusals_total";
pub(super) const CONNECTIONS: &str = "consigner_keyholder_connections_total";

/// Files in the data directory: the key that identifies this node to its keyholder, and the
/// watermarks of a child keyholder.
const NODE_KEY_FILE: &str = "keyholder-node.key";
const WATERMARKS_FILE: &str = "keyholder-watermarks";

const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// A connection that lasts this long was healthy, so the backoff is reset.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);

/// How long to wait for a child's stderr after it has closed its connection.
const STDERR_TIMEOUT: Duration = Duration::from_millis(200);

/// A keyholder's configuration, as loaded by the preflight check.
pub(super) struct ConfiguredKeyholder {
    pub(super) keyholder: Arc<Keyholder>,
    address: KeyholderAddress,
    expected: Option<Expected>,
}

impl ConfiguredKeyholder {
    pub(super) fn load(config: &KeyholderConfig) -> Result<Self> {
        let expected = config
            .enclave
            .as_ref()
            .map(|enclave| enclave.expected())
            .transpose()?;
        Ok(Self {
            keyholder: Keyholder::new(),
            address: config.address.clone(),
            expected,
        })
    }
}

/// The task that maintains the connection to the keyholder.
pub(super) struct KeyholderLink {
    configured: ConfiguredKeyholder,
    keys: NodeKeys,
    node_key: TlsKey,
    watermarks: PathBuf,
    reporter: Arc<RefusalReporter>,
}

impl KeyholderLink {
    /// Call this only after the node has locked its data directory, because it may create a key
    /// file there.
    pub(super) fn new(
        configured: ConfiguredKeyholder,
        keys: NodeKeys,
        data_dir: &Path,
        audit: Auditor,
    ) -> Result<Self> {
        let file = data_dir.join(NODE_KEY_FILE);
        let node_key = load_or_create_node_key(&file).with_context(|| {
            format!(
                "cannot use {}, which holds the key that identifies this node to its keyholder \
                 (remove the file and restart the keyholder)",
                file.display()
            )
        })?;

        let reporter = Arc::new(RefusalReporter {
            audit,
            log: LogThrottle::new("refusals by the keyholder, or of the keyholder by this node"),
        });
        let callback_reporter = Arc::clone(&reporter);
        configured
            .keyholder
            .set_refusal_callback(Box::new(move |refusal, times| {
                refusal.label().into_iter().for_each(|label| {
                    callback_reporter.report(label, &refusal.to_string(), refusal.key(), times)
                });
            }));

        Ok(Self {
            configured,
            keys,
            node_key,
            watermarks: data_dir.join(WATERMARKS_FILE),
            reporter,
        })
    }

    /// Runs for ever.
    pub(super) async fn run(self, cluster: Maintenance) {
        let watchers = futures::future::join(
            hand_over::request_missing_keys(
                &cluster,
                &self.keys,
                &self.configured.keyholder,
                &self.reporter.audit,
            ),
            leadership::transfer_leadership_without_keys(&cluster, &self.keys),
        );

        // Each signature wakes this task.
        tokio::join!(self.keep_connected(), poll_only_when_woken(watchers));
    }

    async fn keep_connected(&self) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut last_reason = None;
        loop {
            let started = Instant::now();
            let mut child = None;
            let result = self.connect_and_serve(&mut child).await;

            let cause = match &result {
                Ok(disconnect_reason) => disconnect_reason.clone(),
                Err(error) => error.to_string(),
            };
            let mut reason = format!("{}: {cause}", self.configured.address);
            if let Some(output) = kill_and_read_stderr(child).await {
                reason = format!("{reason}; its error output was: {output}");
            }

            // A repeat of the previous failure is counted, but neither logged nor audited.
            let is_new = result.is_ok() || last_reason.as_ref() != Some(&reason);
            match result.err().and_then(|error| error.label()) {
                Some(label) if is_new => self.reporter.report(label, &reason, None, 1),
                Some(label) => counter!(REFUSALS, "reason" => label).increment(1),
                None if is_new => tracing::error!(
                    why = reason,
                    "no keyholder: this node cannot sign until the keyholder is available again"
                ),
                None => {}
            }

            self.configured.keyholder.disconnect(reason.clone());
            last_reason = Some(reason);
            if started.elapsed() >= HEALTHY_AFTER {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    /// Connects to the keyholder and uses it until the connection ends. Returns the reason why it
    /// ended.
    async fn connect_and_serve(
        &self,
        child: &mut Option<Child>,
    ) -> std::result::Result<String, ConnectError> {
        let stream = match &self.configured.address {
            KeyholderAddress::Child => self.spawn_child(child),
            KeyholderAddress::Unix(path) => UnixStream::connect(path).await,
            KeyholderAddress::Vsock(cid, port) => socket::connect_vsock(*cid, *port).await,
        };

        let unreachable_error = |error| {
            ConnectError::Failed(Error::new(format!(
                "it cannot be reached ({error}); is it running?"
            )))
        };
        let expected = self.configured.expected.as_ref();
        let (stream, identity) = connection::secure_and_attest(
            stream.map_err(unreachable_error)?,
            &self.node_key,
            expected,
        )
        .await?;

        counter!(CONNECTIONS).increment(1);
        let address = self.configured.address.to_string();
        let pid = child.as_ref().and_then(Child::id);
        tracing::info!(
            address,
            pid,
            attested = expected.is_some(),
            "keyholder connected"
        );

        Ok(self.keys.use_keyholder(stream, identity).await)
    }

    /// Spawns the keyholder from the running executable, even if the file on disk has since been
    /// replaced. The child exits when its connection closes.
    fn spawn_child(&self, child: &mut Option<Child>) -> std::io::Result<UnixStream> {
        let (node_end, child_end) = std::os::unix::net::UnixStream::pair()?;

        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("consigner")
            .args(["keyholder", "run", "--watermarks"])
            .arg(&self.watermarks)
            .env_clear();
        command
            .stdin(OwnedFd::from(child_end))
            .stdout(Stdio::null())
            .stderr(Stdio::piped());

        *child = Some(command.kill_on_drop(true).spawn()?);
        node_end.set_nonblocking(true)?;
        UnixStream::from_std(node_end)
    }
}

/// Kills a child and returns its stderr, which may say why it could not start.
async fn kill_and_read_stderr(child: Option<Child>) -> Option<String> {
    let mut child = child?;

    let mut output = String::new();
    let mut stderr = child.stderr.take()?.take(4096);
    let _silent = tokio::time::timeout(STDERR_TIMEOUT, stderr.read_to_string(&mut output)).await;
    let _ended_already = child.kill().await;

    let single_line = output.split_whitespace().collect::<Vec<_>>().join(" ");
    (!single_line.is_empty()).then_some(single_line)
}

/// Loads or creates the key that identifies this node to its keyholder. The key is kept in a file,
/// so that the node can restart without restarting the keyholder.
fn load_or_create_node_key(file: &Path) -> Result<TlsKey> {
    if !file.try_exists()? {
        durable::replace(file, &TlsKey::generate_pkcs8()?, durable::SECRET)?;
    }
    TlsKey::from_pkcs8(&consigner_base::file::read(file, 1024)?)
}

struct RefusalReporter {
    audit: Auditor,
    log: LogThrottle,
}

impl RefusalReporter {
    fn report(&self, label: &'static str, why: &str, key: Option<&PublicKey>, times: u64) {
        counter!(REFUSALS, "reason" => label).increment(times);
        if self.log.may_write() {
            tracing::error!(
                reason = label,
                why,
                times,
                "the keyholder refused this node's request, or this node refused the keyholder"
            );
        }

        let actor = Actor::node();
        let reason = if times == 1 {
            format!("{label}: {why}")
        } else {
            format!("{label}: {why} ({times} times)")
        };
        let event =
            Event::new(&actor, Operation::Keyholder, Outcome::Refused, &reason).with_key(key);
        self.audit
            .record_rate_limited(AuditRateLimit::Keyholder, &event);
    }
}
