//! Counts instructions per message with callgrind: `cargo bench --bench instructions [-- OPTION... WORD...]`.
//!
//! Each program is built with the `release` profile, as in the README, and is run on two inputs that differ by a known
//! number of similar messages. The difference per message is the cost from `read` to `write`, including the runtime.
//!
//! Only user-space instructions are counted. Counts vary by a few instructions between runs because hash keys and clock
//! values vary. On a busy machine, more timers fire during a run, which can add several percent to the counters.
//! The benchmark fails if a case exceeds its limit, and is skipped if valgrind is missing.
//!
//! `--nodes=FOLDER` measures the programs in that folder, such as those of another commit, and builds nothing. The
//! limits describe our own build, so they are not applied to these programs. `--test` runs each case once
//! without callgrind, and only checks the replies.

mod callgrind;
mod cases;
#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/gossip_meta.rs"]
mod gossip_meta;
#[path = "../mix.rs"]
mod mix;
#[path = "../programs.rs"]
mod programs;
#[path = "../seq_kv.rs"]
mod seq_kv;

use std::path::Path;
use std::process::{Command, ExitCode};

use cases::Case;

#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn main() -> ExitCode {
    let (options, words): (Vec<_>, Vec<_>) = std::env::args().skip(1).partition(|word| word.starts_with('-'));
    let mut cases = cases::all();
    if !words.is_empty() {
        cases.retain(|case| words.iter().any(|word| case.name.contains(word.as_str())));
    }

    if options.iter().any(|option| option == "--test") {
        test_cases(&cases);
        return ExitCode::SUCCESS;
    }

    if !callgrind::is_installed() {
        println!("skipped: instructions per message: needs valgrind");
        return ExitCode::SUCCESS;
    }
    measure_cases(&cases)
}

/// Runs each case once without callgrind, and checks the replies.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn test_cases(cases: &[Case]) {
    for case in cases {
        let output = callgrind::run(&mut Command::new(programs::node(case.program)), &case.long, case.feed);
        check_replies(case, &output);
        println!("{}: ok", case.name);
    }
}

/// Prints the cost of each case. Fails if a case exceeds its limit.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn measure_cases(cases: &[Case]) -> ExitCode {
    println!("{:<28}{:>14}{:>9}{:>9}", "request", "instructions", "limit", "bytes");
    let mut exit_code = ExitCode::SUCCESS;
    for case in cases {
        let program = programs::node(case.program);
        if !program.exists() {
            println!("skipped: {}: needs {}", case.name, program.display());
            continue;
        }

        let cost = measure_cost(case, &program);
        let limit = applicable_limit(case);
        let is_exceeded = limit.is_some_and(|limit| cost > limit);
        if is_exceeded {
            exit_code = ExitCode::FAILURE;
        }

        let limit_text = limit.map_or("-".to_owned(), |limit| limit.to_string());
        let warning = if is_exceeded { "  EXCEEDED" } else { "" };
        println!("{:<28}{cost:>14}{limit_text:>9}{:>9}{warning}", case.name, case.bytes_per_message());
    }
    exit_code
}

/// Returns a case's limit. The limits describe our own build, so they do not apply to programs from another folder.
fn applicable_limit(case: &Case) -> Option<u64> {
    if programs::given_folder().is_none() { case.limit } else { None }
}

/// Returns the number of instructions per message.
fn measure_cost(case: &Case, program: &Path) -> u64 {
    let (short_cost, _) = callgrind::instructions(program, &case.short, case.feed);
    let (long_cost, output) = callgrind::instructions(program, &case.long, case.feed);
    check_replies(case, &output);
    assert!(long_cost > short_cost, "{}: the messages cost nothing, so they were not handled", case.name);
    (long_cost - short_cost) / case.messages
}

/// Asserts that the output for a case's long input has a successful reply to every request.
fn check_replies(case: &Case, output: &str) {
    let headers: Vec<_> = output.lines().map(reply_header).collect();
    let replies = headers.iter().filter(|header| header.contains(r#""dest":"c2""#)).count();
    assert!(case.replies == replies, "{}: {replies} replies", case.name);
    let has_error = headers.iter().any(|header| header.ends_with(r#""type":"error""#));
    assert!(!has_error, "{}: a request was rejected", case.name);
}

/// Returns the start of a reply, which has the receiver and ends with the type, or all of any other line. Searching
/// only there keeps the check fast in an unoptimized build.
fn reply_header(line: &str) -> &str {
    line.split_once(r#","in_reply_to":"#).map_or(line, |(header, _)| header)
}
