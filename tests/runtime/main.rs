//! Integration tests that run the runtime in this process: the event loop, the engine, tasks and the built-in nodes.
//! This program is not optimized, so a test that simulates a cluster for long belongs in `tests/replicas`.

// The tests use the name that users see.
extern crate gossip_gloomers_runtime as gossip_gloomers;

mod bounds;
mod engine;
mod event_loop;
mod exact_values;
mod g_counter;
mod hostile_input;
mod kv;
mod no_alloc;
mod own_records;
mod pauses;
mod restarts;
mod round_trips;
mod serde_bodies;
mod tasks;
mod test_node;
