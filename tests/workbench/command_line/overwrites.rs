//! Tests that no option for an output writes over an input, and that a lost output is not a pass.

use std::fs;

use test_support::run::Folder;

use super::{mentions, script};

const TEST: &str = "test -w echo --virtual-time --time-limit 1 --seed 1";
const SWARM: &str = "swarm -w echo --seeds 2 --time-limit 1 --nemesis none --loss 0 --jobs 1 --quiet";
const REPORT_OPTIONS: [&str; 3] = ["--json-file", "--junit", "--markdown-file"];

const HISTORY: &str = r#"{"type": "invoke", "process": 0, "f": "generate", "value": null}
{"type": "ok", "process": 0, "f": "generate", "value": 1}
"#;

/// Runs `line` with each of the `options` in place of `OUTPUT`, and asserts that it is refused and leaves `file` alone.
#[track_caller]
fn assert_refused(folder: &Folder, options: &[&str], line: &str, file: &str) {
    let before = fs::read(folder.join(file)).expect("the input exists");
    for option in options {
        let text = folder.shell(&format!("gloomers {}", line.replace("OUTPUT", option))).expect_status(254);
        assert!(mentions(&text, &format!("{option} would write to")), "{line}: {text}");
        assert!(fs::read(folder.join(file)).expect("the input exists") == before, "{option} in {line} changed {file}");
    }
}

#[test]
fn an_output_is_never_a_file_that_another_argument_names() {
    let folder = Folder::new();
    script(&folder.join("program"), "exit 1");
    fs::write(folder.join("plan.toml"), "step = [{ at = '0.5s', do = 'kill n1' }]").expect("written");
    fs::write(folder.join("nodes"), "a\nb\n").expect("written");
    fs::write(folder.join("test.toml"), "rate = 3").expect("written");
    fs::hard_link(folder.join("nodes"), folder.join("linked")).expect("linked");

    let options = [&REPORT_OPTIONS[..], &["--save-plan"]].concat();
    for (arguments, file) in [
        ("--scenario plan.toml OUTPUT ./plan.toml", "plan.toml"),
        ("--nodes-file nodes OUTPUT linked", "nodes"),
        ("--config test.toml OUTPUT test.toml", "test.toml"),
        ("--bin program OUTPUT \"$PWD/program\"", "program"),
        ("--checker program OUTPUT program", "program"),
        ("--bin /bin/sh OUTPUT program -- program", "program"),
        ("--server 'sh program' --ready true OUTPUT program", "program"),
    ] {
        assert_refused(&folder, &options, &format!("{TEST} {arguments}"), file);
    }
}

#[test]
fn an_output_is_never_the_first_file_of_a_pattern_or_an_input_in_a_folder() {
    let folder = Folder::new();
    for name in ["1.jsonl", "2.jsonl"] {
        fs::write(folder.join(name), HISTORY).expect("written");
    }
    fs::write(folder.join("1.edn"), "{:type :invoke, :pro").expect("written");
    fs::write(folder.join("2.edn"), "").expect("written");
    for shard in [1, 2] {
        folder.run(&format!("{SWARM} --shard {shard}/2 --json-file {shard}.json")).expect_status(0);
    }
    let failing = "test -w broadcast --virtual-time --seed 1 --node-count 2 --time-limit 2 -- --max-staleness 3600s";
    folder.run(failing).expect_status(1);
    for name in ["corpus", "programs"] {
        fs::create_dir(folder.join(name)).expect("created");
    }
    for name in ["corpus/1.toml", "corpus/2.toml"] {
        fs::write(folder.join(name), folder.stored("regression.toml")).expect("written");
    }
    script(&folder.join("programs/echo"), "exit 1");

    for (line, file) in [
        ("check -w unique-ids OUTPUT *.jsonl", "1.jsonl"),
        ("check -w unique-ids OUTPUT *.edn", "1.edn"),
        ("check store/latest OUTPUT store/latest/history.txt", "store/latest/history.txt"),
        ("check store/latest OUTPUT store/latest/results.json", "store/latest/results.json"),
        ("swarm merge OUTPUT *.json", "1.json"),
        ("regress OUTPUT corpus/*", "corpus/1.toml"),
        ("regress corpus OUTPUT corpus/2.toml", "corpus/2.toml"),
        ("swarm -w broadcast --corpus corpus OUTPUT corpus/2.toml", "corpus/2.toml"),
        ("challenges --bin-dir programs OUTPUT programs/echo", "programs/echo"),
    ] {
        assert_refused(&folder, &REPORT_OPTIONS, line, file);
    }
    for name in ["history.edn", "results.json", "cause.json"] {
        let file = format!("store/latest/{name}");
        assert_refused(&folder, &["--json-file"], &format!("explain OUTPUT {file}"), &file);
    }

    folder.run("swarm merge 1.json --json-file merged.json").expect_status(2);
    assert_refused(&folder, &REPORT_OPTIONS, "swarm merge OUTPUT merged.json 2.json", "merged.json");
}

#[test]
fn a_command_writes_to_its_own_earlier_reports_and_appends_to_any_markdown() {
    let folder = Folder::new();
    let reports = "--json-file out.json --junit out.xml --markdown-file summary";
    fs::write(folder.join("summary"), "# My job\n").expect("written");
    fs::write(folder.join("twice.json"), HISTORY.repeat(2)).expect("written");
    folder.run(&format!("{SWARM} --json-file shard.json")).expect_status(0);
    for _ in 0..2 {
        folder.run(&format!("check -w unique-ids {reports} twice.json")).expect_status(1);
    }
    for _ in 0..2 {
        folder.run(&format!("swarm merge {reports} shard.json")).expect_status(0);
    }
    let summary = folder.read("summary");
    assert!(summary.starts_with("# My job\n") && summary.matches("\n### ").count() == 4, "{summary}");
}

#[test]
fn json_and_markdown_take_a_file_only_in_a_configuration_file() {
    let folder = Folder::new();
    for line in [&format!("{TEST} --markdown out"), &format!("{SWARM} --json out"), "swarm merge --json out in"] {
        folder.run(line).expect_status(254);
    }
    fs::write(folder.join("swarm.toml"), "json = 'out.json'\nmarkdown = 'out.md'\n").expect("written");
    folder.run(&format!("{SWARM} --config swarm.toml")).expect_status(0);
    assert!(folder.read("out.json").contains("\"workload\"") && folder.read("out.md").starts_with("### "));
}

#[test]
fn every_command_exits_with_255_if_it_cannot_write_a_requested_file() {
    let folder = Folder::new();
    fs::write(folder.join("history"), HISTORY).expect("written");
    let without_store = format!("{TEST} --store history");
    for command in [TEST, &without_store, SWARM, "check -w unique-ids history", "challenges --only 1"] {
        folder.run(command).expect_status(0);
        for option in REPORT_OPTIONS {
            let text = folder.run(&format!("{command} {option} absent/file")).expect_status(255);
            assert!(mentions(&text, "write absent/file"), "{command} {option}: {text}");
        }
    }
    folder.run(&format!("{TEST} --save-plan absent/file")).expect_status(255);
}
