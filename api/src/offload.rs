//! Moves long computations off the async threads, and detaches cluster changes from the request
//! that started them.

use crate::error::ApiError;

/// Runs `work` on a blocking thread. A panic is logged and answered with 500.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    Ok(tokio::task::spawn_blocking(work).await?)
}

/// Runs `work` to completion even if the request is dropped, so that the outcome of a change is
/// always audited. `work` must own the request's concurrency permits; otherwise nothing would limit
/// the number of detached tasks.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    tokio::spawn(work).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn work_outlives_the_request_that_asked_for_it() {
        let ((go, gone), (done, end)) = (oneshot::channel::<()>(), oneshot::channel());
        let mut request = Box::pin(run_to_completion(async move {
            gone.await.unwrap();
            done.send("done").unwrap();
            Ok(())
        }));
        assert!(futures::poll!(&mut request).is_pending());

        drop(request);
        go.send(()).unwrap();

        let result = tokio::time::timeout(Duration::from_secs(30), end).await;
        assert_eq!(result.unwrap().unwrap(), "done");
    }

    #[tokio::test]
    async fn a_panic_is_a_fault_of_this_program() {
        let result = run_to_completion::<()>(async { panic!("on purpose") }).await;
        assert!(matches!(result, Err(ApiError::Internal)));
    }
}
