//! Helpers for the tests of sealers and remote sources.

#[cfg(feature = "vault")]
pub mod bao;
pub mod fake;

use consigner_rules::primitives::ClusterId;
use consigner_testkit::wait::Deadline;

pub const CLUSTER: ClusterId = ClusterId([0xC1; 16]);
pub const OTHER_CLUSTER: ClusterId = ClusterId([0xC2; 16]);

/// Repeats an attempt until its result is accepted; shows the last result on timeout.
pub async fn until<T: std::fmt::Debug>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> T,
    good: impl Fn(&T) -> bool,
) -> T {
    let deadline = Deadline::default();
    loop {
        let result = attempt().await;
        if good(&result) {
            return result;
        }
        deadline.pause(format!("{what}; last: {result:?}")).await;
    }
}
