//! Checks the evidence in hints about sets, IDs and muted nodes.

use serde_json::Value;

use super::bodies::Wanted;
use super::facts::{Context, Fields as _, contains};
use super::{Op, Oracle};

impl Oracle {
    /// Returns whether a hint's fact is true, or `None` if it refers to something that does not exist.
    pub(super) fn hint_holds(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        match fact.text("type") {
            "no-communication" => {
                Some(self.between_servers().next().is_none() && fact["has_ended_early"] == self.has_ended_early)
            }
            "no-topology" => Some(self.lacks_topology(fact)),
            "late-reply" => self.was_late(fact),
            "value-replaced" => self.was_replaced(fact, context),
            "reply-before-replication" => self.was_acknowledged_early(fact, context),
            "not-passed-on" => self.was_passed_over(fact, context),
            "never-returned" => self.was_never_returned(fact, context),
            "part-of-batch" => self.kept_part_of_batch(fact),
            "no-retry" | "gave-up" => self.was_never_delivered(fact, context),
            "ids-repeat-after-restart" => self.repeated_ids(fact, context),
            "ids-from-clock" => self.follow_a_clock(fact, context),
            "ids-are-floats" => Some(self.are_floats(fact)),
            "same-ids-on-each-node" => self.match_across_nodes(fact),
            _ => self.mistake_holds(fact, context),
        }
    }

    /// Checks that a restarted node got no topology, and sent no request to a server.
    fn lacks_topology(&self, fact: &Value) -> bool {
        let node = fact.text("node");
        self.outages(node, "started").filter(|us| fact["restarted_us"] == *us).any(|restarted| {
            let is_later = |it: &&Value| self.sent_us(it) >= restarted;
            let is_request = |it: &Value| it["src"] == *node && it["body"]["in_reply_to"].is_null();
            !self.messages.iter().filter(is_later).any(|it| it["dest"] == *node && it["body"]["type"] == "topology")
                && !self.between_servers().filter(is_later).any(is_request)
        })
    }

    /// Checks that the client's last request had failed by the time the node was muted.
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

    /// Checks that the node had the value, received the cited message, and then lacked the value.
    fn was_replaced(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let node = fact.text("node");
        let wanted = context.value();
        let has = |op: &Op| contains(&op.json(), &wanted.value);
        let had = if let Some(id) = fact["witness"].get("message") {
            self.sent_us(Some(self.message(id)).filter(|it| it["src"] == *node && self.carries(it, wanted))?)
        } else {
            self.completion(&fact["witness"]["op"]).filter(|op| self.node_of(op) == node && has(op))?.us
        };
        let (_, lacking) = self.indexed(&fact["op"]).filter(|(_, op)| self.node_of(op) == node && !has(op))?;
        let other = self.sent_by(fact.text("sender"), &fact["replacement"])?;
        let is_between = other["dest"] == *node && self.deliveries(other).any(|at| (had..=lacking.us).contains(&at));
        let are_times_right = fact["had_us"] == had && fact["lacked_us"] == lacking.us;
        Some(is_between && are_times_right && other["body"]["type"] == fact["message_type"])
    }

    fn was_acknowledged_early(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let node = fact.text("node");
        let op = self.op(context.acknowledgments().next()?);
        let mut outgoing = self.carriers(context).filter(|message| message["src"] == *node);
        let was_replicated = outgoing.any(|message| self.deliveries(message).any(|at| at <= op.us));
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

    fn was_never_returned(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let node = fact.text("node");
        let wanted = context.value();
        let message = self.sent_by(fact.text("sender"), &fact["delivery"]).filter(|it| self.carries(it, wanted))?;
        let has_arrived = message["dest"] == *node && self.deliveries(message).next().is_some();
        let was_read =
            self.successful("read").any(|op| self.node_of(op) == node && contains(&op.json(), &wanted.value));
        Some(has_arrived && !was_read && message["body"]["type"] == fact["message_type"])
    }

    fn last_read(&self, node: &str) -> Option<Value> {
        self.successful("read").rfind(|op| self.node_of(op) == node).map(Op::json)
    }

    /// Checks that the batch carried each listed value, and that the node's last read has those marked as read.
    fn kept_part_of_batch(&self, fact: &Value) -> Option<bool> {
        let node = fact.text("node");
        let batch = self.message(&fact["message"]);
        let read = self.last_read(node)?;
        let delivered_at = self.deliveries(batch).next()?;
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

    /// Checks that no message brought the value in time, and that its senders gave up or tried only once.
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

    /// Checks that one node returned the same ID before and after a restart.
    fn repeated_ids(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let outage = &fact["outage"];
        let duplicates = self.duplicates(context);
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

    /// Checks that the largest number in a node's IDs rises at the stated rate.
    fn follow_a_clock(&self, fact: &Value, context: &Context<'_>) -> Option<bool> {
        let time =
            |op: &Op| op.value.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<i64>().ok()).max();
        let ids = self.ids_of(fact.text("node"));
        let duplicates = self.duplicates(context);
        let first = ids.first()?;
        let last = ids.last()?;
        let rise = time(last)? - time(first)?;
        let expected_rise = (last.us - first.us) * fact.int("per_second") / 1_000_000;
        // The tolerance is one tick plus one percent.
        let is_clock = (rise - expected_rise).abs() <= 1 + rise / 100;
        Some(is_clock && (duplicates.get(1)?.us - duplicates[0].us - fact.int("apart_us")).abs() <= 1)
    }

    fn are_floats(&self, fact: &Value) -> bool {
        let is_float = |op: &Op| {
            op.json().as_u64() > Some(1 << f64::MANTISSA_DIGITS)
                && op.json().as_f64().is_some_and(|float| float.to_string() == op.value)
        };
        self.successful("generate").all(is_float) && fact["count"] == self.successful("generate").count()
    }

    fn match_across_nodes(&self, fact: &Value) -> Option<bool> {
        let first = |node: &Value| {
            let ids = self.ids_of(node.as_str()?);
            Some(ids.get(..fact.count("count"))?.iter().map(|op| op.json()).collect::<Vec<_>>())
        };
        let [one, other] = fact.list("nodes") else { return None };
        Some(one != other && first(one)? == first(other)?)
    }
}
