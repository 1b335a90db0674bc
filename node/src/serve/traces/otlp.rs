//! Spans as the protobuf messages of OTLP.

use crate::config::Config;
use bytes::Bytes;
use consigner_base::trace::{Kind, Record, Value};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, SpanFlags, Status};
use prost::Message as _;
use std::time::{SystemTime, UNIX_EPOCH};

const PROGRAM: &str = "consigner";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What describes this node in every request.
pub(super) fn resource(config: &Config) -> Resource {
    let attributes = [
        ("service.name", Value::Text(PROGRAM.into())),
        ("service.version", Value::Text(VERSION.into())),
        (
            "service.instance.id",
            Value::Text(config.node.name.clone().into()),
        ),
        (
            "consigner.cluster_id",
            Value::Text(config.cluster_id.to_string().into()),
        ),
        ("consigner.node_id", Value::Number(config.node.id)),
    ];

    Resource {
        attributes: attributes.into_iter().map(attribute).collect(),
        ..Resource::default()
    }
}

/// The body of a request.
pub(super) fn encode(resource: &Resource, records: Vec<Record>) -> Bytes {
    let scope = InstrumentationScope {
        name: PROGRAM.into(),
        version: VERSION.into(),
        ..Default::default()
    };
    let spans = ScopeSpans {
        scope: Some(scope),
        spans: records.into_iter().map(span).collect(),
        ..Default::default()
    };
    let spans = ResourceSpans {
        resource: Some(resource.clone()),
        scope_spans: vec![spans],
        ..Default::default()
    };

    ExportTraceServiceRequest {
        resource_spans: vec![spans],
    }
    .encode_to_vec()
    .into()
}

/// Decodes the collector's report of the spans that it rejected from an otherwise accepted request.
pub(super) fn rejected(response: Bytes) -> ExportTracePartialSuccess {
    ExportTraceServiceResponse::decode(response)
        .ok()
        .and_then(|response| response.partial_success)
        .unwrap_or_default()
}

fn span(record: Record) -> Span {
    let kind = match record.kind {
        Kind::Internal => SpanKind::Internal,
        Kind::Server => SpanKind::Server,
        Kind::Client => SpanKind::Client,
    };

    let mut flags = u32::from(record.context.is_sampled) | SpanFlags::ContextHasIsRemoteMask as u32;
    if record.kind == Kind::Server && record.parent.is_some() {
        flags |= SpanFlags::ContextIsRemoteMask as u32;
    }

    Span {
        trace_id: record.context.trace_id.to_be_bytes().into(),
        span_id: record.context.span_id.to_be_bytes().into(),
        parent_span_id: record
            .parent
            .map(|parent| parent.to_be_bytes().into())
            .unwrap_or_default(),
        trace_state: record.tracestate,
        flags,
        name: record.name.into(),
        kind: kind.into(),
        start_time_unix_nano: unix_nanos(record.start),
        end_time_unix_nano: unix_nanos(record.end),
        attributes: record.attributes.into_iter().map(attribute).collect(),
        status: record.error.map(|message| Status {
            message,
            code: StatusCode::Error.into(),
        }),
        ..Span::default()
    }
}

fn attribute((key, value): (&'static str, Value)) -> KeyValue {
    use any_value::Value::{IntValue, StringValue};
    let value = match value {
        Value::Text(text) => StringValue(text.into_owned()),
        // OTLP's integers are signed, but a client may send any 64-bit slot. A value that does not
        // fit is sent as a string.
        Value::Number(number) => number
            .try_into()
            .map_or_else(|_| StringValue(number.to_string()), IntValue),
    };

    KeyValue {
        key: key.into(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

fn unix_nanos(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_nanos()
        .try_into()
        .unwrap_or(u64::MAX)
}
