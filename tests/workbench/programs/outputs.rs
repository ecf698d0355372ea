//! Checks that the tracer notices every way to write to stdout, although it does not read the pipe after every turn.

use super::{program, run_without_search};

fn assert_every_reply_arrives(ways: &[&str]) {
    let Some((_folder, node)) = program("outputs.c") else { return };
    for way in ways {
        let options = "-w echo --node-count 1 --concurrency 1 --rate 20 --time-limit 1 --availability total";
        let run = run_without_search(&node, 1, options, &[way.as_ref()]);
        assert!(run.status == 0 && run.history.matches(":type :ok").count() > 10, "{way}: {}", run.stdout);
    }
}

#[test]
fn a_reply_arrives_whichever_call_writes_it() {
    assert_every_reply_arrives(&["write", "writev", "splice", "tee", "vmsplice", "dup", "fork"]);
}

#[test]
fn a_reply_arrives_through_the_file_descriptor_that_was_stderr() {
    assert_every_reply_arrives(&["dup2", "close", "close_range", "exec", "shared"]);
}

#[test]
fn a_reply_arrives_if_the_program_refuses_the_filter_for_stdout() {
    assert_every_reply_arrives(&["refused"]);
}
