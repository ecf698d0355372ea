//! Benchmarks parsing Maelstrom's lines and writing messages, through the code that a node runs.

mod case;
mod parse;
mod write;

use std::time::Instant;

use criterion::{Criterion, Throughput};

#[expect(clippy::disallowed_methods, reason = "benches measure time")]
pub(crate) fn bench(criterion: &mut Criterion) {
    for case in parse::cases().into_iter().chain(write::cases()) {
        let mut group = criterion.benchmark_group(format!("codec/{}", case.name));
        group.throughput(Throughput::Bytes(case.line_length as u64));
        for mut contender in case.contenders {
            group.bench_function(contender.name, |bencher| {
                bencher.iter_custom(|messages| {
                    let start = Instant::now();
                    (contender.run)(messages);
                    start.elapsed()
                });
            });
        }
        group.finish();
    }
}
