//! Tests that txn-list-append replays a long transaction as it ran, whichever release has logged it.

use std::fs;
use std::path::Path;

use test_support::earlier::stored_files;

use crate::process::Process;

const LIST_APPEND: &str = env!("CARGO_BIN_EXE_txn-list-append");

/// Starts a node, sends it one transaction, kills it, and returns the reply.
fn execute(directory: &Path, ops: &str) -> String {
    let mut process = Process::initialized(LIST_APPEND, directory);
    let reply = process.request(&format!(r#""type":"txn","txn":[{ops}]"#));
    process.kill();
    reply
}

#[test]
fn a_transaction_that_an_earlier_release_aborted_stays_aborted_and_succeeds_if_sent_again() {
    let directory = tempfile::tempdir().expect("create a directory");
    let releases = stored_files();
    let stored = releases.path().join("48a8999b/long_transactions");
    for name in ["00000000000000000001.log", "owner"] {
        fs::copy(stored.join(name), directory.path().join(name)).expect("copy the file");
    }
    let assert_list = |list: &str| {
        let reply = execute(directory.path(), r#"["r",1,null]"#);
        assert!(reply.contains(&format!(r#"[["r",1,{list}]]"#)), "{reply}");
    };
    assert_list("[1,3]");

    // The first transaction joins the old entries in the log. The second makes the node take a snapshot, and the third
    // is replayed on top of that snapshot.
    for (element, reads, list) in [(4, 1, "[1,3,4]"), (2, 2600, "[1,3,4,2]"), (5, 2600, "[1,3,4,2,5]")] {
        let reads = r#",["r",2,0]"#.repeat(reads);
        let reply = execute(directory.path(), &format!(r#"["append",1,{element}]{reads}"#));
        assert!(reply.contains("txn_ok"), "{reply}");
        assert_list(list);
    }
}

#[test]
fn a_client_cannot_send_a_marked_read() {
    let directory = tempfile::tempdir().expect("create a directory");
    let reply = execute(directory.path(), r#"["R",1,null]"#);
    assert!(reply.contains(r#""code":12"#), "{reply}");
}
