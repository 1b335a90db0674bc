//! Who may give orders to this host's holder of shares. Nothing here reads the replicated state.

use super::caller::Caller;
use crate::app::ListenerState;
use crate::error::ApiError;
use crate::wire::THRESHOLD_MARK;

const NO_HOLDER: &str =
    "this node holds no shares: set keys.threshold.admins in its configuration, and restart it";

pub(super) fn authorize_order(shared: &ListenerState, caller: &Caller) -> Result<(), ApiError> {
    let admins = shared.app.signer.holder_admins();
    let admins = admins.ok_or(ApiError::NotOffered(NO_HOLDER))?;

    let name = caller
        .certificate()
        .filter(|it| it.from_admin_ca && caller.has_threshold_mark())
        .and_then(|it| it.common_name.as_ref())
        .filter(|name| admins.contains(name));
    match name {
        Some(name) => shared.limiter.admit_order(name),
        None => Err(ApiError::Forbidden(format!(
            "a holder takes orders only with a certificate from admin-ca that has the URI \
             {THRESHOLD_MARK}, and whose common name is in keys.threshold.admins on this host"
        ))),
    }
}
