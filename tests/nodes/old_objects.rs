//! Tests the data directories of release `a52af363`, which told objects apart by the order of their keys.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use test_support::earlier::stored_files;

use crate::process::Process;

const LIN_KV: &str = env!("CARGO_BIN_EXE_lin-kv");
const TXN: &str = env!("CARGO_BIN_EXE_txn");
const LIST_APPEND: &str = env!("CARGO_BIN_EXE_txn-list-append");

/// Replaces `AB` and `BA` with the two texts of one object.
fn with_objects(text: &str) -> String {
    text.replace("AB", r#"{"a":1,"b":2}"#).replace("BA", r#"{"b":2,"a":1}"#)
}

/// Asserts that each request gets a reply with the given text. The node is killed and restarted after each request.
fn assert_replies(program: &str, name: &str, exchanges: &[(&str, &str)]) {
    let releases = stored_files();
    let directory = releases.path().join("a52af363/objects").join(name);
    for (request, expected) in exchanges {
        let mut process = Process::initialized(program, &directory);
        let reply = process.request(&with_objects(request));
        assert!(reply.contains(&with_objects(expected)), "{name}: {request} got {reply}");
        process.kill();
    }
}

#[test]
fn old_registers_replay_as_they_ran_and_are_then_found_in_either_order() {
    // This value makes the node take a snapshot.
    let large_write = format!(r#""type":"write","key":2,"value":"{}""#, "y".repeat(100_000));
    for name in ["lin-kv", "lin-kv-snapshot"] {
        let exchanges = [
            // The old log has a cas of this key from `AB` to 7, which failed because the key held `BA`.
            (r#""type":"read","key":1"#, r#""value":AB"#),
            (r#""type":"read","key":AB"#, r#""value":[AB]"#),
            (r#""type":"cas","key":BA,"from":[BA],"to":3"#, "cas_ok"),
            (r#""type":"read","key":AB"#, r#""value":3"#),
            (r#""type":"write","key":AB,"value":4"#, "write_ok"),
            (&large_write, "write_ok"),
            (r#""type":"read","key":BA"#, r#""value":4"#),
        ];
        assert_replies(LIN_KV, name, &exchanges);
    }
}

#[test]
fn old_transactions_replay_as_they_ran_and_their_keys_are_then_found_in_either_order() {
    let registers = [
        (r#""type":"txn","txn":[["r",AB,null],["r",BA,null]]"#, r#"[["r",AB,[AB]],["r",AB,[AB]]]"#),
        (r#""type":"txn","txn":[["w",AB,4]]"#, "txn_ok"),
        (r#""type":"txn","txn":[["r",BA,null]]"#, r#"[["r",AB,4]]"#),
    ];
    assert_replies(TXN, "txn", &registers);

    let large_write = format!(r#""type":"txn","txn":[["w",2,"{}"]]"#, "y".repeat(100_000));
    let lists = [
        // The old log appends 6 to the value 5, which that release replaced.
        (r#""type":"txn","txn":[["r",1,null]]"#, r#"[["r",1,[6]]]"#),
        (r#""type":"txn","txn":[["append",AB,4]]"#, "txn_ok"),
        (&large_write, "txn_ok"),
        (r#""type":"txn","txn":[["append",2,4]]"#, r#""code":22"#),
        (r#""type":"txn","txn":[["r",BA,null],["r",2,null]]"#, r#"[["r",AB,[AB,4]],["r",2,"yyy"#),
    ];
    assert_replies(LIST_APPEND, "txn-list-append", &lists);
}

#[test]
fn an_old_set_has_each_object_once() {
    let read = (r#""type":"read""#, r#""value":[AB]"#);
    assert_replies(env!("CARGO_BIN_EXE_g-set"), "g-set", &[read, (r#""type":"add","element":BA"#, "add_ok"), read]);
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).expect("list the directory").map(|entry| entry.expect("readable").path());
    paths.map(|path| (path.clone(), fs::read(path).expect("read the file"))).collect()
}

#[test]
fn a_node_whose_old_keys_are_equal_names_them_and_changes_no_file() {
    let releases = stored_files();
    for (program, name) in
        [(LIN_KV, "lin-kv"), (LIN_KV, "lin-kv-snapshot"), (TXN, "txn"), (LIST_APPEND, "txn-list-append")]
    {
        let directory = releases.path().join("a52af363/equal_keys").join(name);
        let before = contents(&directory);
        let error = Process::start(program, &directory).failure();
        assert!(error.contains(&with_objects("the keys AB and BA")), "{name}: {error}");
        assert!(contents(&directory) == before, "{name} has changed a file");
    }
}
