//! The client that the operator's jobs get. With threshold keys any one host may lie, so it has no call that
//! returns one node's answer.
//!
//! A stable compiler does not check why an example fails, so the first is a control that compiles.
//! ```
//! use consigner_client::{CheckedClient, admin, cross_check};
//! async fn job(client: &CheckedClient) {
//!     let _ = cross_check::status_fact(client, |status| status.node).await;
//!     let _ = admin::status(&client.unchecked("the answer is only shown")).await;
//!     let _ = client.unchecked("the answer is only shown").get::<()>("/").await;
//! }
//! ```
//! ```compile_fail,E0308
//! async fn job(client: &consigner_client::CheckedClient) {
//!     let _ = consigner_client::admin::status(client).await;
//! }
//! ```
//! ```compile_fail,E0599
//! async fn job(client: &consigner_client::CheckedClient) {
//!     let _ = client.get::<()>("/").await;
//! }
//! ```

use crate::{CallError, ClusterClient};

/// A client for the calls of [`crate::cross_check`], and for imports and deletions. Cheap to clone.
#[derive(Debug, Clone)]
pub struct CheckedClient {
    pub(crate) inner: ClusterClient,
}

impl From<ClusterClient> for CheckedClient {
    fn from(inner: ClusterClient) -> Self {
        Self { inner }
    }
}

impl CheckedClient {
    /// A client that believes the node that answers. `_because` tells the reader why a lie does no harm.
    pub fn unchecked(&self, _because: &'static str) -> ClusterClient {
        self.inner.clone()
    }

    /// Like [`ClusterClient::has_threshold_keys`].
    pub const fn has_threshold_keys(&self) -> bool {
        self.inner.has_threshold_keys()
    }

    /// Whether the operator vouches that all holders that are no longer listed are stopped for good
    /// (default: not).
    #[must_use]
    pub const fn with_old_holders_stopped(mut self, are_stopped: bool) -> Self {
        self.inner.are_old_holders_stopped = are_stopped;
        self
    }

    /// What [`Self::with_old_holders_stopped`] has set.
    pub const fn are_old_holders_stopped(&self) -> bool {
        self.inner.are_old_holders_stopped
    }

    /// Like [`ClusterClient::only`]. The listed nodes still check what that endpoint answers.
    #[must_use]
    pub fn only(&self, endpoint: &str) -> Self {
        self.inner.only(endpoint).into()
    }

    /// Like [`ClusterClient::first_to_answer`].
    pub async fn first_to_answer<T>(
        &self,
        call: impl AsyncFn(&Self) -> Result<T, CallError>,
    ) -> Result<(Self, T), CallError> {
        let call = async |node: &ClusterClient| call(&node.clone().into()).await;
        let (node, answer) = self.inner.first_to_answer(call).await?;
        Ok((node.into(), answer))
    }
}
