//! A node with one deliberate bug, which its argument names.

mod broken;

use std::io::{self, BufRead as _, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use broken::{EXIT_STATUS, GARBAGE, GOOD_REQUESTS, LAST_GARBAGE_LINE, WITNESS_VARIABLE};

/// Maximum lifetime of a process that deliberately does not exit, so that a failed test does not leak it for long. It
/// is longer than a test waits for an exit.
const MAX_LIFETIME: Duration = Duration::from_mins(5);

/// A line from the workbench, which writes compact JSON.
struct Request(String);

impl Request {
    /// Returns the JSON text of a number, or of a string without commas and braces.
    fn field(&self, key: &str) -> &str {
        let (_, rest) = self.0.split_once(&format!("\"{key}\":")).expect(key);
        rest.split([',', '}']).next().expect(key)
    }

    /// Formats a message to the sender, with `fields` in its body.
    fn answer(&self, fields: &str) -> String {
        format!(r#"{{"src":{},"dest":{},"body":{{{fields}}}}}"#, self.field("dest"), self.field("src"))
    }

    /// Like [`Self::answer`], and adds the right `in_reply_to`.
    fn reply(&self, fields: &str) -> String {
        self.answer(&format!(r#"{fields},"in_reply_to":{}"#, self.field("msg_id")))
    }
}

/// Starts a child process that outlives this process, and waits until the child is running.
fn start_child() {
    let mut command = Command::new(std::env::current_exe().expect("locate this program"));
    let child = command.arg("lives-on").stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut output = child.expect("start the child").stdout.expect("the stream is piped");
    output.read_exact(&mut [0]).expect("the child prints a line");
}

#[expect(clippy::disallowed_methods, reason = "sleeping is the node's deliberate bug")]
fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}

fn main() {
    let bug = &*std::env::args().nth(1).expect("the name of a bug");
    let _witness = std::env::var_os(WITNESS_VARIABLE).map(|path| UnixStream::connect(path).expect("the test listens"));
    match bug {
        "lives-on" => {
            print("\n");
            return sleep(MAX_LIFETIME);
        }
        "leaves-a-child" | "ignores-the-end" => start_child(),
        _ => {}
    }
    writeln!(io::stderr(), "{}", std::process::id()).expect("write to stderr");
    let (mut requests, mut values) = (0, Vec::<u64>::new());
    for line in io::stdin().lock().lines() {
        let request = Request(line.expect("valid UTF-8"));
        let kind = request.field("type").trim_matches('"');
        if kind == "init" {
            print(&init_reply(bug, &request));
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
                print(&format!("{GARBAGE}\n  at line 7\n{LAST_GARBAGE_LINE}\n"));
            }
            "slow" => sleep(Duration::from_millis(100)),
            _ => {}
        }
        let reply = match (kind, bug) {
            (_, "never-answers") | ("topology", "ignores-topology") => continue,
            ("topology", "refuses-topology") => {
                request.reply(r#""type":"error","code":10,"text":"topology not supported""#)
            }
            ("topology", _) => request.reply(r#""type":"topology_ok""#),
            ("echo", _) => echo_reply(bug, &request),
            ("generate", _) => request.reply(&format!(r#""type":"generate_ok","id":{}"#, requests % 10)),
            ("broadcast", "keeps-the-message") => {
                request.reply(&format!(r#""type":"broadcast_ok","message":{}"#, request.field("message")))
            }
            ("broadcast", _) => {
                values.push(request.field("message").parse().expect("Maelstrom's values are integers"));
                request.reply(r#""type":"broadcast_ok""#)
            }
            ("read", _) => {
                let reply = request.reply(&format!(r#""type":"read_ok","messages":{values:?}"#));
                values.retain(|value| value % 2 == 0);
                reply
            }
            _ => panic!("a {bug} node does not handle {kind}"),
        };
        print(&(reply + "\n"));
    }
    if bug == "ignores-the-end" {
        sleep(MAX_LIFETIME);
    }
}

/// Returns what the node prints in reply to `init`.
fn init_reply(bug: &str, request: &Request) -> String {
    let good = request.reply(r#""type":"init_ok""#);
    let line = match bug {
        "exits-at-init" => std::process::exit(EXIT_STATUS),
        "ignores-init" => return String::new(),
        "endless-init" => return good,
        "refuses-init" => request.reply(r#""type":"error","code":13,"text":"cannot start: no disk""#),
        "init-without-in-reply-to" => request.answer(r#""type":"init_ok""#),
        "init-in-reply-to-0" => request.answer(r#""type":"init_ok","in_reply_to":0"#),
        "init-of-another-type" => request.reply(r#""type":"init_okay""#),
        "pretty-init" => good.replace(',', ",\n  "),
        "swapped-init" | "dies-of-swapped-init" => good.replacen("dest", "src", 1).replacen("src", "dest", 1),
        "byte-order-mark" => format!("\u{feff}{good}"),
        _ => good,
    };
    line + "\n"
}

/// Returns the line that the node prints in reply to `echo`.
fn echo_reply(bug: &str, request: &Request) -> String {
    let (fields, id) = (format!(r#""type":"echo_ok","echo":{}"#, request.field("echo")), request.field("msg_id"));
    let good = request.reply(&fields);
    match bug {
        "no-in-reply-to" => request.answer(&fields),
        "in-reply-to-a-string" => request.answer(&format!(r#"{fields},"in_reply_to":"{id}""#)),
        "in-reply-to-a-float" => request.answer(&format!(r#"{fields},"in_reply_to":{id}.0"#)),
        "type-twice" => request.reply(&format!(r#""type":"x",{fields}"#)),
        "two-on-a-line" => good.repeat(2),
        "trailing-text" => format!("{good} and more"),
        _ => good,
    }
}

fn print(text: &str) {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()).expect("write to stdout");
}
