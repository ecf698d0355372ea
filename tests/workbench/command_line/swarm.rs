//! Tests `gloomers swarm`: sharding, stop conditions and the corpus of failing seeds.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use test_support::run::{Folder, Outcome};
use test_support::{binary, built, executables};

use super::mentions;

/// Options for a swarm in which most seeds fail once replication is disabled (see [`swarm`]).
const FAILING: &str = "-w broadcast --jobs 2 --quiet --time-limit 2 --node-count 2-3";

/// Runs `gloomers swarm` with these options.
fn swarm(folder: &Folder, options: &str) -> Outcome {
    folder.run(&format!("swarm {options}"))
}

/// Runs a swarm whose nodes replicate nothing before the final reads.
fn failing_swarm(folder: &Folder, options: &str) -> Outcome {
    folder.run(&format!("swarm {options} -- --max-staleness 3600s"))
}

/// Returns the lines of a report, except those that depend on the machine's speed or on the sharding.
fn lines(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.starts_with("took  ") && !line.starts_with("seeds  ")).collect()
}

/// No seed fails here. With failures the reports may differ, because each shard shrinks its own failures.
#[test]
fn merging_all_shards_gives_the_report_of_the_unsharded_swarm() {
    let folder = Folder::new();
    let Outcome { status: whole, text: report, .. } = swarm(&folder, "-w g-set --seeds 9 --jobs 2 --quiet");
    for shard in 1..=3 {
        let line = format!("-w g-set --seeds 9 --jobs 2 --quiet --shard {shard}/3 --json-file {shard}.json");
        let Outcome { status, text, .. } = swarm(&folder, &line);
        assert_eq!((status, whole), (0, 0), "{text}");
        assert!(text.contains(&format!("seeds           3 (range 1 to 9, shard {shard}/3)\n")), "{text}");
    }
    let Outcome { status, text: merged, .. } = swarm(&folder, "merge 3.json 1.json 2.json --json-file all.json");
    assert_eq!(status, 0, "{merged}");
    assert_eq!(lines(&merged), lines(&report));
    assert!(merged.contains("seeds           9 (range 1 to 9, 3 of 3 shards)\n"), "{merged}");
    let Outcome { status, text: again, .. } = swarm(&folder, "merge all.json");
    assert_eq!((status, again), (0, merged));
}

#[test]
fn every_format_of_a_report_names_the_tested_program() {
    let folder = Folder::new();
    let line = "-w echo --seeds 2 --time-limit 1 --node-count 1 --nemesis none --loss 0 --quiet";
    let text = swarm(&folder, line).text;
    assert!(text.contains("tested          built-in echo node (no --bin)\n"), "{text}");

    if !binary::can_trace("the program in a swarm's report") {
        return;
    }
    // Each machine may keep the program in another folder.
    for (shard, machine) in [(1, "a"), (2, "b")] {
        let home = folder.path().join(machine);
        fs::create_dir(&home).expect("the folder is writable");
        std::os::unix::fs::symlink(built::binary("echo"), home.join("node")).expect("the folder is writable");
        let line = format!("{line} --bin {machine}/node --shard {shard}/2 --json-file {shard}.json");
        let text = swarm(&folder, &line).text;
        assert!(text.contains(&format!("tested          {machine}/node\n")), "{text}");
    }
    let text = swarm(&folder, "merge 2.json 1.json --json-file json --markdown-file markdown --junit junit").text;
    assert!(text.contains("tested          a/node\ntested          b/node\n"), "{text}");
    for (file, expected) in [("json", "\"b/node\""), ("markdown", "Tested: b/node"), ("junit", "tested: b/node")] {
        let text = fs::read_to_string(folder.path().join(file)).expect("a report");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn merge_reports_missing_shards_and_unusable_files() {
    let folder = Folder::new();
    for (shard, workload) in [("1/3", "echo"), ("2/3", "echo"), ("3/3", "g-set")] {
        let file = shard.replace('/', "-");
        let line = format!("-w {workload} --seeds 3 --quiet --shard {shard} --json-file {file}");
        assert_eq!(swarm(&folder, &line).status, 0);
    }
    fs::write(folder.path().join("text"), "hello").expect("a file");
    for (files, status, expected) in [
        ("1-3 2-3", 2, "incomplete shard 3 of 3 (interrupted or missing)"),
        ("1-3", 2, "incomplete shards 2, 3 of 3 (interrupted or missing)"),
        ("1-3 1-3", 254, "1-3 cannot be merged: shard 1 also appears in another file"),
        ("1-3 3-3", 254, "3-3 cannot be merged: it belongs to a different swarm"),
        ("1-3 text", 254, "text cannot be merged: it is not a readable report from `gloomers swarm --json-file`"),
        ("nothing", 254, "nothing cannot be merged: No such file"),
    ] {
        let Outcome { status: actual, text, .. } = swarm(&folder, &format!("merge {files}"));
        assert!(actual == status && mentions(&text, expected), "{files}: {actual}, {text}");
    }
}

#[test]
fn a_swarm_stops_at_a_failure_and_the_next_swarm_runs_that_seed_first() {
    let folder = Folder::new();
    let line =
        format!("{FAILING} --seeds 500 --first-seed 40 --until-failure --corpus seeds --markdown-file summary.md");
    let Outcome { status, text, .. } = failing_swarm(&folder, &line);
    assert_eq!(status, 1, "{text}");
    let corpus = fs::read_to_string(folder.path().join("seeds")).expect("a corpus");
    let (header, seeds) = corpus.split_once('\n').expect("two lines");
    assert_eq!(header, "# gloomers corpus, version 4");
    let failed = seeds.lines().map(|line| line.split(' ').nth(1).expect("a seed")).collect::<Vec<_>>();
    assert!((1..=10).contains(&failed.len()) && seeds.starts_with("broadcast 4"), "{corpus}");
    let summary = fs::read_to_string(folder.path().join("summary.md")).expect("a summary");
    assert!(summary.contains(&format!("Seed {}: ", failed[0])) && summary.contains("```console\n"), "{summary}");

    let next = format!("{FAILING} --seeds 1 --first-seed 7000 --until-failure --jobs 1 --corpus seeds");
    let Outcome { status, text, .. } = failing_swarm(&folder, &next);
    // Shrinking may have given the stored plan another seed.
    let stored = seeds.split(r#""seed":[""#).nth(1).and_then(|rest| rest.split('"').next()).expect("a plan has a seed");
    assert!(status == 1 && text.contains(&format!("seed {stored:<11}")), "{text}");
    assert_eq!(fs::read_to_string(folder.path().join("seeds")).expect("a corpus"), corpus, "a seed was added twice");
}

#[test]
fn a_new_corpus_entry_fails_with_any_generator_and_passes_once_the_node_is_fixed() {
    for shrinking in ["", "--no-shrink"] {
        let folder = Folder::new();
        let line = format!("{FAILING} --seeds 500 --until-failure --jobs 1 --corpus seeds {shrinking}");
        let text = failing_swarm(&folder, &line).text;
        assert_eq!(text.contains("  shrunk"), shrinking.is_empty(), "{text}");
        // The range of seeds has no operations, so only the stored plan can fail.
        let next = "-w broadcast --quiet --generator classic --rate 0 --time-limit 1 --seeds 1 --corpus seeds";
        let Outcome { status, text, .. } = failing_swarm(&folder, &format!("{next} --no-shrink"));
        let command = text.lines().find_map(|line| line.trim_start().strip_prefix("gloomers ")).expect(&text);
        assert!(status == 1 && command.contains("--scenario"), "{text}");
        let words: Vec<_> = command.split(' ').collect();
        assert_eq!(folder.run_args(&[&["test", "--experiments", "0"], &words[1..]].concat()).status, 1);
        assert!(mentions(&swarm(&folder, next).text, "failures 0"));
    }
}

#[test]
fn a_corpus_entry_with_a_mistake_is_refused_with_its_line() {
    let folder = Folder::new();
    for (entry, reason) in [
        (r#"{"options": {}"#, "EOF"),
        (r#"{"options": {"scenario": ["a.toml"]}, "plan": ""}"#, "cannot have the option --scenario"),
        (r#"{"options": {"bin": ["./other"]}, "plan": ""}"#, "cannot have the option --bin"),
        (r#"{"options": {"loss": ["2"]}, "plan": "[plan]"}"#, "--loss must be"),
        (r#"{"options": {}, "plan": "step = [{ at = '1s', do = 'explode' }]"}"#, "explode"),
    ] {
        fs::write(folder.path().join("seeds"), format!("echo 1\necho 2 {entry}\n")).expect("the folder is writable");
        let Outcome { status, text, .. } = swarm(&folder, "-w echo --seeds 1 --corpus seeds");
        assert!(status == 254 && mentions(&text, "seeds, line 2: ") && mentions(&text, reason), "{text}");
    }
}

#[test]
fn shards_of_different_generators_are_not_merged() {
    let folder = Folder::new();
    for (shard, generator) in [(1, "aimed"), (2, "classic")] {
        let line =
            format!("-w echo --seeds 2 --quiet --generator {generator} --shard {shard}/2 --json-file {shard}.json");
        assert_eq!(swarm(&folder, &line).status, 0);
    }
    let Outcome { status, text, .. } = folder.run("swarm merge 1.json 2.json");
    assert!(status == 254 && mentions(&text, "--generator aimed"), "{text}");
}

#[test]
fn a_failure_is_printed_as_soon_as_it_is_found() {
    let line = format!("swarm {FAILING} --time-budget 600s -- --max-staleness 3600s").replace(" --quiet", "");
    let mut command = binary::command();
    let command = command.args(line.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut swarm = command.spawn().expect("gloomers starts");
    let mut lines = BufReader::new(swarm.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    let shown = [lines.next(), lines.next()].map(Option::unwrap_or_default);
    let is_running = swarm.try_wait().expect("the swarm is our child process").is_none();
    swarm.kill().and_then(|()| swarm.wait()).expect("the swarm is our child process");
    assert!(is_running && shown[0].starts_with("seed ") && shown[1].starts_with("    gloomers test "), "{shown:?}");
}

#[test]
fn the_consequences_of_lost_values_are_not_kinds_and_the_corpus_gets_one_test() {
    let folder = Folder::new();
    let line = format!("{FAILING} --seeds 6 --rate 20 --nemesis none --no-shrink --corpus kept/");
    for first_seed in [1, 100] {
        let text = failing_swarm(&folder, &format!("{line} --first-seed {first_seed}")).text;
        assert!(text.matches("\n  kind ").count() == 1 && text.contains("workload:lost, seeds "), "{text}");
        assert_eq!(fs::read_dir(folder.path().join("kept")).expect("a corpus").count(), 1);
    }
}

#[test]
fn a_slow_seed_is_named_with_its_command_even_in_a_quiet_swarm() {
    let folder = Folder::new();
    // The test cannot end before the note has been printed.
    let checker = r#"until grep -q 'gloomers test' notes; do sleep 0.1; done; echo '{"valid": true}'"#;
    executables::script(&folder.path().join("checker"), checker);
    let line = "GLOOMERS_PROGRESS_DELAY=0 gloomers swarm -w echo --seeds 1 --quiet --checker checker 2>notes";
    folder.shell(line);
    let notes = fs::read_to_string(folder.path().join("notes")).expect("the shell has created the file");
    assert!(notes.starts_with("Seed 1 is still running after ") && notes.contains(" --seed 1 "), "{notes}");
}

#[test]
fn a_swarm_stops_when_its_time_budget_is_spent() {
    let folder = Folder::new();
    let run = |slack| swarm(&folder, &format!("-w echo --time-budget {}ms --quiet", 200 * slack));
    let Outcome { status, text, .. } =
        test_support::patience::with_slack(run, |outcome| !outcome.text.contains("no test ran"));
    assert_eq!(status, 0, "{text}");
    assert!(text.contains("failures        0\n"), "{text}");
}

#[test]
fn automatic_sharding_fails_without_a_job_index() {
    let folder = Folder::new();
    let Outcome { status, text, .. } = swarm(&folder, "-w echo --shard auto/4");
    assert!(status == 254 && text.contains("JOB_COMPLETION_INDEX"), "{text}");
}

#[test]
fn a_corpus_entry_whose_step_has_no_effect_is_named_and_does_not_pass() {
    let folder = Folder::new();
    let plan = r#"step = [{at = "1s", do = "lose n0 > n1 news"}, {at = "2s", do = 'invoke n0 {"type": "read"}'}]"#;
    let entry = serde_json::json!({"options": {"node-count": ["2"], "seed": ["77"]}, "plan": plan});
    fs::write(folder.path().join("seeds"), format!("g-set 77 {entry}\n")).expect("a corpus");
    let options = "-w g-set --seeds 1 --nemesis none --time-limit 2 --quiet --corpus seeds --json-file all.json";
    for line in [options, "merge all.json"] {
        let Outcome { status, text, .. } = swarm(&folder, &format!("{line} --junit junit.xml"));
        let (_, entry) = text.split_once("seed 77").expect(&text);
        assert!(status == 2 && mentions(entry, "lose n0 > n1 news") && mentions(entry, "had no effect"), "{text}");
        let junit = fs::read_to_string(folder.path().join("junit.xml")).expect("a report");
        assert!(junit.contains(r#"name="corpus seed 77"><error"#), "{junit}");
        let command = entry.lines().find_map(|line| line.trim_start().strip_prefix("gloomers ")).expect(&text);
        assert_eq!(folder.run(command).status, 2);
    }
}

#[test]
fn a_consistency_model_without_a_checker_leaves_the_verdict_unknown() {
    let folder = Folder::new();
    let options = "-w txn-list-append --node-count 1 --time-limit 5 --rate 20 --consistency-models view-serializable";
    for command in ["test --virtual-time", "test --virtual-time --strict", "swarm --seeds 1"] {
        let Outcome { status, text, .. } = folder.run(&format!("{command} {options}"));
        assert!(status == 2 && !text.contains("details of the finding"), "{text}");
    }
}
