//! Slow nodes, skewed clocks and clocks that are set back. These faults require virtual time.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;

use crate::cluster::Skew;

/// The range of a slow node's lag, in milliseconds. The built-in nodes reply within 4 s, so even a slow node's reply
/// arrives before the default client timeout of 5 s.
const LAG_MS: std::ops::RangeInclusive<u64> = 10..=500;

/// The maximum forward jump of a wall clock, in seconds.
const MAX_JUMP_SECS: u64 = 4 * 3600;

/// The ranges of a backward jump, in milliseconds, each as likely as the others. Most jumps are short, because a clock
/// repeats a time that the node has already seen only if it stays within the test.
const BACK_MS: [std::ops::RangeInclusive<u64>; 4] = [10..=1_000, 1_000..=3_000, 3_000..=10_000, 10_000..=3_600_000];

/// Picks a random lag for each affected node.
pub(super) fn lags(victims: Vec<usize>, rng: &mut ChaCha8Rng) -> Vec<(usize, Duration)> {
    victims.into_iter().map(|victim| (victim, Duration::from_millis(rng.random_range(LAG_MS)))).collect()
}

/// Picks a random skew for each affected node.
pub(super) fn skews(victims: Vec<usize>, max_ppm: i32, rng: &mut ChaCha8Rng) -> Vec<(usize, Skew)> {
    victims.into_iter().map(|victim| (victim, random_skew(max_ppm, rng))).collect()
}

/// Draws a skew that changes a clock's rate, its time of day, or both, with equal probability.
fn random_skew(max_ppm: i32, rng: &mut ChaCha8Rng) -> Skew {
    // Both amounts are always drawn, because stored seeds depend on the draws.
    let faster_ppm = rng.random_range(-max_ppm..=max_ppm);
    let ahead = Duration::from_secs(rng.random_range(1..=MAX_JUMP_SECS));
    match rng.random_range(0..3) {
        0 => Skew { faster_ppm, ahead: Duration::ZERO },
        1 => Skew { faster_ppm: 0, ahead },
        _ => Skew { faster_ppm, ahead },
    }
}

/// Lets one node's clock drift as far from the others as the limit allows. Its wall clock may also jump.
pub(super) fn opposed_skews(victim: usize, nodes: usize, max_ppm: i32, rng: &mut ChaCha8Rng) -> Vec<(usize, Skew)> {
    // A slow clock is the more dangerous one, because it lengthens a lease.
    let faster_ppm = if rng.random_ratio(1, 4) { max_ppm } else { -max_ppm };
    let jump_secs = if rng.random_ratio(1, 3) { rng.random_range(1..=MAX_JUMP_SECS) } else { 0 };

    let victim_skew = Skew { faster_ppm, ahead: Duration::from_secs(jump_secs) };
    let opposite_skew = Skew { faster_ppm: -faster_ppm, ahead: Duration::ZERO };
    (0..nodes).map(|node| (node, if node == victim { victim_skew } else { opposite_skew })).collect()
}

/// Picks a random backward jump for each affected node.
pub(super) fn jumps_back(victims: Vec<usize>, rng: &mut ChaCha8Rng) -> Vec<(usize, Duration)> {
    let mut jump = || {
        let range = BACK_MS[rng.random_range(0..BACK_MS.len())].clone();
        Duration::from_millis(rng.random_range(range))
    };
    victims.into_iter().map(|victim| (victim, jump())).collect()
}

/// Returns the history value for the time by which a wall clock jumps back.
pub fn back_value(back: Duration) -> Value {
    Value::record([back_field(back)])
}

/// Returns the history value for a skew that sets the wall clock back.
pub fn skew_back_value(faster_ppm: i32, back: Duration) -> Value {
    Value::record([("faster-ppm", Value::Int(faster_ppm.into())), back_field(back)])
}

fn back_field(back: Duration) -> (&'static str, Value) {
    ("back-us", Value::Int(i64::try_from(back.as_micros()).unwrap_or(i64::MAX)))
}

/// Returns the history value for a lag.
pub fn lag_value(lag: Duration) -> Value {
    Value::record([("late-ms", Value::Int(i64::try_from(lag.as_millis()).unwrap_or(i64::MAX)))])
}

/// Returns the history value for a skew.
pub fn skew_value(skew: Skew) -> Value {
    let ahead = i64::try_from(skew.ahead.as_secs()).unwrap_or(i64::MAX);
    Value::record([("faster-ppm", Value::Int(skew.faster_ppm.into())), ("ahead-s", Value::Int(ahead))])
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn lags_and_skews_are_bounded_and_affect_only_the_selected_nodes() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..500 {
            let lags = lags(vec![1, 3], &mut rng);
            assert_eq!(lags.iter().map(|(victim, _)| *victim).collect::<Vec<_>>(), [1, 3]);
            assert!(lags.iter().all(|(_, lag)| (10..=500).contains(&lag.as_millis())), "{lags:?}");
            let jumps = jumps_back(vec![2], &mut rng);
            assert_matches!(jumps[..], [(2, back)] if (10..=3_600_000).contains(&back.as_millis()));
            let skews = skews(vec![0, 2], 50_000, &mut rng);
            assert!(skews.iter().all(|(_, skew)| *skew != Skew::default()), "{skews:?}");
            assert!(skews.iter().all(|(_, skew)| skew.faster_ppm.abs() <= 50_000), "{skews:?}");
            assert!(skews.iter().all(|(_, skew)| skew.ahead <= Duration::from_hours(4)), "{skews:?}");
        }
    }

    #[test]
    fn history_values_include_their_units() {
        assert_eq!(lag_value(Duration::from_millis(120)).to_string(), "{:late-ms 120}");
        let skew = Skew { faster_ppm: -200, ahead: Duration::from_mins(1) };
        assert_eq!(skew_value(skew).to_string(), "{:faster-ppm -200, :ahead-s 60}");
    }
}
