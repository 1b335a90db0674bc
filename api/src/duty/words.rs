//! Puts single pieces of evidence into words.

use super::archive::{Record, describe_duty};
use super::audit_log::{NodeRequest, Outage, Request};
use crate::audit::Outcome;
use consigner_base::time::{format_ms, format_with_millis};
use consigner_rules::SigningType;
use consigner_wire::DutyEvent;

pub(super) fn describe_record(record: &Record) -> String {
    let node = record
        .node
        .map(|node| format!(" through node {node}"))
        .unwrap_or_default();
    let request = format!(
        "the {} for client {}{node}",
        describe_duty(record.duty),
        record.client
    );

    match (&record.violation, &record.conflicts_with) {
        (None, _) => format!("the cluster agreed to sign {request}"),
        (Some(rule), None) => format!("the cluster refused {request}: {rule}"),
        (Some(rule), Some(rival)) => {
            format!("the cluster refused {request}: {rule}. It conflicts with {rival}")
        }
    }
}

pub(super) fn describe_request(NodeRequest { node, request }: NodeRequest<'_>) -> String {
    let what = match (SigningType::by_name(&request.operation), request.slot) {
        (Some(_), Some(slot)) => format!("{} at slot {slot}", request.operation),
        (Some(_), None) => request.operation.clone(),
        (None, _) => "a request".to_owned(),
    };
    let what = format!(
        "{what} for client {}{}",
        request.client,
        repeat_suffix(request)
    );

    if request.has_outcome(Outcome::Done) {
        format!("node {node} signed {what}")
    } else if request.has_outcome(Outcome::Refused) {
        format!("node {node} refused {what}: {}", request.reason)
    } else {
        format!("node {node} could not sign {what}: {}", request.reason)
    }
}

pub(super) fn describe_outage(node: u64, outage: &Outage) -> DutyEvent {
    let start = if outage.is_crash {
        ", starting at some point after this time,"
    } else {
        ""
    };
    let text = format!(
        "node {node} could not sign{start} until {}: {}",
        format_ms(outage.period.to_ms),
        outage.reason
    );
    DutyEvent {
        time_ms: outage.period.from_ms,
        text,
    }
}

pub(super) fn describe_refused_caller(node: u64, refused: &Request) -> DutyEvent {
    let text = format!(
        "node {node} turned away {}{}: {}",
        refused.client,
        repeat_suffix(refused),
        refused.reason
    );
    DutyEvent {
        time_ms: refused.time_ms,
        text,
    }
}

fn repeat_suffix(request: &Request) -> String {
    if request.times > 1 {
        format!(" ({} times)", request.times)
    } else {
        String::new()
    }
}

pub(super) fn record_sentence(record: &Record) -> String {
    format!(
        "At {}, {}.",
        format_with_millis(record.time_ms),
        describe_record(record)
    )
}

pub(super) fn request_sentence(request: NodeRequest<'_>) -> String {
    format!(
        "At {}, {}.",
        format_with_millis(request.request.time_ms),
        describe_request(request)
    )
}
