//! The things that a regression test needs from its programs and its runs. Without them, it would pass without
//! checking anything.

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::Duration;
use serde::{Deserialize, Serialize};

use super::evidence_checks::had_fault_while_serving;
use super::{Check, FailureKind, Mode, Premise, anomaly_name};
use crate::cluster::assertions::Assertions;
use crate::config::ChallengeLimits;
use crate::runner::{NodeSource, Outcome, RequestLog, RequestRecord, RequestResult, TestConfig};

/// Something that the failure was found with, and that a saved file cannot hold.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Need {
    /// Nodes other than the built-in ones.
    Program,
    Client,
    Checker,
    /// An evaluation of the assertion with this message.
    Assertion(String),
    /// A report of a fact with this name.
    Fact(String),
    /// A write in the main phase that the nodes served, or that a fault kept them from answering.
    Write,
    /// A fault while the nodes were serving. A plan has its own rules, so this applies only to a whole test.
    Fault,
    /// Virtual time, without which nothing looks for a flood or compares the replicas.
    VirtualTime,
    /// The limits of a challenge, which no option can express.
    Limits(ChallengeLimits),
}

impl Need {
    /// Returns the needs of a test for one `kind` of failure in this run.
    pub fn of(config: &TestConfig, outcome: &Outcome, kind: &FailureKind) -> Vec<Self> {
        // The test needs each program that this run had.
        let mut needs = vec![Self::Program, Self::Client, Self::Checker];
        needs.retain(|need| need.missing_option(config).is_none());

        needs.extend(Self::for_violated_assertion(outcome, kind));
        needs.extend(Self::for_violated_fact(outcome, kind));
        if writes(outcome).any(|write| write.result.is_served()) {
            needs.push(Self::Write);
        }
        if kind.is_of(&[Check::Limits])
            && let Some(limits) = config.limits
        {
            needs.push(Self::Limits(limits));
        }
        if config.has_faults() {
            needs.push(Self::Fault);
        }
        if config.virtual_time && kind.needs(Premise::VirtualTime) {
            needs.push(Self::VirtualTime);
        }
        needs
    }

    /// If `kind` is a violated assertion, requires later runs to reach that assertion, so that deleting it is no fix.
    /// Returns `None` for an assertion that a correct program need not reach.
    fn for_violated_assertion(outcome: &Outcome, kind: &FailureKind) -> Option<Self> {
        let violations = &outcome.extended.assertions.as_ref()?.violations;
        let assertion = violations
            .iter()
            .map(|violation| &violation.assertion)
            .filter(|assertion| assertion.kind.must_be_reached())
            .find(|assertion| FailureKind::of(Check::Assertions, &assertion.message) == *kind)?;
        Some(Self::Assertion(assertion.message.clone()))
    }

    /// Returns the need for the fact behind this kind of failure, if there is one.
    fn for_violated_fact(outcome: &Outcome, kind: &FailureKind) -> Option<Self> {
        let violations = &outcome.extended.facts.as_ref()?.violations;
        let violation = violations.iter().find(|it| FailureKind::of(Check::Facts, &it.kind()) == *kind)?;
        Some(Self::Fact(violation.name().to_owned()))
    }

    /// Returns `VirtualTime` if the `finding` of a saved test is one that only virtual time can detect. Version 3 of
    /// the file format could not list that need, so it is inferred from the text. `listed` holds the needs that the
    /// file does list.
    pub(crate) fn of_stored_finding(finding: &str, listed: &[Self]) -> Option<Self> {
        // The file's version is not known here. A file that lists more than programs is either newer, or is about an
        // assertion or a fact, whose text could match by chance.
        let lists_only_programs =
            listed.iter().all(|need| matches!(need, Self::Program | Self::Client | Self::Checker));
        let needs_virtual_time = ["the nodes flood", "did not converge"].iter().any(|it| finding.contains(it));
        if lists_only_programs && needs_virtual_time { Some(Self::VirtualTime) } else { None }
    }

    /// Returns the option that the test lacks, if this is the need for a program.
    pub(crate) fn missing_option(&self, config: &TestConfig) -> Option<&'static str> {
        let (is_missing, option) = match self {
            Self::Program => (config.subject == NodeSource::Builtin, "--bin or --server"),
            Self::Client => (config.client.is_none(), "--client"),
            Self::Checker => (config.checker.is_none(), "--checker"),
            Self::Assertion(_) | Self::Fact(_) | Self::Write | Self::Fault | Self::VirtualTime | Self::Limits(_) => {
                return None;
            }
        };
        if is_missing { Some(option) } else { None }
    }

    /// Describes what a run lacks, or returns `None` if it [meets](Self::is_met) this need.
    pub(super) fn missing(&self, config: &TestConfig, mode: Mode, outcome: &Outcome) -> Option<String> {
        if self.is_met(config, mode, outcome) {
            return None;
        }

        let description = match self {
            Self::Write => String::from(
                "the nodes served none of the test's writes, so it could not reach its bug; if another node is the \
                 leader now, or if the nodes start more slowly, save a new test with a swarm",
            ),
            Self::Fault => String::from(
                "no fault was injected while the nodes were serving; if they start more slowly now, raise the test's \
                 time-limit",
            ),
            Self::VirtualTime => "the check that found this bug runs only in virtual time".to_owned(),
            Self::Assertion(message) => {
                format!("the test is about the assertion `{}`, which was not reached", quote(message))
            }
            Self::Fact(name) => format!("the test is about the fact `{}`, which no program reported", quote(name)),
            // These needs concern the configuration, so no run lacks them.
            Self::Program | Self::Client | Self::Checker | Self::Limits(_) => return None,
        };
        Some(description)
    }

    /// Returns whether the run exercised what this need requires, so that it could have reproduced the saved failure.
    fn is_met(&self, config: &TestConfig, mode: Mode, outcome: &Outcome) -> bool {
        let Outcome { extended, requests: log, .. } = outcome;
        match self {
            // If the clients sent any writes, the nodes must have tried to execute at least one.
            Self::Write => {
                let has_writes = writes(outcome).next().is_some();
                !has_writes || writes(outcome).any(|write| was_attempted(write, log))
            }
            // A plan has its own rules for faults that have no effect.
            Self::Fault => mode.is_plan || !config.has_faults() || had_fault_while_serving(outcome, config),
            Self::VirtualTime => mode.is_virtual,
            Self::Assertion(message) => extended.assertions.as_ref().is_some_and(|it| may_have_reached(it, message)),
            Self::Fact(name) => extended.facts.as_ref().is_some_and(|facts| facts.may_have(name)),
            // These needs concern the configuration, so every run meets them.
            Self::Program | Self::Client | Self::Checker | Self::Limits(_) => true,
        }
    }
}

/// Returns whether the nodes tried to execute a write. A fixed program may let a write time out during a fault, or
/// abort it because of a conflict.
fn was_attempted(write: &RequestRecord, log: &RequestLog) -> bool {
    if write.result.is_served() || write.result == RequestResult::Conflict {
        return true;
    }
    let met_fault = !log.fault_free.covers(write.sent..write.ended, Duration::ZERO);
    met_fault && write.result != RequestResult::Refused
}

/// Returns whether the assertion with this message was reached, or may be missing from a truncated record.
fn may_have_reached(assertions: &Assertions, message: &str) -> bool {
    assertions.is_truncated
        || assertions.known.iter().any(|(assertion, usage)| assertion.message == message && usage.is_reached)
}

/// Returns the requests of the main phase that may change data.
fn writes(Outcome { requests: log, .. }: &Outcome) -> impl Iterator<Item = &RequestRecord> {
    log.requests[..log.main_phase].iter().filter(|request| request.is_write)
}

impl From<Need> for String {
    fn from(need: Need) -> Self {
        match need {
            Need::Program => "program".into(),
            Need::Client => "client".into(),
            Need::Checker => "checker".into(),
            Need::Write => "write".into(),
            Need::Fault => "fault".into(),
            Need::VirtualTime => "virtual-time".into(),
            Need::Limits(ChallengeLimits { challenge, msgs_per_op, median_ms, max_ms }) => {
                format!("limits {challenge} {msgs_per_op} {median_ms} {max_ms}")
            }
            Need::Assertion(message) => format!("assertion {message}"),
            Need::Fact(name) => format!("fact {name}"),
        }
    }
}

impl TryFrom<String> for Need {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.split_once(' ').unwrap_or((&text, "")) {
            ("program", "") => Ok(Self::Program),
            ("client", "") => Ok(Self::Client),
            ("checker", "") => Ok(Self::Checker),
            ("write", "") => Ok(Self::Write),
            ("fault", "") => Ok(Self::Fault),
            ("virtual-time", "") => Ok(Self::VirtualTime),
            ("limits", limits) => parse_limits(limits).ok_or("limits are a challenge and three whole numbers"),
            ("assertion", message) => Ok(Self::Assertion(message.to_owned())),
            ("fact", name) => Ok(Self::Fact(name.to_owned())),
            _ => Err(
                "a test can need program, client, checker, write, fault, virtual-time, limits, an assertion or a fact",
            ),
        }
    }
}

/// Parses the name of a challenge and its three limits, such as `3d 30 400 600`.
fn parse_limits(text: &str) -> Option<Need> {
    let words: Vec<_> = text.split(' ').collect();
    let [challenge, msgs_per_op, median_ms, max_ms] = words[..] else { return None };
    Some(Need::Limits(ChallengeLimits {
        msgs_per_op: msgs_per_op.parse().ok()?,
        median_ms: median_ms.parse().ok()?,
        max_ms: max_ms.parse().ok()?,
        // The name must be static, so it is interned like that of an anomaly.
        challenge: anomaly_name(challenge),
    }))
}
