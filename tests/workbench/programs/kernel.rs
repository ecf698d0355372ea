//! Checks that system calls, clocks and random sources behave correctly in virtual time.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use gossip_gloomers::simulation::{Simulation, Workload};
use test_support::run::Folder;
use test_support::{executables, tools};

use super::{ECHO, EXACT_ECHO, assert_linux_agrees, compile_c, program, run, run_trouble, run_trouble_with};

#[test]
fn the_test_kit_runs_sed_as_a_node() {
    if !super::can_trace() {
        return;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let swap = r#"s/"src":"(.*)","dest":"(.*)","body"/"src":"\2","dest":"\1","body"/"#;
    let reply = r#"s/"type":"(init|echo)"/"type":"\1_ok"/; s/"msg_id"/"in_reply_to"/"#;
    let program = super::script(folder.path(), &format!("exec sed -u -E '{swap}; {reply}'"));
    let report =
        Simulation::of_program(program).nodes(2).rate(20.0).seed(7).run(Workload::Echo).expect("the simulation runs");
    assert!(report.is_valid(), "{report:?}");
}

/// Both names put invalid UTF-8 into `/proc`: the kernel truncates the first within a character.
#[test]
fn the_name_of_a_program_does_not_affect_its_system_calls() {
    let Some((_folder, calls)) = program("calls.c") else { return };
    let Some((_other, echo)) = program("node_echo.c") else { return };
    for name in [OsStr::new("распределённый"), OsStr::from_bytes(b"caf\xe9")] {
        let folder = Folder::new();
        executables::copy(&calls, &folder.join(name).with_extension("bin"));
        let launcher = super::script(&folder, r#"exec "$(dirname "$0")"/*.bin "$1""#);
        let run = run(&launcher, 1, &format!("{EXACT_ECHO} --init-timeout 60"), &[&echo]);
        assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
        assert!(!run.log.contains("FAILED") && run.log.contains("all claims made"), "{}", run.log);
    }
}

#[test]
fn system_calls_return_the_same_results_as_in_real_time() {
    let Some((_folder, kernel)) = program("kernel.c") else { return };
    let Some((_other, echo)) = program("node_echo.c") else { return };
    let first = run(&kernel, 1, ECHO, &[&echo]);
    assert_linux_agrees("kernel.c", &first.log);
    assert!(first.status == 0 && first.is_deterministic(), "{}", first.stdout);
    // The random bytes come from the seed.
    let random_log = |seed| run(&kernel, seed, ECHO, &[&echo, Path::new("shows what is random")]).log;
    let random = random_log(1);
    assert!(random.len() > first.log.len() && random_log(1) == random && random_log(2) != random, "{random}");
}

#[test]
fn a_node_does_not_inherit_the_open_files_of_the_shell() {
    let Some((folder, echo)) = program("node_echo.c") else { return };
    super::script(folder.path(), &format!("test ! -e /proc/self/fd/7 && exec '{}'", echo.display()));
    for clock in ["", "--virtual-time"] {
        let line = format!("gloomers test {ECHO} --bin ./node.sh {clock} 7</dev/null");
        Folder::existing(folder.path()).shell(&line).expect_status(0);
    }
}

#[test]
fn a_crash_after_requesting_io_uring_mentions_it_without_blaming_it() {
    let Some(run) = run_trouble("asks for io_uring", &[]) else { return };
    let expected =
        "exit status: 1; it had also asked for io_uring, which is unavailable in virtual time and may be unrelated";
    assert!(run.status == 255 && run.reports(expected), "{}", run.stdout);
}

#[test]
fn an_endless_message_flood_aborts_the_test() {
    let Some(run) = run_trouble("floods", &[]) else { return };
    let expected = "the nodes flooded the network";
    assert!(run.status == 255 && run.reports(expected), "{}", run.stdout);
}

#[test]
fn loops_that_poll_the_clock_terminate() {
    let Some(run) = run_trouble_with(EXACT_ECHO, "reads the clock", &[]) else { return };
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
    // Virtual time advances with the number of clock reads, so these durations are exact.
    assert_eq!(run.log, "waited 10, 1209 and 1000 us\n");
}

#[test]
fn cpp_random_device_is_seeded() {
    let Some((_folder, echo)) = program("node_echo.c") else { return };
    for options in ["", "-static"] {
        let Some(node) = compile_c("random_device.cc", options) else { continue };
        let [first, again, other] = [1, 1, 2].map(|seed| run(&node, seed, ECHO, &[&echo]).log);
        assert!(first == again && first != other, "{options:?}: {first}{again}{other}");
    }
}

#[test]
fn cpp_random_device_is_seeded_if_the_path_of_its_library_is_not_utf8() {
    const LIBRARY: &str = "libstdc++.so.6";
    let Some((_folder, echo)) = program("node_echo.c") else { return };
    let Some(node) = compile_c("random_device.cc", "") else { return };
    let library = tools::probe(&format!("c++ -print-file-name={LIBRARY}")).expect("the compiler finds its library");

    let folder = Folder::new();
    let libraries = folder.join(OsStr::from_bytes(b"caf\xe9"));
    fs::create_dir(&libraries).expect("create the library's folder");
    fs::copy(library.trim_end(), libraries.join(LIBRARY)).expect("copy the library");
    let launcher = super::script(&folder, r#"exec env LD_LIBRARY_PATH="$(echo "$(dirname "$0")"/caf*)" "$@""#);

    let [first, again, other] = [1, 1, 2].map(|seed| run(&launcher, seed, ECHO, &[&node, &echo]).log);
    assert!(first == again && first != other, "{first}{again}{other}");
}

#[test]
#[cfg(target_arch = "x86_64")]
fn rdrand_and_rdseed_are_seeded_or_reported() {
    let Some((_folder, echo)) = program("node_echo.c") else { return };
    let warning = "may get random numbers from the CPU (RDRAND, RDSEED)";
    let Some(node) = compile_c("random_instructions.c", "-DMORE") else { return };
    let many = run(&node, 1, ECHO, &[&echo]);
    assert!(many.status == 0 && many.reports(warning) && !many.is_deterministic(), "{}", many.stdout);
    let Some(node) = compile_c("random_instructions.c", "") else { return };
    let [first, again, other] = [1, 1, 2].map(|seed| run(&node, seed, ECHO, &[&echo]));
    if first.reports(warning) {
        test_support::skip::skip("RDRAND from the seed", "hardware-breakpoints");
        return;
    }
    assert_eq!(first.log.matches("drew").count(), 3, "{}", first.log);
    assert!(first.log == again.log && first.log != other.log, "{}{}{}", first.log, again.log, other.log);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_runtime_that_measures_its_own_speed_needs_no_real_clock() {
    let Some(run) = run_trouble("calibrates", &[]) else { return };
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
}
