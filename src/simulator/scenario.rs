//! Scenarios: timed actions, such as faults, that come from a file or are typed at the interactive prompt.
//!
//! A scenario file is TOML with one table per step. The steps may be in any order:
//!
//! ```toml
//! [[step]]
//! at = "1.2s"
//! do = "cut n0 n3 | n1 n2 n4"
//! ```

mod error;
mod lines;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::format::{self, Version};
use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::is_visible;
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_runtime::time::Duration;
use serde::{Deserialize, Serialize};

use crate::cluster::Skew;
use crate::nemesis::{Fault, FaultEffect, FaultTransition, Grudges, NemesisAction};
use crate::network::MessageFault;
use crate::services::Services;

pub use error::{ActionError, ScenarioError};
pub use lines::lines;

/// The syntax of all actions, for error messages and the prompt's help.
pub const ACTIONS: &str = "\
cut A B | C            partition the network; nodes that are not listed can still reach all nodes
cut A > B C            drop messages from A to B and C, but not the reverse; separate multiple one-way cuts with commas
heal                   end the partition
kill A B               kill these nodes
start                  restart all killed nodes
pause A B              pause these nodes
resume                 resume all paused nodes
slow A 200ms           delay this node's input and timers (virtual time only)
end-slow               end all slowdowns
skew A 1.05 +60s       run this node's clock at this rate and move its wall clock, + or - (virtual time only)
end-skew               run all clocks at their normal rate
clock-back A 1s        set this node's wall clock back (virtual time only)
end-clock-back         set those clocks forward again
disk-error A B         fail reads and writes of these nodes' files with EIO (virtual time only)
disk-full A B          fail their writes with ENOSPC (virtual time only)
fsync-error A B        fail their syncs with EIO (virtual time only)
disk-stall A B         block their writes and syncs (virtual time only)
end-disk-error         end that fault; likewise end-disk-full, end-fsync-error and end-disk-stall
lose A > B 59          drop the 59th message from A to B, or the next one if the number is omitted
repeat A > B 59        deliver that message twice
delay A > B 59 by 1s   deliver that message with this latency
loss 0.1               drop this fraction of the messages between servers at random; loss 0 turns it off
send A {\"type\": ...}   send this request from an extra client and show the reply";

/// The maximum deviation of a clock's rate, in parts per million. It allows rates from 0.5 to 1.5.
const MAX_PPM: f64 = 500_000.0;

/// The longest backward jump of a wall clock: a year, which keeps the clock far from the Unix epoch.
const MAX_BACK: Duration = Duration::from_secs(365 * 24 * 3600);

/// The version of the scenario file format.
const VERSION: u64 = 1;

/// An action that a scenario performs during a test.
#[derive(Debug, Clone, PartialEq)]
pub enum ScenarioAction {
    /// Starts or ends a fault.
    Fault(NemesisAction),
    /// Drops, duplicates or delays a single message.
    Message {
        /// The indices of the sender and the receiver. The indices of services follow those of the nodes.
        ends: [usize; 2],
        /// The message's position among all messages on this link, counted from 1. `None` means the next message.
        number: Option<u32>,
        /// The fault to apply to the message.
        message_fault: MessageFault,
    },
    /// Sets the drop probability for all later messages between servers.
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
    /// The due time, on the same clock as the times in the history.
    pub at: Duration,
    /// The action as the user wrote it.
    pub text: String,
    /// The parsed action.
    pub action: ScenarioAction,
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
    pub fn parse(text: &str, nodes: &[String]) -> Result<(Self, Option<String>), ScenarioError> {
        let given: serde_json::Value = toml::from_str(text)?;
        // Check the version first, because a later version may have a different structure.
        given.get("version").and_then(serde_json::Value::as_u64).map(Version::<VERSION>::check).transpose()?;
        let file: File = toml::from_str(text)?;
        let ignored = format::unknown_keys_note(&given, &file);
        let step = |FileStep { at, action: text }| {
            Ok(ScenarioStep { at: parse_duration(&at)?, action: ScenarioAction::parse(&text, nodes)?, text })
        };
        let numbered = |(number, fields)| step(fields).map_err(|error| ScenarioError::Step { number, error });
        let steps = (1..).zip(file.step).map(numbered).collect::<Result<Vec<_>, _>>()?;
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
                // A JSON string is also a valid TOML string once the filter has escaped DEL, which only JSON allows
                // unescaped.
                text => Filter::default().apply(&serde_json::Value::from(text).to_string()),
            };
            format!("[[step]]\nat = \"{}\"\ndo = {text}\n", format_duration(step.at))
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

impl ScenarioAction {
    /// Parses one action for a test with these nodes. [`ACTIONS`] lists the syntax.
    pub fn parse(line: &str, nodes: &[String]) -> Result<Self, ActionError> {
        let line = line.trim();
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        let some = || match named(rest, nodes) {
            Ok(named) if named.is_empty() => {
                Err(ActionError::usage("one or more nodes", format!("{word} {}", nodes[0])))
            }
            named => named,
        };
        let begins = |fault, effect| NemesisAction {
            transition: FaultTransition::Begins(fault),
            invocation_value: Value::Nil,
            effect,
        };
        let ends = |fault: Fault| {
            if rest.is_empty() { Ok(fault.end()) } else { Err(ActionError::UnexpectedArguments(word.to_owned())) }
        };
        let fault = match word {
            "cut" => {
                let (fault, grudges) = cut(rest, nodes)?;
                begins(fault, FaultEffect::Partition(grudges))
            }
            "kill" => begins(Fault::Kill, FaultEffect::Kill(some()?)),
            "pause" => begins(Fault::Pause, FaultEffect::Pause(some()?)),
            "slow" => {
                let (node, lag) = node_and(rest, nodes, "slow", "200ms")?;
                begins(Fault::Slow, FaultEffect::Slow(vec![(node, parse_duration(lag)?)]))
            }
            "skew" => {
                let (node, how) = node_and(rest, nodes, "skew", "1.05")?;
                begins(Fault::Skew, skew(node, how)?)
            }
            "clock-back" => {
                let (node, back) = node_and(rest, nodes, "clock-back", "1s")?;
                begins(Fault::ClockBack, FaultEffect::ClockBack(vec![(node, jump_back(back)?)]))
            }
            "heal" => ends(Fault::Partition)?,
            "start" => ends(Fault::Kill)?,
            "resume" => ends(Fault::Pause)?,
            "end-slow" => ends(Fault::Slow)?,
            "end-skew" => ends(Fault::Skew)?,
            "lose" => return message(rest, nodes, MessageFault::Dropped),
            "repeat" => return message(rest, nodes, MessageFault::Duplicated),
            "delay" => {
                let usage = || ActionError::usage("a message and a latency", "delay n0 > n1 59 by 200ms");
                let (which, time) = rest.split_once(" by ").ok_or_else(usage)?;
                return message(which, nodes, MessageFault::Delayed(parse_duration(time)?));
            }
            "loss" => {
                let share = rest.parse().ok().filter(|share| (0.0..=1.0).contains(share));
                return share.map(Self::Loss).ok_or_else(|| ActionError::Probability(rest.to_owned()));
            }
            "send" => {
                let (node, body) = node_and(rest, nodes, "send", "{\"type\": \"read\"}")?;
                return Ok(Self::Send { node, body: request(body)? });
            }
            "end-clock-back" => ends(Fault::ClockBack)?,
            _ => match (Fault::named(word), word.strip_prefix("end-").and_then(Fault::named)) {
                (Some(fault @ Fault::Disk(disk)), _) => begins(fault, FaultEffect::Disk(disk, some()?)),
                (_, Some(fault @ Fault::Disk(_))) => ends(fault)?,
                _ => return Err(ActionError::UnknownCommand(word.to_owned())),
            },
        };
        Ok(Self::Fault(fault))
    }

    /// Returns the fault that this action starts or ends.
    pub const fn fault(&self) -> Option<Fault> {
        match self {
            Self::Fault(action) => Some(action.transition.fault()),
            Self::Message { .. } | Self::Loss(_) | Self::Send { .. } => None,
        }
    }
}

/// Resolves node names to indices, sorted and without duplicates.
fn named(names: &str, nodes: &[String]) -> Result<Vec<usize>, ActionError> {
    let index = |name: &str| {
        let place = nodes.iter().position(|node| node == name);
        place.ok_or_else(|| ActionError::UnknownNode { name: name.to_owned(), known: nodes.to_vec() })
    };
    let mut indices = names.split_whitespace().map(index).collect::<Result<Vec<_>, _>>()?;
    indices.sort_unstable();
    indices.dedup();
    Ok(indices)
}

/// Splits the arguments of the action `word` into a node and the remaining text.
fn node_and<'a>(rest: &'a str, nodes: &[String], word: &str, example: &str) -> Result<(usize, &'a str), ActionError> {
    let usage = || ActionError::usage("a node and a value", format!("{word} {} {example}", nodes[0]));
    let (name, what) = rest.split_once(char::is_whitespace).ok_or_else(usage)?;
    Ok((*named(name, nodes)?.first().ok_or_else(usage)?, what.trim()))
}

/// Parses a reference to a message, such as `n0 > n1 59`. The number is optional.
fn message(which: &str, nodes: &[String], message_fault: MessageFault) -> Result<ScenarioAction, ActionError> {
    let usage = || ActionError::usage("a sender, a receiver and an optional message number", "n0 > n1 59");
    let (from, to) = which.split_once('>').ok_or_else(usage)?;
    let (to, number) = to.trim().split_once(char::is_whitespace).unwrap_or((to, ""));
    let index = |name: &str| match Services::NAMES.iter().position(|service| *service == name.trim()) {
        Some(service) => Ok(nodes.len() + service),
        None => named(name, nodes)?.first().copied().ok_or_else(usage),
    };
    let number = match number.trim() {
        "" => None,
        text => Some(
            text.parse()
                .ok()
                .filter(|number| *number > 0)
                .ok_or_else(|| ActionError::MessageNumber(text.to_owned()))?,
        ),
    };
    Ok(ScenarioAction::Message { ends: [index(from)?, index(to)?], number, message_fault })
}

/// Parses a partition, such as `n0 n3 | n1`, or one-way partitions, such as `n0 > n1 n2, n3 > n0`.
fn cut(sides: &str, nodes: &[String]) -> Result<(Fault, Grudges), ActionError> {
    if let Some((first, others)) = sides.split_once(',') {
        let (fault, mut grudges) = cut(first, nodes)?;
        let (other, more) = cut(others, nodes)?;
        if (fault, other) != (Fault::OneWay, Fault::OneWay) {
            return Err(ActionError::usage("only one-way partitions in a list", "cut n0 > n1, n2 > n0"));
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
        return Err(ActionError::usage("nodes on both sides of | (or > for one direction)", "cut n0 n3 | n1"));
    }
    if let Some(both) = (0..nodes.len()).find(|node| groups.iter().filter(|group| group.contains(node)).count() > 1) {
        return Err(ActionError::NodeOnTwoSides(nodes[both].clone()));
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

/// Parses the change to a node's clock: a rate, optionally followed by a jump such as `+60s` or `-1s`.
fn skew(node: usize, how: &str) -> Result<FaultEffect, ActionError> {
    // A minus sign may also belong to the rate or to its exponent.
    if let Some((rate, back)) = how.split_once('-').filter(|(rate, _)| rate.trim().parse::<f64>().is_ok()) {
        return Ok(FaultEffect::SkewBack { node, faster_ppm: deviation(rate.trim())?, back: jump_back(back)? });
    }
    let (rate, ahead) = how.split_once('+').unwrap_or((how, "0s"));
    let ahead = parse_duration(ahead)?;
    Ok(FaultEffect::Skew(vec![(node, Skew { faster_ppm: deviation(rate.trim())?, ahead })]))
}

/// Parses the time by which a wall clock is set back.
fn jump_back(text: &str) -> Result<Duration, ActionError> {
    let back = parse_duration(text)?;
    if back <= MAX_BACK { Ok(back) } else { Err(ActionError::JumpBack(text.trim().to_owned())) }
}

/// Parses a clock rate and returns its deviation from 1, in parts per million.
#[expect(clippy::cast_possible_truncation, reason = "the value is at most MAX_PPM")]
fn deviation(rate: &str) -> Result<i32, ActionError> {
    let ppm = rate.parse::<f64>().map_or(f64::NAN, |rate| (rate - 1.0) * 1e6);
    if ppm.abs() <= MAX_PPM { Ok(ppm.round() as i32) } else { Err(ActionError::ClockRate(rate.to_owned())) }
}

/// Validates the body of a request that a client is to send.
fn request(body: &str) -> Result<String, ActionError> {
    let (members, rest) = json::members_and_rest(body)
        .map_err(|error| ActionError::Json { body: body.to_owned(), error: error.to_string() })?;
    if !rest.trim().is_empty() {
        return Err(ActionError::TrailingText(rest.trim().to_owned()));
    }
    if !members.iter().any(|(key, _)| key == "type") {
        return Err(ActionError::MissingType(body.to_owned()));
    }
    if members.iter().any(|(key, _)| key == "msg_id") {
        return Err(ActionError::ExplicitMessageId);
    }
    Ok(body[..body.len() - rest.len()].to_owned())
}

/// Parses a duration such as `250us`, `100ms`, `1.62s`, `2m` or `1h`, to the nearest nanosecond. The unit is required,
/// because some of Maelstrom's options use seconds and others use milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, ActionError> {
    if text.is_empty() {
        return Err(ActionError::MissingDuration);
    }
    let parse = |(unit, seconds): (&str, f64)| {
        let number: f64 = text.trim().strip_suffix(unit)?.trim().parse().ok()?;
        Duration::try_from_secs_f64(number * seconds).ok()
    };
    let units = [("ms", 1e-3), ("us", 1e-6), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
    units.into_iter().find_map(parse).ok_or_else(|| ActionError::Duration(text.to_owned()))
}

/// Formats a duration to the nanosecond, in the syntax that [`parse_duration`] accepts.
pub fn format_duration(at: Duration) -> String {
    let digits = format!("{}.{:09}", at.as_secs(), at.subsec_nanos());
    format!("{}s", digits.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests;
