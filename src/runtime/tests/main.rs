//! Integration tests that run the runtime in this process: the event loop, the engine, the replicated logs and the
//! built-in nodes. They compute a lot, so they belong to this crate, which is optimized in tests. `tests/nodes.rs` at
//! the root of the repository tests the nodes as processes.

// The tests use the name that users see.
extern crate gossip_gloomers_runtime as gossip_gloomers;

mod bounds;
mod engine;
mod event_loop;
mod g_counter;
mod hostile_input;
mod kv;
mod no_alloc;
mod own_records;
mod pauses;
mod replicas;
mod round_trips;
mod serde_bodies;
mod tasks;
mod test_node;
