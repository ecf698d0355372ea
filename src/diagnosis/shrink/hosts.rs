//! Edits that leave a plan with fewer nodes, recipients of operations, clients, or victims of a fault.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_simulator::nemesis::{FaultEffect, NemesisAction};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep};

use super::edits::{Class, map_actions, map_indexed_actions, operations};

/// The cluster sizes up to which every size is tried, and up to which every single node is tried for an edit.
const SMALL_CLUSTER: usize = 5;

/// Returns variants with fewer nodes, but at least `min`, smallest first. `cited` are nodes that may matter although
/// no step names them.
pub(super) fn with_fewer_nodes(test: &TestConfig, cited: &[usize], min: usize) -> Vec<TestConfig> {
    let count = test.nodes.len();
    let by_importance = nodes_by_importance(test, cited);
    let sizes: BTreeSet<_> =
        (1..=SMALL_CLUSTER).chain([count / 2]).filter(|size| (min..count).contains(size)).collect();

    // Each size is tried with the most important nodes, and with the first ones.
    let mut clusters: Vec<BTreeSet<_>> = Vec::new();
    for size in sizes {
        clusters.push(by_importance[..size].iter().copied().collect());
        clusters.push((0..size).collect());
    }
    // A small cluster is also tried without each single node.
    if min < count && count <= SMALL_CLUSTER {
        for removed in by_importance.iter().rev() {
            clusters.push((0..count).filter(|node| node != removed).collect());
        }
    }
    clusters.into_iter().map(|kept| with_nodes(test, &Vec::from_iter(kept))).collect()
}

/// Returns each node once: first those that steps name, then the `cited` ones, and then the rest.
fn nodes_by_importance(test: &TestConfig, cited: &[usize]) -> Vec<usize> {
    let named = test.scenario.steps().iter().flat_map(|step| addressed_hosts(&step.action));
    let count = test.nodes.len();
    let mut nodes = Vec::new();
    for host in named.chain(cited.iter().copied()).chain(0..count) {
        let is_node = host < count;
        if is_node && !nodes.contains(&host) {
            nodes.push(host);
        }
    }
    nodes
}

/// Returns the node that an action addresses, or both ends of its message. The victims of faults do not count.
fn addressed_hosts(action: &ScenarioAction) -> Vec<usize> {
    match action {
        ScenarioAction::Invoke { node, .. }
        | ScenarioAction::Send { node, .. }
        | ScenarioAction::Preempt { node, .. } => vec![*node],
        ScenarioAction::Message { link, .. } => vec![link.from, link.to],
        ScenarioAction::Fault(_)
        | ScenarioAction::Aimed(_)
        | ScenarioAction::Loss(_)
        | ScenarioAction::Turn { .. }
        | ScenarioAction::Wait => Vec::new(),
    }
}

/// Returns the test with only the nodes whose indices are in `kept`, renumbered from zero: keeping `n1` and `n3`
/// renames them to `n0` and `n1`. The operations of the removed nodes are sent to the remaining ones.
fn with_nodes(test: &TestConfig, kept: &[usize]) -> TestConfig {
    let old_count = test.nodes.len();
    let new_count = kept.len();
    // Services and client programs are numbered after the nodes.
    let new_index = |host: usize| match host.checked_sub(old_count) {
        Some(offset) => Some(new_count + offset),
        None => kept.iter().position(|node| *node == host),
    };

    let smaller = map_actions(test, &test.nodes[..new_count], |action| action.renumbered(new_count, &new_index));
    TestConfig { concurrency: scaled_concurrency(test, new_count), ..smaller }
}

/// Returns the concurrency for a cluster of another size. If clients are bound to nodes, each node keeps its share.
pub(super) fn scaled_concurrency(test: &TestConfig, node_count: usize) -> usize {
    if test.guarantees().is_bound_to_node {
        test.concurrency.div_ceil(test.nodes.len()) * node_count
    } else {
        test.concurrency
    }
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
    let hosts = test.hosts().len();
    let faults = test.scenario.steps().iter().enumerate().filter(|(_, step)| Class::of(step) == Class::Fault);
    faults.flat_map(move |(index, _)| (0..hosts).rev().filter_map(move |host| with_spared_host(test, index, host)))
}

/// Returns the test in which the fault of one step spares a host. Returns `None` if the fault is a partition, or if the
/// host is not one of several victims.
fn with_spared_host(test: &TestConfig, step_index: usize, spared: usize) -> Option<TestConfig> {
    let ScenarioAction::Fault(original) = &test.scenario.steps()[step_index].action else { return None };
    let narrowed = without_victim(original, spared, test.nodes.len())?;
    Some(map_indexed_actions(test, &test.nodes, |index, action| {
        Some(if index == step_index { ScenarioAction::Fault(narrowed.clone()) } else { action.clone() })
    }))
}

/// Returns the fault without the host `spared`, unless the fault is a partition or the host is not one of several
/// victims.
fn without_victim(fault: &NemesisAction, spared: usize, node_count: usize) -> Option<NemesisAction> {
    if fault.transition.fault().cuts() {
        return None;
    }
    let unless_spared = |host| if host == spared { None } else { Some(host) };
    let effect = fault.effect.renumbered(node_count, &unless_spared)?;
    let narrowed = NemesisAction { effect, ..fault.clone() };
    if narrowed == *fault { None } else { Some(narrowed) }
}

/// Returns the test with one client for each group of a node's operations. `group_of` maps the old client of each
/// operation to its group. The new clients are numbered in the order of their first operations.
fn reassigned(test: &TestConfig, mut group_of: impl FnMut(usize) -> usize) -> TestConfig {
    let mut clients = ClientAssignment::new(test.nodes.len());
    let assigned = map_actions(test, &test.nodes, |action| {
        let mut action = action.clone();
        clients.assign(&mut action, &mut group_of);
        Some(action)
    });

    let mut variant = with_faults_moved(&assigned, &clients);
    variant.concurrency = concurrency_for(test, clients.needed_per_node());
    // With one client for each node, the steps need not name their clients.
    if variant.concurrency == test.nodes.len() { with_any_client(&variant) } else { variant }
}

/// The new clients that operations have been given so far.
struct ClientAssignment {
    /// The groups of operations on each node. The position of a group is its new client.
    groups_by_node: Vec<Vec<usize>>,
    /// For each old client program, the new client of its first turn.
    programs: BTreeMap<usize, usize>,
}

impl ClientAssignment {
    fn new(node_count: usize) -> Self {
        Self { groups_by_node: vec![Vec::new(); node_count], programs: BTreeMap::new() }
    }

    /// Gives an operation its new client, and leaves other actions unchanged. `group_of` maps the old client to a
    /// group, and all operations of a group on one node share a new client.
    fn assign(&mut self, action: &mut ScenarioAction, group_of: impl FnOnce(usize) -> usize) {
        if let ScenarioAction::Invoke { node, client, .. } = action {
            let group = group_of(client.unwrap_or_default());
            let new_client = self.register_group(*node, group);
            *client = Some(new_client);
        } else if let ScenarioAction::Turn { client, .. } = action {
            // Client programs belong to no node, so they are all registered with the first one.
            let new_client = self.register_group(0, group_of(*client));
            self.programs.entry(*client).or_insert(new_client);
            *client = new_client;
        }
    }

    /// Adds a group to a node unless the node has it already, and returns the group's new client.
    fn register_group(&mut self, node: usize, group: usize) -> usize {
        let groups = &mut self.groups_by_node[node];
        if let Some(client) = groups.iter().position(|it| *it == group) {
            return client;
        }
        groups.push(group);
        groups.len() - 1
    }

    /// Returns the number of clients of the busiest node, but at least one.
    fn needed_per_node(&self) -> usize {
        self.groups_by_node.iter().map(Vec::len).fold(1, usize::max)
    }

    /// Returns the new client that inherits the faults of an old client program. Among merged clients, only the first
    /// passes its faults on. Otherwise the merged client could end up on both sides of a partition.
    fn heir_of_faults(&self, old_client: usize) -> Option<usize> {
        let new_client = *self.programs.get(&old_client)?;
        let is_first = self.programs.range(..old_client).all(|(_, other)| *other != new_client);
        if is_first { Some(new_client) } else { None }
    }
}

/// Returns the concurrency that provides this many clients: for each node if they are bound to one, or else in all.
fn concurrency_for(test: &TestConfig, clients: usize) -> usize {
    let client_pools = if test.guarantees().is_bound_to_node { test.nodes.len() } else { 1 };
    let concurrency = clients * client_pools;
    // lin-kv needs an even number of clients for each node, so a rejected size gets one more in each pool.
    if test.check_size(concurrency).is_ok() { concurrency } else { concurrency + client_pools }
}

/// Returns the test with its faults retargeted after the client programs were renumbered.
fn with_faults_moved(test: &TestConfig, clients: &ClientAssignment) -> TestConfig {
    if test.client_hosts().is_empty() {
        return test.clone();
    }

    // Client programs are numbered after the nodes, which keep their indices.
    let node_count = test.nodes.len();
    let new_index = |host: usize| match host.checked_sub(node_count) {
        Some(old_client) => clients.heir_of_faults(old_client).map(|new_client| node_count + new_client),
        None => Some(host),
    };

    map_actions(test, &test.nodes, |action| {
        let mut action = action.clone();
        if let ScenarioAction::Fault(fault) = &mut action {
            fault.effect = fault.effect.renumbered(node_count, &new_index)?;
        }
        Some(action)
    })
}

/// Returns variants with fewer clients, fewest first.
pub(super) fn with_fewer_clients(test: &TestConfig) -> impl Iterator<Item = TestConfig> {
    let variants = [reassigned(test, |_| 0), reassigned(test, |client| client % 2), reassigned(test, |client| client)];
    variants.into_iter().filter(|variant| variant.concurrency < test.concurrency)
}

/// Returns the test in which no operation has to wait for another one, because each has a client of its own.
pub(super) fn with_own_clients(test: &TestConfig) -> TestConfig {
    let mut numbers = 0..operations(test).count();
    reassigned(test, |_| numbers.next().expect("each operation has a number"))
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
