//! The things that a regression test needs from its programs and its runs. Without them, it would pass without
//! checking anything.

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::Duration;
use serde::{Deserialize, Serialize};

use super::evidence_checks::had_fault_while_serving;
use super::{Check, FailureKind, Mode, Premise, anomaly_name};
use crate::config::ChallengeLimits;
use crate::runner::{NodeSource, Outcome, RequestRecord, RequestResult, TestConfig};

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
    pub fn of(config: &TestConfig, outcome @ Outcome { extended, .. }: &Outcome, kind: &FailureKind) -> Vec<Self> {
        let programs = [Self::Program, Self::Client, Self::Checker].into_iter();
        let mut needs: Vec<_> = programs.filter(|need| need.missing_option(config).is_none()).collect();
        let is_of_kind = |check: Check, anomaly: &str| FailureKind::of(check, anomaly) == *kind;
        let mut assertions = extended.assertions.iter().flat_map(|all| &all.violations).map(|it| &it.assertion);
        let assertion = assertions.find(|it| is_of_kind(Check::Assertions, &it.message) && it.kind.must_be_reached());
        needs.extend(assertion.map(|it| Self::Assertion(it.message.clone())));
        let mut facts = extended.facts.iter().flat_map(|all| &all.violations);
        needs.extend(facts.find(|it| is_of_kind(Check::Facts, &it.kind())).map(|it| Self::Fact(it.name().to_owned())));
        if writes(outcome).any(|write| write.result.is_served()) {
            needs.push(Self::Write);
        }
        if kind.is_of(&[Check::Limits]) {
            needs.extend(config.limits.map(Self::Limits));
        }
        if config.has_faults() {
            needs.push(Self::Fault);
        }
        if config.virtual_time && kind.needs(Premise::VirtualTime) {
            needs.push(Self::VirtualTime);
        }
        needs
    }

    /// Returns the need that a test of version 3 could not list. Such a test has only the text of its finding.
    ///
    /// A corpus may mix versions, so the `listed` needs decide. Version 3 listed only programs, assertions and facts,
    /// and the finding of an assertion or a fact may contain these words by chance.
    pub(crate) fn of_stored_finding(finding: &str, listed: &[Self]) -> Option<Self> {
        let may_lack_need = listed.iter().all(|need| matches!(need, Self::Program | Self::Client | Self::Checker));
        let is_virtual = ["the nodes flood", "did not converge"].iter().any(|it| finding.contains(it));
        (may_lack_need && is_virtual).then_some(Self::VirtualTime)
    }

    /// Returns the option that the test lacks, if this is the need for a program.
    pub(crate) fn missing_option(&self, config: &TestConfig) -> Option<&'static str> {
        match self {
            Self::Program => (config.subject == NodeSource::Builtin).then_some("--bin or --server"),
            Self::Client => config.client.is_none().then_some("--client"),
            Self::Checker => config.checker.is_none().then_some("--checker"),
            Self::Assertion(_) | Self::Fact(_) | Self::Write | Self::Fault | Self::VirtualTime | Self::Limits(_) => {
                None
            }
        }
    }

    /// Describes what a run lacks, unless this is the need for a program.
    pub(super) fn missing(&self, config: &TestConfig, mode: Mode, outcome: &Outcome) -> Option<String> {
        if self.is_met(config, mode, outcome) {
            return None;
        }
        Some(match self {
            Self::Write => {
                "the nodes served none of the test's writes, so it could not reach its bug; if another node \
                            is the leader now, or if the nodes start more slowly, save a new test with a swarm"
                    .to_owned()
            }
            Self::Fault => "no fault was injected while the nodes were serving; if they start more slowly now, raise \
                            the test's time-limit"
                .to_owned(),
            Self::VirtualTime => "the check that found this bug runs only in virtual time".to_owned(),
            Self::Assertion(message) => {
                format!("the test is about the assertion `{}`, which was not reached", quote(message))
            }
            Self::Fact(name) => format!("the test is about the fact `{}`, which no program reported", quote(name)),
            Self::Program | Self::Client | Self::Checker | Self::Limits(_) => unreachable!("every run meets {self:?}"),
        })
    }

    fn is_met(&self, config: &TestConfig, mode: Mode, outcome: &Outcome) -> bool {
        let Outcome { extended, requests: log, .. } = outcome;
        match self {
            Self::Write => {
                // A fixed program may let a write time out during a fault, or abort it because of a conflict.
                let is_attempted = |it: &RequestRecord| {
                    let met_fault = !log.fault_free.covers(it.sent..it.ended, Duration::ZERO);
                    it.result.is_served()
                        || it.result == RequestResult::Conflict
                        || it.result != RequestResult::Refused && met_fault
                };
                writes(outcome).next().is_none() || writes(outcome).any(is_attempted)
            }
            Self::Fault => mode.is_plan || !config.has_faults() || had_fault_while_serving(outcome, config),
            Self::VirtualTime => mode.is_virtual,
            Self::Assertion(message) => extended.assertions.as_ref().is_some_and(|all| {
                all.is_truncated || all.known.iter().any(|(it, usage)| it.message == *message && usage.is_reached)
            }),
            Self::Fact(name) => extended.facts.as_ref().is_some_and(|facts| facts.may_have(name)),
            Self::Program | Self::Client | Self::Checker | Self::Limits(_) => true,
        }
    }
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

fn parse_limits(text: &str) -> Option<Need> {
    let [challenge, msgs_per_op, median_ms, max_ms] = text.split(' ').collect::<Vec<_>>().try_into().ok()?;
    let (msgs_per_op, median_ms, max_ms) = (msgs_per_op.parse().ok()?, median_ms.parse().ok()?, max_ms.parse().ok()?);
    Some(Need::Limits(ChallengeLimits { challenge: anomaly_name(challenge), msgs_per_op, median_ms, max_ms }))
}
