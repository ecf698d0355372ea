//! Tests `packaging/action.sh`, the script behind the GitHub action.

use std::fs;
use std::path::Path;

use test_support::run::{Folder, Outcome};
use test_support::{binary, built, tools};

use super::script;

const SUBJECT: &str = "the GitHub action";

/// Runs the action in `folder`, with `programs` first on the `PATH`.
fn action(folder: &Path, programs: &Path, inputs: &[(&str, &str)]) -> Outcome {
    let mut bash = tools::command("bash");
    bash.arg(concat!(env!("REPOSITORY"), "/packaging/action.sh")).current_dir(folder);
    bash.env("PATH", tools::path_with(programs));
    bash.env("GITHUB_STEP_SUMMARY", "summary.md").env("GLOOMERS_BIN", "./node");
    bash.envs(inputs.iter().map(|(name, value)| (format!("GLOOMERS_{name}"), value)));
    Outcome::of(&mut bash)
}

/// Runs the action with a stub `gloomers`. Returns the exit code, the output, and one line of arguments per call.
fn record_calls(inputs: &[(&str, &str)]) -> (i32, String, String) {
    let folder = Folder::new();
    script(&folder.path().join("gloomers"), "printf '[%s]' \"$@\" >>calls; echo >>calls");
    // The action refuses to run a swarm on other systems.
    script(&folder.path().join("uname"), "echo Linux");
    let Outcome { status, text, .. } = action(folder.path(), folder.path(), inputs);
    (status, text, fs::read_to_string(folder.path().join("calls")).unwrap_or_default())
}

#[test]
fn arguments_are_split_as_in_a_shell_but_not_expanded() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    for (arguments, expected) in [
        ("--name \"a b\"\n--fast\n", "[--name][a b][--fast]"),
        ("a\r\nb \\\r\n c # d\r\ne#f", "[a][b][c][e#f]"),
        (r#"'' 'a\"b' "c\"\d" e\ f"#, r#"[][a\"b][c"\d][e f]"#),
        ("$HOME * `id` \"$(id)\" ;", "[$HOME][*][`id`][$(id)][;]"),
        ("'a\n::error::b'", "[a\n::error::b]"),
    ] {
        let (status, text, calls) = record_calls(&[("TESTS", "echo"), ("ARGUMENTS", arguments)]);
        assert!(status == 0 && calls.ends_with(&format!("[--]{expected}\n")), "{arguments}: {calls}{text}");
        assert!(!text.contains("\n::error::"), "{text}");
    }
}

#[test]
fn a_test_line_may_contain_quotes_a_comment_and_node_arguments() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    let tests = "# it's a list\r\necho --nodes 'a b' # it's one\r\n\r\nkafka -- --own\r\n";
    let (status, text, calls) = record_calls(&[("TESTS", tests), ("ARGUMENTS", "--all")]);
    let calls: Vec<_> = calls.lines().collect();
    assert!(status == 0 && calls.len() == 2, "{calls:?}{text}");
    assert!(calls[0].starts_with("[test][-w][echo][--nodes][a b][--bin][./node]"), "{calls:?}");
    assert!(calls[1].starts_with("[test][-w][kafka][--bin]") && calls[1].ends_with("[--][--own][--all]"), "{calls:?}");
}

#[test]
fn a_line_may_start_with_a_challenge_in_place_of_a_workload() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    let (status, text, calls) = record_calls(&[("TESTS", "--challenge 3c")]);
    assert!(status == 0 && calls.starts_with("[test][--challenge][3c][--bin]"), "{calls}{text}");
}

#[test]
fn a_backslash_continues_a_line_unless_it_is_escaped_or_in_a_comment() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    let tests = "echo \\\r\n  --rate 1\\\n0 # a \\\nkafka a\\\\\ng-set \\";
    let (status, text, calls) = record_calls(&[("TESTS", tests)]);
    let starts: Vec<_> = calls.lines().filter_map(|call| call.split("[--bin]").next()).collect();
    assert_eq!(status, 0, "{text}");
    assert_eq!(starts, ["[test][-w][echo][--rate][10]", "[test][-w][kafka][a\\]", "[test][-w][g-set]"]);
}

#[test]
fn an_unclosed_quote_and_a_merge_without_reports_are_errors() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    for inputs in [
        [("TESTS", "echo"), ("ARGUMENTS", "it's")],
        [("TESTS", "echo \"a"), ("ARGUMENTS", "")],
        [("TESTS", "echo"), ("SHARD", "merge")],
        [("TESTS", "challenges"), ("SHARD", "merge")],
    ] {
        let (status, text, calls) = record_calls(&inputs);
        assert!(status == 254 && text.starts_with("::error::") && calls.is_empty(), "{inputs:?}: {text}");
    }
}

#[test]
fn the_action_merges_shards_whose_builds_differ_but_a_merge_by_hand_does_not() {
    if !tools::has(SUBJECT, "bash") || !binary::can_trace(SUBJECT) {
        return;
    }
    let folder = Folder::new();
    let programs = built::folder();
    let run_job = |shard| {
        let tests = "echo --node-count 1 --time-limit 1 --rate 10 --nemesis none";
        let Outcome { status, text, .. } =
            action(folder.path(), programs, &[("TESTS", tests), ("SEEDS", "2"), ("SHARD", shard)]);
        assert_eq!(status, 0, "{shard}: {text}");
        text
    };
    for shard in ["1/2", "2/2"] {
        script(&folder.path().join("node"), &format!("exec gloomers node echo # built for shard {shard}"));
        run_job(shard);
    }

    let merged = run_job("merge");
    assert!(merged.contains("2 of 2 shards"), "{merged}");

    let text = folder.run("swarm merge gloomers-1-1-of-2.json gloomers-1-2-of-2.json").expect_status(254);
    assert!(text.contains("give every shard one build"), "{text}");
}

#[test]
fn the_first_failure_is_replayed_even_if_the_program_path_has_special_characters() {
    if !tools::has(SUBJECT, "bash") || !binary::can_trace(SUBJECT) {
        return;
    }
    let folder = Folder::new();
    let programs = built::folder();
    let name = "a | `b` 'c' $(d)\n    gloomers test";
    fs::create_dir(folder.path().join(name)).expect("a folder");
    let node = format!("./{name}/echo");
    script(&folder.path().join(&node), "gloomers node echo | sed -u 's/Please/Never/'");
    for (bin, tests, seeds) in [(name, "challenges --only 1", "0"), (&node, "echo --node-count 1 --time-limit 2", "1")]
    {
        let Outcome { status, text, .. } =
            action(folder.path(), programs, &[("BIN", bin), ("TESTS", tests), ("SEEDS", seeds)]);
        let summary = fs::read_to_string(folder.path().join("summary.md")).expect("a summary");
        assert!(status == 1 && summary.contains("\n- **workload**: "), "{text}\n{summary}");
        fs::remove_file(folder.path().join("summary.md")).expect("the summary exists");
    }
}

#[test]
fn a_line_with_a_server_gets_no_bin_and_a_line_without_a_program_is_an_error() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    for (bin, seeds) in [("", "0"), ("./node", "0"), ("", "2")] {
        let tests = "queue --server 's 1'\nqueue --server=s\necho";
        let (status, text, calls) =
            record_calls(&[("BIN", bin), ("TESTS", tests), ("SEEDS", seeds), ("ARGUMENTS", "--all")]);
        let with_bin: Vec<_> = calls.lines().map(|call| call.contains("[--bin]") || call.contains("[--all]")).collect();
        if bin.is_empty() {
            assert!(status == 254 && text.contains("::error::nothing to test"), "{text}");
            assert_eq!(with_bin, [false, false], "{calls}");
        } else {
            assert_eq!((status, &*with_bin), (0, &[false, false, true][..]), "{calls}{text}");
        }
    }
}

#[test]
fn files_that_the_upload_would_reject_are_archived() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    let folder = Folder::new();
    let stub = "mkdir -p store/echo/1T1 && cd store/echo/1T1 && mkdir -p files/work/shut minimal/data node-logs\n\
                touch files/work/1:2 files/work/shut/lock node-logs/a:b.log node-logs/n0.log\n\
                chmod 200 files/work/shut/lock files/work/shut && ln -s / minimal/data/root; exit 1";
    script(&folder.path().join("gloomers"), stub);
    let Outcome { status, text, .. } = action(folder.path(), folder.path(), &[("TESTS", "echo")]);
    assert!(status == 1 && !text.contains("::warning::"), "{text}");
    let list = "cd store/echo/1T1 && find . ! -type d | sort && tar -tzf files.tar.gz | grep -v '/$' | sort";
    let listed = tools::command("bash").args(["-c", list]).env("LC_ALL", "C").current_dir(&folder).output();
    let expected = "./files.tar.gz\n./minimal/data.tar.gz\n./node-logs/a_b.log.tar.gz\n./node-logs/n0.log\n\
                    ./files/work/1:2\n./files/work/shut/lock\n";
    assert_eq!(String::from_utf8_lossy(&listed.expect("bash runs").stdout), expected);
}

#[test]
fn a_regress_line_runs_its_tests_once_even_if_other_lines_are_swarms() {
    if !tools::has(SUBJECT, "bash") {
        return;
    }
    let (status, text, calls) = record_calls(&[("TESTS", "regress 'my tests'"), ("SEEDS", "9"), ("ARGUMENTS", "a")]);
    let expected =
        "[regress][my tests][--bin][./node][--markdown-file][summary.md][--junit][gloomers-1.xml][--quiet][--][a]\n";
    assert_eq!((status, &*calls), (0, expected), "{text}");
}
