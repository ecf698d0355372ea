//! Builds input lines as Maelstrom writes them, with the order of keys that `tests/recordings` shows.
//!
//! `json!` cannot build these lines, because it sorts the keys.

use std::fmt::Display;

use crate::gossip_meta::{Label, Meta};

/// The number of values in a [`gossip`] message.
pub(crate) const VALUES_PER_GOSSIP: u64 = 50;

/// Returns a line for `n0` whose body has the given fields. The line includes its newline.
pub(crate) fn line(src: &str, fields: impl Display) -> String {
    format!(r#"{{"id":4100,"src":"{src}","dest":"n0","body":{{{fields}}}}}"#) + "\n"
}

/// Returns a client's request.
pub(crate) fn request(msg_id: usize, fields: impl Display) -> String {
    line("c12", format_args!(r#"{fields},"msg_id":{msg_id}"#))
}

/// Returns the gossip in which the built-in broadcast node `n1` sends its batch of values with the index `batch`.
pub(crate) fn gossip(batch: u64) -> String {
    const STARTED_MICROS: u64 = 1_763_838_000_000_500;
    const FIRST_AGE_MICROS: u64 = 1_000_000;
    const INTERVAL_MICROS: u64 = 1_000;
    let age = FIRST_AGE_MICROS + batch * INTERVAL_MICROS;
    let at = STARTED_MICROS + age;

    let sent_before = batch * VALUES_PER_GOSSIP;
    let ops = list(sent_before..sent_before + VALUES_PER_GOSSIP);
    // Labels count operations from 1, while positions in the log count from 0.
    let labels = vec![Label { node: 1, incarnation: 0, first: sent_before + 1, count: VALUES_PER_GOSSIP }].into();
    let meta = Meta { age, log: Some([sent_before, VALUES_PER_GOSSIP]), labels, ..Meta::default() };
    line("n1", format_args!(r#""type":"gossip","ops":"{ops}","at":{at},"meta":"{meta}","follows":0"#))
}

/// Returns a JSON array.
pub(crate) fn list(items: impl Iterator<Item: serde::Serialize>) -> String {
    serde_json::to_string(&items.collect::<Vec<_>>()).expect("the items serialize")
}
