//! Spans before and after the tracer of the process is installed.

use super::*;
use std::sync::mpsc::channel;
use std::time::Duration;

const CALLER: Context = Context {
    trace_id: 7,
    span_id: 8,
    is_sampled: true,
};

/// One test, because a process has one tracer.
#[tokio::test]
async fn spans_are_recorded_once_a_tracer_is_installed() {
    let work = async { Span::child("inner", Kind::Internal).end(|_| panic!("traces are off")) };
    Span::server("outer", Some(CALLER))
        .around(work, |_, ()| panic!("traces are off"))
        .await;

    let (sender, ended) = channel();
    install(0.25, move |record| sender.send(record).unwrap());
    let work = async {
        annotate(|record| record.text("outcome", "first"));
        let late =
            Span::child("inner", Kind::Client).around(std::future::pending::<()>(), |_, ()| {});
        tokio::time::timeout(Duration::from_millis(1), late)
            .await
            .unwrap_err();
    };

    Span::server("outer", Some(CALLER))
        .around(work, |record, ()| record.text("outcome", "€".repeat(100)))
        .await;

    let [inner, outer] = ended.try_iter().collect::<Vec<_>>().try_into().unwrap();
    assert_eq!(
        (outer.context.trace_id, outer.parent, outer.error),
        (7, Some(8), None)
    );
    assert_eq!(
        outer.attributes,
        [("outcome", Value::Text("€".repeat(85).into()))]
    );
    assert_eq!(
        (inner.context.trace_id, inner.parent),
        (7, Some(outer.context.span_id))
    );
    assert_eq!(inner.error.as_deref(), Some(ABANDONED));

    assert_eq!(Span::child("no parent", Kind::Internal).context(), None);

    fastrand::seed(1);
    let sampled = |caller| {
        (0..1000)
            .filter_map(|_| Span::server("outer", caller).context())
            .count()
    };
    assert_eq!(sampled(Some(CALLER)), 1000);
    assert_eq!(
        sampled(Some(Context {
            is_sampled: false,
            ..CALLER
        })),
        0
    );
    assert!((200..300).contains(&sampled(None)));
}
