use super::*;
use crate::listener::limits::ListenerLimits;
use crate::listener::shared::Shared;

const GRACE: Duration = Duration::from_millis(500);

fn source(number: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, number])
}

/// Takes a slot, which must be available without waiting.
fn enter(pool: &Arc<PendingPool>, number: u8) -> PendingSlot {
    pool.try_acquire_slot(source(number), Instant::now())
        .unwrap_or_else(|_| panic!("no place for {number}"))
}

fn is_out(slot: &PendingSlot) -> bool {
    slot.evicted.is_cancelled()
}

#[test]
fn a_source_beyond_its_part_displaces_its_own_oldest() {
    let pool = PendingPool::new(8, Duration::ZERO);
    let other = enter(&pool, 1);

    let own: Vec<PendingSlot> = (0..5).map(|_| enter(&pool, 2)).collect();

    assert_eq!(
        own.iter().map(is_out).collect::<Vec<_>>(),
        [true, true, true, false, false]
    );
    assert!(!is_out(&other), "older, but of another source");
    assert_eq!(pool.len(), 3);
}

#[test]
fn the_only_caller_gets_every_slot_that_the_descriptors_allow() {
    let limits = ListenerLimits {
        waiting_max: 8,
        ..ListenerLimits::one_caller(100)
    };
    let listener = Shared::new("sidecar".to_owned(), None, limits);

    let slots: Vec<PendingSlot> = (0..8).map(|_| enter(&listener.waiting, 1)).collect();

    assert!(!slots.iter().any(is_out));
}

#[test]
fn a_full_pool_makes_room_at_the_cost_of_the_greediest() {
    let pool = PendingPool::new(8, Duration::ZERO);
    let honest = enter(&pool, 1);
    let greedy: Vec<PendingSlot> = [2, 3, 4, 2, 3, 4]
        .into_iter()
        .map(|number| enter(&pool, number))
        .collect();
    let last = enter(&pool, 5);

    let newcomer = enter(&pool, 6);

    assert!(!is_out(&honest) && !is_out(&last) && !is_out(&newcomer));
    assert_eq!(
        greedy.iter().map(is_out).collect::<Vec<_>>(),
        [true, false, false, false, false, false]
    );
    assert_eq!(pool.len(), 8);
}

#[test]
fn the_silent_go_before_those_who_have_spoken() {
    let pool = PendingPool::new(8, Duration::ZERO);
    let (speaker, silent) = (enter(&pool, 1), enter(&pool, 1));
    speaker.mark_active();

    let newcomer = enter(&pool, 1);

    assert!(!is_out(&speaker) && is_out(&silent) && !is_out(&newcomer));
}

#[test]
fn a_slot_is_given_back_once() {
    let pool = PendingPool::new(4, Duration::ZERO);
    let first = enter(&pool, 1);
    let second = enter(&pool, 1);

    drop(first);
    assert_eq!(pool.len(), 1, "the evicted one had nothing to give back");

    drop(second);
    assert_eq!(pool.len(), 0);
}

#[test]
fn a_pool_of_silly_size_has_room_for_one() {
    for capacity in [0, 1, usize::MAX] {
        let pool = PendingPool::new(capacity, Duration::ZERO);
        let slot = enter(&pool, 1);
        assert!(!is_out(&slot), "{capacity}");
    }
}

#[test]
fn within_grace_nobody_is_displaced() {
    let (pool, start) = (PendingPool::new(4, GRACE), Instant::now());
    let first = pool
        .try_acquire_slot(source(1), start)
        .unwrap_or_else(|_| panic!("free"));

    let refused = pool
        .try_acquire_slot(source(1), start + GRACE / 2)
        .map(|_| ())
        .unwrap_err();
    assert_eq!(refused, start + GRACE);
    assert!(!is_out(&first));

    assert!(pool.try_acquire_slot(source(1), start + GRACE).is_ok() && is_out(&first));
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_waits_for_a_departure() {
    let pool = PendingPool::new(4, GRACE);
    let first = pool.acquire_slot(source(1)).await;
    let next = tokio::spawn({
        let pool = pool.clone();
        async move { pool.acquire_slot(source(1)).await }
    });

    tokio::task::yield_now().await;
    assert!(!next.is_finished());

    drop(first);
    let second = next.await.unwrap();
    assert!(!is_out(&second) && pool.len() == 1);
}

#[test]
fn one_ipv6_network_is_one_source() {
    let same = ["2001:db8::1", "2001:db8::ffff:ffff:ffff:ffff"]
        .map(|addr| source_of(addr.parse().unwrap()));
    assert_eq!(same[0], same[1]);
    assert_ne!(same[0], source_of("2001:db8:0:1::1".parse().unwrap()));
    assert_eq!(source_of("::ffff:10.0.0.1".parse().unwrap()), source(1));
}
