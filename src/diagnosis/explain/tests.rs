//! Tests explanations on small scripted runs in which every message, partition and operation has a fixed time.

use std::fmt::Write as _;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::History;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{Conditions, Delivery, Journal, Latency, Network, Shape, TruncationTimes};
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::{Value as Json, json};

use super::*;

const NODES: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];

/// A run with five nodes. Threads 0 to 4 are the clients c0 to c4, and talk to n0 to n4 respectively.
struct Run {
    network: Network,
    history: String,
    ops: usize,
    /// The time at which the journal claims to have been truncated.
    truncated_at: Option<Time>,
    settled_at_ns: Option<u64>,
}

impl Run {
    fn new(loss: f64) -> Self {
        let latency = Latency { shape: Shape::Constant, mean_ms: 10 };
        let conditions = Conditions { latency, delivery: Delivery::Free, loss, duplication: 0.0 };
        let mut network = Network::new(conditions, 1);
        for name in NODES {
            network.add_receiver(name);
        }
        for thread in 0..NODES.len() {
            let client = network.open_client();
            network.assign(client, thread);
        }
        Self { network, history: String::new(), ops: 0, truncated_at: None, settled_at_ns: None }
    }

    fn send(&mut self, src: &str, dest: &str, body: &str, ms: u64) {
        self.network.send(src, dest, body, Time::from_millis(ms)).expect("the sender and receiver exist");
    }

    /// Delivers all due messages to the nodes and clients.
    fn deliver(&mut self, ms: u64) {
        for place in 0..NODES.len() {
            while self.network.take(place, Time::from_millis(ms)).is_some() {}
            while self.network.take_mail(place, Time::from_millis(ms)).is_some() {}
        }
    }

    fn op(&mut self, ms: u64, kind: &str, process: &str, f: &str, value: &str) {
        let index = self.ops;
        self.ops += 1;
        writeln!(
            self.history,
            "{{:index {index}, :time {ms}000000, :type :{kind}, :process {process}, :f :{f}, :value {value}}}"
        )
        .expect("writing to a string cannot fail");
    }

    /// Broadcasts a value to the thread's node, which acknowledges it immediately.
    fn broadcast(&mut self, thread: usize, value: u32, ms: u64) {
        let (client, node) = (format!("c{thread}"), NODES[thread]);
        self.op(ms, "invoke", &thread.to_string(), "broadcast", &value.to_string());
        let number = self.ops;
        let body = format!("{{\"type\":\"broadcast\",\"message\":{value},\"msg_id\":{number}}}");
        self.send(&client, node, &body, ms);
        self.deliver(ms);
        self.send(node, &client, &format!("{{\"type\":\"broadcast_ok\",\"in_reply_to\":{number}}}"), ms);
        self.deliver(ms);
        self.op(ms, "ok", &thread.to_string(), "broadcast", &value.to_string());
    }

    /// Records a read on the thread's node.
    fn read(&mut self, thread: usize, values: &str, ms: u64) {
        self.op(ms, "invoke", &thread.to_string(), "read", "nil");
        self.op(ms, "ok", &thread.to_string(), "read", values);
    }

    fn explained(self, question: Option<&Question>) -> Vec<Explanation> {
        self.asked(question).expect("the question has an answer")
    }

    fn asked(self, question: Option<&Question>) -> Result<Vec<Explanation>, QuestionError> {
        self.with_evidence(|evidence| {
            if let Some(question) = question {
                return question.answer(evidence);
            }
            let report = gossip_gloomers_checker::check::set_full::check(evidence.history).expect("a report");
            Ok(ExplainedAnomalies::explain(evidence, Some(&report), AddedFindings::default()).explanations)
        })
    }

    /// Returns the sentences of the unusual events, with the messages ranked by their order.
    fn unusual_events(self) -> Vec<String> {
        self.with_evidence(|evidence| {
            let finding = Explanation::new(Topic::WrongSum, String::new(), Vec::new());
            let ranked: Vec<_> = evidence.journal.records().iter().collect();
            unusual::unusual_events(evidence, &finding, &ranked).into_iter().map(|event| event.sentence).collect()
        })
    }

    /// Lets n1 refuse a call from n0. The refusal arrives at 120 ms.
    fn refuse_call(&mut self) {
        self.send("n0", "n1", r#"{"type":"lock","msg_id":1}"#, 100);
        self.deliver(110);
        self.send("n1", "n0", r#"{"type":"error","code":11,"in_reply_to":1}"#, 110);
        self.deliver(120);
    }

    fn with_evidence<T>(mut self, read: impl FnOnce(&Evidence<'_>) -> T) -> T {
        let live = self.network.take_journal(Time::ZERO);
        let truncation = TruncationTimes { clients: self.truncated_at, servers: self.truncated_at };
        let journal = Journal::stored(
            Time::ZERO,
            live.records().to_vec(),
            live.ignored_messages().to_vec(),
            live.mutes().into(),
            live.threads().into(),
            truncation,
        );

        let history: History = self.history.parse().expect("a history");
        let nodes = NODES.map(str::to_owned).to_vec();
        let setting = RunInfo {
            is_flooded: false,
            has_slow_flood: false,
            endless_poll: None,
            malformed_reply: None,
            settled_at_ns: self.settled_at_ns,
            history_end_us: None,
            stalled_majority: None,
            stalled_period: None,
            has_power_loss: false,
            workload: WorkloadKind::Broadcast,
            nodes,
            concurrency: NODES.len(),
            models: Vec::new(),
            requires_current_reads: false,
            is_cut_short: false,
            interruption: None,
            spinning_host: None,
            excuses_kills: false,
            has_no_disks: false,
            is_total: false,
            tested: String::new(),
            client_programs: None,
            diverged_register: None,
            violations: Vec::new(),
            fact_violations: Vec::new(),
        };
        read(&Evidence::new(&setting, &history, &journal))
    }
}

/// Returns the steps as JSON, without their sentences.
fn claims(explanation: &Explanation) -> Vec<Json> {
    let claim = |step: &ExplanationStep| {
        let mut claim = json!(step);
        claim.as_object_mut().expect("an object").remove("sentence");
        claim
    };
    explanation.steps.iter().map(claim).collect()
}

fn had(node: &str, ms: i64, message: u64) -> Json {
    json!({"claim": "had", "node": node, "time_us": ms * 1_000, "messages": [message]})
}

/// Returns a claim about messages from n2 to n0.
fn sent(fate: &str, ms: i64, messages: &[u64]) -> Json {
    json!({"claim": "sent", "node": "n2", "to": "n0", "fate": fate, "time_us": ms * 1_000, "messages": messages})
}

const HALVES: &str = "[:isolated {\"n0\" #{\"n1\" \"n2\" \"n4\"}, \"n3\" #{\"n1\" \"n2\" \"n4\"}, \"n1\" #{\"n0\" \
    \"n3\"}, \"n2\" #{\"n0\" \"n3\"}, \"n4\" #{\"n0\" \"n3\"}}]";

#[test]
fn a_value_dropped_twice_is_explained_with_both_messages_and_the_heal() {
    let mut run = Run::new(0.0);
    run.network.cut(&[vec![1, 2, 4], vec![0, 3], vec![0, 3], vec![1, 2, 4], vec![0, 3]]);
    run.op(900, "info", ":nemesis", "start-partition", ":majority");
    run.op(900, "info", ":nemesis", "start-partition", HALVES);
    run.broadcast(2, 4, 1_310);
    for (dest, ms) in [("n0", 1_310), ("n1", 1_310), ("n0", 1_620)] {
        run.send("n2", dest, r#"{"type":"gossip","new":{"values":[4]}}"#, ms);
    }
    run.deliver(2_000);
    run.network.cut(&[]);
    run.op(8_200, "info", ":nemesis", "stop-partition", "nil");
    run.op(8_200, "info", ":nemesis", "stop-partition", ":network-healed");
    run.read(1, "[4]", 21_300);
    run.read(0, "[]", 21_400);
    let explanations = run.explained(None);
    assert_eq!(
        claims(&explanations[0]),
        [
            json!({"claim": "operation", "kind": "ok", "node": "n2", "time_us": 1_310_000, "op": 3}),
            sent("refused", 1_310, &[2, 4]),
            json!({"claim": "not-sent", "node": "n0", "time_us": 8_200_000}),
            json!({"claim": "lacks", "node": "n0", "time_us": 21_400_000, "op": 9}),
        ]
    );
    let gave_up = Hint::GaveUp { to: "n0".to_owned(), count: 2, last_us: 1_620_000, healed_us: Some(8_200_000) };
    assert_eq!(explanations[0].hints, [gave_up]);
}

#[test]
fn an_unforwarded_value_is_called_never_sent_unless_a_text_may_hide_it() {
    for (further_field, may_hide) in [(r#""seq":4"#, false), (r#""packed":"BA==""#, true)] {
        let mut run = Run::new(0.0);
        for (value, ms) in [(3, 1_000), (4, 1_005)] {
            run.broadcast(2, value, ms);
        }
        run.send("n2", "n1", r#"{"type":"gossip","values":[4]}"#, 1_100);
        run.send("n2", "n0", r#"{"type":"gossip","values":[3]}"#, 1_100);
        run.send("n0", "n1", &format!(r#"{{"type":"other",{further_field}}}"#), 1_100);
        run.send("n1", "n0", &format!(r#"{{"type":"other",{further_field}}}"#), 1_100);
        run.deliver(1_110);
        run.read(0, "[3]", 21_000);

        let explanations = run.explained(None);
        let four = explanations.iter().find(|it| it.value.as_deref() == Some("4")).expect("it is lost");
        assert_eq!(claims(four)[1], had("n1", 1_110, 4));
        let others = StepFact::OtherMessages { node: "n0".to_owned(), since_us: 1_005_000, is_visible: true };
        assert_eq!(four.steps[2].fact() == Some(&others), may_hide);
        assert_eq!(four.steps[2].claim == Claim::NotSent, !may_hide);
    }
}

#[test]
fn a_value_lost_in_a_kill_is_explained_with_the_kill() {
    let mut run = Run::new(0.0);
    run.broadcast(2, 4, 1_000);
    run.send("n2", "n0", r#"{"type":"gossip","values":[4]}"#, 1_100);
    run.deliver(1_110);
    run.op(2_000, "info", ":nemesis", "kill", ":one");
    run.op(2_000, "info", ":nemesis", "kill", "{\"n0\" :killed}");
    run.send("n2", "n0", r#"{"type":"gossip","values":[4]}"#, 2_500);
    run.network.restart(0, Time::from_millis(3_000));
    run.op(3_000, "info", ":nemesis", "start", "{\"n0\" :started}");
    run.read(0, "[]", 21_000);
    let explanations = run.explained(None);
    assert_eq!(
        claims(&explanations[0])[1..4],
        [
            had("n0", 1_110, 2),
            json!({"claim": "outage", "node": "n0", "time_us": 2_000_000}),
            json!({"claim": "not-sent", "node": "n0", "time_us": 3_000_000}),
        ]
    );
}

#[test]
fn the_kill_that_lost_a_value_lists_what_its_power_failure_undid_and_follows_the_disk_fault() {
    let mut run = Run::new(0.0);
    run.broadcast(0, 4, 1_000);
    run.op(1_500, "info", ":nemesis", "start-fsync-error", "{\"n0\" :failing, \"n1\" :failing}");
    let undone = "{\"n0\" [\"3 writes to wal/1.log\" \"the renaming of a to b\"]}";
    run.op(2_000, "info", ":nemesis", "kill", &format!("{{\"n0\" :killed}}, :undone {undone}"));
    run.network.restart(0, Time::from_millis(3_000));
    run.op(3_000, "info", ":nemesis", "start", "{\"n0\" :started}");
    run.read(0, "[]", 21_000);
    let explanations = run.explained(None);
    let sentences: Vec<_> = explanations[0].steps.iter().map(|step| &*step.sentence).collect();
    let expected = [
        "n0's disk failed syncs with EIO until 3.00 s.",
        "n0 was killed, then restarted at 3.00 s. The kill was a power failure, which undid 3 writes to wal/1.log and \
         the renaming of a to b.",
    ];
    assert!(sentences.windows(2).any(|pair| pair == expected), "{sentences:#?}");
}

#[test]
fn dropped_ignored_and_in_flight_messages_are_distinguished() {
    for (loss, is_muted, fate) in [(1.0, false, "lost"), (0.0, true, "ignored"), (0.0, false, "under-way")] {
        let mut run = Run::new(loss);
        run.broadcast(2, 4, 1_000);
        if is_muted {
            run.network.accept(2, b"debug", Time::from_millis(1_050)).expect_err("no message");
        }
        let line = br#"{"src":"n2","dest":"n0","body":{"type":"gossip","values":[4]}}"#;
        run.network.accept(2, line, Time::from_millis(1_100)).expect("an envelope");
        run.read(0, "[]", 21_000);
        let explanations = run.explained(None);
        let lost =
            explanations.iter().find(|explanation| explanation.topic == Topic::Anomaly("lost")).expect("it is lost");
        assert_eq!(claims(lost)[1], sent(fate, 1_100, &[2]));
    }
}

#[test]
fn untraceable_values_are_reported_as_untraceable() {
    let mut run = Run::new(0.0);
    run.broadcast(2, 4, 1_000);
    run.send("n2", "n0", r#"{"type":"gossip","state":"H4sIAAAA"}"#, 1_100);
    run.send("n2", "n0", r#"{"type":"gossip","state":"H4sIAAAB"}"#, 1_200);
    run.deliver(1_115);
    run.read(0, "[]", 21_000);
    let explanations = run.explained(None);
    let node = "n0".to_owned();
    let deliveries = StepFact::Deliveries {
        node,
        since_us: 1_000_000,
        count: 2,
        arrived: 1,
        refused: 0,
        lost: 0,
        resent: 0,
        failed: vec![3],
    };
    let facts: Vec<_> = explanations[0].steps.iter().filter_map(ExplanationStep::fact).collect();
    assert_eq!(facts, [&StepFact::LossNotTraceable, &deliveries]);
}

#[test]
fn a_dropped_message_is_not_cited_as_missing_if_its_content_arrived_later() {
    let mut run = Run::new(1.0);
    run.broadcast(2, 4, 1_000);
    let delta = |msg_id: u8, data: &str| format!(r#"{{"type":"delta","msg_id":{msg_id},"data":"{data}"}}"#);
    for body in [delta(1, "resent"), delta(2, "forgotten")] {
        let line = format!(r#"{{"src":"n2","dest":"n0","body":{body}}}"#);
        run.network.accept(2, line.as_bytes(), Time::from_millis(1_100)).expect("an envelope");
    }
    run.network.lose(0.0);
    run.send("n2", "n0", &delta(3, "resent"), 2_000);
    run.deliver(2_100);
    run.read(0, "[]", 21_000);

    let explanations = run.explained(None);
    let sentence =
        &explanations[0].steps.iter().find(|step| step.sentence.contains("was sent")).expect("a step").sentence;
    let ending = "The content of 1 undelivered message arrived in another one. Message 3 did not arrive.";
    assert!(sentence.ends_with(ending), "{sentence}");
}

#[test]
fn a_journey_lists_every_hop() {
    let mut run = Run::new(0.0);
    run.broadcast(2, 4, 1_000);
    run.send("n2", "n1", r#"{"type":"gossip","values":[4]}"#, 1_100);
    run.deliver(1_110);
    run.send("n1", "n0", r#"{"type":"gossip","values":[4]}"#, 1_420);
    run.deliver(1_430);
    run.read(0, "[]", 1_300);
    run.read(0, "[4]", 21_000);
    let question = Question::Value { key: None, value: Value::Int(4) };
    let explanations = run.explained(Some(&question));
    assert_eq!(
        claims(&explanations[0])[2..],
        [
            json!({"claim": "operation", "kind": "ok", "node": "n2", "time_us": 1_000_000, "op": 1}),
            had("n1", 1_110, 2),
            had("n0", 1_430, 3),
            json!({"claim": "lacks", "node": "n0", "time_us": 1_300_000, "op": 3}),
        ]
    );
}

#[test]
fn questions_about_unknown_values_operations_and_nodes_fail() {
    for (question, why) in [
        (Question::Value { key: None, value: Value::Int(7) }, QuestionError::UnknownValue("7".to_owned())),
        (Question::Operation(99), QuestionError::UnknownOperation(99)),
        (Question::Node("n9".to_owned()), QuestionError::UnknownNode("n9".to_owned())),
    ] {
        let mut run = Run::new(0.0);
        run.broadcast(2, 4, 1_000);
        assert_eq!(run.asked(Some(&question)), Err(why));
    }
}

#[test]
fn the_gave_up_hint_is_omitted_during_backoff_or_after_truncation() {
    for (ms, truncated_at, hints) in [(2_000, None, 1), (9_000, None, 0), (2_000, Some(Time::from_millis(3_000)), 0)] {
        let mut run = Run { truncated_at, ..Run::new(1.0) };
        run.broadcast(2, 4, 1_000);
        for ms in [1_000, ms] {
            run.send("n2", "n0", r#"{"type":"gossip","values":[4]}"#, ms);
        }
        run.read(0, "[]", 21_000);
        let lost = run.explained(None).remove(0);
        let is_incomplete = lost.steps[2].fact() == Some(&StepFact::JournalIncomplete);
        assert_eq!((lost.hints.len(), is_incomplete), (hints, truncated_at.is_some()), "{lost:?}");
    }
}

#[test]
fn after_an_early_end_a_dropped_value_is_not_said_to_be_never_resent() {
    for settled_at_ns in [None, Some(20_000_000_000)] {
        let mut run = Run { settled_at_ns, ..Run::new(1.0) };
        run.broadcast(0, 7, 1);
        run.send("n0", "n1", r#"{"type":"gossip","message":7}"#, 2);
        run.deliver(100);
        run.read(1, "[]", 20_000);
        let text = json!(run.explained(None)).to_string();
        assert_eq!(text.contains("never resent"), settled_at_ns.is_none(), "{text}");
    }
}

#[test]
fn many_frequent_errors_do_not_displace_the_operation_that_never_succeeded() {
    let mut run = Run::new(0.0);
    run.broadcast(0, 0, 1);
    // Each of these errors occurs twice, and so more often than that of the read.
    for value in 2..2 * (MAX_EXPLAINED + 2) {
        run.op(2, "invoke", "0", "broadcast", &value.to_string());
        run.op(2, "fail", "0", "broadcast", &format!("{value}, :error :busy-{}", value / 2));
    }
    run.op(3, "invoke", "0", "read", "nil");
    run.op(3, "fail", "0", "read", "nil, :error :not-supported");
    assert_eq!(
        run.explained(None)[0].symptom,
        ObservedSymptom::FailedOperation { f: "read".into(), error: "not-supported".into() }
    );
}

#[test]
fn only_the_highest_ranked_messages_are_searched_for_unusual_events() {
    for (routine, expected) in [(unusual::MAX_CANDIDATES - 2, 1), (unusual::MAX_CANDIDATES - 1, 0)] {
        let mut run = Run::new(0.0);
        for _ in 0..routine {
            run.send("n2", "n3", r#"{"type":"beat"}"#, 1);
        }
        run.refuse_call();
        assert_eq!(run.unusual_events().len(), expected);
    }
}

#[test]
fn a_refusal_names_the_callers_next_message_only_if_that_follows_soon() {
    let limit_ms = u64::try_from(unusual::MAX_REACTION.as_millis()).expect("a short time");
    for (delay_ms, is_named) in [(limit_ms, true), (limit_ms + 1, false)] {
        let mut run = Run::new(0.0);
        run.refuse_call();
        run.send("n0", "n1", r#"{"type":"unlock"}"#, 120 + delay_ms);
        assert_eq!(run.unusual_events()[0].contains("`unlock`"), is_named);
    }
}
