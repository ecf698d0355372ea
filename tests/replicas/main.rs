//! Tests the replicated logs on in-process nodes, using a faulty network and an oracle that inspects every message.
//!
//! `SEEDS=10000 cargo test --test replicas` runs each test with that many seeds instead of its default.
//! `SEED=17 cargo test --test replicas TEST_NAME` replays a single seed.

// The tests use the name that users see.
extern crate gossip_gloomers_runtime as gossip_gloomers;

mod any_text;
mod backlog;
mod convergence;
mod costs;
mod decode;
mod direct;
mod earlier;
mod exhaustive;
mod failover_costs;
mod fault_plan;
mod faults;
mod forgetful;
mod hubs;
mod incarnations;
mod incidents;
mod lasting_cuts;
mod late;
mod limits;
mod logs;
mod losses;
mod memory;
mod merging;
mod network;
mod offsets;
mod old_incarnations;
mod oracle;
mod overload;
mod plans;
mod quiet;
mod rare_faults;
mod recording_node;
mod redundancy;
mod routes;
mod seeds;
mod slow_raft;
mod slow_reader;
mod slowest_recovery;
mod snapshots;
mod stability;
mod staleness;
mod start_costs;
mod transactions;

use std::time::Duration;

/// The longest time that an operation waits at a node for the next gossip round.
const MAX_ROUND_WAIT: Duration = Duration::from_millis(380);
