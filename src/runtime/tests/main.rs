//! Integration tests that run the runtime in this process: the event loop, the engine, the replicated logs and the
//! built-in nodes. They compute a lot, so they belong to this crate, which is optimized in tests. `tests/nodes.rs` at
//! the root of the repository tests the nodes as processes.

// The tests use the name that users see, and so do the benchmarks that share some of these files.
extern crate gossip_gloomers_runtime as gossip_gloomers;

mod allocations;
mod bare_node;
mod bounds;
mod engine;
mod event_loop;
mod g_counter;
mod gossip_meta;
mod host;
mod hostile_input;
mod kv;
mod no_alloc;
mod own_records;
#[path = "../../../tests/patience.rs"]
mod patience;
mod pauses;
mod protocol;
mod replicas;
mod round_trips;
mod serde_bodies;
#[path = "../../../tests/skip.rs"]
mod skip;
mod tasks;
mod test_node;
