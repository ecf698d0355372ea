//! Edits that leave a plan with fewer nodes, recipients of operations, clients, or victims of a fault.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_simulator::nemesis::{FaultEffect, NemesisAction};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep};

use super::edits::{Class, changed, map_actions, operations};

/// The cluster sizes up to which every size is tried, and from which every single node is tried for an edit.
const SMALL_CLUSTER: usize = 5;

/// Returns variants with fewer nodes, but at least `min`, smallest first. `cited` are nodes that may matter although
/// no step names them.
pub(super) fn with_fewer_nodes(test: &TestConfig, cited: &[usize], min: usize) -> Vec<TestConfig> {
    let count = test.nodes.len();
    let named = test.scenario.steps().iter().flat_map(|step| match &step.action {
        ScenarioAction::Invoke { node, .. }
        | ScenarioAction::Send { node, .. }
        | ScenarioAction::Preempt { node, .. } => vec![*node],
        ScenarioAction::Message { link, .. } => vec![link.from, link.to],
        ScenarioAction::Fault(_)
        | ScenarioAction::Aimed(_)
        | ScenarioAction::Loss(_)
        | ScenarioAction::Turn { .. }
        | ScenarioAction::Wait => Vec::new(),
    });
    let mut seen = BTreeSet::new();
    let all = named.chain(cited.iter().copied()).chain(0..count);
    let by_importance: Vec<_> = all.filter(|node| *node < count && seen.insert(*node)).collect();
    let sizes: BTreeSet<_> =
        (1..=SMALL_CLUSTER).chain([count / 2]).filter(|size| (min..count).contains(size)).collect();
    let mut sets: Vec<BTreeSet<_>> = Vec::new();
    for size in sizes {
        sets.extend([by_importance[..size].iter().copied().collect(), (0..size).collect()]);
    }
    if (min + 1..=SMALL_CLUSTER).contains(&count) {
        sets.extend(by_importance.iter().rev().map(|out| (0..count).filter(|node| node != out).collect()));
    }
    sets.into_iter().map(|kept| with_nodes(test, &Vec::from_iter(kept))).collect()
}

/// Returns the test with only the `kept` nodes, which take the first names. They inherit the other nodes' operations.
fn with_nodes(test: &TestConfig, kept: &[usize]) -> TestConfig {
    let (old, new) = (test.nodes.len(), kept.len());
    let index = |end: usize| if end < old { kept.iter().position(|it| *it == end) } else { Some(end - old + new) };
    let mut smaller = map_actions(test, &test.nodes[..new], |action| action.renumbered(new, &index));
    if test.guarantees().is_bound_to_node {
        smaller.concurrency = test.concurrency.div_ceil(old) * new;
    }
    smaller
}

/// Returns the number of nodes that receive an operation.
pub(super) fn count_recipients(test: &TestConfig) -> usize {
    let recipient = |step: &ScenarioStep| {
        if let ScenarioAction::Invoke { node, .. } = step.action { Some(node) } else { None }
    };
    operations(test).filter_map(recipient).collect::<BTreeSet<_>>().len()
}

/// Returns the variants in which one node of a small cluster receives all operations, unless that is already so.
pub(super) fn with_one_recipient(test: &TestConfig) -> Vec<TestConfig> {
    if count_recipients(test) <= 1 || test.nodes.len() > SMALL_CLUSTER {
        return Vec::new();
    }
    let sent_to = |recipient: usize| {
        map_actions(test, &test.nodes, |action| {
            let mut action = action.clone();
            if let ScenarioAction::Invoke { node, .. } = &mut action {
                *node = recipient;
            }
            Some(action)
        })
    };
    (0..test.nodes.len()).map(sent_to).collect()
}

/// Returns the total number of hosts and links that the faults other than partitions name.
pub(super) fn count_victims(test: &TestConfig) -> usize {
    let victims = |step: &ScenarioStep| {
        let ScenarioAction::Fault(NemesisAction { effect, .. }) = &step.action else { return 0 };
        if let FaultEffect::Hold(links) | FaultEffect::Lag(links, _) = effect {
            links.iter().map(Vec::len).sum()
        } else {
            effect.hosts().len()
        }
    };
    test.scenario.steps().iter().map(victims).sum()
}

/// Returns the variants in which one fault other than a partition spares one of its several victims.
pub(super) fn with_fewer_victims(test: &TestConfig) -> impl Iterator<Item = TestConfig> {
    let (count, hosts) = (test.nodes.len(), test.hosts().len());
    let steps = test.scenario.steps().iter().filter(|step| Class::of(step) == Class::Fault);
    let choices = steps.flat_map(move |step| (0..hosts).rev().map(move |spared| (&step.action, spared)));
    choices.filter_map(move |(old, spared)| {
        let ScenarioAction::Fault(action) = old else { return None };
        let effect = action.effect.renumbered(count, &|node| (node != spared).then_some(node))?;
        let new = ScenarioAction::Fault(NemesisAction { effect, ..action.clone() });
        let replace = |it: &ScenarioAction| Some(if std::ptr::eq(it, old) { &new } else { it }.clone());
        (new != *old && !action.transition.fault().cuts()).then(|| map_actions(test, &test.nodes, replace))
    })
}

/// Returns the test in which `choose` assigns the operations to clients, and which has no more clients than it needs.
/// `choose` receives an operation's node and client, and returns a number that identifies the new client. Client
/// programs count as clients of the first node, and keep their faults if they have a turn.
fn reassigned(test: &TestConfig, mut choose: impl FnMut(usize, usize) -> usize) -> TestConfig {
    let mut used = vec![Vec::new(); test.nodes.len()];
    let mut assign = |node: usize, client: usize| {
        let (chosen, used): (_, &mut Vec<_>) = (choose(node, client), &mut used[node]);
        used.iter().position(|it| *it == chosen).unwrap_or_else(|| {
            used.push(chosen);
            used.len() - 1
        })
    };
    let mut programs = BTreeMap::new();
    let assigned = map_actions(test, &test.nodes, |action| {
        let mut action = action.clone();
        if let ScenarioAction::Invoke { node, client, .. } = &mut action {
            *client = Some(assign(*node, client.unwrap_or_default()));
        } else if let ScenarioAction::Turn { client, .. } = &mut action {
            let old = std::mem::replace(client, assign(0, *client));
            programs.entry(old).or_insert(*client);
        }
        Some(action)
    });
    let assigned = with_faults_moved(&assigned, &programs);
    let needed = used.iter().map(Vec::len).max().unwrap_or_default().max(1);
    let unit = if test.guarantees().is_bound_to_node { test.nodes.len() } else { 1 };
    // lin-kv needs an even number of clients for each node.
    let fits = test.check_size(needed * unit).is_ok();
    let assigned = changed(&assigned, |test| test.concurrency = (needed + usize::from(!fits)) * unit);
    if assigned.concurrency == test.nodes.len() { with_any_client(&assigned) } else { assigned }
}

/// Returns the test in which the faults of each client program apply to the one that `programs` maps it to.
fn with_faults_moved(test: &TestConfig, programs: &BTreeMap<usize, usize>) -> TestConfig {
    if test.client_hosts().is_empty() {
        return test.clone();
    }
    // Clients that were merged could be on two sides of a partition, so only the first one passes on its faults.
    let is_first = |old: usize| programs.range(..old).all(|(_, new)| Some(new) != programs.get(&old));
    let count = test.nodes.len();
    let index = |host: usize| match host.checked_sub(count) {
        Some(old) => programs.get(&old).filter(|_| is_first(old)).map(|new| count + new),
        None => Some(host),
    };
    map_actions(test, &test.nodes, |action| {
        let mut action = action.clone();
        if let ScenarioAction::Fault(action) = &mut action {
            action.effect = action.effect.renumbered(count, &index)?;
        }
        Some(action)
    })
}

/// Returns variants with fewer clients, fewest first.
pub(super) fn with_fewer_clients(test: &TestConfig) -> impl Iterator<Item = TestConfig> {
    let variants = [reassigned(test, |_, _| 0), reassigned(test, |_, it| it % 2), reassigned(test, |_, it| it)];
    variants.into_iter().filter(|variant| variant.concurrency < test.concurrency)
}

/// Returns the test in which no operation has to wait for another one, because each has a client of its own.
pub(super) fn with_own_clients(test: &TestConfig) -> TestConfig {
    let mut numbers = 0..operations(test).count();
    reassigned(test, |_, _| numbers.next().expect("each operation has a number"))
}

/// Returns the test in which each operation takes any free client of its node.
pub(super) fn with_any_client(test: &TestConfig) -> TestConfig {
    map_actions(test, &test.nodes, |action| {
        let mut action = action.clone();
        if let ScenarioAction::Invoke { client, .. } = &mut action {
            *client = None;
        }
        Some(action)
    })
}
