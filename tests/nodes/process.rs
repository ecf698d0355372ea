//! Runs a node as a process, and sends it one request at a time.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use test_support::tools;

/// Builds a client request line from the given body fields.
pub(crate) fn request(body: &str) -> String {
    format!("{{\"src\":\"c1\",\"dest\":\"n1\",\"body\":{{\"msg_id\":1,{body}}}}}\n")
}

pub(crate) const INIT: &str = r#""type":"init","node_id":"n1","node_ids":["n1"]"#;

/// A node process with a data directory.
pub(crate) struct Process {
    pub(crate) child: Child,
    pub(crate) stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

impl Process {
    pub(crate) fn start(program: &str, directory: &Path) -> Self {
        let mut command = tools::command(program);
        command.arg("--data-dir").arg(directory).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self::of(command.spawn().expect("the node starts"))
    }

    /// Wraps a child process whose standard streams are piped.
    pub(crate) fn of(mut child: Child) -> Self {
        let stdin = child.stdin.take().expect("a pipe is available");
        let stdout = BufReader::new(child.stdout.take().expect("a pipe is available"));
        Self { child, stdin, stdout }
    }

    /// Sends a request and returns the next line of output.
    pub(crate) fn request(&mut self, body: &str) -> String {
        self.stdin.write_all(request(body).as_bytes()).expect("write to the node");
        self.line()
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).expect("read a line");
        line
    }

    pub(crate) fn initialized(program: &str, directory: &Path) -> Self {
        let mut process = Self::start(program, directory);
        let reply = process.request(INIT);
        assert!(reply.contains("init_ok"), "{reply}");
        process
    }

    pub(crate) fn kill(mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("kill the node");
    }

    /// Waits for the process to exit with an error, and returns its stderr.
    pub(crate) fn failure(mut self) -> String {
        drop(self.stdin);
        assert!(!self.child.wait().expect("the process exits").success());
        let mut text = String::new();
        self.child.stderr.take().expect("a pipe is available").read_to_string(&mut text).expect("read stderr");
        text
    }
}
