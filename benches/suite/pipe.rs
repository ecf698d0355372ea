//! Benchmarks the throughput and round-trip time of nodes that run as child processes. `cargo bench --bench race` takes
//! the same measurements in interleaved rounds and prints one table.

use std::time::Duration;

use criterion::{Criterion, Throughput};

use crate::contender::{BATCH, MESSAGE_IDS, batch, check_one, contenders, echo};

pub(crate) fn bench(criterion: &mut Criterion) {
    let contenders = contenders();
    let batch = batch();
    let mut group = criterion.benchmark_group("pipe/throughput");
    group.throughput(Throughput::Elements(BATCH)).sample_size(10);
    for contender in &contenders {
        let mut node = contender.start();
        let mut replies = Vec::new();
        group.bench_function(contender.name, |bencher| {
            bencher.iter_custom(|iterations| {
                let run = |_| {
                    replies.clear();
                    let duration = node.exchange(batch.as_bytes(), 1, &mut replies);
                    contender.check(&replies);
                    duration
                };
                (0..iterations).map(run).sum::<Duration>()
            });
        });
    }
    group.finish();

    let message = echo(MESSAGE_IDS.start);
    let mut group = criterion.benchmark_group("pipe/pingpong");
    for contender in &contenders {
        let mut node = contender.start();
        group.bench_function(contender.name, |bencher| {
            bencher.iter(|| check_one(node.request(message.as_bytes()), MESSAGE_IDS.start));
        });
    }
    group.finish();
}
