//! The criterion benchmarks, which a plain `cargo bench` runs. `cargo bench -- codec` runs one subject.
//!
//! Benchmark IDs have the form `subject/case/contender`. A rival is written as an expert would write it, unless its
//! name is `naive`. The contenders' results are checked against each other before they are timed.

#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/bare_node.rs"]
mod bare_node;
mod codec;
mod gossip;
#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/gossip_meta.rs"]
mod gossip_meta;
mod lines;
mod wheel;

use std::time::Duration;

use criterion::Criterion;

// With criterion's defaults, each case would take about ten seconds. Its options, such as `--measurement-time`,
// override these values.
const WARM_UP_TIME: Duration = Duration::from_millis(200);
const MEASUREMENT_TIME: Duration = Duration::from_millis(600);
const SAMPLES: usize = 20;
const BOOTSTRAP_RESAMPLES: usize = 10_000;

fn main() {
    let mut criterion = Criterion::default()
        .warm_up_time(WARM_UP_TIME)
        .measurement_time(MEASUREMENT_TIME)
        .sample_size(SAMPLES)
        .nresamples(BOOTSTRAP_RESAMPLES)
        .configure_from_args();
    codec::bench(&mut criterion);
    gossip::bench(&mut criterion);
    wheel::bench(&mut criterion);
    criterion.final_summary();
}
