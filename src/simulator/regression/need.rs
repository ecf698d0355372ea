//! The things that a regression test needs from its programs. Without them, it would pass without checking anything.

use gossip_gloomers_checker::quote::quote;
use serde::{Deserialize, Serialize};

use crate::judge::{Check, FailureKind};
use crate::runner::{NodeSource, Outcome, TestConfig};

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
}

impl Need {
    /// Returns the needs of a test for one `kind` of failure in this run.
    pub fn of(config: &TestConfig, Outcome { extended, .. }: &Outcome, kind: &FailureKind) -> Vec<Self> {
        let programs = [Self::Program, Self::Client, Self::Checker].into_iter();
        let mut needs: Vec<_> = programs.filter(|need| need.missing_option(config).is_none()).collect();
        let is_of_kind = |check: Check, anomaly: &str| FailureKind::new(check.name(), anomaly) == *kind;
        let mut assertions = extended.assertions.iter().flat_map(|all| &all.violations).map(|it| &it.assertion);
        let assertion = assertions.find(|it| is_of_kind(Check::Assertions, &it.message) && it.kind.must_be_reached());
        needs.extend(assertion.map(|it| Self::Assertion(it.message.clone())));
        let mut facts = extended.facts.iter().flat_map(|all| &all.violations);
        needs.extend(facts.find(|it| is_of_kind(Check::Facts, &it.kind())).map(|it| Self::Fact(it.name().to_owned())));
        needs
    }

    /// Returns the option that the test lacks, if this is the need for a program.
    pub(super) fn missing_option(&self, config: &TestConfig) -> Option<&'static str> {
        match self {
            Self::Program => (config.subject == NodeSource::Builtin).then_some("--bin or --server"),
            Self::Client => config.client.is_none().then_some("--client"),
            Self::Checker => config.checker.is_none().then_some("--checker"),
            Self::Assertion(_) | Self::Fact(_) => None,
        }
    }

    /// Describes what the programs did not report in a run, if this is the need for a report.
    pub(super) fn missing_report(&self, Outcome { extended, .. }: &Outcome) -> Option<String> {
        match self {
            Self::Assertion(message) => {
                let is_reached = extended.assertions.as_ref().is_some_and(|all| {
                    all.is_truncated || all.known.iter().any(|(it, usage)| it.message == *message && usage.is_reached)
                });
                (!is_reached)
                    .then(|| format!("the test is about the assertion `{}`, which was not reached", quote(message)))
            }
            Self::Fact(name) => (!extended.facts.as_ref().is_some_and(|facts| facts.may_have(name)))
                .then(|| format!("the test is about the fact `{}`, which no program reported", quote(name))),
            Self::Program | Self::Client | Self::Checker => None,
        }
    }
}

impl From<Need> for String {
    fn from(need: Need) -> Self {
        match need {
            Need::Program => "program".into(),
            Need::Client => "client".into(),
            Need::Checker => "checker".into(),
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
            ("assertion", message) => Ok(Self::Assertion(message.to_owned())),
            ("fact", name) => Ok(Self::Fact(name.to_owned())),
            _ => Err("a test can need program, client, checker, `assertion MESSAGE` or `fact NAME`"),
        }
    }
}
