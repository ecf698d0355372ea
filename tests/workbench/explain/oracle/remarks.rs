//! Checks the facts in remarks, the steps of an explanation whose claim is `remark`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::facts::{Context, Fields as _, contains, fates, id_of, is_excerpt};
use super::{Op, Oracle};

/// The remarks that a run's files can neither prove nor refute: rules, file references, counts of omitted steps, and
/// results of the checkers and experiments, which have their own oracles.
pub(super) const UNCHECKABLE: [&str; 8] = [
    "note",
    "journal-incomplete",
    "log-file",
    "output-rule",
    "more-failures",
    "own-sockets",
    "possible-values",
    "cycle",
];

/// Returns whether one message is the reply to another.
fn is_reply_to(reply: &Value, request: &Value) -> bool {
    let is_back = reply["src"] == request["dest"] && reply["dest"] == request["src"];
    is_back && reply["body"]["in_reply_to"] == request["body"]["msg_id"]
}

fn is_ignored(message: &Value) -> bool {
    fates(message).any(|(_, fate)| fate == "ignored")
}

/// Returns the log, offset and value of every entry that an operation polled.
fn polled(op: &Op) -> Vec<(String, Value, Value)> {
    let value = op.json();
    let steps = value.as_array().into_iter().flatten().filter(|step| step[0] == "poll");
    let logs = steps.flat_map(|step| step[1].as_object().into_iter().flatten());
    let pairs = logs.flat_map(|(key, pairs)| pairs.as_array().into_iter().flatten().map(move |pair| (key, pair)));
    pairs.map(|(key, pair)| (key.clone(), pair[0].clone(), pair[1].clone())).collect()
}

#[derive(Clone, Copy, PartialEq)]
enum StepAccess {
    Read,
    Write,
}

/// The micro-operation at one end of a dependency.
struct CitedStep<'a> {
    fact: &'a Value,
    transaction: &'a Op,
    /// The index in the transaction, or `None` if the fact cites no micro-operation.
    position: Option<u64>,
}

impl CitedStep<'_> {
    /// Checks that the micro-operation, if one is cited, reads or writes the version in a field of the fact.
    fn is(&self, expected: StepAccess, version_field: &str) -> bool {
        let Some(position) = self.position else { return true };
        let micro_op = &self.transaction.json()[usize::try_from(position).expect("fits in usize")];
        let [verb, key, value] = [&micro_op[0], &micro_op[1], &micro_op[2]];
        let access = if verb == "r" { StepAccess::Read } else { StepAccess::Write };

        // The version of a list is its last element.
        let seen = value.as_array().map_or(value, |list| list.last().unwrap_or(&Value::Null));
        let version = if self.fact[version_field].is_null() { Value::Null } else { self.fact.parsed(version_field) };
        *key == self.fact.parsed("key") && access == expected && *seen == version
    }
}

impl Oracle {
    /// Returns whether a remark's fact is true, or `None` if it refers to something that does not exist.
    pub(super) fn remark_holds(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let step = context.step();
        let log = || self.logs.get(step["node"].as_str()?);
        let mute =
            || self.muted.iter().find(|it| it["node"] == step["node"] && step["time_us"] == self.us(&it["at_ns"]));
        let is_on_node = fact.get("node").zip(step.get("node")).is_none_or(|(one, other)| one == other);

        let holds = match fact.text("type") {
            "stderr" => fact["is_empty"] == log()?.is_empty(),
            "stderr-line" => log()?.lines().any(|written| fact["line"] == written.trim_end()),
            "race-reported" => !log()?.is_empty() && fact["time_us"] == step["time_us"],
            "unanswered-requests" => self.left_unanswered(fact, step),
            "answered-nobody" => self.replied_to_nobody(fact, context),
            "invalid-output" => mute()?["reason"] == fact["reason"] && mute()?["line"] == fact["line"],
            "muted" => mute()?["reason"] == fact["reason"] && fact["time_us"] == step["time_us"],
            "muted-before-answer" => {
                let mut outgoing = self.messages.iter().filter(|it| it["src"] == fact["node"]);
                let was_accepted = outgoing.any(|it| self.sent_us(it) > fact.int("time_us") && !is_ignored(it));
                !was_accepted && fact["time_us"] == self.us(&mute()?["at_ns"])
            }
            "unheard" => self.was_unheard(fact, step)?,
            "exited-before-answer" => self.exited.iter().any(|it| {
                it["node"] == fact["node"] && it["status"] == fact["status"] && fact["time_us"] == self.us(&it["at_ns"])
            }),
            "concurrent-requests" => self.had_concurrent_request(fact, context)?,
            "more-messages" => self.sent_more_messages(fact, context),
            "never-answered" => self.was_never_answered(fact, context)?,
            "cut-off" => self.ops.iter().any(|op| op.f.starts_with("start-") && fact["cut"]["from_us"] == op.us),
            "disk-fault" => self.outages(fact.text("node"), "failing").any(|us| step["time_us"] == us),
            "clock-back" => {
                let jump = format!(":back-us {}}}", fact["back_us"]);
                self.ops.iter().any(|op| step["time_us"] == op.us && op.value.contains(&jump))
            }
            "traffic" => self.had_traffic(fact),
            "outcomes" => fact.list("counts").iter().all(|entry| self.had_outcome(fact.text("node"), entry)),
            "last-arrival" => self.arrived_last(fact, context)?,
            "messages-per-operation" => self.are_counted_by_type(fact),
            "copies" => fact["needed_per_value"] == self.nodes.len() - 1 && fact.int("redundant") <= fact.int("copies"),
            "growing-messages" => self.grew(fact),
            "stale-read" => self.was_stale(fact, context)?,
            "overwrite" => self.was_overwritten(fact)?,
            "acknowledged-adds" => self.were_acknowledged(fact),
            "indeterminate-adds" => {
                let count = |kind: &str| self.ops.iter().filter(|op| op.f == "add" && op.kind == kind).count();
                fact["count"] == count("invoke") - count("ok") - count("fail")
            }
            "polled" => self.is_poll_quoted(fact, context),
            "not-polled" | "in-no-poll" => self.was_not_polled(fact, context),
            "real-time-order" | "dependency" => self.precedes(fact, context)?,
            "checker-line" => {
                fact.list("transactions").iter().all(|it| is_excerpt(it.text("value"), &self.op(it).json()))
            }
            "fork" => self.fork_at(fact, context)?,
            _ => self.journey_holds(fact, context)?,
        };
        Some(is_on_node && holds)
    }

    /// Checks the remarks about the path of a value.
    fn journey_holds(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let until = context.next_time("lacks");
        let is_killed = |node: &str, from: i64| self.outages(node, "killed").any(|us| (from..=until).contains(&us));
        let was_killed = |node: &Value| Some(is_killed(node.as_str()?, self.first_had(node.as_str()?, context)?));
        Some(match fact.text("type") {
            "values-not-visible" | "loss-not-traceable" | "logs-not-visible" => {
                context.wanted.is_none() || self.carriers(context).next().is_none()
            }
            "more-holders" => {
                let listed = context.earlier().iter().filter(|step| step["claim"] == "had").count();
                fact.count("count") + listed == self.holders_through_servers(context)
            }
            "other-messages" => self.got_only_other_messages(fact, context),
            "unknown-source" => self.sent_before_receiving(fact, context)?,
            "not-killed" => {
                let had = context.earlier().iter().rfind(|it| it["claim"] == "had" && it["node"] == fact["node"])?;
                !is_killed(fact.text("node"), had.int("time_us"))
            }
            "holders-killed" => fact.list("nodes").iter().all(|node| was_killed(node) == Some(true)),
            "holders-survived" => fact.list("nodes").iter().all(|node| was_killed(node) == Some(false)),
            "wrong-json-type" => self.returned_wrong_type(fact, context)?,
            "deliveries" => self.were_delivered(fact, context),
            "received" => self.was_received(fact, context),
            "never-acknowledged" => context.acknowledgments().next().is_none(),
            "in-every-read" => self.is_in_every_read(context)?,
            other => panic!("unknown remark: {other}"),
        })
    }

    /// Checks the number of a node's ignored messages, and the details of the first one.
    fn was_unheard(&self, fact: &Value, step: &Value) -> Option<bool> {
        let ignored: Vec<_> = self.messages.iter().filter(|it| it["src"] == step["node"] && is_ignored(it)).collect();
        let first = ignored.first().filter(|it| fact["time_us"] == self.sent_us(it))?;
        Some(
            fact["count"] == ignored.len()
                && first["body"]["type"] == fact["message_type"]
                && first["dest"] == fact["to"],
        )
    }

    /// Checks that another operation on the node overlapped the one being explained.
    fn had_concurrent_request(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let explained = self.op(&context.steps[0]);
        let end = context.steps.last()?["time_us"].as_i64()?;
        let mut others = self.pairs().filter(|(it, _)| it.index != explained.index && fact["node"] == self.node_of(it));
        Some(others.any(|(begin, other)| begin.us <= end && other.us >= explained.us))
    }

    /// Checks that the node sent at least the messages that are listed, plus those that are only counted.
    fn sent_more_messages(&self, fact: &Value, context: &Context<'_>) -> bool {
        let listed = context.earlier().iter().rev();
        let listed = listed.take_while(|it| it["claim"] == "sent" && it["node"] == fact["node"]).count();
        let outgoing = self.between_servers().filter(|it| it["src"] == fact["node"]);
        listed + fact.count("count") <= outgoing.filter(|it| self.sent_us(it) <= fact.int("until_us")).count()
    }

    /// Checks that an earlier step lists the request, and that the node never replied to it.
    fn was_never_answered(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let request = Some(self.message(&fact["request"])).filter(|it| it["dest"] == fact["node"])?;
        let is_listed = context.earlier().iter().any(|it| it["messages"][0] == fact["request"]);
        Some(is_listed && !self.messages.iter().any(|message| is_reply_to(message, request)))
    }

    /// Checks a poll's log and offset, and the quotation of its reply.
    fn is_poll_quoted(&self, fact: &Value, context: &Context<'_>) -> bool {
        let poll = &fact["poll"];
        let body = fact.text("body");
        let [request, reply] = ["request", "reply"].map(|it| self.message(&poll[it]));
        let is_whole = body.parse::<Value>().is_ok_and(|body| body == reply["body"]);
        is_reply_to(reply, request)
            && request["body"]["offsets"][poll.text("log")] == poll["from"]
            && context.key == poll["log"].as_str()
            && (is_whole || is_excerpt(body, &reply["body"]))
    }

    /// Checks that servers kept sending to the node, but that the value did not arrive after this step.
    fn got_only_other_messages(&self, fact: &Value, context: &Context<'_>) -> bool {
        let step = context.step();
        let mut later = self.carriers(context).filter(|it| it["dest"] == fact["node"]);
        let is_delivered = later.any(|it| self.deliveries(it).any(|at| at > step.int("time_us")));
        let mut incoming = self.between_servers().filter(|it| it["dest"] == fact["node"]);
        let has_incoming = incoming.any(|it| self.sent_us(it) >= fact.int("since_us"));
        has_incoming && !is_delivered && (fact["is_visible"] == true || self.carriers(context).next().is_none())
    }

    /// Checks that the node sent the value before any message had brought it.
    fn sent_before_receiving(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let step = context.step();
        let message = self.sent_by(fact.text("node"), &fact["sent"])?;
        let was_received = self.first_had(fact.text("node"), context).is_some_and(|at| at <= self.sent_us(message));
        Some(self.carries(message, context.value()) && step["time_us"] == self.sent_us(message) && !was_received)
    }

    /// Checks that a read returned the value only with quotes added or removed.
    fn returned_wrong_type(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let read = Some(self.op(context.next("lacks")?)).filter(|op| fact["node"] == self.node_of(op))?.json();
        let is_alike = fact.text("returned").trim_matches('"') == fact.text("value").trim_matches('"');
        Some(is_alike && contains(&read, &fact.parsed("returned")) && !contains(&read, &fact.parsed("value")))
    }

    /// Checks that each cited message brought the value to the node.
    fn was_received(&self, fact: &Value, context: &Context<'_>) -> bool {
        let step = context.step();
        let from = fact.list("from");
        let is_right = |reference: &Value| {
            let it = self.message(&reference["message"]);
            let is_between = it["src"] == reference["node"] && it["dest"] == fact["node"];
            is_between && self.carries(it, context.value()) && self.has_arrived(it)
        };
        !from.is_empty() && from.iter().all(is_right) && from.iter().map(|it| &it["message"]).eq(step.list("messages"))
    }

    /// Checks that every read that began after the last acknowledgment returned the value.
    fn is_in_every_read(&self, context: &Context<'_>) -> Option<bool> {
        let known = context.acknowledgments().next_back()?.int("time_us");
        let mut reads = self.pairs().filter(|(begin, end)| end.f == "read" && end.kind == "ok" && begin.us > known);
        Some(reads.all(|(_, end)| contains(&end.json(), &context.value().value)))
    }

    fn left_unanswered(&self, fact: &Value, step: &Value) -> bool {
        let requests = self.messages.iter().filter(|it| it["dest"] == fact["node"] && !self.is_server(&it["src"]));
        let left =
            requests.filter(|it| self.has_arrived(it) && !self.messages.iter().any(|reply| is_reply_to(reply, it)));
        let mut replies = self.messages.iter().filter(|it| it["src"] == fact["node"] && !self.is_server(&it["dest"]));
        let is_silent = replies.all(|it| self.sent_us(it) <= step.int("time_us"));
        fact["count"] == left.count() && (is_silent || fact["is_silent"] == false)
    }

    fn replied_to_nobody(&self, fact: &Value, context: &Context<'_>) -> bool {
        let is_stuck = |waiting: &Value| {
            let call = self.message(&waiting["messages"][0]);
            let mut later = self.messages.iter().filter(|it| it["src"] == call["src"] && id_of(it) > id_of(call));
            let is_silent = later.all(|message| message["body"]["in_reply_to"].is_null());
            is_silent && self.reply_to(call).is_none() && contains(&fact["nodes"], &call["src"])
        };
        fact.list("nodes").len() == context.step_index && context.earlier().iter().all(is_stuck)
    }

    fn had_traffic(&self, fact: &Value) -> bool {
        let end = if fact["is_sender"] == true { "src" } else { "dest" };
        let is_match = |it: &&Value| it[end] == fact["node"] && it["body"]["type"] == fact["message_type"];
        let all: Vec<_> = self.messages.iter().filter(is_match).filter(|it| !is_ignored(it)).collect();
        fact["count"] == all.len() && fact["arrived"] == all.iter().filter(|it| self.has_arrived(it)).count()
    }

    fn had_outcome(&self, node: &str, entry: &Value) -> bool {
        let operations =
            || self.ops.iter().filter(|op| op.process.is_some() && self.node_of(op) == node && entry["f"] == op.f);
        let count = |kind: &str| operations().filter(|op| op.kind == kind).count();
        match entry.text("outcome") {
            "unfinished" => {
                let completed = operations().filter(|op| op.kind != "invoke").count();
                entry["count"] == count("invoke") - completed
            }
            kind => entry["count"] == count(kind),
        }
    }

    /// Counts the servers that first received the value from another server.
    fn holders_through_servers(&self, context: &Context<'_>) -> usize {
        let mut first: BTreeMap<&str, (i64, bool)> = BTreeMap::new();
        for message in
            self.messages.iter().filter(|it| self.is_server(&it["dest"]) && self.carries(it, context.value()))
        {
            let is_server = self.is_server(&message["src"]);
            for at in self.deliveries(message) {
                let entry = first.entry(message.text("dest")).or_insert((at, is_server));
                *entry = (*entry).min((at, is_server));
            }
        }
        first.values().filter(|(_, is_server)| *is_server).count()
    }

    fn were_delivered(&self, fact: &Value, context: &Context<'_>) -> bool {
        // The first step is about the add, and a node may send the value as soon as it has the request.
        let add = self.op(&context.steps[0]);
        let is_request = |op: &&Op| op.kind == "invoke" && op.process == add.process && op.index <= add.index;
        let since = self.ops.iter().rfind(is_request).expect("the add was invoked").us;
        let span = since..=context.next_time("lacks");
        let later = self.between_servers().filter(|it| it["dest"] == fact["node"] && span.contains(&self.sent_us(it)));
        let later: Vec<_> = later.collect();
        let with = |fate: &str| later.iter().filter(|it| fates(it).any(|(_, other)| other == fate)).count();
        let counts = [later.len(), with("delivered"), with("refused"), with("lost")];
        let has_failed = |id: &Value| later.iter().any(|it| it["id"] == *id && !self.has_arrived(it));
        let are_counted = ["count", "arrived", "refused", "lost"].map(|it| fact.count(it)) == counts;
        are_counted && fact["since_us"] == since && fact.list("failed").iter().all(has_failed)
    }

    fn were_acknowledged(&self, fact: &Value) -> bool {
        let mut by_node: BTreeMap<&str, (usize, i64)> = BTreeMap::new();
        for add in self.successful("add") {
            let (adds, sum) = by_node.entry(self.node_of(add)).or_default();
            *adds += 1;
            *sum += add.value.parse::<i64>().expect("a number");
        }
        let shares = by_node.iter().map(|(node, (adds, sum))| json!({"node": node, "adds": adds, "sum": sum}));
        fact["shares"] == shares.collect::<Value>() && fact["sum"] == by_node.values().map(|(_, sum)| sum).sum::<i64>()
    }

    fn was_not_polled(&self, fact: &Value, context: &Context<'_>) -> bool {
        let polls: Vec<_> =
            self.successful("poll").chain(self.successful("txn")).map(polled).filter(|it| !it.is_empty()).collect();
        let is_match = |(log, offset, message): &(String, Value, Value)| {
            let is_at_offset = context.key == Some(log) && (fact["offset"].is_null() || fact["offset"] == *offset);
            is_at_offset && message.to_string().trim_matches('"') == fact.text("value")
        };
        fact.get("polls").is_none_or(|count| *count == polls.len()) && !polls.iter().flatten().any(is_match)
    }

    /// Returns the transaction that an explanation labels `T<number>`.
    fn transaction(&self, number: usize, context: &Context<'_>) -> Option<&Op> {
        context.steps.iter().filter(|step| step["claim"] == "operation").nth(number - 1).map(|step| self.op(step))
    }

    /// Checks an edge between two transactions, which is either their order in real time or a dependency.
    fn precedes(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let end = |it: &Value| self.transaction(it.count("number"), context).filter(|op| it["op"] == op.index);
        let before = end(&fact["before"])?;
        let after = end(&fact["after"])?;
        if fact["type"] == "real-time-order" {
            let (begin, _) = self.indexed(&fact["after"]["op"])?;
            let are_times_right = fact["ended_us"] == before.us && fact["began_us"] == begin.us;
            return Some(are_times_right && before.us <= begin.us && before.index < begin.index);
        }

        let source = CitedStep { fact, transaction: before, position: fact["micro_ops"][0].as_u64() };
        let target = CitedStep { fact, transaction: after, position: fact["micro_ops"][1].as_u64() };
        Some(match fact.text("kind") {
            "process" => before.process == after.process && before.index < after.index,
            "ww" => source.is(StepAccess::Write, "value") && target.is(StepAccess::Write, "next"),
            "wr" => source.is(StepAccess::Write, "value") && target.is(StepAccess::Read, "value"),
            "rw" => {
                source.is(StepAccess::Read, "value")
                    && (fact["value"] == fact["next"] || target.is(StepAccess::Write, "next"))
            }
            other => panic!("unknown dependency: {other}"),
        })
    }

    /// Checks that `T1` and `T2` read lists that first differ in the fact's elements.
    fn fork_at(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let lists = |number: usize| {
            let steps = self.transaction(number, context)?.json();
            let reads = steps.as_array()?.iter().filter(|step| step[0] == "r");
            Some(reads.filter_map(|step| step[2].as_array().cloned()).collect::<Vec<_>>())
        };
        let ones = lists(1)?;
        let others = lists(2)?;
        let is_fork = |one: &[Value], other: &[Value]| {
            let first = one.iter().zip(other).find(|(a, b)| a != b);
            first.is_some_and(|(a, b)| fact["elements"] == json!([a.to_string(), b.to_string()]))
        };
        Some(ones.iter().any(|one| others.iter().any(|other| is_fork(one, other))))
    }
}
