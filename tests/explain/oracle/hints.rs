//! Hints: each names a known pattern, and its evidence is counted again. A hint may count less than there is, as some
//! look at one key or one window of time, but never more.

use std::collections::BTreeMap;

use serde_json::Value;

use super::bodies::SERVICES;
use super::remarks::{Context, id_of, number, parsed, parts, seconds};
use super::{Op, Oracle};

/// Whether a time in words, such as `430 ms`, `0.2 ms` or `1.31 s`, is this one, to its last digit.
fn is_time(words: &str, us: i64) -> bool {
    let (number, unit) = words.split_once(' ').expect("a unit");
    let places = number.split_once('.').map_or("", |(_, places)| places);
    let digit_us = places.chars().fold(if unit == "s" { 1_000_000 } else { 1_000 }, |us, _| us / 10);
    let digits: i64 = number.replace('.', "").parse().expect("a number");
    (digits * digit_us - us).abs() <= digit_us
}

/// A request that a service did not refuse, and when it was handled.
struct Call<'a> {
    at: i64,
    request: &'a Value,
    reply: &'a Value,
}

impl Oracle {
    /// Panics if the evidence of a hint is wrong, or its pattern unknown.
    pub(super) fn hint_holds(&self, hint: &Value, context: &Context<'_>) {
        let [pattern, sentence] = ["pattern", "sentence"].map(|name| hint[name].as_str().expect("text"));
        let is_right = match pattern {
            "no retry after a drop" | "gave up" => self.was_sent_in_vain(sentence, context),
            "not passed on" => self.was_passed_over(sentence, context),
            "reply before replication" => self.was_acknowledged_early(sentence, context),
            "cas to the same value" => Some(self.idle_remark(sentence)),
            "reply after the time-out" => self.was_late(sentence),
            "ids repeat after a restart" => self.gave(sentence, context),
            "ids that look rounded to floats" => self.were_rounded(sentence),
            "read served by a stale replica" | "write acknowledged by one node alone" => self.answered_alone(sentence),
            "read-modify-write race"
            | "init race"
            | "stale answer of a service"
            | "a register that falls"
            | "cas on an old state" => self.services_did(sentence),
            "failed cas ignored" if sentence.starts_with("the read lacks") => self.ignored(sentence),
            "an offset left out" => self.left_out(sentence),
            "offsets before the one asked for" => self.began_early(sentence),
            other => self.mistake_holds(other, sentence, context),
        };
        assert_eq!(is_right, Some(true), "{hint}");
    }

    fn began_early(&self, sentence: &str) -> Option<bool> {
        let pattern = "{} was asked for log {} from offset {} on (message {}), and its answer begins with offset {} \
                       (message {}){}";
        let [node, log, from, request, first, reply, _] = parts(sentence, pattern)?;
        let [request, reply] = [request, reply].map(|id| self.message(&parsed(id)));
        let is_pair = request["dest"] == *node && reply["body"]["in_reply_to"] == request["body"]["msg_id"];
        let is_so =
            request["body"]["offsets"][log] == parsed(from) && reply["body"]["msgs"][log][0][0] == parsed(first);
        Some(is_pair && is_so && number(first) < number(from))
    }

    pub(super) fn left_out(&self, sentence: &str) -> Option<bool> {
        let [node, log, from, request, first, offset, reply] = parts(
            sentence,
            "{} was asked for log {} from offset {} on (message {}), and answered with offset {}, but not with {} \
             (message {}).",
        )?;
        let [request, reply] = [request, reply].map(|id| self.message(&parsed(id)));
        let brought: Vec<_> = reply["body"]["msgs"][log].as_array()?.iter().map(|pair| &pair[0]).collect();
        let is_pair = request["dest"] == *node && reply["body"]["in_reply_to"] == request["body"]["msg_id"];
        let [from, first, offset] = [from, first, offset].map(parsed);
        let is_asked = request["body"]["offsets"][log] == from && from.as_i64() <= offset.as_i64();
        Some(is_pair && is_asked && brought.contains(&&first) && !brought.contains(&&offset))
    }

    fn was_sent_in_vain(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let once = parts(sentence, "the one message that carried it to {} did not arrive, and no other followed.");
        let [count, node] = if let Some([node]) = once {
            ["1", node]
        } else if let Some(each) =
            parts(sentence, "{} sent it to {} once each, in vain, and no other message followed.")
        {
            each
        } else {
            let [count, node, _] = parts(sentence, "{} messages to {} failed, the last at {}; none followed.")?;
            [count, node]
        };
        let until = context.next_time("lacks");
        let carried = self.between_servers().filter(|message| message["dest"] == *node);
        let carried = carried.filter(|message| self.carries(message, context.wanted.expect("a value")));
        let carried: Vec<_> = carried.filter(|message| self.us(&message["sent"]) <= until).collect();
        let arrived = carried.iter().any(|message| self.deliveries(message).any(|at| at <= until));
        Some(!arrived && number(count) == i64::try_from(carried.len()).expect("small"))
    }

    fn was_passed_over(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let pattern = "{} had it from {} on. Its {} to {} at {} (message {}) does not show it, nor does any other \
                       message to {}.";
        let [src, since, kind, dest, _, id, _] = parts(sentence, pattern)?;
        let (named, had) = (self.message(&parsed(id)), self.first_had(src, context)?);
        let is_so = named["src"] == *src && named["dest"] == *dest && named["body"]["type"] == *kind;
        let mut all = self.between_servers().filter(|message| message["dest"] == *dest);
        let is_in_none = !all.any(|message| self.carries(message, context.wanted.expect("a value")));
        Some(is_so && is_in_none && seconds(had) == since && had <= self.us(&named["sent"]))
    }

    fn was_acknowledged_early(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let pattern =
            "{} replied at {}, before any message with the value had reached another node, and was killed at {}.";
        let [node, replied, killed] = parts(sentence, pattern)?;
        let op = context.steps.iter().find(|step| step["claim"] == "operation" && step["kind"] == "ok")?;
        let op = self.op(op);
        let mut own = self.between_servers().filter(|message| message["src"] == *node);
        let is_out = own.any(|message| {
            self.carries(message, context.wanted.expect("a value")) && self.deliveries(message).any(|at| at <= op.us)
        });
        let is_killed = self.outages(node, "killed").any(|us| seconds(us) == killed && us >= op.us);
        Some(!is_out && is_killed && self.node_of(op) == node && seconds(op.us) == replied)
    }

    /// When a node was killed or started, by the words of the history.
    pub(super) fn outages(&self, node: &str, what: &str) -> impl Iterator<Item = i64> {
        let named = format!("\"{node}\" :{what}");
        self.ops.iter().filter(move |op| op.process.is_none() && op.value.contains(&named)).map(|op| op.us)
    }

    /// The first reply to a request, before another one with its number: a node that is started again counts anew.
    pub(super) fn reply_to(&self, request: &Value) -> Option<&Value> {
        let first = self.messages.partition_point(|message| id_of(message) <= id_of(request));
        let number = request["body"].get("msg_id")?;
        let (src, dest) = (&request["src"], &request["dest"]);
        let is_next =
            |other: &&Value| other["src"] == *src && other["dest"] == *dest && other["body"]["msg_id"] == *number;
        let until_next = self.messages[first..].iter().take_while(|other| !is_next(other));
        let mut replies = until_next.filter(|reply| reply["src"] == *dest && reply["dest"] == *src);
        replies.find(|reply| reply["body"]["in_reply_to"] == *number)
    }

    fn was_late(&self, sentence: &str) -> Option<bool> {
        let [node, client, at, _] =
            parts(sentence, "{} answered {} at {}, but {} had stopped waiting: answer in time, or not at all.")?;
        let mute = self.muted.iter().find(|mute| mute["node"] == *node)?;
        let muted = self.us(&mute["at_ns"]);
        let requests = self.messages.iter().filter(|message| message["src"] == *client && message["dest"] == *node);
        let last = requests.map(|message| self.us(&message["sent"])).rfind(|sent| *sent <= muted)?;
        let gave_up = |(begin, end): (&Op, &Op)| {
            end.kind != "ok" && (begin.us..=end.us).contains(&last) && end.us <= muted && self.node_of(begin) == node
        };
        Some(seconds(muted) == at && self.pairs().any(gave_up))
    }

    fn gave(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let wanted = &context.wanted.expect("an id").value;
        let given = self.ops.iter().filter(|op| op.f == "generate" && op.kind == "ok" && op.json() == *wanted);
        let given: Vec<(&str, i64)> = given.map(|op| (self.node_of(op), op.us)).collect();
        let (first, last) = (given.first()?.1, given.last()?.1);
        let by_one = |node: &str| given.len() > 1 && given.iter().all(|(other, _)| *other == node);
        let starts = |node: &str| self.outages(node, "started").filter(|us| (first..=last).contains(us)).count();
        let [node, killed, started, then] =
            parts(sentence, "{} was killed at {} and started again at {}, between the two. {}")?;
        let kill = self.outages(node, "killed").find(|us| seconds(*us) == killed)?;
        let own = self.ops.iter().filter(|op| op.kind == "ok" && op.process.is_some() && self.node_of(op) == node);
        let (before, after): (Vec<_>, Vec<_>) = own.partition(|op| op.us <= kill);
        let [from, to, next] = [before.first()?, before.last()?, after.first()?].map(|op| op.json());
        let expected = if from == next {
            format!("It began again with {next},")
        } else {
            format!("It had come from {from} to {to}, and went on with {next}:")
        };
        assert!(then.starts_with(&expected), "{sentence}");
        let is_at = |what: &str, at: &str| self.outages(node, what).any(|us| seconds(us) == at);
        Some(by_one(node) && starts(node) > 0 && is_at("killed", killed) && is_at("started", started))
    }

    fn ignored(&self, sentence: &str) -> Option<bool> {
        let pattern = "the read lacks {}, the sum of {} acknowledged right after a cas had failed; the first is \
                       operation {} (message {}).";
        let [sum, _, op, id] = parts(sentence, pattern)?;
        let done = |f| self.ops.iter().filter(move |op| op.f == f && op.kind == "ok");
        let all: i64 = done("add").map(|add| number(&add.value)).sum();
        let (add, answer) = (done("add").find(|add| add.index.to_string() == op)?, self.message(&parsed(id)));
        let is_lacking = done("read").any(|read| number(&read.value) + number(sum) == all);
        Some(is_lacking && answer["dest"] == *self.node_of(add) && answer["body"]["code"] == 22)
    }

    fn answered_alone(&self, sentence: &str) -> Option<bool> {
        let [node, took, request, reply, _] = parts(
            sentence,
            "{} answered {} after the request came (messages {} and {}), before anyone could tell it anything: {}.",
        )?;
        let [request, reply] = [request, reply].map(|id| self.message(&parsed(id)));
        let (from, to) = (self.deliveries(request).next()?, self.us(&reply["sent"]));
        let mut told = self.between_servers().filter(|message| {
            message["dest"] == *node
                && self.us(&message["sent"]) > from
                && self.deliveries(message).any(|arrived| arrived < to)
        });
        let is_pair = reply["body"]["in_reply_to"] == request["body"]["msg_id"] && request["dest"] == *node;
        Some(is_pair && is_time(took, to - from) && told.next().is_none())
    }

    /// The calls of each key of each service, in the order in which they were handled.
    fn calls(&self) -> BTreeMap<String, Vec<Call<'_>>> {
        let mut calls: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let to_services = self.messages.iter().filter(|message| SERVICES.iter().any(|name| message["dest"] == **name));
        for request in to_services {
            let (Some(at), Some(reply)) = (self.deliveries(request).next(), self.reply_to(request)) else { continue };
            if reply["body"]["type"] != "error" || request["body"]["type"] == "read" {
                let key = format!("{} {}", request["dest"], request["body"]["key"]);
                calls.entry(key).or_default().push(Call { at, request, reply });
            }
        }
        for of_key in calls.values_mut() {
            of_key.sort_by_key(|call| (call.at, id_of(call.reply)));
        }
        calls
    }

    /// Whether a node wrote to a key of a service when that had this value.
    pub(super) fn replaced(&self, key: &str, value: &str, node: &str) -> bool {
        let mut held = "nothing".to_owned();
        self.calls()[key].iter().any(|Call { request, .. }| {
            let body = &request["body"];
            let new = body.get("to").or_else(|| body.get("value")).filter(|new| **new != body["from"]);
            new.is_some_and(|new| std::mem::replace(&mut held, new.to_string()) == value && request["src"] == *node)
        })
    }

    /// Counts the updates that overwrote another node's, and the reads that returned what had been replaced.
    fn services_did(&self, sentence: &str) -> Option<bool> {
        let (mut overwritten, mut initial, mut stale, mut fallen) = (0, 0, 0, 0);
        for calls in self.calls().values() {
            // Who made the key what it was, the latest last.
            let mut values: Vec<(&Value, &Value)> = Vec::new();
            for Call { request, reply, .. } in calls {
                let (src, body) = (&request["src"], &request["body"]);
                let last = values.last().copied();
                if body["type"] == "read" {
                    let read = &reply["body"]["value"];
                    let is_old = last.is_some_and(|(_, value)| value != read);
                    stale += i64::from(is_old && (read.is_null() || values.iter().any(|(_, value)| *value == read)));
                    continue;
                }
                let is_swap = body["type"] == "cas";
                let value = &body[if is_swap { "to" } else { "value" }];
                if let Some((writer, over)) = last {
                    let is_shorter = |(new, old): (&Vec<Value>, &Vec<Value>)| new.len() <= old.len() && new != old;
                    let is_undone =
                        value.as_i64() < over.as_i64() || value.as_array().zip(over.as_array()).is_some_and(is_shorter);
                    overwritten += i64::from(if is_swap { body["from"] != *over } else { writer != src || is_undone });
                    fallen += i64::from(value.as_i64() < over.as_i64());
                    initial += i64::from(writer != src && over != value && self.was_only_initialized(request));
                }
                if !is_swap || body["from"] != *value {
                    values.push((src, value));
                }
            }
        }
        let counted = |pattern: &str| parts(sentence, pattern).map(|[count]: [&str; 1]| number(count));
        let is_within = |pattern: &str, most: i64| counted(pattern).map(|count| (1..=most).contains(&count));
        is_within("{} overwrote what was written after the read: use cas, and try again when it fails.", overwritten)
            .or_else(|| {
                let advice = "{} overwrote another node's value: create the key with a cas from the initial value and \
                              create_if_not_exists, and answer init when that is done.";
                is_within(advice, initial)
            })
            .or_else(|| {
                let advice = "{} of a service came from the past, as seq-kv and lww-kv may answer: seq-kv answers with \
                              what is current after a write that changes something.";
                is_within(advice, stale)
            })
            .or_else(|| {
                let advice = "{} of a service said that a key does not exist, though it had been written, as seq-kv \
                              and lww-kv may answer: where a key must exist, ask again.";
                is_within(advice, stale)
            })
            .or_else(|| is_within("{} made a number smaller, though no add is negative.", fallen))
            .or_else(|| is_within("{} of cas succeeded from a value that was replaced.", overwritten))
    }

    /// Whether a node had heard nothing from clients since `init` when it sent this.
    fn was_only_initialized(&self, message: &Value) -> bool {
        let sent = self.us(&message["sent"]);
        let from_clients = self.messages.iter().filter(|other| !self.is_server(&other["src"]));
        let to_it = from_clients.filter(|other| other["dest"] == message["src"]);
        let heard = to_it.flat_map(|other| self.deliveries(other).map(move |at| (at, id_of(other), other)));
        let last = heard.filter(|(at, ..)| *at <= sent).max_by_key(|(at, id, _)| (*at, *id));
        last.is_some_and(|(_, _, last)| last["body"]["type"] == "init")
    }

    pub(super) fn grew(&self, sentence: &str) -> Option<bool> {
        let [kind, first, last] =
            parts(sentence, "{} messages have {} bytes on average at the beginning and {} at the end.")?;
        let own = self.between_servers().filter(|message| message["body"]["type"] == *kind);
        let lengths: Vec<_> = own.map(|message| message["body"].to_string().len()).collect();
        let part = lengths.len() / 5;
        let mean = |lengths: &[usize]| i64::try_from(lengths.iter().sum::<usize>() / part).expect("small");
        // The program may have written spaces, at most one after each character that is not part of a word.
        let is_near = |stated: &str, own: i64| (own..=own * 3 / 2).contains(&number(stated));
        Some(is_near(first, mean(&lengths[..part])) && is_near(last, mean(&lengths[lengths.len() - part..])))
    }
}
