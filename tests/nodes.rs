//! Integration tests of nodes as programs: their storage, their command lines, and how they handle invalid input.

#[path = "../src/runtime/tests/allocations.rs"]
mod allocations;
#[path = "../src/runtime/tests/bare_node.rs"]
mod bare_node;
#[path = "../src/runtime/tests/hostile_input/corpus.rs"]
mod corpus;
mod handler_allocations;
#[path = "../src/runtime/tests/host.rs"]
mod host;
mod hostile_input;
mod node_help;
#[path = "../src/runtime/tests/protocol.rs"]
mod protocol;
mod served;
mod skip;
mod storage;
mod tools;
