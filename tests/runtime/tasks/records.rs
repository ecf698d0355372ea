//! Records and snapshots that are serde values.

use std::collections::BTreeMap;

use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine as _};
use gossip_gloomers::prelude::*;
use gossip_gloomers::storage::{MemoryLog, Stored};
use test_support::host::init;

use super::{Scripted, Scripts as _, TestNode, done, n1};

/// Returns the data that a node finds after a handler has run `action`.
fn stored_by(action: fn(&Context<Scripted>)) -> Stored {
    let mut host = TestNode::new();
    host.engine = Engine::durable(EngineConfig { incarnation: 1, seed: 1, options: () }, Stored::default());
    host.deliver(&init("c0", "n0", &["n0", "n1"]));
    host.run(async move |node| {
        action(node);
        node.reply(done(0))
    });
    let mut disk = MemoryLog::default();
    disk.commit(host.engine.unsaved().expect("the node has storage"));
    disk.stored()
}

#[test]
fn a_replay_has_the_snapshot_and_then_the_later_records() {
    let stored = stored_by(|node| {
        node.persist_json(1);
        node.persist_snapshot_json(2);
        node.persist_json(3);
        node.persist_json(4);
    });
    assert_eq!(stored.replay_json(), Ok(vec![2, 3, 4]));
    assert_eq!(Stored::default().replay_json::<u8>(), Ok(vec![]));
}

#[test]
fn a_record_comes_back_unchanged() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Record {
        Empty,
        Pair(Option<Peer>, u64),
        Fields { floats: Vec<f64>, map: BTreeMap<i64, String> },
    }

    fn records() -> Vec<Record> {
        let floats = (1..100).map(|number| 1e-30 / f64::from(number)).collect();
        let fields = Record::Fields { floats, map: [(-1, "a\n\"".to_owned())].into() };
        vec![Record::Empty, Record::Pair(Some(n1()), u64::MAX), fields]
    }

    let stored = stored_by(|node| records().iter().for_each(|record| node.persist_json(record)));
    assert_eq!(stored.replay_json(), Ok(records()));
}

#[test]
fn a_snapshot_or_a_record_of_another_type_is_an_error_and_is_not_skipped() {
    let error = |action| stored_by(action).replay_json::<u32>().expect_err("the type differs");
    assert!(error(|node| node.persist_snapshot_json([1])).starts_with(r#"the stored snapshot "[1]" is not a u32: "#));
    assert_eq!(error(|node| node.persist(b"1 2")), r#"the stored record "1 2" is not a u32: it is not JSON"#);
    assert_eq!(error(|node| node.persist(b"")), r#"the stored record "" is not a u32: it is not JSON"#);
}

#[test]
#[should_panic(expected = "the value cannot be stored as JSON: an integer for a peer or a record must fit in 64 bits")]
fn a_value_that_could_not_be_recovered_is_not_acknowledged() {
    stored_by(|node| node.persist_json(u128::MAX));
}

#[test]
fn a_float_that_is_not_finite_is_refused_in_any_part_of_a_record_or_a_snapshot() {
    #[derive(Serialize)]
    struct Newtype(f64);
    #[derive(Serialize)]
    struct Pair((), f64);
    #[derive(Serialize)]
    struct Fields {
        float: f64,
    }
    #[derive(Serialize)]
    enum Variant {
        Newtype(f64),
        Pair((), f64),
        Fields { float: f64 },
    }

    let actions: [fn(&Context<Scripted>); 11] = [
        |node| node.persist_json(f64::INFINITY),
        |node| node.persist_json(Some(f32::NEG_INFINITY)),
        |node| node.persist_snapshot_json(vec![1.0, f64::NAN]),
        |node| node.persist_json((u128::MIN, f64::NAN)),
        |node| node.persist_json(BTreeMap::from([("key", f64::NAN)])),
        |node| node.persist_json(Newtype(f64::NAN)),
        |node| node.persist_json(Pair((), f64::NAN)),
        |node| node.persist_json(Fields { float: f64::NAN }),
        |node| node.persist_json(Variant::Newtype(f64::NAN)),
        |node| node.persist_json(Variant::Pair((), f64::NAN)),
        |node| node.persist_json(Variant::Fields { float: f64::NAN }),
    ];
    for (index, action) in actions.into_iter().enumerate() {
        let panic = std::panic::catch_unwind(|| stored_by(action)).expect_err(&format!("action {index} panics"));
        assert!(panic.downcast_ref::<String>().is_some_and(|text| text.contains("must be finite")), "{index}");
    }

    let stored = stored_by(|node| node.persist_json((None::<f64>, f64::MAX, "null", 1_i128)));
    assert_eq!(stored.replay_json(), Ok(vec![(None::<f64>, f64::MAX, "null".to_owned(), 1_i128)]));
}
