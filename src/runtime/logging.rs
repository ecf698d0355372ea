//! The runtime's log macros. Code that runs in a simulated node imports them with `use crate::logging as log;`.
//!
//! Without the `simulation` feature, they are the macros of the `log` crate. With it, they also pass each record to the
//! thread's listener. The test kit cannot be a logger instead, because a process has only one, which is the user's.

#[cfg(feature = "simulation")]
pub mod listener;

#[cfg(feature = "simulation")]
pub(crate) use listener::{debug, error, info, warning as warn};
#[cfg(not(feature = "simulation"))]
pub(crate) use log::{debug, error, info, warn};
