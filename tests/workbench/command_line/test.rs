//! End-to-end tests of `gloomers test`: exit code, output, and files in the store.

use gossip_gloomers::simulation::Workload;
use test_support::run::{Folder, Outcome};

use super::{count_messages, mentions, without_files};

/// Runs `gloomers test` with these options.
fn run(folder: &Folder, options: &str) -> Outcome {
    folder.run_quoted(&format!("test --quiet {options}"))
}

#[test]
fn bad_arguments_exit_with_254_and_print_one_error_each() {
    let result = run(&Folder::new(), "-w echo --rate x --latency x");
    assert_eq!((result.status, count_messages(&result.text)), (254, 2), "{}", result.text);
    let result = run(&Folder::new(), "-w broadcast --virtual-time -- --max-staleness soon");
    assert_eq!(result.status, 254);
    assert!(mentions(&result.text, "\"soon\" is not a duration"), "{}", result.text);
}

#[test]
fn the_default_workload_rejects_the_default_concurrency_before_anything_starts() {
    let folder = Folder::new();
    let result = run(&folder, "");
    assert_eq!((result.status, count_messages(&result.text)), (254, 1), "{}", result.text);
    assert!(mentions(&result.text, "use --concurrency 2n"), "{}", result.text);
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 0, "no store should be created");
}

#[test]
fn help_describes_every_command_and_workload() {
    let Outcome { status, text: help, .. } = without_files("--help");
    assert_eq!(status, 0);
    let workloads = Workload::ALL.map(Workload::name);
    for name in ["test", "check", "explain", "challenges", "swarm", "node"].into_iter().chain(workloads) {
        let line = help.lines().find(|line| line.starts_with(&format!("  {name} ")));
        assert!(line.is_some_and(|line| line.trim().len() > name.len() + 10), "{name}: {help}");
    }
    assert_eq!(without_files("--version").expect_status(0), format!("gloomers {}\n", env!("CARGO_PKG_VERSION")));
    assert_eq!(without_files("help").expect_status(0), help);
    assert!(without_files("help test").text.contains("--nemesis-interval"));
    let challenges = without_files("challenges --help").text;
    assert!(challenges.contains("--markdown") && challenges.contains("--real"), "{challenges}");
    let Outcome { status, text: typo, .. } = without_files("tset -w echo");
    assert_eq!(status, 254);
    assert!(typo.starts_with("Unknown command: \"tset\"") && typo.ends_with("did you mean \"test\"?\n"), "{typo}");
    assert_eq!(without_files("").expect_status(254), help);
}

#[test]
fn a_missing_executable_exits_with_255_after_printing_the_seed() {
    let result = run(&Folder::new(), "-w echo --seed 7 --bin /nonexistent/node");
    assert_eq!(result.status, 255);
    let expected = "tested          /nonexistent/node\nseed            7\n/nonexistent/node cannot be executed";
    assert!(result.text.starts_with(expected), "{}", result.text);
}

#[test]
fn the_summary_precedes_maelstroms_closing_line_and_full_results_need_verbose() {
    let line = "-w broadcast --virtual-time --seed 3 --node-count 3 --time-limit 1 --rate 10 --latency 20";
    let folder = Folder::new();
    let result = run(&folder, line);
    assert_eq!(result.status, 0, "{}", result.text);
    let first = "tested          built-in broadcast node (no --bin)\nseed            3\n";
    assert!(result.text.starts_with(&format!("{first}verdict         valid\nmain phase      ")), "{}", result.text);
    let [closing, "", path, run_folder] = result.text.lines().rev().take(4).collect::<Vec<_>>()[..] else {
        panic!("{}", result.text)
    };
    assert_eq!(closing, "Everything looks good! ヽ(‘ー`)ノ");
    let run_folder = run_folder.strip_prefix("results         ").expect("the results folder");
    let path = path.strip_prefix("report          ").expect("the path of the report");
    assert!(path == format!("{run_folder}/report.html") && folder.path().join(path).is_file(), "{path}");
    assert!(!result.text.contains(":valid?"), "{}", result.text);
    let folder = Folder::new();
    let result = run(&folder, &format!("{line} --verbose"));
    assert!(result.text.starts_with(&format!("{first}verdict         valid\nmain phase")), "{}", result.text);
    assert!(result.text.contains(" :valid? true}\n\nresults      "), "{}", result.text);
    let results = folder.stored("results.edn");
    assert!(result.text.contains(&results), "the output should contain results.edn verbatim");
    let expected = ":gloomers {:seed 3,\n            :clock :virtual,\n            :main-phase {:lasted ";
    assert!(results.contains(expected), "{results}");
    assert!(results.contains(":delivery-error {:mean 0.0, :p99 0.0, :max 0.0}"), "{results}");
    assert!(folder.stored("results.json").contains("\"seed\": 3"));
    assert_eq!(folder.stored("history.txt").lines().count(), folder.stored("history.edn").lines().count());
}

#[test]
fn the_verdict_determines_the_exit_code() {
    let virtual_echo = "-w echo --virtual-time --seed 1 --node-count 1 --time-limit 1";
    assert_eq!(run(&Folder::new(), virtual_echo).status, 0);
    let result = run(&Folder::new(), "-w broadcast --virtual-time --seed 1 --node-count 2 --time-limit 1 --rate 0");
    assert_eq!(result.status, 2, "{}", result.text);
    assert!(mentions(&result.text, "verdict unknown workload check: "), "{}", result.text);
}

#[test]
fn repeated_tests_use_consecutive_seeds() {
    let result = run(&Folder::new(), "-w echo --virtual-time --seed 8 --node-count 1 --time-limit 1 --test-count 2");
    let seeds: Vec<_> = result.text.lines().filter(|line| line.starts_with("seed ")).collect();
    assert_eq!(seeds, ["seed            8", "seed            9"]);
}

#[test]
fn built_in_nodes_pass_the_determinism_check() {
    let line = "-w broadcast --virtual-time --seed 3 --node-count 3 --time-limit 2 --nemesis kill --check-determinism";
    let folder = Folder::new();
    let result = run(&folder, line);
    assert_eq!(result.status, 0, "{}", result.text);
    assert!(result.text.ends_with("\ndeterminism     a second run was identical, byte for byte\n"), "{}", result.text);
    assert!(folder.path().join("store/latest/messages.jsonl.zst").exists());
    let result = run(&Folder::new(), "-w echo --check-determinism");
    assert_eq!((result.status, count_messages(&result.text)), (254, 1), "{}", result.text);
}

#[test]
fn json_output_is_exactly_one_document() {
    let folder = Folder::new();
    let result =
        run(&folder, "-w echo --virtual-time --seed 3 --node-count 1 --time-limit 1 --rate 10 --no-ssh --json");
    assert_eq!((result.status, result.text.lines().count()), (0, 1), "{}", result.text);
    let output: serde_json::Value = serde_json::from_str(&result.text).expect("JSON");
    let stored: serde_json::Value = serde_json::from_str(&folder.stored("results.json")).expect("JSON");
    assert_eq!(output, stored);
    let result = run(&Folder::new(), "-w echo --bin /nonexistent/node --json");
    let output: serde_json::Value = serde_json::from_str(&result.text).expect("JSON");
    assert_eq!((result.status, &output["valid"]), (255, &serde_json::Value::Null));
    assert!(output["error"].as_str().is_some_and(|error| error.contains("cannot be executed")), "{output}");
}

/// Options for a failing test: operations on killed nodes fail, which violates total availability.
const UNAVAILABLE: &str = "-w unique-ids --virtual-time --seed 3 --node-count 3 --time-limit 10 --rate 50 \
                           --nemesis kill --nemesis-interval 1 --availability total";

#[test]
fn a_failed_test_reports_which_check_failed_why_and_what_to_look_at() {
    let folder = Folder::new();
    let result = run(&folder, UNAVAILABLE);
    assert_eq!(result.status, 1, "{}", result.text);
    assert!(mentions(&result.text, "verdict invalid availability check: "), "{}", result.text);
    let reason = "% of the operations succeeded, but the test requires all of them";
    assert!(mentions(&result.text, reason), "{}", result.text);
    let files = result.text.lines().find_map(|line| line.strip_prefix("see also        ")).expect("files to look at");
    for file in files.split(", ") {
        assert!(folder.path().join("store/latest").join(file).exists(), "{file}");
    }
    assert!(folder.stored("report.html").contains(reason));
}

#[test]
fn summaries_of_several_runs_are_appended_to_one_file_as_markdown() {
    let folder = Folder::new();
    let file = folder.path().join("summary.md");
    for options in [UNAVAILABLE, "-w echo --virtual-time --seed 4 --node-count 1 --time-limit 1 --json"] {
        run(&Folder::new(), &format!("{options} --markdown-file '{}'", file.display()));
    }
    run(&Folder::new(), &format!("-w echo --bin /nonexistent/node --markdown-file '{}'", file.display()));
    let text = std::fs::read_to_string(&file).expect("the report was written");
    let headings: Vec<_> = text.lines().filter(|line| line.starts_with("### ")).collect();
    assert_eq!(headings[..2], ["### ❌ unique-ids, 3 nodes, seed 3: invalid", "### ✅ echo, 1 node, seed 4: valid"]);
    assert!(headings[2].ends_with(": no verdict") && text.contains("\n- **availability**: "), "{text}");
}

#[test]
fn each_check_is_a_test_case_in_the_junit_report() {
    let folder = Folder::new();
    let file = folder.path().join("junit.xml");
    run(&Folder::new(), &format!("{UNAVAILABLE} --junit '{}'", file.display()));
    let text = std::fs::read_to_string(&file).expect("the report was written");
    assert!(text.contains("name=\"gloomers.unique-ids\" tests=\"10\" failures=\"1\" errors=\"0\""), "{text}");
    assert!(text.contains("name=\"workload\"/>") && text.contains("name=\"availability\"><failure"), "{text}");
    run(&Folder::new(), &format!("-w echo --bin /nonexistent/node --junit '{}'", file.display()));
    let text = std::fs::read_to_string(&file).expect("a JUnit report");
    assert!(text.contains("name=\"run\"><error message=\"/nonexistent/node cannot be executed"), "{text}");
}

#[test]
fn the_leader_of_a_busy_cluster_replies_to_its_own_clients_in_time() {
    let options = "--node-count 5 --concurrency 40n --rate 200 --time-limit 3 --latency 50 --virtual-time --seed 1";
    let result = run(&Folder::new(), &format!("-w lin-kv {options}"));
    assert!(result.status == 0 && !mentions(&result.text, "error 11"), "{}", result.text);
}
