//! Compares the judge with real Maelstrom, using histories and results that Jepsen recorded.

use std::sync::LazyLock;

use gossip_gloomers_checker::check::linearizable::{self, KeyOutcome};
use gossip_gloomers_checker::check::net::{Counts, Traffic};
use gossip_gloomers_checker::check::{Availability, CheckerOptions, SearchBudget, Verdict};
use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::history::{self, Format, History, Op, OpKind};
use gossip_gloomers_simulator::judge::testing::judge_history;
use gossip_gloomers_simulator::judge::{Note, Standard, StoredRules, judge_stored};
use gossip_gloomers_simulator::workload::{WorkloadKind, shape};
use test_support::recordings::{Run, runs};

fn options(run: &Run) -> CheckerOptions {
    let total = run.option("--availability") == Some("total");
    CheckerOptions {
        availability: total.then_some(Availability::Total),
        consistency_models: run.option("--consistency-models").map(str::to_owned).into_iter().collect(),
        ..CheckerOptions::default()
    }
}

fn kind(run: &Run) -> WorkloadKind {
    WorkloadKind::named(run.workload()).expect("a workload")
}

/// A run as Jepsen stored it.
struct Recorded {
    run: Run,
    history: History,
    results: Value,
}

/// All recorded runs. They are shared between tests because parsing them takes longer than judging them.
static RECORDED: LazyLock<Vec<Recorded>> = LazyLock::new(|| {
    let read = |run: Run| {
        let name = run.name();
        let history = run.file("history.edn").parse().unwrap_or_else(|error| panic!("{name}: {error}"));
        let results = edn::read(&run.file("results.edn")).unwrap_or_else(|error| panic!("{name}: {error}"));
        Recorded { run, history, results }
    };
    runs().into_iter().map(read).collect()
});

#[test]
fn every_workload_has_a_recorded_run_and_six_have_an_invalid_one() {
    let runs: Vec<_> = RECORDED.iter().map(|recorded| &recorded.run).collect();
    for workload in WorkloadKind::MAELSTROM.map(WorkloadKind::name) {
        assert!(runs.iter().any(|run| run.workload() == workload), "{workload}");
    }
    for workload in ["unique-ids", "broadcast", "g-counter", "kafka", "txn-list-append", "txn-rw-register"] {
        assert!(runs.iter().any(|run| run.workload() == workload && run.is_invalid()), "{workload}");
    }
}

#[test]
fn the_start_of_a_recorded_history_fails_only_if_the_whole_history_does() {
    let mut settled = 0;
    for Recorded { run, history, .. } in &*RECORDED {
        for is_strict in [false, true] {
            let verdict = |history: &History, is_partial| {
                let options = CheckerOptions { is_partial, ..options(run) };
                let rules = StoredRules { is_strict, ..StoredRules::default() };
                judge_stored(kind(run), history, &options, None, &rules).assessment.verdict
            };
            let (mut length, mut has_failed) = (1, false);
            while length < history.ops().len().min(2_000) {
                let early = verdict(&history.ops()[..length].iter().cloned().collect(), true);
                has_failed |= early == Verdict::False;
                assert_eq!(
                    early,
                    if has_failed { Verdict::False } else { Verdict::Unknown },
                    "{} {length}",
                    run.name()
                );
                length += 1 + length / 4;
            }
            assert!(!has_failed || verdict(history, false) == Verdict::False, "{}", run.name());
            settled += usize::from(has_failed);
        }
    }
    assert!(settled >= 6, "only {settled} verdicts were settled early");
}

/// No lin-kv recording is invalid, so this test derives invalid histories from those that Knossos accepted. Two
/// consecutive reads of a key must return the same value if no write can have taken effect between the start of the
/// first and the end of the second. Changing the second read to an older value makes that read the violation.
#[test]
fn a_recorded_register_history_with_one_outdated_read_is_rejected_at_that_read() {
    let mut tried = 0;
    for Recorded { run, history, .. } in RECORDED.iter().filter(|recorded| kind(&recorded.run) == WorkloadKind::LinKv) {
        for (position, outdated) in outdated_reads(history).into_iter().take(MAX_OUTDATED) {
            let mut ops = history.ops().to_vec();
            ops[position].value = outdated;
            let index = ops[position].index;
            let report = linearizable::check(&ops.into_iter().collect(), &Value::Nil, &SearchBudget::default());
            let violations = report.expect("well formed").keys.into_iter().filter_map(|key| {
                if let KeyOutcome::Violation(violation) = key.outcome { Some(violation.op.index) } else { None }
            });
            assert_eq!(violations.collect::<Vec<_>>(), [index], "{}", run.name());
            tried += 1;
        }
    }
    assert!(tried >= MAX_OUTDATED, "only {tried} reads could be changed");
}

/// The maximum number of reads to corrupt per recording.
const MAX_OUTDATED: usize = 10;

/// Finds the reads during which the register's value was certain. Returns the position of each read, with an older
/// value that differs from the value it returned.
fn outdated_reads(history: &History) -> Vec<(usize, Value)> {
    let ops = history.ops();
    let key = |op: &Op| op.value.items().and_then(|mut pair| pair.next()).map(std::borrow::Cow::into_owned);
    let reads: Vec<_> = history.client_ops().filter(|(_, op)| op.f == "read" && op.kind == OpKind::Ok).collect();
    let outdated = |&(end, read): &(usize, &Op)| {
        let begin = history.partner(end)?;
        let mut earlier = reads.iter().rev().filter(|(at, op)| *at < begin && key(op) == key(read));
        let (previous, _) = earlier.next().filter(|(_, op)| op.value == read.value)?;
        let since = u64::try_from(history.partner(*previous)?).ok()?;
        let may_change = |(write, done): (&Op, Option<&Op>)| {
            let is_over = done.is_some_and(|it| it.kind == OpKind::Fail || it.kind == OpKind::Ok && it.index < since);
            write.f != "read" && key(write) == key(read) && write.index < ops[end].index && !is_over
        };
        let has_value = |op: &Op| op.value.items().is_some_and(|mut pair| pair.all(|part| !part.is_nil()));
        let (_, old) = earlier.find(|(_, op)| op.value != read.value && has_value(op))?;
        (has_value(read) && !history.pairs().any(may_change)).then(|| (end, old.value.clone()))
    };
    reads.iter().filter_map(outdated).collect()
}

fn counts(results: &Value) -> Counts {
    let traffic = |group: &str| {
        let count = |key: &str| {
            let count = results.get("net").and_then(|net| net.get(group)?.get(key)?.as_int());
            usize::try_from(count.expect("recorded")).expect("a count")
        };
        Traffic { send: count("send-count"), recv: count("recv-count"), msg: count("msg-count") }
    };
    Counts { all: traffic("all"), clients: traffic("clients"), servers: traffic("servers") }
}

fn assert_same(ours: &Value, theirs: &Value, context: &str) {
    let ours = &without_ours(ours);
    if let (Some(our_entries), Some(their_entries)) = (ours.entries(), theirs.entries()) {
        let keys = |entries: &[(Value, Value)]| {
            let mut keys: Vec<_> = entries.iter().map(|(key, _)| key.to_string()).collect();
            keys.sort();
            keys
        };
        assert_eq!(keys(our_entries), keys(their_entries), "keys of {context}");
        for (key, value) in our_entries {
            assert_same(value, theirs.entry(key).expect("the keys are equal"), &format!("{context} {key}"));
        }
    } else {
        assert!(ours.same(theirs), "{context}:\n  ours {ours}\ntheirs {theirs}");
    }
}

#[test]
fn our_verdicts_and_statistics_equal_those_of_maelstrom() {
    for Recorded { run, history, results } in RECORDED.iter().filter(|it| !it.run.workload().starts_with("txn-")) {
        let context = run.name();
        let ours = judge_history(kind(run), history, &options(run), Some(&counts(results)), Standard::Maelstrom);
        assert_same(&ours.to_edn(), results, &context);
        let invalid = run.is_invalid();
        assert_eq!(ours.verdict, Verdict::from(!invalid), "{context}");
        assert!(invalid || ours.strict_findings.is_empty(), "{context}: {:?}", ours.strict_findings);
    }
}

#[test]
fn gloomers_check_agrees_with_maelstrom_and_recognizes_all_fields_of_every_recording() {
    for Recorded { run, history, .. } in RECORDED.iter() {
        let history = shape::prepared(kind(run), history.clone()).expect("a history of its workload");
        let judged = judge_stored(kind(run), &history, &options(run), None, &StoredRules::default());
        assert_eq!(judged.assessment.verdict, Verdict::from(!run.is_invalid()), "{}", run.name());
        assert!(!judged.notes.iter().any(|note| matches!(note, Note::UnusedFields(_))), "{:?}", judged.notes);
    }
}

/// Removes the `:gloomers` entry from a map.
fn without_ours(value: &Value) -> Value {
    let Some(entries) = value.entries() else { return value.clone() };
    let theirs = entries.iter().filter(|(key, _)| key.as_keyword() != Some("gloomers"));
    Value::Map(theirs.cloned().collect())
}

/// Returns the elements of a collection in a canonical order.
fn sorted(value: Option<&Value>) -> Vec<String> {
    let items = value.and_then(Value::items).into_iter().flatten();
    let mut items: Vec<_> = items.map(|item| item.identity().to_string()).collect();
    items.sort();
    items
}

#[test]
fn our_anomalies_equal_those_of_maelstrom() {
    for Recorded { run, history, results } in RECORDED.iter().filter(|it| it.run.workload().starts_with("txn-")) {
        let context = run.name();
        let theirs = results.get("workload").expect("recorded");
        let ours =
            judge_history(kind(run), history, &options(run), Some(&counts(results)), Standard::Maelstrom).results;
        assert_eq!(ours.verdict(), Verdict::from(!run.is_invalid()), "{context}");
        let ours = without_ours(&ours.workload.to_edn());
        let (Some(our_anomalies), Some(their_anomalies)) = (ours.get("anomalies"), theirs.get("anomalies")) else {
            assert_same(&ours, theirs, &context);
            continue;
        };
        if their_anomalies.is_nil() {
            assert_same(&ours, theirs, &context);
            continue;
        }
        for key in ["valid?", "not", "also-not"] {
            assert_same(
                ours.get(key).expect("present"),
                theirs.get(key).expect("recorded"),
                &format!("{context} {key}"),
            );
        }
        // Maelstrom stops searching a strongly connected component for a class of cycles after one second, or when the
        // first cycle it finds belongs to another class. It then reports milder classes for that component, but the
        // number of components with cycles is the same.
        let gave_up = their_anomalies.get("cycle-search-timeout").is_some();
        let is_cycle = |name: &str| name.starts_with("G0") || name.starts_with("G-") || name.starts_with("G2");
        let count = |anomalies: &Value| {
            let cycles = anomalies.entries().into_iter().flatten().filter(|(name, _)| is_cycle(&name.to_string()[1..]));
            cycles.map(|(_, cases)| cases.items().map_or(0, |cases| cases.len())).sum::<usize>()
        };
        assert_eq!(count(our_anomalies), count(their_anomalies), "{context}");
        let others = |anomalies: &Value| {
            let names = anomalies.entries().into_iter().flatten().map(|(name, _)| name.to_string());
            let mut names: Vec<_> =
                names.filter(|name| !is_cycle(&name[1..]) && name != ":cycle-search-timeout").collect();
            names.sort();
            names
        };
        assert_eq!(others(our_anomalies), others(their_anomalies), "{context}");
        for (name, _) in our_anomalies.entries().into_iter().flatten() {
            assert!(gave_up || their_anomalies.entry(name).is_some(), "{context}: {name}");
        }
        assert_eq!(
            sorted(our_anomalies.get("lost-update")),
            sorted(their_anomalies.get("lost-update")),
            "{context} lost-update"
        );
        let keys = |anomalies: &Value| {
            let orders = anomalies.get("incompatible-order").and_then(Value::items).into_iter().flatten();
            sorted(Some(&Value::List(orders.filter_map(|case| case.get("key").cloned()).collect())))
        };
        assert_eq!(keys(our_anomalies), keys(their_anomalies), "{context} incompatible-order");
    }
}

#[test]
fn histories_and_results_are_printed_as_jepsen_prints_them() {
    for Recorded { run, history, results } in RECORDED.iter() {
        let context = run.name();
        let mut printed = Vec::new();
        history::write(history, Format::Edn, &mut printed).expect("writing to a Vec cannot fail");
        assert!(printed == run.file("history.edn").into_bytes(), "{context}/history.edn");
        assert_eq!(edn::pretty(results) + "\n", run.file("results.edn"), "{context}/results.edn");
    }
}

#[test]
fn statistics_of_every_workload_equal_those_of_maelstrom() {
    for Recorded { run, history, results: theirs } in RECORDED.iter() {
        let ours =
            judge_history(kind(run), history, &options(run), Some(&counts(theirs)), Standard::Maelstrom).to_edn();
        for part in ["perf", "timeline", "exceptions", "stats", "availability", "net"] {
            let (ours, theirs) = (ours.get(part).expect("present"), theirs.get(part).expect("recorded"));
            assert_same(ours, theirs, &format!("{} {part}", run.name()));
        }
    }
}
