//! Finds the lines of a program's source code behind a failure: where messages were sent, where threads wait, and where
//! a node crashed.
//!
//! The stacks come from a replay of the failed test, so a test that passes pays nothing for them. They are used only if
//! the replay sent the same messages. The result is stored in the run's folder, because the
//! program and its sources may change later.

pub mod assertions;
pub mod cores;
mod facts;
mod handovers;
mod literals;
mod origins;
mod recorder;
mod replay;
mod sends;
mod sources;
mod switches;
pub mod unreached;
mod waits;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::rc::Rc;

use facts::ReportSearch;
use gossip_gloomers_checker::format::Version;
use gossip_gloomers_checker::text_file;
use gossip_gloomers_inspector::Stack;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::Halt;
use gossip_gloomers_simulator::cluster::crash_output::{own_location, package_location};
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::runner::{TestConfig, TestError, culprit, spinning_host};
use recorder::StackRecorder;
use serde::{Deserialize, Serialize};
use sources::Sources;

use crate::explain::{
    EventOrigin, Evidence, Explanation, ExplanationStep, Hint, ObservedSymptom, Place, Site, SiteEvent, Suspicion,
    Topic,
};
use crate::trace::SendPlaces;

/// The name of the file in a run's folder that holds the [`Locations`].
pub const FILE_NAME: &str = "source-lines.json";

/// The number of explanations for which threads are inspected. Each needs a few snapshots of a few nodes.
const MAX_INSPECTED: usize = 10;

/// Whether to replay a test only to find the line of a thread that kept computing, and thus cut the test short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BusyThreadSearch {
    Wanted,
    Skipped,
}

/// The source lines that were found for one run.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locations {
    #[serde(default)]
    version: Version<1>,
    sites: Vec<Site>,
    /// The reason why the program's stacks could not be read, if they could not.
    missing: Option<String>,
}

impl Locations {
    /// Finds the source lines for the explanations of a test, and for the messages whose IDs are in `traced`. If the
    /// test ran a program in virtual time and there is anything to look for, this replays the test.
    #[must_use]
    pub fn find(
        config: &TestConfig,
        evidence: &Evidence<'_>,
        explanations: &[Explanation],
        traced: &[u64],
        busy_thread: BusyThreadSearch,
    ) -> Self {
        if !config.has_programs() {
            return Self::default();
        }
        let mut sources = Sources::new(&config.executables());
        let mut sites = stack_trace_sites(explanations, &mut sources);

        let targets = ReplayTargets::select(config, evidence, explanations, traced);
        let needs_replay = !targets.is_empty() || busy_thread == BusyThreadSearch::Wanted || has_incidents(evidence);
        if !config.virtual_time || !needs_replay {
            return Self { sites, ..Self::default() };
        }

        let recorder = Rc::new(RefCell::new(targets.recorder()));
        if let Err(diverged) = replay::repeat(config, evidence, &recorder) {
            // The moment at which a spinning thread is stopped depends on real time, but its loop does not.
            if let Some(site) = busy_thread_site(config, &recorder.borrow(), &mut sources) {
                sites.push(site);
                return Self { sites, ..Self::default() };
            }
            return Self { sites, missing: Some(diverged.to_string()), ..Self::default() };
        }
        let recorder = recorder.borrow();
        targets.add_sites(&mut sites, &recorder, &mut sources);
        Self { sites, missing: recorder.missing(), ..Self::default() }
    }

    /// Finds the source lines that need no replay, because the nodes printed them in stack traces.
    #[must_use]
    pub fn without_replay(config: &TestConfig, explanations: &[Explanation]) -> Self {
        if !config.has_programs() {
            return Self::default();
        }
        Self { sites: stack_trace_sites(explanations, &mut Sources::new(&config.executables())), ..Self::default() }
    }

    /// Finds the source lines for a test that could not start: where a node crashed, waits or computes.
    #[must_use]
    pub fn of_failed_start(config: &TestConfig, error: &TestError) -> Self {
        if !config.has_programs() {
            return Self::default();
        }
        let mut sources = Sources::new(&config.executables());
        Self { sites: failed_start_sites(config, error, &mut sources), ..Self::default() }
    }

    /// Returns all places as lines of text.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.sites.iter().flat_map(Site::lines)
    }

    /// Reads the source lines of a stored run. A run without the file has none.
    #[must_use]
    pub fn stored(folder: &Path) -> Self {
        match text_file::read(folder.join(FILE_NAME)).and_then(|text| Ok(serde_json::from_str(&text)?)) {
            Ok(locations) => locations,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Self::default()
            }
            Err(error) => Self { missing: Some(format!("{FILE_NAME} cannot be read: {error}")), ..Self::default() },
        }
    }

    /// Returns the place that each message came from, as far as it is known.
    pub fn send_places(&self) -> SendPlaces<'_> {
        self.sites.iter().filter_map(|site| site.message().zip(site.origin())).collect()
    }

    /// Returns whether there is nothing to store.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns an explanation of the thread that aborted the test by computing without ever blocking, if there is one.
    #[must_use]
    pub fn endless_computation(&self, evidence: &Evidence<'_>) -> Option<Explanation> {
        let host = evidence.setting.spinning_host.as_ref();
        let mut located = self.sites.iter().filter_map(|site| {
            let SiteEvent::Computing { node } = &site.event else { return None };
            Some((node, site))
        });
        // The runs of earlier releases name the host only in the site.
        let name = match host {
            Some(host) => &host.name,
            None => located.clone().next()?.0,
        };
        let sites = Vec::from_iter(located.find(|(node, _)| *node == name).map(|(_, site)| site.clone()));

        let title = format!("a thread of {name} kept computing and never waited for anything");
        let repeated_line = host.and_then(|host| host.repeated_line.as_ref());
        let steps =
            Vec::from_iter(repeated_line.map(|line| ExplanationStep::remark(format!("{name} kept logging: {line}"))));
        Some(Explanation { sites, ..Explanation::new(Topic::Stopped, title, steps) })
    }

    /// Attaches each site to the explanations that it belongs to, and marks their routine replies. If stacks could not
    /// be read, the first explanation gets the reason.
    pub fn annotate(&self, evidence: &Evidence<'_>, explanations: &mut [Explanation]) {
        if let Some(first) = explanations.first_mut() {
            first.missing_sites.clone_from(&self.missing);
        }
        if self.sites.is_empty() {
            return;
        }

        for (index, explanation) in explanations.iter_mut().enumerate() {
            // The replay has inspected threads only for the first explanations.
            let suspicions = if index < MAX_INSPECTED { explanation.suspicions(evidence) } else { Vec::new() };
            self.attach_sites(evidence, explanation, &suspicions);
            explanation.routine_replies = sends::routine_replies(evidence, explanation);
        }
    }

    /// Attaches the sites to an explanation's steps, to the explanation as a whole, and to its events.
    fn attach_sites(&self, evidence: &Evidence<'_>, explanation: &mut Explanation, suspicions: &[Suspicion]) {
        let mut step_messages = Vec::new();
        for step in &mut explanation.steps {
            let messages = sends::message_ids_of_step(evidence, step);
            step.sites = self.step_sites(step, &messages);
            step_messages.extend(messages);
        }

        let hint_messages = explanation.hints.iter().flat_map(Hint::messages);
        let hint_only_messages: Vec<_> = hint_messages.filter(|id| !step_messages.contains(id)).collect();
        let sites = self.explanation_sites(evidence, explanation, suspicions, &hint_only_messages);
        explanation.sites.extend(sites);

        for event in &mut explanation.events {
            event.place = self.place_of(&event.origin).cloned();
        }
    }

    /// Returns the sites of a step that names these `messages`.
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other site belongs to a step only through its message")]
    fn step_sites(&self, step: &ExplanationStep, messages: &[u64]) -> Vec<Site> {
        self.sites_where(|site| match &site.event {
            SiteEvent::Switched { op, .. } => step.op == Some(*op),
            SiteEvent::Printed { node } => step.quotes_invalid_line() && step.node.as_ref() == Some(node),
            _ => site.message().is_some_and(|id| messages.contains(&id)),
        })
    }

    /// Returns the sites that belong to an explanation as a whole, and not to one of its steps.
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other site belongs to a hint only through its message")]
    fn explanation_sites(
        &self,
        evidence: &Evidence<'_>,
        explanation: &Explanation,
        suspicions: &[Suspicion],
        hint_only_messages: &[u64],
    ) -> Vec<Site> {
        let stack_trace = QuotedTraceEnd::of(explanation);
        let first_node = explanation.steps.first().and_then(|step| step.node.as_ref());
        let is_client_program = |host: &str| !evidence.is_node(host);

        self.sites_where(|site| match &site.event {
            SiteEvent::Waiting { node, .. } if is_client_program(node) => explanation.topic == Topic::Client,
            SiteEvent::Waiting { node, time_us, .. } => {
                suspicions.iter().any(|it| it.node == *node && it.stuck_at_us == *time_us)
            }
            SiteEvent::Failed { node } => stack_trace.as_ref().is_some_and(|end| end.is_among(node, &site.places)),
            SiteEvent::Exited { node } => explanation.topic == Topic::Crashed && first_node == Some(node),
            SiteEvent::Reported { fact, .. } => {
                matches!(&explanation.symptom, ObservedSymptom::Fact(name) if name == fact)
            }
            _ => site.message().is_some_and(|id| hint_only_messages.contains(&id)),
        })
    }

    fn place_of(&self, origin: &EventOrigin) -> Option<&Place> {
        match origin {
            EventOrigin::Message(id) => self.sites.iter().find(|site| site.message() == Some(*id))?.origin(),
            EventOrigin::StackTrace { file, line } => {
                let mut places = self.sites.iter().flat_map(|site| &site.places);
                places.find(|place| Path::new(file).ends_with(&place.file) && place.line == *line)
            }
            EventOrigin::Unknown => None,
        }
    }

    fn sites_where(&self, is_wanted: impl Fn(&Site) -> bool) -> Vec<Site> {
        self.sites.iter().filter(|site| is_wanted(site)).cloned().collect()
    }
}

/// Returns whether a node crashed, printed an invalid line or violated a fact.
fn has_incidents(evidence: &Evidence<'_>) -> bool {
    let journal = evidence.journal;
    !journal.crashes().is_empty() || !journal.mutes().is_empty() || !evidence.setting.fact_violations.is_empty()
}

/// The line of the user's code at which the stack trace that an explanation quotes ends.
struct QuotedTraceEnd<'a> {
    node: &'a str,
    file: String,
    line: u32,
}

impl<'a> QuotedTraceEnd<'a> {
    fn of(explanation: &'a Explanation) -> Option<Self> {
        let (node, stderr) = explanation.quoted_stderr()?;
        let (file, line) = own_location(&stderr)?;
        Some(Self { node, file, line })
    }

    /// Returns whether the trace is from this node and ends at one of the `places`, whose paths may be relative.
    fn is_among(&self, node: &str, places: &[Place]) -> bool {
        self.node == node && places.iter().any(|place| self.file.ends_with(&place.file) && place.line == self.line)
    }
}

/// The messages and the nodes whose stacks the replay of a test must capture.
struct ReplayTargets<'a, 'run> {
    config: &'a TestConfig,
    evidence: &'a Evidence<'run>,
    explanations: &'a [Explanation],
    messages: Vec<&'run MessageRecord>,
    suspicions: Vec<Suspicion>,
}

impl<'a, 'run> ReplayTargets<'a, 'run> {
    /// Selects the messages and the nodes that the explanations name, and the messages whose IDs are in `traced`.
    fn select(
        config: &'a TestConfig,
        evidence: &'a Evidence<'run>,
        explanations: &'a [Explanation],
        traced: &[u64],
    ) -> Self {
        let messages = sends::messages_to_locate(evidence, explanations, traced);
        let suspicions = inspected(explanations).iter().flat_map(|it| it.suspicions(evidence)).collect();
        Self { config, evidence, explanations, messages, suspicions }
    }

    const fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.suspicions.is_empty()
    }

    /// Creates a recorder of the stacks that send the messages, of the waiting tasks of the suspected nodes and of a
    /// hanging client, and of the stacks that report violated facts.
    fn recorder(&self) -> StackRecorder {
        let Self { config, evidence, .. } = *self;
        let nodes_run_user_code = config.subject.program().is_some();
        let send_moments = if nodes_run_user_code { sends::moments(evidence, &self.messages) } else { BTreeSet::new() };
        let mut wait_moments = waits::moments(evidence, &self.suspicions);
        wait_moments.extend(waits::hung_client_moment(evidence));

        let mut recorder = StackRecorder::new(send_moments, wait_moments);
        recorder.reports = ReportSearch::new(evidence, MAX_INSPECTED);
        // A flood is expensive to replay.
        if evidence.setting.has_slow_flood && !self.needs_whole_replay() {
            recorder.end_early(earliest_replay_end(evidence));
        }
        recorder
    }

    /// Returns whether the test has crashes, violated facts or thread switches, whose stacks may come at any time.
    fn needs_whole_replay(&self) -> bool {
        let has_crashes = !self.evidence.journal.crashes().is_empty();
        let has_violated_facts = !self.evidence.setting.fact_violations.is_empty();
        let has_thread_switches = self.config.processors != 1;
        has_crashes || has_violated_facts || has_thread_switches
    }

    /// Adds the sites of the stacks that the replay has recorded.
    fn add_sites(&self, sites: &mut Vec<Site>, recorder: &StackRecorder, sources: &mut Sources) {
        let Self { config, evidence, explanations, .. } = *self;
        sites.extend(sends::sites(evidence, &self.messages, recorder, sources));
        // The sites of a flood are among those that `sends::sites` has just added.
        literals::replace_flood_sites(sites, evidence, explanations, &config.executables(), sources);

        sites.extend(waits::sites(evidence, &self.suspicions, recorder, sources));
        sites.extend(switches::sites(evidence, inspected(explanations), recorder, sources));
        sites.extend(busy_thread_site(config, recorder, sources));
        sites.extend(recorder.reports.sites(sources));
        sites.extend(waits::client_sites(evidence, recorder, sources));
        sites.extend(exits_without_trace(evidence, recorder, sources));
    }
}

/// Returns the explanations for which threads are inspected.
fn inspected(explanations: &[Explanation]) -> &[Explanation] {
    &explanations[..explanations.len().min(MAX_INSPECTED)]
}

/// Returns the time of the first operation, before which a replay has no journal to compare with the original. Without
/// operations, the replay must run to its end.
fn earliest_replay_end(evidence: &Evidence<'_>) -> Time {
    let first_op_ns = evidence.history.ops().first().map_or(u64::MAX, |op| op.time.unsigned_abs());
    Time::from_nanos(evidence.journal.zero_ns().saturating_add(first_op_ns))
}

/// Returns the place of the exit for each crash that left no stack trace.
fn exits_without_trace(evidence: &Evidence<'_>, recorder: &StackRecorder, sources: &mut Sources) -> Vec<Site> {
    let mut sites = Vec::new();
    for crash in evidence.journal.crashes().iter().filter(|crash| own_location(&crash.stderr_excerpt).is_none()) {
        if let Some(host) = evidence.host_index(&crash.node)
            && let Some((exit_time, stack)) = recorder.last_exit(host)
            && *exit_time == crash.at
        {
            sites.push(exit_site(&crash.node, stack, sources));
        }
    }
    sites
}

/// Locates the cause of a failed start by the culprit's stack trace, or else by a replay.
fn failed_start_sites(config: &TestConfig, error: &TestError, sources: &mut Sources) -> Vec<Site> {
    if matches!(error, TestError::Halt(Halt::Flooded(_) | Halt::Spinning(_) | Halt::Io(_))) {
        // Such an error names no host, but the replay may find a thread that never stops computing.
        return replay_failed_start(config, error, None, sources);
    }
    let Some((name, output_tail)) = culprit(error) else { return Vec::new() };
    if let Some(site) = stack_trace_site(name, &output_tail.stderr, sources) {
        return vec![site];
    }
    let host = config.hosts().iter().position(|host| host == name);
    replay_failed_start(config, error, host, sources)
}

/// Replays a test that could not start, and returns where `host` waits or has exited, and where a thread computes.
/// Returns nothing unless the test runs in virtual time and the replay has the same error.
fn replay_failed_start(
    config: &TestConfig,
    error: &TestError,
    host: Option<usize>,
    sources: &mut Sources,
) -> Vec<Site> {
    if !config.virtual_time {
        return Vec::new();
    }
    let recorder = Rc::new(RefCell::new(StackRecorder::of_last_waits(host)));
    let result = replay::run(config, recorder.clone());
    let has_same_error = result.is_err_and(|replayed| match (spinning_host(&replayed), spinning_host(error)) {
        // The description of a spinning thread depends on the moment at which it was stopped.
        (Some(_), Some(_)) => true,
        _ => replayed.to_string() == error.to_string(),
    });
    if !has_same_error {
        return Vec::new();
    }

    let recorder = recorder.borrow();
    let mut sites = waits::last_sites(config, &recorder, sources);
    if let Some(host) = host
        && let Some(stack) = final_exit_stack(&recorder, host)
    {
        sites.push(exit_site(&config.hosts()[host], stack, sources));
    }
    sites.extend(busy_thread_site(config, &recorder, sources));
    sites
}

/// Returns the stack of a host's last exit, provided that no task was left at the end of the replay.
fn final_exit_stack(recorder: &StackRecorder, host: usize) -> Option<&Stack> {
    let (_, remaining_tasks) = recorder.last_snapshot()?;
    let (_, stack) = recorder.last_exit(host)?;
    if remaining_tasks.is_empty() { Some(stack) } else { None }
}

/// Returns the place of each stack trace that the explanations quote.
fn stack_trace_sites(explanations: &[Explanation], sources: &mut Sources) -> Vec<Site> {
    let mut quoted: Vec<_> = explanations.iter().filter_map(Explanation::quoted_stderr).collect();
    quoted.sort();
    quoted.dedup();
    quoted.iter().filter_map(|(node, lines)| stack_trace_site(node, lines, sources)).collect()
}

/// Returns the place at which a node failed, according to the stack trace in its stderr. This needs no replay.
fn stack_trace_site(node: &str, stderr: &[String], sources: &mut Sources) -> Option<Site> {
    let (file, line) = own_location(stderr)?;
    let mut places = Vec::new();
    // If the trace ends in an installed package, the program's own line follows as the caller.
    if let Some((package_file, package_line)) = package_location(stderr) {
        places.push(sources.place_at(&package_file, package_line));
    }
    places.push(sources.place_at(&file, line));
    Some(Site { event: SiteEvent::Failed { node: node.to_owned() }, places })
}

fn exit_site(node: &str, stack: &Stack, sources: &mut Sources) -> Site {
    let places = sources.place_and_caller(stack);
    Site { event: SiteEvent::Exited { node: node.to_owned() }, places }
}

/// Returns the place of the thread that aborted the replay by computing without ever blocking.
fn busy_thread_site(config: &TestConfig, recorder: &StackRecorder, sources: &mut Sources) -> Option<Site> {
    let (host, stack) = recorder.busy()?;
    let places = sources.place_and_caller(stack);
    Some(Site { event: SiteEvent::Computing { node: config.hosts()[host].clone() }, places })
}
