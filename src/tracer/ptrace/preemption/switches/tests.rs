//! Tests of the choices that the switches draw.

use super::*;

#[test]
fn one_node_at_a_time_is_busy_and_only_its_first_write_takes_long() {
    let (mut switches, mut were_busy) = (Switches::new(1, 3), [false; 3]);
    for period in 0..100 {
        let now = Time::ZERO + BUSY_PERIOD * period;
        let mut delays = |writes| [0, 1, 2].map(|node| switches.sample_busy_delay(node, writes, now));
        let [wake, first, second] = [false, true, true].map(&mut delays);
        let busy = wake.iter().position(Option::is_some).expect("a node is busy");
        were_busy[busy] = true;
        for (delays, range) in [(wake, WAKE_DELAYS), (first, FIRST_WRITE_DELAYS), (second, WAKE_DELAYS)] {
            assert!(delays.iter().flatten().count() == 1 && delays[busy].is_some_and(|it| range.contains(&it)));
        }
    }
    assert_eq!(were_busy, [true; 3]);
}

#[test]
fn suspensions_leave_a_cpu_free_and_end_with_the_budget_or_after_many_spins() {
    let (mut switches, now) = (Switches { cpus: 2, ..Switches::new(1, 1) }, Time::from_millis(8_000));
    let end = now + Duration::from_millis(1);
    switches.nodes[0].ends.push(end);
    assert_eq!([now, end].map(|time| switches.may_suspend(0, time)), [false, true]);

    switches.nodes[0].suspended = INITIAL_SUSPENSION + now.since(Time::ZERO) / SUSPENSION_ONE_IN;
    assert_eq!([now, end].map(|time| switches.may_suspend(0, time)), [false, true]);

    for _ in 0..MAX_SPINS {
        assert!(switches.may_suspend(0, end));
        switches.nodes[0].ends.push(end);
        switches.on_spin(0, now);
    }
    assert!(!switches.may_suspend(0, end));
}
