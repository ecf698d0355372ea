//! Explains reported facts that break their rule: both reports, and what had just happened before the second.

use gossip_gloomers_simulator::cluster::facts::{FactReport, FactViolation};

use crate::explain::assertions::context;
use crate::explain::evidence::Evidence;
use crate::explain::{Explanation, Remark, Topic, sort_by_time};

/// Returns one explanation for each violation, in the order in which they were found.
pub fn violated_facts(evidence: &Evidence<'_>) -> Vec<Explanation> {
    evidence.setting.fact_violations.iter().map(|violation| explain(evidence, violation)).collect()
}

fn explain(evidence: &Evidence<'_>, violation: &FactViolation) -> Explanation {
    let FactViolation { key, reports: reports @ [_, second], .. } = violation;
    let step = |report: &FactReport| {
        let remark = Remark::FactReported { key: key.clone(), report: report.clone() };
        remark.step().at(report.time_us).on(&report.host)
    };
    let mut steps = context(evidence, second.subject(), second.time_us);
    steps.extend(reports.iter().map(step));
    sort_by_time(&mut steps);
    Explanation { symptom: violation.kind(), ..Explanation::new(Topic::Fact, violation.to_string(), steps) }
}
