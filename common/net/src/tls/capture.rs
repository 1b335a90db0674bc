//! Passes a value from a certificate verifier, which rustls shares between connections, to the task
//! that runs the handshake.

use std::cell::Cell;

use tokio::task::LocalKey;

/// A task-local slot for one value.
pub(crate) type Capture<T> = LocalKey<Cell<Option<T>>>;

/// Runs a handshake, and also returns what its verifier [`put`] into the slot.
pub(crate) async fn run_and_capture<T, F: Future>(
    slot: &'static Capture<T>,
    handshake: F,
) -> (F::Output, Option<T>) {
    slot.scope(Cell::new(None), async {
        (handshake.await, slot.with(Cell::take))
    })
    .await
}

/// Does nothing outside of [`run_and_capture`].
pub(super) fn put<T>(slot: &'static Capture<T>, value: impl FnOnce() -> T) {
    let _no_handshake = slot.try_with(|slot| slot.set(Some(value())));
}
