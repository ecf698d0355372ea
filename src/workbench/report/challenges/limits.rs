//! Compares a run with the limits of 3d and 3e. The terminal and the page both show this one comparison.

use gossip_gloomers_simulator::judge::metrics::{MetricAndLimit, Metrics};
use gossip_gloomers_simulator::judge::{Assessment, Check};
use gossip_gloomers_simulator::runner::TestConfig;
use serde::Serialize;

use super::Challenge;

/// How a run compares with the limits of one challenge.
#[derive(Debug, Serialize)]
pub struct LimitsOutcome {
    pub challenge: &'static str,
    /// The messages per operation, the median latency and the maximum latency.
    pub comparisons: Vec<MetricAndLimit>,
    pub is_met: bool,
    /// The run's verdict, if only that keeps the run from meeting the challenge.
    pub despite_limits: Option<&'static str>,
}

impl LimitsOutcome {
    /// Returns whether reports compare a test with the limits.
    pub fn applies_to(config: &TestConfig) -> bool {
        // Under the rules of a challenge, a report shows only the limits that count.
        let are_limits_waived = config.has_challenge_rules && config.limits.is_none();
        Challenge::is_efficiency_test(config) && !are_limits_waived
    }

    /// Compares a run with each efficiency challenge. A run that a failure has ended early has no figures to compare.
    pub fn all(assessment: &Assessment) -> Vec<Self> {
        if assessment.results.is_partial {
            return Vec::new();
        }
        let metrics = Metrics::of(&assessment.results);
        // A failed check of the limits does not count here, because it may be about another challenge.
        let is_valid = assessment.early_end.is_none() && assessment.not_passed().all(|it| it.check == Check::Limits);

        let mut outcomes = Vec::new();
        for Challenge { name, limits, .. } in Challenge::efficiency() {
            let is_within_limits = metrics.meet(limits);
            outcomes.push(Self {
                challenge: name,
                comparisons: metrics.against(limits).collect(),
                is_met: is_within_limits && is_valid,
                despite_limits: if is_within_limits && !is_valid { Some(assessment.word()) } else { None },
            });
        }
        outcomes
    }
}
