//! Leaves deleted keys out of the restored state. A key that was deleted after its source was written may now
//! sign elsewhere.

use crate::problem::{Notice, Notify};
use consigner_raft::restore::{Combined, delete_keys};
use consigner_rules::PublicKey;

/// Removes the keys listed in `--deleted` from the restored state.
pub(super) fn exclude_deleted(combined: &mut Combined, deleted: &[PublicKey], notify: Notify<'_>) {
    let (held, unknown): (Vec<PublicKey>, Vec<PublicKey>) =
        deleted.iter().partition(|key| combined.state.holds(key));
    for key in unknown {
        notify(Notice::UnknownDeletedKey(key));
    }

    delete_keys(&mut combined.state, deleted);
    combined.removed.extend(held);
    combined.missing.retain(|key| !deleted.contains(key));
}
