//! Limits how many tests of one process run a cluster at the same time.
//!
//! A cluster's heartbeats need processor time at a fixed rate. If the machine cannot keep up with
//! them, tests do not merely slow down: calls time out, nodes reconnect and hold elections, and
//! that adds still more load.

use std::sync::{Condvar, Mutex};

/// Few enough for one core.
const CLUSTERS_MAX: usize = 3;

static RUNNING: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

/// Blocks until the calling test may start clusters. Call it on the test's own thread: the place is
/// held until that thread ends, so a test that starts several clusters never waits for itself.
pub fn wait_for_room() {
    thread_local! {
        static PLACE: Place = Place::take();
    }
    PLACE.with(|_| ());
}

struct Place;

impl Place {
    fn take() -> Self {
        let mut running = ENDED
            .wait_while(RUNNING.lock().unwrap(), |running| *running >= CLUSTERS_MAX)
            .unwrap();
        *running += 1;
        Self
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap() -= 1;
        ENDED.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    #[test]
    fn threads_take_turns_and_hold_one_place_each() {
        let all_places_taken = Barrier::new(CLUSTERS_MAX);
        let test = || {
            wait_for_room();
            wait_for_room();

            all_places_taken.wait();
            let running = *RUNNING.lock().unwrap();
            all_places_taken.wait();
            assert_eq!(running, CLUSTERS_MAX);
        };

        std::thread::scope(|scope| {
            for _ in 0..10 * CLUSTERS_MAX {
                scope.spawn(test);
            }
        });
    }
}
