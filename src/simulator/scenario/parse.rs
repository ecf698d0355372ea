//! Parses the text of an action.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Duration;

use super::action::{MessageChoice, ScenarioAction};
use super::aim::{AimedFault, ROLE_PREFIX};
use super::damage;
use super::duration::parse_duration;
use super::error::ActionError;
use crate::cluster::{Skew, Switch};
use crate::nemesis::{Family, Fault, FaultEffect, FaultTransition, Grudges, NemesisAction, host_name};
use crate::network::{MAX_CLIENT_PROGRAMS, MessageFault, client_id, client_name};
use crate::services::Services;

/// The maximum deviation of a clock's rate, in parts per million. It allows rates from 0.5 to 1.5.
const MAX_PPM: f64 = 500_000.0;

/// The longest backward jump of a wall clock: a year, which keeps the clock far from the Unix epoch.
pub(super) const MAX_BACK: Duration = Duration::from_secs(365 * 24 * 3600);

impl ScenarioAction {
    /// Parses one action for a test with these nodes. [`ACTIONS`](super::ACTIONS) lists the syntax.
    pub fn parse(line: &str, nodes: &[String]) -> Result<Self, ActionError> {
        let line = line.trim();
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        if let Some(aimed) = AimedFault::parse(word, rest, nodes, fault)? {
            return Ok(Self::Aimed(aimed));
        }
        let amount = |expected, example| rest.rsplit_once(" by ").ok_or_else(|| ActionError::usage(expected, example));
        match word {
            "lose" => message(rest, nodes, MessageFault::Dropped),
            "repeat" => match rest.rsplit_once(" after ").filter(|(_, time)| is_time(time)) {
                Some((which, time)) => message(which, nodes, MessageFault::RepeatedAfter(parse_duration(time)?)),
                None => message(rest, nodes, MessageFault::Duplicated),
            },
            "postpone" => {
                let (which, time) = amount("a message and a time", "postpone n0 > n1 59 by 1s")?;
                message(which, nodes, MessageFault::Postponed(parse_duration(time)?))
            }
            "delay" => {
                let (which, time) = amount("a message and a latency", "delay n0 > n1 59 by 200ms")?;
                message(which, nodes, MessageFault::Delayed(parse_duration(time)?))
            }
            "stale" => {
                let (expected, example) = ("a request to seq-kv and a number of writes", "stale n0 > seq-kv read by 2");
                let (which, writes) = amount(expected, example)?;
                let is_to_service =
                    which.split_once('>').is_some_and(|(_, to)| to.trim().starts_with(Services::SEQUENTIAL));
                let writes = writes.trim().parse().ok().filter(|_| is_to_service);
                message(which, nodes, MessageFault::Stale(writes.ok_or_else(|| ActionError::usage(expected, example))?))
            }
            "loss" => {
                let share = rest.parse().ok().filter(|share| (0.0..=1.0).contains(share));
                share.map(Self::Loss).ok_or_else(|| ActionError::Probability(rest.to_owned()))
            }
            "send" => {
                let (node, body) = node_and(rest, nodes, "send", "{\"type\": \"read\"}")?;
                Ok(Self::Send { node, body: request(body)? })
            }
            "invoke" => invoke(rest, nodes),
            "turn" => turn(rest).ok_or_else(|| ActionError::usage("a client and a seed below 2^32", "turn c0 1234")),
            "preempt" => {
                let (node, place) = node_and(rest, nodes, "preempt", "4a3f21:48894c2408488b44 for 3ms")?;
                Ok(Self::Preempt { node, switch: switch(place)? })
            }
            "wait" if rest.is_empty() => Ok(Self::Wait),
            "wait" => Err(ActionError::usage("no arguments, because `at` gives the time", "wait")),
            _ => fault(word, rest, nodes).map(Self::Fault),
        }
    }
}

/// Returns whether the text after the word `after` is meant as a time. Otherwise the word belongs to a message's type,
/// as in `n0 > n1 after 2`.
fn is_time(text: &str) -> bool {
    !text.contains('"') && text.trim().parse::<u32>().is_err()
}

/// Parses an action that starts or ends a fault.
fn fault(word: &str, rest: &str, nodes: &[String]) -> Result<NemesisAction, ActionError> {
    let ended = Fault::ALL.into_iter().find(|fault| fault.spec().commands.1 == word);
    let known = ended.or_else(|| Fault::of_command(word, false));
    let mut fault = known.ok_or_else(|| ActionError::UnknownCommand(word.to_owned()))?;
    let of_clients = Fault::of_command(fault.spec().commands.0, true).filter(|fault| fault.is_of_clients());
    let damage = if let Fault::Damage(kind) = fault { Some(damage::parse(kind, rest)?) } else { None };
    let rest = damage.as_ref().map_or(rest, |(names, _)| names);
    let resolve = if of_clients.is_some() { named_hosts } else { named };
    // A nemesis may choose no victim, and a recorded plan repeats that.
    let has_victims = rest != "none" || nodes.iter().any(|node| node == rest);
    let some = || match has_victims.then(|| resolve(rest, nodes)).transpose()? {
        Some(named) if named.is_empty() => Err(ActionError::usage("one or more nodes", format!("{word} {}", nodes[0]))),
        named => Ok(named.unwrap_or_default()),
    };
    match ended {
        Some(_) if rest.is_empty() => return Ok(fault.end()),
        Some(_) if fault.family().is_of_links() => return Err(ActionError::UnexpectedArguments(word.to_owned())),
        Some(_) => return Ok(fault.end_on(some()?)),
        None => {}
    }
    let each =
        |example| rest.split(',').filter(|_| has_victims).map(move |it| node_and(it.trim(), nodes, word, example));
    let times = |example, parse: fn(&str) -> Result<Duration, ActionError>| {
        each(example).map(|part| part.and_then(|(node, time)| Ok((node, parse(time)?)))).collect::<Result<_, _>>()
    };
    let effect = match fault.family() {
        Family::Partition if !has_victims => FaultEffect::Partition(vec![Vec::new(); nodes.len()]),
        Family::Partition => {
            let grudges;
            (fault, grudges) = cut(rest, nodes)?;
            FaultEffect::Partition(grudges)
        }
        Family::Hold => FaultEffect::Hold(links(word, rest, nodes)?),
        Family::Lag => {
            let usage = || ActionError::usage("links and a time", "lag n0 > n1 n2 by 200ms");
            let (which, time) = rest.rsplit_once(" by ").ok_or_else(usage)?;
            FaultEffect::Lag(links(word, which, nodes)?, parse_duration(time)?)
        }
        Family::Kill => match damage {
            Some((_, damage)) => FaultEffect::Damage(damage, some()?),
            None => FaultEffect::Kill(some()?),
        },
        Family::Pause => FaultEffect::Pause(some()?),
        Family::Slow => FaultEffect::Slow(times("200ms", parse_duration)?),
        Family::Skew => skews(&each("1.05").collect::<Result<Vec<_>, _>>()?)?,
        Family::ClockBack => FaultEffect::ClockBack(times("1s", jump_back)?),
        Family::Disk(disk) => FaultEffect::Disk(disk, some()?),
    };
    let are_clients = effect.hosts().first().is_some_and(|first| *first >= nodes.len());
    let fault = of_clients.filter(|_| are_clients).unwrap_or(fault);
    Ok(NemesisAction { transition: FaultTransition::Begins(fault), invocation_value: Value::Nil, effect })
}

/// Parses the links of the action `word`, which is `hold` or `lag`.
fn links(word: &str, text: &str, nodes: &[String]) -> Result<Grudges, ActionError> {
    let usage = |expected, example_of_cut: &str| {
        let time = if word == "lag" { " by 200ms" } else { "" };
        ActionError::usage(expected, format!("{}{time}", example_of_cut.replacen("cut", word, 1)))
    };
    if text.trim() == "none" {
        return Ok(vec![Vec::new(); nodes.len()]);
    }
    match cut(text.trim(), nodes) {
        Ok((_, links)) if links.len() == nodes.len() => Ok(links),
        // The network would take the index of a client for that of a service.
        Ok(_) => Err(usage("links between nodes, without client programs", "cut n0 > n1")),
        Err(ActionError::Usage { expected, example }) => Err(usage(expected, &example)),
        Err(error) => Err(error),
    }
}

/// Parses the arguments of `invoke`: a node such as `n0`, or one of its clients such as `n0/2`, and a request.
fn invoke(rest: &str, nodes: &[String]) -> Result<ScenarioAction, ActionError> {
    let usage = || ActionError::usage("a node and a request", format!("invoke {} {{\"type\": \"read\"}}", nodes[0]));
    let (target, body) = rest.split_once(char::is_whitespace).ok_or_else(usage)?;
    let numbered = target.rsplit_once('/').filter(|_| !nodes.iter().any(|node| node == target));
    let numbered =
        numbered.and_then(|(name, number)| Some((name, Some(number.parse::<usize>().ok()?.checked_sub(1)?))));
    let (name, client) = numbered.unwrap_or((target, None));
    let node = *named(name, nodes)?.first().ok_or_else(usage)?;
    Ok(ScenarioAction::Invoke { node, client, request: request(body.trim())? })
}

fn turn(rest: &str) -> Option<ScenarioAction> {
    let (client, seed) = rest.split_once(char::is_whitespace)?;
    Some(ScenarioAction::Turn { client: client_id(client)?, seed: seed.trim().parse().ok()? })
}

/// Parses the address and the code of an instruction, both in hexadecimal, and the length of a suspension.
fn switch(text: &str) -> Result<Switch, ActionError> {
    let usage = || ActionError::usage("an instruction and a time", "preempt n0 4a3f21:48894c2408488b44 for 3ms");
    let (place, length) = text.split_once(" for ").ok_or_else(usage)?;
    let (address, code) = place.trim().split_once(':').ok_or_else(usage)?;
    let number = |digits| u64::from_str_radix(digits, 16).map_err(|_| usage());
    Ok(Switch { address: number(address)?, code: number(code)?, length: parse_duration(length)? })
}

/// Resolves node names to indices, sorted and without duplicates.
fn named(names: &str, nodes: &[String]) -> Result<Vec<usize>, ActionError> {
    let index = |name: &str| {
        let place = nodes.iter().position(|node| node == name);
        if place.is_none() && name.starts_with(ROLE_PREFIX) {
            return Err(ActionError::Role);
        }
        place.ok_or_else(|| ActionError::UnknownNode { name: name.to_owned(), known: nodes.to_vec() })
    };
    let mut indices = names.split_whitespace().map(index).collect::<Result<Vec<_>, _>>()?;
    indices.sort_unstable();
    indices.dedup();
    Ok(indices)
}

/// Like [`named`], but also accepts client programs, whose indices follow those of the nodes.
fn named_hosts(names: &str, nodes: &[String]) -> Result<Vec<usize>, ActionError> {
    let mut indices = Vec::new();
    for name in names.split_whitespace() {
        match client_id(name).filter(|id| *id < MAX_CLIENT_PROGRAMS && client_name(*id) == name) {
            Some(client) => indices.push(nodes.len() + client),
            None => indices.extend(named(name, nodes)?),
        }
    }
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

/// Parses a reference to a message, such as `n0 > n1 59` or `n0 > n1 gossip 2`. The type and the number are optional.
fn message(which: &str, nodes: &[String], message_fault: MessageFault) -> Result<ScenarioAction, ActionError> {
    let usage = || ActionError::usage("a sender, a receiver and an optional message number", "n0 > n1 59");
    let (from, to) = which.split_once('>').ok_or_else(usage)?;
    let (to, choice) = to.trim().split_once(char::is_whitespace).unwrap_or((to, ""));
    let index = |name: &str| match Services::NAMES.iter().position(|service| *service == name.trim()) {
        Some(service) => Ok(nodes.len() + service),
        None => named(name, nodes)?.first().copied().ok_or_else(usage),
    };
    let choice = message_choice(choice.trim())?;
    Ok(ScenarioAction::Message { ends: [index(from)?, index(to)?], choice, message_fault })
}

/// Parses a position, or a type with an optional position. A type that does not start with a letter is a JSON string.
fn message_choice(text: &str) -> Result<MessageChoice, ActionError> {
    let number = |text: &str| {
        text.parse().ok().filter(|number| *number > 0).ok_or_else(|| ActionError::MessageNumber(text.to_owned()))
    };
    let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
    let (kind, rest) = if text.is_empty() {
        return Ok(MessageChoice::Next);
    } else if text.starts_with(char::is_alphabetic) {
        let (kind, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        (kind.to_owned(), rest.trim())
    } else if let Some(Ok(kind)) = strings.next() {
        (kind, text[strings.byte_offset()..].trim())
    } else {
        return number(text).map(MessageChoice::Position);
    };
    Ok(MessageChoice::OfType(kind, if rest.is_empty() { 1 } else { number(rest)? }))
}

/// Parses a partition, such as `n0 n3 | n1`, or one-way partitions, such as `n0 > n1 n2, n3 > n0`.
fn cut(sides: &str, nodes: &[String]) -> Result<(Fault, Grudges), ActionError> {
    if let Some((first, others)) = sides.split_once(',') {
        let (fault, mut grudges) = cut(first, nodes)?;
        let (other, more) = cut(others, nodes)?;
        if (fault, other) != (Fault::OneWay, Fault::OneWay) {
            return Err(ActionError::usage("only one-way partitions in a list", "cut n0 > n1, n2 > n0"));
        }
        grudges.resize(grudges.len().max(more.len()), Vec::new());
        for (refused, more) in grudges.iter_mut().zip(more) {
            refused.extend(more);
            refused.sort_unstable();
            refused.dedup();
        }
        return Ok((fault, grudges));
    }
    let (fault, mark) = if sides.contains('>') { (Fault::OneWay, '>') } else { (Fault::Partition, '|') };
    let groups = sides.split(mark).map(|side| named_hosts(side, nodes)).collect::<Result<Vec<_>, _>>()?;
    let is_right = groups.len() == 2 || fault == Fault::Partition && groups.len() > 2;
    if !is_right || groups.iter().any(Vec::is_empty) {
        return Err(ActionError::usage("nodes on both sides of | (or > for one direction)", "cut n0 n3 | n1"));
    }
    let count = groups.iter().flatten().map(|host| host + 1).fold(nodes.len(), usize::max);
    let mut grudges: Grudges = vec![Vec::new(); count];
    if let Some(both) = (0..count).find(|node| groups.iter().filter(|group| group.contains(node)).count() > 1) {
        return Err(ActionError::NodeOnTwoSides(host_name(nodes, both)));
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

/// Parses the changes to nodes' clocks. Each is a rate, optionally followed by a jump such as `+60s`. The jump of a
/// single node may also go back, as in `-1s`.
fn skews(parts: &[(usize, &str)]) -> Result<FaultEffect, ActionError> {
    // A minus sign may also belong to the rate or to its exponent.
    if let [(node, how)] = *parts
        && let Some((rate, back)) = how.split_once('-').filter(|(rate, _)| rate.trim().parse::<f64>().is_ok())
    {
        return Ok(FaultEffect::SkewBack { node, faster_ppm: deviation(rate.trim())?, back: jump_back(back)? });
    }
    let skew = |(node, how): &(usize, &str)| {
        let (rate, ahead) = how.split_once('+').unwrap_or((how, "0s"));
        let ahead = parse_duration(ahead)?;
        Ok((*node, Skew { faster_ppm: deviation(rate.trim())?, ahead }))
    };
    parts.iter().map(skew).collect::<Result<_, _>>().map(FaultEffect::Skew)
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
