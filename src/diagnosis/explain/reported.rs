//! Explains reported facts that break their rule: both reports, and what had just happened before the second.

use gossip_gloomers_simulator::cluster::assertions::Location;
use gossip_gloomers_simulator::cluster::facts::{FactReport, FactViolation};

use crate::evidence::Evidence;
use crate::explain::assertions::steps_before_violation;
use crate::explain::{Explanation, ObservedSymptom, Place, Site, SiteEvent, StepFact, Topic, sort_by_time};

/// Returns one explanation for each violation, in the order in which they were found.
pub fn violated_facts(evidence: &Evidence<'_>) -> Vec<Explanation> {
    evidence.setting.fact_violations.iter().map(|violation| explain(evidence, violation)).collect()
}

fn explain(evidence: &Evidence<'_>, violation: &FactViolation) -> Explanation {
    let FactViolation { key, reports: [_, second], silent, .. } = violation;
    let reports = violation.distinct_reports();
    let step = |report: &FactReport| {
        let remark = StepFact::FactReported { key: key.clone(), report: report.clone() };
        remark.step().at(report.time_us).on(&report.host)
    };
    let mut steps = steps_before_violation(evidence, silent.as_deref().unwrap_or(second.subject()), second.time_us);
    steps.extend(reports.iter().map(step));
    sort_by_time(&mut steps);
    // A replay finds the places that the reports do not name themselves.
    let site = |(report, is_first): (&FactReport, bool)| {
        let Location { file, line, function } = report.location.clone()?;
        let event = SiteEvent::Reported { node: report.host.clone(), fact: violation.kind(), is_first };
        Some(Site { event, places: vec![Place { file, line, function, source: None }] })
    };
    let sites = reports.iter().zip([true, false]).filter_map(site).collect();
    Explanation {
        sites,
        symptom: ObservedSymptom::Fact(violation.kind()),
        ..Explanation::new(Topic::Fact, violation.to_string(), steps)
    }
}
