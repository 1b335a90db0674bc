//! The answer to a change whose proposal failed.

use crate::error::ApiError;
use consigner_raft::ProposeError;

/// The error for a failed proposal. It begins with `advice` only if the proposal may have been
/// committed despite the failure.
pub(crate) fn commit_error(advice: &str, error: ProposeError) -> ApiError {
    if matches!(error, ProposeError::Unavailable(_)) {
        ApiError::Unavailable(format!(
            "{advice}: {}",
            consigner_base::error::one_line(&error)
        ))
    } else {
        error.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_raft::Unavailable;

    #[test]
    fn only_an_unknown_outcome_gets_the_advice_for_one() {
        let answer = |error| {
            let error = commit_error("may or may not", error);
            (
                error.status().as_u16(),
                error.to_string().contains("may or may not"),
            )
        };

        assert_eq!(
            answer(
                Unavailable {
                    reason: "no quorum".to_owned()
                }
                .into()
            ),
            (503, true)
        );
        assert_eq!(
            answer(ProposeError::NeedsRules {
                needed: 5,
                current: 4,
                waiting_for: vec![2]
            }),
            (503, false)
        );
        assert_eq!(
            answer(ProposeError::TooLarge { bytes: 2, limit: 1 }),
            (400, false)
        );
    }
}
