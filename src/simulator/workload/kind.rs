//! The list of all workloads.

use gossip_gloomers_checker::check::{self, Caveat, CheckError, CheckerOptions};
use gossip_gloomers_checker::history::History;
use gossip_gloomers_runtime::nodes::program::Program;

use super::descriptor::{Checked, Data, Descriptor};
use super::{bank, broadcast, counter, custom, echo, g_set, kafka, lin_kv, mutex, queue, txn, unique_ids};

/// The error for an unknown workload name. Its message has the same form as Maelstrom's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Failed to validate \"--workload {0}\": Must be one of {known}", known = WorkloadKind::names().join(", "))]
pub struct UnknownWorkload(String);

/// Identifies a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkloadKind {
    /// Challenge 1: echo.
    Echo,
    /// Challenge 2: unique ID generation.
    UniqueIds,
    /// Challenge 3: broadcast.
    Broadcast,
    /// A set that only grows.
    GSet,
    /// Challenge 4: a counter that only grows.
    GCounter,
    /// A counter that can increase and decrease.
    PnCounter,
    /// Challenge 5: Kafka-style logs.
    Kafka,
    /// Registers with compare-and-set.
    LinKv,
    /// Transactions on lists.
    TxnListAppend,
    /// Challenge 6: transactions on registers.
    TxnRwRegister,
    /// Accounts with a constant total.
    Bank,
    /// Locks.
    Mutex,
    /// A queue of messages.
    Queue,
    /// Any operations of a client program, which a checker program or assertions judge.
    Custom,
}

impl WorkloadKind {
    /// Maelstrom's workloads, sorted by name. Only these have built-in clients and nodes.
    pub const MAELSTROM: [Self; 10] = [
        Self::Broadcast,
        Self::Echo,
        Self::GCounter,
        Self::GSet,
        Self::Kafka,
        Self::LinKv,
        Self::PnCounter,
        Self::TxnListAppend,
        Self::TxnRwRegister,
        Self::UniqueIds,
    ];

    /// Returns all workloads: Maelstrom's, followed by those that need a client program.
    pub fn all() -> impl Iterator<Item = Self> + Clone {
        Self::MAELSTROM.into_iter().chain([Self::Bank, Self::Mutex, Self::Queue, Self::Custom])
    }

    /// Returns the names of all workloads.
    pub fn names() -> Vec<&'static str> {
        Self::all().map(Self::name).collect()
    }

    /// Returns the workload's descriptor.
    pub const fn descriptor(self) -> &'static Descriptor {
        match self {
            Self::Echo => &echo::ECHO,
            Self::UniqueIds => &unique_ids::UNIQUE_IDS,
            Self::Broadcast => &broadcast::BROADCAST,
            Self::GSet => &g_set::G_SET,
            Self::GCounter => &counter::G_COUNTER,
            Self::PnCounter => &counter::PN_COUNTER,
            Self::Kafka => &kafka::KAFKA,
            Self::LinKv => &lin_kv::LIN_KV,
            Self::TxnListAppend => &txn::TXN_LIST_APPEND,
            Self::TxnRwRegister => &txn::TXN_RW_REGISTER,
            Self::Bank => &bank::BANK,
            Self::Mutex => &mutex::MUTEX,
            Self::Queue => &queue::QUEUE,
            Self::Custom => &custom::CUSTOM,
        }
    }

    /// Looks up a workload by its name on the command line.
    pub fn named(name: &str) -> Result<Self, UnknownWorkload> {
        Self::all().find(|kind| kind.name() == name).ok_or_else(|| UnknownWorkload(name.to_owned()))
    }

    /// Returns the workload's name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.descriptor().name
    }

    /// Returns the built-in node, if the workload has one.
    pub fn node(self) -> Option<&'static Program> {
        self.descriptor().node
    }

    /// Returns whether the workload has a built-in node that can keep its state on a disk.
    pub fn has_durable_node(self) -> bool {
        self.node().is_some_and(Program::stores)
    }

    /// Returns the consistency models that only this workload has.
    fn own_models(self) -> &'static [&'static str] {
        const MODELS: [(WorkloadKind, &[&str]); 3] = [
            (WorkloadKind::Bank, &[check::bank::NEGATIVE_BALANCES]),
            (WorkloadKind::Mutex, &check::linearizable::mutex::MODELS),
            (WorkloadKind::Queue, &check::queue::MODELS),
        ];
        MODELS.iter().find(|(owner, _)| *owner == self).map_or(&[], |(_, models)| models)
    }

    /// Returns the names of the consistency models of all workloads.
    pub fn model_names() -> Vec<&'static str> {
        check::txn::model_names().into_iter().chain(Self::all().flat_map(Self::own_models).copied()).collect()
    }

    /// Returns the error for an unknown consistency model, if the workload has models of its own to list.
    pub fn unknown_model(self, name: &str) -> Option<String> {
        if self.own_models().is_empty() {
            return None;
        }
        let known = self.own_models().join(", ");
        Some(format!("unknown consistency model {name:?}; the {} workload has {known}", self.name()))
    }

    /// Validates the names of consistency models. The models of transactions are accepted for every workload, as in
    /// Maelstrom. The other models are accepted only for `workload`, or for any workload if that is `None`.
    ///
    /// # Errors
    /// Fails if a name is unknown or belongs to another workload.
    pub fn check_models(workload: Option<Self>, names: &[String]) -> Result<(), CheckError> {
        let mut transaction_models = Vec::new();
        for name in names {
            let Some(owner) = Self::all().find(|kind| kind.own_models().contains(&name.as_str())) else {
                transaction_models.push(name.clone());
                continue;
            };
            if workload.is_some_and(|workload| workload != owner) {
                return Err(CheckError::Invalid(format!("{name} applies only to the {} workload", owner.name())));
            }
        }
        check::txn::check_models(&transaction_models)
    }

    /// Returns whether the checker uses [`CheckerOptions::initial_value`].
    pub fn uses_initial_value(self) -> bool {
        self == Self::Bank || matches!(self.descriptor().data, Data::Registers | Data::Versions)
    }

    /// Returns whether the checker runs a search that [`CheckerOptions::budget`] limits.
    pub fn searches(self) -> bool {
        self == Self::Mutex || matches!(self.descriptor().data, Data::Registers | Data::Lists | Data::Versions)
    }

    /// Returns a caveat if the user has requested consistency models that this workload does not check.
    pub fn unused_models(self, models: &[String]) -> Option<Caveat> {
        let supported = self.own_models();
        if !supported.is_empty() {
            let all_supported = models.iter().all(|model| supported.contains(&model.as_str()));
            return if all_supported { None } else { Some(Caveat::OtherModels(self.name(), supported)) };
        }

        match self.descriptor().data {
            Data::Lists | Data::Versions => None,
            Data::Registers if models == ["linearizable"] => None,
            Data::Registers => Some(Caveat::OnlyLinearizability),
            Data::Nothing | Data::Ids | Data::Set | Data::Counter | Data::Logs | Data::Opaque => {
                Some(Caveat::UnusedModels(self.name()))
            }
        }
    }

    /// Runs the workload's checker.
    ///
    /// # Errors
    /// Fails if the checker cannot decide.
    pub fn check(self, history: &History, options: &CheckerOptions) -> Checked {
        match history.unpaired() {
            Some(unpaired) => Err(unpaired.clone().into()),
            None => (self.descriptor().check)(history, options),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_of_locks_queues_or_banks_is_accepted_only_for_its_own_workload() {
        let check = |workload, name: &str| WorkloadKind::check_models(workload, &[name.to_owned()]);
        assert_eq!(check(Some(WorkloadKind::Queue), "exactly-once"), Ok(()));
        assert!(
            check(Some(WorkloadKind::Mutex), "reentrant").is_ok() && check(Some(WorkloadKind::Mutex), "fifo").is_err()
        );
        assert_eq!(check(None, "negative-balances"), Ok(()));
        let error = CheckError::Invalid("exactly-once applies only to the queue workload".to_owned());
        assert_eq!(check(Some(WorkloadKind::Bank), "exactly-once"), Err(error));
        assert!(check(Some(WorkloadKind::Queue), "exactly-twice").is_err());
    }

    #[test]
    fn a_bank_notes_that_it_ignores_the_models_of_transactions() {
        let note = |name: &str| WorkloadKind::Bank.unused_models(&[name.to_owned()]).map(|it| it.to_string());
        assert_eq!(note("negative-balances"), None);
        let expected = "the bank workload ignores all consistency models except negative-balances";
        assert_eq!(note("serializable").as_deref(), Some(expected));
    }
}
