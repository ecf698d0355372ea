//! Tests what the process of a node writes to stderr: its log, its facts, and the error that ends it.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, ExitCode, Stdio};

use gossip_gloomers::event_loop;
use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::wire::Serde;
use log::Level;
use test_support::host::{init, line};
use test_support::patience::poll_until;

/// The environment variable that makes [`the_node_itself`] act as a node.
const AS_NODE: &str = "GLOOMERS_TEST_AS_NODE";

/// A node that handles `log` by logging at every level and reporting a fact, and replies to every request.
#[derive(Debug)]
struct Talkative;

#[derive(serde::Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Log,
    Ping,
}

impl Node for Talkative {
    type Request<'a> = Serde<Request>;
    type Timer = !;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, from: ReplyTo, Serde(request): Serde<Request>, out: &mut Outbox<Self>) {
        if matches!(request, Request::Log) {
            for level in Level::iter() {
                // Unlike the macros, this call leaves the filtering to the logger.
                log::logger().log(&log::Record::builder().level(level).args(format_args!("text")).build());
            }
            out.fact("role leader");
        }
        out.reply(from, "ok").end();
    }
}

#[test]
#[ignore = "not a test: other tests run it as a child process"]
fn the_node_itself() {
    // `cargo test -- --ignored` gets here too, and must neither read stdin nor exit.
    if std::env::var_os(AS_NODE).is_some() {
        let exit_code = event_loop::main_with::<Talkative>(&mut std::iter::empty());
        std::process::exit(i32::from(exit_code != ExitCode::SUCCESS));
    }
}

/// Returns a command that runs this test binary as a [`Talkative`] node.
fn node() -> Command {
    let mut command = Command::new(std::env::current_exe().expect("locate the test binary"));
    command.args(["event_loop::stderr::the_node_itself", "--exact", "--ignored", "--nocapture", "--quiet"]);
    command.env(AS_NODE, "yes").env_remove("RUST_LOG");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn stderr_gets_the_records_up_to_the_chosen_level_and_each_fact_once() {
    let records = ["error: text", "warning: text", "info: text", "debug: text", "trace: text"];
    let input = init("c0", "n0", &["n0"]) + &line("c1", "n0", r#"{"type":"log","msg_id":2}"#);
    for (level, count) in [(None, 2), (Some("loud"), 2), (Some("off"), 0), (Some("info"), 3), (Some("trace"), 5)] {
        let mut child = node().envs(level.map(|level| ("RUST_LOG", level))).spawn().expect("run the child process");
        child.stdin.take().expect("a pipe is available").write_all(input.as_bytes()).expect("write to the node");
        let done = child.wait_with_output().expect("run the child process");
        assert!(done.status.success());

        let stderr = String::from_utf8_lossy(&done.stderr);
        // The dependencies have records of their own.
        let logged: Vec<_> = stderr.lines().filter(|line| line.ends_with(": text")).collect();
        assert_eq!(logged, records[..count], "{level:?}");
        let facts: Vec<_> = stderr.lines().filter(|line| line.starts_with("@fact ")).collect();
        assert!(facts.len() == 1 && facts[0].ends_with(" role leader"), "{stderr}");
    }
}

#[test]
fn an_error_on_stdin_is_logged_and_makes_the_process_fail() {
    let folder = tempfile::tempdir().expect("create a folder");
    let unreadable = File::create(folder.path().join("input")).expect("create a file");
    let done = node().stdin(unreadable).output().expect("run the child process");
    let stderr = String::from_utf8_lossy(&done.stderr);
    assert!(stderr.starts_with("error: exiting after an I/O error"), "{stderr}");
    assert_eq!(done.status.code(), Some(1));
}

#[test]
fn a_closed_stdout_is_not_logged() {
    let mut child = node().spawn().expect("run the child process");
    let mut to = child.stdin.take().expect("a pipe is available");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe is available")).lines();
    to.write_all(init("c0", "n0", &["n0"]).as_bytes()).expect("write to the node");
    assert!(lines.any(|line| line.expect("the read succeeds").contains("init_ok")));
    drop(lines);

    // A process that another test starts at this moment holds the read end until it calls `exec`.
    let ping = line("c1", "n0", r#"{"type":"ping","msg_id":2}"#);
    poll_until("the node to close stdin", || to.write_all(ping.as_bytes()).err());
    let done = child.wait_with_output().expect("run the child process");
    assert_eq!((done.status.code(), &*String::from_utf8_lossy(&done.stderr)), (Some(1), ""));
}
