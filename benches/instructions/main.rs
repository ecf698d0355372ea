//! Counts instructions per message with callgrind: `cargo bench --bench instructions [-- WORD]`.
//!
//! Each program is built with the `dist` profile, which releases also use, and is run on two inputs that differ by a
//! known number of similar messages. The difference per message is the cost from `read` to `write`, including the
//! runtime. Input and output are files, so every run reads and writes the same chunks.
//!
//! Only user-space instructions are counted. Counts vary by a few instructions between runs because hash keys and clock
//! values vary. The benchmark fails if a case exceeds its limit, and is skipped if valgrind is missing.

mod callgrind;
mod cases;
#[path = "../programs.rs"]
mod programs;

use std::process::ExitCode;

use cases::Case;

#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    if !callgrind::is_installed() {
        println!("skipped: instructions per message: valgrind is not installed");
        return ExitCode::SUCCESS;
    }
    println!("{:<28}{:>14}{:>9}{:>9}", "request", "instructions", "limit", "bytes");
    let mut within = true;
    for case in cases::all() {
        if !words.is_empty() && !words.iter().any(|word| case.name.contains(word.as_str())) {
            continue;
        }
        let cost = cost(&case);
        let exceeded = case.limit.is_some_and(|limit| cost > limit);
        let limit = case.limit.map_or_else(|| "-".to_owned(), |limit| limit.to_string());
        let bytes = case.long.len().saturating_sub(case.short.len()) as u64 / case.messages;
        println!("{:<28}{cost:>14}{limit:>9}{bytes:>9}{}", case.name, if exceeded { "  EXCEEDED" } else { "" });
        within &= !exceeded;
    }
    if within { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the number of instructions per message.
fn cost(case: &Case) -> u64 {
    let program = programs::node(case.program);
    let (short_cost, _) = callgrind::instructions(&program, &case.short);
    let (long_cost, output) = callgrind::instructions(&program, &case.long);
    let replies = memchr::memchr_iter(b'\n', &output).count();
    assert!(case.replies.is_none_or(|expected| expected == replies), "{}: {replies} replies", case.name);
    assert!(!output.windows(14).any(|bytes| bytes == br#""type":"error""#), "{}: a request was rejected", case.name);
    assert!(long_cost > short_cost, "{}: the messages cost nothing, so they were not handled", case.name);
    (long_cost - short_cost) / case.messages
}
