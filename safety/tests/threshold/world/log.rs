//! What a log that lies adds to the history of a deletion.

use super::liar::FAR_MS;
use super::signing::root;
use super::{KEY, World, clock};
use crate::scenario::{Forgery, Rule, Scenario};
use consigner_safety::slashing::{History, HistoryImport};
use consigner_safety::threshold::command::{Report, history_without_witnesses, merge_logged};
use consigner_safety::timeline::LONG_GAP_MS;
use consigner_safety::timeline::operator::NewKey;

impl World {
    /// The history that a deletion writes. It keeps the holders' if it rejects the log's record.
    pub(super) fn export(
        &self,
        scenario: &Scenario,
        reports: &[Option<Report>],
        history: HistoryImport,
    ) -> HistoryImport {
        let logged = self.forge(scenario.forgery);
        if scenario.drops(Rule::LogOnlyRaisesExport) {
            return logged;
        }

        let is_logged = !matches!(scenario.forgery, Forgery::Empty);
        let is_extended = !scenario.drops(Rule::ExportCoversLostHolders)
            && !scenario.drops(Rule::ExportHasFloors);
        let history = history_without_witnesses(reports, &history, is_logged)
            .filter(|_| is_extended)
            .unwrap_or(history);

        match merge_logged(reports, &history, &logged) {
            Some(merged) => merged,
            None if scenario.drops(Rule::LoggedRecordIsTimely) => logged,
            None => history,
        }
    }

    fn forge(&self, forgery: Forgery) -> HistoryImport {
        let until = |ms| NewKey::default().floor(clock(), ms).unwrap().as_import(KEY);
        let mut history = History::default();
        match forgery {
            Forgery::Empty => history.as_import(KEY),
            Forgery::Rival => {
                history
                    .judge(&self.messages[1].duty, &root(1), None)
                    .unwrap();
                history.as_import(KEY)
            }
            Forgery::BarelyTimely => until(self.true_ms + LONG_GAP_MS),
            Forgery::FarAhead => until(FAR_MS),
        }
    }
}
