//! The cluster's side of an exit: its network and keys, the right to sign, and the signature.
//!
//! An administrator may not sign, but may grant the role that does. A token grants it without a
//! change of the policy. It exists only in this process, so a command that is killed leaves nobody
//! with that right.

use crate::output;
use bytes::Bytes;
use consigner_base::error::{Context as _, Result, one_line};
use consigner_base::time::now_ms;
use consigner_client::{
    Answer, CallError, ClusterClient, LONG_TIMEOUT, QUICK_TIMEOUT, keys, retry,
};
use consigner_node::config::exits;
use consigner_rules::clock::SlotClock;
use consigner_rules::policy::EXITS_ROLE;
use consigner_rules::{Policy, PublicKey, Root, Signature};
use consigner_wire::{
    ClusterStatus, CreateToken, CurrentPolicy, NewToken, RevokeToken, TokenRevoked, path,
};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use zeroize::Zeroizing;

const TOKEN_LIFE: Duration = Duration::from_secs(60 * 60);

/// Outlasts an election.
const SIGN_PATIENCE: Duration = Duration::from_secs(15);

pub(super) struct Cluster {
    client: ClusterClient,
    /// `None` if the caller may not read the status. A node refuses another chain's exit anyway.
    pub(super) root: Option<Root>,
    pub(super) clock: Option<SlotClock>,
    pub(super) keys: BTreeSet<PublicKey>,
    has_role: bool,
    token: Option<Token>,
}

struct Token {
    id: String,
    header: HeaderValue,
}

#[derive(Deserialize)]
struct Signed {
    signature: Signature,
}

/// `None` for a call that is closed to this caller, who may be a client with a role of its own.
fn if_permitted<T>(answer: std::result::Result<T, CallError>) -> Result<Option<T>> {
    match answer {
        Ok(value) => Ok(Some(value)),
        Err(CallError::Status {
            status: StatusCode::FORBIDDEN | StatusCode::NOT_FOUND,
            ..
        }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl Cluster {
    pub(super) async fn read(client: ClusterClient) -> Result<Self> {
        let status = if_permitted(client.get::<ClusterStatus>(path::CLUSTER_STATUS).await)?;
        let mut reports = status.iter().flat_map(ClusterStatus::reports);
        let network = reports.find_map(|node| node.description.network.as_ref());

        let keys = match if_permitted(keys::list(&client).await)? {
            Some(entries) => entries.iter().map(|entry| entry.pubkey).collect(),
            None => {
                let answer = client.get_json("/api/v1/eth2/publicKeys", LONG_TIMEOUT);
                answer.await?.json()?
            }
        };

        let current = if_permitted(client.get::<CurrentPolicy>(path::POLICY).await)?;
        let document = current.and_then(|current| current.policy);
        let policy = document.as_deref().map(Policy::parse).transpose();
        let policy = policy.context("use the nodes' version of consigner to read their policy")?;

        Ok(Self {
            client,
            root: network.and_then(|network| network.genesis_validators_root()),
            clock: network.and_then(|network| network.clock()),
            keys,
            has_role: policy.is_some_and(|policy| policy.roles.contains_key(EXITS_ROLE)),
            token: None,
        })
    }

    /// Whether the caller can see that the policy defines [`EXITS_ROLE`].
    pub(super) const fn has_role(&self) -> bool {
        self.has_role
    }

    /// Takes a token for [`EXITS_ROLE`], if the policy lets the caller. Otherwise the caller signs with
    /// its own rights.
    pub(super) async fn borrow_role(&mut self) -> Result<()> {
        if !self.has_role {
            return Ok(());
        }

        let request = CreateToken {
            name: format!("keys-exit-{}", now_ms()),
            roles: [EXITS_ROLE.to_owned()].into(),
            expires_in_s: Some(TOKEN_LIFE.as_secs()),
        };
        let created = if_permitted(self.client.post(path::TOKENS, &request).await);
        let created = created.context("nothing was signed, because no token could be created")?;
        let Some(NewToken { id, token, .. }) = created else {
            return Ok(());
        };

        let text = Zeroizing::new(["Bearer ", &token.0].concat().into_bytes());
        let mut header = HeaderValue::from_maybe_shared(Bytes::from_owner(text))?;
        header.set_sensitive(true);
        self.token = Some(Token { id, header });
        Ok(())
    }

    pub(super) async fn return_role(self) {
        let Some(Token { id, .. }) = self.token else {
            return;
        };

        let request = RevokeToken { id };
        let revoked =
            self.client
                .post_within::<TokenRevoked>(path::TOKENS_REVOKE, &request, QUICK_TIMEOUT);
        if let Err(error) = revoked.await {
            output::stderr_line(&format!(
                "warning: the token was not revoked: {}. Nobody has its secret; remove it with \
                 `consigner policy token revoke {}`",
                one_line(&error),
                request.id
            ));
        }
    }

    pub(super) async fn sign(
        &self,
        key: &PublicKey,
        request: &Value,
    ) -> std::result::Result<Signature, CallError> {
        let json = HeaderValue::from_static("application/json");
        let mut headers = vec![(ACCEPT, json.clone()), (CONTENT_TYPE, json)];
        headers.extend(
            self.token
                .iter()
                .map(|token| (AUTHORIZATION, token.header.clone())),
        );
        let path = format!("/api/v1/eth2/sign/{key}");

        let post = async |client: &ClusterClient| {
            let body = request.to_string().into();
            client
                .call(Method::POST, &path, &headers, body, QUICK_TIMEOUT)
                .await
        };
        let ask = || async {
            let mut answer = post(&self.client).await?;
            // The client would drop the token if it followed the redirect itself.
            if let Some(leader) =
                redirected_to(&answer, &path).map(|url| self.client.for_member(url))
            {
                answer = post(&leader).await?;
            }
            answer.ok()?.json::<Signed>()
        };
        Ok(retry(SIGN_PATIENCE, CallError::is_transient, ask)
            .await?
            .signature)
    }
}

/// The endpoint that a follower names. TLS admits it only if it is a node.
fn redirected_to<'a>(answer: &'a Answer, path: &str) -> Option<&'a str> {
    let location = answer.response.headers.get(LOCATION)?.to_str().ok()?;
    location
        .strip_suffix(path)
        .filter(|url| url.starts_with("https://"))
}

/// A refusal to sign, with its way out.
pub(super) fn explain(error: &CallError) -> String {
    let CallError::Status {
        message: reason, ..
    } = error
    else {
        return one_line(error);
    };

    if reason.contains(exits::SETTING) {
        format!(
            "{reason}. With a directory of `consigner init`, list it in shared.yaml, and run \
             `consigner init update`"
        )
    } else if error.is_forbidden() || error.is_unknown_path() {
        format!(
            "{reason}. Call the API port with a certificate that may sign exits \
             (docs/runbooks/keys.md#who-may-sign-an-exit)"
        )
    } else {
        reason.clone()
    }
}
