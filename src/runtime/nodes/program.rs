//! Entry points that run the built-in nodes, either as processes or as engines in virtual time.
//!
//! The nodes are instantiated here rather than by their callers, so they are compiled in the same unit as the runtime.
//! This makes them equally fast in every build, and means that the simulation runs the same code as a process.

use std::process::ExitCode;

use crate::event_loop::{Usage, main_with};
use crate::node::{Node, Options as _};
#[cfg(feature = "simulation")]
use crate::{
    engine::{Engine, EngineConfig, StateMachine},
    raft::checked::{Checked, SharedInvariants},
    storage::Stored,
};

use super::{Broadcast, Echo, GCounter, GSet, Kafka, LinKv, ListAppend, PnCounter, Txn, UniqueIds};

/// The text that `--version` prints after the name of the node.
const VERSION: &str = concat!("(gossip-gloomers) ", env!("CARGO_PKG_VERSION"));

/// A function that creates an engine. See [`Program::engine`].
#[cfg(feature = "simulation")]
type EngineFactory =
    fn(&[String], EngineConfig<()>, Option<Stored>, &SharedInvariants) -> Result<Box<dyn StateMachine>, String>;

/// A type-erased built-in node.
#[derive(Debug, Clone, Copy)]
pub struct Program {
    main: fn(&mut dyn Iterator<Item = String>) -> ExitCode,
    check: fn(&[String]) -> Result<(), String>,
    usage: Usage<'static>,
    #[cfg(feature = "simulation")]
    engine: EngineFactory,
}

impl Program {
    /// Wraps the node `N`, whose program is called `name`.
    const fn of<N: Node + 'static>(name: &'static str) -> Self {
        Self {
            main: main_with::<N>,
            check: |arguments| N::Options::parse(&mut arguments.iter().cloned()).map(drop),
            usage: Usage {
                name,
                version: Some(VERSION),
                options: N::Options::HELP.expect("a built-in node describes its options"),
                stores: N::STORES,
            },
            #[cfg(feature = "simulation")]
            engine: |arguments, config, stored, _| Ok(Box::new(new_engine::<N>(arguments, config, stored)?)),
        }
    }

    /// Wraps a Raft-based node. The simulation checks its safety properties after every step.
    const fn replica<N: Node + crate::raft::Replica + 'static>(name: &'static str) -> Self {
        Self {
            #[cfg(feature = "simulation")]
            engine: |arguments, config, stored, invariants| {
                let engine = new_engine::<N>(arguments, config, stored)?;
                Ok(Box::new(Checked::new(engine, invariants.clone())))
            },
            ..Self::of::<N>(name)
        }
    }

    /// Runs the node on stdin and stdout with this process's command line, until stdin is closed.
    pub fn run(&self) -> ExitCode {
        self.run_with(&mut std::env::args().skip(1))
    }

    /// Like [`run`](Self::run), but with the given arguments.
    pub fn run_with(&self, arguments: &mut dyn Iterator<Item = String>) -> ExitCode {
        let arguments: Vec<_> = arguments.collect();
        if let Some(exit_code) = self.usage.answer(&arguments) {
            return exit_code;
        }
        (self.main)(&mut arguments.into_iter())
    }

    /// Validates command-line arguments without running the node.
    ///
    /// # Errors
    /// Returns the node's error message if it rejects the arguments.
    pub fn check(&self, arguments: &[String]) -> Result<(), String> {
        (self.check)(arguments)
    }

    /// Returns whether the node supports durable storage.
    #[must_use]
    pub const fn stores(&self) -> bool {
        self.usage.stores
    }

    /// Creates an engine for the node. The engine has storage if `stored` is `Some`, even if it is empty. All nodes in
    /// a cluster must share `invariants`, which the Raft safety checks use to compare replicas.
    ///
    /// # Errors
    /// Returns the node's error message if it rejects the arguments.
    #[cfg(feature = "simulation")]
    pub fn engine(
        &self,
        arguments: &[String],
        config: EngineConfig<()>,
        stored: Option<Stored>,
        invariants: &SharedInvariants,
    ) -> Result<Box<dyn StateMachine>, String> {
        (self.engine)(arguments, config, stored, invariants)
    }
}

/// Creates an engine whose options are parsed from `arguments`. It has storage if `stored` is `Some`.
#[cfg(feature = "simulation")]
fn new_engine<N: Node>(
    arguments: &[String],
    EngineConfig { incarnation, seed, options: () }: EngineConfig<()>,
    stored: Option<Stored>,
) -> Result<Engine<N>, String> {
    let options = N::Options::parse(&mut arguments.iter().cloned())?;
    let config = EngineConfig { incarnation, seed, options };
    Ok(match stored {
        Some(stored) => Engine::durable(config, stored),
        None => Engine::new(config),
    })
}

/// The [`Broadcast`] node.
pub static BROADCAST: Program = Program::of::<Broadcast>("broadcast");
/// The [`Echo`] node.
pub static ECHO: Program = Program::of::<Echo>("echo");
/// The [`GCounter`] node.
pub static G_COUNTER: Program = Program::of::<GCounter>("g-counter");
/// The [`GSet`] node.
pub static G_SET: Program = Program::of::<GSet>("g-set");
/// The [`Kafka`] node.
pub static KAFKA: Program = Program::of::<Kafka>("kafka");
/// The [`LinKv`] node.
pub static LIN_KV: Program = Program::replica::<LinKv>("lin-kv");
/// The [`ListAppend`] node.
pub static LIST_APPEND: Program = Program::replica::<ListAppend>("txn-list-append");
/// The [`PnCounter`] node.
pub static PN_COUNTER: Program = Program::of::<PnCounter>("pn-counter");
/// The [`Txn`] node.
pub static TXN: Program = Program::of::<Txn>("txn");
/// The [`UniqueIds`] node.
pub static UNIQUE_IDS: Program = Program::of::<UniqueIds>("unique-ids");
