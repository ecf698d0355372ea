//! The facts about a run that are stored beside its journal, because neither the history nor the messages have them.

use std::borrow::Borrow;
use std::ops::Range;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_simulator::cluster::assertions::Violation;
use gossip_gloomers_simulator::cluster::facts::FactViolation;
use gossip_gloomers_simulator::cluster::spinning::SpinningHost;
use gossip_gloomers_simulator::network::PeriodTraffic;
use gossip_gloomers_simulator::runner::{
    ClientFailure, Convergence, Divergence, Guarantees, MajorityResult, MajorityTrial, MalformedReply,
};
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::evidence::place::Place;

/// The part of the test configuration and of the outcome that explanations need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct RunInfo {
    /// The workload.
    #[serde(serialize_with = "serialize_workload", deserialize_with = "deserialize_workload")]
    pub workload: WorkloadKind,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// The number of client threads.
    pub concurrency: usize,
    /// The consistency models that transactions must satisfy.
    pub models: Vec<String>,
    /// Whether every operation must succeed.
    #[serde(default)]
    pub is_total: bool,
    /// Whether each read of a transaction had to reflect the writes that were acknowledged before it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requires_current_reads: bool,
    /// Whether the checker tolerated the loss of values on killed nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub excuses_kills: bool,
    /// Whether the test's options assume that the nodes store nothing. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_no_disks: bool,
    /// Whether the test was cut short because the nodes flooded the network.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_flooded: bool,
    /// Whether a flood was confirmed during the test, or went on after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_slow_flood: bool,
    /// A description of that flood, if a node kept polling a service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endless_poll: Option<String>,
    /// The time at which a final failure ended the test early, in nanoseconds since the start of the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled_at_ns: Option<u64>,
    /// Whether Ctrl-C, a stop at the prompt or an abort ended the test before its history was complete. Earlier
    /// releases recorded that only in the results.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cut_short: bool,
    /// The part of the test that Ctrl-C ended, if any. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interruption: Option<Interruption>,
    /// The time at which the history ended, if the records also cover the checks after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_end_us: Option<i64>,
    /// The host that cut the test short by never waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spinning_host: Option<SpinningHost>,
    /// The trial in which a majority had to serve, and did not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_majority: Option<StalledMajority>,
    /// The fault-free period at whose end requests still failed. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_period: Option<StalledPeriod>,
    /// Whether each kill simulated a power failure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_power_loss: bool,
    /// A description of the program under test, or empty if unknown.
    #[serde(default)]
    pub tested: String,
    /// The assertions that the programs violated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub violations: Vec<LocatedViolation>,
    /// The reported facts that break their rule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fact_violations: Vec<FactViolation>,
    /// The first reply that broke its schema. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub malformed_reply: Option<MalformedReply>,
    /// The first register on which the replicas differed after the test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged_register: Option<DivergedRegister>,
    /// The client programs, if the test had them in place of the built-in clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_programs: Option<ClientProgramInfo>,
}

/// The moment at which Ctrl-C ended a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Interruption {
    /// The nodes have had no time to recover.
    DuringHistory,
    /// Only the checks that follow the history are incomplete.
    AfterHistory,
}

impl RunInfo {
    /// Returns whether Ctrl-C ended the test before its history was complete.
    pub const fn has_interrupted_history(&self) -> bool {
        matches!(self.interruption, Some(Interruption::DuringHistory))
    }

    /// Returns whether a final failure ended the test early.
    pub const fn is_settled(&self) -> bool {
        self.settled_at_ns.is_some()
    }

    /// Returns whether the history is only the start of a test, because the test was settled or cut short. Such a run
    /// cannot show that something never happens, because the next timer might have made it happen.
    pub const fn has_ended_early(&self) -> bool {
        self.is_settled() || self.is_cut_short || self.is_flooded || self.has_interrupted_history()
    }

    /// Returns the guarantees of the clients. A journal records only which kind of client the test had.
    pub const fn guarantees(&self) -> Guarantees {
        if self.client_programs.is_some() { Guarantees::PROGRAMS } else { Guarantees::BUILT_IN }
    }

    /// Returns the names of the nodes, followed by those of the client programs.
    pub fn hosts(&self) -> Vec<String> {
        self.nodes.iter().chain(self.client_programs.iter().flat_map(|clients| &clients.hosts)).cloned().collect()
    }
}

fn serialize_workload<S: Serializer>(workload: impl Borrow<WorkloadKind>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(workload.borrow().name())
}

fn deserialize_workload<'de, D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadKind, D::Error> {
    WorkloadKind::named(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// A violation with its place in the source code. It is stored with the run, because the sources may change later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocatedViolation {
    pub violation: Violation,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
}

/// The client programs of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientProgramInfo {
    /// The names of their hosts.
    pub hosts: Vec<String>,
    /// The failure that ended the test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<ClientFailure>,
}

/// A period without faults, at whose end requests still failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledPeriod {
    /// The time until which a fault may explain a failed request, if there was a fault.
    pub disturbed_until_us: Option<i64>,
    pub traffic: PeriodTraffic,
}

/// A trial in which the majority did not serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledMajority {
    /// The nodes that were cut off.
    pub minority: Vec<String>,
    /// The indices of the trial's operations. The first one is the cut.
    pub operations: Range<u64>,
    /// Whether the majority served writes, so that it lacks only reads.
    pub has_written: bool,
    /// The traffic of the majority during the trial. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<PeriodTraffic>,
}

impl StalledMajority {
    /// Returns `None` unless the trial stalled.
    pub fn from_trial(trial: &MajorityTrial) -> Option<Self> {
        let MajorityResult::Stalled { has_written, .. } = trial.result else { return None };
        let MajorityTrial { minority, operations, traffic, .. } = trial.clone();
        Some(Self { minority, operations, has_written, traffic })
    }
}

/// A register for which two nodes returned different values after the test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DivergedRegister {
    /// The register's key.
    pub key: i64,
    /// The two nodes, each with its value if it has one.
    pub replicas: [ReplicaValue; 2],
}

/// The value that a node has in a register. It is stored as a pair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaValue {
    pub node: String,
    pub value: Option<i64>,
}

impl Serialize for ReplicaValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.node, self.value).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ReplicaValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (node, value) = Deserialize::deserialize(deserializer)?;
        Ok(Self { node, value })
    }
}

impl DivergedRegister {
    /// Returns the register that a comparison of the replicas found, if it found one.
    pub fn from_convergence(convergence: &Convergence) -> Option<Self> {
        let Convergence::Different(Divergence::Values { key, unique_values }) = convergence else { return None };
        let replicas = unique_values
            .each_ref()
            .map(|(node, values)| ReplicaValue { node: node.clone(), value: values.first().and_then(Value::as_int) });
        Some(Self { key: key.as_int()?, replicas })
    }
}
