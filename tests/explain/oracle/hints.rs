//! Checks the evidence in hints about sets, IDs and muted nodes.

use serde_json::{Map, Value};

use super::bodies::Wanted;
use super::facts::{Context, Fields as _, contains, id_of};
use super::{Op, Oracle};

impl Oracle {
    /// Returns whether a hint's fact is true, or `None` if it refers to something that does not exist.
    pub(super) fn hint_holds(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        match fact.text("type") {
            "no-communication" => Some(self.between_servers().next().is_none()),
            "late-reply" => self.was_late(fact),
            "only-zero-lost" => self.lost_only_zero(fact),
            "value-replaced" => self.was_replaced(fact, context),
            "neighbor-left-out" => self.skipped_neighbors(fact, context),
            "reply-before-replication" => self.was_acknowledged_early(fact, context),
            "not-passed-on" => self.was_passed_over(fact, context),
            "dropped-with-answer" => self.arrived_before_reply(fact, context),
            "retries-ended-early" => self.retried_others_longer(fact, context),
            "smaller-sets-ignored" => self.were_no_larger(fact, context),
            "part-of-batch" => self.kept_part_of_batch(fact),
            "no-retry" | "gave-up" => self.was_never_delivered(fact, context),
            "ids-repeat-after-restart" => self.repeated_ids(fact, context),
            "id-without-separator" => Some(self.is_ambiguous(fact, context)),
            "ids-from-clock" => self.follow_a_clock(fact, context),
            "ids-from-small-range" => self.are_from_range(fact),
            "same-ids-on-each-node" => self.match_across_nodes(fact),
            "ids-rounded" => Some(self.were_rounded(fact)),
            _ => self.mistake_holds(fact, context),
        }
    }

    fn was_late(&self, fact: &Value) -> Option<bool> {
        let node = fact.text("node");
        let muted = self.us(&self.muted.iter().find(|mute| mute["node"] == *node)?["at_ns"]);
        let requests = self.messages.iter().filter(|it| it["src"] == fact["client"] && it["dest"] == *node);
        let last = requests.map(|message| self.sent_us(message)).rfind(|sent| *sent <= muted)?;
        let gave_up = |(begin, end): (&Op, &Op)| {
            end.kind != "ok" && (begin.us..=end.us).contains(&last) && end.us <= muted && self.node_of(begin) == node
        };
        Some(fact["time_us"] == muted && self.pairs().any(gave_up))
    }

    fn lost_only_zero(&self, fact: &Value) -> Option<bool> {
        let added: Vec<_> = self.successful("add").chain(self.successful("broadcast")).map(Op::json).collect();
        let last = self.successful("read").next_back()?.json();
        Some(added.iter().all(|value| value == 0 || contains(&last, value)) && fact["count"] == added.len())
    }

    fn was_replaced(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let (node, wanted) = (fact.text("node"), context.value());
        let has = |op: &Op| contains(&op.json(), &wanted.value);
        let had = if let Some(id) = fact["witness"].get("message") {
            self.sent_us(Some(self.message(id)).filter(|it| it["src"] == *node && self.carries(it, wanted))?)
        } else {
            Some(self.indexed(&fact["witness"]["op"])?.1).filter(|op| self.node_of(op) == node && has(op))?.us
        };
        let (_, lacking) = self.indexed(&fact["op"]).filter(|(_, op)| self.node_of(op) == node && !has(op))?;
        let other = self.sent_by(fact.text("sender"), &fact["replacement"])?;
        let is_between = other["dest"] == *node && self.deliveries(other).any(|at| (had..=lacking.us).contains(&at));
        let are_times_right = fact["had_us"] == had && fact["lacked_us"] == lacking.us;
        Some(is_between && are_times_right && other["body"]["type"] == fact["message_type"])
    }

    fn skipped_neighbors(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let (node, left_out) = (fact.text("node"), fact.list("left_out"));
        let mut own = self.between_servers().filter(|it| it["src"] == *node);
        let has_sent = own.any(|it| left_out.contains(&it["dest"]) && it["body"]["in_reply_to"].is_null());
        let are_nodes = left_out.iter().all(|other| self.nodes.iter().any(|node| other == node));
        let is_counted = |(to, count): (&String, &Value)| {
            *count == self.carriers(context).filter(|it| it["src"] == *node && it["dest"] == *to).count()
        };
        let are_counted = fact["copies"].as_object()?.iter().all(is_counted);
        Some(fact["since_us"] == self.first_had(node, context)? && are_nodes && are_counted && !has_sent)
    }

    fn was_acknowledged_early(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let (node, op) = (fact.text("node"), self.op(context.acknowledgments().next()?));
        let mut own = self.carriers(context).filter(|message| message["src"] == *node);
        let was_replicated = own.any(|message| self.deliveries(message).any(|at| at <= op.us));
        let is_killed = self.outages(node, "killed").any(|us| fact["killed_us"] == us && us >= op.us);
        Some(!was_replicated && is_killed && self.node_of(op) == node && fact["replied_us"] == op.us)
    }

    /// Returns a fact's `batch` message if its sender, receiver and type match the fact.
    fn batch(&self, fact: &Value) -> Option<&Value> {
        let batch = self.sent_by(fact.text("node"), &fact["batch"]);
        batch.filter(|it| it["dest"] == fact["to"] && it["body"]["type"] == fact["message_type"])
    }

    fn was_passed_over(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let had = self.first_had(fact.text("node"), context)?;
        let is_in_none = self.carriers(context).all(|message| message["dest"] != fact["to"]);
        Some(is_in_none && fact["since_us"] == had && had <= self.sent_us(self.batch(fact)?))
    }

    fn arrived_before_reply(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let (had, batch) = (self.first_had(fact.text("node"), context)?, self.batch(fact)?);
        let reply = self.reply_to(batch).filter(|it| fact["answer"]["message"] == id_of(it))?;
        let delivered_at = self.deliveries(reply).find(|at| fact["answer"]["time_us"] == *at)?;
        Some((self.sent_us(batch)..=delivered_at).contains(&had))
    }

    fn retried_others_longer(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let from =
            |reference: &Value| Some(self.message(&reference["message"])).filter(|it| it["src"] == reference["node"]);
        let longer = from(&fact["longer"])?;
        let without_msg_id = |it: &Value| {
            let mut body = it["body"].as_object().cloned().unwrap_or_else(Map::new);
            body.remove("msg_id");
            (it["src"].clone(), it["dest"].clone(), body)
        };
        let repeated = self.between_servers().filter(|it| without_msg_id(it) == without_msg_id(longer)).count();
        let own: Vec<_> = self.carriers(context).filter(|it| it["src"] == fact["node"]).collect();
        let failed: Vec<_> = own.iter().filter(|it| it["dest"] == fact["to"]).collect();
        let reply = if fact["answer"].is_null() { None } else { Some(from(&fact["answer"])?) };
        let has_reply = reply.is_none() || own.iter().any(|it| self.reply_to(it) == reply);
        let none_arrived = !failed.iter().any(|it| self.has_arrived(it));
        Some(has_reply && none_arrived && fact["tries"] == failed.len() && repeated > failed.len())
    }

    fn last_read(&self, node: &str) -> Option<Value> {
        self.successful("read").rfind(|op| self.node_of(op) == node).map(Op::json)
    }

    fn were_no_larger(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let node = fact.text("node");
        let received: Vec<_> =
            self.carriers(context).filter(|it| it["dest"] == *node && self.has_arrived(it)).collect();
        let size = received.last()?["body"].as_object()?.values().filter_map(|it| it.as_array().map(Vec::len)).max()?;
        let own = self.last_read(node)?.as_array()?.len();
        let is_no_larger = (size..=own).contains(&fact.count("largest_size"));
        Some(fact["count"] == received.len() && fact["own_size"] == own && is_no_larger)
    }

    fn kept_part_of_batch(&self, fact: &Value) -> Option<bool> {
        let (node, batch) = (fact.text("node"), self.message(&fact["message"]));
        let (read, delivered_at) = (self.last_read(node)?, self.deliveries(batch).next()?);
        let holds = |entry: &Value| {
            let wanted = Wanted { key: None, value: entry.parsed("value") };
            let mut others = self.messages.iter().filter(|it| it["dest"] == *node && it["id"] != batch["id"]);
            let was_received =
                others.any(|it| self.carries(it, &wanted) && self.deliveries(it).any(|at| at <= delivered_at));
            let is_right = entry["is_read"] == contains(&read, &wanted.value) && self.carries(batch, &wanted);
            is_right && (was_received || entry["was_known"] == false)
        };
        Some(batch["dest"] == *node && fact.list("values").iter().all(holds))
    }

    fn was_never_delivered(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let until = context.next_time("lacks");
        let carried = self.carriers(context).filter(|it| it["dest"] == fact["to"] && self.sent_us(it) <= until);
        let carried: Vec<_> = carried.collect();
        let arrived = carried.iter().any(|message| self.deliveries(message).any(|at| at <= until));
        let last = carried.iter().map(|it| self.sent_us(it)).max()?;
        let is_heal = |us: i64| self.ops.iter().any(|op| op.process.is_none() && op.us == us) && us > last;
        let are_details_right = if fact["type"] == "gave-up" {
            fact["last_us"] == last && fact["healed_us"].as_i64().is_none_or(is_heal)
        } else {
            carried.iter().all(|one| carried.iter().filter(|other| other["src"] == one["src"]).count() == 1)
        };
        Some(!arrived && fact["count"] == carried.len() && are_details_right)
    }

    fn ids_of(&self, node: &str) -> Vec<&Op> {
        self.successful("generate").filter(|op| self.node_of(op) == node).collect()
    }

    /// Returns the operations that returned the ID being explained.
    fn duplicates(&self, context: &Context<'_>) -> Vec<&Op> {
        self.successful("generate").filter(|op| op.json() == context.value().value).collect()
    }

    fn repeated_ids(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let (outage, duplicates) = (&fact["outage"], self.duplicates(context));
        let node = outage.text("node");
        let is_one_node = duplicates.len() > 1 && duplicates.iter().all(|op| self.node_of(op) == node);
        let is_between = (duplicates.first()?.us..=duplicates.last()?.us).contains(&outage.int("to_us"));
        let (before, after): (Vec<_>, Vec<_>) =
            self.ids_of(node).into_iter().partition(|op| op.us <= outage.int("from_us"));
        let ids = [before.first()?, before.last()?, after.first()?].map(|op| op.json());
        Some(
            is_one_node
                && is_between
                && self.is_restart(outage)
                && ids == ["first", "last", "next"].map(|it| fact.parsed(it)),
        )
    }

    fn is_ambiguous(&self, fact: &Value, context: &Context<'_>) -> bool {
        let (splits, id) = (fact.list("splits"), context.value().value.to_string());
        let is_valid_split = |split: &Value| {
            let node = split.text("node");
            let has_generated = self.duplicates(context).iter().any(|op| self.node_of(op) == node);
            has_generated && id.trim_matches('"').ends_with(&format!("{}{}", &node[1..], split.text("rest")))
        };
        splits[0]["node"] != splits[1]["node"] && splits.iter().all(is_valid_split)
    }

    fn follow_a_clock(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let time =
            |op: &Op| op.value.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<i64>().ok()).max();
        let (own, duplicates) = (self.ids_of(fact.text("node")), self.duplicates(context));
        let (first, last) = (own.first()?, own.last()?);
        let rise = time(last)? - time(first)?;
        let is_clock = (rise - (last.us - first.us) * fact.int("per_second") / 1_000_000).abs() <= 1 + rise / 100;
        Some(is_clock && (duplicates.get(1)?.us - duplicates[0].us - fact.int("apart_us")).abs() <= 1)
    }

    fn are_from_range(&self, fact: &Value) -> Option<bool> {
        let ending = |op: &Op| op.value.rsplit(|it: char| !it.is_ascii_digit()).find_map(|it| it.parse::<i64>().ok());
        let all: Vec<_> = self.successful("generate").filter_map(ending).collect();
        let is_range = fact["least"] == *all.iter().min()? && fact["most"] == *all.iter().max()?;
        Some(fact["count"] == all.len() && is_range && !all.is_sorted())
    }

    fn match_across_nodes(&self, fact: &Value) -> Option<bool> {
        let first = |node: &Value| {
            let ids = self.ids_of(node.as_str()?);
            Some(ids.get(..fact.count("count"))?.iter().map(|op| op.json()).collect::<Vec<_>>())
        };
        let [one, other] = fact.list("nodes") else { return None };
        Some(one != other && first(one)? == first(other)?)
    }

    fn were_rounded(&self, fact: &Value) -> bool {
        let large: Vec<_> =
            self.successful("generate").filter_map(|op| op.json().as_i64()).filter(|id| *id > 1 << 53).collect();
        let is_float = |id: &i64| id.to_string().parse().is_ok_and(|float: f64| float.to_string() == id.to_string());
        fact["count"] == large.len() && large.iter().all(is_float)
    }
}
