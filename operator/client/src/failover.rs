//! Chooses among the answers of endpoints when some are down, wiped, removed or out of contact.

use super::{CallError, ClusterClient};
use consigner_wire::STALE_HEADER;
use http::{HeaderMap, StatusCode};

/// Appended to the refusal of a node that holds no cluster; its own reason ("no leader is known")
/// would mislead.
pub(super) const NO_CLUSTER: &str =
    " (this node is not in a cluster: it is new, wiped or not initialised)";

/// How up to date a node is, according to its last response. Greater is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Contact {
    /// The node is in no cluster.
    Empty,
    /// The node is cut off or was removed; the value is its applied log index.
    Stale(u64),
    /// The node is in contact with a quorum, or runs a release too old to report otherwise.
    #[default]
    Current,
}

impl Contact {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let applied_index: Option<u64> = headers
            .get(STALE_HEADER)
            .and_then(|index| index.to_str().ok()?.parse().ok());
        match applied_index {
            None => Self::Current,
            Some(0) => Self::Empty,
            Some(index) => Self::Stale(index),
        }
    }

    /// Whether to return this response instead of trying the next endpoint. A stale node's response
    /// to a write is final, because the write may have changed something.
    pub(super) fn is_final(self, status: StatusCode, is_read: bool) -> bool {
        match status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::MISDIRECTED_REQUEST => false,
            // A node without a cluster does not have the policy, so its denial means nothing.
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if self == Self::Empty => false,
            _ => self == Self::Current || !is_read,
        }
    }

    /// Ranks a response that is not final. If no endpoint gives a final one, the highest ranked is returned.
    pub(super) fn rank(self, status: StatusCode) -> impl Ord + Copy {
        let is_this_cluster = status != StatusCode::MISDIRECTED_REQUEST;
        (
            is_this_cluster,
            self != Self::Empty,
            self == Self::Current,
            status.is_success(),
            self,
        )
    }
}

impl CallError {
    /// The more informative of two endpoints' errors; the earlier one if they rank the same.
    #[must_use]
    pub fn or(self, later: Self) -> Self {
        match (self, later) {
            (Self::Unreachable(earlier), Self::Unreachable(later)) => {
                Self::Unreachable([earlier, later].concat())
            }
            (earlier, later) if later.rank() > earlier.rank() => later,
            (earlier, _) => earlier,
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::NoEndpoint => 0,
            Self::Unreachable(_) => 1,
            Self::Status {
                status: StatusCode::MISDIRECTED_REQUEST,
                ..
            } => 2,
            Self::Status { message, .. } if message.ends_with(NO_CLUSTER) => 3,
            Self::Status { .. }
            | Self::Answer { .. }
            | Self::Tls(_)
            | Self::Crypto(_)
            | Self::Holders { .. }
            | Self::NoHolderList(_)
            | Self::MayHaveKilled(_) => 4,
        }
    }
}

impl ClusterClient {
    pub(crate) fn last_endpoint(&self) -> String {
        self.last_endpoint.lock().clone()
    }

    /// Whether the node that responded last was in contact with a quorum.
    pub(crate) fn was_answer_current(&self) -> bool {
        *self.contact.lock() == Contact::Current
    }

    /// Whether another endpoint is worth trying, given that the last call failed with `error`.
    pub fn should_try_next_endpoint(&self, error: &CallError) -> bool {
        let contact = *self.contact.lock();
        error.is_transient()
            || matches!(error, CallError::Status { status, .. } if !contact.is_final(*status, false))
    }

    /// Tries `call` on each endpoint in turn. Returns the answer of the first current node (or else of the
    /// least stale one), and a client for that node alone, for further calls that must all go to one node.
    pub async fn first_to_answer<T>(
        &self,
        call: impl AsyncFn(&Self) -> Result<T, CallError>,
    ) -> Result<(Self, T), CallError> {
        let mut failure = CallError::NoEndpoint;
        let mut best: Option<(Contact, Self, T)> = None;

        for endpoint in self.endpoints() {
            let node_client = self.only(endpoint);
            let result = call(&node_client).await;
            let contact = *node_client.contact.lock();
            let is_best_so_far = best
                .as_ref()
                .is_none_or(|(best_contact, ..)| contact > *best_contact);

            match result {
                Ok(value) if contact == Contact::Current => return Ok((node_client, value)),
                Ok(value) if is_best_so_far => best = Some((contact, node_client, value)),
                Ok(_) => {}
                Err(error) if error.is_transient() || contact != Contact::Current => {
                    failure = failure.or(error)
                }
                Err(error) => return Err(error),
            }
        }

        best.map(|(_, node_client, value)| (node_client, value))
            .ok_or(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::Contact::{Current, Empty, Stale};
    use super::*;

    #[test]
    fn only_reads_and_refusals_that_changed_nothing_go_to_the_next_endpoint() {
        for contact in [Empty, Stale(7)] {
            assert!(!contact.is_final(StatusCode::OK, true));
            assert!(
                contact.is_final(StatusCode::OK, false)
                    && contact.is_final(StatusCode::CONFLICT, false)
            );
        }

        assert!(!Empty.is_final(StatusCode::FORBIDDEN, false));
        assert!(
            Current.is_final(StatusCode::FORBIDDEN, true) && Current.is_final(StatusCode::OK, true)
        );
    }

    #[test]
    fn a_member_tells_more_than_a_removed_or_an_empty_node() {
        let worst_first = [
            (Current, StatusCode::MISDIRECTED_REQUEST),
            (Empty, StatusCode::OK),
            (Stale(9), StatusCode::SERVICE_UNAVAILABLE),
            (Stale(7), StatusCode::OK),
            (Stale(9), StatusCode::OK),
            (Current, StatusCode::SERVICE_UNAVAILABLE),
        ];

        assert!(
            worst_first
                .map(|(contact, status)| contact.rank(status))
                .is_sorted_by(|one, next| one < next)
        );
    }

    #[test]
    fn the_most_telling_error_is_kept_in_any_order() {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        let status_error = |message: &str| CallError::Status {
            url: "u".to_owned(),
            status,
            message: message.to_owned(),
        };
        let down = |reason: &str| CallError::Unreachable(vec![reason.to_owned()]);
        let most_telling = |errors: [CallError; 3]| {
            errors
                .into_iter()
                .fold(CallError::NoEndpoint, CallError::or)
                .to_string()
        };

        assert!(
            most_telling([
                status_error("no quorum"),
                status_error(NO_CLUSTER),
                down("a")
            ])
            .ends_with("no quorum")
        );
        assert!(
            most_telling([
                down("a"),
                status_error(NO_CLUSTER),
                status_error("no quorum")
            ])
            .ends_with("no quorum")
        );
        assert_eq!(
            most_telling([down("a"), down("b"), down("c")]),
            "no endpoint answered: a; b; c"
        );
    }
}
