//! Answers a user's questions about a value, an operation or a node.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_simulator::workload::Data;

use crate::evidence::Evidence;
use crate::explain::{Explanation, counters, ids, logs, registers, requests, sets, transactions};

/// A user's question about a run. The run may have passed or failed.
#[derive(Debug, Clone, PartialEq)]
pub enum Question {
    /// Asks for the path of a value through the cluster.
    Value {
        /// The key that the value belongs to, in workloads that have keys.
        key: Option<Value>,
        /// The value to trace.
        value: Value,
    },
    /// Asks for the trace of the operation with this index.
    Operation(u64),
    /// Asks for a summary of this node's activity.
    Node(String),
}

/// The reason why a [`Question`] cannot be answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuestionError {
    /// The workload has no values to trace.
    #[error("this workload has no values to trace")]
    NoValues,
    /// A key was given, but the workload has none.
    #[error("this workload has no keys; omit --key")]
    UnexpectedKey,
    /// The workload needs a key.
    #[error("values in this workload belong to a key; specify it with --key")]
    MissingKey,
    /// No node generated this ID.
    #[error("no node generated the ID {0}")]
    UnknownId(String),
    /// No client sent this value.
    #[error("no client sent the value {0}")]
    UnknownValue(String),
    /// No client operation has this index.
    #[error("there is no client operation with index {0}")]
    UnknownOperation(u64),
    /// No node has this name.
    #[error("there is no node named {0}")]
    UnknownNode(String),
}

impl Question {
    /// Returns the explanations that answer the question.
    ///
    /// # Errors
    /// Fails if the run has no such value, operation or node, or if the question does not apply to the workload.
    pub fn answer(&self, evidence: &Evidence<'_>) -> Result<Vec<Explanation>, QuestionError> {
        match self {
            Self::Value { key, value } => trace_value(evidence, key.as_ref(), value),
            Self::Operation(index) => requests::explain_operation(evidence, *index)
                .map(|operation| vec![operation])
                .ok_or(QuestionError::UnknownOperation(*index)),
            Self::Node(name) => requests::explain_node(evidence, name)
                .map(|node| vec![node])
                .ok_or_else(|| QuestionError::UnknownNode(name.clone())),
        }
    }
}

/// Explains the path of a value. A key must be given exactly if the workload has keys.
fn trace_value(evidence: &Evidence<'_>, key: Option<&Value>, value: &Value) -> Result<Vec<Explanation>, QuestionError> {
    let data = evidence.workload_data();
    let explanations = match (data, key) {
        (Data::Nothing | Data::Opaque, _) => return Err(QuestionError::NoValues),
        (Data::Set | Data::Ids | Data::Counter, Some(_)) => return Err(QuestionError::UnexpectedKey),
        (Data::Logs | Data::Registers | Data::Lists | Data::Versions, None) => return Err(QuestionError::MissingKey),

        (Data::Set, None) => sets::explain_value(evidence, value),
        (Data::Ids, None) => Vec::from_iter(ids::explain_value(evidence, value)),
        (Data::Counter, None) => Vec::from_iter(counters::explain_value(evidence, value)),
        (Data::Logs, Some(key)) => Vec::from_iter(logs::explain_value(evidence, key, value)),
        (Data::Registers, Some(key)) => Vec::from_iter(registers::explain_value(evidence, key, value)),
        (Data::Lists | Data::Versions, Some(key)) => Vec::from_iter(transactions::explain_value(evidence, key, value)),
    };

    if !explanations.is_empty() {
        Ok(explanations)
    } else if data == Data::Ids {
        Err(QuestionError::UnknownId(value.to_json()))
    } else {
        Err(QuestionError::UnknownValue(value.to_json()))
    }
}
