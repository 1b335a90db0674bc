//! A call and its answer as plain JSON. Nothing here knows a route or a field.

use super::cast::{Cast, Role};
use super::text;
use crate::init::front::Call;
use consigner_net::Response;
use http::{HeaderName, StatusCode};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The only field of an object that stands for JSON inside a string.
const INNER: &str = "(json)";

const KEY_LENGTH: usize = 98;

/// Keys of the trial appear as `{Role}`, so that exchanges of different trials fit together.
#[derive(Clone)]
pub struct Exchange {
    pub route: String,
    /// The route, and which fields the request uses. That tells one order from another.
    pub kind: String,
    pub request: Value,
    pub status: StatusCode,
    /// The fields `headers` and `body`.
    pub answer: Value,
}

impl Exchange {
    pub fn begin(call: &Call, cast: &Cast) -> Self {
        let route = call.uri.path().to_owned();
        let kind = format!("{route}{}", used_fields(&call.body, 2));
        Self {
            route,
            kind,
            request: unfold(call.body.to_string().as_bytes(), cast),
            status: StatusCode::OK,
            answer: Value::Null,
        }
    }

    pub fn answered(self, response: &Response, cast: &Cast) -> Self {
        let headers = response.headers.iter();
        let headers = headers.filter(|(name, _)| name.as_str().starts_with("x-consigner"));
        let headers =
            headers.map(|(name, value)| (name.to_string(), json!(value.to_str().unwrap())));
        let body = unfold(&response.body, cast);
        Self {
            status: response.status,
            answer: json!({"headers": headers.into_iter().collect::<Map<_, _>>(), "body": body}),
            ..self
        }
    }

    pub fn response(&self, cast: &Cast) -> Response {
        let headers = self.answer["headers"].as_object().into_iter().flatten();
        let headers = headers.filter_map(|(name, value)| {
            Some((
                name.parse::<HeaderName>().ok()?,
                value.as_str()?.parse().ok()?,
            ))
        });
        let mut body = self.answer["body"].clone();
        fold(&mut body);
        let body = with_keys(&body.to_string(), cast).parse().unwrap();
        Response {
            status: self.status,
            headers: headers.collect(),
            body: text::to_bytes(&body).into(),
        }
    }

    /// The keys that the request names. A list of the same length answers for them in turn.
    pub fn named_keys(&self) -> Vec<String> {
        keys_in(&self.request)
            .into_iter()
            .map(str::to_owned)
            .collect()
    }

    /// This answer, with the values of another request wherever it repeats those of its own.
    pub fn adapted_to(&self, request: &Value) -> Self {
        let mut replacements = BTreeMap::new();
        compare(&self.request, request, &mut replacements);
        let mut adapted = self.clone();
        replace(&mut adapted.answer, &replacements);
        adapted
    }
}

pub fn placeholder(role: Role) -> String {
    format!("{{{role:?}}}")
}

pub fn with_keys(text: &str, cast: &Cast) -> String {
    cast.keys.iter().fold(text.to_owned(), |text, (role, key)| {
        text.replace(&placeholder(*role), &key.to_string())
    })
}

pub fn with_roles(text: &str, cast: &Cast) -> String {
    cast.keys.iter().fold(text.to_owned(), |text, (role, key)| {
        text.replace(&key.to_string(), &placeholder(*role))
    })
}

/// The key that an entry of a list begins with, or has in a field.
pub fn key_of(entry: &Value) -> Option<&str> {
    fn as_key(value: &Value) -> Option<&str> {
        value.as_str().filter(|text| {
            text.starts_with('{') || (text.starts_with("0x") && text.len() == KEY_LENGTH)
        })
    }
    if let Some(first) = entry.get(0) {
        return key_of(first);
    }
    as_key(entry).or_else(|| children(entry).find_map(as_key))
}

/// The keys of the longest list of them.
fn keys_in(value: &Value) -> Vec<&str> {
    let own = value.as_array().into_iter().flatten().filter_map(key_of);
    let lists = children(value).map(keys_in).chain([own.collect()]);
    lists.max_by_key(Vec::len).unwrap_or_default()
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let fields = value.as_object().into_iter().flat_map(Map::values);
    fields.chain(value.as_array().into_iter().flatten())
}

pub fn children_mut(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Array(entries) => entries.iter_mut().collect(),
        Value::Object(fields) => fields.values_mut().collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

fn used_fields(value: &Value, depth: usize) -> String {
    let unused = [json!(null), json!(false), json!([])];
    let fields = value.as_object().into_iter().flatten();
    let used = fields.filter(|(_, value)| depth > 0 && !unused.contains(value));
    let names: Vec<_> = used
        .map(|(name, field)| format!("{name}{}", used_fields(field, depth - 1)))
        .collect();
    if names.is_empty() {
        return String::new();
    }
    format!("({})", names.join(","))
}

fn unfold(bytes: &[u8], cast: &Cast) -> Value {
    fn open(value: &mut Value) {
        let text = value.as_str().filter(|text| text.starts_with(['{', '[']));
        if let Some(inner) = text.and_then(|text| text.parse::<Value>().ok()) {
            *value = json!({INNER: inner});
        }
        children_mut(value).into_iter().for_each(open);
    }
    let value: Value = serde_json::from_slice(bytes).unwrap_or_else(|_| text::to_value(bytes));
    let mut value = with_roles(&value.to_string(), cast).parse().unwrap();
    open(&mut value);
    value
}

fn fold(value: &mut Value) {
    children_mut(value).into_iter().for_each(fold);
    if let Some(inner) = value.get(INNER) {
        *value = inner.to_string().into();
    }
}

fn compare(old: &Value, new: &Value, replacements: &mut BTreeMap<String, Value>) {
    if old != new && (old.is_string() || old.is_number()) {
        replacements.insert(old.to_string(), new.clone());
    }
    for (old, new) in children(old).zip(children(new)) {
        compare(old, new, replacements);
    }
}

pub fn replace(value: &mut Value, replacements: &BTreeMap<String, Value>) {
    if (value.is_string() || value.is_number())
        && let Some(new) = replacements.get(&value.to_string())
    {
        return value.clone_from(new);
    }
    for child in children_mut(value) {
        replace(child, replacements);
    }
}
