//! Tests which stack traces show a dead thread.

use super::*;
use crate::cluster::crash_output::tracebacks::{HEADING as PYTHON_HEADING, MAX_PAUSE};
use crate::cluster::crash_output::{CrashIdentity, Untangler};

const THREAD: &str = "Traceback (most recent call last):\n  \
                      File \"/usr/lib/python3.11/threading.py\", line 1045, in _bootstrap_inner\n    self.run()";
const FRAME: &str = "  File \"/a.py\", line 3, in follow";
const JAVA_FRAME: &str = "\tat Node.follow(Node.java:3)";
const CHAINED: &str = "\nDuring handling of the above exception, another exception occurred:\n";

#[derive(Default)]
struct Node {
    now: Time,
    untangler: Untangler,
    parser: DeadThreadParser,
}

impl Node {
    /// Writes as a thread that has a process of its own, or as an unknown writer.
    fn write(&mut self, thread: Option<usize>, text: &str) {
        let writer = thread.map(|thread| Writer { thread, process: thread });
        let Self { now, untangler, parser } = self;
        untangler.feed(*now, writer, text.as_bytes(), &mut |piece| parser.read(*now, writer, &piece));
    }
}

fn parse(parts: &[&str]) -> Option<DeadThread> {
    let mut node = Node::default();
    node.write(None, &(parts.join("\n") + "\n"));
    node.parser.found.pop()
}

fn identity(parts: &[&str]) -> Option<String> {
    parse(parts).map(|dead| CrashIdentity::of(&dead.trace, &dead.status()).to_string())
}

#[test]
fn every_form_of_a_panic_is_known_by_its_line() {
    for start in ["thread 'main' ", "thread 'tokio-runtime-worker' (71) ", "got thread '<unnamed>' ", "[ERROR] ", ""] {
        let heading = format!("{start}panicked at src/main.rs:3:5:");
        let parts = [&heading, "a gap", "a log line", "thread 'b' panicked at src/main.rs:9:1:", "PoisonError"];
        assert_eq!(identity(&parts).as_deref(), Some("panic@main.rs:3"), "{start}");
    }
}

#[test]
fn a_python_assertion_is_found_in_a_chain_and_between_log_lines() {
    for parts in [
        &[THREAD, FRAME, "AssertionError: a\nb"][..],
        &[PYTHON_HEADING, FRAME, "KeyError: 1", CHAINED, THREAD, FRAME, "AssertionError"],
        &[THREAD, "Received: 3", FRAME, "INFO:root:sent", "AssertionError", THREAD, FRAME, "TimeoutError"],
    ] {
        assert_eq!(identity(parts).as_deref(), Some("AssertionError@a.py:follow"), "{parts:?}");
    }
}

#[test]
fn any_exception_ends_the_main_thread_of_a_python_module() {
    let main = "  File \"<frozen runpy>\", line 198, in _run_module_as_main";
    let parts = [PYTHON_HEADING, main, FRAME, "    raise NotLeader()", "raft.NotLeader"];
    assert_eq!(identity(&parts).as_deref(), Some("NotLeader@a.py:follow"));
}

#[test]
fn a_java_thread_is_known_by_its_own_trace() {
    for (heading, error) in [
        ("Exception in thread \"pool-1-thread-2\" java.lang.AssertionError: a\nb", "AssertionError"),
        ("Exception in thread \"a\" Exception in thread \"b\" java.lang.AssertionError", "AssertionError"),
        ("Exception in thread \"main\" java.lang.IllegalStateException", "IllegalStateException"),
    ] {
        let parts = [heading, JAVA_FRAME, "a.LoggedException", "Caused by: a.OtherException", "\tat A.b(A.java:1)"];
        assert_eq!(identity(&parts), Some(format!("{error}@Node.java:Node.follow")));
    }
}

#[test]
fn caught_exceptions_and_other_ends_of_threads_are_no_crash() {
    for parts in [
        &[PYTHON_HEADING, FRAME, "AssertionError"][..],
        &[THREAD, FRAME, "TimeoutError: AssertionError", "AssertionError: logged"],
        &[THREAD, FRAME, "    raise NotLeader", "NotLeader", "AssertionError: logged"],
        &["Exception in thread a:", PYTHON_HEADING, FRAME, "AssertionError", CHAINED, THREAD, FRAME, "TimeoutError"],
        &["Task exception was never retrieved", PYTHON_HEADING, FRAME, "TimeoutError"],
        &[PYTHON_HEADING, FRAME, THREAD, "AssertionError", FRAME, "TimeoutError"],
        &[THREAD, PYTHON_HEADING, FRAME, "TimeoutError", THREAD, "AssertionError"],
        &["java.lang.AssertionError", JAVA_FRAME],
        &["Exception in thread \"main\" was handled", "java.io.IOException", JAVA_FRAME],
        &["Exception in thread \"main-2\" a.TimeoutException", JAVA_FRAME, "Caused by: java.lang.AssertionError"],
        &[r#"received {"text":"thread 'a' panicked at src/main.rs:3:5:"}"#, "nobody panicked at 12:30:"],
    ] {
        assert_eq!(identity(parts), None, "{parts:?}");
    }
}

#[test]
fn an_old_unfinished_traceback_does_not_hide_a_dead_thread() {
    let mut node = Node::default();
    node.write(None, &format!("{PYTHON_HEADING}\n"));
    node.now = Time::from_millis(1) + MAX_PAUSE;
    node.write(None, &format!("{THREAD}\n{FRAME}\nAssertionError\n"));
    assert_eq!(node.parser.found.len(), 1);
}

#[test]
fn a_dead_thread_without_a_known_place_is_named_after_its_error() {
    for parts in [
        &[THREAD, THREAD, FRAME, "TimeoutError", FRAME, "AssertionError"][..],
        &[THREAD, THREAD, FRAME, FRAME, "  ^^TimeoutErrorAssertionError: : ab"],
        &["Exception in thread \"a\" java.lang.AssertionError"],
    ] {
        assert_eq!(identity(parts).as_deref(), Some("AssertionError"), "{parts:?}");
    }
}

#[test]
fn the_source_shows_where_a_mixed_assertion_failed_and_whether_it_was_caught() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let script = folder.path().join("a.py");
    let source = "def check():\n  assert a\ndef follow():\n  check()\n\
                  def log():\n  try:\n    wait()\n    check()\n  except Exception:\n    pass\n";
    std::fs::write(&script, source).expect("write the script");
    let frame = |line: u32, function: &str| format!("  File \"{}\", line {line}, in {function}", script.display());
    let mixed_with = |catcher: &str| {
        let start = "Exception in thread Thread-1 (follow):";
        let frames = [frame(4, "follow"), frame(2, "check")].join("\n");
        identity(&[start, THREAD, PYTHON_HEADING, &frames, catcher, "TimeoutError", "AssertionError"])
    };

    let alone = identity(&[THREAD, &frame(2, "check"), "    assert a", "AssertionError"]);
    assert!(alone.is_some());
    assert_eq!(mixed_with(&frame(7, "log")), alone);
    assert_eq!(mixed_with(&frame(8, "log")), None);
}

#[test]
fn writers_separate_tracebacks_that_are_mixed_within_their_lines() {
    let mut node = Node::default();
    node.write(Some(1), &format!("{THREAD}\n{FRAME}\n    assert a\nAssertion"));
    node.write(Some(2), &format!("{PYTHON_HEADING}\n{FRAME}\nTimeout"));
    node.write(Some(1), "Error\n");
    let origins: Vec<_> = node.parser.found.into_iter().map(|dead| dead.origin).collect();
    assert_eq!(origins, [TraceOrigin::Process(1)]);
}

#[test]
fn a_dying_thread_that_flushes_a_logged_assertion_is_no_crash() {
    let mut node = Node::default();
    node.write(Some(2), &format!("{PYTHON_HEADING}\n"));
    node.write(Some(1), &format!("{THREAD}\n{FRAME}\n    assert a\nAssertionError\n"));
    assert!(node.parser.found.is_empty());
}

#[test]
fn the_oldest_of_too_many_writers_is_forgotten() {
    let mut node = Node::default();
    for text in ["thread 'a' panicked", " at src/main.rs:3:5:\n"] {
        for thread in 0..=MAX_THREADS {
            node.write(Some(thread), text);
        }
    }
    assert_eq!(node.parser.found[0].origin, TraceOrigin::Process(1));

    node.write(Some(0), "thread 'a' panicked at src/main.rs:3:5:\n");
    assert_eq!(node.parser.found.len(), MAX_THREADS);
}

#[test]
fn a_trace_has_a_bounded_length_and_ends_after_many_other_lines() {
    let python = [&[THREAD][..], &[FRAME; 2 * MAX_LINES], &["AssertionError"]].concat();
    let java = [&["Exception in thread \"main\" a.DeepError"][..], &[JAVA_FRAME; 2 * MAX_LINES]].concat();
    for parts in [python, java] {
        assert_eq!(parse(&parts).map(|dead| dead.trace.len()), Some(MAX_LINES));
    }
    let cut_off = [&[THREAD, FRAME][..], &["a log line"; MAX_OTHER_LINES], &["AssertionError"]].concat();
    assert!(parse(&cut_off).is_none());
}
