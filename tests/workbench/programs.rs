//! Runs nodes written in other languages in virtual time, and checks their verdicts, exact timing and determinism.
//!
//! A test is skipped, with a notice on stderr, if its language is not installed or if the system forbids `ptrace`, as
//! some containers do.
#![cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]

mod assertions;
mod async_nodes;
mod bug_table;
mod building;
mod challenges;
mod client_programs;
mod clients;
mod clock_back;
mod dead_threads;
mod default_verdict;
mod disks;
mod durability;
mod early_ends;
mod evidence;
mod facts;
mod failover;
mod false_verdicts;
mod file_sequences;
mod floods;
mod host_files;
mod kernel;
mod late_failures;
mod late_packets;
mod logging;
mod named_faults;
mod no_progress;
mod old_answers;
mod one_verdict;
mod option_mixes;
mod outputs;
mod outside_kills;
mod overlap;
mod own_messages;
mod pages;
mod races;
mod real_time;
mod regressions;
mod result_keys;
mod scenario;
mod screens;
mod sealing;
mod servers;
mod sockets;
mod spinning;
mod stored_runs;
mod swarm;
mod swarm_kinds;
mod system_calls;
mod systems;
mod verdicts;
mod workloads;
mod wrong_replies;

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use gossip_gloomers::simulation::{Fault, Simulation, Workload};
use test_support::binary::TRACING_FORBIDDEN;
use test_support::patience::with_slack;
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};
use test_support::skip::skip;
use test_support::{binary, built, executables, tools};

use building::{GO_BUILD, build, compile_c, program};

const SOURCES: &str = concat!(env!("REPOSITORY"), "/tests/programs");

/// The output and the stored files of one `gloomers test` run.
struct Run {
    status: i32,
    stdout: String,
    history: String,
    /// The contents of `results.json`.
    results: String,
    /// The stderr log of n0.
    log: String,
}

impl Run {
    /// Returns whether the report contains `phrase`, regardless of line wrapping.
    fn reports(&self, phrase: &str) -> bool {
        mentions(&self.stdout, phrase)
    }

    /// Returns whether the results say that the seed is enough to reproduce the run.
    fn is_deterministic(&self) -> bool {
        self.results.contains("the same seed reproduces it")
    }
}

/// Runs `gloomers test` with `options` in a temporary folder. `arguments` are passed to `program`.
fn run(program: &Path, seed: u64, options: &str, arguments: &[&Path]) -> Run {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    run_with(binary::command(), folder.path(), program, seed, options, arguments)
}

/// Like [`run`], for tests that do not look at the cause of a failure.
fn run_without_search(program: &Path, seed: u64, options: &str, arguments: &[&Path]) -> Run {
    run(program, seed, &format!("{options} --experiments 0"), arguments)
}

/// Like [`run`], in `folder` and with the given command in place of `gloomers`.
fn run_with(
    mut gloomers: Command,
    folder: &Path,
    program: &Path,
    seed: u64,
    options: &str,
    arguments: &[&Path],
) -> Run {
    gloomers.current_dir(folder).args(["test", "--quiet", "--virtual-time", "--bin"]).arg(program);
    gloomers.args(["--seed", &seed.to_string()]).args(tools::words(options)).arg("--").args(arguments);
    let Outcome { status, stdout, .. } = Outcome::of(&mut gloomers);

    let workload = options.split_whitespace().nth(1).expect("the options start with -w WORKLOAD");
    let files = folder.join("store").join(workload).join("latest");
    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    Run {
        status,
        stdout,
        history: read(files.join("history.edn")),
        results: read(files.join("results.json")),
        log: read(files.join("node-logs/n0.log")),
    }
}

/// Returns whether the system allows tracing, and prints a skip notice if it does not.
fn can_trace() -> bool {
    binary::can_trace("programs in virtual time")
}

/// Returns a command that runs `gloomers` on a system that forbids one system call.
fn forbidding(call: libc::c_long) -> Option<Command> {
    let mut command = tools::command(program("forbidden.c")?.1);
    command.arg(call.to_string()).arg(built::binary("gloomers"));
    Some(command)
}

/// Creates a temporary folder that a run shares with the machine. A run has its own view of `/tmp`.
///
/// Returns `None` and prints a skip notice if there is no such place.
fn shared_folder() -> Option<tempfile::TempDir> {
    tempfile::tempdir_in("/var/tmp").inspect_err(|_| skip("files outside a run", "/var/tmp")).ok()
}

/// The command with which a script changes to its own folder.
const CD_TO_SCRIPT_FOLDER: &str = "cd \"$(dirname \"$0\")\"";

/// Writes a shell script to `folder` and returns its path.
fn script(folder: &Path, lines: &str) -> PathBuf {
    executable(folder, format!("#!/bin/sh\n{lines}\n").as_bytes())
}

/// Writes an executable file to `folder` and returns its path.
fn executable(folder: &Path, bytes: &[u8]) -> PathBuf {
    let file = folder.join("node.sh");
    executables::write(&file, bytes);
    file
}

/// Asserts that the broadcast node `name` passes under partitions, and that the same seed gives the same history.
fn assert_deterministic(name: &str) {
    let Some((_folder, program)) = program(name) else { return };
    let options = "-w broadcast --node-count 3 --rate 20 --time-limit 8 --latency 20 --nemesis partition \
                   --nemesis-interval 2";
    let first = run(&program, 7, options, &[]);
    assert!(first.status == 0 && first.is_deterministic(), "{name}: {}", first.stdout);
    assert_eq!(run(&program, 7, options, &[]).history, first.history, "{name}");
}

#[test]
fn the_getting_started_nodes_are_valid() {
    let book = include_str!("../../docs/getting-started.md");
    for name in ["echo.py", "echo.go", "echo.js", "echo.ts", "Echo.java", "echo.rs"] {
        let source = format!("../../examples/first_node/{name}");
        let text = std::fs::read_to_string(Path::new(SOURCES).join(&source)).expect("read the example");
        if ["echo.py", "echo.go", "echo.js"].contains(&name) {
            assert!(book.contains(&format!("\n{text}```\n")), "docs/getting-started.md must show {name}");
        }
        let Some((_folder, program)) = program(&source) else { continue };
        let run = run(&program, 1, "-w echo --node-count 2 --time-limit 10", &[]);
        assert!(run.status == 0 && run.is_deterministic(), "{name}: {}", run.stdout);
    }
}

#[test]
fn python_threads_give_the_same_history_from_the_same_seed() {
    assert_deterministic("node_threads.py");
}

#[test]
fn asyncio_gives_the_same_history_from_the_same_seed() {
    assert_deterministic("node_asyncio.py");
}

#[test]
fn ruby_gives_the_same_history_from_the_same_seed() {
    assert_deterministic("node.rb");
}

#[test]
fn node_js_gives_the_same_history_from_the_same_seed() {
    assert_deterministic("node.js");
}

#[test]
fn go_gives_the_same_history_from_the_same_seed() {
    assert_deterministic("node.go");
}

#[test]
fn java_gives_the_same_history_from_the_same_seed() {
    assert_deterministic("Node.java");
}

#[test]
fn a_hub_in_go_sends_two_messages_per_operation() {
    assert_deterministic("hub.go");
}

#[test]
fn a_built_in_node_sends_as_many_messages_traced_as_in_process() {
    if !can_trace() {
        return;
    }
    let options = "-w broadcast --node-count 5 --rate 50 --time-limit 10 --latency 100 --jitter none --json";
    let gloomers = built::binary("gloomers");
    let program = run(&gloomers, 3, options, &["node".as_ref(), "broadcast".as_ref()]);
    let in_process = Folder::new().run(&format!("test --quiet --virtual-time --seed 3 {options}"));
    let messages = |json: &str| {
        let results: serde_json::Value = serde_json::from_str(json).expect("valid JSON");
        let count = results.pointer("/net/servers/msgs-per-op").and_then(serde_json::Value::as_f64);
        count.unwrap_or_else(|| panic!("no msgs-per-op in {json}"))
    };
    let (traced, simulated) = (messages(&program.stdout), messages(&in_process.stdout));
    assert!((traced / simulated - 1.0).abs() < 0.02, "{traced} messages per operation, expected {simulated}");
}

#[test]
fn blocking_calls_take_their_exact_duration_in_virtual_time() {
    let Some((_folder, calls)) = program("calls.c") else { return };
    let Some((_other, echo)) = program("node_echo.c") else { return };
    let options = "-w echo --node-count 1 --time-limit 2 --init-timeout 60 --jitter none";
    let first = run(&calls, 1, options, &[&echo]);
    let failed: Vec<_> = first.log.lines().filter(|line| line.starts_with("FAILED")).collect();
    assert!(failed.is_empty() && first.log.contains("all claims made"), "{failed:#?}\n{}", first.stdout);
    assert_eq!(first.status, 0, "{}", first.stdout);
    assert!(first.is_deterministic(), "{}", first.stdout);
    assert_eq!(
        run(&calls, 1, options, &[&echo]).log,
        first.log,
        "the log must be reproducible, including random values"
    );
}

const ECHO: &str = "-w echo --node-count 1 --time-limit 2";
/// Options of an echo test without jitter, for programs that check exact times.
const EXACT_ECHO: &str = "-w echo --node-count 1 --time-limit 2 --jitter none";

/// How often a program that disagrees with virtual time is run again on the real kernel, whose results now and then
/// depend on scheduling or on its choice of ports.
const RERUNS: usize = 5;

/// Returns a command that runs `program` without the tracer, as the reference for virtual time. The program gets its
/// own process group, because stopping the tests, as Ctrl-Z or a CPU limiter does, would interrupt its system calls.
fn on_the_real_kernel(program: &Path) -> Command {
    let mut command = tools::command(program);
    command.process_group(0);
    command
}

/// Asserts that the C program `name` can print the `simulated` facts on the real kernel too. A program whose facts
/// depend on timeouts multiplies them by `SLACK`.
fn assert_linux_agrees(name: &str, simulated: &str) {
    let on_linux = |slack| {
        let options = if slack == 1 { String::new() } else { format!("-DSLACK={slack}") };
        let program = compile_c(name, &options).expect("the program was compiled before");
        let run =
            || String::from_utf8_lossy(&on_the_real_kernel(&program).output().expect("run it").stderr).into_owned();
        (0..RERUNS).map(|_| run()).find(|real| real == simulated).unwrap_or_else(run)
    };
    assert!(simulated.ends_with("all facts told\n"), "{simulated}");
    assert_eq!(simulated, with_slack(on_linux, |real| real == simulated));
}

#[test]
fn static_binaries_and_programs_started_by_scripts_are_supported() {
    if !can_trace() {
        return;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let Some(echo) = compile_c("node_echo.c", "-static") else { return };
    let Some(calls) = compile_c("calls.c", "-static") else { return };
    let node = format!("'{}'", echo.display());
    for lines in [format!("exec {node}"), node.clone(), format!("cat | {node} | cat"), format!("(exec {node}); true")] {
        let run = run(&script(folder.path(), &lines), 1, ECHO, &[]);
        assert!(run.status == 0 && run.is_deterministic(), "{lines}: {}", run.stdout);
    }
    let run = run(&calls, 1, &format!("{EXACT_ECHO} --init-timeout 60"), &[&echo]);
    assert!(!run.log.contains("FAILED") && run.log.contains("all claims made"), "{}", run.log);
}

#[test]
#[ignore = "slow (builds tokio); run by .ci/thorough"]
fn tokio_gives_the_same_history_from_the_same_seed() {
    if !can_trace() {
        return;
    }
    let root = Path::new(env!("REPOSITORY"));
    let target = root.join("target/contenders");
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", "--locked", "--example", "maelstrom-node", "--manifest-path"]);
    build.arg(root.join("benches/contenders/Cargo.toml")).arg("--target-dir").arg(&target);
    let output = build.output().expect("run cargo");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let options = "-w echo --node-count 3 --rate 50 --time-limit 5 --latency 20";
    let first = run(&target.join("debug/examples/maelstrom-node"), 7, options, &[]);
    assert!(first.status == 0 && first.is_deterministic(), "{}", first.stdout);
    assert_eq!(run(&target.join("debug/examples/maelstrom-node"), 7, options, &[]).history, first.history);
}

/// Runs `run_trouble.c`, which misbehaves as `mode` specifies and then executes the echo node.
fn run_trouble(mode: &str, extra_arguments: &[&Path]) -> Option<Run> {
    run_trouble_with(ECHO, mode, extra_arguments)
}

/// Like [`run_trouble`], with custom test options.
fn run_trouble_with(options: &str, mode: &str, extra_arguments: &[&Path]) -> Option<Run> {
    let (_folder, program) = program("trouble.c")?;
    let (_other, echo) = self::program("node_echo.c")?;
    let arguments: Vec<_> = [Path::new(mode), &echo].into_iter().chain(extra_arguments.iter().copied()).collect();
    Some(run(&program, 1, options, &arguments))
}

#[test]
fn a_wall_clock_sleep_ends_when_the_clock_jumps_forward() {
    let skewed = "-w echo --node-count 1 --time-limit 20 --nemesis skew --nemesis-interval 2";
    for (options, wakes) in [(skewed, true), ("-w echo --node-count 1 --time-limit 20", false)] {
        let Some(run) = run_trouble_with(options, "waits for a time of day", &[]) else { return };
        assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
        assert_eq!(run.log, if wakes { "woken\n" } else { "" }, "{}", run.history);
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_syscall_loop_advances_time_and_is_killed_if_it_never_ends() {
    let Some(run) = run_trouble("asks until a time", &[]) else { return };
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
    for (mode, syscall) in [("asks for ever", "getpid"), ("plays for ever", "futex")] {
        let Some(run) = run_trouble(mode, &[]) else { return };
        assert_eq!(run.status, 255, "{}", run.stdout);
        assert!(run.reports("(node) has been computing without blocking for 10 s"), "{}", run.stdout);
        assert!(run.reports(&format!("Its last system call was {syscall}.")), "{}", run.stdout);
    }
}

#[test]
fn a_spinning_thread_does_not_starve_a_thread_that_it_woke() {
    for (mode, max_ms) in [("yields to a reader", 1), ("spins for a reader", 30)] {
        let Some(run) = run_trouble_with(EXACT_ECHO, mode, &[]) else { return };
        assert!(run.status == 0 && run.is_deterministic(), "{mode}: {}", run.stdout);
        assert!(run.log.trim_end_matches(" ms\n").parse().is_ok_and(|ms: u32| ms <= max_ms), "{mode}: {}", run.log);
    }
}

#[test]
fn a_call_that_blocks_in_real_time_stalls_only_its_node_and_is_reported() {
    let Some(folder) = shared_folder() else { return };
    let file = tempfile::NamedTempFile::new_in(&folder).expect("create a temporary file");
    file.as_file().lock().expect("lock the file");
    let Some(run) = run_trouble("locks", &[file.path()]) else { return };
    assert_eq!(run.status, 255);
    let expected = "is blocked in flock, which takes real time; run without --virtual-time";
    assert!(run.reports(expected), "{}", run.stdout);
}

#[test]
fn a_node_lives_on_if_its_main_thread_exits_right_after_a_call_that_blocked_in_real_time() {
    let Some(run) = run_trouble("exits unwatched", &[]) else { return };
    assert!(run.status == 0 && run.reports("flock"), "{}", run.stdout);
}

#[test]
fn a_node_that_calls_ptrace_is_reported_with_advice_to_use_real_time() {
    let Some(run) = run_trouble("traces", &[]) else { return };
    let expected = "n0 tried to use ptrace, which is unavailable in virtual time; if this matters, run it without \
                    --virtual-time";
    assert!(run.status == 0 && run.reports(expected) && run.is_deterministic(), "{}", run.stdout);
}

#[test]
fn time_stands_still_while_a_node_writes_10_mib_at_once() {
    for mode in ["writes", "writes little"] {
        let Some(run) = run_trouble(mode, &[]) else { return };
        assert!(run.status == 0 && run.is_deterministic(), "{mode}: {}", run.stdout);
        assert_eq!(run.log.len(), 10 << 20, "{mode}");
    }
}

#[test]
fn a_node_that_does_not_read_stdin_does_not_block_the_workbench() {
    for mode in ["never reads", "closes stdin"] {
        let Some(run) = run_trouble(mode, &[]) else { return };
        assert!(run.status == 255 && run.reports("n0 did not reply to init within 10 s"), "{}", run.stdout);
    }
}

#[test]
fn a_system_that_forbids_tracing_is_reported() {
    let Some((_folder, echo)) = program("node_echo.c") else { return };
    let run_without = |call: libc::c_long| {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let mut command = forbidding(call).expect("C programs can run here");
        command.args(["test", "--quiet", "--virtual-time"]);
        command.args(ECHO.split(' ')).arg("--bin").arg(&echo).current_dir(folder.path());
        let output = command.output().expect("run the program");
        (output.status.code(), String::from_utf8_lossy_owned(output.stdout))
    };
    for call in [libc::SYS_ptrace, libc::SYS_seccomp, libc::SYS_pidfd_getfd, libc::SYS_pidfd_open] {
        let (status, stdout) = run_without(call);
        assert_eq!(status, Some(255), "{call}: {stdout}");
        assert!(mentions(&stdout, TRACING_FORBIDDEN), "{call}: {stdout}");
        assert!(mentions(&stdout, "Run without --virtual-time"), "{call}: {stdout}");
    }
    let (status, stdout) = run_without(libc::SYS_personality);
    assert_eq!(status, Some(0), "{stdout}");
    assert!(mentions(&stdout, "this system does not allow disabling address randomization"), "{stdout}");
}

#[test]
fn a_32_bit_program_is_rejected() {
    if !can_trace() {
        return;
    }
    // A minimal i386 executable: the ELF header, one program header, and the code for `exit(0)`.
    let mut file = b"\x7fELF\x01\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\x03\0\x01\0\0\0".to_vec();
    for word in [0x0804_8054_u32, 52, 0, 0] {
        file.extend(word.to_le_bytes());
    }
    for half in [52_u16, 32, 1, 0, 0, 0] {
        file.extend(half.to_le_bytes());
    }
    for word in [1_u32, 0, 0x0804_8000, 0x0804_8000, 96, 96, 5, 0x1000] {
        file.extend(word.to_le_bytes());
    }
    file.extend(b"\x31\xdb\x8d\x43\x01\xcd\x80\x90\x90\x90\x90\x90");
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let run = run(&executable(folder.path(), &file), 1, ECHO, &[]);
    // The second message appears on systems that cannot execute i386 programs at all.
    let expected = ["is a 32-bit program", "it was built for another operating system or architecture"];
    assert!(run.status == 255 && expected.iter().any(|expected| run.reports(expected)), "{}", run.stdout);
}

#[test]
fn kill_pause_slow_and_skew_faults_are_deterministic() {
    let Some((_folder, program)) = program("node.go") else { return };
    let options =
        "-w echo --node-count 3 --rate 20 --time-limit 30 --nemesis kill,pause,slow,skew --nemesis-interval 3";
    let first = run(&program, 5, options, &[]);
    // The checker ignores echo requests that were in flight when their node was killed.
    assert!(first.status == 0 && first.is_deterministic(), "{}", first.stdout);
    for event in [":f :kill", ":f :pause", ":start-slow", ":start-skew", ":info"] {
        assert!(first.history.contains(event), "{event}");
    }
    assert_eq!(run(&program, 5, options, &[]).history, first.history);
}

#[test]
fn concurrent_simulations_of_a_program_do_not_affect_each_other() {
    let Some((_folder, node)) = program("node_asyncio.py") else { return };
    let python = tools::PYTHON.as_ref().expect("Python is installed");
    let simulation = Simulation::of_program(python).arguments(["-SB", node.to_str().expect("a path in UTF-8")]);
    let simulation = simulation.nodes(3).rate(20.0).time_limit(Duration::from_secs(5));
    let simulation = simulation.faults(&[Fault::Partition, Fault::Pause], Duration::from_secs(2)).seed(4);
    let run = || {
        let report = simulation.run(Workload::Broadcast).expect("tracing is allowed");
        let mut history = Vec::new();
        report.history().write_edn(&mut history).expect("writing to a Vec cannot fail");
        (report.is_valid(), history)
    };
    let alone = run();
    assert!(alone.0, "{simulation:?}");
    let together = std::thread::scope(|scope| {
        let runs = [scope.spawn(run), scope.spawn(run)];
        runs.map(|run| run.join().expect("the run does not panic"))
    });
    assert!(together.iter().all(|run| *run == alone), "{simulation:?}");
    let missing = Simulation::of_program("/nonexistent/node").run(Workload::Echo);
    assert!(missing.is_err_and(|error| error.to_string().starts_with("/nonexistent/node cannot be executed: no such")));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_node_in_an_infinite_loop_is_killed_and_reported() {
    if !can_trace() {
        return;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let script = script(folder.path(), "while :; do :; done");
    let run = run(&script, 1, "-w echo --node-count 1 --time-limit 2 --init-timeout 3600", &[]);
    assert_eq!(run.status, 255);
    assert!(run.reports("(node.sh) has been computing without blocking for 10 s"), "{}", run.stdout);
}

#[test]
fn a_program_for_another_os_or_architecture_is_rejected() {
    if !can_trace() {
        return;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let machine = if cfg!(target_arch = "aarch64") { 62 } else { 183 };
    let other = [b"\x7fELF\x02\x01\x01".as_slice(), &[0; 9], &[2, 0, machine, 0], &[0; 200]].concat();
    for foreign in [&other[..], b"MZ\x90\0\x03\0\0\0", b"\xcf\xfa\xed\xfe\x07\0\0\x01"] {
        let run = run(&executable(folder.path(), foreign), 1, ECHO, &[]);
        assert_eq!(run.status, 255, "{}", run.stdout);
        let expected = "it was built for another operating system or architecture; rebuild it";
        assert!(run.reports(expected), "{}", run.stdout);
    }
}

#[test]
fn the_crash_report_of_a_script_without_a_shebang_mentions_the_shell() {
    if !can_trace() {
        return;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let run = run(&executable(folder.path(), b"read line\nexit 3\n"), 1, ECHO, &[]);
    assert!(run.reports("it has no #! line, so it was run with /bin/sh"), "{}", run.stdout);
}

#[test]
fn a_crash_is_reported_as_in_real_time() {
    if !can_trace() {
        return;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    for (last, expected) in [("exit 3", "exit status: 3"), ("kill -SEGV $$", "SIGSEGV")] {
        let script = script(folder.path(), &format!("read line\nsleep 1\necho so long >&2\n{last}"));
        let run = run(&script, 1, "-w echo --node-count 1 --time-limit 2", &[]);
        assert!(run.status == 255 && run.reports(expected), "{}", run.stdout);
        assert!(run.reports("so long"), "{}", run.stdout);
    }
}

#[test]
fn the_determinism_check_passes_or_shows_the_first_difference() {
    let Some((folder, same)) = program("broken_broadcast.py") else { return };
    let options = "-w broadcast --node-count 3 --time-limit 3 --check-determinism";
    let repeated = run(&same, 1, options, &[]);
    assert_eq!(repeated.status, 0, "{}", repeated.stdout);
    assert!(repeated.reports("a second run was identical, byte for byte"), "{}", repeated.stdout);
    let reply = r#"{"src":"n0","dest":"c0","body":{"type":"init_ok","in_reply_to":1,"x":"'$used'"}}"#;
    let script =
        script(folder.path(), &format!("read line\nread used < /proc/self/schedstat\necho '{reply}'\nread line"));
    let other = run(&script, 1, "-w echo --node-count 1 --time-limit 1 --check-determinism", &[]);
    assert_eq!(other.status, 3, "{}", other.stdout);
    assert!(other.reports(") differs in messages.jsonl.zst, line 3 run 1"), "{}", other.stdout);
    assert!(!other.is_deterministic(), "{}", other.stdout);
    let shown = other.stdout.lines().filter(|line| line.contains(r#""body":{"type":"init_ok""#)).count();
    assert!(
        shown >= 2 && ["\n    run 1   ", "\n    run 2   "].iter().all(|label| other.stdout.contains(label)),
        "{}",
        other.stdout
    );
}
