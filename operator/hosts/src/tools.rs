//! The connections that a run uses, and the jobs that it runs on the directory's cluster.
//!
//! These are the jobs behind `consigner cluster`, with all their checks. Each
//! gets a new client, because a client remembers the cluster and the holders that it has met, and an
//! earlier step may have replaced them.

use crate::facts::facts_in;
use crate::remote::{ANSWER_TIMEOUT, Login};
use consigner_base::bail;
use consigner_base::durable::{self, SECRET};
use consigner_base::error::{Context as _, Error, Result};
use consigner_client::cross_check::View;
use consigner_client::job::JobError;
use consigner_client::{CallError, CheckedClient, retry};
use consigner_directory::goal::{Goal, Service};
use consigner_directory::{
    admin_client, admin_profile, batch, has_declined_policy, note_formed, read_profile,
};
use consigner_operator_cluster::Notice;
use consigner_operator_cluster::form::{FormRequest, Formed, form};
use consigner_operator_cluster::health::{Status, poll_until_healthy};
use consigner_operator_cluster::members::{self, Change, Terms};
use consigner_operator_cluster::policy::FirstPolicy;
use consigner_operator_cluster::resume::{ResumeRequest, Resumption, resume};
use consigner_operator_keys::gather::Gathered;
use consigner_operator_keys::import::{ImportReport, ImportRequest};
use consigner_safety::threshold::view::KeyView;
use consigner_wire::{MembershipChange, NewMember, ReplaceMember};
use std::cell::RefCell;
use std::time::Duration;
use zeroize::Zeroizing;

pub(crate) const JOIN_TOKEN: &str = "join-token";

const JOIN_TOKEN_LIFE: Duration = Duration::from_hours(1);

const QUOTED_BYTES_MAX: usize = 1_000;

/// How long a new node may take to catch up with the log.
const CATCH_UP_TIME: Duration = Duration::from_mins(2);

/// How a run reaches the machines, the cluster and the operator.
pub struct Tools {
    pub login: Login,
    /// The client with which surveys ask the cluster. Each job makes its own.
    pub client: CheckedClient,
    pub console: Box<dyn StepConsole>,
    /// The repair of threshold keys, or `None` if the keys are whole.
    pub repair: Option<RepairJob>,
    /// How long a node may take to serve.
    pub wait: Duration,
}

/// The repair of threshold keys that follows a change of hosts.
pub struct RepairJob {
    /// Its sources are empty if the operator has given no keystores.
    pub(crate) request: ImportRequest,
    /// Whether the operator has confirmed that every holder that is no longer listed has been stopped.
    pub(crate) are_old_holders_stopped: bool,
    /// The keys from the hosts' shares, between their gathering and the repair.
    pub(crate) gathered: RefCell<Option<Gathered>>,
}

impl RepairJob {
    pub const fn new(request: ImportRequest, are_old_holders_stopped: bool) -> Self {
        Self {
            request,
            are_old_holders_stopped,
            gathered: RefCell::new(None),
        }
    }

    pub fn has_keystores(&self) -> bool {
        !self.request.supply.sources.is_empty()
    }
}

/// Shows what the job of a step says, and asks its questions.
pub trait StepConsole: consigner_operator_keys::Console {
    fn notify(&self, notice: Notice);
    fn show(&self, result: StepResult<'_>);
}

#[derive(Clone, Copy)]
pub enum StepResult<'a> {
    Formed(&'a Formed),
    MembersChanged(&'a Change, &'a MembershipChange),
    Repaired(&'a ImportReport),
    Resumed(&'a Resumption),
    Status(&'a Status),
}

impl Tools {
    pub(crate) async fn form(&self, goal: &Goal) -> Result<()> {
        let job = async {
            let profile = read_profile(&admin_profile(&goal.dir)?)?;
            let request = FormRequest {
                members: profile.members,
                policy: profile.policy.map(FirstPolicy::read).transpose()?,
                may_lack_policy: has_declined_policy(&goal.dir),
                wait: Some(self.wait),
                all_must_answer: true,
            };
            form(&admin_client(&goal.dir)?, &request, &|notice| {
                self.console.notify(notice)
            })
            .await
        };
        let formed = job.await.map_err(failure_of("cluster init"))?;
        note_formed(&goal.dir, &formed.cluster.cluster_id);
        self.console.show(StepResult::Formed(&formed));
        Ok(())
    }

    /// A sentence with the last warning or error in the journal of node `id`. Fails if its host does not answer.
    pub(crate) async fn last_error(&self, goal: &Goal, id: u64) -> Result<String> {
        let host = goal.host_of(id);
        let node = &Service::Node(id);
        let output = self
            .login
            .task(host, node, &["last-error"], &[], ANSWER_TIMEOUT)
            .await?;
        Ok(match facts_in(&output).last() {
            Some((_, line)) => {
                let line = &line[..line.floor_char_boundary(QUOTED_BYTES_MAX)];
                format!("Its last error in `journalctl -u consigner` on {host}: {line}")
            }
            None => format!("See `journalctl -u consigner` on {host}"),
        })
    }

    /// Creates a join token for node `id`, saves it in the node's folder, and returns it.
    ///
    /// The file also tells `init update --cancel` that the node may have joined.
    pub async fn make_token(&self, goal: &Goal, id: u64) -> Result<Zeroizing<Vec<u8>>> {
        let file = goal.dir.join(format!("node{id}/{JOIN_TOKEN}"));
        let token =
            match members::create_join_token(&connect(goal)?, id, JOIN_TOKEN_LIFE, None).await {
                Ok(token) => token,
                Err(error) => bail!(
                    "{error}. If that id is used up, run `consigner init node HOST --replaces {id}`"
                ),
            };
        // Replace an earlier token's file only now, so that a failure above leaves the sign that the node may
        // have joined.
        let content = Zeroizing::new([token.token.0.as_bytes(), b"\n"].concat());
        durable::replace(&file, &content, SECRET)
            .with_context(|| batch::write_error_context(&file))?;
        Ok(content)
    }

    /// Adds the node as a learner.
    pub async fn add(&self, goal: &Goal, id: u64) -> Result<()> {
        self.admit(goal, id, false, Change::Add).await
    }

    pub(crate) async fn replace(
        &self,
        goal: &Goal,
        old: u64,
        new: u64,
        allow_too_few_holders: bool,
    ) -> Result<()> {
        let replacement = |learner| {
            Change::Replace(ReplaceMember {
                id: old,
                with: NewMember {
                    promote: true,
                    ..learner
                },
            })
        };
        self.admit(goal, new, allow_too_few_holders, replacement)
            .await
    }

    async fn admit(
        &self,
        goal: &Goal,
        id: u64,
        allow_too_few_holders: bool,
        change: impl FnOnce(NewMember) -> Change,
    ) -> Result<()> {
        let peer = &goal.node(id).context("no such node")?.peer_addr;
        let learner = NewMember {
            id,
            peer_addr: Some(peer.clone()),
            api_url: String::new(),
            promote: false,
            catch_up_s: CATCH_UP_TIME.as_secs(),
        };
        let terms = Terms {
            wait: self.wait,
            allow_too_few_holders,
        };
        if let Err(error) = self.change_members(goal, &change(learner), terms).await {
            let cause = self
                .last_error(goal, id)
                .await
                .unwrap_or_else(|error| error.to_string());
            bail!("{error}. The others must reach node {id} at {peer}. {cause}");
        }
        Ok(())
    }

    pub async fn promote(&self, goal: &Goal, ids: &[u64]) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        self.change_members(
            goal,
            &Change::promotion(ids, CATCH_UP_TIME),
            Terms::default(),
        )
        .await
    }

    pub(crate) async fn remove(
        &self,
        goal: &Goal,
        id: u64,
        allow_too_few_holders: bool,
    ) -> Result<()> {
        let terms = Terms {
            allow_too_few_holders,
            ..Terms::default()
        };
        self.change_members(goal, &Change::Remove(id), terms).await
    }

    async fn change_members(&self, goal: &Goal, change: &Change, terms: Terms) -> Result<()> {
        let members = members::change(&connect(goal)?, change, terms, &|notice| {
            self.console.notify(notice)
        })
        .await
        .map_err(failure_of(command_of(change)))?;
        self.console
            .show(StepResult::MembersChanged(change, &members));
        Ok(())
    }

    pub(crate) async fn await_new_holders(&self, stopping: &[u64]) {
        let notify = |notice| self.console.notify(notice);
        members::await_new_holders(&self.client, stopping, &notify).await;
    }

    /// Resumes the cluster. Fails if a doubt remains, or a key stays blocked.
    pub async fn resume(&self, goal: &Goal, request: &ResumeRequest) -> Result<()> {
        let resumption = resume(&connect(goal)?, request, &|notice| {
            self.console.notify(notice)
        })
        .await
        .map_err(failure_of("cluster resume --at-epoch now"))?;
        self.console.show(StepResult::Resumed(&resumption));
        if !resumption.is_complete() {
            bail!("`consigner cluster resume --at-epoch now` has failed for the reason above");
        }
        Ok(())
    }
}

/// The cluster's status once it is healthy, or when the `wait` is over.
pub async fn await_health(goal: &Goal, wait: Duration) -> Result<Status> {
    Ok(poll_until_healthy(&connect(goal)?, true, wait).await?)
}

/// Fails unless every holder answers, and every threshold key has its shares with exactly those holders.
///
/// A survey finds no need for a repair while a holder does not answer, so a plan without steps proves nothing.
pub(crate) async fn check_shares(goal: &Goal, wait: Duration) -> Result<()> {
    let client = connect(goal)?;
    if !client.has_threshold_keys() {
        return Ok(());
    }
    let ask_all = async || {
        let view = View::fetch(&client, &[]).await?;
        view.require_holders(view.hosts().len()).map(|()| view)
    };
    let view = retry(wait, CallError::is_transient, ask_all).await?;
    if let Some(key) = view.select(KeyView::needs_repair).first() {
        bail!("some keys need a repair, such as {key}");
    }
    Ok(())
}

pub(crate) fn connect(goal: &Goal) -> Result<CheckedClient> {
    admin_client(&goal.dir).map_err(JobError::into_error)
}

/// Adds the name of the command that does the same job, because the operator may want to run it alone.
pub(crate) fn failure_of(command: &'static str) -> impl FnOnce(JobError) -> Error {
    move |error| {
        Error::new(format!(
            "{error}\n`consigner {command}` has failed for the reason above"
        ))
    }
}

const fn command_of(change: &Change) -> &'static str {
    match change {
        Change::Add(_) => "cluster add",
        Change::Replace(_) => "cluster replace",
        Change::Promote(_) => "cluster promote",
        Change::Move(_) => "cluster move",
        Change::Remove(_) => "cluster remove",
        Change::TransferLeader(_) => "cluster transfer-leader",
    }
}
