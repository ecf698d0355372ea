//! Compiles the examples of earlier releases that have since been replaced, and runs their tests.

#![expect(dead_code, reason = "nothing calls their `main` functions")]

#[path = "earlier/21ca1152/examples/broadcast.rs"]
mod broadcast;
#[path = "earlier/21ca1152/examples/counter_on_seq_kv.rs"]
mod counter_on_seq_kv;
#[path = "earlier/21ca1152/examples/my_gossip.rs"]
mod my_gossip;
