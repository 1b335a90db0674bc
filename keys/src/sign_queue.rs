//! The limit and the priorities of requests that wait to be signed, here or in a keyholder.

/// The default limit of requests waiting for a signing thread.
///
/// A slot of 100,000 validators brings 3,125 attestations and as many selection proofs at once. If
/// all their roots differ, two cores need two seconds for a full queue, so later requests are
/// refused.
pub(crate) const QUEUE_DEFAULT: usize = 8192;

/// The priority of a queued request. The variants index the queues, so they must stay in this
/// order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SignPriority {
    /// Served first. Use it sparingly: lower priorities wait while any such request is queued.
    High,
    /// The default.
    #[default]
    Middle,
    /// When nothing else waits.
    Low,
}
