//! What the kernel tells programs is the same in virtual time.

use std::path::Path;
use std::process::Command;

use gossip_gloomers::simulation::{Simulation, Workload};

use super::{ECHO, EXACT_ECHO, SAME, compiled, program, run, trouble, trouble_in};
use crate::skip::skip;

#[test]
fn the_test_kit_runs_sed_as_a_node() {
    if !super::is_permitted() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let swap = r#"s/"src":"(.*)","dest":"(.*)","body"/"src":"\2","dest":"\1","body"/"#;
    let reply = r#"s/"type":"(init|echo)"/"type":"\1_ok"/; s/"msg_id"/"in_reply_to"/"#;
    let program = super::script(folder.path(), &format!("exec sed -u -E '{swap}; {reply}'"));
    let report = Simulation::of_program(program).nodes(2).rate(20.0).seed(7).run(Workload::Echo).expect("it runs");
    assert!(report.is_valid(), "{report:?}");
}

#[test]
fn a_program_is_told_the_same_as_in_real_time() {
    let Some((_folder, kernel)) = program("kernel.c") else { return };
    let Some((_other, echo)) = program("node_echo.c") else { return };
    let real = Command::new(&kernel).output().expect("it runs");
    let real = String::from_utf8_lossy(&real.stderr).into_owned();
    assert!(real.ends_with("all facts told\n"), "{real}");
    let first = run(&kernel, 1, ECHO, &[&echo]);
    assert_eq!(first.log, real);
    assert!(first.status == 0 && first.printed.contains(SAME), "{}", first.printed);
    // The random bytes come from the seed.
    let drawn = |seed| run(&kernel, seed, ECHO, &[&echo, Path::new("shows what is random")]).log;
    let random = drawn(1);
    assert!(random.len() > real.len() && drawn(1) == random && drawn(2) != random, "{random}");
}

#[test]
fn a_node_that_needs_io_uring_is_told_that_it_is_missing() {
    let Some(run) = trouble("asks for io_uring", &[]) else { return };
    let told =
        "exit status: 1; it had asked for io_uring, which does not exist in virtual time: leave out --virtual-time";
    assert!(run.status == 255 && run.printed.contains(told), "{}", run.printed);
}

#[test]
fn a_flood_without_an_end_is_ended() {
    let Some(run) = trouble("floods", &[]) else { return };
    let told = "nodes wrote more than 100000 messages within one second of the test";
    assert!(run.status == 255 && run.printed.contains(told), "{}", run.printed);
}

#[test]
fn loops_over_the_clock_end_after_some_readings() {
    let Some(run) = trouble_in(EXACT_ECHO, "reads the clock", &[]) else { return };
    assert!(run.status == 0 && run.printed.contains(SAME), "{}", run.printed);
    // The time that passes depends on how often it was read.
    assert_eq!(run.log, "waited 10, 1209 and 1000 us\n");
}

#[test]
fn the_random_device_of_cpp_draws_from_the_seed() {
    let Some((folder, echo)) = program("node_echo.c") else { return };
    for options in [&["-lstdc++"][..], &["-lstdc++", "-static"]] {
        let Some(node) = compiled(folder.path(), "random_device.cc", options) else { continue };
        let [first, again, other] = [1, 1, 2].map(|seed| run(&node, seed, ECHO, &[&echo]).log);
        assert!(first == again && first != other, "{options:?}: {first}{again}{other}");
    }
}

#[test]
#[cfg(target_arch = "x86_64")]
fn random_instructions_draw_from_the_seed_or_are_named() {
    let Some((folder, echo)) = program("node_echo.c") else { return };
    let named = "may ask the processor for random numbers (RDRAND, RDSEED)";
    let Some(node) = compiled(folder.path(), "random_instructions.c", &["-DMORE"]) else { return };
    let many = run(&node, 1, ECHO, &[&echo]);
    assert!(many.printed.contains(named) && !many.printed.contains(SAME), "{}", many.printed);
    let Some(node) = compiled(folder.path(), "random_instructions.c", &[]) else { return };
    let [first, again, other] = [1, 1, 2].map(|seed| run(&node, seed, ECHO, &[&echo]));
    if first.printed.contains(named) {
        skip("RDRAND from the seed", "hardware breakpoints");
        return;
    }
    assert_eq!(first.log.matches("drew").count(), 3, "{}", first.log);
    assert!(first.log == again.log && first.log != other.log, "{}{}{}", first.log, again.log, other.log);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_runtime_that_measures_its_own_speed_needs_no_real_clock() {
    let Some(run) = trouble("calibrates", &[]) else { return };
    assert!(run.status == 0 && run.printed.contains(SAME), "{}", run.printed);
}
