//! Tests that a report neither passes a wrong program nor says something false about a program.

use test_support::binary::can_trace_python;
use test_support::executables;
use test_support::prose::mentions;

use super::evidence::{assert_ends, folder};
use super::regressions::run;

/// Returns the end of a command that tests `false_verdicts.py` in the given mode.
fn node(mode: &str) -> String {
    format!("--virtual-time --seed 1 --bin \"$SOURCES/false_verdicts.py\" -- {mode}")
}

#[test]
fn a_certain_strict_finding_misses_a_challenge_and_fails_a_plain_test() {
    if !can_trace_python("strict findings") {
        return;
    }
    for (challenge, workload, mode, finding) in [
        ("5a", "kafka", "forgets", "forgotten-commit"),
        ("6a", "txn-rw-register --consistency-models read-uncommitted", "buffers", "internal"),
    ] {
        let test = "test --node-count 1 --rate 100 --time-limit 4 --experiments 0";
        assert_ends(&folder(), &format!("{test} --challenge {challenge} {}", node(mode)), 1, finding);
        assert_ends(&folder(), &format!("{test} --challenge {challenge} {}", node("correct")), 0, "looks good");
        assert_ends(&folder(), &format!("{test} -w {workload} {}", node(mode)), 1, finding);
    }
}

#[test]
fn below_read_atomic_only_a_concurrent_or_replicated_write_may_hide_a_transactions_own() {
    let op = |process, kind, steps| format!("{{:process {process} :type :{kind} :f :txn :value [{steps}]}}\n");
    let other = [op(1, "invoke", "[:w 1 2]"), op(1, "ok", "[:w 1 2]")];
    let own = [op(0, "invoke", "[:w 1 1] [:r 1 nil]"), op(0, "ok", "[:w 1 1] [:r 1 2]")];
    let reader = op(2, "invoke", "[:r 1 nil]") + &op(2, "ok", "[:r 1 2]");
    let earlier = [&*other[0], &other[1], &own[0], &own[1]];
    let concurrent = [&*other[0], &own[0], &other[1], &own[1]];
    let later = [&*own[0], &own[1], &other[0], &other[1]];
    for (order, status) in [(earlier, 0), (concurrent, 0), (later, 1)] {
        let folder = folder();
        let history = order.concat() + &reader;
        std::fs::write(folder.path().join("h.edn"), history).expect("write the history");
        let check = "check -w txn-rw-register --strict --consistency-models read-uncommitted h.edn";
        assert_ends(&folder, check, status, if status == 1 { "internal" } else { "valid" });
    }
}

#[test]
fn a_pass_in_which_most_requests_timed_out_has_a_warning() {
    if can_trace_python("timeouts") {
        let options = format!("-w echo --node-count 2 --time-limit 200 --loss 0.5 {}", node("waits"));
        let text = assert_ends(&folder(), &format!("test {options}"), 0, "requests got no reply in time");
        assert!(mentions(&text, "was dropped (message"), "{text}");
        let swarm = format!("swarm --seeds 1 --nemesis none --latency 0 {options}");
        assert_ends(&folder(), &swarm, 0, "The timeouts check warned in 1 of the tests");
    }
}

#[test]
fn a_second_init_ok_is_named_whether_or_not_it_mutes_the_node() {
    if can_trace_python("a second init_ok") {
        for options in ["-w echo --jitter none", "-w echo --jitter busy", "-w kafka --concurrency 1"] {
            let line =
                format!("gloomers test {options} --node-count 3 --time-limit 1 --experiments 0 {}", node("twice"));
            let text = run(folder().path(), &line).text;
            assert!(mentions(&text, "answered init twice") && !mentions(&text, "client's timeout"), "{text}");
        }
    }
}

#[test]
fn a_reliable_setup_spares_a_restarted_node_from_random_loss() {
    if can_trace_python("restarts under loss") {
        let test = "test -w echo --node-count 1 --time-limit 30 --nemesis kill --nemesis-interval 2 --loss 1";
        assert_ends(&folder(), &format!("{test} --reliable-setup {}", node("calls")), 0, "faults kill");
    }
}

#[test]
fn a_node_that_starts_only_with_two_cpus_is_told_so() {
    if can_trace_python("a second CPU") {
        let options = format!("-w echo --node-count 1 --time-limit 1 {}", node("two-cpus"));
        let text = assert_ends(&folder(), &format!("test {options}"), 255, "use --processors 2");
        assert!(!mentions(&text, "flush"), "{text}");
        assert_ends(&folder(), &format!("swarm --seeds 1 --processors 1 {options}"), 1, "use --processors 2");
        assert_ends(&folder(), &format!("test --processors 2 {options}"), 0, "looks good");
    }
}

#[test]
fn an_answer_without_in_reply_to_is_not_denied() {
    if can_trace_python("an answer without in_reply_to") {
        let line = format!("test -w echo --node-count 2 --time-limit 1 --experiments 0 {}", node("no-reply-id"));
        let text = assert_ends(&folder(), &line, 1, "No message with its ID in `in_reply_to` arrived");
        assert!(!mentions(&text, "No reply arrived"), "{text}");
    }
}

#[test]
fn a_merge_accepts_neither_another_build_nor_the_old_report_of_a_shard_that_could_not_start() {
    if !can_trace_python("stale reports") {
        return;
    }
    let folder = folder();
    let source = include_str!("../../programs/false_verdicts.py");
    for build in ["old", "new"] {
        std::fs::create_dir(folder.path().join(build)).expect("create a folder");
        executables::write(&folder.path().join(build).join("node"), format!("{source}# the {build} build\n"));
    }
    let shard = |number: u32, build: &str, report: &str| {
        let swarm = "swarm --challenge 1 --time-limit 1 --seeds 2";
        format!("{swarm} --shard {number}/2 --json-file {report} --bin {build}/node -- correct")
    };
    let merge = "swarm merge 1.json 2.json";
    assert_ends(&folder, &shard(1, "old", "1.json"), 0, "failures 0");
    assert_ends(&folder, &shard(2, "new", "2.json"), 0, "failures 0");
    assert_ends(&folder, merge, 254, "2.json cannot be merged: it reports on another build of the program than 1.json");
    assert_ends(&folder, &shard(2, "old", "2.json"), 0, "failures 0");
    assert_ends(&folder, merge, 0, "2 of 2 shards");
    assert_ends(&folder, &shard(2, "missing", "2.json"), 255, "missing");
    assert_ends(&folder, merge, 2, "incomplete");
    let text = assert_ends(&folder, &shard(1, "old", "missing/1.json"), 255, "Cannot write");
    assert!(!text.contains("failures"), "{text}");
}

#[test]
fn check_describes_a_lost_value_and_notes_partitions_that_cut_nothing() {
    for (unheard, has_note) in [("", true), ("\"n1\"", false)] {
        let folder = folder();
        let history = format!(
            "{{:process :nemesis :type :info :f :start-partition :value [:isolated {{\"n0\" #{{{unheard}}}}}]}}\n\
             {{:process 0 :type :invoke :f :broadcast :value 1}}\n{{:process 0 :type :ok :f :broadcast :value 1}}\n\
             {{:process 1 :type :invoke :f :read :value nil}}\n{{:process 1 :type :ok :f :read :value []}}\n"
        );
        std::fs::write(folder.path().join("h.edn"), history).expect("write the history");
        let loss = "process 0 at index 2, but is missing from the last read, by process 1 at index 4";
        let text = assert_ends(&folder, "check -w broadcast h.edn", 1, loss);
        assert_eq!(mentions(&text, "partitions cut no link"), has_note, "{text}");
    }
}
