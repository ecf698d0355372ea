//! Checks that clients keep issuing operations until the time limit.

use std::thread;

use test_support::main_phase::{WORKLOADS, invocation_times_s};
use test_support::patience::with_slack;
use test_support::prose::mentions;

use super::run::{Run, time_limit};

#[test]
fn clients_continue_until_the_time_limit_under_any_nemesis() {
    thread::scope(|scope| {
        for workload in WORKLOADS {
            // With this interval, the nemesis acts only once before the time limit.
            scope.spawn(move || {
                let options = format!("{workload} --rate 50 --nemesis partition --nemesis-interval 1000 --seed 1");
                // The share of the time limit that had passed when the last operation was invoked.
                let share = |slack| {
                    let (run, limit_s) =
                        (Run::of(&format!("{options} {}", time_limit(4, slack))), f64::from(4 * slack));
                    let invoked = invocation_times_s(&run.file("history.edn").unwrap_or_default(), limit_s);
                    invoked.into_iter().fold(0.0, f64::max) / limit_s
                };
                let share = with_slack(share, |share| *share > 0.75);
                assert!(share > 0.75, "the last operation was invoked after {share} of the time limit: {options}");
            });
        }
    });
}

#[test]
fn a_test_whose_clients_could_not_keep_up_reports_it() {
    let attempt = |slack| {
        let run = Run::of_broken("slow", &format!("-w echo --node-count 1 --rate 100 {}", time_limit(3, slack)));
        (run, 300 * u64::from(slack))
    };
    let (run, requested) =
        with_slack(attempt, |(run, _)| !run.reports("too slow or too busy") && !run.reports("s late"));
    let (_, rest) = run.stdout.split_once("\nmain phase ").expect("a main phase row");
    let (row, _) = rest.split_once("\noperations ").expect("an operations row");
    let expected = format!("of about {requested} operations");
    assert!(mentions(row, &expected) && mentions(row, "the only client thread was busy"), "{row}");
    assert!(run.count("/gloomers/main-phase/begun") < requested / 3);
}
