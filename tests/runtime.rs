//! Integration tests for the runtime: the event loop, the engine, the replicated logs, storage and the built-in nodes.

mod allocations;
mod bare_node;
mod bounds;
mod engine;
mod event_loop;
mod g_counter;
mod host;
mod hostile_input;
mod kv;
mod no_alloc;
mod own_records;
mod patience;
mod protocol;
mod replicas;
mod skip;
mod storage;
