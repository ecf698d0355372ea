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
    /// Returns the failure of a check that gave this `reason`, or `None` if the check is not about stalls.
    pub(crate) fn of(check: Check, reason: &str) -> Option<Self> {
        if !matches!(check, Check::Progress | Check::Majority) {
            return None;
        }
        let first_clause = reason.split_once(": ").map_or(reason, |(clause, _)| clause);
        Some(Self { check, title: first_clause.to_owned() })
    }

    /// Returns the `finding` of this stall, followed by the traffic of the period that proved it.
    ///
    /// Returns `None` if the finding already names a cause, or if the traffic is unknown.
    pub(crate) fn with_traffic(&self, evidence: &Evidence<'_>, finding: &Explanation) -> Option<Explanation> {
        // The traffic counts only messages, so nodes that talk over their own sockets would appear silent.
        if finding.names_cause() || evidence.has_socket_data() {
            return None;
        }

        if self.check == Check::Majority {
            let trial = evidence.setting.stalled_majority.as_ref()?;
            let traffic = trial.traffic.as_ref()?;
            return Some(finding.clone().followed_by_traffic(evidence, traffic, &trial.minority));
        }

        // A story that begins during a fault may show only the effects of that fault, so the traffic replaces it.
        let period = evidence.setting.stalled_period.as_ref()?;
        let mut explanation = finding.clone();
        if let Some(fault_end_us) = period.disturbed_until_us
            && finding.has_step_before(fault_end_us)
        {
            explanation = Explanation::new(finding.topic, self.title.clone(), Vec::new());
            explanation.symptom = finding.symptom.clone();
        }
        Some(explanation.followed_by_traffic(evidence, &period.traffic, &[]))
    }
}

/// Returns the `finding` of a node that has not caught up with a converging fact, with the traffic of the period in
/// which it should have. Returns `None` for any other finding, or if the traffic is unknown.
pub(crate) fn lagging_node_with_traffic(evidence: &Evidence<'_>, finding: &Explanation) -> Option<Explanation> {
    let ObservedSymptom::Fact(kind) = &finding.symptom else { return None };
    let violations = &evidence.setting.fact_violations;
    let is_about_convergence =
        violations.iter().any(|violation| violation.rule == Rule::Converge && violation.kind() == *kind);
    if !is_about_convergence || evidence.has_socket_data() {
        return None;
    }

    let period = evidence.setting.stalled_period.as_ref()?;
    Some(finding.clone().followed_by_traffic(evidence, &period.traffic, &[]))
}

impl Explanation {
    /// Returns whether the explanation says more than that requests failed or that a node stopped sending.
    fn names_cause(&self) -> bool {
        // A site that is not about a message shows what one of the program's threads was doing.
        let shows_thread = self.sites.iter().any(|site| site.message().is_none());
        if shows_thread || !self.hints.is_empty() {
            return true;
        }

        // The cause of a node's silence is an input that the node received just before it stopped.
        if self.topic == Topic::Stopped {
            return self.steps.iter().any(|step| step.claim == Claim::Had);
        }
        self.topic != Topic::FailedCheck && !self.topic.is_unsuccessful()
    }

    fn has_step_before(&self, time_us: i64) -> bool {
        self.steps.iter().filter_map(|step| step.time_us).any(|step_us| step_us < time_us)
    }

    /// Appends the heading of a period, and a row for each group of silent nodes and of recurring messages. `cut_off`
    /// names the nodes whose messages the traffic leaves out.
    fn followed_by_traffic(mut self, evidence: &Evidence<'_>, traffic: &PeriodTraffic, cut_off: &[String]) -> Self {
        let PeriodTraffic { from_us, to_us, .. } = *traffic;
        self.steps.push(StepFact::StalledPeriod { from_us, to_us, cut_off: cut_off.to_vec() }.step());

        for SilentNodes { nodes, last_output, next_input } in &traffic.silent {
            let fact = StepFact::FellSilent { nodes: server_list(evidence, nodes), last: last_output.clone() };
            self.steps.push(step_about(evidence, fact, last_output));
            if let Some(input) = next_input {
                self.steps.push(step_about(evidence, StepFact::InputAfterSilence { input: input.clone() }, input));
            }
        }
        if !traffic.never_sent.is_empty() {
            self.steps.push(StepFact::NeverSent { nodes: server_list(evidence, &traffic.never_sent) }.step());
        }

        for RecurringMessages { senders, receivers, count, last } in &traffic.recurring {
            let senders = server_list(evidence, senders);
            let receivers = server_list(evidence, receivers);
            let fact = StepFact::KeptSending { senders, receivers, count: *count, last: last.clone() };
            self.steps.push(step_about(evidence, fact, last));
        }
        self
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
