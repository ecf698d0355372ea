//! Tests of the saved forms of a regression test, and of the rule that combines its runs.

use std::fs;

use gossip_gloomers_checker::check::Verdict;

use super::*;
use crate::cluster::crash_output::CrashIdentity;
use crate::config::options;
use crate::judge::Failure;
use crate::runner::{NodeSource, TestConfig};
use crate::scenario::Scenario;
use crate::workload::WorkloadKind;

const FILE: &str =
    "version = 3\n[test]\nrepetitions = 2\n[options]\nworkload = 'echo'\ntime-limit = 1\nnode-count = 2\n";

fn programs() -> TestConfig {
    TestConfig { subject: NodeSource::Program("./node".into()), ..TestConfig::default() }
}

fn bind(text: &str) -> Result<RegressionTest, String> {
    SavedTest::parse(text.to_owned())?.bind(&programs())
}

#[test]
fn only_a_test_that_could_not_list_virtual_time_gets_that_need_from_its_finding() {
    for (needs, is_implied) in [("'program'", true), ("'write'", false), ("'assertion it did not converge'", false)] {
        let file = FILE.replace("[test]", &format!("[test]\nfinding = 'it did not converge'\nneeds = [{needs}]"));
        let in_real_time = TestConfig { virtual_time: false, ..programs() };
        let test = SavedTest::parse(file).and_then(|test| test.bind(&in_real_time)).expect("a valid test");
        assert_eq!(test.needs.contains(&Need::VirtualTime), is_implied, "{needs}");
    }
}

#[test]
fn a_test_from_before_replays_draws_none_in_any_of_its_forms() {
    for (version, replays) in [(4, false), (5, true)] {
        let file = FILE.replace("version = 3", &format!("version = {version}"));
        let test = bind(&format!("{file}old-copies = 0.5\nnemesis = 'partition'")).expect("a valid test");
        assert_eq!(test.config.replays_at_random(), replays);
        assert_eq!(bind(&test.to_toml()).as_ref(), Ok(&test));
        assert_eq!(test.to_saved().bind(&programs()).as_ref(), Ok(&test));

        // The printed command gets the setting from a scenario file.
        let printed = Scenario::parse(&test.config.scenario.to_toml(), &test.config.nodes);
        assert_eq!(printed.is_ok_and(|parsed| parsed.scenario.omits_random_replays), !replays);
    }
}

#[test]
fn every_option_survives_a_file_and_a_corpus() {
    let (folder, mut tested) = (tempfile::tempdir().expect("a temporary folder"), 0);
    for option in options::all().filter(|option| option.needs.is_none()) {
        let mut config = TestConfig { workload: WorkloadKind::Echo, virtual_time: true, ..programs() };
        (config.latency.mean_ms, config.nemesis) = (5, vec![crate::nemesis::Fault::Partition]);
        config.rules.is_strict = option.name == "client";
        (option.read)(&mut config, option.example).expect("the example is valid");
        if !config.virtual_time || !config.problems().is_empty() {
            continue;
        }
        let (finding, needs) = ("'a' \"b\"\n[plan]\u{7f}\u{1b}\u{202e} ##[x]".to_owned(), vec![Need::Fact("x".into())]);
        let test = RegressionTest { config, finding, repetitions: 7, needs };
        let [file, list] = ["toml", "txt"].map(|extension| folder.path().join(option.name).with_extension(extension));
        fs::write(&file, test.to_toml()).and_then(|()| corpus::append(&list, 1, &test)).expect("a writable folder");
        let programs = TestConfig { assertions: false, ..test.config.clone() };
        for path in [file, list] {
            assert_eq!(
                read_all(&path).and_then(|tests| tests[0].bind(&programs)).as_ref(),
                Ok(&test),
                "{}",
                option.name
            );
        }
        tested += 1;
    }
    assert!(tested > 30, "{tested}");
}

#[test]
fn a_file_with_a_mistake_is_refused_with_the_reason() {
    assert!(bind(&FILE.replace("= 2\n[", &format!("= {MAX_REPETITIONS}\n["))).is_ok());
    for (old, new, reason) in [
        ("version = 3", "version = 6", "a later version"),
        ("time-limit = 1", "", "has no steps"),
        ("[test]", "[tests]", "not a regression test"),
        ("repetitions", "repetition", "line 3: unknown field `repetition`"),
        ("repetitions = 2", "repetitions = 0", "repetitions must be"),
        ("repetitions = 2", "repetitions = 1000001", "repetitions must be"),
        ("repetitions = 2", "needs = ['checker']", "saved with --checker"),
        ("repetitions = 2", "needs = ['luck']", "a test can need"),
        ("workload = 'echo'", "", "must include the workload"),
        ("node-count = 2", "nodecount = 2", "no option `nodecount`"),
        ("node-count = 2", "node-count = {}", "must be a string"),
        ("node-count = 2", "bin = '/bin/sh'", "cannot have the option --bin"),
        ("node-count = 2", "real = true", "cannot choose its clock"),
        ("node-count = 2", "[plans]", "unknown key `plans`"),
        ("node-count = 2", "[[steps]]\ndo = 'heal'", "would not run"),
        ("node-count = 2", "[[step]]\nat = '1s'\ndo = 'explode'", "line 9, step 1"),
    ] {
        let error = bind(&FILE.replace(old, new)).expect_err(new);
        assert!(error.contains(reason), "{new}: {error}");
    }
    let error = Scenario::parse(FILE, &[]).expect_err("a regression test is no scenario");
    assert!(error.to_string().contains("gloomers regress"), "{error}");
}

#[test]
fn options_that_a_corpus_entry_omits_have_the_defaults_of_its_printed_command() {
    let line = r#"echo 1 {"options":{"node-count":["3"],"concurrency":[]},"plan":"[plan]"}"#;
    let entry = corpus::parse("seeds".as_ref(), line).expect("a corpus").remove(0).test.expect("a test");
    let RegressionTest { config, repetitions, .. } =
        entry.bind(&TestConfig { virtual_time: true, ..programs() }).expect("a valid test");
    assert_eq!((config.concurrency, config.jitter.name(), repetitions), (3, "quiet", 1));
}

#[test]
fn a_folder_gives_each_visible_toml_file_once() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    fs::create_dir(folder.path().join("a")).expect("a writable folder");
    std::os::unix::fs::symlink(folder.path(), folder.path().join("a/loop")).expect("a link");
    for (name, text) in [("b.TOML", FILE), ("a/c.toml", FILE), ("README.md", "text"), ("._b.toml", "\0")] {
        fs::write(folder.path().join(name), text).expect("a writable folder");
    }
    let tests = read_all(folder.path()).expect("two tests");
    assert_eq!(tests.iter().filter_map(|it| it.name.rsplit('/').next()).collect::<Vec<_>>(), ["c.toml", "b.TOML"]);
    fs::write(folder.path().join("empty.toml"), "").expect("a writable folder");
    assert!(read_all(folder.path()).expect_err("an empty file is no test").contains("empty.toml"));
}

#[test]
fn a_test_passes_only_if_no_run_fails_and_enough_runs_pass() {
    let verdict = |letter| match letter {
        'p' => RunVerdict::Passed { has_idle_partition: false },
        'f' => RunVerdict::Failed(Failure::of_identities(&[CrashIdentity::default()], String::new())),
        _ => RunVerdict::Unknown { reason: String::new(), is_broken: letter == 'b' },
    };
    for (repetitions, runs, expected) in [
        (1, "p", Some((Verdict::True, 0))),
        (2, "pu", Some((Verdict::Unknown, 1))),
        (9, "upppppppu", Some((Verdict::True, 1))),
        (9, "ppuuupppp", Some((Verdict::Unknown, 2))),
        (80, &"puuuuuuuuu".repeat(8), Some((Verdict::True, 0))),
        (90, &"puuuuuuuuuuu".repeat(8), Some((Verdict::Unknown, 1))),
        (5, "ppppb", Some((Verdict::Unknown, 4))),
        (9, "upppf", Some((Verdict::False, 4))),
        (5, "pppp", None),
    ] {
        let test = RegressionTest { repetitions, ..RegressionTest::single(TestConfig::default()) };
        let result = test.decide(runs.chars().map(|letter| (verdict(letter), ())));
        assert_eq!(result.map(|it| (it.verdict(), it.seed)), expected, "{runs}");
    }
}
