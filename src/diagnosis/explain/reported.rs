//! Explains reported facts that break their rule: both reports, and what had just happened before the second.

use gossip_gloomers_simulator::cluster::assertions::Location;
use gossip_gloomers_simulator::cluster::facts::FactViolation;

use crate::evidence::Evidence;
use crate::explain::assertions::steps_before_violation;
use crate::explain::{Explanation, ObservedSymptom, Place, Site, SiteEvent, StepFact, Topic, sort_by_time};

/// Returns one explanation for each violation, in the order in which they were found.
pub fn violated_facts(evidence: &Evidence<'_>) -> Vec<Explanation> {
    evidence.setting.fact_violations.iter().map(|violation| explain(evidence, violation)).collect()
}

/// Explains a violated fact by its conflicting reports, and by the faults and inputs that preceded the second report.
fn explain(evidence: &Evidence<'_>, violation: &FactViolation) -> Explanation {
    let FactViolation { key, reports: [_, second], silent, .. } = violation;
    // `silent` is set if the node that fell behind has no report of its own. That node is then the one to examine.
    let subject = silent.as_deref().unwrap_or(second.subject());
    let mut steps = steps_before_violation(evidence, subject, second.time_us);
    for report in violation.distinct_reports() {
        let fact = StepFact::FactReported { key: key.clone(), report: report.clone() };
        steps.push(fact.step().at(report.time_us).on(&report.host));
    }
    sort_by_time(&mut steps);

    Explanation {
        sites: reported_sites(violation),
        symptom: ObservedSymptom::Fact(violation.kind()),
        ..Explanation::new(Topic::Fact, violation.to_string(), steps)
    }
}

/// Returns the places that the reports name themselves. A replay finds the others.
fn reported_sites(violation: &FactViolation) -> Vec<Site> {
    let mut sites = Vec::new();
    for (index, report) in violation.distinct_reports().iter().enumerate() {
        let Some(Location { file, line, function }) = report.location.clone() else { continue };
        let event = SiteEvent::Reported { node: report.host.clone(), fact: violation.kind(), is_first: index == 0 };
        sites.push(Site { event, places: vec![Place { file, line, function, source: None }] });
    }
    sites
}
