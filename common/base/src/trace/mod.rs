//! Spans of distributed traces. Until [`install`] is called, no span allocates or reads a clock.
//!
//! Within a task, [`Span::around`] makes a span the current one, so that its children need no
//! parameter. A [`Span`] travels to another thread by value, and to another node as a [`Context`].

mod context;
mod record;
#[cfg(test)]
mod tests;

pub use context::{Context, tracestate};
pub use record::{Kind, Record, Value};

use futures::future::Either;
use std::cell::RefCell;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::SystemTime;

const ABANDONED: &str = "abandoned: the caller left, or a deadline passed";

struct Tracer {
    sample_ratio: f64,
    sink: Box<dyn Fn(Box<Record>) + Send + Sync>,
}

static TRACER: OnceLock<Tracer> = OnceLock::new();

tokio::task_local! {
    static CURRENT: RefCell<Span>;
}

/// Turns tracing on for this process; only the first call has an effect. `sink` receives each span
/// that ends, and must not block.
pub fn install(sample_ratio: f64, sink: impl Fn(Box<Record>) + Send + Sync + 'static) {
    TRACER.get_or_init(|| Tracer {
        sample_ratio,
        sink: Box::new(sink),
    });
}

/// Whether [`install`] was called.
#[must_use]
pub fn is_on() -> bool {
    TRACER.get().is_some()
}

/// [`Span::annotate`] for the current span, if there is one.
pub fn annotate(write: impl FnOnce(&mut Record)) {
    let _untraced = CURRENT.try_with(|span| span.borrow_mut().annotate(write));
}

/// A span in progress; the default span records nothing. A span that is dropped without being ended
/// is recorded as failed.
#[derive(Debug, Default)]
pub struct Span(Option<Box<Record>>);

impl Span {
    /// The span of a call from another process. A caller that sends its context decides whether it
    /// is sampled.
    #[must_use]
    pub fn server(name: &'static str, caller: Option<Context>) -> Self {
        let Some(tracer) = TRACER.get() else {
            return Self::default();
        };

        let is_sampled = caller.map_or_else(
            || fastrand::f64() < tracer.sample_ratio,
            |caller| caller.is_sampled,
        );
        if is_sampled {
            Self::start(name, Kind::Server, caller)
        } else {
            Self::default()
        }
    }

    /// A child of the current span; without one it records nothing.
    #[must_use]
    pub fn child(name: &'static str, kind: Kind) -> Self {
        match CURRENT.try_with(|span| span.borrow().context()) {
            Ok(Some(parent)) => Self::start(name, kind, Some(parent)),
            Ok(None) | Err(_) => Self::default(),
        }
    }

    fn start(name: &'static str, kind: Kind, parent: Option<Context>) -> Self {
        let trace_id = parent.map_or_else(|| fastrand::u128(1..), |parent| parent.trace_id);
        let now = SystemTime::now();
        Self(Some(Box::new(Record {
            name,
            kind,
            context: Context {
                trace_id,
                span_id: fastrand::u64(1..),
                is_sampled: true,
            },
            parent: parent.map(|parent| parent.span_id),
            tracestate: String::new(),
            start: now,
            end: now,
            attributes: Vec::new(),
            error: None,
        })))
    }

    /// What a child in another process needs; `None` if this span records nothing.
    #[must_use]
    pub fn context(&self) -> Option<Context> {
        self.0.as_ref().map(|record| record.context)
    }

    /// Runs `write` only if this span is recorded.
    pub fn annotate(&mut self, write: impl FnOnce(&mut Record)) {
        if let Some(record) = &mut self.0 {
            write(record);
        }
    }

    /// Ends the span after a last annotation.
    pub fn end(mut self, write: impl FnOnce(&mut Record)) {
        self.finish(write);
    }

    /// Runs `work` with this span as the current one. Then `describe` annotates the span with the
    /// result, and the span ends.
    ///
    /// This is not an `async fn`, because that would store `work` three times, at each nesting
    /// level, in the future of every request.
    pub fn around<T>(
        self,
        work: impl Future<Output = T>,
        describe: impl FnOnce(&mut Record, &T),
    ) -> impl Future<Output = T> {
        if self.0.is_none() {
            Either::Left(work)
        } else {
            Either::Right(Box::pin(self.run_as_current(work, describe)))
        }
    }

    async fn run_as_current<T>(
        self,
        work: impl Future<Output = T>,
        describe: impl FnOnce(&mut Record, &T),
    ) -> T {
        let mut scoped = pin!(CURRENT.scope(RefCell::new(self), work));
        let result = scoped.as_mut().await;
        if let Some(span) = scoped.take_value() {
            span.into_inner().end(|record| describe(record, &result));
        }
        result
    }

    fn finish(&mut self, write: impl FnOnce(&mut Record)) {
        let Some(mut record) = self.0.take() else {
            return;
        };

        write(&mut record);
        record.end = SystemTime::now().max(record.start);
        if let Some(tracer) = TRACER.get() {
            (tracer.sink)(record);
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.finish(|record| record.fail(ABANDONED));
    }
}
