//! Scenarios: timed actions, such as faults, that come from a file or are typed at the interactive prompt.
//!
//! A scenario file is TOML with one table per step. The steps may be in any order:
//!
//! ```toml
//! [[step]]
//! at = "1.2s"
//! do = "cut n0 n3 | n1 n2 n4"
//! ```
//!
//! A *plan* is a scenario that also lists the test's operations, and so replaces the generator and the nemesis.

mod action;
mod aim;
mod damage;
mod duration;
mod error;
mod file;
mod parse;
mod renumber;
mod step;
mod syntax;
mod text;

pub use action::{MessageChoice, ScenarioAction};
pub use aim::AimedFault;
pub use duration::{format_duration, parse_duration};
pub use error::{ActionError, ScenarioError};
pub use file::ParsedScenario;
pub(crate) use file::{SAVED_VERSION, quoted, read_saved_header};
pub use step::{PlanSettings, Scenario, ScenarioStep};
pub use syntax::ACTIONS;

#[cfg(test)]
mod tests;
