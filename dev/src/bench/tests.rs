//! Tests of the benchmark's calculations.
#![allow(clippy::unwrap_used, clippy::float_cmp, reason = "tests")]

use super::cpu::Meter;
use super::report::{Kills, median};
use super::scrape::{Counters, Scraped, difference, samples};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

#[test]
fn the_median_is_the_middle() {
    assert_eq!(median(&[]), 0.0);
    assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
    assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
}

#[test]
fn kills_are_told_in_milliseconds() {
    let kills = Kills::of(vec![
        Duration::from_micros(800_040),
        Duration::from_millis(600),
    ])
    .unwrap();
    assert_eq!(
        (kills.count, kills.median_ms, kills.max_ms),
        (2, 700.0, 800.0)
    );
}

#[test]
fn counters_are_differences_and_heartbeats_do_not_count() {
    let text = |fsyncs: u32, appends: u32| {
        format!(
            "# TYPE x counter\nconsigner_log_fsyncs_total {fsyncs}\nconsigner_log_entries_total {fsyncs}\n\
             consigner_raft_append_rpcs_total{{kind=\"entries\"}} {appends}\n\
             consigner_raft_append_rpcs_total{{kind=\"heartbeat\"}} 99999\n"
        )
    };

    let before = Scraped::from([
        (1, samples(&text(10, 5))),
        (2, samples("consigner_log_fsyncs_total 7\n")),
    ]);
    let after = Scraped::from([
        (1, samples(&text(30, 45))),
        (2, samples("consigner_log_fsyncs_total 9\n")),
    ]);

    let expected = Counters {
        leader_fsyncs: 20.0,
        leader_entries: 20.0,
        append_rpcs: 40.0,
    };
    assert_eq!(difference(&before, &after, 1), Some(expected));
    assert_eq!(
        difference(&before, &after, 3),
        None,
        "a leader that did not answer"
    );
}

#[test]
fn the_cpu_time_of_a_thread_that_has_exited_is_counted() {
    const WORK: Duration = Duration::from_millis(300);
    let mut meter = Meter::start(std::process::id(), false).unwrap();

    let work =
        || while Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap() < WORK {};
    std::thread::spawn(work).join().unwrap();

    // Rounding to ticks may hide 40 ms at either end.
    let counted = meter.lap().unwrap();
    assert!(counted >= WORK - Duration::from_millis(80), "{counted:?}");
}

#[test]
fn flushing_is_counted_whenever_it_happens() {
    let mut meter = Meter::start(std::process::id(), false).unwrap();
    let flush = move || {
        while Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap()
            < Duration::from_millis(40)
        {}
        meter.lap().unwrap();
        meter
    };

    let mut meter = std::thread::Builder::new()
        .name("sled-io-0".into())
        .spawn(flush)
        .unwrap()
        .join()
        .unwrap();

    // The time of a running thread lags by a tick.
    assert!(meter.take_flush_time().unwrap() >= Duration::from_millis(30));
    assert_eq!(meter.take_flush_time().unwrap(), Duration::ZERO);
}
