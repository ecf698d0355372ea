//! Compiles unchanged copies of examples from earlier releases, and runs their tests.

#![expect(dead_code, reason = "nothing calls their `main` functions")]

#[path = "../earlier/21ca1152/examples/broadcast.rs"]
mod broadcast;
#[path = "../earlier/21ca1152/examples/counter_on_seq_kv.rs"]
mod counter_on_seq_kv;
#[path = "../earlier/21ca1152/examples/my_gossip.rs"]
mod my_gossip;

#[path = "../earlier/e22a2617/examples/counter_with_callbacks.rs"]
mod counter_with_callbacks;
#[path = "../earlier/e22a2617/examples/durable_set.rs"]
mod durable_set;
#[path = "../earlier/e22a2617/examples/kafka_on_lin_kv.rs"]
mod kafka_on_lin_kv;
#[path = "../earlier/e22a2617/examples/reliable_broadcast.rs"]
mod reliable_broadcast;

#[path = "../earlier/cd84c258/examples/batched_gossip.rs"]
mod batched_gossip;
#[path = "../earlier/cd84c258/examples/ids_in_blocks.rs"]
mod ids_in_blocks;
#[path = "../earlier/cd84c258/examples/raft.rs"]
mod raft;
#[path = "../earlier/cd84c258/examples/registers_on_lin_kv.rs"]
mod registers_on_lin_kv;

#[path = "../earlier/d2386ab4/examples/batched_gossip.rs"]
mod batched_gossip_d2386ab4;
#[path = "../earlier/d2386ab4/examples/raft.rs"]
mod raft_d2386ab4;
#[path = "../earlier/d2386ab4/examples/registers_on_lin_kv.rs"]
mod registers_on_lin_kv_d2386ab4;
