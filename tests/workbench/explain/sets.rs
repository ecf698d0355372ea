//! Tests explanations of broadcast values that do not reach every node.

use serde_json::json;

use crate::explain::claims_hold;
use crate::explain::expected::assert_expected;
use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, assert_fits, hints, is_possible};

const PARTITIONED: &str = "-w broadcast --node-count 5 --rate 10 --time-limit 10 --latency 100 --nemesis partition \
                   --nemesis-interval 3";

#[test]
fn a_value_lost_in_a_partition_is_traced_to_the_dropped_message() {
    if !is_possible() {
        return;
    }
    let run = Run::of("broadcast_once.py", PARTITIONED, 1);
    assert_eq!(run.status, 1, "{}", run.printed);
    let explanations = run.explanations(&[]);
    let lost = &explanations[0];
    assert_eq!((lost["anomaly"].as_str(), lost["value"].as_str()), (Some("lost"), Some("12")));
    assert_fits(
        &lost["steps"],
        &json!([
            {"claim": "operation", "kind": "ok", "node": "n3", "op": 45},
            {"claim": "sent", "node": "n3", "to": "n0", "fate": "refused", "messages": [111]},
            {"claim": "not-sent", "node": "n0"},
            {"claim": "lacks", "node": "n0", "op": 211},
            {"claim": "lacks", "node": "n1", "op": 212},
            {"claim": "lacks", "node": "n2", "op": 213},
        ]),
    );
    assert_expected("broadcast-partition", &explanations[..1]);
    assert_eq!(hints(lost), ["no-retry"]);
    let is_reported_once = run.printed.matches("\nlost: ").count() == 1;
    assert!(is_reported_once && run.printed.contains("gloomers explain store/latest"), "{}", run.printed);
    let (shown, sentence) = (run.explained(&[]), lost["steps"][3]["sentence"].as_str().expect("a sentence"));
    assert!(shown.lines().any(|line| line == format!("  19.90 s  {sentence}")), "{shown}");
}

#[test]
fn claims_about_values_that_partitions_dropped_hold() {
    claims_hold("broadcast_once.py", PARTITIONED, 3);
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn claims_hold_in_real_time() {
    if !is_possible() {
        return;
    }
    let options = "-w broadcast --node-count 3 --rate 20 --time-limit 3 --latency 50 --loss 0.2";
    let run = Run::with("broadcast_once.py", options, 1);
    let explanations = run.explanations(&[]);
    let oracle = Oracle::of(&run);
    let checked: usize = explanations.iter().map(|explanation| oracle.check(explanation)).sum();
    assert!(run.status == 1 && checked > 20, "{checked}: {}", run.printed);
    assert_eq!(hints(&explanations[0]), ["no-retry"]);
}

#[test]
fn claims_about_values_lost_to_random_drops_or_kills_hold() {
    let options = "-w broadcast --node-count 4 --rate 20 --time-limit 8 --latency 50 --loss 0.1 --duplication 0.1 \
                   --nemesis kill,pause,one-way --nemesis-interval 2";
    claims_hold("broadcast_once.py", options, 3);
}
