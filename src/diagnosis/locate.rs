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
use gossip_gloomers_simulator::runner::{TestConfig, TestError, culprit};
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
    /// Finds the source lines for the explanations of a test, which may have been cut short, and for the messages
    /// whose IDs are in `traced`. If the test ran a program in virtual time and there is anything to look for, this
    /// replays the test.
    #[must_use]
    pub fn find(
        config: &TestConfig,
        evidence: &Evidence<'_>,
        explanations: &[Explanation],
        traced: &[u64],
        is_cut_short: bool,
    ) -> Self {
        if !config.has_programs() {
            return Self::default();
        }
        let mut sources = Sources::new(&config.executables());
        let mut sites = stack_trace_sites(explanations, &mut sources);

        let messages = sends::messages_to_locate(evidence, explanations, traced);
        let inspected = &explanations[..explanations.len().min(MAX_INSPECTED)];
        let suspicions: Vec<_> = inspected.iter().flat_map(|it| it.suspicions(evidence)).collect();
        let needs_replay = !messages.is_empty() || !suspicions.is_empty() || is_cut_short || has_incidents(evidence);
        if !config.virtual_time || !needs_replay {
            return Self { sites, ..Self::default() };
        }

        let recorder = Rc::new(RefCell::new(recorder_for(config, evidence, &messages, &suspicions)));
        if let Err(diverged) = replay::repeat(config, evidence, &recorder) {
            return Self { sites, missing: Some(diverged.to_string()), ..Self::default() };
        }

        let recorder = recorder.borrow();
        sites.extend(sends::sites(evidence, &messages, &recorder, &mut sources));
        // This may replace some of the sites that `sends::sites` has just added.
        literals::replace_flood_sites(&mut sites, evidence, explanations, &config.executables(), &mut sources);
        sites.extend(waits::sites(evidence, &suspicions, &recorder, &mut sources));
        sites.extend(switches::sites(evidence, inspected, &recorder, &mut sources));
        sites.extend(busy_thread_site(config, &recorder, &mut sources));
        sites.extend(recorder.reports.sites(&mut sources));
        sites.extend(waits::client_sites(evidence, &recorder, &mut sources));
        sites.extend(exits_without_trace(evidence, &recorder, &mut sources));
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
    pub fn of_error(config: &TestConfig, error: &TestError) -> Self {
        if !config.has_programs() {
            return Self::default();
        }
        let mut sources = Sources::new(&config.executables());
        let sites = if let Some((name, output_tail)) = culprit(error) {
            if let Some(site) = stack_trace_site(name, &output_tail.stderr, &mut sources) {
                vec![site]
            } else {
                let host = config.hosts().iter().position(|host| host == name);
                replay_failed_start(config, error, host, &mut sources)
            }
        } else if matches!(error, TestError::Halt(Halt::Io(_))) {
            // Such an error names no host, but the replay may find a thread that never stops computing.
            replay_failed_start(config, error, None, &mut sources)
        } else {
            Vec::new()
        };
        Self { sites, ..Self::default() }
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
    pub fn endless_computation(&self) -> Option<Explanation> {
        self.sites.iter().find_map(|site| {
            let SiteEvent::Computing { node } = &site.event else { return None };
            let title = format!("a thread of {node} kept computing and never waited for anything");
            Some(Explanation { sites: vec![site.clone()], ..Explanation::new(Topic::Stopped, title, Vec::new()) })
        })
    }

    /// Adds the source lines to the explanations, steps and events that they belong to, and marks the replies whose
    /// lines are not worth showing. If stacks could not be read, the first explanation gets the reason.
    pub fn annotate(&self, evidence: &Evidence<'_>, explanations: &mut [Explanation]) {
        if let Some(first) = explanations.first_mut() {
            first.missing_sites.clone_from(&self.missing);
        }
        if self.sites.is_empty() {
            return;
        }

        for (index, explanation) in explanations.iter_mut().enumerate() {
            // A message that both a hint and a step name is located at the step.
            let mut hinted: Vec<_> = explanation.hints.iter().flat_map(Hint::messages).collect();
            for step in &mut explanation.steps {
                let messages = sends::of_step(evidence, step);
                hinted.retain(|message| !messages.contains(message));
                step.sites = self.step_sites(step, &messages);
            }

            let suspicions = if index < MAX_INSPECTED { explanation.suspicions(evidence) } else { Vec::new() };
            let sites = self.explanation_sites(evidence, explanation, &suspicions, &hinted);
            explanation.sites.extend(sites);
            explanation.routine_replies = sends::routine_replies(evidence, explanation);
            for event in &mut explanation.events {
                event.place = self.place_of(&event.origin).cloned();
            }
        }
    }

    /// Returns the sites of a step that names these `messages`.
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other site belongs to a step only through its message")]
    fn step_sites(&self, step: &ExplanationStep, messages: &[u64]) -> Vec<Site> {
        self.matching(|site| match &site.event {
            SiteEvent::Switched { op, .. } => step.op == Some(*op),
            SiteEvent::Printed { node } => step.quotes_invalid_line() && step.node.as_ref() == Some(node),
            _ => site.message().is_some_and(|id| messages.contains(&id)),
        })
    }

    /// Returns the sites that belong to an explanation as a whole. `hinted` are the messages that only its hints name.
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other site belongs to a hint only through its message")]
    fn explanation_sites(
        &self,
        evidence: &Evidence<'_>,
        explanation: &Explanation,
        suspicions: &[Suspicion],
        hinted: &[u64],
    ) -> Vec<Site> {
        let stack_trace = QuotedTraceEnd::of(explanation);
        let first_node = explanation.steps.first().and_then(|step| step.node.as_ref());

        self.matching(|site| match &site.event {
            // A host that is not a node is a client program.
            SiteEvent::Waiting { node, .. } if evidence.node_index(node).is_none() => {
                explanation.topic == Topic::Client
            }
            SiteEvent::Waiting { node, time_us, .. } => {
                suspicions.iter().any(|it| it.node == *node && it.stuck_at_us == *time_us)
            }
            SiteEvent::Failed { node } => stack_trace.as_ref().is_some_and(|end| end.is_among(node, &site.places)),
            SiteEvent::Exited { node } => explanation.topic == Topic::Crashed && first_node == Some(node),
            SiteEvent::Reported { fact, .. } => {
                matches!(&explanation.symptom, ObservedSymptom::Fact(name) if name == fact)
            }
            _ => site.message().is_some_and(|id| hinted.contains(&id)),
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

    fn matching(&self, is_wanted: impl Fn(&Site) -> bool) -> Vec<Site> {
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

/// Creates the recorder for a replay. It captures the stacks that send the `messages`, the waiting tasks of the
/// suspected nodes and of a hanging client, and the stacks that report violated facts.
fn recorder_for(
    config: &TestConfig,
    evidence: &Evidence<'_>,
    messages: &[&MessageRecord],
    suspicions: &[Suspicion],
) -> StackRecorder {
    // The built-in nodes, and the node that runs a server, are not the user's code.
    let sends = if config.subject.program().is_some() { sends::moments(evidence, messages) } else { BTreeSet::new() };
    let mut waits = waits::moments(evidence, suspicions);
    waits.extend(waits::of_hung_client(evidence));
    let mut recorder = StackRecorder::new(sends, waits);
    recorder.reports = ReportSearch::new(evidence, MAX_INSPECTED);

    // A flood is expensive to replay, so its replay ends after the last selected moment. That is not possible with
    // crashes, facts or thread switches, whose stacks are recorded whenever they occur.
    let may_end_early =
        evidence.journal.crashes().is_empty() && evidence.setting.fact_violations.is_empty() && config.processors == 1;
    if evidence.setting.has_slow_flood && may_end_early {
        // The replay must reach the first operation, or it has no journal to compare with the original.
        let first_op_ns = evidence.history.ops().first().map_or(u64::MAX, |op| op.time.unsigned_abs());
        recorder.end_early(Time::from_nanos(evidence.journal.zero_ns().saturating_add(first_op_ns)));
    }
    recorder
}

/// Returns the place of the exit for each crash that left no stack trace.
fn exits_without_trace(evidence: &Evidence<'_>, recorder: &StackRecorder, sources: &mut Sources) -> Vec<Site> {
    let mut sites = Vec::new();
    for crash in evidence.journal.crashes().iter().filter(|crash| own_location(&crash.stderr_excerpt).is_none()) {
        if let Some(host) = evidence.host_index(&crash.node)
            && let Some((exit_time, stack)) = recorder.last_exit(host)
            && *exit_time == crash.at
        {
            sites.push(exited(&crash.node, stack, sources));
        }
    }
    sites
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
    if !result.is_err_and(|replayed| replayed.to_string() == error.to_string()) {
        return Vec::new();
    }

    let recorder = recorder.borrow();
    let mut sites = waits::last_sites(config, &recorder, sources);
    let has_exited = recorder.last_snapshot().is_some_and(|(_, tasks)| tasks.is_empty());
    if has_exited
        && let Some(host) = host
        && let Some((_, stack)) = recorder.last_exit(host)
    {
        sites.push(exited(&config.hosts()[host], stack, sources));
    }
    sites.extend(busy_thread_site(config, &recorder, sources));
    sites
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
    let locations = package_location(stderr).into_iter().chain([own_location(stderr)?]);
    let places = locations.map(|(file, line)| sources.place_at(&file, line)).collect();
    Some(Site { event: SiteEvent::Failed { node: node.to_owned() }, places })
}

fn exited(node: &str, stack: &Stack, sources: &mut Sources) -> Site {
    let places = sources.place_and_caller(stack);
    Site { event: SiteEvent::Exited { node: node.to_owned() }, places }
}

/// Returns the place of the thread that aborted the replay by computing without ever blocking.
fn busy_thread_site(config: &TestConfig, recorder: &StackRecorder, sources: &mut Sources) -> Option<Site> {
    let (node, stack) = recorder.busy()?;
    let places = sources.place_and_caller(stack);
    Some(Site { event: SiteEvent::Computing { node: config.hosts().swap_remove(node) }, places })
}
