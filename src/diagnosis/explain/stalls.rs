//! Shows what the servers were sending in the period that proved a stall.

use gossip_gloomers_simulator::cluster::facts::Rule;
use gossip_gloomers_simulator::judge::Check;
use gossip_gloomers_simulator::network::{PeriodTraffic, QuotedMessage, RecurringMessages, SilentNodes};

use super::{Claim, Evidence, Explanation, ExplanationStep, ObservedSymptom, StepFact, Topic};
use crate::words::{NodeList, node_list};

/// A failure of the check `progress` or `majority`.
#[derive(Debug, Clone)]
pub(crate) struct StallFailure {
    check: Check,
    /// The first clause of the check's reason. The verdict has the rest, and the traffic needs the room.
    title: String,
}

impl StallFailure {
    /// Returns `None` for any other check.
    pub(crate) fn of(check: Check, reason: &str) -> Option<Self> {
        let title = reason.split_once(": ").map_or(reason, |(clause, _)| clause);
        matches!(check, Check::Progress | Check::Majority).then(|| Self { check, title: title.to_owned() })
    }

    /// Returns the `finding` of this stall with the traffic of its period. The finding loses its own steps if a fault
    /// may explain them.
    ///
    /// Returns `None` if the finding already names a cause, or if the traffic is unknown.
    pub(crate) fn with_traffic(&self, evidence: &Evidence<'_>, finding: &Explanation) -> Option<Explanation> {
        if finding.names_cause() || evidence.has_socket_data() {
            return None;
        }

        let mut explanation = finding.clone();
        if self.check == Check::Majority {
            let trial = evidence.setting.stalled_majority.as_ref()?;
            explanation.steps.extend(traffic_steps(evidence, trial.traffic.as_ref()?, &trial.minority));
            return Some(explanation);
        }

        let period = evidence.setting.stalled_period.as_ref()?;
        let began_us = finding.steps.iter().filter_map(|step| step.time_us).min();
        if began_us.zip(period.disturbed_until_us).is_some_and(|(began, disturbed)| began < disturbed) {
            let without_steps = Explanation::new(finding.topic, self.title.clone(), Vec::new());
            explanation = Explanation { symptom: explanation.symptom, ..without_steps };
        }
        explanation.steps.extend(traffic_steps(evidence, &period.traffic, &[]));
        Some(explanation)
    }
}

/// Returns the `finding` of a node that has not caught up with a converging fact, with the traffic of the period in
/// which it should have. Returns `None` for any other finding, or if the traffic is unknown.
pub(crate) fn lagging_node_with_traffic(evidence: &Evidence<'_>, finding: &Explanation) -> Option<Explanation> {
    let mut lags = evidence.setting.fact_violations.iter().filter(|violation| violation.rule == Rule::Converge);
    let is_lag = lags.any(|violation| finding.symptom == ObservedSymptom::Fact(violation.kind()));
    if !is_lag || evidence.has_socket_data() {
        return None;
    }

    let period = evidence.setting.stalled_period.as_ref()?;
    let mut explanation = finding.clone();
    explanation.steps.extend(traffic_steps(evidence, &period.traffic, &[]));
    Some(explanation)
}

impl Explanation {
    /// Returns whether the explanation says more than that requests failed or that a node stopped sending.
    fn names_cause(&self) -> bool {
        let is_symptom = self.topic.is_unsuccessful() || matches!(self.topic, Topic::FailedCheck | Topic::Stopped);
        let shows_thread = self.sites.iter().any(|site| site.message().is_none());
        let shows_fatal_input = self.topic == Topic::Stopped && self.steps.iter().any(|step| step.claim == Claim::Had);
        !is_symptom || !self.hints.is_empty() || shows_thread || shows_fatal_input
    }
}

impl ExplanationStep {
    /// Returns whether the step is the heading or a row of a stall's traffic.
    pub(super) fn shows_traffic(&self) -> bool {
        use StepFact::{FellSilent, InputAfterSilence, KeptSending, NeverSent, StalledPeriod};
        let Some(fact) = self.fact() else { return false };
        matches!(
            fact,
            StalledPeriod { .. } | KeptSending { .. } | FellSilent { .. } | InputAfterSilence { .. } | NeverSent { .. }
        )
    }
}

/// Returns the heading of a period, the silent nodes and the recurring messages.
fn traffic_steps(evidence: &Evidence<'_>, traffic: &PeriodTraffic, cut_off: &[String]) -> Vec<ExplanationStep> {
    let PeriodTraffic { from_us, to_us, .. } = *traffic;
    let mut steps = vec![StepFact::StalledPeriod { from_us, to_us, cut_off: cut_off.to_vec() }.step()];
    for SilentNodes { nodes, last_output, next_input } in &traffic.silent {
        let fact = StepFact::FellSilent { nodes: server_list(evidence, nodes), last: last_output.clone() };
        steps.push(step_about(evidence, fact, last_output));
        if let Some(input) = next_input {
            steps.push(step_about(evidence, StepFact::InputAfterSilence { input: input.clone() }, input));
        }
    }
    if !traffic.never_sent.is_empty() {
        steps.push(StepFact::NeverSent { nodes: server_list(evidence, &traffic.never_sent) }.step());
    }
    for RecurringMessages { senders, receivers, count, last } in &traffic.recurring {
        let [senders, receivers] = [senders, receivers].map(|names| server_list(evidence, names));
        let fact = StepFact::KeptSending { senders, receivers, count: *count, last: last.clone() };
        steps.push(step_about(evidence, fact, last));
    }
    steps
}

/// Returns a step at the time of a message, which it cites if the journal has it.
fn step_about(evidence: &Evidence<'_>, fact: StepFact, message: &QuotedMessage) -> ExplanationStep {
    let recorded = evidence.message(message.id).map(|record| record.id);
    fact.step().at(message.time_us).with_messages(recorded)
}

fn server_list(evidence: &Evidence<'_>, names: &[String]) -> NodeList {
    if names.iter().all(|name| evidence.is_node(name)) {
        node_list(&names.iter().map(String::as_str).collect::<Vec<_>>(), &evidence.setting.nodes)
    } else {
        NodeList::from(names.to_vec())
    }
}
