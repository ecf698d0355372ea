//! A node with one deliberate bug, selected by name.

use std::fs::File;
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::FlockOperation;
use serde_json::{Value, json};

/// The flag that makes this binary act as a node. The next argument names the bug.
pub(crate) const FLAG: &str = "--as-node";

/// Number of requests that are handled correctly before a delayed bug triggers.
pub(crate) const GOOD_REQUESTS: u64 = 5;

/// A line that is not a message.
pub(crate) const GARBAGE: &str = "Segmentation fault (not really)";

/// The last line of the crash output that starts with [`GARBAGE`].
pub(crate) const LAST_GARBAGE_LINE: &str = "no such page";

/// The exit status of a node that exits early.
pub(crate) const EXIT_STATUS: i32 = 3;

/// The environment variable that names a file on which every process of a node holds a shared lock.
pub(crate) const LOCK_VARIABLE: &str = "GLOOMERS_TEST_LOCK";

/// Maximum lifetime of a process that deliberately does not exit, so that a failed test does not leak it for long.
const MAX_LIFETIME: Duration = Duration::from_secs(90);

/// Takes a shared lock on the [`LOCK_VARIABLE`] file and holds it until this process exits.
fn lock() {
    if let Some(path) = std::env::var_os(LOCK_VARIABLE) {
        let file = File::open(path).expect("the test created the lock file");
        rustix::fs::flock(&file, FlockOperation::LockShared).expect("no process holds an exclusive lock");
        std::mem::forget(file);
    }
}

/// Starts a child process that outlives this process, and waits until the child is running.
fn start_child() {
    let test_binary = std::env::current_exe().expect("locate the test binary");
    let child = Command::new(test_binary).args([FLAG, "lives-on"]).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut line = [0];
    child
        .expect("start the child")
        .stdout
        .expect("the stream is piped")
        .read_exact(&mut line)
        .expect("the child prints a line");
}

#[expect(clippy::disallowed_methods, reason = "sleeping is the node's deliberate bug")]
fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}

/// Runs a node with the given bug until stdin is closed.
pub(crate) fn serve(bug: &str) {
    lock();
    match bug {
        "lives-on" => {
            print_line("");
            return sleep(MAX_LIFETIME);
        }
        "leaves-a-child" | "ignores-the-end" => start_child(),
        _ => {}
    }
    writeln!(io::stderr(), "{}", std::process::id()).expect("write to stderr");
    let (mut requests, mut values) = (0, Vec::new());
    for line in io::stdin().lock().lines() {
        let request: Value = serde_json::from_str(&line.expect("valid UTF-8")).expect("the workbench writes JSON");
        let body = &request["body"];
        let kind = body["type"].as_str().expect("a type");
        if kind == "init" {
            match bug {
                "exits-at-init" => std::process::exit(EXIT_STATUS),
                "ignores-init" => {}
                _ => reply_to_init(bug, &request),
            }
            continue;
        }
        // A node that swaps `src` and `dest` receives its own replies.
        if kind.ends_with("_ok") {
            assert_ne!(bug, "dies-of-swapped-init");
            continue;
        }
        requests += 1;
        match bug {
            "exits" | "leaves-a-child" if requests > GOOD_REQUESTS => {
                writeln!(io::stderr(), "oh no").expect("write to stderr");
                std::process::exit(EXIT_STATUS);
            }
            "prints-garbage" if requests == GOOD_REQUESTS + 1 => {
                print_line(&format!("{GARBAGE}\n  at line 7\n{LAST_GARBAGE_LINE}"));
            }
            "never-answers" => continue,
            "slow" => sleep(Duration::from_millis(100)),
            _ => {}
        }
        if bug == "ignores-topology" && kind == "topology" {
            continue;
        }
        if bug == "refuses-topology" && kind == "topology" {
            reply(&request, json!({"type": "error", "code": 10, "text": "topology not supported"}));
            continue;
        }
        if kind == "echo" && send_bad_echo_reply(bug, &request) {
            continue;
        }
        match kind {
            "broadcast" if bug == "keeps-the-message" => {
                reply(&request, json!({"type": "broadcast_ok", "message": body["message"]}));
            }
            "echo" => reply(&request, json!({"type": "echo_ok", "echo": body["echo"]})),
            "generate" => reply(&request, json!({"type": "generate_ok", "id": requests % 10})),
            "topology" => reply(&request, json!({"type": "topology_ok"})),
            "broadcast" => {
                values.push(body["message"].as_u64().expect("Maelstrom's values are integers"));
                reply(&request, json!({"type": "broadcast_ok"}));
            }
            "read" => {
                reply(&request, json!({"type": "read_ok", "messages": values}));
                values.retain(|value| value % 2 == 0);
            }
            _ => panic!("a {bug} node does not handle {kind}"),
        }
    }
    if bug == "ignores-the-end" {
        sleep(MAX_LIFETIME);
    }
}

fn reply(request: &Value, mut body: Value) {
    body["in_reply_to"] = request["body"]["msg_id"].clone();
    print_line(&message(request, &body));
}

/// Formats a message with `body`, addressed to the sender of `request`.
fn message(request: &Value, body: &Value) -> String {
    json!({"src": request["dest"], "dest": request["src"], "body": body}).to_string()
}

/// Replies to `init`, incorrectly if `bug` affects that reply.
fn reply_to_init(bug: &str, request: &Value) {
    let good = message(request, &json!({"type": "init_ok", "in_reply_to": 1}));
    match bug {
        "refuses-init" => reply(request, json!({"type": "error", "code": 13, "text": "cannot start: no disk"})),
        "init-without-in-reply-to" => print_line(&message(request, &json!({"type": "init_ok"}))),
        "init-in-reply-to-0" => print_line(&message(request, &json!({"type": "init_ok", "in_reply_to": 0}))),
        "init-of-another-type" => reply(request, json!({"type": "init_okay"})),
        "pretty-init" => print_line(&good.replace(',', ",\n  ")),
        "swapped-init" | "dies-of-swapped-init" => {
            let body = json!({"type": "init_ok", "in_reply_to": 1});
            print_line(&json!({"src": request["src"], "dest": request["dest"], "body": body}).to_string());
        }
        "byte-order-mark" => print_line(&format!("\u{feff}{good}")),
        "endless-init" => {
            let mut stdout = io::stdout().lock();
            write!(stdout, "{good}").and_then(|()| stdout.flush()).expect("write to stdout");
        }
        _ => print_line(&good),
    }
}

/// Sends a malformed reply to `echo` and returns `true` if `bug` affects that reply. Otherwise returns `false`.
fn send_bad_echo_reply(bug: &str, request: &Value) -> bool {
    let (echo, id) = (&request["body"]["echo"], &request["body"]["msg_id"]);
    let with = |in_reply_to: Value| json!({"type": "echo_ok", "echo": echo, "in_reply_to": in_reply_to});
    let good = message(request, &with(id.clone()));
    match bug {
        "no-in-reply-to" => print_line(&message(request, &json!({"type": "echo_ok", "echo": echo}))),
        "in-reply-to-a-string" => print_line(&message(request, &with(json!(id.to_string())))),
        "in-reply-to-a-float" => print_line(&message(request, &with(json!(id.as_f64())))),
        "type-twice" => print_line(&good.replace("\"type\":", "\"type\":\"x\",\"type\":")),
        "two-on-a-line" => print_line(&format!("{good}{good}")),
        "trailing-text" => print_line(&format!("{good} and more")),
        _ => return false,
    }
    true
}

fn print_line(line: &str) {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{line}").and_then(|()| stdout.flush()).expect("write to stdout");
}
