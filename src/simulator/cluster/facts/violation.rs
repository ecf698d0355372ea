//! The rules for facts, and a pair of reports that breaks one.

use std::fmt;

use gossip_gloomers_checker::quote::one_line;
use serde::{Deserialize, Serialize};

use crate::cluster::location::Location;

/// The rule that the reports of one key must obey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rule {
    /// All reports have the same value, whichever host makes them.
    Agree,
    /// The value never decreases on a host, until that host restarts.
    Monotonic,
    /// The value never decreases on a host, even if that host restarts.
    Durable,
    /// Once the faults have healed, every running node reaches the highest value.
    Converge,
}

impl Rule {
    /// Returns the word by which a fact names the rule.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Agree => "agree",
            Self::Monotonic => "monotonic",
            Self::Durable => "durable",
            Self::Converge => "converge",
        }
    }

    pub(super) fn named(word: &str) -> Option<Self> {
        [Self::Agree, Self::Monotonic, Self::Durable, Self::Converge].into_iter().find(|rule| rule.name() == word)
    }
}

/// Returns the name of a fact, which is the first word of its key.
pub(super) fn name_of(key: &str) -> &str {
    key.split_once(' ').map_or(key, |(name, _)| name)
}

/// One of the two reports of a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FactReport {
    /// The node or the client program that made the report.
    pub host: String,
    /// The node that the fact is about, if that is another host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// The time in microseconds since the start of the history. It is negative before the first operation.
    pub time_us: i64,
    /// The value. A long value is cut off.
    pub value: String,
    /// The source line, if the report itself names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<Location>,
    /// The [fingerprint](super::fingerprint) of the line that the host wrote. It is not stored.
    #[serde(skip)]
    pub line: u64,
}

impl FactReport {
    /// Returns the host that the fact is about.
    pub fn subject(&self) -> &str {
        self.about.as_ref().unwrap_or(&self.host)
    }

    /// Returns a clause such as ``c0 reported `term = 3` for n1``.
    pub fn describe(&self, key: &str) -> String {
        let about = self.about.as_ref().map_or_default(|node| format!(" for {node}"));
        format!("{} reported `{} = {}`{about}", self.host, one_line(key), one_line(&self.value))
    }
}

/// Two reports of one key that break its rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FactViolation {
    pub rule: Rule,
    pub key: String,
    /// The earlier report and the later one. For [`Rule::Converge`], the target and the report of the node behind it.
    pub reports: [FactReport; 2],
    /// Whether both reports are about the same host, which restarted between them.
    pub spans_restart: bool,
    /// The node that is behind, if its process has no report. Both reports are then the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<String>,
}

impl FactViolation {
    pub fn name(&self) -> &str {
        name_of(&self.key)
    }

    /// Returns the reports without a repetition.
    pub fn distinct_reports(&self) -> &[FactReport] {
        if self.silent.is_some() { &self.reports[..1] } else { &self.reports }
    }

    /// Returns the rule and the fact's name, as in `agree leader`. They identify the violation across tests.
    pub fn kind(&self) -> String {
        format!("{} {}", self.rule.name(), self.name())
    }
}

/// Formats a clause such as ``n0 and n2 disagree about `leader 3` ``.
impl fmt::Display for FactViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [old, new] = &self.reports;
        let old_host = old.subject();
        let new_host = new.subject();
        let key = one_line(&self.key);
        let restart = if self.spans_restart { " across a restart" } else { "" };

        match self.rule {
            Rule::Agree if old_host == new_host => write!(f, "`{key}` changed on {old_host}{restart}"),
            Rule::Agree => write!(f, "{old_host} and {new_host} disagree about `{key}`{restart}"),
            Rule::Monotonic | Rule::Durable => {
                write!(f, "`{key}` decreased from {} to {} on {old_host}{restart}", old.value, new.value)
            }
            Rule::Converge => {
                write!(f, "`{key}` did not catch up on ")?;
                match &self.silent {
                    Some(node) => write!(f, "{node}: {node} has not reported it since it last started")?,
                    None => write!(f, "{new_host}: it is {}", new.value)?,
                }
                write!(f, ", but {old_host} had reached {}", old.value)
            }
        }
    }
}
