//! Tests that a node made from a handler function allocates no more than one that implements `Node`.
#![cfg(feature = "simulation")]

use std::time::Duration;

use gossip_gloomers::nodes::Echo;
use gossip_gloomers::simulation::{Cluster as _, Simulation};
use gossip_gloomers::{Json, requests};
use test_support::allocations::allocations;
use test_support::bare_node::init;

/// Returns the number of allocations during 10,000 simulated echoes, after a warm-up of 1,000. The count includes the
/// simulator's own allocations.
fn cost_in_virtual_time(simulation: &Simulation) -> u64 {
    let mut cluster = simulation.clone().nodes(1).cluster().expect("the node needs no arguments");
    cluster.start(0).expect("a simulated process starts");
    cluster.deliver(0, init(0, 1).as_bytes());
    let mut replies = 0;
    let mut echo = |times: usize| {
        for _ in 0..times {
            cluster.deliver(
                0,
                b"{\"src\":\"c1\",\"dest\":\"n0\",\"body\":{\"type\":\"echo\",\"echo\":[1],\"msg_id\":1}}\n",
            );
            let until = cluster.now() + Duration::from_millis(1);
            cluster.wait(Some(until), &mut |_, _, _| replies += 1).expect("the wait is not interrupted");
        }
    };
    echo(1_000);
    let cost = allocations(|| echo(10_000));
    assert_eq!(replies, 11_001, "every request must get a reply");
    cost
}

#[test]
fn a_handler_function_allocates_no_more_than_the_echo_node() {
    requests! { enum Request<'a> { "echo" => Echo { echo: Json<'a> } } }

    let function = Simulation::of_handler::<Request>(|request, node| match request {
        Request::Echo { echo } => node.reply("echo_ok").field("echo", echo).end(),
    });
    assert_eq!(cost_in_virtual_time(&function), cost_in_virtual_time(&Simulation::of::<Echo>()));
}
