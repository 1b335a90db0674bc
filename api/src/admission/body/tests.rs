use super::*;
use crate::admission::memory::{List, read_list};
use crate::error::ApiError;
use axum::body::Body;
use bytes::Bytes;
use futures::stream;

const RULES: BodyLimits = BodyLimits {
    bytes_max: 4096,
    time_max: Duration::from_secs(5),
};

/// A body of unknown length, as a chunked request has it.
fn chunked(chunks: Vec<usize>) -> Request {
    let pieces = chunks
        .into_iter()
        .map(|length| Ok::<_, !>(Bytes::from(vec![7_u8; length])));
    Request::new(Body::from_stream(stream::iter(pieces)))
}

#[tokio::test]
async fn a_body_up_to_the_limit_is_whole() {
    for chunks in [vec![], vec![4096], vec![1, 4095], vec![1000, 0, 1000, 2096]] {
        let length: usize = chunks.iter().sum();
        let body = read(chunked(chunks), RULES, None).await.unwrap();
        assert_eq!(&*body, vec![7_u8; length]);
    }
}

#[tokio::test]
async fn one_byte_more_is_refused_whatever_its_framing() {
    for request in [
        chunked(vec![4097]),
        chunked(vec![4096, 1]),
        Request::new(Body::from(vec![7_u8; 4097])),
    ] {
        let refused = read(request, RULES, None).await;
        assert!(
            matches!(refused, Err(BodyError::TooLarge { bytes_max: 4096 })),
            "{refused:?}"
        );
    }
}

#[tokio::test]
async fn an_endless_body_is_refused_without_waiting_for_its_end() {
    let endless = stream::repeat_with(|| Ok::<_, !>(Bytes::from_static(&[7; 1024])));
    let refused = read(Request::new(Body::from_stream(endless)), RULES, None).await;
    assert!(
        matches!(refused, Err(BodyError::TooLarge { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_declared_length_over_the_limit_is_refused_before_anything_is_read() {
    struct Declared;
    impl http_body::Body for Declared {
        type Data = Bytes;
        type Error = !;

        fn poll_frame(
            self: std::pin::Pin<&mut Self>,
            _cx: &mut std::task::Context<'_>,
        ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, !>>> {
            panic!("the body was read")
        }

        fn size_hint(&self) -> http_body::SizeHint {
            http_body::SizeHint::with_exact(4097)
        }
    }

    let refused = read(Request::new(Body::new(Declared)), RULES, None).await;
    assert!(
        matches!(refused, Err(BodyError::TooLarge { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn bodies_share_their_memory_and_give_it_back() {
    let budget = Budget::new(2 * 4096);
    let read_for =
        |caller, bytes: usize| read(chunked(vec![1, bytes - 1]), RULES, Some((&budget, caller)));

    let held = read_for("greedy", 4096).await.unwrap();
    let refused = read_for("greedy", 4096).await;
    assert!(matches!(refused, Err(BodyError::NoRoom)), "{refused:?}");

    let _other = read_for("other", 4096)
        .await
        .expect("half is left to others");
    read_for("greedy", 4095)
        .await
        .expect("a small body is not charged");

    drop(held);
    read_for("greedy", 4096)
        .await
        .expect("a refused body keeps nothing");
}

#[tokio::test(start_paused = true)]
async fn a_body_that_drips_is_given_up() {
    let dripping = stream::pending::<Result<Bytes, !>>();
    let refused = read(Request::new(Body::from_stream(dripping)), RULES, None).await;
    assert!(matches!(refused, Err(BodyError::Slow(_))), "{refused:?}");
}

#[tokio::test]
async fn a_secret_body_in_pieces_is_whole_and_bounded() {
    let pieces = |count: usize| {
        let piece =
            |number: usize| Ok::<_, !>(Bytes::from(vec![b'a' + (number % 26) as u8; 50_000]));
        Request::new(Body::from_stream(stream::iter(
            (0..count).map(piece).collect::<Vec<_>>(),
        )))
    };
    let rules = BodyLimits {
        bytes_max: 500_000,
        time_max: Duration::from_secs(30),
    };

    let (whole, _) = read_list(pieces(10), rules, List::Secrets).await.unwrap();
    assert_eq!(
        (whole.len(), whole[0], whole[499_999]),
        (500_000, b'a', b'j')
    );

    assert!(matches!(
        read_list(pieces(11), rules, List::Secrets).await,
        Err(ApiError::Body(BodyError::TooLarge { .. }))
    ));

    let declared = Request::new(Body::from(vec![0; 500_001]));
    assert!(matches!(
        read_list(declared, rules, List::Secrets).await,
        Err(ApiError::Body(BodyError::TooLarge { .. }))
    ));
}
