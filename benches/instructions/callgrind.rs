//! Counts a program's instructions with callgrind.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read as _, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use crate::seq_kv;

/// The number of adds that are in progress at once with [`Feed::WithSeqKv`].
const CONCURRENT_ADDS: usize = 50;

/// How a program receives its input.
#[derive(Clone, Copy)]
pub(crate) enum Feed {
    /// stdin and stdout are files, so every run reads and writes the same chunks.
    Files,
    /// stdin and stdout are pipes. After the first two lines, the benchmark answers the node's `cas` request to lin-kv.
    /// A file cannot hold that answer, because the node derives its message IDs from the clock.
    AfterCas,
    /// stdin and stdout are pipes. The benchmark sends the lines after `init` in batches, and plays seq-kv.
    WithSeqKv,
}

/// Returns whether valgrind is installed.
pub(crate) fn is_installed() -> bool {
    matches!(Command::new("valgrind").arg("--version").output(), Ok(output) if output.status.success())
}

/// Runs the program to completion, and returns its instruction count and its output.
pub(crate) fn instructions(program: &Path, input: &str, feed: Feed) -> (u64, String) {
    let report_path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("callgrind");
    let mut command = Command::new("valgrind");
    command.args(["--quiet", "--tool=callgrind"]).arg(format!("--callgrind-out-file={}", report_path.display()));
    let output = run(command.arg(program), input, feed);

    let report = fs::read_to_string(&report_path).expect("callgrind writes a report");
    let total = report.lines().find_map(|line| line.strip_prefix("totals: ")).expect("the report has a totals line");
    (total.trim().parse().expect("a number of instructions"), output)
}

/// Runs the command to completion, and returns its output.
pub(crate) fn run(command: &mut Command, input: &str, feed: Feed) -> String {
    match feed {
        Feed::Files => run_on_files(command, input),
        Feed::AfterCas => run_after_cas(command, input),
        Feed::WithSeqKv => run_with_seq_kv(command, input),
    }
}

fn run_on_files(command: &mut Command, input: &str) -> String {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let lines = folder.join("lines");
    let output = folder.join("output");
    fs::write(&lines, input).expect("the target folder is writable");
    command.stdin(File::open(&lines).expect("the file was just written"));
    command.stdout(File::create(&output).expect("the target folder is writable"));
    let status = command.status().expect("the program runs");
    assert!(status.success(), "{command:?}: {status}");
    fs::read_to_string(&output).expect("the node writes text")
}

/// Runs the command as [`Feed::AfterCas`] describes, and returns its output.
fn run_after_cas(command: &mut Command, input: &str) -> String {
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program runs");
    let mut stdin = process.stdin.take().expect("stdin is piped");
    let mut stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));

    // The first two lines are `init` and the request that makes the node call lin-kv.
    let opening_length = input.split_inclusive('\n').take(2).map(str::len).sum();
    let (opening, rest) = input.split_at(opening_length);
    stdin.write_all(opening.as_bytes()).expect("the node reads");
    let mut output = String::new();
    let id = wait_for_cas(&mut stdout, &mut output);

    let answer = format!(r#"{{"src":"lin-kv","dest":"n0","body":{{"type":"cas_ok","in_reply_to":{id}}}}}"#) + "\n";
    // Another thread writes, because the node stops reading when its stdout is full.
    thread::scope(|scope| {
        scope.spawn(move || stdin.write_all((answer + rest).as_bytes()).expect("the node reads"));
        stdout.read_to_string(&mut output).expect("the node writes text");
    });
    let status = process.wait().expect("the program exits");
    assert!(status.success(), "{command:?}: {status}");
    output
}

/// Appends the node's lines to `output` up to its first `cas` request, and returns the ID of that request.
fn wait_for_cas(stdout: &mut impl BufRead, output: &mut String) -> String {
    loop {
        let line = receive_line(stdout, output).expect("the node must call lin-kv");
        if let Some((_, after_key)) = line.split_once(r#""type":"cas","msg_id":"#) {
            return after_key.chars().take_while(char::is_ascii_digit).collect();
        }
    }
}

/// Appends the node's next line to `output`. Returns that line, or `None` if the node has closed its stdout.
fn receive_line<'a>(stdout: &mut impl BufRead, output: &'a mut String) -> Option<&'a str> {
    let line_start = output.len();
    let length = stdout.read_line(output).expect("the node writes text");
    if length == 0 { None } else { Some(&output[line_start..]) }
}

/// Runs the command as [`Feed::WithSeqKv`] describes, and returns its output.
fn run_with_seq_kv(command: &mut Command, input: &str) -> String {
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program runs");
    let mut stdin = process.stdin.take().expect("stdin is piped");
    let mut stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));

    let lines: Vec<_> = input.split_inclusive('\n').collect();
    let (init, adds) = lines.split_at(1);
    let mut output = String::new();
    exchange_batch(init, &mut stdin, &mut stdout, &mut output);
    for batch in adds.chunks(CONCURRENT_ADDS) {
        exchange_batch(batch, &mut stdin, &mut stdout, &mut output);
    }

    drop(stdin);
    let status = process.wait().expect("the program exits");
    assert!(status.success(), "{command:?}: {status}");
    output
}

/// Sends requests, and plays seq-kv until the node has replied to all of them. Appends the node's lines to `output`.
fn exchange_batch(requests: &[&str], stdin: &mut impl Write, stdout: &mut impl BufRead, output: &mut String) {
    let mut input = requests.concat();
    let mut open_requests = requests.len();
    while open_requests > 0 {
        stdin.write_all(input.as_bytes()).expect("the node reads");

        // Each open request leads to a call or to a reply. On a slow machine, the node also retransmits some reads.
        let mut answers = Vec::new();
        for _ in 0..open_requests {
            let line = receive_line(stdout, output).expect("the node is still running");
            if let Some(answer) = seq_kv::answer(line) {
                answers.push(answer);
            }
        }
        // A call leaves its request open, and a reply closes it.
        open_requests = answers.len();
        input = answers.concat();
    }
}
