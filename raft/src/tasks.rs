//! Background tasks, and stopping the node when one of them fails.

use crate::types::OnFatal;
use consigner_base::error::one_line;
use tokio_util::sync::CancellationToken;

/// The background tasks of a node.
pub struct Tasks {
    /// See [`crate::ClusterOptions::on_fatal`].
    pub on_fatal: OnFatal,
    cancellation: CancellationToken,
}

impl Tasks {
    pub fn new(on_fatal: OnFatal) -> Self {
        Self {
            on_fatal,
            cancellation: CancellationToken::new(),
        }
    }

    /// Runs `task` under [`supervise`] until [`Tasks::cancel`].
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let cancellation = self.cancellation.clone();
        supervise(name, &self.on_fatal, async move {
            cancellation.run_until_cancelled(task).await;
        });
    }

    pub fn cancel(&self) {
        self.cancellation.cancel();
    }

    /// Stops the node, because continuing could lose a record.
    pub fn stop_for(&self, error: &dyn std::error::Error) {
        (self.on_fatal)(&one_line(error));
    }
}

/// Runs an essential task: a panic in it stops the node.
pub fn supervise(
    name: &'static str,
    on_fatal: &OnFatal,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let on_fatal = OnFatal::clone(on_fatal);
    tokio::spawn(async move {
        if let Err(join_error) = tokio::spawn(task).await
            && join_error.is_panic()
        {
            on_fatal(&format!("the task \"{name}\" panicked"));
        }
    });
}
