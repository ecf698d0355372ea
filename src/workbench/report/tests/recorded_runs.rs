//! Compares the judge with real Maelstrom, using histories and results that Jepsen recorded.

use std::borrow::Cow;
use std::sync::LazyLock;

use gossip_gloomers_checker::check::linearizable::{self, KeyOutcome};
use gossip_gloomers_checker::check::net::{Counts, Traffic};
use gossip_gloomers_checker::check::{Availability, CheckerOptions, SearchBudget, Verdict};
use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::history::{self, Format, History, Op, OpKind};
use gossip_gloomers_simulator::judge::testing::judge_history;
use gossip_gloomers_simulator::judge::{Assessment, Note, Standard, StoredRules, judge_stored};
use gossip_gloomers_simulator::workload::{WorkloadKind, shape};
use test_support::recordings::{Run, runs};

fn options(run: &Run) -> CheckerOptions {
    let is_total = run.option("--availability") == Some("total");
    CheckerOptions {
        availability: if is_total { Some(Availability::Total) } else { None },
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

impl Recorded {
    /// Judges the history by Maelstrom's standard, with the recorded options and message counts.
    fn judge(&self) -> Assessment {
        let Self { run, history, results } = self;
        judge_history(kind(run), history, &options(run), Some(&counts(results)), Standard::Plain)
    }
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
            let rules = StoredRules { is_strict, ..StoredRules::default() };
            let early_verdicts = verdicts_of_prefixes(run, history, &rules);
            // The verdict is unknown until a prefix fails. All longer prefixes then fail too.
            let Some(first_decided) = early_verdicts.iter().position(|it| *it != Verdict::Unknown) else { continue };
            let stays_failed = early_verdicts[first_decided..].iter().all(|it| *it == Verdict::False);
            assert!(stays_failed, "{}: {early_verdicts:?}", run.name());

            let whole = judge_stored(kind(run), history, &options(run), None, &rules);
            assert_eq!(whole.verdict, Verdict::False, "{}", run.name());
            settled += 1;
        }
    }
    // The loop asserts nothing about a history in which no prefix fails.
    assert!(settled >= 6, "only {settled} verdicts were settled early");
}

/// The bound on the number of entries in a prefix that is judged.
const MAX_PREFIX: usize = 2_000;

/// Judges prefixes of a history as partial histories. Each prefix is about a quarter longer than the previous one.
fn verdicts_of_prefixes(run: &Run, history: &History, rules: &StoredRules) -> Vec<Verdict> {
    let options = CheckerOptions { is_partial: true, ..options(run) };
    let mut verdicts = Vec::new();
    let mut length = 1;
    while length < history.ops().len().min(MAX_PREFIX) {
        let prefix: History = history.ops()[..length].iter().cloned().collect();
        verdicts.push(judge_stored(kind(run), &prefix, &options, None, rules).verdict);
        length += 1 + length / 4;
    }
    verdicts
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

            let altered: History = ops.into_iter().collect();
            assert_eq!(unlinearizable_ops(&altered), [index], "{}", run.name());
            tried += 1;
        }
    }
    assert!(tried >= MAX_OUTDATED, "only {tried} reads could be changed");
}

/// The maximum number of reads to corrupt per recording.
const MAX_OUTDATED: usize = 10;

/// Returns the index of the violating operation of each key that is not linearizable.
fn unlinearizable_ops(history: &History) -> Vec<u64> {
    let report = linearizable::check(history, &Value::Nil, &SearchBudget::default()).expect("well formed");
    let mut indices = Vec::new();
    for key in report.keys {
        if let KeyOutcome::Violation(violation) = key.outcome {
            indices.push(violation.op.index);
        }
    }
    indices
}

/// Finds the reads during which the register's value was certain. Returns the position of each read, with an older
/// value that differs from the value it returned.
fn outdated_reads(history: &History) -> Vec<(usize, Value)> {
    let reads: Vec<_> = history.client_ops().filter(|(_, op)| op.f == "read" && op.kind == OpKind::Ok).collect();
    let mut outdated = Vec::new();
    for &(position, _) in &reads {
        if let Some(value) = outdated_value(history, &reads, position) {
            outdated.push((position, value));
        }
    }
    outdated
}

/// Returns an older value that the read which completes at `position` cannot have returned. `reads` holds the
/// completions of all successful reads, with their positions.
fn outdated_value(history: &History, reads: &[(usize, &Op)], position: usize) -> Option<Value> {
    let read = &history.ops()[position];
    let invoked_at = history.partner(position)?;
    let earlier_reads =
        || reads.iter().filter(|(completed_at, op)| *completed_at < invoked_at && key_of(op) == key_of(read));

    // The value is certain if the previous read returned it too, and no write overlaps the two reads.
    let (previous_position, previous_read) = earlier_reads().next_back()?;
    let previous_invocation = &history.ops()[history.partner(*previous_position)?];
    let repeats_value = has_value(read) && previous_read.value == read.value;
    if !repeats_value || may_have_changed(history, previous_invocation.index, read) {
        return None;
    }

    let (_, older_read) = earlier_reads().rfind(|(_, op)| op.value != read.value && has_value(op))?;
    Some(older_read.value.clone())
}

/// Returns whether a write to the key of `read` may have taken effect between the index `since` and that read's end.
fn may_have_changed(history: &History, since: u64, read: &Op) -> bool {
    let mut writes = history.pairs().filter(|(op, _)| op.f != "read" && key_of(op) == key_of(read));
    writes.any(|(invocation, completion)| {
        let has_failed = completion.is_some_and(|it| it.kind == OpKind::Fail);
        let has_succeeded_before = completion.is_some_and(|it| it.kind == OpKind::Ok && it.index < since);
        invocation.index < read.index && !has_failed && !has_succeeded_before
    })
}

/// Returns the key of a lin-kv operation, whose value is a pair of a key and a value.
fn key_of(op: &Op) -> Option<Value> {
    op.value.items()?.next().map(Cow::into_owned)
}

fn has_value(read: &Op) -> bool {
    read.value.items().is_some_and(|mut pair| pair.all(|part| !part.is_nil()))
}

/// Reads the message counts from Maelstrom's results.
fn counts(results: &Value) -> Counts {
    let net = results.get("net").expect("recorded");
    let traffic_of = |group| traffic(net.get(group).expect("recorded"));
    Counts { all: traffic_of("all"), clients: traffic_of("clients"), servers: traffic_of("servers") }
}

/// Reads the message counts of one group, such as the clients.
fn traffic(group: &Value) -> Traffic {
    let count = |key| {
        let number = group.get(key).and_then(Value::as_int).expect("recorded");
        usize::try_from(number).expect("a count")
    };
    Traffic { send: count("send-count"), recv: count("recv-count"), msg: count("msg-count") }
}

/// Asserts that two results are equal, apart from our `:gloomers` entries. Maps are compared key by key, so that a
/// failure names the path to the difference.
fn assert_same(ours: &Value, theirs: &Value, context: &str) {
    let ours = &without_extension(ours);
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
    for recorded in RECORDED.iter().filter(|it| !it.run.workload().starts_with("txn-")) {
        let context = recorded.run.name();
        let ours = recorded.judge();
        assert_same(&ours.to_edn(), &recorded.results, &context);

        let is_valid = !recorded.run.is_invalid();
        assert_eq!(ours.verdict, Verdict::from(is_valid), "{context}");
        if is_valid {
            assert!(ours.strict_findings.is_empty(), "{context}: {:?}", ours.strict_findings);
        }
    }
}

#[test]
fn gloomers_check_agrees_with_maelstrom_and_recognizes_all_fields_of_every_recording() {
    for Recorded { run, history, .. } in RECORDED.iter() {
        let history = shape::prepared(kind(run), history.clone()).expect("a history of its workload");
        let judged = judge_stored(kind(run), &history, &options(run), None, &StoredRules::default());
        assert_eq!(judged.verdict, Verdict::from(!run.is_invalid()), "{}", run.name());
        assert!(!judged.notes.iter().any(|note| matches!(note, Note::UnusedFields(_))), "{:?}", judged.notes);
    }
}

/// Removes the `:gloomers` entry from a map.
fn without_extension(value: &Value) -> Value {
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
    for recorded in RECORDED.iter().filter(|it| it.run.workload().starts_with("txn-")) {
        let context = recorded.run.name();
        let results = recorded.judge().results;
        assert_eq!(results.verdict(), Verdict::from(!recorded.run.is_invalid()), "{context}");

        let ours = without_extension(&results.workload.to_edn());
        let theirs = recorded.results.get("workload").expect("recorded");
        assert_equivalent_txn_results(&ours, theirs, &context);
    }
}

/// Compares two results of a transactional workload. Results without anomalies must be equal.
fn assert_equivalent_txn_results(ours: &Value, theirs: &Value, context: &str) {
    match (ours.get("anomalies"), theirs.get("anomalies")) {
        (Some(our_anomalies), Some(their_anomalies)) if !their_anomalies.is_nil() => {
            assert_same_entries(ours, theirs, &["valid?", "not", "also-not"], context);
            assert_equivalent_anomalies(our_anomalies, their_anomalies, context);
        }
        _ => assert_same(ours, theirs, context),
    }
}

fn assert_same_entries(ours: &Value, theirs: &Value, keys: &[&str], context: &str) {
    for key in keys {
        let our_entry = ours.get(key).expect("present");
        let their_entry = theirs.get(key).expect("recorded");
        assert_same(our_entry, their_entry, &format!("{context} {key}"));
    }
}

/// Compares two maps from the names of anomalies to their cases.
///
/// Maelstrom stops searching a strongly connected component for a class of cycles after one second, or when the first
/// cycle it finds belongs to another class. It then reports milder classes for that component, but the number of
/// components with cycles is the same.
fn assert_equivalent_anomalies(ours: &Value, theirs: &Value, context: &str) {
    assert_eq!(cycle_count(ours), cycle_count(theirs), "{context}");
    assert_eq!(other_anomalies(ours), other_anomalies(theirs), "{context}");
    if theirs.get("cycle-search-timeout").is_none() {
        for (name, _) in ours.entries().unwrap_or_default() {
            assert!(theirs.entry(name).is_some(), "{context}: {name}");
        }
    }

    assert_eq!(sorted(ours.get("lost-update")), sorted(theirs.get("lost-update")), "{context} lost-update");
    assert_eq!(incompatible_keys(ours), incompatible_keys(theirs), "{context} incompatible-order");
}

fn is_cycle(keyword: &str) -> bool {
    [":G0", ":G-", ":G2"].iter().any(|prefix| keyword.starts_with(prefix))
}

fn cycle_count(anomalies: &Value) -> usize {
    let cycles = anomalies.entries().unwrap_or_default().iter().filter(|(name, _)| is_cycle(&name.to_string()));
    cycles.map(|(_, cases)| cases.items().map_or(0, |cases| cases.len())).sum()
}

/// Returns the sorted names of the anomalies that [`cycle_count`] does not cover.
fn other_anomalies(anomalies: &Value) -> Vec<String> {
    let mut names: Vec<_> = anomalies.entries().unwrap_or_default().iter().map(|(name, _)| name.to_string()).collect();
    names.retain(|name| !is_cycle(name) && name != ":cycle-search-timeout");
    names.sort();
    names
}

/// Returns the sorted keys of the `incompatible-order` anomalies.
fn incompatible_keys(anomalies: &Value) -> Vec<String> {
    let Some(cases) = anomalies.get("incompatible-order").and_then(Value::items) else { return Vec::new() };
    let keys = Value::List(cases.filter_map(|case| case.get("key").cloned()).collect());
    sorted(Some(&keys))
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
    let keys = ["perf", "timeline", "exceptions", "stats", "availability", "net"];
    for recorded in RECORDED.iter() {
        assert_same_entries(&recorded.judge().to_edn(), &recorded.results, &keys, &recorded.run.name());
    }
}
