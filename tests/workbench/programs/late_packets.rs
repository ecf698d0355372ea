//! Tests held and lagging links, and the steps for single messages, on the programs' own sockets.

use std::fmt::Write as _;

use super::{Run, program, run};

/// Runs `late_packets.py` with steps that are given with their times in seconds.
fn with_steps(protocol: &str, steps: &[(f64, &str)]) -> Option<Run> {
    let (_folder, node) = program("late_packets.py")?;
    let (folder, mut text) = (tempfile::tempdir().expect("create a temporary folder"), String::new());
    for (at, step) in steps {
        writeln!(text, "[[step]]\nat = \"{at}s\"\ndo = \"{step}\"").expect("write to a string");
    }
    let scenario = folder.path().join("steps.toml");
    std::fs::write(&scenario, text).expect("write the scenario");
    let options = "-w echo --node-count 2 --time-limit 8 --rate 1 --jitter none --scenario";
    let run = run(&node, 1, &format!("{options} '{}'", scenario.display()), &[protocol.as_ref()]);
    assert_eq!(run.status, 0, "{}", run.stdout);
    Some(run)
}

/// Checks when each line arrives, and that every step had an effect.
fn assert_arrivals(protocol: &str, steps: &[(f64, &str)], expected: &str) {
    let Some(run) = with_steps(protocol, steps) else { return };
    let arrivals: Vec<_> = run.log.split_whitespace().filter(|word| word.contains('@')).collect();
    assert_eq!(arrivals.join(" "), expected, "{protocol}: {steps:?}");
    assert!(!run.reports("had no effect"), "{}", run.stdout);
}

#[test]
fn a_held_link_delivers_its_packets_in_order_at_the_release() {
    assert_arrivals("tcp", &[(1.0, "hold n1 > n0"), (5.0, "release")], "1@0.5 2@5.0 3@5.0 end@5.0");
    assert_arrivals("udp", &[(1.0, "hold n1 > n0"), (3.0, "release")], "1@0.5 2@3.0 3@3.0");
    // The reply to the SYN is held, so `connect` returns only at the release.
    assert_arrivals("tcp", &[(0.0, "hold n0 > n1"), (2.0, "release")], "1@2.0 2@3.0 3@4.0 end@5.0");
}

#[test]
fn a_lag_reorders_datagrams_but_not_a_stream() {
    let steps = [(1.0, "lag n1 > n0 by 3s"), (2.0, "end-lag")];
    assert_arrivals("tcp", &steps, "1@0.5 2@4.5 3@4.5 end@4.5");
    assert_arrivals("udp", &steps, "1@0.5 3@2.5 2@4.5");
}

#[test]
fn steps_for_single_messages_apply_to_packets() {
    let steps = [(0.0, "lose n1 > n0"), (1.0, "delay n1 > n0 by 3s")];
    assert_arrivals("tcp", &steps, "1@0.7 2@4.5 3@4.5 end@4.5");
    let steps = [(0.0, "lose n1 > n0"), (0.0, "postpone n1 > n0 2 by 2s"), (2.0, "repeat n1 > n0 after 3s")];
    assert_arrivals("udp", &steps, "3@2.5 2@3.5 3@5.5");
}

#[test]
fn a_step_that_cannot_apply_to_a_packet_is_named_with_the_reason() {
    let Some(run) = with_steps("tcp", &[(1.0, "repeat n1 > n0"), (1.0, "lose n1 > n0 line")]) else { return };
    assert!(run.reports("it met a TCP segment, and TCP discards a second copy"), "{}", run.stdout);
    assert!(run.reports("it was applied to no message, and packets on sockets have no type"), "{}", run.stdout);
}
