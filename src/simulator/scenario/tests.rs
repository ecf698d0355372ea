//! Tests for scenario parsing and its error messages.

use std::assert_matches;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Duration;
use rand::SeedableRng as _;

use super::parse::MAX_BACK;
use super::*;
use crate::cluster::Skew;
use crate::nemesis::{Fault, FaultEffect, FaultTransition, Hosts, Nemesis, NemesisAction, isolated};
use crate::network::{Link, MessageFault};

fn nodes() -> Vec<String> {
    ["n0", "n1", "n2", "n3"].map(str::to_owned).to_vec()
}

fn effect(line: &str) -> (FaultTransition, FaultEffect) {
    let action = ScenarioAction::parse(line, &nodes());
    let Ok(ScenarioAction::Fault(NemesisAction { transition, effect, .. })) = action else {
        panic!("{line}: {action:?}")
    };
    (transition, effect)
}

#[test]
fn a_partition_separates_its_sides_and_leaves_unlisted_nodes_connected() {
    let (turn, grudges) = effect("cut n0 n3 | n1");
    assert_eq!(turn, FaultTransition::Begins(Fault::Partition));
    assert_eq!(grudges, FaultEffect::Partition(vec![vec![1], vec![0, 3], vec![], vec![1]]));
    assert_eq!(effect("cut n0|n1|n2").1, FaultEffect::Partition(vec![vec![1, 2], vec![0, 2], vec![0, 1], vec![]]));
}

#[test]
fn client_programs_follow_the_nodes_and_steps_keep_their_text() {
    assert_eq!(effect("kill c1"), (FaultTransition::Begins(Fault::ClientKill), FaultEffect::Kill(vec![5])));
    assert_eq!(effect("pause c0 n1"), (FaultTransition::Begins(Fault::Pause), FaultEffect::Pause(vec![1, 4])));
    for line in ["cut n0 | c1", "cut c0 > n1, n2 > c3", "wipe none", "wipe n0 in a b", "truncate n0 n1 seed 7 in wal"] {
        assert_eq!(ScenarioAction::parse(line, &nodes()).expect("a valid action").to_text(&nodes()), line);
    }
}

#[test]
fn a_one_way_partition_drops_messages_to_the_right_hand_side() {
    let (turn, grudges) = effect("cut n0 n1 > n2");
    assert_eq!(turn, FaultTransition::Begins(Fault::OneWay));
    assert_eq!(grudges, FaultEffect::Partition(vec![vec![], vec![], vec![0, 1], vec![]]));
}

#[test]
fn every_fault_can_be_started_and_ended() {
    for (line, turn, expected) in [
        ("heal", FaultTransition::Ends(Fault::Partition), FaultEffect::End),
        ("kill n2 n1 n2", FaultTransition::Begins(Fault::Kill), FaultEffect::Kill(vec![1, 2])),
        ("start", FaultTransition::Ends(Fault::Kill), FaultEffect::End),
        ("pause n0", FaultTransition::Begins(Fault::Pause), FaultEffect::Pause(vec![0])),
        ("resume", FaultTransition::Ends(Fault::Pause), FaultEffect::End),
        (
            "slow n1 200ms",
            FaultTransition::Begins(Fault::Slow),
            FaultEffect::Slow(vec![(1, Duration::from_millis(200))]),
        ),
        ("end-slow", FaultTransition::Ends(Fault::Slow), FaultEffect::End),
        (
            " skew n3  0.95 ",
            FaultTransition::Begins(Fault::Skew),
            FaultEffect::Skew(vec![(3, Skew { faster_ppm: -50_000, ahead: Duration::ZERO })]),
        ),
        (
            "skew n0 1 -1s",
            FaultTransition::Begins(Fault::Skew),
            FaultEffect::SkewBack { node: 0, faster_ppm: 0, back: Duration::from_secs(1) },
        ),
        (
            "clock-back n1 31536000s",
            FaultTransition::Begins(Fault::ClockBack),
            FaultEffect::ClockBack(vec![(1, MAX_BACK)]),
        ),
        ("end-skew", FaultTransition::Ends(Fault::Skew), FaultEffect::End),
    ] {
        assert_eq!(effect(line), (turn, expected), "{line}");
    }
    let sent = ScenarioAction::parse(r#"send n1 {"type": "read", "key": 1}"#, &nodes());
    assert_eq!(sent, Ok(ScenarioAction::Send { node: 1, body: r#"{"type": "read", "key": 1}"#.into() }));
}

#[test]
fn a_single_message_can_be_dropped_duplicated_or_delayed() {
    use MessageChoice::{Next, OfType, Position};
    for (line, [from, to], choice, message_fault) in [
        ("lose n0 > n1 59", [0, 1], Position(59), MessageFault::Dropped),
        ("repeat n3>n2", [3, 2], Next, MessageFault::Duplicated),
        ("lose lin-kv > n2 1", [4, 2], Position(1), MessageFault::Dropped),
        ("delay n0 > n1 7 by 200ms", [0, 1], Position(7), MessageFault::Delayed(Duration::from_millis(200))),
        ("delay n0 > n1 by 0s", [0, 1], Next, MessageFault::Delayed(Duration::ZERO)),
        ("lose n0 > n1 gossip_ok", [0, 1], OfType("gossip_ok".into(), 1), MessageFault::Dropped),
        ("delay n0 > n1 \"7 by x\" 2 by 0s", [0, 1], OfType("7 by x".into(), 2), MessageFault::Delayed(Duration::ZERO)),
        ("postpone n0 > n1 vote 2 by 0s", [0, 1], OfType("vote".into(), 2), MessageFault::Postponed(Duration::ZERO)),
        ("replay n0 > n1 after 1s", [0, 1], Next, MessageFault::ReplayedAfter(Duration::from_secs(1))),
        ("repeat n0 > n1 after 1s", [0, 1], Next, MessageFault::RepeatedAfter(Duration::from_secs(1))),
        ("repeat n0 > n1 after 2", [0, 1], OfType("after".into(), 2), MessageFault::Duplicated),
        (
            "repeat n0 > n1 after after 0s",
            [0, 1],
            OfType("after".into(), 1),
            MessageFault::RepeatedAfter(Duration::ZERO),
        ),
        ("repeat n0 > n1 \"x after 1s\"", [0, 1], OfType("x after 1s".into(), 1), MessageFault::Duplicated),
        ("stale n0 > seq-kv read by 2", [0, 5], OfType("read".into(), 1), MessageFault::Stale(2)),
    ] {
        let action = ScenarioAction::Message { link: Link { from, to }, choice, message_fault };
        assert_eq!(ScenarioAction::parse(line, &nodes()).as_ref(), Ok(&action), "{line}");
        assert_eq!(ScenarioAction::parse(&action.to_text(&nodes()), &nodes()), Ok(action), "{line}");
    }
    assert_eq!(ScenarioAction::parse("loss 0.25", &nodes()), Ok(ScenarioAction::Loss(0.25)));
    for (line, told) in
        [("delay n0 > n1 7", "a message and a latency"), ("loss 2", "from 0 to 1"), ("loss NaN", "from 0 to 1")]
    {
        assert!(ScenarioAction::parse(line, &nodes()).is_err_and(|error| error.to_string().contains(told)), "{line}");
    }
}

#[test]
fn an_invalid_action_gets_a_specific_error() {
    for (line, why) in [
        ("", "unknown command \"\""),
        ("explode n1", "unknown command \"explode\"; the commands are:"),
        ("kill", "expected one or more nodes, such as `kill n0`"),
        ("kill n9", "there is no node \"n9\"; the nodes are n0, n1, n2, n3"),
        ("heal n1", "heal takes no arguments"),
        ("cut n0", "nodes on both sides"),
        ("cut n0 |", "nodes on both sides"),
        ("cut n0 | n1 n0", "n0 is on two sides"),
        ("cut n0 > n1 > n2", "nodes on both sides"),
        ("slow n1", "expected a node and a value, such as `slow n0 200ms`"),
        ("slow n1 soon", "\"soon\" is not a time"),
        ("skew n1 -1", "not a clock rate from 0.5 to 1.5"),
        ("skew n1 1 -31536001s", "the limit is one year"),
        ("disk-full", "expected one or more nodes, such as `disk-full n0`"),
        ("end-lag n0", "takes no arguments"),
        ("skew n1 3", "not a clock rate from 0.5 to 1.5"),
        ("cut n0 > n1, n2 | n3", "only one-way partitions in a list"),
        ("hold n0 > c1", "links between nodes, without client programs"),
        ("hold n0", "nodes on both sides of | (or > for one direction), such as `hold n0 n3 | n1`"),
        ("lag n0 > n1", "expected links and a time"),
        ("lag n0 by 1s", "such as `lag n0 n3 | n1 by 200ms`"),
        ("release n0", "takes no arguments"),
        ("postpone n0 > n1", "expected a message and a time"),
        ("repeat n0 > n1 after soon", "\"soon\" is not a time"),
        ("lose n0", "expected a sender, a receiver"),
        ("lose n0 > n9", "there is no node \"n9\""),
        ("lose n0 > n1 0", "\"0\" is not a message number"),
        ("send n1", "expected a node and a value"),
        ("send n1 read", "is not a JSON object"),
        ("send n1 {}", "has no \"type\""),
        (r#"send n1 {"type":"read"} x"#, "text after the request: x"),
        (r#"send n1 {"type":"read","msg_id":1}"#, "omit \"msg_id\""),
    ] {
        let error = ScenarioAction::parse(line, &nodes()).expect_err(line).to_string();
        assert!(error.contains(why), "{line}: {error}");
    }
}

#[test]
fn steps_are_sorted_by_time_and_round_trip_through_toml() {
    let text = "[[step]]\nat = \"2s\"\ndo = \"heal\"\n\n[[step]]\nat = \"150ms\"\ndo = 'send n1 {\"type\":\"read\"}'\n";
    let ParsedScenario { mut scenario, warning: ignored } = Scenario::parse(text, &nodes()).expect("valid");
    assert_eq!(ignored, None);
    let times = |scenario: &Scenario| scenario.steps().iter().map(|step| step.text.clone()).collect::<Vec<_>>();
    assert_eq!(times(&scenario), [r#"send n1 {"type":"read"}"#, "heal"]);
    let at = Duration::from_nanos(1_234_567_891);
    let text = "cut n0 | n1".to_owned();
    scenario.add(ScenarioStep::new(at, text.clone(), ScenarioAction::parse(&text, &nodes()).expect("valid")));
    assert_eq!(times(&scenario)[1], "cut n0 | n1");
    for body in ["{\"type\":\"it's\"}", r#"{"type":"a\\b"}"#, "{\"type\":\t\"read\"}"] {
        let text = format!("send n1 {body}");
        scenario.add(ScenarioStep::new(at, text.clone(), ScenarioAction::parse(&text, &nodes()).expect("valid")));
    }
    assert!(scenario.to_toml().contains(r#"do = 'send n1 {"type":"read"}'"#), "{}", scenario.to_toml());
    assert_eq!(Scenario::parse(&scenario.to_toml(), &nodes()), Ok(ParsedScenario { scenario, warning: None }));
}

#[test]
fn a_key_that_does_not_suit_its_step_gets_a_warning_and_is_an_error_only_in_a_plan() {
    for action in ["cut n0 | n1", "kill n0", "heal", "loss 0.1", "lose n0 > n1 2"] {
        let plain = format!("[[step]]\nat = '1s'\ndo = '{action}'\n");
        let expected = Scenario::parse(&plain, &nodes()).expect("valid").scenario;
        for (key, value) in [("until", "'2s'"), ("until", "2"), ("as", "'Outage'"), ("as", "[]"), ("optional", "'no'")]
        {
            let text = format!("{plain}{key} = {value}\n");
            let ParsedScenario { scenario, warning } = Scenario::parse(&text, &nodes()).expect(&text);
            assert_eq!(scenario, expected);
            assert!(warning.is_some_and(|it| it.contains(&format!("line 4, step 1: `{key}`"))), "{text}");
            assert!(Scenario::parse(&format!("[plan]\n{text}"), &nodes()).is_err(), "{text}");
        }
    }
}

#[test]
fn an_error_in_a_file_names_its_location() {
    for (text, why) in [
        ("[[step]]\nat = \"1s\"\n", "do"),
        ("[[step]]\nat = \"1s\"\ndo = \"kill n9\"\n", "step 1: there is no node \"n9\""),
        ("[[step]]\nat = \"soon\"\ndo = \"heal\"\n", "step 1: \"soon\" is not a time"),
        ("version = 4\n[[step]]\nat = 1\n", "written by a later version of gloomers (format 4;"),
        ("\n[[step]]\nat = \"1s\"\ndo = \"lose n0 > n1 a\"\nuntil = \"1s\"\n", "line 5, step 1: `until` must"),
        ("[[step]]\nat = \"1s\"\ndo = \"heal\"\nas = \"kill\"\n[plan]", "line 4, step 1: `as` must"),
        ("[plan]\nheals = [\"fire\"]\n", "line 2: `heals` must"),
        ("hello", "line 1"),
    ] {
        let error = Scenario::parse(text, &nodes()).expect_err(text).to_string();
        assert!(error.contains(why), "{text}: {error}");
    }
}

#[test]
fn a_file_without_steps_or_with_a_step_that_is_not_read_is_refused() {
    let error = |text: &str| Scenario::parse(text, &nodes()).expect_err(text);
    let step = |header: &str| format!("{header}\nat = '1s'\ndo = 'heal'\n");
    for header in ["[[steps]]", "[[Step]]", "[steps.first]", ""] {
        for other in [String::new(), step("[[step]]")] {
            assert_matches!(error(&(step(header) + &other)), ScenarioError::UnreadStep { .. }, "{header}");
        }
    }
    for text in ["", "version = 2", "step = []", "# gloomers test\n"] {
        assert_eq!(error(text), ScenarioError::NoSteps);
    }
    assert_matches!(error("workload = 'echo'"), ScenarioError::UnknownKey { .. });
    assert!(Scenario::parse("[plan]", &nodes()).is_ok());
    assert_matches!(
        Scenario::parse("# cause: no fault is needed\n", &nodes()),
        Ok(ParsedScenario { warning: Some(_), .. })
    );
}

#[test]
fn a_long_file_is_read_in_parts_up_to_its_limits() {
    use super::file::{MAX_PART_BYTES, MAX_STEPS};
    let parse = |text: &str| Scenario::parse(text, &nodes()).map(|parsed| parsed.scenario);
    let step = "[[step]]\nat = '1s'\ndo = 'heal'\n";
    let padded = |bytes: usize| format!("[plan]\n{step}#{}\n{step}", "x".repeat(bytes - step.len() - 2));
    let plan = parse(&padded(MAX_PART_BYTES)).expect("each part fits");
    assert!(plan.plan().is_some() && plan.steps().iter().map(|step| step.line).eq([Some(4), Some(8)]));
    assert_eq!(parse(&padded(MAX_PART_BYTES + 1)), Err(ScenarioError::LongPart { line: 2, limit: MAX_PART_BYTES }));
    // The first part is refused for its length, unless the steps are counted first.
    let has_too_many = |header: &str, steps| {
        parse(&format!("{header}{}", "[[step]]".repeat(steps))) == Err(ScenarioError::TooManySteps(MAX_STEPS))
    };
    assert!(has_too_many("", MAX_STEPS + 1) && !has_too_many("", MAX_STEPS) && !has_too_many("[plan]", MAX_STEPS + 1));
}

#[test]
fn an_error_does_not_repeat_a_long_input() {
    let (word, lines) = ("x".repeat(20_000), "\\nx".repeat(10_000));
    let actions = [format!("kill {word}"), format!("send n0 {{{lines}")];
    let steps = actions.map(|action| format!("[[step]]\nat = '1s'\ndo = \"{action}\""));
    for text in [format!("{word} = 1"), format!("step = '{word}'"), "[".repeat(20_000)].iter().chain(&steps) {
        assert!(Scenario::parse(text, &nodes()).is_err_and(|error| error.to_string().len() < 1_000));
    }
}

#[test]
fn unknown_keys_are_ignored_with_a_warning() {
    let text = "title = \"\"\n[[step]]\nat = \"1s\"\ndo = \"heal\"\nby = 1\n[[stop]]\n";
    let ParsedScenario { scenario, warning: ignored } =
        Scenario::parse(text, &nodes()).expect("valid apart from the unknown keys");
    assert_eq!(scenario.steps().len(), 1);
    let ignored = ignored.expect("three keys are unknown");
    assert!(ignored.ends_with(": step.1.by, stop, title"), "{ignored}");
}

#[test]
fn a_duration_needs_a_unit() {
    for (text, ns) in [("1.62s", 1_620_000_000), ("100ms", 100_000_000), ("250us", 250_000)] {
        assert_eq!(parse_duration(text), Ok(Duration::from_nanos(ns)), "{text}");
    }
    assert_eq!(["1.5m", "2h"].map(parse_duration), [90, 7200].map(|seconds| Ok(Duration::from_secs(seconds))));
    assert!(["", "s", "3", "-1s", "1d", "inf", "NaN"].into_iter().all(|text| parse_duration(text).is_err()));
}

#[test]
fn a_duration_is_formatted_to_the_nanosecond_without_trailing_zeros() {
    for (ns, text) in [(0, "0s"), (1_582_196_000, "1.582196s"), (1, "0.000000001s"), (60_000_000_000, "60s")] {
        assert_eq!(format_duration(Duration::from_nanos(ns)), text);
        assert_eq!(parse_duration(text), Ok(Duration::from_nanos(ns)), "{text}");
    }
}

#[test]
fn every_action_of_a_nemesis_survives_a_file() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let comparable = |scenario: &Scenario, nodes: &[String]| {
        let ScenarioAction::Fault(action) = &scenario.steps()[0].action else { panic!("{scenario:?}") };
        let effect = if let FaultEffect::Partition(cut) = &action.effect {
            Err(isolated(cut, nodes))
        } else {
            Ok(action.effect.clone())
        };
        (action.transition, action.invocation_value.clone(), effect)
    };
    for (fault, count) in Fault::ALL.into_iter().flat_map(|fault| [1, 2, 5, 7].map(|count| (fault, count))) {
        let (mut nemesis, nodes) =
            (Nemesis::new(&[fault], 50_000), (0..count).map(|node| format!("n{node}")).collect::<Vec<_>>());
        for _ in 0..40 {
            let action = ScenarioAction::Fault(nemesis.next_action(
                0,
                Hosts { nodes: count, clients: 3, damaged_minority: Some(0) },
                &mut rng,
            ));
            let scenario = Scenario::of([ScenarioStep::of(Duration::ZERO, action, &nodes)]);
            let again = Scenario::parse(&scenario.to_toml(), &nodes).expect("the file can be read").scenario;
            assert_eq!(comparable(&again, &nodes), comparable(&scenario, &nodes));
        }
    }
}
