//! Checks what the manual says about the cost of the examples, and its benchmark for a user's node.

use std::process::Command;

use test_support::bare_node::init;
use test_support::host::line;
use test_support::{built, tools};

/// Returns the number of allocations in a whole run of an example. It gets `first` once, and then `repeated`.
fn allocations(example: &str, first: &str, repeated: &str, repeats: usize) -> u64 {
    let input = tempfile::NamedTempFile::new().expect("create a file");
    std::fs::write(&input, init(0, 2) + first + &repeated.repeat(repeats)).expect("write the requests");
    let mut valgrind = tools::command("valgrind");
    valgrind.arg(built::example(example)).stdin(input.reopen().expect("open the requests"));
    let log = String::from_utf8_lossy_owned(valgrind.output().expect("run valgrind").stderr);
    let (_, usage) = log.split_once("total heap usage: ").expect(&log);
    let (count, _) = usage.split_once(' ').expect(usage);
    count.replace(',', "").parse().expect(count)
}

#[test]
#[ignore = "needs valgrind; run by .ci/thorough"]
fn a_borrowed_reply_and_a_borrowed_batch_need_no_allocation() {
    if !tools::has("the allocations of the examples", "valgrind") {
        return;
    }
    let broadcast = |value| line("c1", "n0", &format!(r#"{{"type":"broadcast","message":{value},"msg_id":1}}"#));
    let values: String = (0..100).map(broadcast).collect();
    for (example, request) in [
        ("single_node_broadcast", line("c1", "n0", r#"{"type":"read","msg_id":1}"#)),
        ("broadcast_with_callbacks", line("n1", "n0", r#"{"type":"gossip","batch":[1,2,3],"log_length":3}"#)),
    ] {
        let [few, many] = [1000, 2000].map(|repeats| allocations(example, &values, &request, repeats));
        assert!(many < few + 10, "{example} has {few} allocations for 1,000 requests, and {many} for 2,000");
    }
}

#[test]
fn the_benchmark_for_a_users_node_times_a_successful_reply_with_a_peer() {
    let output = Command::new(built::example("benchmark")).output().expect("run the example");
    let printed = String::from_utf8_lossy_owned(output.stdout);
    for part in [" per message\n", r#""type":"gossip_ok""#, r#""origin":"n1","count":3"#] {
        assert!(printed.contains(part), "{printed}");
    }
}
