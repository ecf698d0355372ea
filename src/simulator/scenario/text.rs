//! Formats an action as the text that parses back to it.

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
            Self::Message { link, choice, message_fault } => {
                let from = server_name(nodes, link.from);
                let to = server_name(nodes, link.to);
                format!("{} {from} > {to}{}{}", message_fault.name(), message_choice(choice), amount(*message_fault))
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

/// Returns the name of a node, or of a service, whose index follows those of the nodes.
fn server_name(nodes: &[String], index: usize) -> &str {
    match nodes.get(index) {
        Some(node) => node,
        None => Services::NAMES[index - nodes.len()],
    }
}

/// Formats the amount of a fault, with a leading space unless the result is empty.
fn amount(fault: MessageFault) -> String {
    match fault {
        MessageFault::Dropped | MessageFault::Duplicated => String::new(),
        MessageFault::Delayed(time) | MessageFault::Postponed(time) => format!(" by {}", format_duration(time)),
        MessageFault::RepeatedAfter(time) | MessageFault::ReplayedAfter(time) => {
            format!(" after {}", format_duration(time))
        }
        MessageFault::Stale(writes) => format!(" by {writes}"),
    }
}

/// Formats the choice of a message, with a leading space unless the result is empty.
fn message_choice(choice: &MessageChoice) -> String {
    match choice {
        MessageChoice::Next => String::new(),
        MessageChoice::Position(number) => format!(" {number}"),
        MessageChoice::OfType(kind, nth) => {
            // The parser would take a bare `by` for the start of the amount.
            let is_word = kind.starts_with(char::is_alphabetic)
                && kind.chars().all(|letter| letter.is_alphanumeric() || "_-.".contains(letter))
                && kind != "by";
            let kind = if is_word { kind.clone() } else { serde_json::Value::from(kind.as_str()).to_string() };
            if *nth == 1 { format!(" {kind}") } else { format!(" {kind} {nth}") }
        }
    }
}

/// Formats the start or the end of a fault as its command and its arguments.
fn fault(action: &NemesisAction, nodes: &[String]) -> String {
    let commands = action.transition.fault().spec().commands;
    if matches!(action.effect, FaultEffect::End) {
        return commands.end.to_owned();
    }
    let command = if matches!(action.effect, FaultEffect::EndOn(_)) { commands.end } else { commands.start };
    format!("{command} {}", fault_arguments(&action.effect, nodes))
}

/// Formats the hosts, the links and the amounts of an effect.
fn fault_arguments(effect: &FaultEffect, nodes: &[String]) -> String {
    match effect {
        FaultEffect::End => String::new(),
        FaultEffect::EndOn(hosts) => host_names(hosts, nodes),
        FaultEffect::Partition(links) | FaultEffect::Hold(links) => partition(links, nodes),
        FaultEffect::Lag(links, lag) => format!("{} by {}", partition(links, nodes), format_duration(*lag)),
        FaultEffect::Kill(victims) | FaultEffect::Pause(victims) | FaultEffect::Disk(_, victims) => {
            host_names(victims, nodes)
        }
        FaultEffect::Damage(damage, victims) => host_names(victims, nodes) + &damage::format(damage),
        FaultEffect::Slow(times) | FaultEffect::ClockBack(times) => node_values(times, nodes, format_duration),
        FaultEffect::Skew(skews) => node_values(skews, nodes, format_skew),
        FaultEffect::SkewBack { node, faster_ppm, back } => {
            let rate = format_skew(Skew { faster_ppm: *faster_ppm, ..Skew::default() });
            format!("{} {rate} -{}", nodes[*node], format_duration(*back))
        }
    }
}

/// Joins the parts of a list of victims. The empty list is `none`.
fn join_or_none(parts: impl Iterator<Item = String>, separator: &str) -> String {
    let text = parts.collect::<Vec<_>>().join(separator);
    if text.is_empty() { "none".to_owned() } else { text }
}

fn host_names(hosts: &[usize], nodes: &[String]) -> String {
    join_or_none(hosts.iter().map(|host| host_name(nodes, *host)), " ")
}

/// Formats a list such as `n0 0.2s, n1 1s`.
fn node_values<T: Copy>(values: &[(usize, T)], nodes: &[String], format_value: fn(T) -> String) -> String {
    let entries = values.iter().map(|&(node, value)| format!("{} {}", nodes[node], format_value(value)));
    join_or_none(entries, ", ")
}

/// Formats a clock skew, for example `1.05 +3600s`.
fn format_skew(Skew { faster_ppm, ahead }: Skew) -> String {
    let rate = 1.0 + f64::from(faster_ppm) / 1e6;
    if ahead.is_zero() { format!("{rate:.6}") } else { format!("{rate:.6} +{}", format_duration(ahead)) }
}

/// The hosts that drop the messages of the same senders. Both lists are sorted.
struct GrudgeGroup {
    senders: Vec<usize>,
    receivers: Vec<usize>,
}

/// Formats a partition by its sides if it is symmetric, and as one-way partitions otherwise.
fn partition(grudges: &Grudges, nodes: &[String]) -> String {
    let groups = group_by_senders(grudges);
    if groups.iter().all(|group| is_side(group, &groups)) {
        let sides = groups.iter().map(|group| host_names(&group.receivers, nodes));
        return join_or_none(sides, " | ");
    }

    let one_way_cuts = groups
        .iter()
        .map(|group| format!("{} > {}", host_names(&group.senders, nodes), host_names(&group.receivers, nodes)));
    join_or_none(one_way_cuts, ", ")
}

/// Groups the hosts that drop any messages, in the order of each group's first host.
fn group_by_senders(grudges: &Grudges) -> Vec<GrudgeGroup> {
    let mut groups: Vec<GrudgeGroup> = Vec::new();
    for (receiver, senders) in grudges.iter().enumerate().filter(|(_, senders)| !senders.is_empty()) {
        let mut senders = senders.clone();
        senders.sort_unstable();
        match groups.iter_mut().find(|group| group.senders == senders) {
            Some(group) => group.receivers.push(receiver),
            None => groups.push(GrudgeGroup { senders, receivers: vec![receiver] }),
        }
    }
    groups
}

/// Returns whether a group drops the messages of exactly the hosts in the other groups.
fn is_side(group: &GrudgeGroup, groups: &[GrudgeGroup]) -> bool {
    let hosts = groups.iter().flat_map(|other| &other.receivers);
    let mut outsiders: Vec<usize> = hosts.copied().filter(|host| !group.receivers.contains(host)).collect();
    outsiders.sort_unstable();
    group.senders == outsiders
}
