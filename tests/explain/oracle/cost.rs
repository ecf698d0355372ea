//! What is said of the time and the messages that a set took.

use serde_json::Value;

use super::remarks::{number, parsed, parts, seconds};
use super::{Context, Oracle};

impl Oracle {
    pub(super) fn cost_remark(&self, sentence: &str, context: &Context<'_>) -> bool {
        if let Some([node, at, _]) = parts(sentence, "It came to {} last, at {}, over {}.") {
            let wanted = context.wanted.expect("a value");
            let first = |name: &String| {
                let own =
                    self.messages.iter().filter(|message| message["dest"] == **name && self.carries(message, wanted));
                own.flat_map(|message| self.deliveries(message)).min()
            };
            let last = self.nodes.iter().filter_map(first).max().expect("it arrived");
            assert_eq!(first(&node.to_owned()), Some(last), "{sentence}");
            assert_eq!(seconds(last), at, "{sentence}");
        } else if let Some([kinds]) = parts(sentence, "Messages between servers for each operation: {}.") {
            let operations = self.ops.iter().filter(|op| op.process.is_some() && op.kind == "invoke").count();
            for kind in kinds.split(", ") {
                let [per, name] = parts(kind, "{} of {}").expect("a type");
                let count = self.between_servers().filter(|message| message["body"]["type"] == *name).count();
                let tenths = (10 * count + operations / 2) / operations;
                assert_eq!(per, format!("{}.{}", tenths / 10, tenths % 10), "{sentence}");
            }
        } else if let Some([_, needed, _]) =
            parts(sentence, "A value was in {} messages between servers, where {} bring it to every node; {}.")
        {
            assert_eq!(needed, (self.nodes.len() - 1).to_string(), "{sentence}");
        } else if let Some(is_right) = self.grew(sentence) {
            assert!(is_right, "{sentence}");
        } else {
            return false;
        }
        true
    }

    /// A compare-and-set from a value to itself.
    pub(super) fn idle_remark(&self, sentence: &str) -> bool {
        let pattern = "{}'s cas from {} to the same value at {} (message {}) changes nothing, so that seq-kv may \
                       compare it with the same old state: it is no write.";
        let Some([node, from, at, id]) = parts(sentence, pattern) else { return false };
        let message = self.message(&parsed(id));
        let body = &message["body"];
        let is_it = message["src"] == *node && body["type"] == "cas" && body["from"] == body["to"];
        assert!(is_it && body["from"] == parsed(from) && seconds(self.us(&message["sent"])) == at, "{sentence}");
        true
    }

    /// All ids that are too large for a float are as a float holds them.
    pub(super) fn were_rounded(&self, sentence: &str) -> Option<bool> {
        let (count, _) = sentence.strip_prefix("all ")?.split_once(" above 2^53 have no more digits")?;
        let given = self.ops.iter().filter(|op| op.kind == "ok").map(super::Op::json);
        let large: Vec<i64> = given.filter_map(|id| Value::as_i64(&id)).filter(|id| *id > 1 << 53).collect();
        let is_float = |id: &i64| id.to_string().parse().is_ok_and(|float: f64| float.to_string() == id.to_string());
        Some(number(count) == i64::try_from(large.len()).ok()? && large.iter().all(is_float))
    }
}
