//! Tests the mix of generated operations, and the requests that the clients send for them.

use std::assert_matches;

use gossip_gloomers_checker::edn;
use gossip_gloomers_checker::history::Process;
use rand::SeedableRng as _;

use super::*;
use crate::runner::TestConfig;

fn value(text: &str) -> Value {
    edn::read(text).expect("valid EDN")
}

fn reply(name: &str, json: &str) -> Vec<(Box<str>, Value)> {
    vec![(name.into(), gossip_gloomers_checker::json::value(json).expect("JSON"))]
}

fn asked(act: ClientAction) -> String {
    let ClientAction::Send(request) = act else { panic!("{act:?} sends no request") };
    request.body
}

fn done(act: ClientAction) -> String {
    let ClientAction::Complete(value) = act else { panic!("{act:?} does not complete the operation") };
    value.to_string()
}

fn op(f: &'static str, text: &str) -> Op {
    let (kind, process) = (OpKind::Ok, Process::Client(0));
    Op { index: 0, time: 0, kind, process, f: f.into(), value: value(text), error: None, extra: Vec::new() }
}

/// Generates operations one millisecond apart for four threads, and calls `learn` after each.
fn generated(count: u64, mut learn: impl FnMut(&mut LogOperations, &Invocation)) -> Vec<Invocation> {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut kafka = LogOperations::new(&TestConfig::default().workload_options());
    let threads = Threads::new(4);
    let mut invocations = Vec::new();
    for ms in 0..count {
        let (_, invocation) = kafka.next(&threads, Time::from_millis(ms), &mut rng).expect("all threads are free");
        learn(&mut kafka, &invocation);
        invocations.push(invocation);
    }
    invocations
}

fn count(ops: &[Invocation], f: &str) -> usize {
    ops.iter().filter(|invocation| invocation.f == f).count()
}

#[test]
fn nearly_half_of_the_operations_send_one_in_64_assigns_and_each_client_crashes_every_30_s() {
    let ops = generated(600_000, |_, _| {});
    assert!(count(&ops[..3], "crash") > 0, "the first one is due immediately");
    // Four clients that each crash about every 30 s crash about 80 times in 600 s.
    assert!((60..100).contains(&count(&ops, "crash")), "{}", count(&ops, "crash"));
    assert!((9_000..9_750).contains(&count(&ops, "assign")), "{}", count(&ops, "assign"));
    let (sends, polls) = (count(&ops, "send"), count(&ops, "poll"));
    // A key averages 17 reads and 17 attempted writes. The last write is discarded because it exceeds the limit of 16
    // per key, so 16 of every 33 operations are sends.
    assert!((484..486).contains(&(1_000 * sends / (sends + polls))), "{sends} {polls}");
}

#[test]
fn a_third_of_assignments_include_the_keys_with_unpolled_messages() {
    let learn = |kafka: &mut LogOperations, _: &Invocation| {
        kafka.on_completion(0, &op("send", "[[:send \"77\" [4 1]]]"));
    };
    let ops = generated(200_000, learn);
    let assigned: Vec<_> = ops.iter().filter(|invocation| invocation.f == "assign").collect();
    let wide: Vec<_> = assigned.iter().filter(|invocation| !invocation.marks.is_empty()).collect();
    let share = 1_000 * wide.len() / assigned.len();
    assert!((300..367).contains(&share), "{share} of 1000");
    assert!(wide.iter().all(|wide| texts(&wide.value).next() == Some("77")));
    assert_eq!(wide[0].marks[0].1.to_string(), "{77 {:polled -1, :sent 4}}");
    let learn = |kafka: &mut LogOperations, _: &Invocation| {
        kafka.on_completion(0, &op("send", "[[:send \"77\" [4 1]]]"));
        kafka.on_completion(0, &op("poll", "[[:poll {\"77\" [[0 9] [4 1]]}]]"));
    };
    assert!(generated(20_000, learn).iter().all(|invocation| invocation.marks.is_empty()));
}

#[test]
fn an_assignment_uses_the_key_of_the_postponed_operation() {
    let ops = generated(20_000, |_, _| {});
    let pairs = ops.windows(2).filter(|pair| pair[0].f == "assign" && pair[1].f == "send");
    for pair in pairs {
        assert_eq!(texts(&pair[0].value).next(), Some(parse_send(&pair[1].value).0));
    }
}

#[test]
fn a_client_polls_from_where_it_left_off_and_commits_the_highest_offset() {
    let mut kafka = Consumers::new(&TestConfig::default().workload_options());
    let poll = poll();
    assert_eq!(asked(kafka.begin(2, &poll)), r#"{"offsets":{},"type":"poll"}"#);
    assert_eq!(done(kafka.on_reply(2, &poll, reply("msgs", "{}"))), "[[:poll {}]]");

    let assign = Invocation::new("assign", keys([3, 4]));
    assert_eq!(asked(kafka.begin(2, &assign)), r#"{"keys":["3","4"],"type":"list_committed_offsets"}"#);
    assert_eq!(done(kafka.on_reply(2, &assign, reply("offsets", "{\"4\":6}"))), "[\"3\" \"4\"]");
    assert_eq!(asked(kafka.begin(2, &poll)), r#"{"offsets":{"3":0,"4":0},"type":"poll"}"#);
    let commit = kafka.on_reply(2, &poll, reply("msgs", r#"{"4":[[2,7],[5,8]],"3":[]}"#));
    assert_eq!(asked(commit), r#"{"offsets":{"4":5},"type":"commit_offsets"}"#);
    let read = "[[:poll {\"4\" [[2 7] [5 8]], \"3\" []}]]";
    assert_eq!(done(kafka.on_reply(2, &poll, Vec::new())), read);

    let assign = Invocation::new("assign", keys([4, 5]));
    kafka.begin(2, &assign);
    kafka.on_reply(2, &assign, reply("offsets", "{}"));
    assert_eq!(asked(kafka.begin(2, &poll)), r#"{"offsets":{"4":6,"5":0},"type":"poll"}"#);
    kafka.on_client(2);
    assert_eq!(asked(kafka.begin(2, &poll)), r#"{"offsets":{},"type":"poll"}"#);
}

#[test]
fn a_send_completes_with_its_offset_and_a_crash_sends_no_request() {
    let mut kafka = Consumers::new(&TestConfig::default().workload_options());
    let send = Invocation::new("send", value("[[:send \"9\" 3]]"));
    assert_eq!(asked(kafka.begin(0, &send)), r#"{"key":"9","msg":3,"type":"send"}"#);
    assert_eq!(done(kafka.on_reply(0, &send, reply("offset", "12"))), "[[:send \"9\" [12 3]]]");
    assert_matches!(kafka.begin(0, &Invocation::new("crash", Value::Nil)), ClientAction::Crash);
}

#[test]
fn replies_have_maelstroms_schemas() {
    let json = |text: &str| gossip_gloomers_checker::json::value(text).expect("JSON");
    for good in ["{}", r#"{"1":[[0,1],[2,"x"]]}"#, r#"{"1":[],"2":null}"#] {
        assert!(is_log(&json(good)), "{good}");
    }
    for bad in
        ["[]", r#"{"1":[[0]]}"#, r#"{"1":[[0,1,2]]}"#, r#"{"1":[["0",1]]}"#, r#"{"1":[0]}"#, r#"{"1":[[0.5,1]]}"#]
    {
        assert!(!is_log(&json(bad)), "{bad}");
    }
    assert!(is_offsets(&json(r#"{"1":0}"#)) && !is_offsets(&json(r#"{"1":null}"#)) && !is_offsets(&json("[]")));
}

#[test]
fn in_the_final_phase_every_thread_polls_from_offset_0_until_it_catches_up() {
    let mut kafka = LogOperations::new(&TestConfig::default().workload_options());
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let threads = Threads::new(2);
    kafka.on_completion(0, &op("send", "[[:send \"10\" [1 5]]]"));
    kafka.on_completion(0, &op("poll", "[[:poll {\"2\" [[0 1]]}]]"));
    let (mut elapsed, mut begun) = (Duration::ZERO, vec![Vec::new(), Vec::new()]);
    while elapsed < Duration::from_secs(9) {
        match kafka.next_final(&threads, elapsed, &mut rng) {
            FinalStep::Begin(thread, invocation) => begun[thread].push((elapsed, invocation)),
            FinalStep::Wait(until) => elapsed = until.expect("all threads are free"),
            FinalStep::Over => panic!("no thread has caught up yet"),
        }
    }
    for begun in &begun {
        let [(_, crash), (_, assign), polls @ ..] = &begun[..] else { panic!("{begun:?}") };
        assert_eq!((crash.f, assign.f, assign.value.to_string().as_str()), ("crash", "assign", "[\"2\" \"10\"]"));
        assert!((35..60).contains(&polls.len()), "{}", polls.len());
        assert!(polls.array_windows().all(|[one, next]| next.0 < one.0 + Duration::from_millis(400)));
        assert_eq!(polls[0].1.marks, [(Value::keyword("poll-ms"), Value::Int(1000))]);
    }
    kafka.on_completion(0, &op("poll", "[[:poll {\"2\" [[0 1]], \"10\" [[0 4] [1 5]]}]]"));
    kafka.on_completion(1, &op("poll", "[[:poll {\"2\" [[0 1]], \"10\" [[0 4]]}]]"));
    let next = kafka.next_final(&threads, Duration::from_millis(9_900), &mut rng);
    assert!(!matches!(next, FinalStep::Begin(0, _) | FinalStep::Over), "thread 0 has caught up: {next:?}");
    assert_eq!(kafka.next_final(&threads, Duration::from_secs(10), &mut rng), FinalStep::Over);
}

#[test]
fn without_known_offsets_the_final_phase_is_empty() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let next = LogOperations::new(&TestConfig::default().workload_options()).next_final(
        &Threads::new(2),
        Duration::ZERO,
        &mut rng,
    );
    assert_eq!(next, FinalStep::Over);
}

#[test]
fn a_completion_records_the_listed_offsets_or_the_commit_even_if_that_is_not_acknowledged() {
    let mut kafka = Consumers::new(&WorkloadOptions { nodes: 2, ..TestConfig::default().workload_options() });
    let marks = |kafka: &mut Consumers| Value::Map(kafka.completion_marks(3)).to_string();
    let assign = Invocation::new("assign", keys([9]));
    kafka.begin(3, &assign);
    kafka.on_reply(3, &assign, reply("offsets", r#"{"9":4}"#));
    assert_eq!(marks(&mut kafka), r#"{:committed {"9" 4}, :node-index 1}"#);
    kafka.begin(3, &poll());
    assert_eq!(marks(&mut kafka), "{}");
    asked(kafka.on_reply(3, &poll(), reply("msgs", r#"{"9":[[5,1],[7,2]]}"#)));
    assert_eq!(marks(&mut kafka), r#"{:commit {"9" 7}}"#);
}
