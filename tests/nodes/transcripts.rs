//! Replays node input recorded under the real Maelstrom to the built-in nodes.
//!
//! Each client request must get exactly one well-formed reply, even though the input also contains the internal
//! messages of another implementation. Simulated services handle the nodes' service requests.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::sync::mpsc;
use std::thread;

use test_support::protocol::{self, Participants, SentMessage, is_valid_reply, message};
use test_support::recordings::{Run, runs};

use chacha20::ChaCha8Rng;
use chacha20::rand_core::SeedableRng as _;
use gossip_gloomers::simulation::Services;
use gossip_gloomers::time::Time;
use serde_json::Value;
use serde_json::value::RawValue;

/// Returns the path of the node binary for `workload`.
fn program(workload: &str) -> &'static str {
    match workload {
        "echo" => env!("CARGO_BIN_EXE_echo"),
        "unique-ids" => env!("CARGO_BIN_EXE_unique-ids"),
        "broadcast" => env!("CARGO_BIN_EXE_broadcast"),
        "g-set" => env!("CARGO_BIN_EXE_g-set"),
        "g-counter" => env!("CARGO_BIN_EXE_g-counter"),
        "pn-counter" => env!("CARGO_BIN_EXE_pn-counter"),
        "kafka" => env!("CARGO_BIN_EXE_kafka"),
        "lin-kv" => env!("CARGO_BIN_EXE_lin-kv"),
        "txn-list-append" => env!("CARGO_BIN_EXE_txn-list-append"),
        "txn-rw-register" => env!("CARGO_BIN_EXE_txn"),
        _ => panic!("there is no node for {workload}"),
    }
}

/// Replays the recorded input of the node `me` and checks the replies.
fn replay(run: &Run, me: &str) {
    let text = run.file(&format!("{me}.in.jsonl"));
    let entry = |line| serde_json::from_str::<BTreeMap<&str, &RawValue>>(line).expect("a line of a transcript");
    let lines: Vec<_> = text.lines().map(|line| entry(line)["msg"].get()).collect();

    let mut participants = Participants::new([]);
    let mut requests = BTreeMap::new();
    for line in &lines {
        let message: Value = serde_json::from_str(line).expect("a message");
        let src = message["src"].as_str().expect("a sender");
        participants.add(src);
        for id in message["body"]["node_ids"].as_array().into_iter().flatten() {
            participants.add(id.as_str().expect("a node ID"));
        }
        if src.starts_with('c') {
            let msg_id = message["body"]["msg_id"].as_i64().expect("a request has a msg_id");
            let duplicate = requests.insert((src.to_owned(), msg_id), message["body"].clone());
            assert_eq!(duplicate, None);
        }
    }
    assert!(!requests.is_empty());

    drive_node(program(run.workload()), &lines, |sent| {
        participants.assert_addressed(me, std::slice::from_ref(sent));
        if sent.dest.starts_with('c') {
            let id = sent.integer("in_reply_to").expect("a reply has in_reply_to");
            let request = requests.remove(&(sent.dest.clone(), id));
            let request = request.unwrap_or_else(|| panic!("there is no request for {sent:?}"));
            assert!(is_valid_reply(&request, sent), "{sent:?} is not a valid reply to {request}");
        }
        !requests.is_empty()
    });
    assert_eq!(requests.len(), 0, "requests without a reply: {requests:?}");
}

/// Writes `lines` to a node, handles its service requests, and passes every message that it sends to `on_message`.
///
/// The node's stdin is closed once `on_message` returns `false`. Any remaining messages are still passed to it.
#[expect(clippy::disallowed_methods, reason = "writes block until the node reads, so they need their own thread")]
fn drive_node(program: &str, lines: &[&str], mut on_message: impl FnMut(&SentMessage) -> bool) {
    let mut child = protocol::spawn(program);
    let mut stdin = child.stdin.take().expect("the stream is piped");
    let stdout = child.stdout.take().expect("the stream is piped");
    let (input, texts) = mpsc::channel::<String>();
    let writer = thread::spawn(move || {
        for text in texts {
            stdin.write_all(text.as_bytes()).expect("the node reads all of its input");
        }
    });
    input.send(lines.join("\n") + "\n").expect("the writer thread is running");

    // Dropping the sender ends the writer, which closes the node's stdin.
    let mut input = Some(input);
    let mut services = Services::new(ChaCha8Rng::seed_from_u64(7));
    for line in BufReader::new(stdout).lines() {
        let sent = message(&line.expect("valid UTF-8")).expect("Maelstrom accepts the message");
        if let Some(input) = &input
            && let Some(response) = service_response(&mut services, &sent)
        {
            input.send(response).expect("the writer thread is running");
        }
        if !on_message(&sent) {
            input = None;
        }
    }

    drop(input);
    writer.join().expect("the writer thread does not panic");
    assert!(child.wait().expect("wait for the child process").success());
}

/// Returns the line with which a service answers `request`, or `None` if the message is not for a service.
fn service_response(services: &mut Services, request: &SentMessage) -> Option<String> {
    let SentMessage { src: node, dest: service, body } = request;
    let index = Services::NAMES.iter().position(|name| name == service)?;
    let body = serde_json::to_string(body).expect("valid JSON");
    let response = services.handle(index, node, &body, Time::ZERO).expect("the service supports the request");
    Some(format!("{{\"id\":1,\"src\":\"{service}\",\"dest\":\"{node}\",\"body\":{response}}}\n"))
}

#[test]
fn each_recorded_request_gets_one_well_formed_reply() {
    // A node that needs a majority cannot reply alone.
    let needs_majority = |run: &Run| ["lin-kv", "txn-list-append"].contains(&run.workload());
    // Nodes mostly wait, so all runs are replayed at once.
    thread::scope(|scope| {
        for run in runs().into_iter().filter(|run| !needs_majority(run)) {
            let builder = thread::Builder::new().name(run.name());
            builder
                .spawn_scoped(scope, move || run.nodes().iter().for_each(|me| replay(&run, me)))
                .expect("spawn a thread");
        }
    });
}
