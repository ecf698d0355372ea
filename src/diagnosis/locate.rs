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
use gossip_gloomers_simulator::runner::{TestConfig, TestError, culprit};
use recorder::StackRecorder;
use serde::{Deserialize, Serialize};
use sources::Sources;

use crate::explain::{EventOrigin, Evidence, Explanation, Hint, ObservedSymptom, Place, Site, SiteEvent, Topic};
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
        let mut sites = failures(explanations, &mut sources);
        let messages = sends::named(evidence, explanations, traced);
        let inspected = &explanations[..explanations.len().min(MAX_INSPECTED)];
        let suspicions: Vec<_> = inspected.iter().flat_map(|it| it.suspicions(evidence)).collect();
        let (crashes, mutes) = (evidence.journal.crashes(), evidence.journal.mutes());
        let facts = evidence.setting.fact_violations.len();
        let has_questions = messages.len() + suspicions.len() + crashes.len() + mutes.len() + facts > 0 || is_cut_short;
        if !config.virtual_time || !has_questions {
            return Self { sites, ..Self::default() };
        }

        // The built-in nodes, and the node that runs a server, are not the user's code.
        let sends = config.subject.program().map(|_| sends::moments(evidence, &messages)).unwrap_or_default();
        let mut waits = waits::moments(evidence, &suspicions);
        waits.extend(waits::of_hung_client(evidence));
        let recorder = Rc::new(RefCell::new(StackRecorder::new(sends, waits)));
        recorder.borrow_mut().reports = ReportSearch::new(evidence, MAX_INSPECTED);
        // A flood is expensive to replay. Crashes, facts and thread switches are not tied to selected moments.
        if evidence.setting.has_slow_flood && crashes.is_empty() && facts == 0 && config.processors == 1 {
            // A test has a journal only from its first operation on.
            let first_op = evidence.history.ops().first().map_or(u64::MAX, |op| op.time.unsigned_abs());
            recorder.borrow_mut().end_early(Time::from_nanos(evidence.journal.zero_ns().saturating_add(first_op)));
        }
        if let Err(diverged) = replay::repeat(config, evidence, &recorder) {
            return Self { sites, missing: Some(diverged.to_string()), ..Self::default() };
        }
        let recorder = recorder.borrow();
        sites.extend(sends::sites(evidence, &messages, &recorder, &mut sources));
        literals::add_flood_site(&mut sites, evidence, explanations, &config.executables(), &mut sources);
        sites.extend(waits::sites(evidence, &suspicions, &recorder, &mut sources));
        sites.extend(switches::sites(evidence, inspected, &recorder, &mut sources));
        sites.extend(computation(config, &recorder, &mut sources));
        sites.extend(recorder.reports.sites(&mut sources));
        sites.extend(waits::client_sites(evidence, &recorder, &mut sources));
        for crash in crashes.iter().filter(|crash| own_location(&crash.stderr_excerpt).is_none()) {
            let exit = evidence.host_index(&crash.node).and_then(|node| recorder.last_exit(node));
            sites.extend(exit.filter(|(at, _)| *at == crash.at).map(|(_, it)| exited(&crash.node, it, &mut sources)));
        }
        Self { sites, missing: recorder.missing(), ..Self::default() }
    }

    /// Finds the source lines that need no replay, because the nodes printed them in stack traces.
    #[must_use]
    pub fn without_replay(config: &TestConfig, explanations: &[Explanation]) -> Self {
        if !config.has_programs() {
            return Self::default();
        }
        Self { sites: failures(explanations, &mut Sources::new(&config.executables())), ..Self::default() }
    }

    /// Finds the source lines for a test that could not start: where a node crashed, waits or computes.
    #[must_use]
    pub fn of_error(config: &TestConfig, error: &TestError) -> Self {
        if !config.has_programs() {
            return Self::default();
        }
        let mut sources = Sources::new(&config.executables());
        let (node, mut sites) = if let Some((node, output_tail)) = culprit(error) {
            let sites = failure(node, &output_tail.stderr, &mut sources).into_iter().collect();
            (config.hosts().iter().position(|name| name == node), sites)
        } else if matches!(error, TestError::Halt(Halt::Io(_))) {
            (None, Vec::new())
        } else {
            return Self::default();
        };
        let recorder = Rc::new(RefCell::new(StackRecorder::of_last_waits(node)));
        let is_same = |replayed: TestError| replayed.to_string() == error.to_string();
        if config.virtual_time && sites.is_empty() && replay::run(config, recorder.clone()).is_err_and(is_same) {
            let recorder = recorder.borrow();
            sites.extend(waits::last_sites(config, &recorder, &mut sources));
            let has_exited = recorder.last_snapshot().is_some_and(|(_, tasks)| tasks.is_empty());
            let exit = node.filter(|_| has_exited).and_then(|node| Some((node, recorder.last_exit(node)?)));
            sites.extend(exit.map(|(node, (_, stack))| exited(&config.hosts()[node], stack, &mut sources)));
            sites.extend(computation(config, &recorder, &mut sources));
        }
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

    /// Adds the source lines to the explanations that they belong to.
    #[expect(clippy::wildcard_enum_match_arm, reason = "each kind of site belongs to a step or to an explanation")]
    pub fn annotate(&self, evidence: &Evidence<'_>, explanations: &mut [Explanation]) {
        if let Some(first) = explanations.first_mut() {
            first.missing_sites.clone_from(&self.missing);
        }
        if self.sites.is_empty() {
            return;
        }
        for (index, explanation) in explanations.iter_mut().enumerate() {
            let mut hinted: Vec<_> = explanation.hints.iter().flat_map(Hint::messages).collect();
            for step in &mut explanation.steps {
                let messages = sends::of_step(evidence, step);
                hinted.retain(|message| !messages.contains(message));
                let printer = step.node.as_ref().filter(|_| step.quotes_invalid_line());
                step.sites = self.matching(|site| match &site.event {
                    SiteEvent::Switched { op, .. } => step.op == Some(*op),
                    SiteEvent::Printed { node } => printer == Some(node),
                    _ => site.message().is_some_and(|id| messages.contains(&id)),
                });
            }
            let suspicions = if index < MAX_INSPECTED { explanation.suspicions(evidence) } else { Vec::new() };
            let failure = explanation.quoted_stderr().and_then(|(node, lines)| Some((node, own_location(&lines)?)));
            let crashed = explanation.steps.first().filter(|_| explanation.topic == Topic::Crashed);
            let crashed = crashed.and_then(|step| step.node.as_ref());
            let sites = self.matching(|site| match &site.event {
                SiteEvent::Waiting { node, .. } if evidence.node_index(node).is_none() => {
                    explanation.topic == Topic::Client
                }
                SiteEvent::Waiting { node, time_us, .. } => {
                    suspicions.iter().any(|it| it.node == *node && it.stuck_at_us == *time_us)
                }
                SiteEvent::Failed { node } => failure.as_ref().is_some_and(|(failed, (file, line))| {
                    failed == node && site.places.iter().any(|it| file.ends_with(&it.file) && it.line == *line)
                }),
                SiteEvent::Exited { node } => crashed == Some(node),
                SiteEvent::Reported { fact, .. } => {
                    matches!(&explanation.symptom, ObservedSymptom::Fact(name) if name == fact)
                }
                _ => site.message().is_some_and(|id| hinted.contains(&id)),
            });
            explanation.sites.extend(sites);
            explanation.routine_replies = sends::routine_replies(evidence, explanation);
            for event in &mut explanation.events {
                event.place = self.place_of(&event.origin).cloned();
            }
        }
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

/// Returns the place of each stack trace that the explanations quote.
fn failures(explanations: &[Explanation], sources: &mut Sources) -> Vec<Site> {
    let mut quoted: Vec<_> = explanations.iter().filter_map(Explanation::quoted_stderr).collect();
    quoted.sort();
    quoted.dedup();
    quoted.iter().filter_map(|(node, lines)| failure(node, lines, sources)).collect()
}

/// Returns the place at which a node failed, according to the stack trace in its stderr. This needs no replay.
fn failure(node: &str, stderr: &[String], sources: &mut Sources) -> Option<Site> {
    let locations = package_location(stderr).into_iter().chain([own_location(stderr)?]);
    let places = locations.map(|(file, line)| sources.place_at(&file, line)).collect();
    Some(Site { event: SiteEvent::Failed { node: node.to_owned() }, places })
}

fn exited(node: &str, stack: &Stack, sources: &mut Sources) -> Site {
    let places = stack.iter().take(2).map(|frame| sources.place(frame)).collect();
    Site { event: SiteEvent::Exited { node: node.to_owned() }, places }
}

/// Returns the place of the thread that aborted the replay by computing without ever blocking.
fn computation(config: &TestConfig, recorder: &StackRecorder, sources: &mut Sources) -> Option<Site> {
    let (node, stack) = recorder.busy()?;
    let places = stack.iter().take(2).map(|frame| sources.place(frame)).collect();
    Some(Site { event: SiteEvent::Computing { node: config.hosts().swap_remove(node) }, places })
}
