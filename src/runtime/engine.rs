//! The engine, which dispatches input lines to a node's handlers and serializes the messages that the handlers send.
//!
//! The engine decodes messages, handles `init`, tracks calls and timers, and buffers output so that the host can write
//! it with one system call. It does no I/O and reads no clock: it takes bytes and the current time, and produces bytes
//! and the next deadline.

use std::task::Waker;

use memchr::memchr;

use crate::logging as log;
use crate::node::{Node, NodeContext, ReplyTo, Response};
use crate::outbox::{Counters, Due, Names, Outbox, escaped};
use crate::storage::{Batch, Stored};
use crate::time::{Duration, Time};
use crate::wire::{
    Decode, DecodeError, ErrorCode, ErrorText, Json, MAX_LINE, Message, PADDING, Quote, Reader, Unreadable,
};

/// Maximum time for which messages to peers and services are held back after `init`. Replies are not held back.
///
/// If a node sends a message to a participant that is not yet registered, Maelstrom permanently stops reading the
/// sender's output (protocol §1.2). The first client request releases the messages early, because clients start only
/// after all nodes have replied to `init`.
pub const SETTLE: Duration = Duration::from_millis(500);

/// Maximum total size, in bytes, of the messages buffered before `init`. Further messages are dropped. With 25 nodes,
/// Maelstrom delivers about twenty messages before `init`.
pub const MAX_EARLY: usize = 1 << 20;

/// Maximum number of nodes in a cluster. It bounds the memory that a node uses for its peers.
pub const MAX_NODES: usize = 1 << 14;

/// Maximum length of a JSON-escaped node ID, in bytes. It bounds the size of a message's envelope.
pub const MAX_NODE_ID: usize = 1 << 10;

/// The interface through which a host drives a node. It is usually implemented by an [`Engine`].
pub trait StateMachine {
    /// Handles the newline-terminated lines in `buffer[..lines]`. `lines` is a length in bytes, and is never 0.
    ///
    /// The lines may be overwritten. They are followed by at least [`PADDING`] bytes, which may belong to the next line
    /// and must be left unchanged.
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time);

    /// Like [`on_lines`](Self::on_lines), but may stop after any line once the output holds `max_output` bytes or more.
    /// Returns the length of the lines that were handled, of which there is at least one. The remaining lines must be
    /// left unchanged, because the host passes them again when it has written the output.
    ///
    /// The default handles all lines.
    fn on_lines_until_full(&mut self, buffer: &mut [u8], lines: usize, now: Time, _max_output: usize) -> usize {
        self.on_lines(buffer, lines, now);
        lines
    }

    /// Handles all deadlines at or before `now`.
    fn on_deadline(&mut self, now: Time);

    /// Returns the time at which [`on_deadline`](Self::on_deadline) must next be called, if any.
    fn next_deadline(&self) -> Option<Time>;

    /// Returns the output buffer. The state machine appends complete lines, and the host writes and removes them.
    fn output(&mut self) -> &mut Vec<u8>;

    /// Returns the data that must be durable before the output is written, or `None` if there is no storage.
    fn unsaved(&mut self) -> Option<&mut Batch> {
        None
    }

    /// Returns the lines of the facts that the node has reported, or `None` if it cannot report any. The host removes
    /// them, and passes them on once the [unsaved](Self::unsaved) data is durable.
    fn facts(&mut self) -> Option<&mut Vec<u8>> {
        None
    }

    /// Called when a commit fails. The output from offset `start` onward depends on the failed commit and must not be
    /// sent. The process exits after writing the remaining output.
    fn on_unstored(&mut self, start: usize) {
        self.output().truncate(start);
    }

    /// Receives a waker that ends the host's wait for input. The host then asks for the next deadline again.
    #[doc(hidden)]
    fn set_waker(&mut self, _: Waker) {}

    /// Returns whether a request without a reply could still get one.
    #[doc(hidden)]
    fn owes_replies(&self) -> bool {
        false
    }

    /// Called once the input has ended and the host handles no further deadlines. The host then writes the output.
    #[doc(hidden)]
    fn on_exit(&mut self) {}

    /// Called after a panic in the wake-up whose output begins at offset `start`. The host discards the unsaved data,
    /// writes the output and the facts that this method leaves in place, and resumes the panic.
    #[doc(hidden)]
    fn on_panic(&mut self, start: usize) {
        self.output().truncate(start);
        self.facts().into_iter().for_each(Vec::clear);
    }

    /// Returns a human-readable dump of the state, for debugging.
    fn debug(&self) -> String {
        String::new()
    }

    /// Called when a line of `length` bytes was skipped because it exceeds [`MAX_LINE`]. Logs an error by default.
    fn on_oversize(&mut self, length: u64) {
        log::error!("skipped a line of {length} bytes: the limit is {MAX_LINE} bytes");
    }
}

/// The configuration that a host provides when it starts a node.
#[derive(Debug)]
pub struct EngineConfig<O> {
    /// The wall-clock time at startup, in microseconds.
    pub incarnation: u64,
    /// A seed for the node's random choices.
    pub seed: u64,
    /// The node's parsed command line.
    pub options: O,
}

/// Runs a node and manages its pending calls, timers and output.
///
/// To test one node, use [`TestNode`](crate::testing::TestNode), which drives an engine.
#[derive(Debug)]
pub struct Engine<N: Node> {
    node: Option<N>,
    config: EngineConfig<N::Options>,
    /// The data persisted by earlier incarnations. It is passed to the node when `init` arrives.
    stored: Stored,
    out: Outbox<N>,
    reader: Reader,
    /// Lines that arrived before `init`.
    early: Vec<u8>,
    /// Whether the lines in `early` are being replayed.
    replaying: bool,
    /// Whether the node has logged that it is waiting for `init`.
    has_asked_for_init: bool,
    /// The keys for which the node has logged an unusable ID.
    warned_id_keys: Vec<&'static str>,
}

impl<N: Node> Engine<N> {
    /// Creates an engine without storage. The node starts when `init` arrives.
    #[must_use]
    pub fn new(config: EngineConfig<N::Options>) -> Self {
        Self::with(config, Stored::default(), None)
    }

    /// Creates an engine with storage. The node starts from `stored` when `init` arrives.
    #[must_use]
    pub fn durable(config: EngineConfig<N::Options>, stored: Stored) -> Self {
        Self::with(config, stored, Some(Batch::default()))
    }

    fn with(config: EngineConfig<N::Options>, stored: Stored, unsaved: Option<Batch>) -> Self {
        // Call IDs must differ from those of earlier incarnations, whose responses may still arrive. A host may pass
        // any incarnation, so the IDs start at 0 if the incarnation is too large for a `msg_id`.
        let first_call = i64::try_from(config.incarnation).unwrap_or_default();
        let seed = config.seed;
        Self {
            node: None,
            config,
            stored,
            out: Outbox::new(first_call, seed, unsaved),
            reader: Reader::default(),
            early: Vec::new(),
            replaying: false,
            has_asked_for_init: false,
            warned_id_keys: Vec::new(),
        }
    }

    /// Returns the node, or `None` before `init`.
    #[must_use]
    pub const fn node(&self) -> Option<&N> {
        self.node.as_ref()
    }

    /// Returns the counts of unusual events.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.out.counters()
    }

    /// Drops the node with its calls, timers and output, and waits for `init` again. Only the options stay. The new
    /// node has storage if there is `stored` data.
    pub(crate) fn restart(&mut self, incarnation: u64, seed: u64, stored: Option<Stored>) {
        self.node = None;
        (self.config.incarnation, self.config.seed) = (incarnation, seed);
        self.out = Outbox::new(incarnation.cast_signed(), seed, stored.as_ref().map(|_| Batch::default()));
        self.stored = stored.unwrap_or_default();
    }

    /// Stops holding messages back, without waiting for [`SETTLE`].
    pub(crate) fn settle(&mut self) {
        self.node.iter_mut().for_each(|node| settle(node, &mut self.out));
    }

    fn on_line(&mut self, buffer: &mut [u8], len: usize) {
        let before_init = self.node.is_none();
        let kept = self.early.len();
        if before_init {
            self.early.extend_from_slice(&buffer[..len]);
            self.early.push(b'\n');
        }
        let Self { node, config, stored, out, reader, replaying, has_asked_for_init, warned_id_keys, .. } = self;
        // A request that arrived before this node's `init` does not prove that the other nodes are initialized.
        let implies_all_registered = !*replaying;
        let on_message = |message: &Message<'_>| {
            if message.has_unusable_id {
                warn_of_unusable_ids(message, warned_id_keys);
            }
            let handled = on_message(node, (config, stored), out, implies_all_registered, message);
            if matches!(handled, Handled::BeforeInit) && !*has_asked_for_init {
                *has_asked_for_init = ask_for_init(message);
            }
            handled
        };
        let read = reader.read(buffer, len, |message| message.map(on_message));
        match read {
            Ok(Handled::Yes) => {}
            Ok(Handled::BeforeInit) if self.early.len() <= MAX_EARLY => return,
            Ok(Handled::BeforeInit) => {
                self.out.counters_mut().early_dropped += 1;
                log::warn!("dropped a message: more than {MAX_EARLY} bytes arrived before init");
            }
            Err(why) => self.unreadable(&buffer[..len], &why),
        }
        if before_init {
            self.early.truncate(kept);
            if self.node.is_some() {
                // Free the parser's buffers: `init` lists all nodes, and few later lines are as long.
                self.reader = Reader::default();
                self.replay();
            }
        }
    }

    /// Handles the lines that arrived before `init`.
    fn replay(&mut self) {
        let mut early = std::mem::take(&mut self.early);
        let len = early.len();
        early.resize(len + PADDING, 0);
        self.replaying = true;
        self.handle(&mut early, len, usize::MAX);
        self.replaying = false;
    }

    /// Handles lines until the output holds `max_output` bytes, and returns the length of those that were handled.
    fn handle(&mut self, buffer: &mut [u8], len: usize, max_output: usize) -> usize {
        let mut start = 0;
        while let Some(end) = memchr(b'\n', &buffer[start..len]) {
            let line = end - usize::from(end > 0 && buffer[start + end - 1] == b'\r');
            if line > 0 {
                self.out.checkpoint();
                self.on_line(&mut buffer[start..], line);
            }
            start += end + 1;
            if self.out.lines().len() >= max_output {
                break;
            }
        }
        start
    }

    #[cold]
    fn unreadable(&mut self, line: &[u8], why: &Unreadable) {
        self.out.counters_mut().unreadable += 1;
        log::error!("skipped a line of {} bytes ({why}): {}", line.len(), Quote::of(line));
    }
}

impl<N: Node> StateMachine for Engine<N> {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        self.on_lines_until_full(buffer, lines, now, usize::MAX);
    }

    fn on_lines_until_full(&mut self, buffer: &mut [u8], lines: usize, now: Time, max_output: usize) -> usize {
        self.out.on_lines(now);
        self.handle(buffer, lines, max_output)
    }

    fn on_deadline(&mut self, now: Time) {
        let Self { node, out, .. } = self;
        let Some(node) = node else { return };
        // Bound the loop, so that a handler that keeps setting zero-delay timers cannot starve the input.
        for _ in 0..out.on_deadline(now) {
            out.checkpoint_before_timer();
            match out.next_due() {
                Some(Due::Timer(timer)) => node.on_timer(timer, out),
                Some(Due::Call(id)) => {
                    if let Some((call, response)) = out.expire(id) {
                        node.on_response(call, response, out);
                    }
                }
                Some(Due::Unsent(id, why)) => {
                    if let Some((call, response)) = out.unsent(id, why) {
                        node.on_response(call, response, out);
                    }
                }
                Some(Due::Retry(id)) => out.retry(id),
                Some(Due::Settled) => settle(node, out),
                None => break,
            }
        }
    }

    fn next_deadline(&self) -> Option<Time> {
        self.out.next_deadline()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        self.out.lines()
    }

    fn unsaved(&mut self) -> Option<&mut Batch> {
        self.out.unsaved()
    }

    fn facts(&mut self) -> Option<&mut Vec<u8>> {
        Some(self.out.facts())
    }

    /// Discards the output that depends on the failed commit, and sends an error to each client whose reply was
    /// discarded.
    fn on_unstored(&mut self, start: usize) {
        let Self { node, out, reader, .. } = self;
        let lost = out.lines().split_off(start);
        for line in lost.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let mut buffer = [line, &[0; PADDING]].concat();
            let client = reader.read(&mut buffer, line.len(), |reply| {
                let Message { dest, in_reply_to, .. } = reply.ok()?;
                out.reply_to(dest, Some((*in_reply_to)?)).filter(|to| to.peer().is_none())
            });
            if let Some(client) = client {
                out.reply_storage_failed(client);
            }
        }
        if let Some(node) = node {
            node.on_unstored(out);
        }
    }

    fn set_waker(&mut self, waker: Waker) {
        self.out.set_host_waker(waker);
    }

    fn owes_replies(&self) -> bool {
        self.out.owes_replies()
    }

    fn on_exit(&mut self) {
        self.out.close();
        if !self.early.is_empty() && !self.has_asked_for_init {
            log::warn!("stdin has ended without an init message, so no message was handled");
        }
    }

    fn on_panic(&mut self, start: usize) {
        self.out.roll_back(start);
    }

    fn debug(&self) -> String {
        self.node.as_ref().map_or_else(|| "waiting for init".to_owned(), |node| format!("{node:#?}"))
    }
}

enum Handled {
    Yes,
    BeforeInit,
}

fn on_message<N: Node>(
    node: &mut Option<N>,
    start: (&EngineConfig<N::Options>, &mut Stored),
    out: &mut Outbox<N>,
    implies_all_registered: bool,
    message: &Message<'_>,
) -> Handled {
    let Some(running) = node else {
        if message.kind != "init" {
            return Handled::BeforeInit;
        }
        *node = on_init(start, out, message);
        return Handled::Yes;
    };
    if let Some(id) = message.in_reply_to {
        if let Some((call, response)) = out.on_response(id, response(message)) {
            running.on_response(call, response, out);
        }
        return Handled::Yes;
    }
    let Some(from) = sender(out, message) else { return Handled::Yes };
    if implies_all_registered && !out.is_settled() && from.peer().is_none() && message.kind != "init" {
        settle(running, out);
    }
    out.output().unanswered.before_handler(&from);
    match N::Request::decode(message.kind, message.body) {
        Ok(request) => {
            running.on_request(from, request, out);
            out.output().unanswered.after_handler(&from);
        }
        Err(DecodeError::UnknownType) if message.kind == "init" => out.answer_repeated_init(from),
        Err(why) => reject(out, from, message, why),
    }
    Handled::Yes
}

/// Logs that a message has to wait for `init`, and returns whether it did. It is normal that peers start earlier and
/// that replies outlive a process, so those messages wait in silence.
#[cold]
fn ask_for_init(message: &Message<'_>) -> bool {
    let is_from_peer = message.src.strip_prefix('n').is_some_and(|number| number.parse::<u32>().is_ok());
    let is_unusual = !is_from_peer && message.in_reply_to.is_none();
    if is_unusual {
        let (kind, me) = (Quote::of(message.kind), Quote::of(message.dest));
        let body = format!(r#"{{"type":"init","msg_id":1,"node_id":{me},"node_ids":[{me}]}}"#);
        let init = format!(r#"{{"src":"c0","dest":{me},"body":{body}}}"#);
        log::warn!("the {kind} request is waiting for an init message, such as {init}");
    }
    is_unusual
}

/// Logs the message's IDs that are not integers, at most once for each key.
#[cold]
fn warn_of_unusable_ids(message: &Message<'_>, warned_keys: &mut Vec<&'static str>) {
    for (key, consequence) in [("msg_id", "gets no reply"), ("in_reply_to", "is handled as a request")] {
        let Some(id) = message.body.get(key) else { continue };
        // Many serializers write an absent field as `null`.
        let is_usable = id.as_i64().is_some() || id.is_null();
        if is_usable || warned_keys.contains(&key) {
            continue;
        }

        warned_keys.push(key);
        log::warn!(
            "ignored the {key} {} from {} because it is not a signed 64-bit integer; such a message {consequence} \
             (logged only once)",
            ErrorText(&format!("{id:?}")),
            Quote::of(message.src)
        );
    }
}

/// Releases the messages held back for peers and services, and calls [`Node::on_settled`] unless it has already been
/// called.
#[cold]
fn settle<N: Node>(node: &mut N, out: &mut Outbox<N>) {
    if out.settle() {
        node.on_settled(out);
    }
}

fn response<'a>(message: &Message<'a>) -> Response<'a> {
    if message.kind == "error" {
        let code = message.body.get("code").and_then(Json::as_u64).unwrap_or(ErrorCode::CRASH.0);
        let text = message.body.get("text").and_then(Json::as_str).unwrap_or_default();
        Response::Error { code: ErrorCode(code), text }
    } else {
        Response::Reply { kind: message.kind, body: message.body }
    }
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "the caller can then build the reply address in place")]
fn sender<N: Node>(out: &mut Outbox<N>, message: &Message<'_>) -> Option<ReplyTo> {
    let from = out.reply_to(message.src, message.msg_id);
    if from.is_none() {
        drop_message(out, message);
    }
    from
}

#[cold]
fn drop_message<N: Node>(out: &mut Outbox<N>, message: &Message<'_>) {
    out.counters_mut().rejected += 1;
    let (kind, src) = (Quote::of(message.kind), Quote::of(message.src));
    log::error!("dropped a {kind} message because the sender's ID is too long: {src}");
}

#[cold]
fn reject<N: Node>(out: &mut Outbox<N>, from: ReplyTo, message: &Message<'_>, why: DecodeError) {
    out.counters_mut().rejected += 1;
    let kind = Quote::of(message.kind);
    let (code, text) = match why {
        DecodeError::UnknownType => {
            (ErrorCode::NOT_SUPPORTED, format!("this node does not know messages of type {kind}"))
        }
        DecodeError::Malformed(why) => (ErrorCode::MALFORMED_REQUEST, format!("malformed {kind} request: {why}")),
    };
    log::warn!("rejected a message from {}: {}", Quote::of(message.src), ErrorText(&text));
    // Never reply to an error with an error, or two nodes could exchange errors forever.
    if message.kind == "error" {
        out.output().unanswered.remove(&from);
    } else {
        out.reply_error(from, code, &text);
    }
}

#[cold]
fn on_init<N: Node>(
    (config, stored): (&EngineConfig<N::Options>, &mut Stored),
    out: &mut Outbox<N>,
    message: &Message<'_>,
) -> Option<N> {
    // Escaping allocates, and turns a byte into at most six (`\u001f`), so short IDs are accepted without it.
    let is_too_long = |id: &str| id.len() > MAX_NODE_ID / 6 && escaped(id).len() > MAX_NODE_ID;
    if is_too_long(message.dest) {
        out.counters_mut().rejected += 1;
        log::error!("dropped an init message: the node ID exceeds {MAX_NODE_ID} bytes: {}", Quote::of(message.dest));
        return None;
    }
    out.set_names(Names::without_peers(message.dest));
    let from = sender(out, message)?;
    let ids = message.body.get("node_ids").and_then(|ids| ids.to::<Vec<Box<str>>>().ok());
    let id = message.body.get("node_id").and_then(Json::as_str);
    let (Some(id), Some(ids)) = (id, ids) else {
        let why = DecodeError::Malformed("node_id must be a string and node_ids an array of strings".into());
        reject(out, from, message, why);
        return None;
    };
    if ids.len() > MAX_NODES || ids.iter().any(|id| is_too_long(id)) {
        let why = format!("at most {MAX_NODES} nodes, and {MAX_NODE_ID} bytes in the id of each, can be kept");
        reject(out, from, message, DecodeError::Malformed(why));
        return None;
    }
    let names = Names::new(id, &ids);
    let Some(me) = names.peer(id) else {
        reject(out, from, message, DecodeError::Malformed("node_id must be one of node_ids".into()));
        return None;
    };
    out.set_names(names);
    out.settle_after(SETTLE);
    let EngineConfig { incarnation, seed, options } = config;
    if let Some(unsaved) = out.unsaved() {
        let owner = format!("{} node {id} of {}", N::KIND, ids.join(" ")).trim_start().to_owned();
        unsaved.claim(owner, N::can_have_stored(stored));
    }
    let stored = std::mem::take(stored);
    let context = NodeContext { me, nodes: &ids, incarnation: *incarnation, seed: *seed, options, stored: &stored };
    Some(out.answer_init(from, |out| N::start(&context, out)))
}

/// The former name of [`EngineConfig`].
#[deprecated(note = "renamed to `EngineConfig`")]
pub type Birth<O> = EngineConfig<O>;
