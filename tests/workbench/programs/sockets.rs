//! Tests programs that communicate over their own sockets.

use std::ops::Range;
use std::path::Path;

use super::{EXACT_ECHO, RERUNS, assert_linux_agrees, on_the_real_kernel, program, run, run_trouble};

#[test]
fn socket_calls_return_the_same_results_as_in_real_time() {
    assert_same_facts("sockets.c");
}

/// Checks that a C program prints the same in virtual time as on the real kernel.
fn assert_same_facts(name: &str) {
    let Some((_folder, sockets)) = program(name) else { return };
    let Some((_other, echo)) = program("node_echo.c") else { return };
    // The program polls for data that it has just sent, which Linux delivers at once.
    let run = run(&sockets, 1, EXACT_ECHO, &[&echo]);
    assert_linux_agrees(name, &run.log);
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
}

/// The number of sequences per run of `socket_sequences.c`.
const BATCH: usize = 200;

/// Splits the output of `socket_sequences.c` into its sequences.
fn sequences(log: &str) -> Vec<String> {
    log.split("sequence ").skip(1).map(str::to_owned).collect()
}

/// Runs sequences of socket calls on the real kernel.
fn on_linux(program: &Path, first: usize, count: usize) -> Vec<String> {
    let output =
        on_the_real_kernel(program).args([first.to_string(), count.to_string()]).output().expect("run the program");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{log}");
    sequences(&log)
}

/// Checks that the sequences with these seeds give the same results in virtual time as on the real kernel.
fn assert_sequences_match(seeds: Range<usize>) {
    let Some((_folder, program)) = program("socket_sequences.c") else { return };
    let Some((_other, echo)) = super::program("node_echo.c") else { return };
    let mut differences = Vec::new();
    for first in seeds.step_by(BATCH) {
        let arguments = [first.to_string(), BATCH.to_string()];
        let run = run(&program, 1, EXACT_ECHO, &[arguments[0].as_ref(), arguments[1].as_ref(), &echo]);
        assert!(run.status == 0 && run.is_deterministic(), "sequences from {first}: {}", run.stdout);

        let real = on_linux(&program, first, BATCH);
        let simulated = sequences(&run.log);
        assert_eq!((real.len(), simulated.len()), (BATCH, BATCH));
        for (seed, (real, simulated)) in (first..).zip(real.iter().zip(&simulated)) {
            differences.extend(lasting_difference(&program, seed, real, simulated));
        }
    }
    assert!(differences.is_empty(), "{} sequences differ:\n{}", differences.len(), differences.join("\n"));
}

/// Describes the first line in which a sequence differs from Linux. Returns `None` if `real` or a rerun on Linux
/// agrees with `simulated`.
fn lasting_difference(program: &Path, seed: usize, real: &str, simulated: &str) -> Option<String> {
    if real == simulated || (0..RERUNS).any(|_| on_linux(program, seed, 1)[0] == simulated) {
        return None;
    }
    let (real_line, simulated_line) = real.lines().zip(simulated.lines()).find(|(a, b)| a != b).unwrap_or_default();
    Some(format!("sequence {seed}\n  Linux:        {real_line}\n  virtual time: {simulated_line}"))
}

#[test]
fn random_sequences_of_socket_calls_give_the_same_results_as_on_linux() {
    assert_sequences_match(0..BATCH);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn ten_thousand_sequences_of_socket_calls_give_the_same_results_as_on_linux() {
    assert_sequences_match(0..10_000);
}

#[test]
fn calls_that_block_end_as_on_linux_and_leave_the_run_exact() {
    assert_same_facts("socket_waits.c");
}

#[test]
fn a_node_cannot_connect_to_a_listener_outside_the_run() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind a local port");
    let port = listener.local_addr().expect("the listener is bound").port().to_string();
    let Some(run) = run_trouble("connects", &[Path::new(&port)]) else { return };
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
    listener.set_nonblocking(true).expect("make the listener nonblocking");
    assert!(listener.accept().is_err(), "the node reached a listener outside the run");
}

#[test]
fn nodes_connect_by_name_and_each_direction_has_the_network_latency() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let run = run(&peers, 1, "-w echo --node-count 2 --time-limit 3 --latency 10 --jitter none", &[]);
    let expected = "connected with ('10.0.0.2', 7000) from 10.0.0.1: 20 ms\nanswered: 20 ms\n\
                8388608 bytes came back\nended: 20 ms\n\
                a datagram from ('10.0.0.2', 7000): 20 ms\none without an address: 20 ms\n\
                connected in spite of a signal: 20 ms\nwith SA_RESTART it returns 0: 20 ms\nrefused: 20 ms\n";
    assert_eq!(run.log, expected);
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
}

#[test]
fn a_partition_stalls_a_connection_until_tcp_retransmits() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let options = "-w echo --node-count 2 --time-limit 30 --nemesis partition --nemesis-interval 3 --jitter none";
    let first = run(&peers, 2, options, &["asks".as_ref()]);
    // TCP retransmits a dropped segment after 0.2 s, 0.4 s, 0.8 s, and so on.
    let possible = [1_400, 3_000, 6_200, 12_600].map(|ms| format!("the longest answer took {ms} ms\n"));
    assert!(possible.contains(&first.log) && first.is_deterministic(), "{}{}", first.log, first.stdout);
    assert_eq!(run(&peers, 2, options, &["asks".as_ref()]).log, first.log);
}

#[test]
fn packet_loss_delays_a_tcp_connection() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let run = run(&peers, 2, "-w echo --node-count 2 --time-limit 30 --loss 0.05 --jitter none", &["asks".as_ref()]);
    let possible = [200, 400, 600].map(|ms| format!("the longest answer took {ms} ms\n"));
    assert!(possible.contains(&run.log), "{}{}", run.log, run.stdout);
}

#[test]
fn packet_loss_is_reported_as_the_cause_of_a_failure() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let run =
        run(&peers, 2, "-w echo --node-count 2 --time-limit 30 --loss 0.05 --experiments 4", &["insists".as_ref()]);
    let expected = "traffic between servers is dropped with probability 0.05";
    assert!(run.reports("cause: this plan reproduces the failure") && run.reports(expected), "{}", run.stdout);
}
