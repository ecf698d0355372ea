//! Finds the lines of a program's source code behind a failure: where messages were sent, where threads wait, and where
//! a node crashed.
//!
//! The stacks come from a replay of the failed test, so a test that passes pays nothing for them. They are used only if
//! the replay gave the same history and the same messages. The result is stored in the run's folder, because the
//! program and its sources may change later.

mod recorder;
mod sends;
mod sources;
mod waits;

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::cluster::crash_output;
use crate::explain::{Evidence, Explanation, Site, SiteEvent, Topic};
use crate::format::Version;
use crate::network::MessageRecord;
use crate::runner::{HostResources, Outcome, TestConfig, Unwatched, execute};
use crate::text_file;
use recorder::Recorder;
use sources::Sources;

/// The name of the file in a run's folder that holds the [`Locations`].
pub const FILE_NAME: &str = "source-lines.json";

/// The number of explanations for which threads are inspected. Each needs a few snapshots of a few nodes.
const MAX_INSPECTED: usize = 10;

/// The note for a replay that did not reproduce the test.
const DIVERGED: &str = "a replay of this seed gave a different history";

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
    /// Finds the source lines for the explanations of a failed test. If the test ran a program in virtual time and the
    /// explanations name messages or stuck nodes, this replays the test.
    #[must_use]
    pub fn find(config: &TestConfig, outcome: &Outcome, evidence: &Evidence<'_>, explanations: &[Explanation]) -> Self {
        let Some(program) = config.subject.program() else { return Self::default() };
        let mut sources = Sources::of(program);
        let mut locations = Self { sites: failures(explanations, &mut sources), ..Self::default() };
        let messages = sends::named(evidence, explanations);
        let suspicions: Vec<_> =
            explanations.iter().take(MAX_INSPECTED).flat_map(|it| it.suspicions(evidence)).collect();
        let is_aborted = outcome.aborted_by.is_some();
        if !config.virtual_time || messages.is_empty() && suspicions.is_empty() && !is_aborted {
            return locations;
        }

        let recorder = Recorder::new(sends::moments(evidence, &messages), waits::moments(evidence, &suspicions));
        let recorder = Rc::new(RefCell::new(recorder));
        let host = HostResources { probe: Some(recorder.clone()), ..HostResources::default() };
        if !execute(config, &host, &mut Unwatched).is_ok_and(|replay| is_same_run(outcome, &replay)) {
            return Self { missing: Some(DIVERGED.to_owned()), ..locations };
        }
        let recorder = recorder.borrow();
        locations.sites.extend(sends::sites(evidence, &messages, &recorder, &mut sources));
        locations.sites.extend(waits::sites(evidence, &suspicions, &recorder, &mut sources));
        locations.sites.extend(recorder.busy().map(|(node, stack)| Site {
            event: SiteEvent::Computing { node: evidence.setting.nodes[node].clone() },
            places: stack.iter().take(2).map(|frame| sources.place(frame)).collect(),
        }));
        Self { missing: recorder.missing(), ..locations }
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
    pub fn annotate(&self, evidence: &Evidence<'_>, explanations: &mut [Explanation]) {
        let sites = |is_wanted: &dyn Fn(&SiteEvent) -> bool| -> Vec<Site> {
            self.sites.iter().filter(|site| is_wanted(&site.event)).cloned().collect()
        };
        let has_waits = self.sites.iter().any(|site| matches!(site.event, SiteEvent::Waiting { .. }));
        for (index, explanation) in explanations.iter_mut().enumerate() {
            let suspicions = if has_waits && index < MAX_INSPECTED { explanation.suspicions(evidence) } else { vec![] };
            let failure = failure_location(explanation);
            explanation.sites.extend(
                self.sites
                    .iter()
                    .filter(|site| match &site.event {
                        SiteEvent::Waiting { node, time_us, .. } => {
                            suspicions.iter().any(|it| it.node == *node && it.stuck_at_us == *time_us)
                        }
                        SiteEvent::Failed { node } => failure.as_ref().is_some_and(|(failed, file, line)| {
                            failed == node && site.places.iter().any(|it| file.ends_with(&it.file) && it.line == *line)
                        }),
                        SiteEvent::Sent { .. } | SiteEvent::Computing { .. } => false,
                    })
                    .cloned(),
            );
            for step in &mut explanation.steps {
                step.sites =
                    sites(&|event| matches!(event, SiteEvent::Sent { message } if step.messages.contains(message)));
                // The messages of one step are usually retries from the same line.
                step.sites.dedup_by(|later, earlier| later.places == earlier.places);
            }
        }
        if let Some(first) = explanations.first_mut() {
            first.missing_sites.clone_from(&self.missing);
        }
    }
}

/// Returns the places of the crashes and exceptions in the explanations. They need no replay.
fn failures(explanations: &[Explanation], sources: &mut Sources) -> Vec<Site> {
    let mut failures: Vec<_> = explanations.iter().filter_map(failure_location).collect();
    failures.sort();
    failures.dedup();
    let site = |(node, file, line): (String, String, u32)| {
        let place = Some(sources.place_at(&file, line)).filter(|place| place.source.is_some())?;
        Some(Site { event: SiteEvent::Failed { node }, places: vec![place] })
    };
    failures.into_iter().filter_map(site).collect()
}

/// Returns the node, the file and the line of the stack trace that an explanation quotes.
fn failure_location(explanation: &Explanation) -> Option<(String, String, u32)> {
    let (node, lines) = explanation.quoted_stderr()?;
    let location = crash_output::own_location(&lines)?;
    let (file, line) = location.rsplit_once(':')?;
    Some((node.to_owned(), file.to_owned(), line.parse().ok()?))
}

fn is_same_run(test: &Outcome, replay: &Outcome) -> bool {
    let is_same = |(one, other): (&MessageRecord, &MessageRecord)| {
        (one.id, one.sent, &one.src, &one.dest, &one.body)
            == (other.id, other.sent, &other.src, &other.dest, &other.body)
    };
    let [records, replayed] = [test, replay].map(|outcome| outcome.journal.records());
    test.history == replay.history && records.len() == replayed.len() && records.iter().zip(replayed).all(is_same)
}
