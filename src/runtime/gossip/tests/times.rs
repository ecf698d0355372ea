//! Tests the limits on timeouts, periods and other delays.

use super::{STARTED, receive_header, replica};
use crate::gossip::header::{Ack, Header, Schedule};
use crate::gossip::latency::Transit;
use crate::gossip::mode::Mode;
use crate::gossip::replica::{FIRST_HUB, Replica};
use crate::gossip::rounds::Rounds;
use crate::gossip::timing::Event;
use crate::round_trip::{ASSUMED, RoundTrip, TIMER_SLACK};
use crate::time::{Duration, Time};

const NOW: Time = Time::from_millis(10_000);
const MICROSECOND: Duration = Duration::from_micros(1);

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn just_under(limit: Duration) -> Duration {
    limit.saturating_sub(MICROSECOND)
}

/// Returns a schedule that has seen only round trips of `sample`, on a link whose usual round trip is `usual`.
fn measured(max_staleness: Option<Duration>, sample: Duration, usual: Duration) -> Rounds {
    let mut link = RoundTrip::default();
    for at in 0..20 {
        link.on_sample(usual, Time::from_millis(at));
    }
    let mut rounds = Rounds::new(max_staleness);
    for at in [0, 5000, 10_000] {
        rounds.record_round_trip(sample, &link, Time::from_millis(at));
    }
    rounds
}

fn steady(max_staleness: Option<Duration>, round_trip: Duration) -> Rounds {
    measured(max_staleness, round_trip, round_trip)
}

/// Returns how long after [`NOW`] an event of the same kind as `event` is due.
fn delay_of(event: Event, replica: &mut Replica) -> Duration {
    loop {
        let due = replica.deadlines.next().expect("the event is scheduled");
        if replica.deadlines.pop(due).map(usize::from) == Some(event.into()) {
            return due.since(NOW);
        }
    }
}

/// Returns the number of timeouts after which a follower suspects its parent.
fn timeouts_until_suspected(mut follower: Replica) -> Option<u32> {
    for timeouts in 1..10 {
        follower.on_timeout(FIRST_HUB, NOW);
        if follower.reachable_parent().is_none() {
            return Some(timeouts);
        }
    }
    None
}

#[test]
fn a_peer_is_suspected_after_three_timeouts_or_two_if_it_has_never_been_heard() {
    assert_eq!(timeouts_until_suspected(replica(1, None)), Some(2));

    // Each doubt replaces one timeout, except for the last.
    for (doubts, timeouts) in [(0, 3), (1, 2), (2, 1), (3, 1)] {
        let mut follower = replica(1, None);
        let link = &mut follower.links[FIRST_HUB];
        link.record_echo(NOW);
        for _ in 0..doubts {
            link.doubt();
        }
        assert_eq!(u32::from(link.timeouts), 3 - timeouts, "{doubts} doubts");
        assert_eq!(timeouts_until_suspected(follower), Some(timeouts), "{doubts} doubts");
    }
}

#[test]
fn two_losses_within_five_seconds_start_three_seconds_of_repetition() {
    for (gap, repeats_for) in [(just_under(ms(5000)), ms(3000)), (ms(5000), Duration::ZERO)] {
        let mut follower = replica(1, None);
        for now in [NOW, NOW + gap] {
            // The acknowledgment leaves out a message that was sent long ago.
            let outbound = &mut follower.links[FIRST_HUB].outbound;
            outbound.sent = 1;
            outbound.awaiting_ack_since = Some(Time::ZERO);
            let hold = now.since(Time::ZERO + ASSUMED);
            let ack = Ack { incarnation: STARTED, age: 1, hold, held_end: 0, stable_end: 0 };
            follower.on_ack(FIRST_HUB, ack, Duration::ZERO, now);
        }
        assert_eq!(follower.repeats_until.since(NOW + gap), repeats_for, "losses {gap:?} apart");
    }
}

#[test]
fn a_network_is_slow_if_its_round_trip_exceeds_800_ms() {
    let slow = ms(800) + MICROSECOND;
    assert_eq!(steady(None, ms(800)).latency().slow_network(), None);
    assert_eq!(steady(None, slow).latency().slow_network(), Some(slow));
}

#[test]
fn timeouts_allow_for_a_round_trip_of_up_to_three_seconds() {
    for (round_trip, allowed) in [(2999, 2999), (3000, 3000), (3001, 3000)] {
        assert_eq!(steady(None, ms(round_trip)).latency().min_timeout(), ms(allowed) + TIMER_SLACK);
    }
}

#[test]
fn the_default_period_follows_the_round_trip_between_50_ms_and_a_second() {
    for (round_trip, micros) in [(25, 50_000), (26, 51_480), (505, 999_900), (506, 1_000_000)] {
        assert_eq!(steady(None, ms(round_trip)).max_period(), Duration::from_micros(micros), "{round_trip} ms");
    }
}

#[test]
fn random_latency_lengthens_the_default_period_up_to_250_ms() {
    for (usual, period) in [(199, 248), (200, 250), (201, 250)] {
        assert_eq!(measured(None, Duration::ZERO, ms(usual)).max_period(), ms(period), "{usual} ms");
    }
}

#[test]
fn a_staleness_bound_shortens_the_period_down_to_three_quarters_of_50_ms() {
    for (budget, period) in [(37_499, 37_500), (37_500, 37_500), (37_501, 37_501)] {
        let rounds = steady(Some(ms(200) + Duration::from_micros(budget)), ms(200));
        assert_eq!(rounds.max_period(), Duration::from_micros(period));
    }
}

#[test]
fn rounds_need_a_staleness_bound_of_two_hops_and_50_ms() {
    let modes = [just_under(ms(250)), ms(250)].map(|bound| steady(Some(bound), ms(200)).mode());
    assert_eq!(modes, [Mode::Direct, Mode::Rounds]);
}

#[test]
fn a_parents_schedule_is_cut_to_four_own_periods_or_a_second() {
    for (own_period, limit) in [(ms(249), ms(1000)), (ms(251), ms(1004))] {
        for offered in [just_under(limit), limit, limit + MICROSECOND] {
            let mut follower = replica(1, Some(ASSUMED + own_period));
            follower.links[FIRST_HUB].transit = Some(Transit { round_trip: Duration::ZERO, slowdown: Duration::ZERO });
            let schedule = Schedule { due_in: offered.into(), period: offered.into() };
            let header = Header { schedule: Some(schedule), ..Header::default() };
            receive_header(header, |message| follower.on_topology(FIRST_HUB, &message, NOW));

            let slots = follower.slots.expect("the follower has adopted the schedule");
            assert_eq!([slots.at.since(NOW), slots.period], [offered.min(limit); 2], "{offered:?}");
        }
    }
}

#[test]
fn the_first_audit_waits_two_periods_between_1_and_15_seconds_and_a_second_more_at_the_hub() {
    for (period, delay) in [(499, 1000), (501, 1002), (7499, 14_998), (7501, 15_000)] {
        let delays = [1, 0].map(|me| replica(me, Some(ASSUMED + ms(period))).first_audit_delay());
        assert_eq!(delays, [ms(delay), ms(delay + 1000)], "a period of {period} ms");
    }
}

#[test]
fn a_node_searches_for_other_hubs_every_20_seconds_until_it_follows_the_first_hub_again() {
    let mut replica = replica(1, None);
    replica.links[FIRST_HUB].suspect(NOW);
    replica.choose_parent(NOW);
    assert_eq!(delay_of(Event::Search, &mut replica), ms(20_000));
    replica.search(NOW);
    assert_eq!(delay_of(Event::Search, &mut replica), ms(20_000));

    replica.search(NOW);
    replica.links[FIRST_HUB].record_echo(NOW);
    replica.choose_parent(NOW);
    assert!(!replica.deadlines.is_set(Event::Search));
}

#[test]
fn a_node_that_has_lost_its_parent_collects_replies_for_three_hops_and_at_least_50_ms() {
    for (round_trip, delay) in [(32, 50), (34, 51)] {
        let mut follower = replica(1, None);
        follower.rounds = steady(None, ms(round_trip));
        follower.on_lost_parent(FIRST_HUB, NOW);
        assert_eq!(delay_of(Event::Choose, &mut follower), ms(delay), "a round trip of {round_trip} ms");
    }
}
