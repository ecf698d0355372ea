//! Watches the programs' stderr for the end of a thread that the strict rules count as a crash.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use gossip_gloomers_runtime::time::Time;

use super::crash_output::{DeadThread, DeadThreadParser, printable};

/// The parsers of the watched hosts, by index. The hosts' logs feed them, and the test reads them through a clone.
#[derive(Debug, Clone, Default)]
pub struct DeadThreads(Rc<RefCell<BTreeMap<usize, DeadThreadParser>>>);

impl DeadThreads {
    /// Watches a host from now on, and forgets its earlier output.
    pub(crate) fn watch(&self, host: usize) {
        self.0.borrow_mut().insert(host, DeadThreadParser::default());
    }

    /// Stops watching a host. Returns its first dead thread, if it has one.
    pub(crate) fn take(&self, host: usize) -> Option<DeadThread> {
        self.0.borrow_mut().remove(&host)?.found
    }

    /// Returns when the first thread of a watched host died, if one has.
    pub(crate) fn died_at(&self, host: usize) -> Option<Time> {
        Some(self.0.borrow().get(&host)?.found.as_ref()?.at)
    }

    /// Parses a line of a host's stderr, if the host is watched.
    pub(super) fn read(&self, host: usize, now: Time, line: &[u8]) {
        if let Some(parser) = self.0.borrow_mut().get_mut(&host) {
            parser.read(now, &printable(line));
        }
    }
}
