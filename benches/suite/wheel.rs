//! Compares the timer wheel with a binary heap: arming timers, expiring them, and doing both while many other timers
//! are pending.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use criterion::measurement::WallTime;
use criterion::{BatchSize, BenchmarkGroup, Criterion, Throughput};
use gossip_gloomers::time::Time;
use gossip_gloomers::wheel::Wheel;

/// The number of timers that fire in one iteration.
const TIMERS_PER_ITERATION: u32 = 1024;

/// A timer queue. Timers with equal deadlines must fire in the order in which they were armed.
trait Timers: Default {
    fn arm(&mut self, at: u64, timer: u32);
    fn next_deadline(&self) -> Option<u64>;
    fn pop(&mut self, now: u64) -> Option<u32>;
}

impl Timers for Wheel<u32> {
    fn arm(&mut self, at: u64, timer: u32) {
        Wheel::arm(self, Time::from_nanos(at), timer);
    }

    fn next_deadline(&self) -> Option<u64> {
        self.deadline().map(Time::as_nanos)
    }

    fn pop(&mut self, now: u64) -> Option<u32> {
        Wheel::pop(self, Time::from_nanos(now)).map(|(_, timer)| timer)
    }
}

#[derive(Default)]
struct Heap {
    entries: BinaryHeap<Reverse<(u64, u64, u32)>>,
    armed: u64,
}

impl Timers for Heap {
    fn arm(&mut self, at: u64, timer: u32) {
        self.armed += 1;
        self.entries.push(Reverse((at, self.armed, timer)));
    }

    fn next_deadline(&self) -> Option<u64> {
        self.entries.peek().map(|Reverse((at, ..))| *at)
    }

    fn pop(&mut self, now: u64) -> Option<u32> {
        if self.next_deadline()? > now {
            return None;
        }
        self.entries.pop().map(|Reverse((.., timer))| timer)
    }
}

/// A workload in which each timer is rearmed as soon as it fires.
#[derive(Default)]
struct Load<T> {
    timers: T,
    random: u64,
    now: u64,
}

impl<T: Timers> Load<T> {
    fn new(waiting: u32) -> Self {
        let mut load = Self { timers: T::default(), random: 7, now: 0 };
        for timer in 0..waiting {
            load.arm(timer);
        }
        load
    }

    /// Arms a timer for 1 to 1,049 ms from now. The delay is in whole microseconds, like the timers of real nodes.
    fn arm(&mut self, timer: u32) {
        const MIN_DELAY_NANOS: u64 = 1_000_000;
        let extra_micros = self.draw_20_bits();
        self.timers.arm(self.now + MIN_DELAY_NANOS + extra_micros * 1000, timer);
    }

    /// Advances Knuth's linear congruential generator, and returns its highest bits.
    fn draw_20_bits(&mut self) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.random >> (u64::BITS - 20)
    }

    /// Fires and rearms the timers of one iteration in deadline order, and returns a hash of that order.
    fn fire_and_rearm(&mut self) -> u64 {
        let mut fired = 0;
        let mut hash = 0_u64;
        while fired < TIMERS_PER_ITERATION {
            self.now = self.timers.next_deadline().expect("every timer is rearmed");
            while let Some(timer) = self.timers.pop(self.now) {
                hash = extend_hash(hash, timer);
                self.arm(timer);
                fired += 1;
            }
        }
        hash
    }

    /// Fires all timers, and returns a hash of the order in which they fired.
    fn drain(&mut self) -> u64 {
        let mut hash = 0_u64;
        while let Some(at) = self.timers.next_deadline() {
            while let Some(timer) = self.timers.pop(at) {
                hash = extend_hash(hash, timer);
            }
        }
        hash
    }
}

fn extend_hash(hash: u64, timer: u32) -> u64 {
    hash.wrapping_mul(31).wrapping_add(timer.into())
}

fn arm<T: Timers>(group: &mut BenchmarkGroup<'_, WallTime>, contender: &str) {
    group.bench_function(contender, |bencher| bencher.iter(|| Load::<T>::new(TIMERS_PER_ITERATION)));
}

fn expire<T: Timers>(group: &mut BenchmarkGroup<'_, WallTime>, contender: &str) {
    group.bench_function(contender, |bencher| {
        bencher.iter_batched_ref(|| Load::<T>::new(TIMERS_PER_ITERATION), Load::drain, BatchSize::SmallInput);
    });
}

pub(crate) fn bench(criterion: &mut Criterion) {
    arm_and_expire(criterion);
    for waiting in [32, 1024, 32_768] {
        churn(criterion, waiting);
    }
}

/// Times arming and expiring separately, after checking that both queues fire in the same order.
fn arm_and_expire(criterion: &mut Criterion) {
    let wheel_order = Load::<Wheel<u32>>::new(TIMERS_PER_ITERATION).drain();
    let heap_order = Load::<Heap>::new(TIMERS_PER_ITERATION).drain();
    assert_eq!(wheel_order, heap_order);

    let mut group = criterion.benchmark_group(format!("wheel/arm/{TIMERS_PER_ITERATION}"));
    group.throughput(Throughput::Elements(TIMERS_PER_ITERATION.into()));
    arm::<Wheel<u32>>(&mut group, "ours");
    arm::<Heap>(&mut group, "binary_heap");
    group.finish();

    let mut group = criterion.benchmark_group(format!("wheel/expire/{TIMERS_PER_ITERATION}"));
    group.throughput(Throughput::Elements(TIMERS_PER_ITERATION.into()));
    expire::<Wheel<u32>>(&mut group, "ours");
    expire::<Heap>(&mut group, "binary_heap");
    group.finish();
}

/// Times firing and rearming with `waiting` pending timers, after checking that both queues fire in the same order.
fn churn(criterion: &mut Criterion, waiting: u32) {
    let mut wheel = Load::<Wheel<u32>>::new(waiting);
    let mut heap = Load::<Heap>::new(waiting);
    for _ in 0..10 {
        assert_eq!(wheel.fire_and_rearm(), heap.fire_and_rearm());
    }

    let mut group = criterion.benchmark_group(format!("wheel/churn/{waiting}"));
    group.throughput(Throughput::Elements(TIMERS_PER_ITERATION.into()));
    group.bench_function("ours", |bencher| bencher.iter(|| wheel.fire_and_rearm()));
    group.bench_function("binary_heap", |bencher| bencher.iter(|| heap.fire_and_rearm()));
    group.finish();
}
