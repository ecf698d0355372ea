//! Tests scenarios and the interactive prompt with external programs.

use std::path::Path;

use test_support::binary::can_trace_python;
use test_support::run::Folder;

use super::mentions;

const TEST: &str = "gloomers test --quiet -w broadcast --virtual-time --seed 1 --node-count 5 --rate 10 --time-limit 5 \
                    --latency 100 --experiments 0";

fn history(folder: &Path) -> String {
    std::fs::read_to_string(folder.join("store/latest/history.edn")).expect("read the history")
}

#[test]
fn an_interactive_session_is_explained_and_its_scenario_replays_it() {
    if !can_trace_python("scenarios with programs") {
        return;
    }
    let programs = concat!(env!("REPOSITORY"), "/examples/challenges");
    let folder = Folder::new();
    // The typed steps rely on the exact order of deliveries.
    let test = format!("{TEST} --jitter none --bin '{programs}/broadcast_once.py'");
    let typed = r#"run 1.2s\ncut n0 n3 | n1 n2 n4\nstep\nsend n0 {"type": "broadcast", "message": 1000}\nstep\n"#;
    let typed = format!("{typed}state n0\\nmessages\\nkill n4\\nrun 500ms\\nheal\\nstart\\ncontinue\\n");
    let session = folder.shell(&format!("printf '{typed}' | {test} --interactive"));
    let shown = session.text;
    for expected in [
        "extra request to n0: {\"type\":\"broadcast_ok\"",
        "\"broadcast_ok\", \"in_reply_to\": 1}}\n", // the last line that n0 printed
        "n0 -> n3 {\"type\": \"news\", \"value\": 1000}",
    ] {
        assert!(shown.contains(expected), "{expected}: {shown}");
    }
    assert!(mentions(&shown, "was dropped by the partition [n0 n3 | n1 n2 n4], which lasted"), "{shown}");
    assert!(!mentions(&shown, "had no disk (see --durable); value 4 "), "n4 never had that value: {shown}");
    let first = history(folder.path());
    let again = folder.shell(&format!("cp store/latest/scenario.toml . && {test} --scenario scenario.toml"));
    assert_eq!(again.status, session.status, "{}", again.text);
    assert!(history(folder.path()) == first, "the replay produced a different history");
}

#[test]
fn until_shows_the_last_line_of_each_program() {
    if !can_trace_python("scenarios with programs") {
        return;
    }
    let folder = Folder::new();
    let node = concat!(env!("REPOSITORY"), "/examples/challenges/broadcast_once.py");
    let stopped = folder.shell(&format!("{TEST} --bin '{node}' --until 1s"));
    assert_eq!(stopped.status, 2);
    let shown = stopped.text;
    for node in 0..5 {
        assert!(shown.contains(&format!("\nn{node}  {{\"src\": \"n{node}\"")), "n{node}: {shown}");
    }
}
