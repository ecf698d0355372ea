//! Runs the tests that the examples contain. With `test = true` in the manifest, `cargo test` would link each example
//! as a test program, and would not build it as a node.

#![expect(dead_code, reason = "nothing calls their `main` functions")]

#[path = "../../examples/batched_gossip.rs"]
mod batched_gossip;
#[path = "../../examples/durable_set.rs"]
mod durable_set;
#[path = "../../examples/lock_service.rs"]
mod lock_service;
#[path = "../../examples/raft.rs"]
mod raft;
#[path = "../../examples/removable_set.rs"]
mod removable_set;
#[path = "../../examples/timer.rs"]
mod timer;
#[path = "../../examples/transactions_on_lin_kv/main.rs"]
mod transactions_on_lin_kv;
