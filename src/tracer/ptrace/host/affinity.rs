//! Pins the tracer and its tracees to one core, because a ptrace stop costs three times as much across cores.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

/// A guard that pins the current thread, and the processes it starts, to one core.
pub(crate) struct Core {
    /// The thread's previous affinity, or `None` if it could not be read.
    before: Option<CpuSet>,
    _claim: Option<UnixDatagram>,
}

impl Core {
    /// Pins the thread to its current core, or to a free one if another tracer on this machine has claimed that core.
    pub(crate) fn take() -> Self {
        let before = sched_getaffinity(None).ok();
        let current = sched_getcpu();
        let (core, claim_guard) = match claim_free_core(current, before.as_ref()) {
            Some((core, guard)) => (core, Some(guard)),
            // All cores are claimed, so this tracer shares its current one.
            None => (current, None),
        };

        let mut affinity = CpuSet::new();
        affinity.set(core);
        // Pinning only saves time, so a failure is ignored.
        sched_setaffinity(None, &affinity).ok();
        Self { before, _claim: claim_guard }
    }
}

/// Claims `preferred`, or else the first free core in `allowed`. Returns the core and the socket that holds the claim.
fn claim_free_core(preferred: usize, allowed: Option<&CpuSet>) -> Option<(usize, UnixDatagram)> {
    let is_allowed = |core| allowed.is_some_and(|allowed| allowed.is_set(core));
    let others = (0..CpuSet::MAX_CPU).filter(|core| *core != preferred && is_allowed(*core));
    for core in std::iter::once(preferred).chain(others) {
        if let Some(guard) = claim(core) {
            return Some((core, guard));
        }
    }
    None
}

/// Claims a core by binding an abstract socket named after it. The claim lasts until the socket is closed. Returns
/// `None` if the core is already claimed.
fn claim(core: usize) -> Option<UnixDatagram> {
    let address = SocketAddr::from_abstract_name(format!("gloomers in virtual time on core {core}")).ok()?;
    UnixDatagram::bind_addr(&address).ok()
}

impl Drop for Core {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            sched_setaffinity(None, before).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_is_claimed_and_the_affinity_is_restored_on_drop() {
        let before = sched_getaffinity(None).expect("the affinity can be read");
        let core = Core::take();
        assert_eq!(sched_getaffinity(None).expect("the affinity can be read").count(), 1);
        assert!((0..CpuSet::MAX_CPU).filter(|core| before.is_set(*core)).any(|core| claim(core).is_none()));
        drop(core);
        assert_eq!(sched_getaffinity(None).expect("the affinity can be read"), before);
    }
}
