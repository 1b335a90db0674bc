//! Gives the holders the operator's histories and floors. The log alone does not protect a threshold key,
//! because an intruder on one host can bypass it and ask the holders directly.

use super::{Answers, Holders, refusal};
use crate::CallError;
use consigner_base::time::now_ms;
use consigner_keys::keyholder::shares::{ORDER_KEYS_MAX, Order};
use consigner_rules::threshold::agreement::WITNESSES;
use consigner_rules::threshold::command::Report;
use consigner_rules::threshold::protection::{is_floor_enforced, is_history_enforced, may_raise};
use consigner_rules::threshold::resume::{ALL_KEYS, Bounds};
use consigner_rules::{Epoch, HistoryImport};

impl Holders<'_> {
    /// Raises the holders' watermarks to these histories, while the keys go on signing. After a failed
    /// batch the others are still tried, and the first error is returned.
    pub(crate) async fn raise(
        &self,
        histories: &[HistoryImport],
        allow_future: bool,
    ) -> Result<(), CallError> {
        let mut result = Ok(());
        for batch in histories.chunks(ORDER_KEYS_MAX) {
            result = result.and(self.raise_batch(batch, allow_future).await);
        }
        result
    }

    async fn raise_batch(
        &self,
        histories: &[HistoryImport],
        allow_future: bool,
    ) -> Result<(), CallError> {
        let keys: Vec<_> = histories.iter().map(|history| history.public_key).collect();
        let before = self.inspect(&keys, false).await;
        let is_allowed =
            |index| allow_future || may_raise(&before.reports(index), &histories[index]);
        let allowed = (0..histories.len()).filter(|index| is_allowed(*index));

        // Send an empty order first, to see whether two holders accept orders. If only one were raised, its
        // watermarks would be ahead of the others', and it would look as if it lied about the time.
        let raise = |histories| self.order_all(Order::Raise { histories });
        let mut raised = raise(Vec::new()).await;
        if raised.at_least(WITNESSES).is_ok() {
            raised = raise(allowed.map(|index| histories[index].clone()).collect()).await;
        }

        let answers = self.inspect(&keys, false).await;
        let is_missing = |index: &usize| {
            !is_allowed(*index)
                || !is_history_enforced(&answers.reports(*index), &histories[*index])
        };
        let Some(index) = (0..histories.len()).find(is_missing) else {
            return Ok(());
        };
        let what = format!("the history of {}", keys[index]);
        if is_allowed(index) || before.enough().is_err() {
            return Err(not_enforced(&what, &raised));
        }
        Err(refusal(format!(
            "the holders were not given {what}, because it ends far in the future, and they would never sign \
             before then. The log has it, perhaps from a faulty host. If it is intended, use \
             `consigner history import` or `history watermark raise` with --allow-future"
        )))
    }

    /// Corrects the floors of the holders' keys, as `cluster resume` corrects the cluster's.
    pub(crate) async fn correct_floors(&self, justified: Option<Epoch>) -> Answers {
        let at_ms = now_ms();
        self.order_all(Order::CorrectFloors { at_ms, justified })
            .await
    }

    /// Each holder's report on the floor of `cluster resume`.
    pub(crate) async fn resume_floors(&self) -> Vec<Option<Report>> {
        self.inspect(&[ALL_KEYS], false).await.reports(0)
    }

    /// Orders the holders to move the floor of `cluster resume` within `bounds`, and checks that they have.
    pub(crate) async fn bound_floor(&self, bounds: Bounds) -> Result<(), CallError> {
        // Judge by the floors afterwards, not by the answers: a holder that refuses may have no floor to shorten.
        let answers = self.order_all(Order::BoundFloor(bounds)).await;
        let reports = self.resume_floors().await;
        if !bounds.are_reached(&reports) {
            return Err(not_enforced("the floor of `cluster resume`", &answers));
        }
        match bounds.exceeded_by(&reports).as_slice() {
            [] => Ok(()),
            late => Err(refusal(format!(
                "holder {} still waits for the epoch of an earlier `cluster resume`. If it still does \
                 after the command is repeated, replace that host",
                answers.names(late)
            ))),
        }
    }

    /// Like [`Self::bound_floor`], and then checks that the floor is enforced for each key. That can fail
    /// for a key whose shares are not yet with the listed holders.
    pub(crate) async fn enforce_floor(&self, bounds: Bounds) -> Result<(), CallError> {
        self.bound_floor(bounds).await?;
        let Some(floor) = bounds.at_least else {
            return Ok(());
        };

        let census = self.census([]).await;
        census.holders.enough()?;
        let mut keys = census.keys.iter();
        match keys.find(|(_, reports)| !is_floor_enforced(reports, floor)) {
            Some((key, _)) => Err(not_enforced(
                &format!("the floor of {key}"),
                &census.holders,
            )),
            None => Ok(()),
        }
    }
}

fn not_enforced(what: &str, answers: &Answers) -> CallError {
    let failures: String = answers
        .failures(None)
        .iter()
        .map(|failure| format!("; {failure}"))
        .collect();
    refusal(format!(
        "too few holders have taken {what}, so an intruder could get a rival signed. \
         Repeat the command as an operator while all hosts run this version{failures}"
    ))
}
