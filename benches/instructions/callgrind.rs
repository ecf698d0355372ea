//! Counts a program's instructions with callgrind.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use crate::seq_kv::{self, CONCURRENT_ADDS};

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
    let report = Path::new(env!("CARGO_TARGET_TMPDIR")).join("callgrind");
    let mut command = Command::new("valgrind");
    command.args(["--quiet", "--tool=callgrind"]).arg(format!("--callgrind-out-file={}", report.display()));
    let output = run(command.arg(program), input, feed);
    let report = fs::read_to_string(&report).expect("callgrind writes a report");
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
    let (lines, output) = (folder.join("lines"), folder.join("output"));
    fs::write(&lines, input).expect("the target folder is writable");
    command.stdin(File::open(&lines).expect("the file was just written"));
    command.stdout(File::create(&output).expect("the target folder is writable"));
    let status = command.status().expect("the program runs");
    assert!(status.success(), "{command:?}: {status}");
    fs::read_to_string(&output).expect("the node writes text")
}

fn run_after_cas(command: &mut Command, input: &str) -> String {
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program runs");
    let mut stdin = process.stdin.take().expect("stdin is piped");
    let mut stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
    let (start, rest) = input.split_at(input.split_inclusive('\n').take(2).map(str::len).sum());
    stdin.write_all(start.as_bytes()).expect("the node reads");
    let mut output = String::new();
    let id = loop {
        let at = output.len();
        assert!(stdout.read_line(&mut output).expect("the node writes text") > 0, "the node must call lin-kv");
        if let Some((_, id)) = output[at..].split_once(r#""type":"cas","msg_id":"#) {
            break id.chars().take_while(char::is_ascii_digit).collect::<String>();
        }
    };
    let answer = format!(r#"{{"src":"lin-kv","dest":"n0","body":{{"type":"cas_ok","in_reply_to":{id}}}}}"#) + "\n";
    thread::scope(|scope| {
        scope.spawn(move || stdin.write_all((answer + rest).as_bytes()).expect("the node reads"));
        stdout.read_to_string(&mut output).expect("the node writes text");
    });
    let status = process.wait().expect("the program exits");
    assert!(status.success(), "{command:?}: {status}");
    output
}

fn run_with_seq_kv(command: &mut Command, input: &str) -> String {
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program runs");
    let mut stdin = process.stdin.take().expect("stdin is piped");
    let mut stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
    let lines: Vec<_> = input.split_inclusive('\n').collect();
    let mut output = String::new();
    for batch in std::iter::once(&lines[..1]).chain(lines[1..].chunks(CONCURRENT_ADDS)) {
        let (mut input, mut unanswered) = (batch.concat(), batch.len());
        while unanswered > 0 {
            stdin.write_all(std::mem::take(&mut input).as_bytes()).expect("the node reads");
            // On a slow machine, the node also retransmits some reads.
            let mut calls = 0;
            while calls < unanswered {
                let at = output.len();
                assert!(stdout.read_line(&mut output).expect("the node writes text") > 0, "the node has exited");
                match seq_kv::answer(&output[at..]) {
                    Some(answer) => (input, calls) = (input + &answer, calls + 1),
                    None => unanswered -= 1,
                }
            }
        }
    }
    drop(stdin);
    let status = process.wait().expect("the program exits");
    assert!(status.success(), "{command:?}: {status}");
    output
}
