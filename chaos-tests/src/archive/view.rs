//! The archive status as each node reports it at `GET /admin/v1/archive`.
//!
//! It decides only when a run is over; correctness is checked from rows and replies. The exception
//! is the content of the outboxes, which cannot be observed otherwise.

use crate::oracle::RequestRecorder;
use serde::Deserialize;

/// One node's archive status.
#[derive(Debug, Clone, Deserialize)]
pub struct View {
    pub node: u64,
    /// Whether it leads.
    pub leader: bool,
    /// The replicated archive cursor.
    pub mark: Option<Mark>,
    /// The node's outbox.
    pub outbox: Outbox,
    /// The node's exporter.
    pub exporter: Option<Exporter>,
}

/// The archive cursor.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct Mark {
    /// Last archived log index.
    pub index: u64,
    /// Rows so far.
    pub rows: u64,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Outbox {
    /// Pending rows.
    pub rows: u64,
    /// The oldest one's log index.
    pub oldest_index: Option<u64>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Exporter {
    pub state: String,
    /// Why it does not export.
    pub reason: Option<String>,
    /// Pending entries.
    pub lag_entries: u64,
}

/// The statuses of all nodes that answered.
#[derive(Debug, Clone, Default)]
pub struct Views(pub Vec<View>);

/// Queries all nodes.
pub async fn look(recorder: &RequestRecorder) -> Views {
    let mut views = Vec::new();
    for address in recorder.nodes() {
        if let Ok(answer) = recorder.look(&address.url, "/admin/v1/archive").await
            && answer.status == 200
        {
            views.extend(serde_json::from_slice::<View>(&answer.body).ok());
        }
    }
    Views(views)
}

impl Views {
    /// The highest cursor.
    #[must_use]
    pub fn mark(&self) -> Option<u64> {
        self.0
            .iter()
            .filter_map(|view| view.mark)
            .map(|mark| mark.index)
            .max()
    }

    /// Whether nothing is pending: the leader has no lag, and no node holds a row.
    #[must_use]
    pub fn is_archived(&self, nodes: usize) -> bool {
        let idle = |view: &View| {
            view.exporter
                .as_ref()
                .is_some_and(|exporter| exporter.lag_entries == 0)
        };
        self.0.len() == nodes
            && self.0.iter().any(|view| view.leader && idle(view))
            && self
                .0
                .iter()
                .all(|view| view.outbox.rows == 0 && view.mark.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(leader: bool, rows: u64, lag: u64) -> View {
        let text = format!(
            r#"{{"node":1,"leader":{leader},"mode":"postgres","mark":{{"index":9,"rows":7,"chain":"00"}},
            "applied_index":11,"outbox":{{"rows":{rows},"oldest_index":null}},
            "exporter":{{"state":"exporting","reason":null,"lag_entries":{lag}}}}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn archived_is_what_no_node_waits_for() {
        assert!(Views(vec![view(true, 0, 0), view(false, 0, 3)]).is_archived(2));
        assert!(!Views(vec![view(true, 0, 0)]).is_archived(2));
        assert!(!Views(vec![view(false, 0, 0), view(false, 0, 0)]).is_archived(2));
        assert!(!Views(vec![view(true, 0, 1), view(false, 0, 0)]).is_archived(2));
        assert!(!Views(vec![view(true, 0, 0), view(false, 1, 0)]).is_archived(2));
        assert_eq!(Views(vec![view(true, 0, 0)]).mark(), Some(9));
    }
}
