//! Tests `--challenge` in `test` and `swarm`, and what other swarms say about the challenges.

use std::fs;

use test_support::run::Folder;
use test_support::{binary, built};

use super::mentions;

#[test]
fn a_file_can_name_a_challenge_and_other_options_override_it() {
    let folder = Folder::new();
    fs::write(folder.path().join("f.toml"), "challenge = 4\ntime-limit = 1\n").expect("the folder is writable");
    folder.run("swarm --config f.toml --seeds 1 --node-count 2 --strict --json-file r.json").expect_status(0);
    let text = folder.read("r.json");
    for option in ["-w g-counter", "--nemesis partition ", "--time-limit 1 ", "--node-count 2", "--strict"] {
        assert!(text.contains(option), "{option}: {text}");
    }
    folder.run("test --config f.toml --virtual-time").expect_status(0);
    assert!(folder.path().join("store/g-counter").is_dir());
}

#[test]
fn a_challenge_on_the_command_line_overrides_the_workload_the_nodes_and_the_faults_of_a_file() {
    let folder = Folder::new();
    fs::write(folder.path().join("f.toml"), "workload = 'echo'\nnode-count = 2\nnemesis = 'kill'").expect("a file");
    folder.run("swarm --config f.toml --seeds 1 --challenge 4 --rate 2 --json-file r.json").expect_status(0);
    let text = folder.read("r.json");
    for option in ["-w g-counter", "--nemesis partition ", "--node-count 3", "--time-limit 20"] {
        assert!(text.contains(option), "{option}: {text}");
    }
}

#[test]
fn an_unknown_challenge_or_another_workload_is_refused() {
    let folder = Folder::new();
    for (line, phrase) in [
        ("test --challenge 3", "Must be one of 1, 2, 3a, 3b,"),
        ("swarm --challenge 3c -w echo", "Its workload is broadcast"),
        ("swarm --challenge 3c --generator classic", "--generator"),
    ] {
        let text = folder.run(line).expect_status(254);
        assert!(mentions(&text, phrase), "{text}");
    }
}

#[test]
fn a_failure_that_needs_a_fault_outside_the_challenges_says_so_in_its_first_line() {
    let folder = Folder::new();
    fs::write(folder.path().join("kill.toml"), "step = [{ at = '0s', do = 'kill n1' }]").expect("a writable folder");
    let options = "--node-count 2 --nemesis none --scenario kill.toml --availability total --time-limit 1 --rate 20";
    let text = folder.run(&format!("swarm -w unique-ids --seeds 1 --quiet {options}")).expect_status(1);
    let line = text.lines().next().unwrap_or_default();
    assert!(line.contains("needs kill, which no challenge uses"), "{text}");
    if binary::can_trace("a program with a disk") {
        let node = built::binary("unique-ids");
        std::os::unix::fs::symlink(node, folder.path().join("node")).expect("a writable folder");
        let line = format!("swarm -w unique-ids --seeds 1 --quiet {options} --bin ./node --durable");
        let text = folder.run(&line).expect_status(1);
        assert!(!mentions(&text, "no challenge uses"), "a node with a disk is meant to be killed: {text}");
    }
}

#[test]
fn the_name_of_a_challenge_without_its_option_gets_a_suggestion() {
    for line in ["test 3d", "test 3D -w broadcast", "test 3d --bin ./node"] {
        let text = Folder::new().run(line).expect_status(254);
        assert!(text.contains("did you mean --challenge 3d?"), "{line}: {text}");
    }
}

#[test]
fn a_test_that_cannot_be_set_up_quotes_the_last_three_lines_of_stderr() {
    let folder = Folder::new();
    super::script(&folder.join("node"), r"printf 'banner\nthe hint\n\ndetail\nthe error\n' >&2; exit 1");
    let text = folder.run("test --challenge 1 --init-timeout 600 --bin ./node").expect_status(255);
    assert!(text.contains("stderr:\n    the hint\n    detail\n    the error\n"), "{text}");
}
