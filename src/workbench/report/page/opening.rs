//! Chooses what the page of a failed test opens with: the same sites and events that end the printed report.

use std::collections::BTreeSet;

use gossip_gloomers_diagnosis::explain::{Explanation, Site, UnusualEvent};
use gossip_gloomers_diagnosis::findings::Findings;
use gossip_gloomers_simulator::cluster::crash_output;
use gossip_gloomers_simulator::cluster::warnings::{Warnings, noteworthy};
use gossip_gloomers_simulator::network::Journal;
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct Opening<'a> {
    /// The position of the first finding among the explanations.
    pub(super) index: usize,
    label: &'static str,
    sites: Vec<OpeningSite>,
    events: &'a [UnusualEvent],
}

#[derive(Serialize)]
struct OpeningSite {
    /// The sentence about the site's first place.
    line: String,
    site: Site,
}

impl<'a> Opening<'a> {
    /// Returns the opening for the first finding, if there is one.
    pub(super) fn of(findings: &'a Findings) -> Option<Self> {
        let index = findings.first_index()?;
        let finding = &findings.explanations[index];
        let mut sites = Vec::new();
        for site in finding.main_sites() {
            let line = site.lines().next().expect("a main site has a place");
            sites.push(OpeningSite { line, site });
        }
        Some(Self { index, label: finding.topic.label(), sites, events: &finding.events })
    }
}

/// Returns the pieces of the nodes' output that the report may quote and that contain backticks. The page shows these
/// verbatim, instead of reading the backticks as markup.
pub(super) fn verbatim_texts(findings: &Findings, journal: &Journal) -> BTreeSet<String> {
    let mut warnings = Warnings::default();
    warnings.add_stderr(journal);

    let mut texts = BTreeSet::new();
    texts.extend(warnings.kept.into_iter().map(|warning| warning.text));
    texts.extend(noteworthy(journal).map(|warning| warning.text));
    texts.extend(journal.mutes().iter().map(|mute| mute.line.clone()));
    for (_, lines) in findings.explanations.iter().filter_map(Explanation::quoted_stderr) {
        texts.extend(crash_output::cause(&lines));
        texts.extend(lines);
    }

    texts.retain(|text| text.contains('`'));
    texts
}
