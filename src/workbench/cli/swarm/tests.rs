//! Tests of the arguments of `gloomers swarm`.

use std::assert_matches;

use gossip_gloomers_simulator::nemesis::Fault;

use super::*;
use crate::cli::options::parse;

/// Wraps the swarm arguments so that they can be parsed as a standalone command.
#[derive(Debug, clap::Parser)]
struct CommandLine {
    #[command(flatten)]
    arguments: SwarmArguments,
}

pub(in crate::cli) fn swarm(line: &str) -> Result<Swarm, Rejection> {
    let (line, _): (CommandLine, _) = parse(line.split_whitespace().map(Into::into))?;
    read(&line.arguments).map(|plan| plan.swarm)
}

fn seeds(swarm: &Swarm) -> (u64, u64) {
    (swarm.seeds.first, swarm.seeds.count)
}

#[test]
fn a_time_budget_removes_the_default_seed_limit() {
    let plan = |line: &str| {
        let (line, _): (CommandLine, _) = parse(line.split_whitespace().map(Into::into)).expect("valid input");
        read(&line.arguments).expect("valid input")
    };
    for (text, seconds) in [("90s", 90), ("10m", 600), ("1.5h", 5400), ("2000ms", 2)] {
        let plan = plan(&format!("-w echo --time-budget {text}"));
        assert_eq!((plan.ends.budget, plan.swarm.seeds.count), (Some(Duration::from_secs(seconds)), u64::MAX));
    }
    let plan = plan("-w echo --time-budget 5s --seeds 7 --until-failure --shard 2/3");
    assert_eq!((plan.ends.at_failure, plan.swarm.seeds.count), (true, 7));
    assert_eq!(plan.swarm.seeds.shard, Shard { number: 2, total: 3 });
}

#[test]
fn the_default_is_a_thousand_seeds_from_1_on_all_cores() {
    let swarm = swarm("-w broadcast").expect("valid input");
    assert_eq!((swarm.workload, seeds(&swarm)), (WorkloadKind::Broadcast, (1, 1000)));
    assert!(swarm.jobs > 0 && !swarm.overrides.has("time-limit") && swarm.arguments.is_empty());
}

#[test]
fn numeric_options_and_node_arguments_are_applied() {
    let line = "-w g-set --seeds 5 --first-seed 70 --jobs 3 --time-limit 4 -- --max-staleness 1s";
    let swarm = swarm(line).expect("valid input");
    assert_eq!((seeds(&swarm), swarm.jobs), ((70, 5), 3));
    assert_eq!(swarm.config(70).arguments, ["--max-staleness", "1s"]);
    assert_eq!(swarm.config(71).time_limit, Duration::from_secs(4));
}

#[test]
fn a_challenge_gives_its_options_to_a_test_and_its_conditions_to_every_seed() {
    let test = |line: &str| {
        let words = std::iter::once("--virtual-time").chain(line.split_whitespace()).map(Into::into);
        crate::cli::options::TestOptions::parse(words).expect("valid input").config
    };
    assert_eq!(test("--challenge 4 --nodes a,b").nodes, ["a", "b"]);
    for challenge in &crate::report::challenges::ALL {
        let (line, own) = (format!("--challenge {}", challenge.id()), test(&challenge.command()));
        let with_rules = TestConfig { has_challenge_rules: true, ..own.clone() };
        assert_eq!(test(&line), TestConfig { limits: challenge.limits_for(&with_rules), ..with_rules });
        let swarm = swarm(&line).expect("valid input");
        for drawn in (0..30).map(|seed| swarm.config(seed)) {
            let TestConfig { seed, rate, time_limit, nemesis_interval, jitter, rules, .. } = drawn;
            assert!(rate <= own.rate && time_limit <= own.time_limit && !rules.is_strict, "{drawn:?}");
            let mut wanted = TestConfig { seed, rate, time_limit, nemesis_interval, jitter, rules, ..own.clone() };
            (wanted.has_challenge_rules, wanted.has_short_recovery, wanted.has_reliable_setup) = (true, true, true);
            assert_eq!(drawn, wanted);
        }
    }
}

#[test]
fn nodes_and_faults_can_be_limited() {
    let swarm = swarm("-w broadcast --node-count 3-5 --nemesis kill,skew").expect("valid input");
    let generated: Vec<_> = (0..200).map(|seed| swarm.config(seed)).collect();
    for nodes in 3..=5 {
        assert!(generated.iter().any(|config| config.nodes.len() == nodes));
    }
    let is_allowed = |fault: &Fault| matches!(fault, Fault::Kill | Fault::Skew);
    assert!(generated.iter().all(|config| (3..=5).contains(&config.nodes.len())));
    assert!(generated.iter().all(|config| config.nemesis.iter().all(is_allowed)));
    assert!(generated.iter().any(|config| config.nemesis.len() == 2));
    let swarm = super::tests::swarm("-w broadcast --node-count 1 --nemesis none").expect("valid input");
    assert_eq!((swarm.config(7).nodes.len(), &*swarm.config(7).nemesis), (1, &[][..]));
}

#[test]
fn disabling_loss_and_duplication_leaves_the_rest_of_a_test_unchanged() {
    let [all, without] =
        ["", "--loss 0 --duplication 0"].map(|line| swarm(&format!("-w g-set {line}")).expect("valid input"));
    assert!((0..20).any(|seed| all.config(seed) != without.config(seed)));
    for seed in 0..20 {
        let expected = TestConfig { loss: 0.0, duplication: 0.0, old_copies: 0.0, ..all.config(seed) };
        assert_eq!(without.config(seed), expected);
    }
}

#[test]
fn the_options_of_a_test_apply_to_every_seed_as_they_do_to_a_test() {
    if !crate::cli::tests::has_tracer() {
        return;
    }
    let line = "-w txn-list-append --concurrency 3n --rate 7 --init-timeout 30 --client-timeout 0.5 --latency 3 \
                --latency-dist uniform --delivery free --topology line --nemesis-interval 6 --warm-up 30.5 \
                --availability 0.5 --consistency-models serializable --key-count 2 --max-txn-length 3 \
                --max-writes-per-key 9 --strict --excuse-faults --check-progress --check-timeout 4 \
                --client c --client-arg a --checker k --assertions";
    let (swarm, plain) =
        (swarm(line).expect("valid input"), swarm("-w txn-list-append --client c").expect("valid input"));
    assert_eq!(swarm.check_timeout, Some(Duration::from_secs(4)));
    for seed in 0..20 {
        let (config, random) = (swarm.config(seed), plain.config(seed));
        let limit = random.time_limit.as_secs() + 31;
        let random = TestConfig { time_limit: Duration::from_secs(limit), ..random };
        let arguments = random.to_arguments(None).into_iter().chain(line.split_whitespace().map(str::to_owned));
        let test = crate::cli::options::TestOptions::parse(arguments.map(Into::into)).expect("valid input").config;
        let warm_up = if test.nemesis.is_empty() { Duration::ZERO } else { test.warm_up };
        assert_eq!(config, TestConfig { warm_up, ..test });
    }
}

#[test]
fn a_fixed_latency_or_distribution_never_conflicts_with_a_random_one() {
    for line in ["-w echo --latency 0", "-w echo --latency-dist exponential"] {
        let swarm = swarm(line).expect("valid input");
        assert!((0..50).all(|seed| swarm.config(seed).workload_problems().is_empty()), "{line}");
    }
}

#[test]
fn the_spellings_of_a_test_mean_the_same() {
    for (theirs, ours) in [
        ("--seed 3 --test-count 2", "--first-seed 3 --seeds 2"),
        ("--durable=false --virtual-time --strict --real=false", ""),
        ("--durable=true", "--durable"),
    ] {
        let [theirs, ours] = [theirs, ours].map(|line| swarm(&format!("-w g-set {line}")).expect("valid input"));
        assert_eq!((seeds(&theirs), theirs.config(1)), (seeds(&ours), ours.config(1)));
    }
}

#[test]
fn bad_arguments_are_rejected() {
    for line in [
        "",
        "-w ecko",
        "-w echo --seeds 0",
        "-w echo --jobs none",
        "-w echo --time-limit 0",
        "-w echo --test-count 0",
        "-w echo --real --nemesis skew",
        "-w echo --strict=false",
        "-w echo --processors 0",
        "-w g-set --nemesis disk-full --durable=false",
        "-w echo --rate -1",
        "-w echo --rate 1e9",
        "-w echo --client-timeout 0",
        "-w echo --latency 0 --latency-dist uniform",
        "-w echo --warm-up 5 --time-limit 5",
        "-w lin-kv --concurrency 6",
        "-w txn-list-append --consistency-models serialisable",
        "-w echo --node-count 0",
        "-w echo --node-count 5-3",
        "-w echo --nemesis kil",
        "-w echo --nemesis disk-full",
        "-w echo --loss 1.5",
        "-w echo --duplication often",
        "-w echo --jitter loud",
        "-w echo --time-budget 5",
        "-w echo --time-budget 0s",
        "-w echo --shard 4/3",
        "-w echo --shard auto/x",
        "-w echo --known *",
        "-w echo --known flood,",
        "merge",
        "-w echo -- --fast",
    ] {
        assert_matches!(swarm(line), Err(Rejection::Errors(errors)) if errors.len() == 1, "{line}");
    }
    assert_matches!(swarm("--help"), Err(Rejection::Help(text)) if text.to_string().contains("--first-seed"));
}

#[test]
fn an_option_of_aimed_faults_is_called_ineffective_only_if_no_test_uses_it() {
    for option in ["--kill-mid-write", "--chase-leaders"] {
        for (others, is_used) in [
            ("-w lin-kv", true),
            ("-w lin-kv --nemesis kill,partition", true),
            ("-w lin-kv --generator classic --aim-faults", true),
            ("-w lin-kv --generator classic", false),
            ("-w lin-kv --aim-faults=false", false),
            ("-w lin-kv --nemesis pause", false),
            ("--challenge 3c", false),
        ] {
            let notes = swarm(&format!("{others} --durable {option}")).expect("valid input").notes();
            assert_eq!(notes.is_empty(), is_used, "{others} {option}: {notes:?}");
        }
    }
}
