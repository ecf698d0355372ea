//! Remarks: their facts are in the sentence alone, so the sentence is taken apart and counted again.

use std::collections::BTreeMap;

use serde_json::Value;

use super::bodies::Wanted;
use super::{Op, Oracle};

/// Nobody else's steps but those of the same explanation.
pub(super) struct Context<'a> {
    pub(super) wanted: Option<&'a Wanted>,
    pub(super) key: Option<&'a str>,
    pub(super) steps: &'a [Value],
    /// The place of the remark among them.
    pub(super) place: usize,
}

/// The parts of a sentence between the fixed parts of a pattern: each is as short as possible, but for the last.
pub(super) fn parts<'s, const N: usize>(sentence: &'s str, pattern: &str) -> Option<[&'s str; N]> {
    let mut fixed: Vec<&str> = pattern.split("{}").collect();
    let end = fixed.pop()?;
    let mut fixed = fixed.into_iter();
    let mut rest = sentence.strip_prefix(fixed.next()?)?.strip_suffix(end)?;
    let mut parts = Vec::new();
    for next in fixed {
        let (part, after) = rest.split_once(next)?;
        parts.push(part);
        rest = after;
    }
    parts.push(rest);
    parts.try_into().ok()
}

/// The names in `n0, n1 and n2`.
pub(super) fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(", ").flat_map(|part| part.split(" and "))
}

/// The number in `3 messages`, `3 times` or `once`.
pub(super) fn number(words: &str) -> i64 {
    match words.split(' ').next() {
        Some("once") => 1,
        Some("twice") => 2,
        word => word.and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("no number: {words}")),
    }
}

pub(super) fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// `1.31 s`
pub(super) fn seconds(us: i64) -> String {
    let hundredths = (us + 5_000) / 10_000;
    format!("{}.{:02} s", hundredths / 100, hundredths % 100)
}

impl Oracle {
    /// Panics if what a remark says is wrong; false if it says nothing that the files could show.
    pub(super) fn remark_holds(&self, step: &Value, context: &Context<'_>) -> bool {
        let sentence = step["sentence"].as_str().expect("a sentence");
        let found = self.stderr_remark(step, sentence)
            || self.silence_remark(step, sentence, context)
            || self.journey_remark(step, sentence, context)
            || self.mail_remark(step, sentence, context)
            || self.type_remark(sentence, context)
            || self.log_remark(sentence, context)
            || self.counter_remark(sentence)
            || self.cost_remark(sentence, context)
            || self.service_remark(step, sentence)
            || self.request_remark(step, sentence, context)
            || self.transaction_remark(sentence, context);
        // The rule for lines, groups that are left out, and what the checker says, which has oracles of its own.
        let is_comment = sentence.starts_with("Every line on stdout must be one message")
            || sentence.starts_with("The run is too long for all messages to be kept")
            || sentence.ends_with("that failed are not shown.")
            || sentence.starts_with("Whatever the order, key ")
            || sentence.ends_with(", so no order explains them.")
            || sentence.starts_with("All that it wrote is in the run's node-logs/")
            || self.workload.starts_with("txn") && context.is_at_beginning();
        assert!(found || is_comment, "an unknown remark: {sentence}");
        found
    }

    /// The requests that a node never answered, and nodes that wait for each other.
    fn silence_remark(&self, step: &Value, sentence: &str, context: &Context<'_>) -> bool {
        if sentence.ends_with(" answered nobody after that.") {
            for waiting in &context.steps[..context.place] {
                let call = self.message(&waiting["messages"][0]);
                let mut later = self.messages.iter().filter(|it| it["src"] == call["src"] && id_of(it) > id_of(call));
                assert!(later.all(|message| message["body"]["in_reply_to"].is_null()), "{sentence}");
                assert!(self.reply_to(call).is_none(), "{sentence}: {call}");
            }
            return true;
        }
        let pattern = "Requests of clients that {} never answered: {}.";
        let Some([_, count]) = parts(sentence, pattern) else { return false };
        let node = &step["node"];
        let is_client = |name: &Value| name.as_str().is_some_and(|name| name.starts_with('c'));
        let requests = self.messages.iter().filter(|message| message["dest"] == *node && is_client(&message["src"]));
        let came = requests.filter(|request| self.deliveries(request).next().is_some());
        let is_answered = |request: &&Value| {
            self.messages.iter().any(|message| {
                message["src"] == *node
                    && message["dest"] == request["src"]
                    && message["body"]["in_reply_to"] == request["body"]["msg_id"]
            })
        };
        assert_eq!(came.filter(|request| !is_answered(request)).count().to_string(), count, "{sentence}");
        true
    }

    /// What a node wrote before it ended, line by line.
    fn stderr_remark(&self, step: &Value, sentence: &str) -> bool {
        let Some(log) = step["node"].as_str().and_then(|node| self.logs.get(node)) else { return false };
        let is_true = match sentence.strip_prefix("  ") {
            Some(line) => log.lines().any(|written| written.trim_end() == line),
            None if sentence.ends_with(" wrote to stderr:") => !log.is_empty(),
            None if sentence.ends_with(" wrote nothing to stderr.") => log.is_empty(),
            None => return false,
        };
        assert!(is_true, "{sentence}: {log}");
        true
    }

    /// Messages that may hold a value, and do not show it.
    fn mail_remark(&self, step: &Value, sentence: &str, context: &Context<'_>) -> bool {
        let pattern = "{} was sent other messages after {}; {} shows the value.";
        let Some([node, _, which]) = parts(sentence, pattern) else { return false };
        let is_in_any = || self.between_servers().any(|it| self.carries(it, context.wanted.expect("a value")));
        assert!(which == "none that arrived" || which == "no message between servers" && !is_in_any(), "{sentence}");
        let mail: Vec<_> = self.between_servers().filter(|message| message["dest"] == *node).collect();
        let mut later = mail.iter().filter(|message| self.deliveries(message).any(|at| at > Context::time(step)));
        assert!(!mail.is_empty() && !later.any(|it| self.carries(it, context.wanted.expect("a value"))), "{sentence}");
        true
    }

    /// A read returned another JSON value with the same text.
    fn type_remark(&self, sentence: &str, context: &Context<'_>) -> bool {
        let pattern = "{} returned {} instead, which is another JSON value than {}.";
        let Some([node, other, name]) = parts(sentence, pattern) else { return false };
        let read = context.steps[context.place..].iter().find(|step| step["claim"] == "lacks");
        let read = self.op(read.expect("a read follows"));
        assert!(other != name && other.trim_matches('"') == name.trim_matches('"'), "{sentence}");
        let returned = read.json();
        let has = |text: &str| returned.as_array().is_some_and(|items| items.contains(&parsed(text)));
        assert!(self.node_of(read) == node && has(other) && !has(name), "{sentence}: {returned}");
        true
    }

    fn journey_remark(&self, step: &Value, sentence: &str, context: &Context<'_>) -> bool {
        let id = |text: &str| self.message(&parsed(text));
        if let Some([src, _, number]) = parts(
            sentence,
            "{} sent it at {} (message {}), though no message that shows the value had brought it there.",
        ) {
            let (message, wanted) = (id(number), context.wanted.expect("a value"));
            assert!(message["src"] == *src && self.carries(message, wanted), "{sentence}: {message}");
            assert_eq!(Some(self.us(&message["sent"])), step["time_us"].as_i64(), "{sentence}");
            let sent = self.us(&message["sent"]);
            let brought = self.messages.iter().filter(|other| other["dest"] == *src && self.carries(other, wanted));
            let mut before = brought.filter(|other| self.deliveries(other).any(|at| at <= sent));
            assert!(before.next().is_none(), "{sentence}: {:?}", before.next());
        } else if sentence.starts_with("No message between nodes shows the ") {
            if let Some(wanted) = context.wanted {
                let shown = self.between_servers().find(|message| self.carries(message, wanted));
                assert!(shown.is_none(), "{sentence}: {shown:?}");
            }
        } else if let Some([node]) =
            parts(sentence, "{} was not killed after that: it did not keep the value, or does not return it.")
        {
            let (from, until) = (context.last_time("had"), context.next_time("lacks"));
            let named = format!("\"{node}\" :killed");
            let kill = self.ops.iter().find(|op| op.value.contains(&named) && (from..=until).contains(&op.us));
            assert!(kill.is_none(), "{sentence}");
        } else if let Some([nodes]) = parts(sentence, "The same happened to {}, which had it, too.") {
            for node in self.nodes.iter().filter(|node| names(nodes).any(|name| name == **node)) {
                let had = self.first_had(node, context).unwrap_or_else(|| panic!("{sentence}: {node}"));
                let named = format!("\"{node}\" :killed");
                assert!(self.ops.iter().any(|op| op.value.contains(&named) && op.us >= had), "{sentence}: {node}");
            }
        } else if let Some([nodes]) = parts(sentence, "It had also reached {}, where no kill followed.") {
            let until = context.next_time("lacks");
            for node in self.nodes.iter().filter(|node| names(nodes).any(|name| name == **node)) {
                let had = self.first_had(node, context).unwrap_or_else(|| panic!("{sentence}: {node}"));
                let named = format!("\"{node}\" :killed");
                let mut ops = self.ops.iter().filter(|op| (had..=until).contains(&op.us));
                assert!(!ops.any(|op| op.value.contains(&named)), "{sentence}: {node}");
            }
        } else if let Some([_, node, sent, arrived, dropped, lost, _]) = parts(
            sentence,
            "From {} on, {} was sent {}: {} arrived, {} were dropped by partitions, {} were lost at random.{}",
        ) {
            for number in step["messages"].as_array().into_iter().flatten() {
                let message = self.message(number);
                assert!(message["dest"] == *node && self.deliveries(message).next().is_none(), "{sentence}: {message}");
            }
            let (from, until) = (context.first_time("operation"), context.next_time("lacks"));
            let later = self
                .between_servers()
                .filter(|message| message["dest"] == *node && (from..=until).contains(&self.us(&message["sent"])));
            let later: Vec<_> = later.collect();
            let with = |fate: &str| {
                let has = |message: &&&Value| fates(message).any(|(_, other)| other == fate);
                i64::try_from(later.iter().filter(has).count()).expect("small")
            };
            let all = i64::try_from(later.len()).expect("small");
            let counted = [all, with("delivered"), with("refused"), with("lost")];
            assert_eq!([sent, arrived, dropped, lost].map(number), counted, "{sentence}");
        } else if let Some([node, senders]) = parts(sentence, "{} was given it by {}.") {
            let wanted = context.wanted.expect("a value");
            let messages: Vec<_> = step["messages"].as_array().into_iter().flatten().collect();
            assert!(!messages.is_empty(), "{sentence}");
            for number in messages {
                let message = self.message(number);
                assert!(message["dest"] == *node && self.carries(message, wanted), "{sentence}: {message}");
                assert!(self.deliveries(message).next().is_some(), "{sentence}: {message}");
            }
            let first = self.message(&step["messages"][0]);
            let first = format!("{} (message {})", first["src"].as_str().expect("a name"), first["id"]);
            assert!(senders.starts_with(&first), "{sentence}: {first}");
        } else if let Some([count]) = parts(sentence, "{} had it later.") {
            let wanted = context.wanted.expect("a value");
            let mut first: BTreeMap<&str, (i64, bool)> = BTreeMap::new();
            for message in self.messages.iter().filter(|message| self.carries(message, wanted)) {
                let (dest, is_server) = (message["dest"].as_str().expect("a name"), self.is_server(&message["src"]));
                for at in self.deliveries(message).filter(|_| self.is_server(&message["dest"])) {
                    let entry = first.entry(dest).or_insert((at, is_server));
                    *entry = (*entry).min((at, is_server));
                }
            }
            let told = context.steps[..context.place].iter().filter(|step| step["claim"] == "had").count();
            let from_servers = first.values().filter(|(_, is_server)| *is_server).count();
            assert_eq!(usize::try_from(number(count)).expect("small") + told, from_servers, "{sentence}");
        } else if sentence == "It was never acknowledged, so no read must have it." {
            let acknowledged = |step: &Value| step["claim"] == "operation" && step["kind"] == "ok";
            assert!(!context.steps.iter().any(acknowledged), "{sentence}");
        } else if sentence == "Every read that began after it was acknowledged has it." {
            let wanted = context.wanted.expect("a value");
            let mut known = context.steps.iter().filter(|step| step["claim"] == "operation" && step["kind"] == "ok");
            let known = known.next_back().map_or(i64::MAX, |step| step["time_us"].as_i64().expect("a time"));
            for (begin, end) in self.pairs().filter(|(_, end)| end.f == "read" && end.kind == "ok") {
                let has = end.json().as_array().is_some_and(|values| values.contains(&wanted.value));
                assert!(begin.us <= known || has, "{sentence}: operation {}", end.index);
            }
        } else {
            return false;
        }
        true
    }

    /// When a node was first given the value.
    pub(super) fn first_had(&self, node: &str, context: &Context<'_>) -> Option<i64> {
        let wanted = context.wanted?;
        let brought = self.messages.iter().filter(|message| message["dest"] == *node && self.carries(message, wanted));
        brought.flat_map(|message| self.deliveries(message)).min()
    }

    /// What the polls of an operation brought.
    fn polled(op: &Op) -> Vec<(String, Value)> {
        let value = op.json();
        let steps = value.as_array().into_iter().flatten().filter(|step| step[0] == "poll");
        let logs = steps.flat_map(|step| step[1].as_object().into_iter().flatten());
        let pairs = logs.flat_map(|(key, pairs)| pairs.as_array().into_iter().flatten().map(move |pair| (key, pair)));
        pairs.map(|(key, pair)| (key.clone(), pair[1].clone())).collect()
    }

    fn log_remark(&self, sentence: &str, context: &Context<'_>) -> bool {
        let polls = || self.ops.iter().filter(|op| op.kind == "ok" && ["poll", "txn"].contains(&&*op.f));
        let brought = || polls().map(Self::polled).filter(|brought| !brought.is_empty());
        if sentence == "No poll brought anything." {
            assert_eq!(brought().count(), 0, "{sentence}");
            return true;
        }
        if let Some([message, offset]) = parts(sentence, "No poll brought {} at offset {}.") {
            let pair = parsed(&format!("[{offset},{message}]"));
            let has = |step: &Value| {
                step[1][context.key.unwrap_or_default()].as_array().is_some_and(|all| all.contains(&pair))
            };
            assert!(!polls().any(|op| op.json().as_array().is_some_and(|steps| steps.iter().any(has))), "{sentence}");
            return true;
        }
        let message = if let Some([message]) = parts(sentence, "No poll brought {}.") {
            message
        } else if let Some([count, message]) = parts(sentence, "None of the {} that brought something brought {}.") {
            assert_eq!(usize::try_from(number(count)), Ok(brought().count()), "{sentence}");
            message
        } else {
            return false;
        };
        let key = context.wanted.and_then(|wanted| wanted.key.clone());
        let is_it = |(log, other): &(String, Value)| {
            key.as_ref().is_none_or(|key| key == log) && other.to_string().trim_matches('"') == message
        };
        assert!(!brought().any(|all| all.iter().any(is_it)), "{sentence}");
        true
    }

    fn counter_remark(&self, sentence: &str) -> bool {
        let adds = || self.ops.iter().filter(|op| op.f == "add" && op.process.is_some());
        if let Some([shares, sum]) = parts(sentence, "Acknowledged were {}, in all {}.") {
            let mut by_node: BTreeMap<&str, (usize, i64)> = BTreeMap::new();
            for add in adds().filter(|op| op.kind == "ok") {
                let entry = by_node.entry(self.node_of(add)).or_default();
                *entry = (entry.0 + 1, entry.1 + add.value.parse::<i64>().expect("a number"));
            }
            let all: i64 = by_node.values().map(|(_, sum)| sum).sum();
            assert_eq!(all.to_string(), sum, "{sentence}");
            let plural = |count: usize| if count == 1 { "" } else { "s" };
            for (node, (count, sum)) in by_node.iter().take(5) {
                let share = format!("{sum} by {count} add{} on {node}", plural(*count));
                assert!(shares.contains(&share), "{sentence}: {share}");
            }
        } else if let Some([count]) = parts(sentence, "{} of unknown outcome may count or not.") {
            let of_kind = |kind: &str| adds().filter(|op| op.kind == kind).count();
            let unsure = of_kind("invoke") - of_kind("ok") - of_kind("fail");
            assert_eq!(usize::try_from(number(count)), Ok(unsure), "{sentence}");
        } else if sentence == "No add was acknowledged." {
            assert!(!adds().any(|add| add.kind == "ok"), "{sentence}");
        } else {
            return false;
        }
        true
    }

    fn request_remark(&self, step: &Value, sentence: &str, context: &Context<'_>) -> bool {
        if let Some([node]) = parts(sentence, "{} had other requests, too; what follows may be for those.") {
            let (own, end) = (self.op(&context.steps[0]), context.steps.last().and_then(|it| it["time_us"].as_i64()));
            let mut others = self.pairs().filter(|(begin, _)| begin.index != own.index && self.node_of(begin) == node);
            assert!(others.any(|(begin, other)| Some(begin.us) <= end && other.us >= own.us), "{sentence}");
        } else if let Some([node]) = parts(sentence, "{} never answered it.") {
            let asked = context.steps[..context.place]
                .iter()
                .rfind(|step| step["claim"] == "sent" && step["to"] == *node && step.get("node").is_none());
            let request = self.message(&asked.expect("a request")["messages"][0]);
            let is_answer = |message: &&Value| {
                message["src"] == *node
                    && message["dest"] == request["src"]
                    && message["body"]["in_reply_to"] == request["body"]["msg_id"]
            };
            assert!(!self.messages.iter().any(|message| is_answer(&message)), "{sentence}");
        } else if let Some([node, _]) = parts(sentence, "Nothing that {} printed after {} was read: it was muted.") {
            let at = step["time_us"].as_i64().expect("a time");
            let mut own = self.messages.iter().filter(|message| message["src"] == *node);
            let heard = own
                .find(|message| self.us(&message["sent"]) > at && !fates(message).any(|(_, fate)| fate == "ignored"));
            assert!(heard.is_none() && self.muted.iter().any(|mute| mute["node"] == *node), "{sentence}: {heard:?}");
        } else if let Some([count, kind, dest, at]) =
            parts(sentence, "Nobody heard the {} that it printed afterwards, the first of them {} to {} at {}.")
        {
            let node = step["node"].as_str().expect("a node");
            let own = self.messages.iter().filter(|message| message["src"] == *node);
            let unheard: Vec<_> = own.filter(|message| fates(message).any(|(_, fate)| fate == "ignored")).collect();
            assert_eq!(usize::try_from(number(count)), Ok(unheard.len()), "{sentence}");
            let first = unheard.first().expect("one");
            assert!(first["body"]["type"] == *kind && first["dest"] == *dest, "{sentence}: {first}");
            assert_eq!(seconds(self.us(&first["sent"])), at, "{sentence}");
        } else if let Some([node, count, _]) = parts(sentence, "{} sent {} to other nodes and services by {}.") {
            let listed = context.steps[..context.place].iter().rev();
            let listed = listed.take_while(|step| step["claim"] == "sent" && step["node"] == *node).count();
            let own = self.between_servers().filter(|message| message["src"] == *node).count();
            assert!(listed + usize::try_from(number(count)).expect("small") <= own, "{sentence}");
        } else if let Some([words, _]) = parts(sentence, "{}, without an answer.{}") {
            let is_it = |death: &&Value| {
                let [node, status] = ["node", "status"].map(|name| death[name].as_str().expect("text"));
                let at = seconds(self.us(&death["at_ns"]));
                words == format!("{node} ended by itself at {at} ({status})")
            };
            assert!(self.died.iter().any(|death| is_it(&death)), "{sentence}");
        } else if let Some(mute) = self.muted.iter().find(|mute| {
            let [node, reason, line] = ["node", "reason", "line"].map(|name| mute[name].as_str().expect("text"));
            sentence == format!("{node} printed {reason}: {line}")
        }) {
            assert_eq!(Some(self.us(&mute["at_ns"])), step["time_us"].as_i64(), "{sentence}");
        } else {
            return false;
        }
        true
    }

    fn transaction_remark(&self, sentence: &str, context: &Context<'_>) -> bool {
        if let Some([one, other]) = parts(sentence, "They differ where T1 has {} and T2 has {}.") {
            let elements = [one, other].map(|text| serde_json::from_str::<Value>(text).expect("JSON"));
            let lists = |name: &str| {
                let steps = self.named(name, context).json().as_array().expect("a list").clone();
                let lists = steps.into_iter().filter(|step| step[0] == "r");
                lists.filter_map(|mut step| step[2].as_array_mut().map(std::mem::take)).collect::<Vec<_>>()
            };
            let parted = |list: &[Value], others: &[Vec<Value>]| {
                others.iter().any(|other_list| {
                    let first = list.iter().zip(other_list).find(|(a, b)| a != b);
                    first.is_some_and(|(a, b)| [a, b] == [&elements[0], &elements[1]])
                })
            };
            let others = lists("T2");
            assert!(lists("T1").iter().any(|list| parted(list, &others)), "{sentence}");
            return true;
        }
        let quoted = sentence.split("'s transaction ").skip(1);
        let mut count = 0;
        for quoted in quoted {
            let (index, after) = quoted.split_once(' ').expect("an index");
            let op = self.ops.iter().find(|op| op.index.to_string() == index).expect("an operation");
            let own = op.json().to_string();
            let is_whole = after.starts_with(&own);
            let is_cut = after.find('…').is_some_and(|end| own.starts_with(&after[..end]));
            assert!(is_whole || is_cut, "{sentence}: {own}");
            count += 1;
        }
        if let Some([a, b, edge]) = parts(sentence, "{} comes before {}: {}") {
            let [first, second] = [a, b].map(|name| self.named(name, context));
            if let Some([_, ended, _, began]) = parts(edge, "{} ended at {}, before {} began at {}.") {
                let (begin, _) = self.pairs().find(|(_, end)| end.index == second.index).expect("its beginning");
                assert_eq!([seconds(first.us), seconds(begin.us)], [ended, began], "{sentence}");
                assert!(first.us <= begin.us && first.index < begin.index, "{sentence}");
            } else if edge.starts_with("One client did ") {
                assert!(first.process == second.process && first.index < second.index, "{sentence}");
            } else {
                // Each micro-operation that is quoted is one of its transaction.
                for (op, other) in edge.split(", and ").zip([first, second]) {
                    let Some((_, step)) = op.split_once(" with [") else { continue };
                    let step = format!("[{}", step.trim_end_matches('.'));
                    let own = other.json();
                    let is_own = |own: &Value| {
                        let own = own.to_string();
                        own == step || step.split_once('…').is_some_and(|(start, _)| own.starts_with(start))
                    };
                    assert!(own.as_array().expect("a list").iter().any(is_own), "{sentence}: {own}");
                }
            }
            count += 1;
        }
        count > 0
    }

    /// The transaction that an earlier step calls by this name.
    fn named(&self, name: &str, context: &Context<'_>) -> &Op {
        let start = format!("{name} ended on ");
        let is_it = |step: &&Value| step["sentence"].as_str().is_some_and(|sentence| sentence.starts_with(&start));
        self.op(context.steps.iter().find(is_it).unwrap_or_else(|| panic!("no {name}")))
    }

    /// What nodes wrote to services and read from them.
    fn service_remark(&self, step: &Value, sentence: &str) -> bool {
        let id = |number: &str| self.message(&parsed(number));
        let body = |number: &str, kind: &str, values: &[(&str, &str)]| {
            let message = id(number);
            assert_eq!(message["body"]["type"], kind, "{sentence}: {message}");
            for (name, value) in values {
                assert_eq!(message["body"][*name], parsed(value), "{sentence}: {message}");
            }
        };
        let answered = |number: &str, node: &str, value: &str| {
            assert_eq!(id(number)["dest"], *node, "{sentence}");
            match value {
                "nothing" => body(number, "error", &[("code", "20")]),
                _ => body(number, "read_ok", &[("value", value)]),
            }
        };
        // A write or the end of a compare-and-set.
        let written = |number: &str, node: &str, value: &str| {
            let message = id(number);
            let member = if message["body"]["type"] == "cas" { "to" } else { "value" };
            assert!(message["src"] == *node && message["body"][member] == parsed(value), "{sentence}: {message}");
        };
        let arrived = |number: &str| {
            let message = id(number);
            self.deliveries(message).next().unwrap_or_else(|| panic!("{sentence}: {message} did not arrive"))
        };
        if let Some([node, value, key, service, _, write, over, other, _, before, why]) = parts(
            sentence,
            "{} wrote {} to {} of {} at {} (message {}) over {}, which {} had written at {} (message {}): {}.",
        ) {
            written(write, node, value);
            written(before, other, over);
            let is_there = |number| id(number)["dest"] == *service && id(number)["body"]["key"] == parsed(key);
            assert!(is_there(write) && is_there(before) && arrived(before) <= arrived(write), "{sentence}");
            if let Some([_, seen, _, read]) =
                parts(&why.replace("found no such key", "read nothing"), "{} had read {} at {} (message {})")
            {
                answered(read, node, seen);
                let length = |list: &str| parsed(list).as_array().map(Vec::len);
                let shrank =
                    || length(value).map_or_else(|| number(value) < number(over), |it| Some(it) <= length(over));
                assert!(other != node || shrank(), "{sentence}");
                // The read may be older than the write before, or seq-kv may have answered from the past.
                assert!(arrived(read) <= self.us(&id(write)["sent"]) && seen != over, "{sentence}");
            } else if let Some([from]) = parts(why, "its cas from {} succeeded") {
                body(write, "cas", &[("from", from)]);
                assert_ne!(over, from, "{sentence}");
            } else if let Some([_, init]) = parts(why, "{} had been asked nothing since init (message {})") {
                body(init, "init", &[]);
                assert_eq!(id(init)["dest"], *node, "{sentence}");
            } else {
                assert!(why.starts_with("the number fell") && number(value) < number(over), "{sentence}");
                let is_between = |op: &&Op| (arrived(before)..=arrived(write)).contains(&op.us);
                let is_killed =
                    self.ops.iter().filter(is_between).any(|op| op.value.contains(&format!("\"{node}\" :killed")));
                assert!(is_killed || why == "the number fell", "{sentence}");
            }
        } else if let Some([service, node, key, _, value, reply, writer, _]) =
            parts(sentence, "{} answered {}'s read of {} at {} with {} (message {}), though {} had {} before.")
        {
            let value = if value == "error 20" { "nothing" } else { value };
            answered(reply, node, value);
            body(&step["messages"][0].to_string(), "read", &[("key", key)]);
            assert_eq!(id(reply)["src"], *service, "{sentence}");
            assert!(self.replaced(&format!("\"{service}\" {key}"), value, writer), "{sentence}");
        } else {
            return false;
        }
        true
    }
}

pub(super) fn id_of(message: &Value) -> u64 {
    message["id"].as_u64().expect("a number")
}

/// What became of a message, and when.
pub(super) fn fates(message: &Value) -> impl Iterator<Item = (&Value, &str)> {
    let fates = message["fates"].as_array().expect("fates").iter();
    fates.map(|fate| (&fate[0], fate[1].as_str().expect("a name")))
}

impl Context<'_> {
    fn time(step: &Value) -> i64 {
        step["time_us"].as_i64().expect("a time")
    }

    fn first_time(&self, claim: &str) -> i64 {
        self.steps.iter().find(|step| step["claim"] == *claim).map_or(0, Self::time)
    }

    fn last_time(&self, claim: &str) -> i64 {
        self.steps[..self.place].iter().rfind(|step| step["claim"] == *claim).map_or(0, Self::time)
    }

    pub(super) fn next_time(&self, claim: &str) -> i64 {
        self.steps[self.place..].iter().find(|step| step["claim"] == *claim).map_or(i64::MAX, Self::time)
    }

    /// Whether nothing but remarks came before.
    fn is_at_beginning(&self) -> bool {
        self.steps[..self.place].iter().all(|step| step["claim"] == "remark")
    }
}
