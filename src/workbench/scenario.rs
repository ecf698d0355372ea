//! Scenarios: timed actions, such as faults, that come from a file or are typed at the interactive prompt.
//!
//! A scenario file is TOML with one table per step. The steps may be in any order:
//!
//! ```toml
//! [[step]]
//! at = "1.2s"
//! do = "cut n0 n3 | n1 n2 n4"
//! ```

mod lines;

use serde::{Deserialize, Serialize};

use crate::cluster::Skew;
use crate::edn::Value;
use crate::format::{self, Version};
use crate::json;
use crate::nemesis::{Effect, Fault, Grudges, NemesisAction, Turn};
use crate::network::MessageFault;
use crate::quote::is_visible;
use crate::services::Services;
use crate::terminal::Filter;
use gossip_gloomers_runtime::time::Duration;

pub use lines::lines;

/// The syntax of all actions, for error messages and the prompt's help.
pub const ACTIONS: &str = "\
cut A B | C            partition the network; nodes that are not listed can still reach all nodes
cut A > B C            drop messages from A to B and C, in that direction only; separate several with commas
heal                   end the partition
kill A B               kill these nodes
start                  restart all killed nodes
pause A B              pause these nodes
resume                 resume all paused nodes
slow A 200ms           delay this node's input and timers (virtual time only)
end-slow               end all slowdowns
skew A 1.05 +60s       run this node's clock at this rate and set its wall clock ahead (virtual time only)
end-skew               run all clocks at their normal rate
lose A > B 59          drop the 59th message from A to B, or the next one if the number is omitted
repeat A > B 59        deliver that message twice
delay A > B 59 by 1s   deliver that message with this latency
loss 0.1               drop this fraction of the messages between servers at random; loss 0 turns it off
send A {\"type\": ...}   send this request from an extra client and show the reply";

/// The maximum deviation of a clock's rate, in parts per million. It allows rates from 0.5 to 1.5.
const MAX_PPM: f64 = 500_000.0;

/// The version of the scenario file format.
const VERSION: u64 = 1;

/// An action that a scenario performs during a test.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Starts or ends a fault.
    Fault(NemesisAction),
    /// Drops, duplicates or delays a single message.
    Message {
        /// The indices of the sender and the receiver. The indices of services follow those of the nodes.
        ends: [usize; 2],
        /// The message's position among all messages on this link, counted from 1. `None` means the next message.
        number: Option<u32>,
        /// The fault to apply to the message.
        mishap: MessageFault,
    },
    /// Sets the probability that a message between servers is dropped from now on.
    Loss(f64),
    /// Sends a request from an extra client. The request is not recorded in the history.
    Send {
        /// The index of the receiving node.
        node: usize,
        /// The request body, a JSON object.
        body: String,
    },
}

/// An action and the time at which it is due.
#[derive(Debug, Clone, PartialEq)]
pub struct ScenarioStep {
    /// The due time, measured like the times in the history.
    pub at: Duration,
    /// The action as the user wrote it.
    pub text: String,
    /// The parsed action.
    pub action: Action,
}

/// The steps of a scenario, sorted by time.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Scenario(Vec<ScenarioStep>);

#[derive(Serialize, Deserialize)]
struct File {
    #[serde(default)]
    version: Version<VERSION>,
    #[serde(default)]
    step: Vec<FileStep>,
}

#[derive(Serialize, Deserialize)]
struct FileStep {
    at: String,
    #[serde(rename = "do")]
    action: String,
}

impl Scenario {
    /// Parses a scenario file for a test with these nodes. Also returns a warning if the file has unknown keys.
    pub fn parse(text: &str, nodes: &[String]) -> Result<(Self, Option<String>), String> {
        let in_words = |error: toml::de::Error| error.to_string().trim_end().to_owned();
        let given: serde_json::Value = toml::from_str(text).map_err(in_words)?;
        // Check the version first, because a later version may have a different structure.
        given.get("version").and_then(serde_json::Value::as_u64).map(Version::<VERSION>::check).transpose()?;
        let file: File = toml::from_str(text).map_err(in_words)?;
        let ignored = format::ignored(&given, &file);
        let step = |(number, FileStep { at, action: text }): (usize, FileStep)| {
            let described = |why| format!("step {number}: {why}");
            let at = duration(&at).ok_or_else(|| described(not_a_duration(&at)))?;
            let action = Action::parse(&text, nodes).map_err(described)?;
            Ok(ScenarioStep { at, text, action })
        };
        let steps = (1..).zip(file.step).map(step).collect::<Result<Vec<_>, String>>()?;
        Ok((Self::of(steps), ignored))
    }

    /// Returns the scenario in the file format that [`Scenario::parse`] reads.
    pub fn to_toml(&self) -> String {
        let step = |step: &ScenarioStep| {
            let text = match step.text.as_str() {
                // TOML's literal strings need no escapes, which keeps JSON bodies readable.
                text if text.contains('"') && text.chars().all(|letter| letter != '\'' && is_visible(letter)) => {
                    format!("'{text}'")
                }
                // A JSON string is also a TOML string once the filter has escaped DEL, which JSON allows.
                text => Filter::default().apply(&serde_json::Value::from(text).to_string()),
            };
            format!("[[step]]\nat = \"{}\"\ndo = {text}\n", in_words(step.at))
        };
        self.0.iter().map(step).collect::<Vec<_>>().join("\n")
    }

    /// Creates a scenario from steps in any order.
    pub fn of(steps: impl IntoIterator<Item = ScenarioStep>) -> Self {
        let mut steps: Vec<_> = steps.into_iter().collect();
        steps.sort_by_key(|step| step.at);
        Self(steps)
    }

    /// Returns the steps, sorted by time.
    pub fn steps(&self) -> &[ScenarioStep] {
        &self.0
    }

    /// Inserts a step after all steps that are due at the same time or earlier.
    pub fn add(&mut self, step: ScenarioStep) {
        let place = self.0.partition_point(|other| other.at <= step.at);
        self.0.insert(place, step);
    }
}

impl Action {
    /// Parses one action for a test with these nodes. [`ACTIONS`] lists the syntax.
    pub fn parse(line: &str, nodes: &[String]) -> Result<Self, String> {
        let line = line.trim();
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        let some = || match named(rest, nodes) {
            Ok(named) if named.is_empty() => {
                Err(format!("{word} needs the names of nodes, such as {word} {}", nodes[0]))
            }
            named => named,
        };
        let begins = |fault, effect| NemesisAction { turn: Turn::Begins(fault), wanted: Value::Nil, effect };
        let ends = |fault: Fault| {
            if rest.is_empty() {
                Ok(fault.end())
            } else {
                Err(format!("{word} stands alone: it ends the fault everywhere"))
            }
        };
        let fault = match word {
            "cut" => {
                let (fault, grudges) = cut(rest, nodes)?;
                begins(fault, Effect::Cut(grudges))
            }
            "kill" => begins(Fault::Kill, Effect::Kill(some()?)),
            "pause" => begins(Fault::Pause, Effect::Pause(some()?)),
            "slow" => {
                let (node, lag) = node_and(rest, nodes, "slow", "200ms")?;
                begins(Fault::Slow, Effect::Slow(vec![(node, duration(lag).ok_or_else(|| not_a_duration(lag))?)]))
            }
            "skew" => {
                let (node, how) = node_and(rest, nodes, "skew", "1.05")?;
                let (rate, ahead) = how.split_once('+').unwrap_or((how, "0s"));
                let ahead = duration(ahead).ok_or_else(|| not_a_duration(ahead))?;
                let skew = Skew { faster_ppm: deviation(rate.trim())?, ahead };
                begins(Fault::Skew, Effect::Skew(vec![(node, skew)]))
            }
            "heal" => ends(Fault::Partition)?,
            "start" => ends(Fault::Kill)?,
            "resume" => ends(Fault::Pause)?,
            "end-slow" => ends(Fault::Slow)?,
            "end-skew" => ends(Fault::Skew)?,
            "lose" => return message(rest, nodes, MessageFault::Lost),
            "repeat" => return message(rest, nodes, MessageFault::Repeated),
            "delay" => {
                let usage = "delay needs a message and how long it takes, such as delay n0 > n1 59 by 200ms";
                let (which, time) = rest.split_once(" by ").ok_or(usage)?;
                return message(which, nodes, MessageFault::Takes(duration(time).ok_or_else(|| not_a_duration(time))?));
            }
            "loss" => {
                let share = rest.parse().ok().filter(|share| (0.0..=1.0).contains(share));
                return share
                    .map(Self::Loss)
                    .ok_or_else(|| format!("{rest:?} is not a share from 0 to 1, such as 0.1"));
            }
            "send" => {
                let (node, body) = node_and(rest, nodes, "send", "{\"type\": \"read\"}")?;
                return Ok(Self::Send { node, body: request(body)? });
            }
            _ => return Err(format!("unknown command {word:?}; what can be done:\n{ACTIONS}")),
        };
        Ok(Self::Fault(fault))
    }

    /// Returns the fault that this action starts or ends.
    pub const fn fault(&self) -> Option<Fault> {
        match self {
            Self::Fault(action) => Some(action.turn.fault()),
            Self::Message { .. } | Self::Loss(_) | Self::Send { .. } => None,
        }
    }
}

/// Resolves node names to indices, sorted and without duplicates.
fn named(names: &str, nodes: &[String]) -> Result<Vec<usize>, String> {
    let index = |name: &str| {
        let place = nodes.iter().position(|node| node == name);
        place.ok_or_else(|| format!("there is no node {name:?}; there are {}", nodes.join(", ")))
    };
    let mut indices = names.split_whitespace().map(index).collect::<Result<Vec<_>, _>>()?;
    indices.sort_unstable();
    indices.dedup();
    Ok(indices)
}

/// Splits the arguments of the action `word` into a node and the remaining text.
fn node_and<'a>(rest: &'a str, nodes: &[String], word: &str, example: &str) -> Result<(usize, &'a str), String> {
    let usage = || format!("{word} needs a node and what it is told, such as {word} {} {example}", nodes[0]);
    let (name, what) = rest.split_once(char::is_whitespace).ok_or_else(usage)?;
    Ok((*named(name, nodes)?.first().ok_or_else(usage)?, what.trim()))
}

/// Parses a reference to a message, such as `n0 > n1 59`. The number is optional.
fn message(which: &str, nodes: &[String], mishap: MessageFault) -> Result<Action, String> {
    let usage = || "this needs a sender and a receiver, such as n0 > n1, and perhaps a number".to_owned();
    let (from, to) = which.split_once('>').ok_or_else(usage)?;
    let (to, number) = to.trim().split_once(char::is_whitespace).unwrap_or((to, ""));
    let index = |name: &str| match Services::NAMES.iter().position(|service| *service == name.trim()) {
        Some(service) => Ok(nodes.len() + service),
        None => named(name, nodes)?.first().copied().ok_or_else(usage),
    };
    let number = match number.trim() {
        "" => None,
        text => Some(
            text.parse().ok().filter(|number| *number > 0).ok_or_else(|| format!("{text:?} is not a number from 1"))?,
        ),
    };
    Ok(Action::Message { ends: [index(from)?, index(to)?], number, mishap })
}

/// Parses a partition, such as `n0 n3 | n1`, or one-way partitions, such as `n0 > n1 n2, n3 > n0`.
fn cut(sides: &str, nodes: &[String]) -> Result<(Fault, Grudges), String> {
    if let Some((first, others)) = sides.split_once(',') {
        let (fault, mut grudges) = cut(first, nodes)?;
        let (other, more) = cut(others, nodes)?;
        if (fault, other) != (Fault::OneWay, Fault::OneWay) {
            return Err("only cuts in one direction can be listed, such as cut n0 > n1, n2 > n0".into());
        }
        for (refused, more) in grudges.iter_mut().zip(more) {
            refused.extend(more);
            refused.sort_unstable();
            refused.dedup();
        }
        return Ok((fault, grudges));
    }
    let mut grudges: Grudges = vec![Vec::new(); nodes.len()];
    let (fault, mark) = if sides.contains('>') { (Fault::OneWay, '>') } else { (Fault::Partition, '|') };
    let groups = sides.split(mark).map(|side| named(side, nodes)).collect::<Result<Vec<_>, _>>()?;
    let is_right = groups.len() == 2 || fault == Fault::Partition && groups.len() > 2;
    if !is_right || groups.iter().any(Vec::is_empty) {
        return Err("cut needs nodes on both sides, such as cut n0 n3 | n1, or cut n0 > n1 for one direction".into());
    }
    if let Some(both) = (0..nodes.len()).find(|node| groups.iter().filter(|group| group.contains(node)).count() > 1) {
        return Err(format!("{} is on two sides of the cut", nodes[both]));
    }
    for (place, group) in groups.iter().enumerate() {
        let is_refused = |other: usize| if fault == Fault::OneWay { other < place } else { other != place };
        let others = groups.iter().enumerate().filter(|(other, _)| is_refused(*other));
        let refused: Vec<usize> = others.flat_map(|(_, other)| other.iter().copied()).collect();
        for &node in group {
            grudges[node].clone_from(&refused);
        }
    }
    Ok((fault, grudges))
}

/// Parses a clock rate and returns its deviation from 1, in parts per million.
#[expect(clippy::cast_possible_truncation, reason = "the value is at most MAX_PPM")]
fn deviation(rate: &str) -> Result<i32, String> {
    let ppm = rate.parse::<f64>().map_or(f64::NAN, |rate| (rate - 1.0) * 1e6);
    if ppm.abs() <= MAX_PPM { Ok(ppm.round() as i32) } else { Err(format!("{rate:?} is not a rate from 0.5 to 1.5")) }
}

/// Validates the body of a request that a client is to send.
fn request(body: &str) -> Result<String, String> {
    let (members, rest) =
        json::members_and_rest(body).map_err(|error| format!("{body} is not a JSON object: {error}"))?;
    if !rest.trim().is_empty() {
        return Err(format!("after the request there is more: {}", rest.trim()));
    }
    if !members.iter().any(|(key, _)| key == "type") {
        return Err(format!("{body} has no \"type\", by which a node knows what is asked"));
    }
    if members.iter().any(|(key, _)| key == "msg_id") {
        return Err("leave out \"msg_id\": the client that sends it counts its requests".into());
    }
    Ok(body[..body.len() - rest.len()].to_owned())
}

/// Parses a duration such as `1.62s`, `100ms` or `250us`. The unit is required, because some of Maelstrom's options use
/// seconds and others use milliseconds.
pub fn duration(text: &str) -> Option<Duration> {
    let units = [("ms", 1e-3), ("us", 1e-6), ("s", 1.0)];
    let (number, unit) = units.iter().find_map(|(unit, size)| Some((text.trim().strip_suffix(unit)?, size)))?;
    let number = number.trim().parse::<f64>().ok().filter(|number| number.is_finite())?;
    Duration::try_from_secs_f64(number * unit).ok()
}

/// Returns the error message for text that [`duration`] rejects.
pub fn not_a_duration(text: &str) -> String {
    match text {
        "" => "a time is missing, such as 1.62s, 100ms or 250us".to_owned(),
        _ => format!("{text:?} is not a time: write 1.62s, 100ms or 250us"),
    }
}

/// Formats a duration to the nanosecond, in the syntax that [`duration`] parses.
pub fn in_words(at: Duration) -> String {
    let digits = format!("{}.{:09}", at.as_secs(), at.subsec_nanos());
    format!("{}s", digits.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests;
