//! Tests node processes with invalid input. A node must keep running, and its errors must quote only the start of a
//! rejected input and state its full length.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::Value;
use test_support::corpus::{GIANT, MAX_OUTPUT, corpus, giant};
use test_support::host::{init, line};
use test_support::protocol::{self, SentMessage, assert_addressed, is_valid_reply, messages};

/// Runs a node binary with the given input and returns the messages that it prints.
fn sent_by(program: &str, input: &[u8]) -> Vec<SentMessage> {
    let sent = messages(&protocol::output_of(program, input));
    assert_addressed(&sent);
    sent
}

#[test]
fn node_processes_survive_the_whole_corpus_in_one_burst() {
    let garbage: Vec<u8> = corpus().into_iter().flat_map(|line| [line.as_slice(), b"\n"].concat()).collect();
    let start = init("c0", "n0", &["n0", "n1", "n2"]);
    for (program, body) in [
        (env!("CARGO_BIN_EXE_echo"), r#"{"type":"echo","msg_id":1,"echo":"still here"}"#),
        (env!("CARGO_BIN_EXE_unique-ids"), r#"{"type":"generate","msg_id":1}"#),
        (env!("CARGO_BIN_EXE_broadcast"), r#"{"type":"read","msg_id":1}"#),
    ] {
        // The final line is sent without a newline.
        let valid = line("c99", "n0", body);
        let sent = sent_by(
            program,
            &[start.as_bytes(), &garbage, start.as_bytes(), &garbage, valid.trim_end().as_bytes()].concat(),
        );
        let request: Value = serde_json::from_str(body).expect("the request is valid JSON");
        let replies: Vec<_> = sent.iter().filter(|message| message.dest == "c99").collect();
        assert!(replies.len() == 1 && is_valid_reply(&request, replies[0]), "{replies:?}");
    }
}

#[test]
fn a_node_process_survives_very_long_lines_and_carriage_returns() {
    let giant = format!(r#"{{"type":"echo","msg_id":1,"echo":"{}"}}"#, "é".repeat(5_000_000));
    let text = init("c0", "n0", &["n0"])
        + &line("c1", "n0", &giant)
        + &"x".repeat(10_000_000)
        + "\n"
        + &line("c1", "n0", &giant);
    let text = text.replace('\n', "\r\n") + &line("c2", "n0", r#"{"type":"echo","msg_id":2,"echo":2}"#);
    let sent = sent_by(env!("CARGO_BIN_EXE_echo"), text.as_bytes());
    let sizes: Vec<_> =
        sent.iter().map(|reply| reply.body.get("echo").map_or(0, |echo| echo.to_string().len())).collect();
    assert_eq!(sizes, [0, 10_000_002, 10_000_002, 1]);
}

/// Runs a program with the given input and returns its stdout and stderr.
fn output(program: &str, arguments: &[&str], input: String) -> (String, String) {
    let mut command = Command::new(program);
    command.args(arguments).env("RUST_LOG", "trace");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut to = child.stdin.take().expect("stdin is piped");
    let writer = std::thread::Builder::new().spawn(move || to.write_all(input.as_bytes()));
    let output = child.wait_with_output().expect("the program exits at EOF");
    // A program that rejects its arguments does not read its input.
    let _ = writer.expect("spawn a thread").join().expect("the writer does not panic");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    (text(output.stdout), text(output.stderr))
}

/// Sends `init` followed by the long line `bad`, and asserts that the error is short and includes the length.
fn assert_brief(program: &str, bad: &str) {
    let start = init("c0", "n0", &["n0"]);
    let (stdout, stderr) = output(program, &[], format!("{start}{bad}"));
    let shown: String = bad.chars().filter(|character| *character != 'é').collect();
    assert!(!stderr.is_empty(), "{shown} is not reported");
    assert!(
        stderr.len() <= MAX_OUTPUT && stdout.len() <= MAX_OUTPUT,
        "{shown}: {} and {} bytes",
        stdout.len(),
        stderr.len()
    );
    let length = stderr.split(|character: char| !character.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    assert!(
        length.max().is_some_and(|length: usize| length >= GIANT),
        "{shown}: the error does not state the length: {stderr}"
    );
}

#[test]
fn every_rejection_is_brief_on_stderr_and_in_the_reply() {
    let giant = giant();
    let body = |body: &str| line("c1", "n0", &body.replace('#', &giant));
    let (kafka, counter, txn) =
        (env!("CARGO_BIN_EXE_kafka"), env!("CARGO_BIN_EXE_pn-counter"), env!("CARGO_BIN_EXE_txn"));
    for (program, bad) in [
        (counter, body(r##"{"type":"#","msg_id":1}"##)),
        (counter, body(r##"{"type":"#"}"##)),
        (counter, body(r##"{"type":"add","delta":"#","msg_id":1}"##)),
        (counter, line(&giant, "n0", r#"{"type":"read","msg_id":1}"#)),
        (counter, line(&giant, "n0", &format!(r#"{{"type":"{giant}","msg_id":1}}"#))),
        (counter, line("n1", &giant, &format!(r#"{{"type":"{giant}","msg_id":1}}"#))),
        (counter, format!("{giant}\n")),
        (counter, format!("{{\"src\":\"{giant}\"}}\n")),
        (counter, format!("{{\"src\":\"c1\",\"dest\":\"n0\",\"body\":\"{giant}\"}}\n")),
        (kafka, body(r##"{"type":"#","msg_id":1}"##)),
        (txn, body(r##"{"type":"#","txn":"#","msg_id":1}"##)),
    ] {
        assert_brief(program, &bad);
    }
}

#[test]
fn a_rejected_init_and_a_rejected_argument_are_reported_briefly() {
    let (giant, program) = (giant(), env!("CARGO_BIN_EXE_broadcast"));
    for bad in [
        line("c0", &giant, r#"{"type":"init","node_id":"n0","node_ids":["n0"],"msg_id":1}"#),
        line("c0", "n0", &format!(r#"{{"type":"init","node_id":"{giant}","node_ids":["{giant}"],"msg_id":1}}"#)),
        line("c0", "n0", &format!(r#"{{"type":"init","node_id":"n0","node_ids":["n0","{giant}"],"msg_id":1}}"#)),
        line("c0", "n0", &format!(r#"{{"type":"init","node_id":"{giant}","node_ids":["n0"],"msg_id":1}}"#)),
        line(&giant, "n0", r#"{"type":"init","node_id":"n0","node_ids":["n0"],"msg_id":1}"#),
    ] {
        let (stdout, stderr) = output(program, &[], bad);
        assert!(
            !stderr.is_empty() && stderr.len() <= MAX_OUTPUT && stdout.len() <= MAX_OUTPUT,
            "{stdout:.300} {stderr:.300}"
        );
    }
    let long = "é".repeat(50_000);
    for (program, arguments) in [
        (program, [long.as_str()].as_slice()),
        (program, &["--max-staleness", &long]),
        (env!("CARGO_BIN_EXE_echo"), &[&long]),
    ] {
        let (_, stderr) = output(program, arguments, String::new());
        assert!(stderr.contains("100000 bytes") && stderr.len() <= MAX_OUTPUT, "{stderr:.300}");
    }
}
