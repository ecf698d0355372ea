//! A cluster of two nodes and a mock lin-kv. Every line that the nodes send is checked against the length and depth
//! limits.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_gloomers::engine::StateMachine as _;
use gossip_gloomers::node::Node;
use gossip_gloomers::time::Time;
use gossip_gloomers::wire::{Json, MAX_LINE, Message, PADDING, Reader};
use test_support::bare_node::BareNode;

/// A line in transit, as (destination, text).
type Sent = (String, Vec<u8>);

/// The nodes `n0` and `n1`, lin-kv, and a client.
pub(crate) struct Pair<N: Node> {
    nodes: [BareNode<N>; 2],
    now: Time,
    lin_kv: BTreeMap<Vec<u8>, Vec<u8>>,
    replies: Vec<Vec<u8>>,
    last_msg_id: u64,
}

/// Serializes a value the way a node does.
pub(crate) fn text(value: Json<'_>) -> Vec<u8> {
    let mut text = Vec::new();
    value.write(&mut text);
    text
}

/// Parses a line the way a node does, and passes the message to `handle`.
///
/// # Panics
/// If the line exceeds a limit or is not a valid message.
pub(crate) fn read<R>(line: &[u8], handle: impl FnOnce(&Message<'_>) -> R) -> R {
    assert!(line.len() <= MAX_LINE, "line too long: {} bytes", line.len());
    let mut buffer = [line, &[0; PADDING]].concat();
    Reader::default().read(&mut buffer, line.len(), |message| handle(message.expect("a valid message")))
}

/// Normalizes a JSON value by parsing and serializing it.
pub(crate) fn normalize(value: &str) -> Vec<u8> {
    let line = format!(r#"{{"src":"a","dest":"b","body":{{"v":{value}}}}}"#);
    read(line.as_bytes(), |message| text(message.body.get("v").expect("the body has a value")))
}

impl<N: Node<Options: Default>> Pair<N> {
    pub(crate) fn new() -> Self {
        let nodes = [(); 2].map(|()| BareNode::with_options(N::Options::default()));
        let mut pair =
            Self { nodes, now: Time::from_millis(1000), lin_kv: BTreeMap::new(), replies: Vec::new(), last_msg_id: 0 };
        for me in 0..2 {
            pair.request(me, &format!(r#""type":"init","node_id":"n{me}","node_ids":["n0","n1"]"#));
        }
        pair.advance(Duration::from_secs(3));
        pair
    }

    /// Sends a request without waiting. Use [`Self::replies`] to collect the reply.
    pub(crate) fn send(&mut self, node: usize, fields: &str) {
        self.last_msg_id += 1;
        let body = format!(r#"{{{fields},"msg_id":{}}}"#, self.last_msg_id);
        let line = format!(r#"{{"id":1,"src":"c1","dest":"n{node}","body":{body}}}"#);
        self.deliver(vec![(format!("n{node}"), line.into_bytes())]);
    }

    /// Sends a request and returns the type and body of the reply. Exactly one reply must arrive within 3 s.
    pub(crate) fn request(&mut self, node: usize, fields: &str) -> (String, Vec<u8>) {
        self.send(node, fields);
        for _ in 0..300 {
            if !self.replies.is_empty() {
                break;
            }
            self.advance(Duration::from_millis(10));
        }
        let replies = self.replies();
        assert_eq!(replies.len(), 1, "{fields:.300}");
        read(&replies[0], |message| (message.kind.to_owned(), text(message.body)))
    }

    /// Returns the replies that the client has received since the last call.
    pub(crate) fn replies(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.replies)
    }

    /// Advances the clock, firing timers and delivering the resulting messages.
    pub(crate) fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        let next = |node: &BareNode<N>| node.engine.next_deadline();
        while let Some(due) = self.nodes.iter().filter_map(next).min().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            for node in 0..2 {
                self.nodes[node].engine.on_deadline(self.now);
                let sent = self.sent(node);
                self.deliver(sent);
            }
        }
        self.now = end;
    }

    /// Takes the lines that a node has sent since the last call.
    fn sent(&mut self, node: usize) -> Vec<Sent> {
        let output = std::mem::take(self.nodes[node].output());
        let mut start = 0;
        let lines = memchr::memchr_iter(b'\n', &output).map(|end| &output[std::mem::replace(&mut start, end + 1)..end]);
        lines.map(|line| (read(line, |message| message.dest.to_owned()), line.to_vec())).collect()
    }

    fn deliver(&mut self, mut sent: Vec<Sent>) {
        while let Some((dest, line)) = sent.pop() {
            match dest.as_str() {
                "n0" | "n1" => {
                    let node = usize::from(dest == "n1");
                    assert!(line.len() <= MAX_LINE, "the request itself is too long");
                    self.nodes[node].now = self.now;
                    self.nodes[node].feed(&line);
                    assert_eq!(self.nodes[node].engine.counters().unreadable, 0, "a node could not parse a line");
                    sent.extend(self.sent(node));
                }
                "lin-kv" => {
                    let response = self.serve(&line);
                    sent.push(response);
                }
                _ => self.replies.push(line),
            }
        }
    }

    /// Executes a request to lin-kv and returns the response.
    fn serve(&mut self, line: &[u8]) -> Sent {
        const KEY_MISSING: &[u8] = br#""type":"error","code":20"#;
        const PRECONDITION_FAILED: &[u8] = br#""type":"error","code":22"#;

        let table = &mut self.lin_kv;
        read(line, |message| {
            let get = |name| message.body.get(name).map(text);
            let key = get("key").expect("the request has a key");
            let before = table.get(&key);

            let response = match message.kind {
                "read" => match before {
                    Some(value) => [br#""type":"read_ok","value":"#, value.as_slice()].concat(),
                    None => KEY_MISSING.to_vec(),
                },
                "cas" if before.is_some() && before != get("from").as_ref() => PRECONDITION_FAILED.to_vec(),
                "cas" if before.is_none() && get("create_if_not_exists").is_none() => KEY_MISSING.to_vec(),
                kind => {
                    table.insert(key, get(if kind == "cas" { "to" } else { "value" }).expect("the body has a value"));
                    format!(r#""type":"{kind}_ok""#).into_bytes()
                }
            };

            let head = format!(r#"{{"src":"lin-kv","dest":"{}","body":{{"#, message.src);
            let tail = format!(r#","in_reply_to":{}}}}}"#, message.msg_id.expect("a call has a msg_id"));
            (message.src.to_owned(), [head.as_bytes(), response.as_slice(), tail.as_bytes()].concat())
        })
    }
}
