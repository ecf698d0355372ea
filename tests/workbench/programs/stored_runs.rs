//! Tests that `gloomers check` on the folder of a test with client programs gives the verdict of that test.

use super::{mentions, program};

/// Runs a test whose client reports `operations`, and checks its folder with and without `-w`. Asserts that all three
/// commands exit with `status` and print `phrase`.
#[track_caller]
fn assert_judged(workload: &str, options: &str, operations: &[&str], status: i32, phrase: &str) {
    let Some((folder, _)) = program("scripted_client.py") else { return };
    std::fs::write(folder.path().join("script"), operations.join("\n")).expect("write the script");
    let test = format!(
        "test -w {workload} --client '{}/scripted_client.py' --client-arg \"$PWD/script\" --server 'sleep 999' \
         --ready true --node-count 1 --concurrency 1 --virtual-time --time-limit 3 --rate 20 --seed 1 \
         --experiments 0 {options}",
        super::SOURCES
    );
    for line in [&test, "check store/latest", &format!("check store/latest -w {workload} --strict")] {
        let output = folder.shell(&format!("gloomers {line}"));
        let report = output.text;
        assert!(output.status == status && mentions(&report, phrase), "{line}\n{report}");
    }
}

const ACQUIRE: &str = r#"["acquire", null, "ok", {"token": 7}]"#;
const RELEASE: &str = r#"["release", null, "ok", null]"#;
const ENQUEUES: [&str; 2] = [r#"["enqueue", 1, "ok", 1]"#, r#"["enqueue", 2, "ok", 2]"#];

#[test]
fn the_models_of_a_test_are_stored_with_its_run() {
    assert_judged("mutex", "--consistency-models reentrant", &[ACQUIRE, ACQUIRE, RELEASE], 0, "were ignored");
    assert_judged("mutex", "--consistency-models fencing-tokens", &[ACQUIRE, RELEASE, ACQUIRE], 1, "fencing token 7");
    let swapped = [ENQUEUES[0], ENQUEUES[1], r#"["dequeue", null, "ok", [2, 1]]"#];
    assert_judged("queue", "--consistency-models fifo", &swapped, 1, "message 2 overtook message 1");
}

#[test]
fn an_unknown_test_stays_unknown() {
    let set = [r#"["add", 1, "ok", 1]"#, r#"["read", null, "ok", [1]]"#, r#"["add", 2, "ok", 2]"#];
    assert_judged("g-set", "", &set, 2, "no successful read is marked");
    let pairs = [r#"["acquire", ["orders", 1], "ok", null]"#, r#"["acquire", ["orders", 2], "ok", null]"#];
    assert_judged("mutex", "", &pairs, 2, "the values do not show which lock");
    let dequeues = [r#"["dequeue", null, "ok", 1]"#, r#"["dequeue", null, "info", null]"#];
    let queue = [&ENQUEUES[..], &dequeues, &[r#"["drain", null, "ok", []]"#]].concat();
    assert_judged("queue", "", &queue, 2, "1 acknowledged message may be lost: 2");
}

#[test]
fn a_test_that_did_no_work_stays_invalid() {
    assert_judged("queue", "", &[r#"["enqueue", 1, "fail", 1]"#], 1, "no operation succeeded");
    let mut register = vec![r#"["read", ["x", null], "info", ["x", null]]"#; 1000];
    register.splice(..0, [r#"["write", ["x", 1], "ok", ["x", 1]]"#, r#"["read", ["x", null], "ok", ["x", 1]]"#]);
    assert_judged("lin-kv", "", &register, 1, "progress check");
}
