//! Symptoms distinguish explanations that have the same topic.

use gossip_gloomers_simulator::cluster::assertions::Assertion;

/// The error, output or rule that an explanation is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObservedSymptom {
    /// The topic alone identifies the finding.
    None,
    /// Something that a node printed: an exception, a data race or an invalid line.
    Output(String),
    /// Operations failed.
    FailedOperation {
        /// The function of the operations, such as `read`.
        f: String,
        /// The name of their error.
        error: String,
    },
    /// An assertion was violated.
    Assertion(Assertion),
    /// The rule of the fact with this name was broken.
    Fact(String),
}

impl ObservedSymptom {
    /// Returns the symptom without the digits of its texts, which differ between two occurrences of one bug.
    pub(super) fn without_digits(&self) -> Self {
        let strip = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
        match self {
            Self::None => Self::None,
            Self::Output(text) => Self::Output(strip(text)),
            Self::FailedOperation { f, error } => Self::FailedOperation { f: strip(f), error: strip(error) },
            Self::Assertion(Assertion { kind, message }) => {
                Self::Assertion(Assertion { kind: *kind, message: strip(message) })
            }
            Self::Fact(name) => Self::Fact(strip(name)),
        }
    }
}
