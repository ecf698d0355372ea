//! The timers of an async node.

use super::pending::Ticket;

#[derive(Debug, Clone, Copy)]
pub struct Timer(pub(super) Event);

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    Sleep(Ticket),
    /// Ends the pause of the tasks that keep waking themselves.
    Resume,
    /// Fires when another thread has woken a task.
    Interrupt,
    /// Fires regularly while there are tasks, to find stuck ones. It also keeps the event loop out of a blocking read,
    /// which another thread could not interrupt.
    Heartbeat,
}
