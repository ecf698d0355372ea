//! Tests that a test can match on the reason why its simulation was halted.

use std::time::Duration;

use gossip_gloomers::simulation::{Halt, Simulation, TestError, Workload};
use gossip_gloomers::{Handle, requests};

requests! { enum Request<'a> { "echo" => Echo { echo: &'a str }, "ping" => Ping {} } }

/// Pings all peers for every message, even for a ping.
#[expect(clippy::needless_pass_by_value, reason = "the signature of a handler")]
fn flooding(request: Request, node: &mut Handle) {
    node.others().for_each(|peer| node.send(peer, "ping").end());
    if let Request::Echo { echo } = request {
        node.reply("echo_ok").field("echo", echo).end();
    }
}

#[test]
fn a_test_can_match_on_a_flood() {
    let simulation = Simulation::of_handler::<Request>(flooding).nodes(3).time_limit(Duration::from_secs(2));
    let error = simulation.run(Workload::Echo).expect_err("the flood aborts the test");
    let TestError::Halt(Halt::Flooded(evidence)) = &error else { panic!("{error:?}") };
    let advice = "Check for messages that are forwarded or retried in an endless loop";
    assert_eq!(error.to_string(), format!("the nodes flooded the network: {evidence}. {advice}"));
}
