//! Checks that clients keep issuing operations until the time limit.

use std::thread;

use crate::main_phase::{WORKLOADS, invocation_times_s};
use crate::prose::mentions;
use crate::run::Run;

pub(crate) fn clients_continue_until_the_time_limit_under_any_nemesis() {
    let limit_s = 4.0;
    thread::scope(|scope| {
        for workload in WORKLOADS {
            // With this interval, the nemesis acts only once before the time limit.
            scope.spawn(move || {
                let options = format!("{workload} --time-limit {limit_s} --rate 50 --nemesis partition --seed 1");
                let run = Run::of(&format!("{options} --nemesis-interval 1000"));
                let invoked = invocation_times_s(&run.file("history.edn").expect("read the history"), limit_s);
                let last = invoked.into_iter().fold(0.0, f64::max);
                // A second is far more than the longest gap between operations.
                assert!(last > limit_s - 1.0, "the last operation was invoked at {last} s: {options}");
            });
        }
    });
}

pub(crate) fn a_test_whose_clients_could_not_keep_up_reports_it() {
    let run = Run::of_broken("slow", "-w echo --node-count 1 --time-limit 3 --rate 100");
    let (_, rest) = run.stdout.split_once("\nmain phase ").expect("a main phase row");
    let (row, _) = rest.split_once("\noperations ").expect("an operations row");
    assert!(mentions(row, "of about 300 operations") && mentions(row, "the only client thread was busy"), "{row}");
    assert!(run.count("/gloomers/main-phase/begun") < 100);
}
