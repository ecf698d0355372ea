//! A cluster of two nodes whose requests and replies are plain text, so that a test controls their size.

use std::time::Duration;

use gossip_gloomers::node::Node;
use gossip_gloomers::wire::{PADDING, Reader};
use test_support::cluster::NodeCluster;

/// Normalizes a JSON value by parsing and serializing it as a node does.
pub(crate) fn normalize(value: &str) -> Vec<u8> {
    let line = format!(r#"{{"src":"a","dest":"b","body":{{"v":{value}}}}}"#);
    let mut buffer = [line.as_bytes(), &[0; PADDING]].concat();
    let mut text = Vec::new();
    Reader::default().read(&mut buffer, line.len(), |message| {
        message.expect("a valid message").body.get("v").expect("the body has a value").write(&mut text);
    });
    text
}

/// The nodes `n0` and `n1`.
pub(crate) struct Pair<N: Node>(pub(crate) NodeCluster<N>);

impl<N: Node<Options: Copy + Default>> Pair<N> {
    pub(crate) fn new() -> Self {
        let mut cluster = NodeCluster::under_maelstrom(2);
        cluster.advance(Duration::from_secs(3));
        cluster.replies.clear();
        Self(cluster)
    }

    /// Sends a request and returns the type and the line of the reply. Exactly one reply must arrive within 3 s.
    pub(crate) fn request(&mut self, node: usize, fields: &str) -> (String, Vec<u8>) {
        assert!(self.0.replies.is_empty(), "an earlier request has had a second reply");
        self.0.send_text(node, &format!(r#"{{{fields},"msg_id":1}}"#));
        let reply = self.0.reply_within(Duration::from_secs(3)).unwrap_or_else(|| panic!("no reply to {fields:.300}"));
        assert!(self.0.replies.is_empty(), "several replies to {fields:.300}");
        let kind = reply["type"].as_str().expect("a reply has a type");
        (kind.to_owned(), std::mem::take(&mut self.0.last_reply_line))
    }
}
