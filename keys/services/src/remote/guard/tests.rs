//! Tests the guard under a paused clock: which failures are retried, for how long, and when no call
//! is made.

use super::{
    ATTEMPT_DEADLINE, ATTEMPTS_MAX, BULK_WAIT_MAX, Call, Guard, RETRY_AFTER_MAX,
    RETRY_AFTER_WAIT_MAX, THROTTLED_WAIT_MAX, Workload, retry_after,
};
use crate::remote::breaker::{FAILURES_MAX, PAUSE_MAX, PAUSE_MIN};
use consigner_keys::remote::{CallError, Failure};
use futures::stream::{self, StreamExt as _};
use std::cell::Cell;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

const CALL: Call<'static> = Call {
    name: "kms:Decrypt",
    key: "alias/test",
};

fn guard() -> Guard {
    Guard::new("test", "the test", ATTEMPT_DEADLINE, Workload::Single)
}

/// Calls with an attempt that fails `failures` times, then succeeds; the result and the number of
/// attempts.
async fn call(guard: &Guard, failure: Failure, failures: u32) -> (Result<u32, CallError>, u32) {
    let attempts = Cell::new(0);
    let result = guard
        .call(CALL, || {
            attempts.set(attempts.get() + 1);
            let number = attempts.get();
            async move {
                if number > failures {
                    Ok(number)
                } else {
                    Err(CALL.failed(failure, "hint", None))
                }
            }
        })
        .await;
    (result, attempts.get())
}

#[tokio::test(start_paused = true)]
async fn what_may_pass_in_a_moment_is_tried_again() {
    for failure in [
        Failure::Unreachable,
        Failure::Throttled,
        Failure::Service,
        Failure::TimedOut(ATTEMPT_DEADLINE),
    ] {
        let guard = guard();
        let began = Instant::now();

        let (result, attempts) = call(&guard, failure, ATTEMPTS_MAX - 1).await;
        assert_eq!(
            (result.unwrap(), attempts),
            (ATTEMPTS_MAX, ATTEMPTS_MAX),
            "{failure}"
        );
        assert!(
            began.elapsed() < Duration::from_secs(1),
            "{:?}",
            began.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn what_needs_somebody_is_tried_once() {
    let needs = [
        Failure::Sealed,
        Failure::Unauthenticated,
        Failure::Denied,
        Failure::Disabled,
        Failure::NotFound,
        Failure::Refused,
        Failure::Malformed,
    ];
    for failure in needs {
        let guard = guard();
        for _ in 0..2 * FAILURES_MAX {
            let (result, attempts) = call(&guard, failure, u32::MAX).await;
            assert_eq!(
                (result.unwrap_err().failure, attempts),
                (failure, 1),
                "it opens no circuit either"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_and_their_time_are_bounded() {
    let guard = guard();
    let began = Instant::now();

    let result: Result<(), _> = guard.call(CALL, std::future::pending).await;
    let error = result.unwrap_err();
    assert_eq!(error.failure, Failure::TimedOut(ATTEMPT_DEADLINE));
    let text = error.to_string();
    assert!(
        text.starts_with(
            "kms:Decrypt for alias/test gave no answer within 5000 ms; is the test up"
        ),
        "{text}"
    );

    let elapsed = began.elapsed();
    assert!(elapsed >= ATTEMPT_DEADLINE * ATTEMPTS_MAX, "{elapsed:?}");
    assert!(
        elapsed < ATTEMPT_DEADLINE * ATTEMPTS_MAX + Duration::from_secs(1),
        "{elapsed:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_service_that_keeps_failing_is_left_alone_and_probed() {
    let guard = guard();
    let (_, first) = call(&guard, Failure::Service, u32::MAX).await;
    let (result, second) = call(&guard, Failure::Service, u32::MAX).await;
    assert_eq!(
        (first, first + second),
        (ATTEMPTS_MAX, FAILURES_MAX),
        "retries stop when the circuit opens"
    );
    assert_eq!(
        result.unwrap_err().failure,
        Failure::Service,
        "the error of the last attempt, not of the circuit"
    );

    let (result, attempts) = call(&guard, Failure::Service, 0).await;
    let error = result.unwrap_err();
    assert_eq!(
        (error.failure, attempts),
        (Failure::CircuitOpen(PAUSE_MIN), 0)
    );
    assert!(
        error
            .to_string()
            .contains("last failure: kms:Decrypt for alias/test failed with a server error"),
        "{error}"
    );
    assert!(error.failure.is_transient());

    tokio::time::advance(PAUSE_MIN).await;
    assert_eq!(
        call(&guard, Failure::Service, u32::MAX).await.1,
        1,
        "one probe, no retries"
    );

    tokio::time::advance(PAUSE_MIN).await;
    assert_eq!(
        call(&guard, Failure::Service, 0).await.1,
        0,
        "the pause doubled"
    );

    tokio::time::advance(PAUSE_MAX).await;
    assert_eq!(call(&guard, Failure::Service, 0).await.0.unwrap(), 1);
    assert_eq!(
        call(&guard, Failure::Service, 1).await.1,
        2,
        "closed: retries again"
    );
}

#[tokio::test(start_paused = true)]
async fn a_service_that_throttles_or_lags_opens_no_circuit() {
    for failure in [Failure::Throttled, Failure::Lagging] {
        let guard = guard();
        for _ in 0..2 * FAILURES_MAX {
            let began = Instant::now();
            let (result, attempts) = call(&guard, failure, u32::MAX).await;
            assert_eq!(result.unwrap_err().failure, failure);
            assert!(
                attempts >= ATTEMPTS_MAX
                    && began.elapsed() < THROTTLED_WAIT_MAX + Duration::from_secs(1)
            );
        }

        assert_eq!(call(&guard, failure, 0).await.0.unwrap(), 1);
    }
}

/// A call whose first attempt is told to wait; the result is the time of the second.
async fn told_to_wait(guard: &Guard, pause: Duration) -> Result<Instant, CallError> {
    let is_first = Cell::new(true);
    let throttled = || CallError {
        retry_after: Some(pause),
        ..CALL.failed(Failure::Throttled, "", None)
    };
    guard
        .call(CALL, || async {
            if is_first.replace(false) {
                Err(throttled())
            } else {
                Ok(Instant::now())
            }
        })
        .await
}

#[tokio::test(start_paused = true)]
async fn nobody_calls_before_the_time_that_the_service_names() {
    let guard = guard();
    let began = Instant::now();
    let pause = RETRY_AFTER_WAIT_MAX / 2;

    let other = guard.call(CALL, || async { Ok(Instant::now()) });
    let (first, other) = futures::join!(told_to_wait(&guard, pause), other);
    assert!(first.unwrap() >= began + pause && other.unwrap() >= began + pause);

    let began = Instant::now();
    assert_eq!(
        told_to_wait(&guard, Duration::MAX)
            .await
            .unwrap_err()
            .failure,
        Failure::Throttled
    );

    let (result, attempts) = call(&guard, Failure::Service, 0).await;
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("the test asked to wait another 60000 ms")
    );
    assert_eq!(
        (attempts, began.elapsed()),
        (0, Duration::ZERO),
        "too long to wait for"
    );

    tokio::time::advance(RETRY_AFTER_MAX).await;
    call(&guard, Failure::Service, 0).await.0.unwrap();
}

#[test]
fn retry_after_is_seconds_or_a_date() {
    assert_eq!(retry_after(" 7 "), Some(Duration::from_secs(7)));
    let in_an_hour = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(3600));
    assert!((3000..=3600).contains(&retry_after(&in_an_hour).unwrap().as_secs()));

    for nothing in ["", "-1", "soon", "Sun, 06 Nov 1994 08:49:37 GMT"] {
        assert_eq!(retry_after(nothing), None, "{nothing}");
    }
}

/// Reads 1,000 secrets, four at a time, from a service that fails for a while after `good` of them.
/// How many failed.
async fn bulk(good: u32, failure: Failure, lasting: Duration) -> usize {
    let guard = Guard::new("test", "the test", ATTEMPT_DEADLINE, Workload::Bulk);
    let served = Cell::new(0);
    let ends = Instant::now() + lasting;
    let attempt = || async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        if served.get() >= good && Instant::now() < ends {
            return Err(CALL.failed(failure, "", None));
        }
        served.set(served.get() + 1);
        Ok(())
    };

    let results: Vec<_> = stream::iter(0..1000)
        .map(|_| guard.call(CALL, attempt))
        .buffered(4)
        .collect()
        .await;
    results.iter().filter(|result| result.is_err()).count()
}

#[tokio::test(start_paused = true)]
async fn a_bulk_read_waits_out_a_quota_or_an_election_but_not_for_ever() {
    assert_eq!(
        bulk(0, Failure::Throttled, Duration::from_secs(90)).await,
        0
    );
    assert_eq!(bulk(100, Failure::Service, Duration::from_secs(4)).await, 0);

    let day = Duration::from_secs(86_400);
    for failure in [Failure::Throttled, Failure::Service] {
        let began = Instant::now();
        assert_eq!(bulk(100, failure, day).await, 900);
        assert!(began.elapsed() < 2 * BULK_WAIT_MAX, "{:?}", began.elapsed());
    }

    let began = Instant::now();
    assert_eq!(bulk(0, Failure::Unreachable, day).await, 1000);
    assert!(
        began.elapsed() < PAUSE_MIN,
        "a wrong address is not waited for"
    );
}

#[test]
fn every_failure_says_something_of_its_own() {
    let all = [
        Failure::Unreachable,
        Failure::TimedOut(Duration::from_secs(1)),
        Failure::Throttled,
        Failure::Service,
        Failure::Lagging,
        Failure::Sealed,
        Failure::Unauthenticated,
        Failure::Denied,
        Failure::Disabled,
        Failure::NotFound,
        Failure::Refused,
        Failure::Malformed,
        Failure::CircuitOpen(Duration::from_secs(1)),
    ];

    let mut texts: Vec<String> = all.iter().map(ToString::to_string).collect();
    let mut labels: Vec<&str> = all.iter().map(|failure| failure.label()).collect();
    for list in [&mut texts.iter().map(String::as_str).collect(), &mut labels] {
        list.sort_unstable();
        list.dedup();
        assert_eq!(list.len(), all.len());
    }
    texts.clear();

    for failure in all {
        assert!(
            !failure.is_retryable() || failure.is_transient(),
            "{failure}"
        );
    }
}
