//! Explains violated assertions: the host, the time, the source line, the details, and what had just happened.

use crate::evidence::Evidence;
use crate::evidence::run_info::LocatedViolation;
use crate::explain::crashes::last_input_steps;
use crate::explain::{
    Explanation, ExplanationStep, ObservedSymptom, Site, SiteEvent, StepFact, Topic, hosts, sort_by_time,
};
use crate::words::seconds;
use gossip_gloomers_simulator::cluster::assertions::Violation;

/// A host's last input is listed only if it came within this time before the violation.
const MAX_INPUT_AGE_US: i64 = 50_000;

/// Returns one explanation for each violated assertion, in time order.
pub fn violated_assertions(evidence: &Evidence<'_>) -> Vec<Explanation> {
    evidence.setting.violations.iter().map(|violation| explain(evidence, violation)).collect()
}

/// Shows the events that led up to a violation, and the source line and the details of its assertion, if known.
fn explain(evidence: &Evidence<'_>, located: &LocatedViolation) -> Explanation {
    let Violation { assertion, host, time_us, details, other_hosts, .. } = &located.violation;
    let mut steps = steps_before_violation(evidence, host, *time_us);
    let fact = StepFact::AssertionViolated { node: host.clone(), others: other_hosts.clone() };
    steps.push(fact.step().at(*time_us).on(host));

    let title = format!("{host} violated {assertion} at {}", seconds(*time_us));
    let mut explanation = Explanation::new(Topic::Assertion, title, steps);
    explanation.symptom = ObservedSymptom::Assertion(assertion.clone());
    if let Some(place) = &located.place {
        explanation.sites.push(Site { event: SiteEvent::Asserted { node: host.clone() }, places: vec![place.clone()] });
    }
    if let Some(details) = details {
        explanation.listing.push(format!("details: {details}"));
    }
    explanation
}

/// Returns the steps that precede a violation: the latest partition, the latest kill or pause, the fault of the host's
/// disk, and the host's last input.
pub(super) fn steps_before_violation(evidence: &Evidence<'_>, host: &str, time_us: i64) -> Vec<ExplanationStep> {
    let faults = evidence.faults();
    let mut steps = hosts::fault_steps(evidence, |node| node == host, time_us..=time_us);
    if let Some(cut) = faults.partitions.iter().rfind(|cut| cut.from_us <= time_us && !cut.is_empty()) {
        steps.push(StepFact::Partition { cut: cut.clone() }.step().at(cut.from_us));
    }

    // Among simultaneous outages, the host's own is preferred.
    let earlier_outages = faults.outages.iter().filter(|outage| outage.from_us <= time_us);
    if let Some(outage) = earlier_outages.max_by_key(|outage| (outage.from_us, outage.node == host)) {
        steps.push(ExplanationStep::outage(evidence, outage));
    }

    steps.extend(recent_input_steps(evidence, host, time_us));
    sort_by_time(&mut steps);
    steps
}

/// Lists a host's last input, if the journal has it and it came shortly before the violation.
fn recent_input_steps(evidence: &Evidence<'_>, host: &str, violation_us: i64) -> Vec<ExplanationStep> {
    if !evidence.is_recorded_until(violation_us) {
        return Vec::new();
    }

    let reported_by = evidence.latest_report_time(violation_us);
    let oldest_us = violation_us.saturating_sub(MAX_INPUT_AGE_US);
    let mut steps = last_input_steps(evidence, host, reported_by, &format!("{host} received"));
    steps.retain(|step| step.time_us.is_some_and(|us| us >= oldest_us));
    steps
}
