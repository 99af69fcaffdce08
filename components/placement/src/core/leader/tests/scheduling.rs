//! The times of the scheduler's looks.

use super::*;

/// A look takes time for each region, so with many regions the scheduler does not look after every event.
#[test]
fn looks_at_many_regions_are_followed_by_a_pause() {
    let (mut bench, mut group) = begun();
    let Phase::Serving(serving) = &mut bench.placement_leader.phase else {
        panic!("the placement leader does not serve")
    };
    let (timers, now) = (&mut serving.timers, bench.now);
    timers.on_scheduled(now, 40_064);
    timers.schedule_soon(now);
    assert!(!timers.is_schedule_due(now));
    let later = |millis: u64| Now { monotonic: now.monotonic + Duration::from_millis(millis), ..now };
    assert!(!timers.is_schedule_due(later(199)));
    assert!(timers.is_schedule_due(later(200)), "the look after an event");
    timers.on_scheduled(now, 40_064);
    assert!(
        !timers.is_schedule_due(later(4_999)) && timers.is_schedule_due(later(5_000)),
        "the look without an event"
    );
    timers.on_scheduled(now, 64);
    timers.schedule_soon(now);
    assert!(timers.is_schedule_due(now), "a small cluster needs no pause");
    bench.settle(&mut group);
}
