//! Tests that a pass has tested something: a challenge's requirements, its faults, and the loss of a minority.

use test_support::binary::can_trace_python;
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};

use super::SOURCES;
use super::regressions::run;

/// The arguments of a built-in node that meets challenge 3e, but not 3d.
const SLOW_GOSSIP: &str = "-- --max-staleness 1700ms";

pub(super) fn folder() -> Folder {
    Folder::new()
}

#[track_caller]
pub(super) fn assert_ends(folder: &Folder, line: &str, expected: i32, words: &str) -> String {
    let Outcome { status, text, .. } = run(folder.path(), &format!("gloomers {line}"));
    assert!(status == expected && mentions(&text, words), "status {status}: {text}");
    text
}

fn python(arguments: &str) -> String {
    format!("--bin \"$SOURCES/evidence.py\" -- {arguments}")
}

#[test]
fn a_missed_limit_fails_a_test_a_swarm_and_its_saved_test_but_only_under_the_challenges_own_load() {
    let (folder, test) = (folder(), "test --virtual-time --seed 1 --challenge 3d");
    assert_ends(&folder, &format!("{test} {SLOW_GOSSIP}"), 1, "valid under Maelstrom's rules");
    assert_ends(&folder, &format!("{test} --time-limit 1 {SLOW_GOSSIP}"), 0, "only under its own load");
    let swarm = "swarm --challenge 3d --rate 100 --time-limit 20 --jitter none --seeds 1 --corpus kept/";
    assert_ends(&folder, &format!("{swarm} {SLOW_GOSSIP}"), 1, "limits:median-latency");
    assert_ends(&folder, &format!("regress kept {SLOW_GOSSIP}"), 1, "challenge 3d requires");
    assert_ends(&folder, "regress kept", 0, "0 failed");
}

#[test]
fn nodes_that_replicate_nothing_fail_a_swarm_and_its_saved_test() {
    if can_trace_python("replication") {
        let (folder, bin) = (folder(), "--bin \"$SOURCES/../../examples/challenges/txn_local.py\"");
        let swarm = "swarm --challenge 6b --seeds 1 --rate 40 --time-limit 6 --corpus kept/";
        assert_ends(&folder, &format!("{swarm} {bin}"), 1, "replication:nothing-replicated");
        assert_ends(&folder, &format!("regress kept {bin}"), 1, "no value was replicated");
        let short = "test --challenge 6c --virtual-time --seed 1 --rate 20 --time-limit 2 --experiments 0";
        assert_ends(&folder, &format!("{short} {bin}"), 1, "no value was replicated");
    }
}

#[test]
fn a_swarm_whose_nodes_serve_only_after_its_faults_is_unknown() {
    if can_trace_python("faults of a swarm") {
        let swarm = "swarm -w lin-kv --node-count 1 --nemesis kill --time-limit 4 --seeds 2";
        assert_ends(&folder(), &format!("{swarm} {}", python("slow")), 2, "no operation succeeded in the main phase");
        let test = "test -w g-set --virtual-time --strict --excuse-faults --seed 1 --node-count 1 --time-limit 4";
        let test =
            format!("{test} --rate 20 --nemesis pause --nemesis-interval 0.2 --experiments 0 {}", python("slow"));
        assert_ends(&folder(), &test, 2, "no write succeeded in the main phase");
    }
}

#[test]
fn a_saved_partition_that_drops_nothing_is_a_note_unless_it_ends_before_the_nodes_serve() {
    for (second, status, words) in [(2, 0, "partition dropped no message"), (4, 2, "was over before")] {
        let mut steps = [(1, "cut n0 | n1"), (3, "heal"), (second, r#"invoke n0 {"type":"echo","echo":"a"}"#)];
        steps.sort_unstable();
        let step = |(at, action)| format!("[[step]]\nat = '{at}s'\ndo = '{action}'\noptional = true\n");
        let head = "version = 4\n[test]\n[options]\nworkload = 'echo'\nnode-count = 2\n[plan]\n".to_owned();
        let folder = folder();
        std::fs::write(folder.path().join("cut.toml"), head + &steps.map(step).concat()).expect("write the test");
        assert_ends(&folder, "regress cut.toml", status, words);
    }
}

#[test]
fn nodes_that_need_all_their_peers_get_a_note_or_fail_if_a_majority_must_serve() {
    let test = "test -w lin-kv --virtual-time --node-count 3 --concurrency 2n --rate 50 --time-limit 3";
    let folder = folder();
    for seed in [1, 2] {
        assert_ends(&folder, &format!("{test} --seed {seed} --availability majority"), 0, "valid");
    }
    if can_trace_python("a majority") {
        let (test, node) = (format!("{test} --experiments 0"), python("unanimous"));
        assert_ends(&folder, &format!("{test} --seed 1 --check-progress {node}"), 0, "majority requires it");
        for seed in [1, 2] {
            assert_ends(&folder, &format!("{test} --seed {seed} --availability majority {node}"), 1, "did not serve");
        }
        let test = format!("{test} --seed 1 --availability majority {}", python("read"));
        assert_ends(&folder, &test, 1, "did not serve reads");
    }
}

#[test]
fn only_random_latency_reorders_a_link_and_nothing_reorders_an_ordered_one() {
    if can_trace_python("ordered links") {
        let test = "test -w echo --virtual-time --seed 1 --node-count 2 --time-limit 1 --rate 200 --latency 20";
        let random = "--latency-dist exponential";
        for (options, status) in [
            ("--delivery free --jitter busy".to_owned(), 0),
            (format!("--delivery free {random}"), 1),
            (format!("--delivery ordered {random} --late 0.2 --nemesis lag,partition --nemesis-interval 0.2"), 0),
        ] {
            assert_ends(&folder(), &format!("{test} --experiments 0 {options} {}", python("numbers")), status, "");
        }
    }
}

#[test]
fn nodes_that_answer_each_others_replies_are_a_flood_with_or_without_ids() {
    if can_trace_python("replies to replies") {
        let test = "test -w echo --virtual-time --strict --seed 1 --node-count 2 --time-limit 1 --latency 100";
        for mode in ["argues", "thanks", "argues no-ids", "thanks no-ids"] {
            assert_ends(&folder(), &format!("{test} --experiments 0 {}", python(mode)), 1, "answered the reply");
        }
        assert_ends(&folder(), &format!("{test} --rate 200 {}", python("polite no-ids")), 0, "Everything looks good");
    }
}

#[test]
fn a_run_that_a_known_crash_has_ended_is_unknown() {
    if can_trace_python("a known crash") {
        let swarm = "swarm --challenge 1 --seeds 1 --known 'crashed:*' --bin \"$SOURCES/bug_and_fix.py\" -- crash";
        assert_ends(&folder(), swarm, 2, "kept the run from being checked");
    }
}

#[test]
fn a_low_sum_a_high_sum_and_a_stale_read_are_three_kinds_with_one_former_name() {
    if !can_trace_python("the kinds of a counter") {
        return;
    }
    let swarm = "swarm --challenge 4 --latency 10 --rate 50 --time-limit 2 --seeds 4 --no-shrink";
    for (program, kind) in [
        ("../../examples/challenges/counter_race.py", "workload:sum-too-low"),
        ("../../examples/challenges/counter_cas.py", "workload:stale-read"),
        ("own_messages.py --node-count 1 -- doubles", "workload:sum-too-high"),
    ] {
        assert_ends(
            &folder(),
            &format!("{swarm} --nemesis none --known workload:errors --bin \"$SOURCES\"/{program}"),
            0,
            kind,
        );
    }
}

#[test]
fn the_swarm_of_a_challenge_notes_the_warnings_of_its_tests() {
    if can_trace_python("the warnings of a swarm") {
        let swarm = "swarm --challenge 3a --seeds 1 --rate 100 --time-limit 2";
        let swarm = format!("{swarm} --bin \"$SOURCES/wrong_replies.py\" -- repeats");
        assert_ends(&folder(), &swarm, 0, "warned in 1 of the tests");
    }
}

#[test]
fn a_cluster_may_form_before_its_majority_must_serve() {
    let folder = folder();
    let scenario = "[[step]]\nat = '0s'\ndo = 'cut n0 | n1 | n2'";
    std::fs::write(folder.path().join("apart.toml"), scenario).expect("write the scenario");
    // An even seed heals the majority first if it can.
    let line = "test -w lin-kv --virtual-time --seed 2 --node-count 3 --concurrency 2n --time-limit 2 --latency 50 \
                --check-progress --experiments 0 --scenario apart.toml --availability majority";
    let text = run(folder.path(), &format!("gloomers {line}")).text;
    assert!(text.contains("verdict") && !mentions(&text, "majority check"), "{text}");
}

#[test]
fn a_pass_of_a_users_program_suggests_a_swarm_that_runs() {
    let advice = "One run can miss a bug. Try many: ";
    let test = "test --challenge 3a --virtual-time --time-limit 2";
    assert!(!assert_ends(&folder(), test, 0, "looks good").contains(advice), "the node is built in");
    if !can_trace_python("the suggested swarm") {
        return;
    }

    let folder = folder();
    let node = "--bin \"$SOURCES/wrong_replies.py\"";
    let report = assert_ends(&folder, &format!("{test} --test-count 2 {node} -- none"), 0, "looks good");
    let commands: Vec<_> = report.lines().filter_map(|line| line.strip_prefix(advice)).collect();
    let [command] = commands[..] else { panic!("{report}") };
    assert!(command.starts_with("gloomers swarm --challenge 3a --bin ") && command.ends_with(" -- none"), "{command}");
    assert_eq!(run(folder.path(), &command.replace("--seeds 30", "--seeds 1")).status, 0);

    let failed = assert_ends(&folder, &format!("{test} --experiments 0 {node} -- renames"), 1, "malformed");
    assert!(!failed.contains(advice), "{failed}");

    std::os::unix::fs::symlink(format!("{SOURCES}/wrong_replies.py"), folder.path().join("node.py")).expect("a link");
    std::fs::write(folder.path().join("list"), "3a = ./node.py none").expect("write the manifest");
    let table = assert_ends(&folder, "challenges --manifest list --only 3a,3b", 0, "1 of 2 met");
    assert_eq!(table.matches(&format!("{advice}gloomers swarm --challenge 3a --bin ")).count(), 1, "{table}");
    assert!(!assert_ends(&folder, "challenges --manifest list --only 3a --markdown", 0, "3a").contains(advice));
}
