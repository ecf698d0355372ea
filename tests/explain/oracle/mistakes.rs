//! The hints that name a mistake: each sentence is taken apart, and its evidence looked up or counted again.

use serde_json::Value;

use super::bodies::Wanted;
use super::remarks::{Context, id_of, names, number, parsed, parts, seconds};
use super::{Op, Oracle};

/// Whether the body of a call is to store a value for a key of the workload.
fn stores(call: &Value, key: &str, value: &str) -> bool {
    let body = &call["body"];
    let new = body.get("to").unwrap_or(&body["value"]);
    let own = if body["key"].to_string().contains(key) && !new.is_object() { new } else { &new[key] };
    *own == parsed(value) || own.as_array().is_some_and(|list| list.contains(&parsed(value)))
}

impl Oracle {
    /// Whether the evidence of a hint is right; `None` if its pattern or its sentence is unknown.
    pub(super) fn mistake_holds(&self, pattern: &str, sentence: &str, context: &Context<'_>) -> Option<bool> {
        match pattern {
            "each node for itself" => Some(self.between_servers().next().is_none()),
            "name and count run together" | "ids from a clock" | "the same ids on each node" => {
                self.ids(sentence, context)
            }
            "only 0" => self.only_zero(sentence),
            "had it and lost it" => self.forgot(sentence, context),
            "retries ended early" => self.repeated_others(sentence, context),
            "smaller sets ignored" => self.were_no_larger(sentence, context),
            "a transaction taken in part" => self.was_taken_in_part(sentence),
            "ids from a small range" => {
                let [count, least, most, _] = parts(sentence, "all {} are from {} to {}, in no order{}")?;
                let ending =
                    |op: &Op| op.value.rsplit(|it: char| !it.is_ascii_digit()).find_map(|it| it.parse::<i64>().ok());
                let all: Vec<_> = self.done("generate").filter_map(ending).collect();
                let range = [*all.iter().min()?, *all.iter().max()?];
                Some(
                    usize::try_from(number(count)) == Ok(all.len())
                        && range == [least, most].map(number)
                        && !all.is_sorted(),
                )
            }
            "part of a batch" => self.took_some(sentence),
            "two owners of a log" => {
                let [a, b, one, other, _] = parts(
                    sentence,
                    "{} and {} each gave this offset before anyone could tell them anything (operations {} and {}),{}",
                )?;
                let offset = |node: &str, op: &str| {
                    let (begin, end) = self.indexed(op).filter(|(_, end)| self.node_of(end) == node)?;
                    let mut told =
                        self.between_servers().filter(|it| it["dest"] == *node && self.us(&it["sent"]) > begin.us);
                    told.all(|it| self.deliveries(it).all(|at| at >= end.us)).then(|| end.json()[0][2][0].clone())
                };
                Some(a != b && offset(a, one)? == offset(b, other)?)
            }
            "a cas that created its key" => {
                let call = parts(sentence, "{}(message {}): the answer to such a cas is error 20.");
                let is_null = context
                    .steps
                    .iter()
                    .any(|it| it["sentence"].as_str().is_some_and(|it| it.ends_with(" was null by then.")));
                Some(is_null && call.is_none_or(|[_, id]| self.numbered(id)["body"]["create_if_not_exists"] == true))
            }
            "write of the same value" => {
                let [node, key, _, id, _] = parts(sentence, "{}'s write to {} at {} (message {}) changes nothing{}")?;
                let write =
                    Some(self.numbered(id)).filter(|it| it["src"] == *node && it["body"]["key"] == parsed(key))?;
                let is_earlier = |it: &&Value| id_of(it) < id_of(write) && it["body"]["type"] == "write";
                let before = self.messages.iter().filter(is_earlier).rfind(|it| it["body"]["key"] == parsed(key))?;
                Some(before["body"]["value"] == write["body"]["value"])
            }
            "a neighbour left out" => self.told_nothing(sentence, context),
            "dropped with an answer" => self.came_between(sentence, context),
            "added twice" => self.added_twice(sentence),
            "added during a flush" => self.added_meanwhile(sentence),
            "what the reads add up" => Some(self.add_up(sentence)),
            "offsets out of order" => self.unsorted(sentence),
            "a poll across a gap" => {
                let (passed, _) = sentence.split_once(", whose send was not over when the poll began")?;
                let [_, request, _] = parts(passed, "{} (message {}), and answered {}")?;
                let (asked, sent) =
                    (self.us(&self.numbered(request)["sent"]), context.steps.first()?["time_us"].as_i64()?);
                let began = self.ops.iter().rfind(|op| op.kind == "invoke" && op.f != "send" && op.us <= asked)?;
                Some(self.left_out(&format!("{passed}."))? && began.us <= sent)
            }
            "cas as a read and a write" => {
                let pattern = "{} carried out a cas (operation {}) as a read (message {}) and a write (message {}){}";
                let [_, op, read, write, _] = parts(sentence, pattern)?;
                let (read, write, asked) =
                    (self.call(read, op, true)?, self.call(write, op, true)?, self.indexed(op)?.1.json());
                Some([&self.reply_to(read)?["body"]["value"], &write["body"]["value"]] == [&asked[1][0], &asked[1][1]])
            }
            "cas without a comparison" => self.never_refused(sentence),
            "a definite error for what happened" => {
                let [node, f, _, op, _] = parts(sentence, "{} answered a {} with {} (operation {}), which says{}")?;
                let op = self.indexed(op)?.1;
                Some(op.kind == "fail" && op.f == f && self.node_of(op) == node)
            }
            "written before the abort" | "failed cas ignored" | "reads of an earlier attempt" | "key by key" => {
                self.committed(sentence)
            }
            _ => None,
        }
    }

    fn numbered(&self, id: &str) -> &Value {
        self.message(&parsed(id))
    }

    /// The operation that ends with this index, and its beginning.
    fn indexed(&self, index: &str) -> Option<(&Op, &Op)> {
        self.pairs().find(|(_, end)| end.index.to_string() == index)
    }

    fn done<'s>(&'s self, f: &'s str) -> impl Iterator<Item = &'s Op> + Clone {
        self.ops.iter().filter(move |op| op.f == f && op.kind == "ok")
    }

    /// The call with this number, if its node sent it during the operation and it succeeded, or failed, as is said.
    fn call(&self, id: &str, op: &str, succeeded: bool) -> Option<&Value> {
        let (call, (begin, end)) = (self.numbered(id), self.indexed(op)?);
        let is_own =
            call["src"] == *self.node_of(end) && self.deliveries(call).any(|at| (begin.us..=end.us).contains(&at));
        (is_own && (self.reply_to(call)?["body"]["type"] != "error") == succeeded).then_some(call)
    }

    fn ids(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let id = &context.wanted?.value;
        let of = |node: &str| self.done("generate").filter(|op| self.node_of(op) == node).collect::<Vec<_>>();
        if let Some([a, x, b, y, _]) = parts(sentence, "it is both {} followed by {} and {} followed by {}: put{}") {
            let is_made =
                |node: &str, rest: &str| id.to_string().trim_matches('"').ends_with(&format!("{}{rest}", &node[1..]));
            return Some(a != b && is_made(a, x) && is_made(b, y));
        }
        if let Some([count, a, b]) = parts(sentence, "the first {} of {} are those of {}, in the same order.") {
            let first = |node| {
                of(node).iter().take(number(count).try_into().expect("small")).map(|op| op.json()).collect::<Vec<_>>()
            };
            return Some(a != b && first(a) == first(b));
        }
        let [node, rate, _] =
            parts(sentence, "a number in {}'s ids goes up by {} each second, and it was given twice within {}.")?;
        let time =
            |op: &Op| op.value.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<i64>().ok()).max();
        let own = of(node);
        let rise = time(own.last()?)? - time(own[0])?;
        Some((rise - (own.last()?.us - own[0].us) * number(rate) / 1_000_000).abs() <= 1 + rise / 100)
    }

    fn only_zero(&self, sentence: &str) -> Option<bool> {
        if sentence.starts_with("no read or cas ever found 0 in any key;") {
            return Some(
                self.done("read").all(|op| op.json()[1] != 0) && self.done("cas").all(|op| op.json()[1][0] != 0),
            );
        }
        let [count, _] = parts(sentence, "of {} values nothing is wrong with any other;{}")?;
        let added: Vec<_> = self.done("add").chain(self.done("broadcast")).map(Op::json).collect();
        let last = self.done("read").last()?.json();
        let are_there = added.iter().all(|value| value == 0 || last.as_array().is_some_and(|all| all.contains(value)));
        Some(are_there && added.len().to_string() == count)
    }

    fn forgot(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let pattern = "{} still had it at {} ({} {}) and no longer at {} (operation {}). In between it was given \
                       values without this one, first by {} (message {}): add what arrives to what is there.";
        let [node, _, what, shown, _, lacking, _, without] = parts(sentence, pattern)?;
        let (wanted, without) = (context.wanted?, self.numbered(without));
        let has = |op: &Op| op.json().as_array().is_some_and(|all| all.contains(&wanted.value));
        let from = if what == "message" {
            Some(self.numbered(shown))
                .filter(|it| it["src"] == *node && self.carries(it, wanted))
                .map(|it| self.us(&it["sent"]))
        } else {
            Some(self.indexed(shown)?.1).filter(|op| self.node_of(op) == node && has(op)).map(|op| op.us)
        }?;
        let lacking = self.indexed(lacking)?.1;
        let is_between =
            without["dest"] == *node && self.deliveries(without).any(|at| (from..=lacking.us).contains(&at));
        Some(is_between && !has(lacking) && self.node_of(lacking) == node)
    }

    fn told_nothing(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let pattern = "{} had it from {} on, and sent it to {}. In the whole test it sent nothing but answers to {}.";
        let [node, since, _, untold] = parts(sentence, pattern)?;
        let had = self.first_had(node, context)?;
        let untold: Vec<_> = names(untold.trim_end_matches(", which the topology names for it")).collect();
        let mut later = self.between_servers().filter(|it| it["src"] == *node);
        let is_told =
            later.any(|it| untold.iter().any(|other| it["dest"] == **other) && it["body"]["in_reply_to"].is_null());
        Some(seconds(had) == since && !is_told)
    }

    fn repeated_others(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let pattern = "{} sent it to {} {} in vain, though {} went on longer with another message ({}).{}";
        let [src, dest, tries, _, other, answered] = parts(sentence, pattern)?;
        let (wanted, other) = (context.wanted?, self.numbered(other));
        let own = self.between_servers().filter(|it| it["src"] == *src).collect::<Vec<_>>();
        let bare = |it: &Value| {
            (it["dest"].clone(), it["body"].as_object().cloned().map(|mut all| (all.remove("msg_id"), all).1))
        };
        let repeated = self.between_servers().filter(|it| it["src"] == other["src"] && bare(it) == bare(other)).count();
        let failed: Vec<_> = own.iter().filter(|it| it["dest"] == *dest && self.carries(it, wanted)).collect();
        let is_answered = parts(answered, " {} did answer for it (message {}):{}").is_none_or(|[_, id, _]| {
            own.iter().any(|it| self.carries(it, wanted) && self.reply_to(it) == Some(self.numbered(id)))
        });
        let in_vain = failed.iter().all(|it| self.deliveries(it).next().is_none());
        Some(is_answered && in_vain && usize::try_from(number(tries)) == Ok(failed.len()) && repeated > failed.len())
    }

    fn were_no_larger(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let pattern = "{} messages brought it to {}, the last ones among at most {} values, and {} has {}: a set{}";
        let [count, node, largest, _, own, _] = parts(sentence, pattern)?;
        let wanted = context.wanted?;
        let given = self.between_servers().filter(|it| it["dest"] == *node && self.carries(it, wanted));
        let given: Vec<_> = given.filter(|it| self.deliveries(it).next().is_some()).collect();
        let size = given.last()?["body"].as_object()?.values().filter_map(|it| it.as_array().map(Vec::len)).max()?;
        let read = self.done("read").filter(|op| self.node_of(op) == node).last()?.json().as_array()?.len();
        Some(
            [given.len(), read].map(|it| it.to_string()) == [count, own]
                && size <= largest.parse().ok()?
                && size <= read,
        )
    }

    fn was_taken_in_part(&self, sentence: &str) -> Option<bool> {
        let pattern = "{} was given {} of key {} by message {}, and the {} that the same transaction wrote last {}.";
        let [node, first, key, id, last, when] = parts(sentence, pattern)?;
        let brought = |id: &str, value: &str| {
            let wanted = Wanted { key: Some(key.to_owned()), value: parsed(value) };
            self.numbered(id)["dest"] == *node && self.carries(self.numbered(id), &wanted)
        };
        let other = parts(when, "only by message {}: send the writes of a transaction together");
        Some(brought(id, first) && brought(other.map_or(id, |[id]| id), last))
    }

    fn took_some(&self, sentence: &str) -> Option<bool> {
        let [id, node, fates] =
            parts(sentence, "message {} brought {} these, of which its last read has only some: {}.")?;
        let (batch, read) = (self.numbered(id), self.done("read").filter(|op| self.node_of(op) == node).last()?.json());
        let came = self.deliveries(batch).next()?;
        let holds = |told: &str| {
            let [value, fate] = parts(told, "{} ({})")?;
            let wanted = Wanted { key: None, value: parsed(value) };
            let mut others = self.messages.iter().filter(|it| it["dest"] == *node && it["id"] != batch["id"]);
            let was_given = others.any(|it| self.carries(it, &wanted) && self.deliveries(it).any(|at| at <= came));
            let is_right =
                read.as_array()?.contains(&wanted.value) == (fate != "lacking") && self.carries(batch, &wanted);
            Some(is_right && (was_given || fate != "given before"))
        };
        Some(batch["dest"] == *node && fates.split(", ").all(|told| holds(told) == Some(true)))
    }

    fn came_between(&self, sentence: &str, context: &Context<'_>) -> Option<bool> {
        let pattern = "it came to {} between its {} (message {}) and the answer at {} (message {}), as did others{}";
        let [node, _, batch, _, answer, _] = parts(sentence, pattern)?;
        let (had, batch, answer) = (self.first_had(node, context)?, self.numbered(batch), self.numbered(answer));
        let is_between = self.us(&batch["sent"]) <= had && self.deliveries(answer).any(|at| had <= at);
        Some(is_between && batch["src"] == *node && id_of(self.reply_to(batch)?) == id_of(answer))
    }

    fn added_twice(&self, sentence: &str) -> Option<bool> {
        let pattern =
            "for one add of {} (operation {}), {} (message {}) succeeded, and so did another at {} (message {}).{}";
        let [by, op, _, first, _, second, _] = parts(sentence, pattern)?;
        let added = |id| {
            Some(self.call(id, op, true)?["body"].clone())
                .and_then(|it| Some(it["to"].as_i64()? - it["from"].as_i64()?))
        };
        Some(first != second && self.indexed(op)?.1.value == by && [added(first)?, added(second)?] == [number(by); 2])
    }

    fn added_meanwhile(&self, sentence: &str) -> Option<bool> {
        let pattern = "the read lacks {}, the sum of {} acknowledged while the node was storing earlier ones; the \
                       first is operation {} (message {}).";
        let [sum, _, op, call] = parts(sentence, pattern)?;
        let (add, call) = (self.indexed(op)?.1, self.numbered(call));
        let all: i64 = self.done("add").map(|add| number(&add.value)).sum();
        let is_open = call["src"] == *self.node_of(add) && self.deliveries(self.reply_to(call)?).all(|at| at > add.us);
        Some(is_open && self.done("read").any(|read| number(&read.value) + number(sum) == all))
    }

    fn add_up(&self, sentence: &str) -> bool {
        let sum = |node: &str, weight: &dyn Fn(i64, bool) -> i64| -> i64 {
            self.done("add").map(|add| weight(number(&add.value), self.node_of(add) == node)).sum()
        };
        let own = |by, is_own| if is_own { by } else { 0 };
        let pattern = "each final read is the node's own adds and, for each other node, the {} `{}` that its {} \
                       messages brought: {}";
        let expected = |node: &str| {
            let Some([fold, path, kind, _]) = parts(sentence, pattern) else {
                return match parts(sentence, "each final read is the sum of {}.")? {
                    ["the adds of the node's own clients alone"] => Some(sum(node, &own)),
                    ["the adds after which their node was not killed: a killed node keeps nothing in memory"] => {
                        let is_kept = |add: &&Op| self.outages(self.node_of(add), "killed").all(|us| us < add.us);
                        Some(self.done("add").filter(is_kept).map(|add| number(&add.value)).sum())
                    }
                    ["the adds without their signs"] => Some(sum(node, &|by, _| by.abs())),
                    ["1 for each add, whatever its delta"] => Some(sum(node, &|_, _| 1)),
                    ["the adds that are not negative"] => Some(sum(node, &|by, _| by.max(0))),
                    ["all adds but the negative ones of other nodes"] => {
                        Some(sum(node, &|by, own| if own { by } else { by.max(0) }))
                    }
                    _ => None,
                };
            };
            let of = |src: &String| {
                let pointer = format!("/{}", path.replace("<sender>", src).replace('.', "/"));
                let sent = self
                    .messages
                    .iter()
                    .filter(|it| it["src"] == *src && it["dest"] == *node && it["body"]["type"] == *kind);
                let sent = sent.filter_map(|it| Some((it, it["body"].pointer(&pointer)?.as_i64()?)));
                let mut came: Vec<_> =
                    sent.flat_map(|(it, number)| self.deliveries(it).map(move |at| (at, number))).collect();
                came.sort_by_key(|(at, _)| *at);
                let mut numbers = came.into_iter().map(|(_, number)| number);
                match fold {
                    "last" => numbers.next_back(),
                    "highest" => numbers.max(),
                    _ => Some(numbers.sum()),
                }
            };
            Some(sum(node, &own) + self.nodes.iter().filter_map(of).sum::<i64>())
        };
        let last = |node: &String| self.done("read").filter(|op| self.node_of(op) == node).last();
        self.nodes.iter().filter_map(last).all(|op| expected(self.node_of(op)) == Some(number(&op.value)))
    }

    fn unsorted(&self, sentence: &str) -> Option<bool> {
        let pattern = "{} was asked for log {} from {}, and its answer has offset {} after {} (message {}){}";
        let [node, log, _, low, high, reply, how] = parts(sentence, pattern)?;
        let reply = self.numbered(reply);
        let offsets: Vec<_> = reply["body"]["msgs"][log].as_array()?.iter().map(|pair| pair[0].to_string()).collect();
        let is_so = offsets.windows(2).any(|two| two == [high, low]) && number(low) < number(high);
        Some(is_so && reply["src"] == *node && (how == "." || offsets.is_sorted()))
    }

    fn never_refused(&self, sentence: &str) -> Option<bool> {
        let (accepted, _) = sentence.split_once(" succeeded, and none was refused")?;
        let from = accepted.split_once(" from ").map(|(_, from)| parsed(from));
        let is_like = |value: &Value| from.as_ref().is_none_or(|from| from == value);
        let asked = self.messages.iter().filter(|it| !self.is_server(&it["src"]) && it["body"]["type"] == "cas");
        let mut answers = asked.filter(|it| is_like(&it["body"]["from"])).filter_map(|it| self.reply_to(it));
        let count = self.done("cas").filter(|op| is_like(&op.json()[1][0])).count();
        Some(usize::try_from(number(accepted)) == Ok(count) && answers.all(|answer| answer["body"]["code"] != 22))
    }

    /// How transactions and sends were stored.
    fn committed(&self, sentence: &str) -> Option<bool> {
        if let Some([_, id, op]) =
            parts(sentence, "{} (message {}) failed, and it gave the id without asking again (operation {}).")
        {
            return Some(self.call(id, op, false).is_some());
        }
        if let Some([_, value, key, _, id, _, op]) =
            parts(sentence, "{} stored {} for key {} in {} (message {}), and then{}(operation {}).")
        {
            return Some(stores(self.call(id, op, true)?, key, value) && self.indexed(op)?.1.kind == "fail");
        }
        if let Some([_, value, key, _, id, _, op]) =
            parts(sentence, "{}'s cas with {} for key {} at {} (message {}) failed, and no call{}(operation {}).")
        {
            let mut all = self.between_servers().filter(|it| stores(it, key, value)).filter_map(|it| self.reply_to(it));
            let is_lost = all.all(|answer| answer["body"]["type"] == "error") && self.indexed(op)?.1.kind == "ok";
            return Some(is_lost && stores(self.call(id, op, false)?, key, value));
        }
        let pattern =
            "{} (message {}) failed. The one that succeeded at {} (message {}) has {} for key {}, but{}(operation {}).";
        if let Some([_, first, _, second, value, key, _, op]) = parts(sentence, pattern) {
            let steps = self.indexed(op)?.1.json();
            let lacks = |step: &Value| {
                let has =
                    step[2] == parsed(value) || step[2].as_array().is_some_and(|list| list.contains(&parsed(value)));
                step[0] == "r" && step[1] == parsed(key) && !has
            };
            let is_so =
                !stores(self.call(first, op, false)?, key, value) && stores(self.call(second, op, true)?, key, value);
            return Some(is_so && steps.as_array()?.iter().any(lacks));
        }
        let pattern = "{} asked {} for {} (message {}) and for {} (message {}) by separate calls, and between them \
                       came one of {} for {} (message {}): only a single call is atomic.";
        let [node, _, a, first, b, last, other, c, between] = parts(sentence, pattern)?;
        let at = |src: &str, key: &str, id: &str| {
            let call = Some(self.numbered(id)).filter(|it| it["src"] == *src && it["body"]["key"] == parsed(key))?;
            self.deliveries(call).next()
        };
        Some(a != b && (at(node, a, first)?..=at(node, b, last)?).contains(&at(other, c, between)?))
    }
}
