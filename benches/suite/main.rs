//! All criterion benchmarks in one binary. For example, `cargo bench --bench suite -- codec` runs one subject.
//!
//! Benchmark IDs have the form `subject/case/contender`. Each case compares our code with a naive baseline. Both
//! versions do the complete job, and their results are checked against each other before they are timed.

#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/bare_node.rs"]
mod bare_node;
mod codec;
mod contender;
mod engine;
mod gossip;
#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/gossip_meta.rs"]
mod gossip_meta;
mod pipe;
#[path = "../programs.rs"]
mod programs;
mod wheel;

use criterion::Criterion;

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    codec::bench(&mut criterion);
    engine::bench(&mut criterion);
    gossip::bench(&mut criterion);
    pipe::bench(&mut criterion);
    wheel::bench(&mut criterion);
    criterion.final_summary();
}
