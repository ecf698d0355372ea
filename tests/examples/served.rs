//! Tests `serve` by running `tests/programs/served_echo.rs` as a process.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use test_support::built;

/// Runs the example with `lines` as its input.
fn run(arguments: &[&str], lines: &str) -> Output {
    let mut command = Command::new(built::example("served_echo"));
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.env_remove("RUST_LOG").spawn().expect("run the child process");
    // The write fails if the child has already exited.
    child.stdin.take().expect("a pipe is available").write_all(lines.as_bytes()).ok();
    child.wait_with_output().expect("run the child process")
}

#[test]
fn a_handler_serves_requests_until_stdin_is_closed() {
    let lines = r#"{"src":"c0","dest":"n0","body":{"type":"init","msg_id":1,"node_id":"n0","node_ids":["n0"]}}
{"src":"c1","dest":"n0","body":{"type":"echo","msg_id":2,"echo":{"a":["b"]}}}
{"src":"c1","dest":"n0","body":{"type":"shout","msg_id":3}}
"#;
    let run = run(&[], lines);
    let printed = String::from_utf8(run.stdout).expect("JSON is UTF-8");
    let expected = r#"{"src":"n0","dest":"c0","body":{"type":"init_ok","in_reply_to":1}}
{"src":"n0","dest":"c1","body":{"type":"echo_ok","in_reply_to":2,"echo":{"a":["b"]}}}
{"src":"n0","dest":"c1","body":{"type":"error","in_reply_to":3,"code":10,"#;
    assert!(run.status.success() && printed.starts_with(expected), "{printed}");
    assert_eq!(printed.lines().count(), 3, "{printed}");
}

#[test]
fn a_handler_has_help_but_does_not_claim_the_version_of_the_runtime() {
    let (help, version) = (run(&["--help"], ""), run(&["--version"], ""));
    let text = String::from_utf8_lossy(&help.stdout);
    assert!(help.status.success() && text.contains("Usage: served_echo ") && text.contains("RUST_LOG"), "{text}");
    assert!(!text.contains("--version") && !text.contains("--data-dir"), "{text}");
    assert_eq!((version.status.code(), &*version.stdout), (Some(1), &b""[..]));
}

#[test]
fn a_handler_rejects_command_line_arguments() {
    for (arguments, expected) in [
        (&["--fast"][..], "error: unexpected argument \"--fast\" (see --help)\n"),
        (
            &["--data-dir", "/nowhere"],
            "error: --data-dir has no effect: this node stores nothing (its `STORES` is false)\n",
        ),
    ] {
        let run = run(arguments, "");
        assert_eq!((run.status.code(), &*run.stdout), (Some(1), &b""[..]));
        assert_eq!(String::from_utf8_lossy(&run.stderr), expected);
    }
}

#[test]
fn a_request_before_init_gets_one_warning_with_an_init_line_that_works() {
    let request = |src| format!(r#"{{"src":"{src}","dest":"n3","body":{{"type":"echo","msg_id":2,"echo":1}}}}"#) + "\n";
    let early = run(&[], &request("c1").repeat(2));
    let warning = String::from_utf8_lossy(&early.stderr);
    let (text, init) = warning.split_once(", such as ").expect(&warning);
    assert_eq!((text, init.lines().count()), ("warning: the \"echo\" request is waiting for an init message", 1));
    let served = run(&[], &(request("c1") + init));
    assert!(String::from_utf8_lossy(&served.stdout).contains("echo_ok"));
    let from_peer = run(&[], &(request("n1") + init));
    assert_eq!(from_peer.stderr, b"", "peers may start earlier");
}
