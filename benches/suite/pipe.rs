//! Benchmarks the throughput and round-trip time of nodes that run as child processes. `cargo bench --bench race` takes
//! the same measurements in interleaved rounds and prints one table.

use std::cell::LazyCell;
use std::ops::Deref;
use std::time::Duration;

use criterion::{Criterion, Throughput};

use crate::contender::{BATCH, Contender, MESSAGE_IDS, NAMES, batch, check_one, echo};

pub(crate) fn bench(criterion: &mut Criterion) {
    let contenders = NAMES.map(|name| (name, LazyCell::new(move || Contender::named(name))));
    throughput(criterion, &contenders);
    ping_pong(criterion, &contenders);
}

/// Times whole batches. The replies are checked outside the measured time.
fn throughput(criterion: &mut Criterion, contenders: &[(&str, impl Deref<Target = Contender>)]) {
    let batch = batch();
    let mut group = criterion.benchmark_group("pipe/throughput");
    group.throughput(Throughput::Elements(BATCH)).sample_size(10);

    for (name, contender) in contenders {
        // The node starts on first use, so that a filter which skips the benchmark also skips the build.
        let mut node = None;
        let mut replies = Vec::new();
        group.bench_function(*name, |bencher| {
            let node = node.get_or_insert_with(|| contender.start());
            bencher.iter_custom(|iterations| {
                let mut elapsed = Duration::ZERO;
                for _ in 0..iterations {
                    replies.clear();
                    elapsed += node.exchange(batch.as_bytes(), &mut replies);
                    contender.check(&replies);
                }
                elapsed
            });
        });
    }
    group.finish();
}

/// Times single round trips.
fn ping_pong(criterion: &mut Criterion, contenders: &[(&str, impl Deref<Target = Contender>)]) {
    let message = echo(MESSAGE_IDS.start);
    let mut group = criterion.benchmark_group("pipe/pingpong");
    for (name, contender) in contenders {
        // The node starts on first use, so that a filter which skips the benchmark also skips the build.
        let mut node = None;
        group.bench_function(*name, |bencher| {
            let node = node.get_or_insert_with(|| contender.start());
            bencher.iter(|| check_one(node.request(message.as_bytes()), MESSAGE_IDS.start));
        });
    }
    group.finish();
}
