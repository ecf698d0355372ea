//! Simulated clocks and timers, as programs read and set them, and the events that fall due when time advances.
//!
//! Besides the records, this folder changes `clocks`, `timers` and the deadlines in `schedule`.

mod clock_budget;
pub(super) mod clocks;
mod due_events;
mod timerfds;
mod timers;
