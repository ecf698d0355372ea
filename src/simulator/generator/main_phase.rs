//! Interleaves the operations of the clients and the nemesis until the time limit (protocol §9).

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::stagger::Stagger;
use super::threads::Threads;

/// The next step of the main phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PhaseStep {
    /// Invoke a client operation.
    Client,
    /// Invoke the next operation of the nemesis stream with this index.
    Nemesis(usize),
    /// Wait until this time or until an operation completes, whichever comes first.
    Wait(Option<Time>),
    /// The phase is over.
    Over,
}

/// An operation that a free client or the nemesis could invoke.
#[derive(Clone, Copy)]
struct UpcomingOperation {
    /// The time at which the operation is due, or the current time if it is overdue.
    due: Time,
    step: PhaseStep,
}

/// The pace of the random nemesis.
#[derive(Debug, Clone, Copy)]
pub struct NemesisSchedule {
    /// The number of independent streams of operations.
    pub streams: usize,
    /// The mean time between the operations of one stream.
    pub interval: Duration,
}

/// Schedules the operations of the clients and the nemesis until the time limit.
#[derive(Debug)]
pub struct MainPhase {
    /// When the next client operation is due, if there is one.
    client_due: Option<Time>,
    nemesis: Vec<Stagger>,
    limit: Duration,
    /// The time of the first operation. The time limit is counted from here.
    began: Option<Time>,
    /// Whether the phase lasts beyond the time limit until every thread is free.
    awaits_clients: bool,
}

impl MainPhase {
    /// Creates a phase that starts at `now`. Without a first client operation, the clients stay idle until the time
    /// limit.
    pub fn new(client_due: Option<Time>, nemesis: NemesisSchedule, limit: Duration, now: Time) -> Self {
        let NemesisSchedule { streams, interval } = nemesis;
        // The time limit counts from the first operation, but idle clients would never start it.
        let began = if client_due.is_none() { Some(now) } else { None };
        Self { client_due, nemesis: vec![Stagger::new(interval); streams], limit, began, awaits_clients: true }
    }

    /// Makes the first operation of every nemesis stream due at `until`.
    pub fn postpone_nemesis(&mut self, until: Time) {
        for stream in &mut self.nemesis {
            stream.postpone(until);
        }
    }

    /// Makes the phase end at the time limit even if a thread is still busy.
    pub const fn end_at_time_limit(&mut self) {
        self.awaits_clients = false;
    }

    /// Moves the time limit to `now`. Returns whether that shortens the phase.
    pub fn end_early(&mut self, now: Time) -> bool {
        let Some(began) = self.began else { return false };
        let elapsed = now.since(began);
        if elapsed >= self.limit {
            return false;
        }
        self.limit = elapsed;
        true
    }

    /// Returns the next step at `now`. `rng` must be the nemesis's own random number generator, so that the clients'
    /// random choices do not depend on whether there is a nemesis.
    ///
    /// The phase ends when no operation is due before the deadline and none is outstanding. Outstanding operations
    /// matter because a busy thread may become free before the deadline and invoke another operation.
    pub fn next(&self, now: Time, threads: &Threads, nemesis_free: bool, rng: &mut ChaCha8Rng) -> PhaseStep {
        let client = self.upcoming_client_operation(now, threads);
        let nemesis = if nemesis_free { self.upcoming_nemesis_operation(now, rng) } else { None };
        let first = match (client, nemesis) {
            (Some(client), Some(nemesis)) => Some(earlier(client, nemesis, rng)),
            _ => client.or(nemesis),
        };

        match first {
            Some(operation) if self.is_in_time(operation.due) => {
                if operation.due > now {
                    PhaseStep::Wait(Some(operation.due))
                } else {
                    operation.step
                }
            }
            _ => self.wait_or_end(now, threads, nemesis_free),
        }
    }

    /// Returns the next step when neither a free client nor the nemesis has an operation before the deadline.
    fn wait_or_end(&self, now: Time, threads: &Threads, nemesis_free: bool) -> PhaseStep {
        let deadline = self.began.map(|began| began + self.limit);
        let has_time_left = self.is_in_time(now);
        // Without client operations, the phase still lasts its full length.
        if self.client_due.is_none() && has_time_left {
            return PhaseStep::Wait(deadline);
        }

        // Unless the phase awaits its clients, it abandons the busy ones at the deadline. The nemesis always finishes.
        let abandons_clients = !self.awaits_clients;
        let is_done_with_clients = threads.all_free() || (abandons_clients && !has_time_left);
        if is_done_with_clients && nemesis_free {
            PhaseStep::Over
        } else if abandons_clients && has_time_left {
            PhaseStep::Wait(deadline)
        } else {
            PhaseStep::Wait(None)
        }
    }

    /// Returns whether `at` is before the time limit.
    pub fn is_in_time(&self, at: Time) -> bool {
        self.began.is_none_or(|began| at < began + self.limit)
    }

    /// Returns the time of the first operation.
    pub fn began(&self) -> Option<Time> {
        self.began
    }

    /// Returns the time at which the next client operation is due, even if no thread is free for it.
    pub fn client_due(&self) -> Option<Time> {
        self.client_due
    }

    /// Returns the next client operation, if there is one and a thread is free for it.
    fn upcoming_client_operation(&self, now: Time, threads: &Threads) -> Option<UpcomingOperation> {
        let due = self.client_due?;
        if !threads.any_free() {
            return None;
        }
        Some(UpcomingOperation { due: due.max(now), step: PhaseStep::Client })
    }

    /// Returns the next nemesis operation. Ties between streams are broken at random.
    fn upcoming_nemesis_operation(&self, now: Time, rng: &mut ChaCha8Rng) -> Option<UpcomingOperation> {
        let due = |stream: usize| self.nemesis[stream].due().max(now);
        let streams = 0..self.nemesis.len();
        let earliest = streams.clone().map(due).min()?;
        let stream = streams.filter(|stream| due(*stream) == earliest).choose(rng)?;
        Some(UpcomingOperation { due: earliest, step: PhaseStep::Nemesis(stream) })
    }

    /// Records that a client operation was invoked at `now`. `next_due` is the time of the following one, if any.
    pub fn on_client_operation(&mut self, now: Time, next_due: Option<Time>) {
        self.began.get_or_insert(now);
        self.client_due = next_due;
    }

    /// Records that an operation of this nemesis stream was invoked at `now`.
    pub fn on_nemesis_operation(&mut self, stream: usize, now: Time, rng: &mut ChaCha8Rng) {
        self.began.get_or_insert(now);
        self.nemesis[stream].dispatched(now, rng);
    }
}

/// Returns the operation that is due first. A tie is broken at random.
fn earlier(client: UpcomingOperation, nemesis: UpcomingOperation, rng: &mut ChaCha8Rng) -> UpcomingOperation {
    let is_nemesis_first = if nemesis.due == client.due { rng.random() } else { nemesis.due < client.due };
    if is_nemesis_first { nemesis } else { client }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng as _;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(20);
    const NO_NEMESIS: NemesisSchedule = NemesisSchedule { streams: 0, interval: Duration::ZERO };

    /// The invocation times of all operations in a phase.
    #[derive(Default)]
    struct InvocationTimes {
        clients: Vec<Time>,
        nemesis: Vec<Time>,
        longest: Duration,
    }

    /// Runs a phase with `rate` client operations per second to its end. `hold` generates the duration of each
    /// operation, and each wake-up is late by up to `slack`.
    fn play(
        rate: f64,
        nemesis: NemesisSchedule,
        limit: Duration,
        threads: usize,
        mut hold: impl FnMut(&mut ChaCha8Rng) -> Duration,
        slack: Duration,
        seed: u64,
    ) -> InvocationTimes {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut threads = Threads::new(threads);
        let mut busy: Vec<(Time, usize)> = Vec::new();
        let mut now = Time::from_millis(3);
        let mut played = InvocationTimes::default();
        let mut clients = Stagger::at_rate(rate);
        let mut phase = MainPhase::new(clients.as_ref().map(Stagger::due), nemesis, limit, now);
        loop {
            for (_, thread) in busy.extract_if(.., |(until, _)| *until <= now) {
                threads.end(thread);
            }

            let step = phase.next(now, &threads, true, &mut rng);
            match step {
                PhaseStep::Over => {
                    assert!(threads.all_free(), "nothing is outstanding");
                    return played;
                }
                PhaseStep::Wait(until) => {
                    let completion = busy.iter().map(|(until, _)| *until).min();
                    let next = until
                        .into_iter()
                        .chain(completion)
                        .min()
                        .expect("a wait has a deadline or an outstanding operation");
                    now = next + slack.mul_f64(rng.random());
                }
                PhaseStep::Client => {
                    let thread = threads.round_robin().expect("a thread is free");
                    let took = hold(&mut rng);
                    threads.begin(thread);
                    busy.push((now + took, thread));
                    played.longest = played.longest.max(took);
                    played.clients.push(now);
                    let clients = clients.as_mut().expect("the rate is positive");
                    clients.dispatched(now, &mut rng);
                    phase.on_client_operation(now, Some(clients.due()));
                }
                PhaseStep::Nemesis(stream) => {
                    played.nemesis.push(now);
                    phase.on_nemesis_operation(stream, now, &mut rng);
                }
            }
        }
    }

    /// Like [`play`], with one thread and a fixed duration for all operations.
    fn play_alone(rate: f64, nemesis: NemesisSchedule, hold: Duration) -> InvocationTimes {
        play(rate, nemesis, LIMIT, 1, |_| hold, Duration::ZERO, 7)
    }

    /// Counts the client operations within the time limit by applying protocol §9 directly, without the scheduler. Each
    /// operation starts a random gap after its predecessor, or when a thread becomes free if that is later.
    fn expected_operations(
        rate: f64,
        threads: usize,
        mut hold: impl FnMut(&mut ChaCha8Rng) -> Duration,
        limit: Duration,
        seed: u64,
    ) -> usize {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut free_at = vec![0.0_f64; threads];
        let mut now = 0.0_f64;
        let mut count = 0;
        while now < limit.as_secs_f64() {
            count += 1;
            let longest_idle = free_at.iter_mut().min_by(|a, b| a.total_cmp(b)).expect("a thread");
            *longest_idle = now + hold(&mut rng).as_secs_f64();

            let next_free = free_at.iter().copied().min_by(f64::total_cmp).expect("a thread");
            let next_due = now + rng.random_range(0.0..2.0) / rate;
            now = next_free.max(next_due);
        }
        count
    }

    proptest! {
        #[test]
        #[expect(clippy::cast_precision_loss, reason = "the counts are far below 2^53")]
        fn clients_run_until_the_limit_regardless_of_the_nemesis(
            rate_log in -1.0..4.0_f64,
            threads in 1..30_usize,
            hold_us in prop_oneof![Just(0_u64), 1..1_000_u64, 1_000..300_000_u64, 1_000_000..5_000_000_u64],
            steady in any::<bool>(),
            nemesis in (0..4_usize, 0.05..30.0_f64),
            slack_us in prop_oneof![Just(0_u64), 1..3_000_u64],
            seed in any::<u64>(),
        ) {
            let rate = 10_f64.powf(rate_log);
            let limit = Duration::from_secs_f64((20_000.0 / rate).min(20.0));
            let slack = Duration::from_micros(slack_us);
            let hold = |rng: &mut ChaCha8Rng| {
                Duration::from_micros(if steady { hold_us } else { rng.random_range(0..=hold_us * 2) })
            };
            let interval = Duration::from_secs_f64(nemesis.1);
            let schedule = NemesisSchedule { streams: nemesis.0, interval };
            let played = play(rate, schedule, limit, threads, hold, slack, seed);
            let began = played.clients[0].min(*played.nemesis.first().unwrap_or(&played.clients[0]));
            let last = *played.clients.last().expect("the first one is due immediately");
            prop_assert!(played.clients.iter().chain(&played.nemesis).all(|at| at.since(began) < limit));
            // The last operation must be close to the limit, or there would have been time for another one.
            let gap = Duration::from_secs_f64(2.0 / rate).max(played.longest) + slack * 2;
            prop_assert!((last + gap).since(began) >= limit, "the last of {} at {last:?}", played.clients.len());
            if slack.is_zero() {
                let expected = expected_operations(rate, threads, hold, limit, !seed) as f64;
                // Allow six standard deviations of the sum of uniformly distributed gaps.
                let spread = 0.577 * expected.sqrt() * 6.0 + 3.0;
                prop_assert!((played.clients.len() as f64 - expected).abs() <= spread,
                    "{} operations, {expected} without a nemesis", played.clients.len());
            }
        }
    }

    fn gaps_ms(times: &[Time]) -> Vec<f64> {
        times.array_windows().map(|&[one, next]| next.since(one).as_secs_f64() * 1e3).collect()
    }

    #[test]
    #[expect(clippy::cast_precision_loss, reason = "the counts are far below 2^53")]
    fn gaps_are_uniform_up_to_twice_the_mean() {
        let times = play_alone(1000.0, NO_NEMESIS, Duration::ZERO).clients;
        let gaps = gaps_ms(&times);
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        let variance = gaps.iter().map(|gap| (gap - mean).powi(2)).sum::<f64>() / gaps.len() as f64;
        assert!((mean - 1.0).abs() < 0.02, "{mean}");
        assert!((variance.sqrt() - 0.577).abs() < 0.02, "{}", variance.sqrt());
        assert!(gaps.iter().all(|gap| *gap < 2.0));
        assert_eq!(times[0], Time::from_millis(3), "the first one is due immediately");
        assert!(times.iter().all(|time| time.since(times[0]) < LIMIT), "no operation starts after the limit");
    }

    #[test]
    fn time_lost_to_a_busy_thread_is_not_caught_up() {
        let gaps = gaps_ms(&play_alone(100.0, NO_NEMESIS, Duration::from_millis(50)).clients);
        assert!(gaps.iter().all(|gap| *gap >= 50.0));
        assert!(gaps.len() < 400);
    }

    #[test]
    fn the_nemesis_starts_immediately_and_follows_its_own_interval() {
        let interval = Duration::from_secs(1);
        let times = play_alone(100.0, NemesisSchedule { streams: 1, interval }, Duration::ZERO).nemesis;
        assert_eq!(times[0], Time::from_millis(3));
        assert!((10..35).contains(&times.len()), "{}", times.len());
    }

    #[test]
    fn a_busy_nemesis_is_skipped_and_ties_between_streams_are_random() {
        let phase = MainPhase::new(None, NemesisSchedule { streams: 2, interval: LIMIT }, LIMIT, Time::ZERO);
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        let threads = Threads::new(1);
        assert_eq!(phase.next(Time::ZERO, &threads, false, &mut rng), PhaseStep::Wait(Some(Time::ZERO + LIMIT)));
        let first: Vec<_> = (0..20).map(|_| phase.next(Time::ZERO, &threads, true, &mut rng)).collect();
        assert!(first.contains(&PhaseStep::Nemesis(0)) && first.contains(&PhaseStep::Nemesis(1)), "{first:?}");
    }

    #[test]
    fn at_rate_zero_the_phase_idles_until_the_limit() {
        let phase = MainPhase::new(None, NO_NEMESIS, LIMIT, Time::from_millis(3));
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        let (threads, end) = (Threads::new(1), Time::from_millis(20_003));
        assert_eq!(phase.next(Time::from_millis(3), &threads, true, &mut rng), PhaseStep::Wait(Some(end)));
        assert_eq!(phase.next(end, &threads, true, &mut rng), PhaseStep::Over);
        assert!(play_alone(0.0, NO_NEMESIS, Duration::ZERO).clients.is_empty());
    }
}
