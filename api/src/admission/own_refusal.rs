//! Refusals by this node's own settings. A sidecar takes such a request to the other nodes, so nothing
//! but the status would show that this one differs.

use super::recent::WINDOW;
use consigner_net::Peer;
use consigner_net::wire::OWN_SETTING_HEADER;
use http::HeaderMap;
use parking_lot::Mutex;
use std::time::Instant;

/// The last such refusal of a sidecar's request.
#[derive(Debug, Default)]
pub(crate) struct OwnRefusal(Mutex<Option<(String, Instant)>>);

impl OwnRefusal {
    /// Records the refusal, if the response with these headers is one.
    pub(super) fn record(&self, sidecar: &Peer, response: &HeaderMap) {
        let Some(setting) = response
            .get(OWN_SETTING_HEADER)
            .and_then(|value| value.to_str().ok())
        else {
            return;
        };
        let warning = format!(
            "within {} minutes it has refused requests of the sidecar {:?} by its own {setting}. The \
             sidecar asks the other nodes, so compare their settings, or run `consigner apply`",
            WINDOW.as_secs() / 60,
            sidecar.name()
        );
        *self.0.lock() = Some((warning, Instant::now()));
    }

    /// The warning for the status, while the refusal is recent.
    pub(crate) fn warning(&self) -> Option<String> {
        let (warning, at) = self.0.lock().clone()?;
        (at.elapsed() <= WINDOW).then_some(warning)
    }
}
