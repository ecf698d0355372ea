//! Runs our echo node and the competing designs as child processes, and generates their input.
//!
//! The competing nodes are in the separate package `benches/contenders`, which is built on first use.

use std::fmt::Display;
use std::fs;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use memchr::{memchr_iter, memmem};
use serde_json::Value;

use crate::programs;

/// The message IDs in a batch. All have four digits, so that every message is 92 bytes plus a newline.
pub(crate) const MESSAGE_IDS: std::ops::Range<u64> = 1_000..9_000;

/// The number of messages in a batch.
pub(crate) const BATCH: u64 = MESSAGE_IDS.end - MESSAGE_IDS.start;

/// The `init` message sent to every node. Its `id` is 0, because a node ignores requests with a lower `id`.
pub(crate) const INIT: &str = concat!(
    r#"{"id":0,"src":"c2","dest":"n0","body":{"type":"init","node_id":"n0","node_ids":["n0"],"msg_id":1}}"#,
    "\n"
);

/// The names of all contenders. Ours is the first, and its closest rivals take their turns right after it.
pub(crate) const NAMES: [&str; 8] =
    ["ours", "sonic-rs", "serde-json", "floor", "copier", "tape", "threads", "maelstrom-node"];

const READ_BUFFER_BYTES: usize = 128 << 10;

/// A node to benchmark.
#[derive(Clone)]
pub(crate) struct Contender {
    pub(crate) name: &'static str,
    pub(crate) program: PathBuf,
    argument: Option<&'static str>,
    /// Whether the program copies its input instead of replying.
    copies: bool,
}

/// Returns a request from a client with ID `number` and the given fields in its body.
pub(crate) fn from_client(number: u64, fields: impl Display) -> String {
    format!(r#"{{"id":{number},"src":"c2","dest":"n0","body":{{{fields},"msg_id":{number}}}}}"#) + "\n"
}

/// Returns the echo request with ID `number`.
pub(crate) fn echo(number: u64) -> String {
    from_client(number, format_args!(r#""type":"echo","echo":"Please {number}""#))
}

/// Returns the broadcast request whose ID and value are both `number`.
pub(crate) fn broadcast(number: u64) -> String {
    from_client(number, format_args!(r#""type":"broadcast","message":{number}"#))
}

/// Returns one batch of echo requests.
pub(crate) fn batch() -> String {
    MESSAGE_IDS.map(echo).collect()
}

impl Contender {
    /// Builds our echo node, or the example of `benches/contenders` that has this name.
    pub(crate) fn named(name: &'static str) -> Self {
        if name == "ours" {
            return Self::ours("echo");
        }
        let arguments = ["--package", "contenders", "--example", name];
        let folder = programs::build("../contenders/Cargo.toml", "contenders", &arguments);
        Self { name, program: folder.join("examples").join(name), argument: None, copies: name == "copier" }
    }

    /// Builds our node for a workload.
    pub(crate) fn ours(workload: &str) -> Self {
        Self { name: "ours", program: programs::node(workload), argument: None, copies: false }
    }

    /// Builds one of our examples.
    pub(crate) fn example(name: &'static str, example: &str) -> Self {
        Self::ours(&format!("examples/{example}")).called(name)
    }

    /// Changes the name that the tables show.
    pub(crate) fn called(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// Sets the program's command-line argument.
    pub(crate) fn with_argument(self, argument: &'static str) -> Self {
        Self { argument: Some(argument), ..self }
    }

    /// Builds the floor that waits for a timer as well as for input.
    pub(crate) fn floor_with_timer() -> Self {
        Self::named("floor").with_argument("--timer").called("floor with a timer")
    }

    /// Builds the floor that holds each reply back for 50 ms.
    pub(crate) fn floor_with_delay() -> Self {
        Self::named("floor").with_argument("--delay")
    }

    pub(crate) fn is_ours(&self) -> bool {
        self.name == NAMES[0]
    }

    /// Asserts that `replies` contains the replies to one batch. Multithreaded nodes may reply in any order.
    pub(crate) fn check(&self, replies: &[u8]) {
        let name = self.name;
        if self.copies {
            assert!(replies == batch().as_bytes(), "{name} must copy its input unchanged");
            return;
        }

        let mut numbers = Vec::new();
        for line in replies.split_inclusive(|byte| *byte == b'\n') {
            let message: Value = serde_json::from_slice(line).expect("a message");
            let body = &message["body"];
            let number = body["in_reply_to"].as_u64().expect("a reply");
            assert_eq!(body["type"], "echo_ok", "{name}");
            assert_eq!(body["echo"], format!("Please {number}"), "{name}");
            assert_eq!((&message["src"], &message["dest"]), (&"n0".into(), &"c2".into()), "{name}");
            numbers.push(number);
        }

        numbers.sort_unstable();
        assert!(numbers.iter().copied().eq(MESSAGE_IDS), "{name} must reply to every message exactly once");
    }

    /// Asserts that `reply` is a message of the type `kind`, unless the program only copies its input.
    pub(crate) fn check_type(&self, reply: &[u8], kind: &str) {
        let is_expected = self.copies || memmem::find(reply, kind.as_bytes()).is_some();
        assert!(is_expected, "{}: {}", self.name, String::from_utf8_lossy(reply));
    }

    /// Starts the node.
    pub(crate) fn start(&self) -> Running {
        self.start_with(INIT)
    }

    /// Starts the node with the given `init` message.
    pub(crate) fn start_with(&self, init: &str) -> Running {
        Running::start(Command::new(&self.program).args(self.argument), init)
    }

    /// Starts the node under the command `wrapper`, such as valgrind.
    pub(crate) fn start_under(&self, mut wrapper: Command) -> Running {
        Running::start(wrapper.arg(&self.program).args(self.argument), INIT)
    }
}

/// A running node that has replied to `init`.
pub(crate) struct Running {
    process: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    reply: Vec<u8>,
    /// The time from process start to the `init` reply.
    pub(crate) time_to_init_ok: Duration,
}

impl Running {
    /// Starts a process, and waits for its reply to `init`.
    #[expect(clippy::disallowed_methods, reason = "benches measure time")]
    fn start(command: &mut Command, init: &str) -> Self {
        let before = Instant::now();
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // One contender logs every message to stderr.
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let input = process.stdin.take();
        let output = BufReader::with_capacity(READ_BUFFER_BYTES, process.stdout.take().expect("stdout is piped"));
        let mut running = Self { process, input, output, reply: Vec::new(), time_to_init_ok: Duration::ZERO };
        running.request(init.as_bytes());
        running.time_to_init_ok = before.elapsed();
        running
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the most memory that the process has used so far in KiB, or `None` if this system does not report it.
    pub(crate) fn peak_memory(&self) -> Option<u32> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id())).ok()?;
        let (_, after_label) = status.split_once("VmHWM:")?;
        after_label.split_whitespace().next()?.parse().ok()
    }

    /// Returns the driver's ends of the node's stdin and stdout.
    pub(crate) fn pipes(&self) -> [BorrowedFd<'_>; 2] {
        [self.input.as_ref().expect("stdin is still open").as_fd(), self.output.get_ref().as_fd()]
    }

    /// Sends a short message unless the non-blocking pipe is full, and returns whether it did.
    pub(crate) fn try_send(&mut self, message: &[u8]) -> bool {
        // A pipe accepts a short message either completely or not at all.
        let written = self.input.as_mut().expect("stdin is still open").write_all(message);
        if let Err(error) = &written {
            assert_eq!(error.kind(), ErrorKind::WouldBlock, "the node reads");
        }
        written.is_ok()
    }

    /// Appends the output that is in the non-blocking pipe to `replies`, and returns that output.
    pub(crate) fn try_receive<'r>(&mut self, replies: &'r mut Vec<u8>) -> &'r [u8] {
        let start = replies.len();
        match self.output.fill_buf() {
            Ok([]) => panic!("the node has exited"),
            Ok(read) => replies.extend_from_slice(read),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "the node replies"),
        }
        self.output.consume(replies.len() - start);
        &replies[start..]
    }

    /// Sends a message and returns the reply.
    pub(crate) fn request(&mut self, message: &[u8]) -> &[u8] {
        self.send(message);
        self.receive()
    }

    /// Sends a message without waiting for a reply.
    pub(crate) fn send(&mut self, message: &[u8]) {
        self.input.as_mut().expect("stdin is still open").write_all(message).expect("the node reads");
    }

    /// Waits for the node's next line and returns it.
    pub(crate) fn receive(&mut self) -> &[u8] {
        self.reply.clear();
        let length = self.output.read_until(b'\n', &mut self.reply).expect("the node replies");
        assert!(length > 0, "the node has exited");
        &self.reply
    }

    /// Returns whether output has been read from the pipe, but not yet received.
    pub(crate) fn has_buffered_output(&self) -> bool {
        !self.output.buffer().is_empty()
    }

    /// Returns the line that was received last.
    pub(crate) fn last_line(&self) -> &[u8] {
        &self.reply
    }

    /// Sends a message, and returns the time until the reply arrived, and the reply.
    #[expect(clippy::disallowed_methods, reason = "benches measure time")]
    pub(crate) fn round_trip(&mut self, message: &[u8]) -> (Duration, &[u8]) {
        let before = Instant::now();
        let reply = self.request(message);
        (before.elapsed(), reply)
    }

    /// Sends `count` requests that together fit in a pipe, and discards the replies. Returns the elapsed time and the
    /// size of the replies in bytes.
    #[expect(clippy::disallowed_methods, reason = "benches measure time")]
    pub(crate) fn pipeline(&mut self, requests: &[u8], count: u64) -> (Duration, u64) {
        let before = Instant::now();
        self.send(requests);
        let bytes = (0..count).map(|_| self.output.skip_until(b'\n').expect("the node replies") as u64).sum();
        (before.elapsed(), bytes)
    }

    /// Sends one batch at full speed, appends the replies to `replies`, and returns the elapsed time.
    #[expect(clippy::disallowed_methods, reason = "benches measure time")]
    pub(crate) fn exchange(&mut self, batch: &[u8], replies: &mut Vec<u8>) -> Duration {
        let Self { input, output, .. } = self;
        let input = input.as_mut().expect("stdin is still open");
        let before = Instant::now();
        thread::scope(|scope| {
            // Another thread writes, because the node stops reading when its stdout is full.
            scope.spawn(|| input.write_all(batch).expect("the node reads"));
            receive_batch(output, replies);
        });
        before.elapsed()
    }

    /// Closes the node's stdin and waits for the node to exit.
    pub(crate) fn end(mut self) {
        self.input = None;
        self.output.read_to_end(&mut self.reply).expect("stdout is readable");
        assert!(self.process.wait().expect("the node exits").success());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

/// Appends a node's output to `replies` until there is one more line for each request of a batch.
fn receive_batch(output: &mut BufReader<ChildStdout>, replies: &mut Vec<u8>) {
    let mut missing_lines = BATCH;
    while missing_lines > 0 {
        let chunk = output.fill_buf().expect("the node replies");
        assert!(!chunk.is_empty(), "the node has exited");
        missing_lines -= memchr_iter(b'\n', chunk).count() as u64;
        replies.extend_from_slice(chunk);
        let length = chunk.len();
        output.consume(length);
    }
}

/// Waits until the start-up of our nodes is over. They poll for 600 ms after `init`, and only then use blocking reads.
#[expect(clippy::disallowed_methods, reason = "the nodes are real processes")]
pub(crate) fn wait_for_start_up() {
    thread::sleep(Duration::from_millis(700));
}

/// Asserts that `reply` is the reply to message `number`.
pub(crate) fn check_one(reply: &[u8], number: u64) {
    let echo = format!("\"Please {number}\"");
    assert!(memmem::find(reply, echo.as_bytes()).is_some(), "{}", String::from_utf8_lossy(reply));
}
