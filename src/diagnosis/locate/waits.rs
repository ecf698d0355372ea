//! Finds the places at which the threads of a stuck node wait.
//!
//! Every node has threads that wait, such as its main loop. A place is reported only if more threads wait there than
//! did while the node was healthy, and if some already waited there a little earlier.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_inspector::{Frame, Stack, TaskKind};
use gossip_gloomers_simulator::runner::TestConfig;

use super::recorder::{Moment, StackRecorder};
use super::sources::Sources;
use crate::evidence::times::ns_to_us;
use crate::explain::{Evidence, Site, SiteEvent, Suspicion};

/// The time between the two snapshots of a stuck node, in microseconds.
const CONFIRMATION_US: i64 = 700_000;
/// The maximum number of places that are shown for one node.
const MAX_GROUPS: usize = 4;

/// The moments at which a suspected node is inspected.
struct Snapshots {
    /// Three moments while the node was healthy. Their median is robust against a wait that one of them happens to see.
    healthy: [Moment; 3],
    earlier: Moment,
    stuck: Moment,
}

impl Snapshots {
    /// Chooses the moments: the end of each third of the node's healthy time, and two at which the node is stuck.
    fn of(evidence: &Evidence<'_>, suspicion: &Suspicion) -> Self {
        let Suspicion { healthy_until_us, stuck_at_us, .. } = *suspicion;
        let node = evidence.node_index(&suspicion.node).expect("only nodes are suspected");
        let moment_at = |us: i64| Moment { time: evidence.time(us), node };

        // The earlier snapshot goes back at most halfway to the time at which the node was still healthy.
        let halfway_us = healthy_until_us.midpoint(stuck_at_us);
        let earlier_us = (stuck_at_us - CONFIRMATION_US).max(halfway_us);
        Self {
            healthy: [1, 2, 3].map(|third| moment_at(healthy_until_us * third / 3)),
            earlier: moment_at(earlier_us),
            stuck: moment_at(stuck_at_us),
        }
    }
}

/// Returns the moments at which the suspected nodes must be inspected.
pub(super) fn moments(evidence: &Evidence<'_>, suspicions: &[Suspicion]) -> BTreeSet<Moment> {
    let all = suspicions.iter().map(|suspicion| Snapshots::of(evidence, suspicion));
    all.flat_map(|it| it.healthy.into_iter().chain([it.earlier, it.stuck])).collect()
}

/// Returns the places at which the suspected nodes wait, those with the most tasks first.
pub(super) fn sites(
    evidence: &Evidence<'_>,
    suspicions: &[Suspicion],
    recorder: &StackRecorder,
    sources: &mut Sources,
) -> Vec<Site> {
    let mut sites = Vec::new();
    let mut seen = BTreeSet::new();
    for suspicion in suspicions {
        // Several explanations may suspect the same node at the same time.
        let is_new = seen.insert((&suspicion.node, suspicion.stuck_at_us));
        if is_new {
            let stuck = stuck_groups(&Snapshots::of(evidence, suspicion), recorder);
            sites.extend(sites_of_largest(stuck, &suspicion.node, suspicion.stuck_at_us, sources));
        }
    }
    sites
}

/// Returns the groups of tasks that appear stuck. Such a group was already waiting in the earlier snapshot, and has
/// more tasks than usual. The usual number is the median of the three snapshots of the healthy node.
fn stuck_groups<'a>(snapshots: &Snapshots, recorder: &'a StackRecorder) -> TaskGroups<'a> {
    let healthy = snapshots.healthy.map(|moment| group_by_place(recorder.tasks_before(moment)));
    let earlier = group_by_place(recorder.tasks_before(snapshots.earlier));

    let mut stuck = group_by_place(recorder.tasks_before(snapshots.stuck));
    stuck.retain(|key, stacks| {
        let mut healthy_counts = healthy.each_ref().map(|groups| groups.get(key).map_or(0, Vec::len));
        healthy_counts.sort_unstable();
        let [_, median, _] = healthy_counts;
        earlier.contains_key(key) && stacks.len() > median
    });
    stuck
}

/// Returns the places at which a node's tasks wait at the end of a test that could not start. There is no healthy
/// snapshot to compare with, so normal waits are not filtered out. The time counts from the start of the test.
pub(super) fn last_sites(config: &TestConfig, recorder: &StackRecorder, sources: &mut Sources) -> Vec<Site> {
    let Some((Moment { time, node }, tasks)) = recorder.last_snapshot() else { return Vec::new() };
    let time_us = ns_to_us(time.as_nanos().cast_signed());
    if time_us < CONFIRMATION_US {
        // The test failed at once, for example because of a wrong reply, so the node has not hung.
        return Vec::new();
    }
    sites_of_largest(group_by_place(tasks), &config.hosts()[*node], time_us, sources)
}

/// Returns the moment at which a client program was found to hang, if one did.
pub(super) fn hung_client_moment(evidence: &Evidence<'_>) -> Option<Moment> {
    let failure = evidence.setting.client_programs.as_ref()?.failure.as_ref()?;
    Some(Moment { time: evidence.time(failure.hung_at_us?), node: evidence.host_index(&failure.name)? })
}

/// Returns all places at which a hanging client program waits.
pub(super) fn client_sites(evidence: &Evidence<'_>, recorder: &StackRecorder, sources: &mut Sources) -> Vec<Site> {
    let Some(moment) = hung_client_moment(evidence) else { return Vec::new() };
    let client = &evidence.setting.hosts()[moment.node];
    sites_of_largest(group_by_place(recorder.tasks_before(moment)), client, evidence.us(moment.time), sources)
}

/// Returns the sites of the groups with the most tasks. The caller is included if all tasks of a group have the same.
fn sites_of_largest(groups: TaskGroups<'_>, node: &str, time_us: i64, sources: &mut Sources) -> Vec<Site> {
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, stacks)| Reverse(stacks.len()));

    let mut sites = Vec::new();
    for ((kind, frame), stacks) in groups.into_iter().take(MAX_GROUPS) {
        let mut places = vec![sources.place(frame)];
        if let Some(caller) = common_caller(&stacks) {
            places.push(sources.place(caller));
        }
        let task = task_noun(kind).to_owned();
        let event = SiteEvent::Waiting { node: node.to_owned(), time_us, count: stacks.len(), task };
        sites.push(Site { event, places });
    }
    sites
}

const fn task_noun(kind: TaskKind) -> &'static str {
    match kind {
        TaskKind::Thread => "thread",
        TaskKind::Goroutine => "goroutine",
        TaskKind::Coroutine => "coroutine",
    }
}

/// Returns the second frame of the stacks, if it is the same in all of them.
fn common_caller<'a>(stacks: &[&'a Stack]) -> Option<&'a Frame> {
    let caller = stacks.first()?.get(1)?;
    if stacks.iter().all(|stack| stack.get(1) == Some(caller)) { Some(caller) } else { None }
}

/// The kind of a task and its innermost frame in the program's own code.
type GroupKey<'a> = (TaskKind, &'a Frame);

/// The stacks of the tasks that wait at each place.
type TaskGroups<'a> = BTreeMap<GroupKey<'a>, Vec<&'a Stack>>;

/// Groups tasks by their kind and innermost frame. Tasks without a frame in the program's own code are left out.
fn group_by_place(tasks: &[(TaskKind, Stack)]) -> TaskGroups<'_> {
    let mut groups = TaskGroups::new();
    for (kind, stack) in tasks {
        if let Some(innermost) = stack.first() {
            groups.entry((*kind, innermost)).or_default().push(stack);
        }
    }
    groups
}
