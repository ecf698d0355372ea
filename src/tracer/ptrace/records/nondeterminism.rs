//! Collects the warnings about the ways in which a run depended on real time or on the outside world.

use std::collections::{BTreeMap, BTreeSet};

use rustix::net::SocketAddrAny;

use super::unsealed::Unsealed;

/// The warning for a system that does not allow disabling address space layout randomization.
const ADDRESSES_VARY: &str = "this system does not allow disabling address randomization (personality); Docker allows \
                              it only with --security-opt seccomp=unconfined. A node whose messages depend on memory \
                              addresses, such as the order of a table keyed by pointers, may behave differently in \
                              runs with the same seed";

/// The warning for a program whose random number instructions cannot all be intercepted.
const HARDWARE_RANDOMNESS: &str = "a program may get random numbers from the CPU (RDRAND, RDSEED) that cannot be \
                                   intercepted, because it does so in more than four places or the system has no \
                                   hardware breakpoints. The same seed may not reproduce this test";

/// The number of system calls that one note names. A program that probes the kernel may try hundreds.
const MAX_NAMED_CALLS: usize = 8;

/// The ways in which a run depended on real time or on the outside world.
#[derive(Debug, Clone, Default)]
pub(crate) struct Nondeterminism {
    /// The number of times that a busy thread was preempted.
    pub(crate) preemptions: u64,
    /// The number of times that a thread blocked in an untrapped system call.
    pub(crate) untrapped_calls: u64,
    /// The name of the most recent such system call.
    pub(crate) last_untrapped_call: Option<String>,
    /// Whether address space layout randomization could not be disabled.
    pub(crate) addresses_vary: bool,
    /// Whether a program may have received random numbers from the CPU.
    pub(crate) has_hardware_randomness: bool,
    /// Descriptions of the nodes' interactions with the outside world.
    external: BTreeSet<String>,
    /// The real sockets on which nodes listen.
    listening: BTreeSet<(String, SocketAddrAny)>,
    /// Whether the test cannot run in real time, so that no message may advise that.
    pub(crate) needs_virtual_time: bool,
    /// Descriptions of the operations that were denied to programs.
    refused: BTreeSet<String>,
    /// For each remark about calls that are not simulated, the first node that made such a call, and their names.
    unsimulated: BTreeMap<&'static str, (String, BTreeSet<String>)>,
    pub(crate) unsealed: Unsealed,
}

impl Nondeterminism {
    /// Returns whether the run is deterministic. Address randomization is ignored because it affects few programs.
    pub(crate) fn is_none(&self) -> bool {
        self.preemptions == 0 && self.untrapped_calls == 0 && self.external.is_empty() && !self.has_hardware_randomness
    }

    /// Records that a node did something whose outcome may depend on the outside world.
    pub(crate) fn record_external(&mut self, node: &str, what: &str) {
        self.external.insert(format!("{node} {what}{}", self.advice("; run it in real time")));
    }

    /// Returns `advice`, which recommends real time, or nothing if the test cannot run in real time.
    pub(crate) const fn advice(&self, advice: &'static str) -> &'static str {
        if self.needs_virtual_time { "" } else { advice }
    }

    /// Records that a node listens on a real socket.
    pub(crate) fn listens(&mut self, node: &str, at: SocketAddrAny) {
        self.listening.insert((node.to_owned(), at));
    }

    /// Returns whether a node itself listens at the address to which it has connected.
    pub(crate) fn connects_to_itself(&self, node: &str, at: &SocketAddrAny) -> bool {
        self.listening.contains(&(node.to_owned(), at.clone()))
    }

    /// Records that an operation was denied to a node.
    pub(crate) fn record_refusal(&mut self, node: &str, what: &str) {
        let advice = self.advice("; if this matters, run it without --virtual-time");
        self.refused.insert(format!("{node} {what}{advice}"));
    }

    /// Records that a node made a system call that is not simulated. `remark` explains the consequence.
    /// Each remark becomes one note, which names only the first node and its calls.
    pub(crate) fn record_unsimulated(&mut self, node: &str, call: String, remark: &'static str) {
        let (first_node, calls) = self.unsimulated.entry(remark).or_insert_with(|| (node.to_owned(), BTreeSet::new()));
        if first_node == node && calls.len() < MAX_NAMED_CALLS {
            calls.insert(call);
        }
    }

    /// Returns the warnings to show to the user.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let reasons = self.real_time_reasons().join(", ");
        if !reasons.is_empty() {
            warnings.push(format!("this test depended on real time, so the same seed may not reproduce it: {reasons}"));
        }
        if self.addresses_vary {
            warnings.push(ADDRESSES_VARY.to_owned());
        }
        if self.has_hardware_randomness {
            warnings.push(HARDWARE_RANDOMNESS.to_owned());
        }

        warnings.extend(self.refused.iter().cloned());
        warnings.extend(self.unsealed.notes());
        for (remark, (node, calls)) in &self.unsimulated {
            let calls = calls.iter().cloned().collect::<Vec<_>>().join(", ");
            let remark = remark.trim_end_matches('.');
            warnings.push(format!("{node} made a system call that is not simulated ({calls}). {remark}"));
        }
        warnings
    }

    /// Returns a clause for each way in which the run depended on real time.
    fn real_time_reasons(&self) -> Vec<String> {
        let how_often = |count: u64| if count == 1 { "once".to_owned() } else { format!("{count} times") };
        let mut reasons = Vec::new();
        if self.preemptions > 0 {
            let times = how_often(self.preemptions);
            reasons.push(format!("a thread that may have been spinning was interrupted {times}"));
        }
        if self.untrapped_calls > 0 {
            let times = how_often(self.untrapped_calls);
            let call = self.last_untrapped_call.as_deref().unwrap_or("unknown");
            reasons.push(format!("a thread blocked {times} in a system call that is not simulated ({call})"));
        }
        reasons.extend(self.external.iter().cloned());
        reasons
    }
}
