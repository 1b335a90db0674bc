//! Brings the operator's histories and floors to the holders, since the log stops no intruder.

use super::{Answers, Holders, refusal};
use crate::CallError;
use consigner_base::time::now_ms;
use consigner_keys::keyholder::shares::{ORDER_KEYS_MAX, Order};
use consigner_rules::slashing::Floor;
use consigner_rules::threshold::agreement::WITNESSES;
use consigner_rules::threshold::protection::{is_floor_enforced, is_history_enforced};
use consigner_rules::{Epoch, HistoryImport, PublicKey};
use futures::future::join_all;

impl Holders<'_> {
    /// Raises the holders' watermarks. No key stops for this. A failure does not hold up other keys.
    pub(crate) async fn raise(&self, histories: &[HistoryImport]) -> Result<(), CallError> {
        let mut result = Ok(());
        for batch in histories.chunks(ORDER_KEYS_MAX) {
            result = result.and(self.raise_batch(batch).await);
        }
        result
    }

    async fn raise_batch(&self, histories: &[HistoryImport]) -> Result<(), CallError> {
        // A holder of 0.4.0 refuses this order, but may have no need of it. One that took it alone would
        // look as if it lied about the time.
        let raise = |histories: &[HistoryImport]| {
            self.order_all(Order::Raise {
                histories: histories.to_vec(),
            })
        };
        let mut raised = raise(&[]).await;
        if raised.at_least(WITNESSES).is_ok() {
            raised = raise(histories).await;
        }

        let keys = Vec::from_iter(histories.iter().map(|it| it.public_key));
        let answers = self.inspect(&keys, false).await;
        let mut numbered = histories.iter().enumerate();
        match numbered.find(|(index, it)| !is_history_enforced(&answers.reports(*index), it)) {
            Some((_, history)) => Err(not_enforced("history", &history.public_key, &raised)),
            None => Ok(()),
        }
    }

    /// Corrects the holders' floors, as `cluster resume` corrects the cluster's. That lowers them to the
    /// present, so each gets the `kept` floor back at once, however long another takes to answer.
    pub(crate) async fn correct_floors(
        &self,
        justified: Option<Epoch>,
        kept: Option<Floor>,
    ) -> Answers {
        let correction = Order::CorrectFloors {
            at_ms: now_ms(),
            justified,
        };
        let calls = self.listed.iter().map(async |holder| {
            let answer = holder.order(&correction).await;
            if let Some(floor) = kept {
                let _checked_by_caller = holder.order(&Order::RaiseFloors { floor }).await;
            }
            (holder.name.clone(), answer)
        });
        Answers(join_all(calls).await)
    }

    pub(crate) async fn raise_floors(&self, floor: Floor) -> Result<(), CallError> {
        let raised = self.order_all(Order::RaiseFloors { floor }).await;
        let census = self.census([]).await;
        census.holders.enough()?;
        match census
            .keys
            .iter()
            .find(|(_, reports)| !is_floor_enforced(reports, floor))
        {
            Some((key, _)) => Err(not_enforced("floor", key, &raised)),
            None => Ok(()),
        }
    }
}

fn not_enforced(what: &str, key: &PublicKey, answers: &Answers) -> CallError {
    let failures = String::from_iter(answers.failures(None).iter().map(|it| format!("; {it}")));
    refusal(format!(
        "too few holders have taken the {what} of {key}, so an intruder could get a rival signed. \
         Repeat the command as an operator while all hosts run this version{failures}"
    ))
}
