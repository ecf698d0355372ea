//! Programs that talk to each other over sockets of their own.

use std::path::Path;
use std::process::Command;

use super::{EXACT_ECHO, SAME, program, run, trouble};

#[test]
fn sockets_tell_a_program_the_same_as_in_real_time() {
    let Some((_folder, sockets)) = program("sockets.c") else { return };
    let Some((_other, echo)) = program("node_echo.c") else { return };
    let real = Command::new(&sockets).output().expect("it runs");
    let real = String::from_utf8_lossy(&real.stderr).into_owned();
    assert!(real.ends_with("all facts told\n"), "{real}");
    // The program polls for data that it has just sent, which Linux delivers at once.
    let run = run(&sockets, 1, EXACT_ECHO, &[&echo]);
    assert_eq!(run.log, real);
    assert!(run.status == 0 && run.printed.contains(SAME), "{}", run.printed);
}

#[test]
fn a_run_does_not_reach_who_listens_outside_of_it() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("bound").port().to_string();
    let Some(run) = trouble("connects", &[Path::new(&port)]) else { return };
    assert!(run.status == 0 && run.printed.contains(SAME), "{}", run.printed);
    listener.set_nonblocking(true).expect("it is ours");
    assert!(listener.accept().is_err(), "nobody came");
}

#[test]
fn nodes_reach_each_other_by_name_and_each_way_takes_the_latency_of_the_network() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let run = run(&peers, 1, "-w echo --node-count 2 --time-limit 3 --latency 10 --jitter none", &[]);
    let told = "connected with ('10.0.0.2', 7000) from 10.0.0.1: 20 ms\nanswered: 20 ms\n\
                8388608 bytes came back\nended: 20 ms\n\
                a datagram from ('10.0.0.2', 7000): 20 ms\none without an address: 20 ms\n\
                connected in spite of a signal: 20 ms\nwith SA_RESTART it returns 0: 20 ms\nrefused: 20 ms\n";
    assert_eq!(run.log, told);
    assert!(run.status == 0 && run.printed.contains(SAME), "{}", run.printed);
}

#[test]
fn a_partition_holds_up_a_connection_for_the_time_outs_of_tcp() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let options = "-w echo --node-count 2 --time-limit 30 --nemesis partition --nemesis-interval 3 --jitter none";
    let first = run(&peers, 2, options, &["asks".as_ref()]);
    // What is lost is sent again after 0.2 s, 0.4 s, 0.8 s, and so on.
    let possible = [1_400, 3_000, 6_200, 12_600].map(|ms| format!("the longest answer took {ms} ms\n"));
    assert!(possible.contains(&first.log) && first.printed.contains(SAME), "{}{}", first.log, first.printed);
    assert_eq!(run(&peers, 2, options, &["asks".as_ref()]).log, first.log);
}

#[test]
fn a_loss_is_a_delay_for_a_connection() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let run = run(&peers, 2, "-w echo --node-count 2 --time-limit 30 --loss 0.05 --jitter none", &["asks".as_ref()]);
    let possible = [200, 400, 600].map(|ms| format!("the longest answer took {ms} ms\n"));
    assert!(possible.contains(&run.log), "{}{}", run.log, run.printed);
}

#[test]
fn a_failure_that_needs_segments_to_be_lost_is_said_to() {
    let Some((_folder, peers)) = program("peers.py") else { return };
    let run =
        run(&peers, 2, "-w echo --node-count 2 --time-limit 30 --loss 0.05 --experiments 4", &["insists".as_ref()]);
    let told = "what servers send each other is lost at random (--loss 0.05)";
    assert!(run.printed.contains("cause: it takes one thing") && run.printed.contains(told), "{}", run.printed);
}
