//! Tests the services in isolation: which replies each may return, and with what probability.

use chacha20::ChaCha8Rng;
use gossip_gloomers::simulation::Services;
use gossip_gloomers::time::Time;
use rand::SeedableRng as _;

const LIN: usize = 0;
const SEQ: usize = 1;
const LWW: usize = 2;
const TSO: usize = 3;

/// The services and the current time.
struct Harness {
    services: Services,
    now: Time,
}

impl Harness {
    fn new(seed: u64) -> Self {
        Self { services: Services::new(ChaCha8Rng::seed_from_u64(seed)), now: Time::ZERO }
    }

    /// Sends a request and returns the reply, without the leading `{"type":` and the trailing `in_reply_to` field.
    fn call(&mut self, service: usize, caller: &str, body: &str) -> String {
        let body = format!("{{\"msg_id\":7,{}", body.trim_start_matches('{'));
        let reply = self.services.handle(service, caller, &body, self.now).expect("a reply");
        reply.strip_suffix(",\"in_reply_to\":7}").expect("the reply ends with in_reply_to").replacen(
            "{\"type\":",
            "",
            1,
        )
    }

    fn read(&mut self, service: usize, caller: &str) -> Option<u64> {
        let reply = self.call(service, caller, r#"{"type":"read","key":"k"}"#);
        reply.strip_prefix("\"read_ok\",\"value\":").map(|value| value.parse().expect("a number"))
    }

    fn write(&mut self, service: usize, caller: &str, value: u64) {
        let body = format!("{{\"type\":\"write\",\"key\":\"k\",\"value\":{value}}}");
        assert_eq!(self.call(service, caller, &body), "\"write_ok\"");
    }
}

#[test]
fn lin_kv_replies_match_maelstroms_word_for_word() {
    let mut harness = Harness::new(1);
    let absent = r#""error","code":20,"text":"key does not exist""#;
    for (body, reply) in [
        (r#"{"type":"read","key":"sum"}"#, absent),
        (r#"{"type":"cas","key":"sum","from":0,"to":1}"#, absent),
        (r#"{"type":"cas","key":"sum","from":5,"to":8,"create_if_not_exists":true}"#, "\"cas_ok\""),
        (
            r#"{"type":"cas","key":"sum","from":7,"to":9,"create_if_not_exists":true}"#,
            r#""error","code":22,"text":"current value 8 is not 7""#,
        ),
        (r#"{"type":"cas","key":"sum","from":8,"to":"a"}"#, "\"cas_ok\""),
        (
            r#"{"type":"cas","key":"sum","from":null,"to":9}"#,
            r#""error","code":22,"text":"current value \"a\" is not nil""#,
        ),
        (r#"{"type":"write","key":"sum"}"#, "\"write_ok\""),
        (r#"{"type":"read","key":"sum"}"#, r#""read_ok","value":null"#),
    ] {
        assert_eq!(harness.call(LIN, "n1", body), reply, "{body}");
    }
}

#[test]
fn keys_and_values_are_compared_by_value_and_type() {
    let mut harness = Harness::new(1);
    harness.call(LIN, "n1", r#"{"type":"write","key":{"a":1,"b":[2]},"value":{"x":1,"y":2}}"#);
    let cas = |from: &str| format!(r#"{{"type":"cas","key":{{"b":[2],"a":1}},"from":{from},"to":3}}"#);
    assert!(harness.call(LIN, "n1", &cas(r#"{"x":1.0,"y":2}"#)).starts_with("\"error\",\"code\":22"));
    assert_eq!(harness.call(LIN, "n1", &cas(r#"{ "y" : 2, "x" : 1 }"#)), "\"cas_ok\"");
    for key in ["1.0", "\"1\"", "1"] {
        let read = format!(r#"{{"type":"read","key":{key}}}"#);
        assert!(harness.call(LIN, "n1", &read).starts_with("\"error\",\"code\":20"));
        harness.call(LIN, "n1", &format!(r#"{{"type":"write","key":{key},"value":0}}"#));
    }
}

#[test]
fn a_missing_msg_id_is_echoed_as_null_and_an_unknown_request_gets_no_reply() {
    let mut services = Services::new(ChaCha8Rng::seed_from_u64(1));
    let write = services.handle(LIN, "n1", r#"{"type":"write","key":1,"value":2}"#, Time::ZERO);
    assert_eq!(write.as_deref(), Some(r#"{"type":"write_ok","in_reply_to":null}"#));
    for body in [r#"{"type":"delete","key":1}"#, "{}", r#"{"type":5}"#, r#"{"type":"ts"}"#] {
        assert_eq!(services.handle(LIN, "n1", body, Time::ZERO), None, "{body}");
    }
    assert_eq!(services.handle(TSO, "n1", r#"{"type":"read","key":1}"#, Time::ZERO), None);
}

#[test]
fn timestamps_count_from_0() {
    let mut harness = Harness::new(1);
    for ts in 0..3 {
        assert_eq!(harness.call(TSO, "n1", r#"{"type":"ts"}"#), format!("\"ts_ok\",\"ts\":{ts}"));
    }
}

#[test]
fn seq_kv_reads_are_monotonic_and_catch_up_as_fast_as_in_maelstrom() {
    for (lag, expected) in [(1, 2.0), (5, 3.3), (10, 3.9), (31, 5.1)] {
        let mut total = 0;
        for seed in 0..400 {
            let mut harness = Harness::new(seed);
            (1..=lag).for_each(|value| harness.write(SEQ, "n1", value));
            let (mut before, mut reads) = (0, 0);
            while before < lag {
                let value = harness.read(SEQ, "n2").unwrap_or(0);
                assert!(value >= before, "read {value} after {before}");
                (before, reads) = (value, reads + 1);
            }
            total += reads;
        }
        let mean = f64::from(total) / 400.0;
        // The second-to-last read may already pick the newest state.
        assert!((mean - expected).abs() < 0.3, "lag {lag}: {mean} reads on average, expected {expected}");
    }
}

#[test]
fn a_client_reads_the_newest_seq_kv_state_after_writing_a_new_value() {
    for seed in 0..100 {
        let mut harness = Harness::new(seed);
        (1..=20).for_each(|value| harness.write(SEQ, "n1", value));
        harness.call(SEQ, "n2", r#"{"type":"write","key":"scratch","value":"n2-1"}"#);
        assert_eq!(harness.read(SEQ, "n2"), Some(20));
    }
}

#[test]
fn a_write_that_matches_a_stale_state_may_have_no_effect() {
    let outcomes: Vec<_> = (0..50)
        .map(|seed| {
            let mut harness = Harness::new(seed);
            harness.write(SEQ, "n1", 1);
            harness.write(SEQ, "n1", 2);
            harness.write(SEQ, "n2", 1);
            harness.read(SEQ, "n1")
        })
        .collect();
    assert!(outcomes.contains(&Some(1)) && outcomes.contains(&Some(2)), "{outcomes:?}");
}

#[test]
fn a_cas_that_matches_the_newest_state_may_fail_on_a_stale_state() {
    let cas = r#"{"type":"cas","key":"k","from":2,"to":3}"#;
    let replies: Vec<_> = (0..50)
        .map(|seed| {
            let mut harness = Harness::new(seed);
            harness.write(SEQ, "n1", 1);
            harness.write(SEQ, "n1", 2);
            harness.call(SEQ, "n2", cas)
        })
        .collect();
    for reply in ["\"cas_ok\"", r#""error","code":22,"text":"current value 1 is not 2""#] {
        assert!(replies.iter().any(|seen| seen == reply), "{reply}: {replies:?}");
    }
}

#[test]
fn seq_kv_retains_32_states() {
    let seen: Vec<_> = (0..500)
        .map(|seed| {
            let mut harness = Harness::new(seed);
            (1..=100).for_each(|value| harness.write(SEQ, "n1", value));
            harness.read(SEQ, "n2").expect("every retained state has the key")
        })
        .collect();
    assert_eq!((seen.iter().min(), seen.iter().max()), (Some(&69), Some(&100)));
}

#[test]
fn lww_kv_converges_but_an_early_read_may_miss_a_write() {
    let first: Vec<_> = (0..100)
        .map(|seed| {
            let mut harness = Harness::new(seed);
            harness.write(LWW, "n1", 1);
            let first = harness.read(LWW, "n2");
            for _ in 0..60 {
                harness.read(LWW, "n2");
            }
            assert_eq!(harness.read(LWW, "n2"), Some(1));
            first
        })
        .collect();
    let missed = first.iter().filter(|value| value.is_none()).count();
    // Half of the reads go to the other replica, and in a quarter of those cases the write was already merged into it.
    assert!((25..50).contains(&missed), "{missed}");
}

#[test]
fn lww_kv_ignores_create_if_not_exists() {
    let cas = r#"{"type":"cas","key":"k","from":0,"to":1,"create_if_not_exists":true}"#;
    assert!(Harness::new(1).call(LWW, "n1", cas).starts_with("\"error\",\"code\":20"));
}

#[test]
fn a_stale_read_is_recorded_with_its_reader_and_timestamps() {
    let mut harness = Harness::new(4);
    for second in 1..=40 {
        harness.now = Time::from_millis(second * 1_000);
        harness.write(SEQ, "n1", second);
        harness.call(SEQ, "n1", &format!("{{\"type\":\"write\",\"key\":\"other\",\"value\":{second}}}"));
    }
    harness.now = Time::from_millis(50_000);
    assert_eq!(harness.read(SEQ, "n1"), Some(40));
    assert_eq!(harness.services.stale_reads().count(), 0, "the writer must read the newest state");
    for _ in 0..200 {
        let value = harness.read(SEQ, "n2");
        let stale: Vec<_> = harness.services.stale_reads().collect();
        match value {
            Some(40) => return assert_eq!(stale, []),
            value => {
                let (reader, stale_read) = stale[0];
                assert_eq!((reader, stale_read.read), ("n2", harness.now));
                assert_eq!(stale_read.state, Time::from_millis(value.unwrap_or_default() * 1_000));
            }
        }
    }
    panic!("the reader never reached the newest state");
}
