//! Tests traces of small scripted runs.

use std::fmt::Write as _;

use gossip_gloomers_checker::history::History;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{CrashRecord, Fate, Header, Journal, MessageRecord, MuteRecord, Stderr};
use serde_json::json;

use super::excerpt::{CitedData, MAX_BYTES};
use super::folding::MIN_REPEATS;
use super::short::{MAX_LINES, MAX_OPERATIONS};
use super::*;
use crate::explain::{Explanation, ReportLine, RunInfo, Topic};

const GOSSIP: &str = r#"{"type":"gossip","values":[]}"#;
const GOSSIP_OK: &str = r#"{"type":"gossip_ok"}"#;

/// A run of the nodes n0 to n2, whose clients are c0 to c2. Times are in milliseconds.
#[derive(Default)]
struct Run {
    messages: Vec<MessageRecord>,
    transfers: Vec<MessageRecord>,
    history: Vec<(u64, String)>,
    stderr: Stderr,
    mutes: Vec<MuteRecord>,
    crashes: Vec<CrashRecord>,
}

impl Run {
    fn send_with(&mut self, ms: u64, link: &str, body: &str, fates: &[(u64, Fate)]) {
        let (src, dest) = link.split_once(' ').expect("two names");
        self.messages.push(MessageRecord {
            id: self.messages.len() as u64,
            src: src.into(),
            dest: dest.into(),
            body: body.into(),
            header: Header::parse(body, None),
            array: None,
            sent: Time::from_millis(ms),
            fates: fates.iter().map(|(at, fate)| (Time::from_millis(*at), *fate)).collect(),
            is_duplicated: fates.len() > 1,
        });
    }

    fn send(&mut self, ms: u64, link: &str, body: &str) {
        self.send_with(ms, link, body, &[(ms, Fate::Delivered)]);
    }

    fn transfer(&mut self, ms: u64, link: &str) {
        self.send(ms, link, r#"{"type":"socket","port":80,"bytes":10}"#);
        let record = self.messages.pop().expect("the record was just added");
        self.transfers.push(MessageRecord { id: 1_000 + self.transfers.len() as u64, ..record });
    }

    fn entry(&mut self, ms: u64, fields: &str) {
        self.history.push((ms, fields.to_owned()));
    }

    /// Adds an operation that a node answers at once.
    fn operation(&mut self, ms: u64, node: usize, f: &str, reply: &str, extra: &str) {
        self.entry(ms, &format!(":type :invoke, :process {node}, :f :{f}, :value nil {extra}"));
        self.send(ms, &format!("c{node} n{node}"), &format!(r#"{{"type":"{f}","msg_id":{ms}}}"#));
        self.send(ms, &format!("n{node} c{node}"), &format!(r#"{{"type":"{f}_ok",{reply}"in_reply_to":{ms}}}"#));
        self.entry(ms, &format!(":type :ok, :process {node}, :f :{f}, :value nil {extra}"));
    }

    fn fault(&mut self, ms: u64, f: &str, outcome: &str) {
        for value in ["nil", outcome] {
            self.entry(ms, &format!(":type :info, :process :nemesis, :f :{f}, :value {value}"));
        }
    }

    /// Adds a line to the stderr of n0, as a release that did not record the order within an instant stored it.
    fn log(&mut self, ms: u64, line: &str) {
        writeln!(self.stderr.text, "{line}").expect("a string can be written");
        self.stderr.times.push(Time::from_millis(ms));
    }

    fn with_evidence<T>(&self, read: impl FnOnce(&Evidence<'_>) -> T) -> T {
        let setting = json!({"workload": "broadcast", "nodes": ["n0", "n1", "n2"], "concurrency": 3, "models": []});
        let setting: RunInfo = serde_json::from_value(setting).expect("valid settings");
        let mut history = String::new();
        for (index, (ms, fields)) in self.history.iter().enumerate() {
            writeln!(history, "{{:index {index}, :time {}, {fields}}}", ms * 1_000_000).expect("a string is written");
        }
        let history = if history.is_empty() { History::default() } else { history.parse().expect("a history") };
        let mut messages = self.messages.clone();
        messages.sort_by_key(|record| record.sent);
        let threads = vec![(0, 0), (1, 1), (2, 2)];
        let journal = Journal::stored(Time::ZERO, messages, Vec::new(), self.mutes.clone(), threads, [None; 2])
            .with_stored_transfers(self.transfers.clone())
            .with_crashes(self.crashes.clone())
            .with_stderr(vec![("n0".into(), self.stderr.clone())]);
        read(&Evidence::new(&setting, &history, &journal))
    }

    /// Returns the rows of the whole trace without their times.
    fn whole(&self) -> Vec<String> {
        let rows = self.with_evidence(|it| whole(it, &Locations::default(), &Filter::new(Vec::new(), None, None)));
        rows.iter().map(|row| row.split_once(" s  ").expect("a time").1.to_owned()).collect()
    }

    fn short(&self, topic: Topic) -> Vec<String> {
        let first = Explanation::new(topic, String::new(), Vec::new());
        let lines = self.with_evidence(|it| ShortTrace::of(it, Some(&first)).lines(it, &Locations::default()));
        assert!(lines.len() <= MAX_LINES, "{lines:#?}");
        ReportLine::texts(&lines).iter().map(|line| line.trim_start().to_owned()).collect()
    }
}

#[test]
fn a_quiet_run_is_shown_whole_without_its_setup_and_with_equal_final_reads_in_one_row() {
    let mut run = Run::default();
    run.send(0, "c9 n0", r#"{"type":"init"}"#);
    run.log(0, "started");
    run.send(0, "n0 c9", r#"{"type":"init_ok"}"#);
    run.send(0, "c9 n0", r#"{"type":"topology"}"#);
    run.operation(100, 0, "broadcast", "", "");
    run.log(100, "stored");
    for (node, values) in ["[5]", "[]", "[]"].into_iter().enumerate() {
        run.operation(9_000, node, "read", &format!(r#""messages":{values},"#), ":final? true");
    }
    let expected = [
        r#"0.1000 s  c0 -> n0 {"type":"broadcast","msg_id":100}"#,
        r#"0.1000 s  n0 -> c0 {"type":"broadcast_ok","in_reply_to":100}"#,
        "0.1000 s  n0 stderr: stored",
        r#"9.0000 s  c0 -> n0 {"type":"read","msg_id":9000}  (the same to n1 and n2)"#,
        r#"9.0000 s  n0 -> c0 {"type":"read_ok","messages":[5],"in_reply_to":9000}"#,
        r#"9.0000 s  n2 -> c2 {"type":"read_ok","messages":[],"in_reply_to":9000}  (the same from n1)"#,
    ];
    assert_eq!(run.short(Topic::Journey), expected);
}

#[test]
fn a_final_read_that_is_repeated_on_one_node_is_counted() {
    let mut run = Run::default();
    for at in [9_000, 9_500] {
        run.operation(at, 0, "read", r#""messages":[],"#, ":final? true");
    }
    let expected = [
        r#"9.0000 s  c0 -> n0 {"type":"read","msg_id":9000}  (1 more like it to n0)"#,
        r#"9.5000 s  n0 -> c0 {"type":"read_ok","messages":[],"in_reply_to":9500}  (1 more like it from n0)"#,
    ];
    assert_eq!(run.short(Topic::Journey), expected);
}

#[test]
fn a_message_that_reaches_a_node_right_after_a_request_is_not_folded() {
    let mut run = Run::default();
    for ms in (0..10_000).step_by(200) {
        run.send_with(ms, "n0 n1", GOSSIP, &[(ms + 20, Fate::Delivered)]);
        run.send_with(ms + 20, "n1 n0", GOSSIP_OK, &[(ms + 40, Fate::Delivered)]);
    }
    run.operation(1_630, 0, "broadcast", "", "");
    let rows = run.short(Topic::Journey);
    assert_eq!(
        rows[1],
        format!("0.0200 s  n1 -> n0 {GOSSIP_OK}  (arrives at 0.0400 s; 48 more like it until 9.8200 s)")
    );
    assert_eq!(rows[2], format!("1.6200 s  n1 -> n0 {GOSSIP_OK}  (arrives at 1.6400 s)"));
    assert_eq!(rows[5], format!("1.8000 s  n0 -> n1 {GOSSIP}  (arrives at 1.8200 s)"));
}

#[test]
fn only_frequent_messages_are_folded_and_never_with_those_of_another_fate() {
    let mut run = Run::default();
    (0..MAX_LINES as u64).for_each(|ms| run.send(ms, "n0 n1", GOSSIP));
    (1..MIN_REPEATS as u64).for_each(|ms| run.send_with(100 + ms, "n0 n1", GOSSIP, &[(100 + ms, Fate::Lost)]));
    assert_eq!(run.short(Topic::Journey).len(), MIN_REPEATS);
    run.send_with(200, "n0 n1", GOSSIP, &[(200, Fate::Lost)]);
    assert_eq!(run.short(Topic::Journey).len(), 2);
}

#[test]
fn a_flood_is_shown_from_its_start() {
    let mut run = Run::default();
    (0..1_000)
        .for_each(|ms| run.send(ms, ["n0 n1", "n1 n2", "n2 n0"][usize::try_from(ms % 3).expect("small")], GOSSIP));
    let rows = run.short(Topic::Flood);
    assert!(
        rows[..6].iter().all(|row| row.ends_with(GOSSIP)) && rows[3].starts_with("0.0030 s  n0 -> n1"),
        "{rows:#?}"
    );
}

#[test]
fn requests_and_faults_outlast_other_rows_and_the_rest_is_counted() {
    let mut run = Run::default();
    (0..100).for_each(|ms| run.send(ms, "n1 n2", &format!(r#"{{"term":{ms}}}"#)));
    run.operation(5_000, 0, "read", "", "");
    run.fault(6_000, "kill", r#"{"n1" :killed}"#);
    let rows = run.short(Topic::Journey);
    assert!(rows[MAX_LINES - 4].contains("c0 -> n0") && rows[MAX_LINES - 2].ends_with("n1 is killed"), "{rows:#?}");
    assert_eq!(rows[MAX_LINES - 1], format!("Not shown: {} messages between servers.", 100 - (MAX_LINES - 4)));
}

#[test]
fn a_run_with_many_operations_has_no_short_trace() {
    let mut run = Run::default();
    (0..MAX_OPERATIONS as u64).for_each(|ms| run.operation(ms, 0, "read", "", ""));
    assert_eq!(run.short(Topic::Journey).len(), MAX_LINES);
    run.operation(100, 0, "read", "", "");
    assert_eq!(run.short(Topic::Journey), [""; 0]);
}

#[test]
fn drops_duplicates_timeouts_faults_mutes_and_crashes_are_named() {
    let mut run = Run::default();
    run.fault(1, "start-partition", r#"[:isolated {"n0" #{"n1"}, "n1" #{"n0"}}]"#);
    run.send_with(1, "n0 n1", "{}", &[(1, Fate::Partitioned)]);
    run.fault(2, "stop-partition", ":network-healed");
    run.fault(2, "stop-partition", ":network-healed");
    run.send_with(3, "n0 n1", "{}", &[(3, Fate::Delivered), (9, Fate::Delivered)]);
    run.fault(4, "pause", r#"{"n2" :paused}"#);
    run.entry(4, ":type :invoke, :process 2, :f :read, :value nil");
    run.send_with(4, "c2 n2", r#"{"type":"read"}"#, &[]);
    run.entry(5, ":type :fail, :process 2, :f :read, :value nil, :error :net-timeout");
    run.fault(5, "resume", r#"{"n1" :resumed, "n2" :resumed}"#);
    let (line, reason) = ("\x1b[1m".into(), "no JSON".into());
    run.mutes.push(MuteRecord { at: Time::from_millis(6), node: "n1".into(), line, reason, unknown: None });
    let (at, status) = (Time::from_millis(7), "exit status: 1".into());
    run.crashes.push(CrashRecord { at, node: "n0".into(), status, stderr_excerpt: Vec::new() });
    run.log(7, "bye");
    let expected = [
        "fault: the partition [n0 | n1] starts",
        "n0 -> n1 {}  (DROPPED by the partition)",
        "fault: the partition heals",
        "n0 -> n1 {}  (DUPLICATED: arrives at 0.0030 s, and arrives at 0.0090 s)",
        "fault: n2 is paused",
        r#"c2 -> n2 {"type":"read"}  (not delivered by the end)"#,
        "c2 times out: no reply to its `read` from n2",
        "fault: n2 is resumed",
        r"n1 is muted for an invalid line (no JSON): \u{1b}[1m",
        "n0 stderr: bye",
        "n0 crashes (exit status: 1)",
    ];
    assert_eq!(run.whole(), expected);
}

#[test]
fn a_fault_follows_the_operations_that_precede_it_in_the_same_instant() {
    let mut run = Run::default();
    run.operation(1, 0, "read", "", "");
    run.fault(1, "kill", r#"{"n0" :killed}"#);
    run.operation(1, 1, "read", "", "");
    assert_eq!(run.whole()[2], "fault: n0 is killed");
}

#[test]
fn a_short_delay_is_shown_only_if_the_receiver_acts_in_the_meantime() {
    let mut run = Run::default();
    run.send_with(0, "n0 n1", "{}", &[(2, Fate::Delivered)]);
    run.send_with(0, "n0 n2", "{}", &[(2, Fate::Delivered)]);
    run.send(1, "n2 n1", "{}");
    run.send_with(5, "n0 n1", "{}", &[(7, Fate::Delivered)]);
    let has_arrival: Vec<_> = run.whole().iter().map(|row| row.contains("arrives at")).collect();
    assert_eq!(has_arrival, [true, true, false, false]);
}

#[test]
fn socket_transfers_are_folded_and_precede_the_reply_of_their_instant() {
    let mut run = Run::default();
    run.operation(1, 0, "read", "", "");
    for link in ["n0 n1", "n1 n0", "n0 n1"] {
        run.transfer(1, link);
    }
    run.transfer(2, "n0 n1");
    let rows = run.whole();
    assert_eq!(rows[1], "n0 -> n1 socket data on port 80, 10 B  (1 more with 10 B until 0.0010 s)");
    assert!(rows.len() == 5 && rows[3].starts_with("n0 -> c0"), "{rows:#?}");
}

#[test]
fn a_log_line_is_left_out_only_if_it_says_nothing_but_a_message() {
    let body = r#"{"type":"read_ok","messages":[4,7],"msg_id":3}"#;
    let debug_body = "Body { id: Some(3), in_reply_to: None, payload: ReadOk { messages: [4, 7] } }";
    for (line, is_shown) in [
        (format!("2023/11/14 22:13:20 Received {{n1 n0 {body}}}"), false),
        (format!(r#"[2023-11-14T22:13:20Z INFO my_lib::io] <- {{"src":"n1","dest":"n0","body":{body}}}"#), false),
        ("got {'src': 'n1', 'body': {'messages': [4, 7], 'type': 'read_ok', 'msg_id': 3}}".to_owned(), false),
        (format!("Message {{ src: \"n1\", body: {debug_body} }}"), false),
        (format!("dropping {body}"), true),
        (format!("Received {body}: unknown type"), true),
        (format!("Received {}", body.replace('7', "8")), true),
    ] {
        let mut run = Run::default();
        run.send(0, "c9 n0", r#"{"type":"init"}"#);
        run.log(0, r#"[2023-11-14T22:13:19Z INFO my_lib::io] <- {"type":"init"}"#);
        run.send(1, "n1 n0", body);
        run.log(1, &line);
        assert_eq!(run.whole().len(), 1 + usize::from(is_shown), "{line}");
    }
}

#[test]
fn a_long_body_keeps_its_type_and_the_key_and_value_of_the_finding() {
    let log = |from: usize| (from..from + 60).map(|value| format!("[9,{value}]")).collect::<Vec<_>>().join(",");
    let body = format!(
        r#"{{"msg_id":130,"msgs":{{"é":[{}],"9":[{}]}},"type":"poll_ok","z":[{}]}}"#,
        log(100),
        log(100),
        log(0)
    );
    let finding = Explanation::new(Topic::Journey, String::new(), Vec::new());
    let focus = CitedData::of(&Explanation { key: Some("\"9\"".into()), value: Some("130".into()), ..finding });
    let excerpt = focus.excerpt(&body);
    let (_, after_key) = excerpt.split_once(r#""9":["#).expect("the key is kept");
    assert!(after_key.contains("[9,130]") && after_key.contains(r#""type":"poll_ok""#), "{excerpt}");
    assert!(excerpt.replace('…', "").len() <= MAX_BYTES && excerpt.split('…').all(|part| body.contains(part)));
    for letter in ["x", "é"] {
        let longest = letter.repeat(MAX_BYTES / letter.len());
        assert_eq!(focus.excerpt(&longest), longest);
        assert!(focus.excerpt(&(longest + letter)).contains('…'));
    }
}
