//! What a span holds.

use super::context::Context;
use std::borrow::Cow;
use std::time::SystemTime;

/// The maximum length of a text attribute. Texts may quote client input, and stay in memory while
/// spans are queued.
const TEXT_BYTES_MAX: usize = 256;

/// The role of a span in a call between processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Work within this process.
    Internal,
    /// Handles a call from another process, which holds the parent span.
    Server,
    /// Calls another process.
    Client,
}

/// The value of an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A text of limited length.
    Text(Cow<'static, str>),
    /// A whole number.
    Number(u64),
}

/// The content of a span. It leaves the cluster, so it never holds a secret, a body or a signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub name: &'static str,
    pub kind: Kind,
    pub context: Context,
    /// The span id of its parent.
    pub parent: Option<u64>,
    /// The caller's `tracestate`.
    pub tracestate: String,
    pub start: SystemTime,
    /// When it ended; not before `start`.
    pub end: SystemTime,
    /// Each key appears once.
    pub attributes: Vec<(&'static str, Value)>,
    /// Why the work failed, if it did.
    pub error: Option<String>,
}

impl Record {
    /// Sets an attribute to a text.
    pub fn text(&mut self, key: &'static str, text: impl Into<Cow<'static, str>>) {
        let text = match text.into() {
            Cow::Owned(text) => Cow::Owned(truncated(text)),
            Cow::Borrowed(text) => Cow::Borrowed(text),
        };
        self.set(key, Value::Text(text));
    }

    /// Sets an attribute to a number.
    pub fn number(&mut self, key: &'static str, number: impl Into<u64>) {
        self.set(key, Value::Number(number.into()));
    }

    /// Marks the work as failed.
    pub fn fail(&mut self, reason: &(impl ToString + ?Sized)) {
        self.error = Some(truncated(reason.to_string()));
    }

    fn set(&mut self, key: &'static str, value: Value) {
        self.attributes.retain(|(known, _)| *known != key);
        self.attributes.push((key, value));
    }
}

fn truncated(text: String) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        text
    } else {
        text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
    }
}
