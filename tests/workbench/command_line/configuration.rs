//! Tests `--config` and `--store` in every command that has them.

use std::fs;

use test_support::run::Folder;

use super::{mentions, script};

/// A test that fails because operations on a killed node do, with a scenario beside it.
const FAILING: &str = "workload = 'unique-ids'\nvirtual-time = true\nnode-count = 2\ntime-limit = '2500ms'\nrate = 20\n\
                       seed = 1\nscenario = 'kill.toml'\navailability = 'total'\nstore = 'runs'\nquiet = true\n";

/// Returns the arguments of the first `gloomers test` command in a report.
fn printed_test(report: &str) -> &str {
    let line = report.lines().map(str::trim).find(|line| line.starts_with("gloomers test "));
    line.and_then(|line| line.strip_prefix("gloomers ")).unwrap_or_else(|| panic!("no command in {report}"))
}

/// Returns a folder with [`FAILING`] in `project/test.toml`.
fn project() -> Folder {
    let folder = Folder::new();
    fs::create_dir(folder.path().join("project")).expect("the folder is writable");
    for (name, text) in [("test.toml", FAILING), ("kill.toml", "[[step]]\nat = '0.5s'\ndo = 'kill n1'\n")] {
        fs::write(folder.path().join("project").join(name), text).expect("the folder is writable");
    }
    folder
}

#[test]
fn the_printed_command_of_a_test_or_a_swarm_fails_again_without_the_file() {
    for command in ["test", "swarm --seeds 1 --nemesis none"] {
        let folder = project();
        let report = folder.run(&format!("{command} --config project/test.toml")).expect_status(1);
        fs::remove_file(folder.path().join("project/test.toml")).expect("the file exists");
        let replayed = folder.run(printed_test(&report)).expect_status(1);
        assert!(mentions(&replayed, "but the test requires all of them"), "{report}\n{replayed}");
        assert!(!folder.path().join("store").exists(), "the replay ignores the chosen store: {report}");
        assert!(folder.path().join("project/runs/latest/history.edn").is_file(), "{report}");
    }
}

#[test]
fn check_and_challenges_use_their_keys_of_a_file_and_name_the_others() {
    let folder = project();
    folder.run("test --config project/test.toml --experiments 0").expect_status(1);
    let text = folder.run("check --config project/test.toml").expect_status(1);
    assert!(
        mentions(&text, "`gloomers check` does not use virtual-time, node-count, time-limit, rate, seed,"),
        "{text}"
    );
    folder.run("check --config project/test.toml --availability 0").expect_status(0);

    fs::write(folder.path().join("project/class.toml"), "only = ['1', '3a']\nmarkdown = true\nseed = 7\n")
        .expect("written");
    let text = folder.run("challenges --config project/class.toml --only 1 --json").expect_status(0);
    assert!(text.lines().count() == 1 && text.contains(" --seed 7 "), "{text}");
}

#[test]
fn a_program_in_the_file_is_found_from_any_folder() {
    let folder = project();
    script(&folder.path().join("project/verdict"), "cat >/dev/null; echo '{\"valid\": false}'");
    let file = "workload = 'echo'\nvirtual-time = true\ntime-limit = 1\nexperiments = 0\nchecker = 'verdict'\n";
    fs::write(folder.path().join("project/test.toml"), file).expect("the folder is writable");
    for (start, path) in [("project", "test.toml"), ("", "project/test.toml"), ("project", "../project/test.toml")] {
        Folder::existing(folder.path().join(start)).run(&format!("test --config {path}")).expect_status(1);
    }
}

#[test]
fn every_command_finds_the_runs_in_the_chosen_folder() {
    let folder = Folder::new();
    let text = folder.run("test -w echo --virtual-time --time-limit 1 --store my/runs").expect_status(0);
    assert!(text.contains("results         my/runs/echo/"), "{text}");
    folder.run("check --store my/runs").expect_status(0);
    assert!(folder.run("check -w echo").expect_status(254).starts_with("Missing required argument"));
    assert!(folder.run("explain --store my/runs").expect_status(0).contains("my/runs/echo/"));
    let text = folder.run("debug --store my/runs --at 1m").expect_status(254);
    assert!(mentions(&text, "my/runs/latest: it cannot be replayed"), "{text}");
    fs::write(folder.path().join("programs"), "1 = true\n").expect("the folder is writable");
    let text = folder.run("challenges --only 1 --manifest programs --store graded --json").expect_status(255);
    assert!(text.contains("gloomers test --store graded -w echo"), "{text}");
    assert!(folder.path().join("graded/echo").is_dir() && !folder.path().join("store").exists());
}

#[test]
fn a_chosen_folder_keeps_the_files_of_the_user() {
    let folder = Folder::new();
    let names = ["index.html", "latest"];
    for name in names {
        fs::write(folder.path().join(name), "mine").expect("the folder is writable");
    }
    let text = folder.run("test -w echo --virtual-time --time-limit 1 --store .").expect_status(0);
    for name in names {
        assert_eq!(fs::read_to_string(folder.path().join(name)).expect("a file"), "mine");
        assert!(text.contains(&format!("./{name}:")), "{text}");
    }
}

#[test]
fn explain_and_debug_take_only_the_store_from_a_file() {
    let folder = project();
    folder.run("test --config project/test.toml --experiments 0").expect_status(1);
    fs::write(folder.path().join("project/test.toml"), "store = 'runs'\nnode = ['a', 'b']\n").expect("written");
    assert!(folder.run("explain --config project/test.toml").expect_status(0).contains("built-in unique-ids node"));
    let text = folder.run("debug --config project/test.toml --at 1s").expect_status(254);
    assert!(mentions(&text, "project/runs/latest: it cannot be replayed"), "{text}");
}

#[test]
fn a_file_that_would_be_misread_is_refused() {
    let folder = Folder::new();
    let programs = "name your programs with bin-dir or manifest";
    for (file, line, status, phrase) in [
        ("bin = 'node'", "challenges --only 1", 254, programs),
        ("server = 'node'", "challenges --only 1", 254, programs),
        ("client = 'node'", "challenges --only 1", 254, programs),
        ("rate = 1", "test -w echo --config f.toml", 254, "--config can be given only once"),
        ("seed = 'x'", "challenges", 254, "f.toml, line 1: Failed to validate \"--seed x\""),
        ("jobs = 0", "swarm -w echo", 254, "f.toml, line 1: Failed to validate \"--jobs 0\""),
        ("availability = 2", "check", 254, "f.toml, line 1: Failed to validate \"--availability 2\""),
        ("bin = 'none'", "test -w echo", 255, "or at the folder of the --config file"),
    ] {
        fs::write(folder.path().join("f.toml"), file).expect("the folder is writable");
        let text = folder.run(&format!("{line} --config f.toml")).expect_status(status);
        assert!(mentions(&text, phrase), "{text}");
    }
    assert!(folder.run("test -w echo --config f.toml --rate x").expect_status(254).starts_with("Failed to validate"));
}
