//! Reads the fields of facts, and looks up the messages, operations and faults that they refer to.

use serde_json::Value;

use super::bodies::Wanted;
use super::{Op, Oracle};

/// Typed access to the members of a JSON object. A missing member or a wrong type panics.
pub(super) trait Fields {
    fn text(&self, name: &str) -> &str;
    fn int(&self, name: &str) -> i64;
    fn count(&self, name: &str) -> usize;
    fn list(&self, name: &str) -> &[Value];
    /// Parses a member that holds JSON text.
    fn parsed(&self, name: &str) -> Value;
}

impl Fields for Value {
    fn text(&self, name: &str) -> &str {
        self[name].as_str().unwrap_or_else(|| panic!("{name} is not a string: {self}"))
    }

    fn int(&self, name: &str) -> i64 {
        self[name].as_i64().unwrap_or_else(|| panic!("{name} is not an integer: {self}"))
    }

    fn count(&self, name: &str) -> usize {
        usize::try_from(self.int(name)).unwrap_or_else(|_| panic!("{name} is negative: {self}"))
    }

    fn list(&self, name: &str) -> &[Value] {
        self[name].as_array().unwrap_or_else(|| panic!("{name} is not an array: {self}"))
    }

    fn parsed(&self, name: &str) -> Value {
        serde_json::from_str(self.text(name)).unwrap_or_else(|error| panic!("{name}: {error}: {self}"))
    }
}

/// Returns whether `text` is the value's JSON, or that JSON with parts replaced by an ellipsis.
pub(super) fn is_excerpt(text: &str, value: &Value) -> bool {
    let whole = value.to_string();
    if !text.contains('…') {
        return text == whole;
    }
    // An excerpt keeps some characters of the whole, in their order.
    let mut rest = whole.chars();
    text.chars().all(|kept| kept == '…' || rest.any(|other| other == kept))
}

/// Returns whether a value is an array that contains this element.
pub(super) fn contains(list: &Value, element: &Value) -> bool {
    list.as_array().is_some_and(|all| all.contains(element))
}

pub(super) fn id_of(message: &Value) -> i64 {
    message.int("id")
}

/// Returns the time and name of each of a message's fates, such as `delivered` or `lost`.
pub(super) fn fates(message: &Value) -> impl Iterator<Item = (&Value, &str)> {
    message.list("fates").iter().map(|fate| (&fate[0], fate[1].as_str().expect("a name")))
}

/// The explanation to which a fact belongs.
pub(super) struct Context<'a> {
    pub(super) wanted: Option<&'a Wanted>,
    pub(super) key: Option<&'a str>,
    pub(super) steps: &'a [Value],
    /// The index of the step being checked, or 0 for a hint.
    pub(super) step_index: usize,
}

impl Context<'_> {
    pub(super) fn value(&self) -> &Wanted {
        self.wanted.expect("the explanation has a value")
    }

    pub(super) fn step(&self) -> &Value {
        &self.steps[self.step_index]
    }

    pub(super) fn earlier(&self) -> &[Value] {
        &self.steps[..self.step_index]
    }

    /// Returns the first step with this claim, starting at the current step.
    pub(super) fn next(&self, claim: &str) -> Option<&Value> {
        self.steps[self.step_index..].iter().find(|step| step["claim"] == *claim)
    }

    pub(super) fn next_time(&self, claim: &str) -> i64 {
        self.next(claim).map_or(i64::MAX, |step| step.int("time_us"))
    }

    /// Returns the steps about successful operations.
    pub(super) fn acknowledgments(&self) -> impl DoubleEndedIterator<Item = &Value> {
        self.steps.iter().filter(|step| step["claim"] == "operation" && step["kind"] == "ok")
    }
}

impl Oracle {
    pub(super) fn sent_us(&self, message: &Value) -> i64 {
        self.us(&message["sent"])
    }

    pub(super) fn has_arrived(&self, message: &Value) -> bool {
        self.deliveries(message).next().is_some()
    }

    /// Looks up a `{message, time_us}` reference, and checks that this node sent the message at that time.
    pub(super) fn sent_by(&self, node: &str, reference: &Value) -> Option<&Value> {
        let message = self.message(&reference["message"]);
        let is_match = message["src"] == *node && reference["time_us"] == self.sent_us(message);
        is_match.then_some(message)
    }

    /// Returns the invocation and completion of the operation that completes at this index.
    pub(super) fn indexed(&self, index: &Value) -> Option<(&Op, &Op)> {
        self.pairs().find(|(_, end)| *index == end.index)
    }

    /// Returns the completion of a client operation by its index.
    pub(super) fn completion(&self, index: &Value) -> Option<&Op> {
        self.indexed(index).map(|(_, completion)| completion)
    }

    /// Returns the successful operations with this name.
    pub(super) fn successful<'s>(&'s self, f: &'s str) -> impl DoubleEndedIterator<Item = &'s Op> + Clone {
        self.ops.iter().filter(move |op| op.f == f && op.kind == "ok")
    }

    /// Returns the times at which a node was `killed` or `started`. A restart is over only at its completion.
    pub(super) fn outages(&self, node: &str, event: &str) -> impl Iterator<Item = i64> {
        let named = format!("\"{node}\" :{event}");
        let completions = self.ops.iter().filter(move |op| op.process.is_none() && op.value.contains(&named));
        completions.map(move |op| if event == "started" { op.us } else { self.fault_start(op) })
    }

    /// Returns the time at which a fault was invoked, and thus took effect. In real time, its `completion` is later.
    pub(super) fn fault_start(&self, completion: &Op) -> i64 {
        let is_invocation = |op: &&Op| op.process.is_none() && op.f == completion.f && op.index < completion.index;
        self.ops.iter().rfind(is_invocation).expect("a fault has two entries").us
    }

    /// Returns whether the history contains both the kill and the restart of an outage.
    pub(super) fn is_restart(&self, outage: &Value) -> bool {
        let is_at = |event: &str, time: &str| self.outages(outage.text("node"), event).any(|us| outage[time] == us);
        outage["stop"] == "killed" && is_at("killed", "from_us") && is_at("started", "to_us")
    }

    /// Returns the first reply to a request, unless its `msg_id` was reused first. A restarted node reuses message IDs.
    pub(super) fn reply_to(&self, request: &Value) -> Option<&Value> {
        let first = self.messages.partition_point(|message| id_of(message) <= id_of(request));
        let msg_id = request["body"].get("msg_id")?;
        let src = &request["src"];
        let dest = &request["dest"];
        let reuses_id =
            |other: &&Value| other["src"] == *src && other["dest"] == *dest && other["body"]["msg_id"] == *msg_id;
        let until_reuse = self.messages[first..].iter().take_while(|other| !reuses_id(other));
        let mut replies = until_reuse.filter(|reply| reply["src"] == *dest && reply["dest"] == *src);
        replies.find(|reply| reply["body"]["in_reply_to"] == *msg_id)
    }

    /// Returns the messages between servers that carry the value being explained.
    pub(super) fn carriers(&self, context: &Context<'_>) -> impl Iterator<Item = &Value> {
        self.between_servers().filter(|message| self.carries(message, context.value()))
    }

    /// Returns the time at which a node first received the value being explained.
    pub(super) fn first_had(&self, node: &str, context: &Context<'_>) -> Option<i64> {
        let incoming = self.messages.iter().filter(|it| it["dest"] == *node && self.carries(it, context.value()));
        incoming.flat_map(|message| self.deliveries(message)).min()
    }
}
