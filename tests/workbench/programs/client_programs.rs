//! Tests `--client` and `--server` with a client that speaks the protocol itself, and that can break each of its rules.

use std::path::Path;

use test_support::run::{Folder, Outcome};

use super::{Run, SOURCES, program};

/// A server that keeps its set in memory, and one that keeps it in a file.
pub(super) const VOLATILE: &str = "./set_server.py $NODE";
pub(super) const DURABLE: &str = "./set_server.py $NODE set.txt";

/// A folder with the client and the server, in which commands run.
pub(super) struct SetFixture(pub(super) Folder);

impl SetFixture {
    pub(super) fn new() -> Option<Self> {
        let (folder, _) = program("set_client.py")?;
        for name in ["set_client.py", "set_server.py"] {
            std::os::unix::fs::symlink(Path::new(SOURCES).join(name), folder.path().join(name)).expect("link a file");
        }
        Some(Self(folder))
    }

    /// Runs a command line of gloomers in a shell.
    pub(super) fn run(&self, line: &str) -> Run {
        let Outcome { status, stdout, .. } = self.0.shell(line);
        Run {
            status,
            stdout,
            history: self.read("history.edn"),
            results: self.read("results.json"),
            log: self.read("node-logs/n0.log"),
        }
    }

    pub(super) fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.0.path().join("store/latest").join(file)).unwrap_or_default()
    }

    /// Tests one server with two clients. `options` may replace any of the other options.
    pub(super) fn test(&self, behavior: &str, server: &str, options: &str) -> Run {
        self.run(&format!(
            "gloomers test -w g-set --virtual-time --quiet --seed 1 --time-limit 2 --node-count 1 --concurrency 2 \
             --client set_client.py --client-arg {behavior} --server '{server}' --ready 7000 {options}"
        ))
    }
}

#[track_caller]
pub(super) fn assert_reports(run: &Run, status: i32, phrases: &[&str]) {
    assert!(run.status == status && phrases.iter().all(|phrase| run.reports(phrase)), "{phrases:?}\n{}", run.stdout);
}

#[test]
fn clients_outlive_kills_and_the_seed_determines_the_history() {
    let Some(folder) = SetFixture::new() else { return };
    let faults = "--nemesis kill --nemesis-interval 1 --warm-up 1 --strict --check-determinism";
    let run = folder.test("tcp", DURABLE, faults);
    assert_reports(&run, 0, &["a second run was identical", "turns in"]);
    assert!(run.history.contains(":killed"), "{}", run.history);
    assert!(run.history.contains(":process 2,"), "an indeterminate operation retires its process: {}", run.history);
    assert_eq!(run.history.matches(":final? true").count(), 4, "{}", run.history);
    assert!(run.log.starts_with("listening"), "the server's stdout is logged: {}", run.log);
    let setup =
        r#"{"clients": 2, "index": 1, "name": "c1", "node": "n0", "nodes": ["n0"], "rate": 5.0, "timeout": 5.0"#;
    assert_eq!(folder.read("node-logs/c1.log").matches(setup).count(), 1);
    assert!(folder.read("report.html").contains("node-logs/c1.log"));
}

#[test]
fn a_durable_server_keeps_its_folder_and_no_server_is_said_to_lack_a_disk() {
    let Some(folder) = SetFixture::new() else { return };
    assert_reports(&folder.test("tcp", DURABLE, "--durable"), 0, &[]);
    assert!(!folder.read("data/n0/set.txt").is_empty());
    let steps = "step = [{ at = '1.5s', do = 'kill n0' }, { at = '1.6s', do = 'start' }]";
    std::fs::write(folder.0.path().join("kill.toml"), steps).expect("write the scenario");
    let run = folder.test("tcp", VOLATILE, "--scenario kill.toml --rate 20 --strict --experiments 0");
    assert_reports(&run, 1, &["was acknowledged but is missing"]);
    assert!(!run.reports("had no disk"), "{}", run.stdout);
}

#[test]
fn a_fault_that_blocks_a_client_until_the_heal_is_no_hang() {
    let Some(folder) = SetFixture::new() else { return };
    std::fs::write(folder.0.path().join("pause.toml"), "[[step]]\nat = \"1s\"\ndo = \"pause n0\"\n").expect("write");
    assert_reports(
        &folder.test("tcp", VOLATILE, "--scenario pause.toml --time-limit 70 --rate 1"),
        0,
        &["0 fail, 0 info"],
    );
}

#[test]
fn a_lost_value_is_explained_reduced_to_one_kill_and_reproduced() {
    let Some(folder) = SetFixture::new() else { return };
    let run = folder.test("tcp", VOLATILE, "--nemesis kill --nemesis-interval 1 --warm-up 1 --time-limit 4 --strict");
    assert_reports(&run, 1, &["was acknowledged but is missing", "n0 was killed", "with 1 turn and 1 fault"]);
    let command = run.stdout.lines().find(|line| line.starts_with("gloomers test")).expect("a command");
    assert_reports(&folder.run(&format!("{command} --experiments 0")), 1, &["n0 was killed"]);
    assert_reports(&folder.run("cd store && gloomers debug latest --at 1s --node c0"), 0, &["To inspect c0"]);
}

#[test]
fn the_loopback_of_a_server_leads_to_no_other_node() {
    let Some(folder) = SetFixture::new() else { return };
    let server = format!("[ $NODE = n0 ] && exec \"{}\"/set_server.py 0.0.0.0; sleep 100", folder.0.path().display());
    let run = folder.test("tcp", &server, "--node-count 2 --init-timeout 4");
    assert_reports(&run, 255, &["cannot connect to n1:7000"]);
}

#[test]
fn an_unused_unix_socket_leaves_a_test_exact_and_no_note_sends_a_server_to_real_time() {
    let Some(folder) = SetFixture::new() else { return };
    let helper = "import socket, time\n\
                  socket.socket().connect_ex(('10.0.0.9', 1))\n\
                  admin = socket.create_server('admin', family=socket.AF_UNIX)\n\
                  time.sleep(100)";
    std::fs::write(folder.0.path().join("helper.py"), helper).expect("write the file");
    let server = format!("python3 -SB \"{}\"/helper.py & \"{0}\"/set_server.py $NODE", folder.0.path().display());
    let run = folder.test("tcp", &server, "");
    assert_reports(&run, 0, &["tried to reach 10.0.0.9:1"]);
    assert!(run.is_deterministic() && !run.reports("without --virtual-time"), "{}", run.stdout);
}

#[test]
fn a_client_talks_to_nodes_in_virtual_and_in_real_time() {
    let Some(folder) = SetFixture::new() else { return };
    let test =
        "gloomers test -w g-set --quiet --client set_client.py --client-arg messages --node-count 2 --time-limit 1";
    assert_reports(&folder.run(&format!("{test} --virtual-time --nemesis partition --strict")), 0, &["0 fail, 0 info"]);
    // A test in real time that runs to its end takes over ten seconds.
    let test = test.replace("messages", "messages-until-crash");
    let run = folder.run(&format!("{test} --rate 100 --time-limit 120 --init-timeout 120 --client-timeout 120"));
    assert_reports(&run, 255, &["c1 crashed"]);
    assert!(run.history.contains(":type :ok"), "{}", run.history);
}

#[test]
fn nodes_get_the_setup_request_of_their_workload() {
    let Some(folder) = SetFixture::new() else { return };
    let test = "gloomers test -w broadcast --virtual-time --client set_client.py --client-arg setup-operation";
    assert_reports(&folder.run(&format!("{test} --node-count 1 --log-net-recv 2>&1")), 255, &[r#""type":"topology""#]);
}

#[test]
fn a_set_without_a_final_read_is_not_valid() {
    let Some(folder) = SetFixture::new() else { return };
    assert_reports(&folder.test("no-final-read", VOLATILE, ""), 2, &["lost adds cannot be detected"]);
}

#[test]
fn a_client_that_crashes_ends_the_test_with_its_exception() {
    let Some(folder) = SetFixture::new() else { return };
    assert_reports(&folder.test("crash", VOLATILE, "--experiments 0"), 255, &["c1 crashed", "KeyError"]);
}

#[test]
fn a_client_that_breaks_a_rule_ends_the_test_with_its_line_and_never_passes() {
    let Some(folder) = SetFixture::new() else { return };
    let open = r#"{"type": "invoke", "f": "add", "value": -1}"#;
    for (behavior, phrases) in [
        ("crash", &["c1 crashed", "KeyError", r#"raise KeyError("a bug")"#, open][..]),
        ("hang", &["c1 hung: it did not end a main turn in 60 s", open, "of c1 waits at", "time.sleep(1e6)"]),
        ("garbage", &["not well-formed JSON", r"connected \u{1b}[31m<b>"]),
        ("not-utf8", &["not valid UTF-8"]),
        ("endless-lines", &["c1 printed a line on stdout that is not well-formed JSON"]),
        ("early-done", &["other than the completion of its open add", r#"{"type": "done"}"#]),
        ("foreign-source", &["is not its own name"]),
        ("impatient", &["without waiting for the line", open]),
    ] {
        let run = folder.test(behavior, VOLATILE, "--experiments 0");
        assert_reports(&run, 255, phrases);
        assert!(
            run.history.lines().any(|op| op.contains(":type :info") && op.contains(":value -1")),
            "{}",
            run.history
        );
        let results: serde_json::Value = serde_json::from_str(&run.results).unwrap_or_default();
        assert_ne!(results["valid"], true, "{behavior}");
    }
    for (behavior, options, phrase) in [
        ("other-workload", "", "does not belong to -w g-set, which expects :add"),
        ("stray-completion", "", "a completion while it had no open operation"),
        ("many-names", "-w custom --assertions", "although the test has used 100 names"),
        ("endless-line", "", "c1 wrote over 128 MiB to stdout without a newline"),
        ("setup-operation", "", "an operation in its setup turn"),
        ("setup-hang", "", "c0 did not end its setup turn"),
    ] {
        assert_reports(&folder.test(behavior, VOLATILE, &format!("{options} --experiments 0")), 255, &[phrase]);
    }
}

#[test]
fn a_server_that_does_not_become_ready_is_reported_with_the_reason() {
    let Some(folder) = SetFixture::new() else { return };
    for (server, options, phrases) in [
        ("./set_server.py 127.0.0.1", "", &["n0 was not ready within 10 s", "which clients cannot reach"][..]),
        (VOLATILE, "--ready 'exit 3' --init-timeout 4", &["the command of --ready failed (exit status: 3)"]),
        ("no-such-server", "", &["n0 exited (exit status: 127) before it was ready", "no-such-server"]),
        ("true", "", &["in the foreground"]),
        ("echo $INDEX $PEERS; exit 1", "--node-count 2 --peer '$NODE=${INDEX}0'", &[" n0=00,n1=10"]),
    ] {
        assert_reports(&folder.test("tcp", server, options), 255, phrases);
    }
}

#[test]
fn programs_that_do_not_fit_together_are_rejected() {
    let Some(folder) = SetFixture::new() else { return };
    for (options, phrase) in [
        ("-w custom --bin x --checker x", "-w custom has no built-in clients"),
        ("--client x --checker x", "-w custom has no built-in node"),
        ("--client x --bin x", "Nothing would check the history"),
        ("-w g-set --server x --ready 1 --virtual-time", "--server needs --client"),
        ("-w g-set --server x --ready 1 --client x", "--server needs --virtual-time"),
        ("-w g-set --server x --ready 1 --client x --virtual-time -- x", "into its command"),
        ("-w g-set --server x --ready 65536 --client x --virtual-time", "--ready must be a port"),
        ("-w g-set --client x --concurrency 201", "must be at most 200"),
        ("-w g-set --assertions", "--assertions needs a program"),
    ] {
        assert_reports(&folder.run(&format!("gloomers test {options}")), 254, &[phrase]);
    }
    assert_reports(&folder.run("gloomers test -w g-set --client x --concurrency 200"), 255, &["x cannot be executed"]);
}
