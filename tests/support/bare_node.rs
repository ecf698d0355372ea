//! An in-process node: tests drive its engine directly, without an event loop.

use std::fmt;
use std::time::Duration;

use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine};
use gossip_gloomers::node::Node;
use gossip_gloomers::time::Time;
use gossip_gloomers::wire::PADDING;

/// The wall-clock time at which tests start, in microseconds since the Unix epoch.
pub const EPOCH: u64 = 1_763_838_000_000_000;

/// An engine, together with the clock and input buffer that the event loop would normally provide.
pub struct BareNode<N: Node> {
    pub engine: Engine<N>,
    pub now: Time,
    buffer: Vec<u8>,
}

impl<N: Node> fmt::Debug for BareNode<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BareNode").field("now", &self.now).finish_non_exhaustive()
    }
}

impl<N: Node> BareNode<N> {
    /// Creates a node that has not received `init` yet.
    pub fn with_options(options: N::Options) -> Self {
        Self::incarnation(EPOCH, 7, options)
    }

    /// Like [`Self::with_options`], but with the given incarnation and seed.
    pub fn incarnation(incarnation: u64, seed: u64, options: N::Options) -> Self {
        Self::of(Engine::new(EngineConfig { incarnation, seed, options }))
    }

    pub fn of(engine: Engine<N>) -> Self {
        Self { engine, now: Time::ZERO, buffer: Vec::new() }
    }

    /// Passes lines to the engine, adding a final newline if it is missing.
    ///
    /// # Panics
    /// If the engine modifies the padding after the lines.
    pub fn feed(&mut self, lines: &[u8]) {
        const FILL: [u8; PADDING] = [0x5a; PADDING];
        self.buffer.clear();
        self.buffer.extend_from_slice(lines);
        if !lines.ends_with(b"\n") {
            self.buffer.push(b'\n');
        }
        let len = self.buffer.len();
        self.buffer.extend_from_slice(&FILL);
        self.engine.on_lines(&mut self.buffer, len, self.now);
        assert_eq!(self.buffer[len..], FILL, "the padding must not change");
    }

    /// Advances the clock by `duration`, stopping at each deadline to handle it and call `then`.
    pub fn advance(&mut self, duration: Duration, mut then: impl FnMut(&mut Self)) {
        let end = self.now + duration;
        while let Some(due) = self.engine.next_deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.engine.on_deadline(self.now);
            then(self);
        }
        self.now = end;
    }

    /// Sets the clock to `now` in one step, and then handles all deadlines that are due.
    pub fn jump_to(&mut self, now: Time) {
        self.now = now;
        while self.engine.next_deadline().is_some_and(|due| due <= now) {
            self.engine.on_deadline(now);
        }
    }

    /// Returns the engine's output buffer.
    pub fn output(&mut self) -> &mut Vec<u8> {
        self.engine.output()
    }

    /// Returns the node inside the engine.
    ///
    /// # Panics
    /// If the node has not received `init`.
    pub fn node(&self) -> &N {
        self.engine.node().expect("the node is initialized")
    }
}

/// Returns the `init` line for the node with index `node` in a cluster of `nodes` nodes.
pub fn init(node: usize, nodes: usize) -> String {
    let ids: Vec<_> = (0..nodes).map(|node| format!("n{node}")).collect();
    let body = format!(r#"{{"type":"init","msg_id":1,"node_id":"n{node}","node_ids":{ids:?}}}"#);
    format!("{{\"src\":\"c0\",\"dest\":\"n{node}\",\"body\":{body}}}\n")
}
