//! Formats an action as the text that parses back to it.

use gossip_gloomers_runtime::time::Duration;

use super::action::{MessageChoice, ScenarioAction};
use super::damage;
use super::duration::format_duration;
use crate::cluster::{Skew, Switch};
use crate::nemesis::{FaultEffect, Grudges, NemesisAction, host_name};
use crate::network::{MessageFault, client_name};
use crate::services::Services;

impl ScenarioAction {
    /// Returns the action's text for a test with these nodes.
    pub fn to_text(&self, nodes: &[String]) -> String {
        match self {
            Self::Fault(action) => fault(action, nodes),
            Self::Aimed(aimed) => aimed.text(),
            Self::Message { ends, choice, message_fault } => {
                let [from, to] =
                    ends.map(|end| nodes.get(end).map_or_else(|| Services::NAMES[end - nodes.len()], String::as_str));
                let amount = match message_fault {
                    MessageFault::Dropped | MessageFault::Duplicated => String::new(),
                    MessageFault::Delayed(time) | MessageFault::Postponed(time) => {
                        format!(" by {}", format_duration(*time))
                    }
                    MessageFault::RepeatedAfter(time) => format!(" after {}", format_duration(*time)),
                    MessageFault::Stale(writes) => format!(" by {writes}"),
                };
                format!("{} {from} > {to}{}{amount}", message_fault.name(), message(choice))
            }
            Self::Loss(share) => format!("loss {share}"),
            Self::Send { node, body } => format!("send {} {body}", nodes[*node]),
            Self::Invoke { node, client: None, request } => format!("invoke {} {request}", nodes[*node]),
            Self::Invoke { node, client: Some(index), request } => {
                format!("invoke {}/{} {request}", nodes[*node], index + 1)
            }
            Self::Turn { client, seed } => format!("turn {} {seed}", client_name(*client)),
            Self::Preempt { node, switch: Switch { address, code, length } } => {
                format!("preempt {} {address:x}:{code:x} for {}", nodes[*node], format_duration(*length))
            }
            Self::Wait => "wait".to_owned(),
        }
    }
}

/// Formats the choice of a message, with a leading space unless the result is empty.
fn message(choice: &MessageChoice) -> String {
    match choice {
        MessageChoice::Next => String::new(),
        MessageChoice::Position(number) => format!(" {number}"),
        MessageChoice::OfType(kind, nth) => {
            let is_word = kind.starts_with(char::is_alphabetic)
                && kind.chars().all(|letter| letter.is_alphanumeric() || "_-.".contains(letter))
                && kind != "by";
            let kind = if is_word { kind.clone() } else { serde_json::Value::from(kind.as_str()).to_string() };
            if *nth == 1 { format!(" {kind}") } else { format!(" {kind} {nth}") }
        }
    }
}

fn fault(action: &NemesisAction, nodes: &[String]) -> String {
    let names = |indices: &[usize]| indices.iter().map(|index| host_name(nodes, *index)).collect::<Vec<_>>().join(" ");
    let times = |times: &[(usize, Duration)]| {
        times.iter().map(|(node, time)| format!("{} {}", nodes[*node], format_duration(*time))).collect::<Vec<_>>()
    };
    let or_none = |victims: String| if victims.is_empty() { "none".to_owned() } else { victims };
    let (start, end) = action.transition.fault().spec().commands;
    let arguments = match &action.effect {
        FaultEffect::Partition(links) | FaultEffect::Hold(links) => cut(links, names),
        FaultEffect::Lag(links, lag) => format!("{} by {}", or_none(cut(links, names)), format_duration(*lag)),
        FaultEffect::Kill(victims) | FaultEffect::Pause(victims) | FaultEffect::Disk(_, victims) => names(victims),
        FaultEffect::Slow(each) | FaultEffect::ClockBack(each) => times(each).join(", "),
        FaultEffect::Skew(skews) => {
            let each = skews.iter().map(|(node, skew)| format!("{} {}", nodes[*node], rate(*skew)));
            each.collect::<Vec<_>>().join(", ")
        }
        FaultEffect::SkewBack { node, faster_ppm, back } => {
            let rate = rate(Skew { faster_ppm: *faster_ppm, ..Skew::default() });
            format!("{} {rate} -{}", nodes[*node], format_duration(*back))
        }
        FaultEffect::Damage(how, victims) => or_none(names(victims)) + &damage::format(how),
        FaultEffect::End => return end.to_owned(),
        FaultEffect::EndOn(hosts) => return format!("{end} {}", or_none(names(hosts))),
    };
    format!("{start} {}", or_none(arguments))
}

/// Formats a clock skew, for example `1.05 +3600s`.
fn rate(Skew { faster_ppm, ahead }: Skew) -> String {
    let rate = 1.0 + f64::from(faster_ppm) / 1e6;
    if ahead.is_zero() { format!("{rate:.6}") } else { format!("{rate:.6} +{}", format_duration(ahead)) }
}

/// Formats a partition by its sides if it is symmetric, and as one-way partitions otherwise. The result is empty
/// if no messages are dropped.
fn cut(grudges: &Grudges, names: impl Fn(&[usize]) -> String) -> String {
    // Group the nodes that drop messages from the same senders. Each entry is (senders, nodes).
    let mut groups: Vec<(Vec<usize>, Vec<usize>)> = Vec::new();
    for (node, refused) in grudges.iter().enumerate().filter(|(_, refused)| !refused.is_empty()) {
        let mut refused = refused.clone();
        refused.sort_unstable();
        match groups.iter_mut().find(|(other, _)| *other == refused) {
            Some((_, group)) => group.push(node),
            None => groups.push((refused, vec![node])),
        }
    }
    let refuses_all_others = |(refused, group): &(Vec<usize>, Vec<usize>)| {
        let mut others: Vec<_> =
            groups.iter().flat_map(|(_, other)| other).filter(|node| !group.contains(node)).collect();
        others.sort_unstable();
        refused.iter().eq(others)
    };
    let (mark, parts): (_, Vec<_>) = if groups.iter().all(refuses_all_others) {
        (" | ", groups.iter().map(|(_, group)| names(group)).collect())
    } else {
        let one_way = |(refused, group): &(Vec<usize>, Vec<usize>)| format!("{} > {}", names(refused), names(group));
        (", ", groups.iter().map(one_way).collect())
    };
    parts.join(mark)
}
