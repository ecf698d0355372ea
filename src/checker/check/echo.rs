//! Checks that every echo reply contains the payload of its request (protocol §13.1).
//!
//! An error reply has no payload, so a definite error makes the history invalid. A request that gets no reply is
//! ignored, because it either is indeterminate or never completes.

use super::{BasicAnomaly, CheckReport, Paragraph, Verdict, Violation, in_words, quoted};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// The maximum number of wrong replies that get an explanation.
const MAX_EXPLAINED: usize = 3;

/// A request whose payload was not echoed.
#[derive(Debug, Clone, PartialEq)]
pub struct WrongEcho {
    /// The value of the request.
    pub sent: Value,
    /// The whole reply, or the request's value if the request failed.
    pub received: Value,
    /// The index of the `:ok` completion, or `None` if the request failed.
    pub reply_index: Option<u64>,
}

/// The requests whose payloads were not echoed.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct EchoReport(pub Vec<WrongEcho>);

/// Checks that each reply contains the payload of its request. An error reply has no payload, so it counts as wrong.
/// Requests with an unknown outcome are ignored.
#[must_use]
pub fn check(history: &History) -> EchoReport {
    let mut wrong = Vec::new();
    for (request, completion) in history.pairs() {
        let Some(completion) = completion else { continue };
        if completion.kind == OpKind::Info || request.value.same(payload(&completion.value)) {
            continue;
        }
        let reply_index = if completion.kind == OpKind::Ok { Some(completion.index) } else { None };
        wrong.push(WrongEcho { sent: request.value.clone(), received: completion.value.clone(), reply_index });
    }
    EchoReport(wrong)
}

/// Returns the echoed value in a reply, or nil.
fn payload(reply: &Value) -> &Value {
    reply.get("echo").unwrap_or(&Value::Nil)
}

impl WrongEcho {
    /// Returns the error in Maelstrom's words.
    fn to_edn(&self) -> Value {
        Value::Vector(vec![
            "Expected a message with :echo".into(),
            self.sent.clone(),
            "But received".into(),
            self.received.clone(),
        ])
    }

    /// Describes the wrong reply.
    #[must_use]
    pub fn sentence(&self) -> String {
        let sent = quoted(&self.sent);
        if self.reply_index.is_some() {
            format!("{sent} was echoed as {}", quoted(payload(&self.received)))
        } else {
            format!("{sent} received an error reply instead of an echo")
        }
    }
}

impl CheckReport for EchoReport {
    fn verdict(&self) -> Verdict {
        Verdict::from(self.0.is_empty())
    }

    fn to_edn(&self) -> Value {
        let Self(wrong) = self;
        let errors = Value::List(wrong.iter().map(WrongEcho::to_edn).collect());
        let mut entries = vec![("valid?", self.verdict().to_value()), ("errors", errors)];
        if !wrong.is_empty() {
            entries.push(("gloomers", Value::record([in_words(&self.paragraphs())])));
        }
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        let Self(wrong) = self;
        let count = wrong.len();
        let sentence = match wrong.as_slice() {
            [] => return Vec::new(),
            [only] => format!("1 echo reply was wrong: {}", only.sentence()),
            [first, ..] => format!("{count} echo replies were wrong; for example, {}", first.sentence()),
        };
        vec![Violation { anomaly: BasicAnomaly::WrongEcho.into(), count, sentence }]
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.0.iter().take(MAX_EXPLAINED).map(|wrong| Paragraph::new("errors", [wrong.sentence()])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{history, run};
    use super::*;

    #[test]
    fn an_echo_that_comes_back_unchanged_is_valid() {
        let reply = "0 ok echo {:type \"echo_ok\", :echo \"Please echo 7\", :in_reply_to 1}";
        let result = check(&history(&["0 invoke echo \"Please echo 7\"", reply]));
        assert_eq!(result.to_edn().to_string(), "{:valid? true, :errors ()}");
    }

    #[test]
    fn a_wrong_echo_is_invalid() {
        let result = check(&history(&["0 invoke echo \"a\"", "0 ok echo {:echo \"b\"}"])).to_edn();
        let errors = result.get("errors").expect("errors").to_string();
        assert_eq!(errors, "([\"Expected a message with :echo\" \"a\" \"But received\" {:echo \"b\"}])");
        let ours = result.get("gloomers").expect("an explanation").to_string();
        assert_eq!(ours, "{:in-words {:errors [[\"\\\"a\\\" was echoed as \\\"b\\\"\"]]}}");
    }

    #[test]
    fn an_error_reply_is_invalid_but_a_missing_reply_is_not() {
        for (line, valid) in [("0 info echo \"a\"", true), ("0 invoke echo \"a\"", true), ("0 fail echo \"a\"", false)]
        {
            assert_eq!(check(&run(&[line])).verdict(), Verdict::from(valid), "{line}");
        }
    }
}
