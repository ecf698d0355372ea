//! The records from which tasks decide whether a warning is due.

use std::cell::RefCell;

use crate::wire::sites::Site;

/// The places in the user's code that have had their one warning. The program's size bounds the list.
#[derive(Default)]
pub(super) struct Warned(RefCell<Vec<Site>>);

impl Warned {
    /// Adds a place, and returns whether it is new.
    #[cold]
    pub(super) fn insert(&self, site: Site) -> bool {
        let mut sites = self.0.borrow_mut();
        let is_new = !sites.contains(&site);
        if is_new {
            sites.push(site);
        }
        is_new
    }
}

/// Returns the clause of a warning that names a task's last step, or an empty string if it has taken none.
pub(super) fn describe_last_step(last_step: Option<Site>) -> String {
    match last_step {
        Some(site) => format!("; its last step was at {site}"),
        None => String::new(),
    }
}

/// Where a task comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A request's handler, or any task that `start` or `init` has not spawned itself.
    Other,
    /// The node's `start` or `init`.
    Startup,
    SpawnedAtStartup,
}

/// Tells whether a task has slept, and whether it has come back to a place at which it has slept.
///
/// A list of all places would allocate. As in Brent's cycle detection, each place is therefore compared to one earlier
/// place, which is replaced at the first, second, fourth, eighth sleep and so on.
#[derive(Clone, Copy, Default)]
pub(super) struct Sleeps {
    count: u32,
    earlier: Option<Site>,
    is_loop: bool,
}

impl Sleeps {
    /// Returns whether the task looks like a periodic loop. A test's first partition often ends such a loop in its
    /// first round, so one sleep is enough for a task that has started with the node.
    pub(super) fn suggest_loop(self, origin: Origin) -> bool {
        self.is_loop || (self.count > 0 && origin == Origin::SpawnedAtStartup)
    }

    /// Returns the record after a further sleep at `site`.
    pub(super) fn after(mut self, site: Site) -> Self {
        if !self.is_loop {
            self.is_loop = self.earlier == Some(site);
            self.count += 1;
            if self.count.is_power_of_two() {
                self.earlier = Some(site);
            }
        }
        self
    }
}
