//! A wrapper around [`BareNode`] that parses the node's output as strictly as Maelstrom does.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use gossip_gloomers::engine::SETTLE;
use gossip_gloomers::node::Node;
use gossip_gloomers::time::Time;

use crate::bare_node::BareNode;
use crate::protocol::{self, SentMessage};

/// An in-process node whose output is returned as parsed messages.
pub struct Host<N: Node>(BareNode<N>);

impl<N: Node> Deref for Host<N> {
    type Target = BareNode<N>;

    fn deref(&self) -> &BareNode<N> {
        &self.0
    }
}

impl<N: Node> DerefMut for Host<N> {
    fn deref_mut(&mut self) -> &mut BareNode<N> {
        &mut self.0
    }
}

impl<N: Node<Options: Default>> Host<N> {
    /// Creates a node that has not received `init` yet.
    pub fn new() -> Self {
        let mut node = BareNode::with_options(N::Options::default());
        node.now = Time::from_millis(1000);
        Self(node)
    }

    /// Creates node `n0` in a cluster of three, already initialized and settled.
    pub fn started() -> Self {
        let mut host = Self::new();
        let sent = host.deliver(&init("c0", "n0", &["n0", "n1", "n2"]));
        assert_eq!(sent.len(), 1, "{sent:?}");
        host.advance(SETTLE);
        host
    }
}

impl<N: Node> Host<N> {
    /// Delivers lines and returns the messages that the node sends in response.
    pub fn deliver_bytes(&mut self, lines: &[u8]) -> Vec<SentMessage> {
        self.feed(lines);
        self.take_sent()
    }

    /// Like [`Self::deliver_bytes`], for text.
    pub fn deliver(&mut self, lines: &str) -> Vec<SentMessage> {
        self.deliver_bytes(lines.as_bytes())
    }

    /// Advances the clock by `duration`, firing timers, and returns the messages that the node sent.
    pub fn advance(&mut self, duration: Duration) -> Vec<SentMessage> {
        let mut sent = Vec::new();
        self.0.advance(duration, |node| sent.extend(protocol::messages(&std::mem::take(node.output()))));
        sent
    }

    /// Returns the messages sent since the last call.
    pub fn take_sent(&mut self) -> Vec<SentMessage> {
        protocol::messages(&std::mem::take(self.output()))
    }
}

/// Builds an `init` line. The IDs must already be JSON-escaped.
pub fn init(client: &str, me: &str, nodes: &[&str]) -> String {
    let nodes = nodes.join(r#"",""#);
    line(client, me, &format!(r#"{{"type":"init","node_id":"{me}","node_ids":["{nodes}"],"msg_id":1}}"#))
}

/// Builds a line in Maelstrom's format. The IDs must already be JSON-escaped.
pub fn line(src: &str, dest: &str, body: &str) -> String {
    format!("{{\"id\":41,\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}\n")
}
