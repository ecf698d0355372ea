//! Logs every system call with its arguments and its result, as `strace` does.
//!
//! The log must not change the run. It needs further stops, at calls that are not trapped otherwise and at the exit of
//! every call. A thread is resumed from such a stop at once, and the rest of the tracer never sees it.

use std::collections::HashMap;
use std::io;

use libc::c_int;

use super::arguments::{describe_at_entry, describe_at_exit, describe_result, signal_name};
use super::filter::LOGGED_ONLY;
use super::syscalls::{self, Support};
use crate::ptrace::host::registers::Call;
use crate::ptrace::host::system::{self, EXIT_STOP, TRAPPED};
use crate::ptrace::records::process::{Resume, Thread, ThreadId};
use crate::ptrace::{Tracer, ignore_no_such_thread};
use gossip_gloomers_runtime::time::Time;

/// A line in the log of a node's system calls.
#[derive(Debug, Clone, Copy)]
pub struct LoggedCall<'a> {
    /// The index of the node.
    pub node: usize,
    /// The ID that the thread has on its node.
    pub thread: i32,
    /// The virtual time. It never decreases from one line of a node to the next.
    pub at: Time,
    /// The call or the signal, in printable ASCII.
    pub text: &'a str,
}

pub(crate) struct CallLog {
    sink: Box<dyn FnMut(LoggedCall<'_>)>,
    /// The call that each thread has entered, until the thread returns from it.
    entered: HashMap<ThreadId, Entered>,
    /// For each node, the thread whose call has no line yet. A call that returns at once needs only one line.
    unwritten: HashMap<usize, ThreadId>,
}

impl CallLog {
    /// Records that a thread has reached the exit of its call. Returns false if the call's entry was not logged.
    fn mark_ended(&mut self, thread: ThreadId) -> bool {
        let Some(entered) = self.entered.get_mut(&thread) else { return false };
        entered.has_ended = true;
        true
    }
}

struct Entered {
    call: Call,
    at: Time,
    arguments: Vec<String>,
    /// Whether the thread has stopped at the call's exit.
    has_ended: bool,
}

impl Entered {
    fn text(&self) -> String {
        let arguments = self.arguments.join(", ");
        match syscalls::find(self.call.number) {
            Some(row) => format!("{}({arguments})", row.signature.name),
            None => format!("syscall_{}({arguments})", self.call.number),
        }
    }
}

impl Tracer {
    /// Passes a line for every system call to `sink`. Call this before any command is [prepared](Tracer::prepare).
    pub fn log_calls(&mut self, sink: impl FnMut(LoggedCall<'_>) + 'static) {
        self.log = Some(CallLog { sink: Box::new(sink), entered: HashMap::new(), unwritten: HashMap::new() });
    }

    /// Logs the calls that are still in progress, and stops logging. No thread may run afterwards.
    pub fn end_log(&mut self) {
        for thread in 0..self.threads.len() {
            self.log_return(thread, None);
        }
        self.log = None;
    }

    /// Records the entry or exit of a call in the log. If the thread has stopped only for the log, resumes the thread
    /// and returns true.
    pub(crate) fn absorb_stop(&mut self, thread: ThreadId, status: c_int) -> io::Result<bool> {
        let Some(log) = &mut self.log else { return Ok(false) };
        let is_for_log = match status {
            TRAPPED => match self.on_logged_entry(thread) {
                Ok(is_for_log) => is_for_log,
                Err(error) => {
                    // The rest of the tracer handles a thread that was killed while it was stopped.
                    ignore_no_such_thread(error)?;
                    false
                }
            },
            EXIT_STOP => {
                let is_logged = log.mark_ended(thread);
                is_logged && !self.has_work_at_exit(thread)
            }
            // The log causes no other kind of stop.
            _ => false,
        };

        if is_for_log {
            self.resume(thread, Resume::Continue)?;
        }
        Ok(is_for_log)
    }

    /// Records the call that a thread is entering. Returns whether it is trapped only for the log.
    ///
    /// If the table of system calls says that the call always fails, this also skips the call and sets its error.
    fn on_logged_entry(&mut self, thread: ThreadId) -> io::Result<bool> {
        let tid = self.threads[thread].tid;
        let call = Call::read(tid)?;
        self.log_entry(thread, &call);
        let is_for_log = system::event_message(tid)? == u64::from(LOGGED_ONLY);

        // Without the log, the filter itself would have made such a call fail.
        if let Some(Support::Fails(errno)) = syscalls::find(call.number).map(|row| row.support) {
            call.skip(tid, -i64::from(errno))?;
        }
        Ok(is_for_log)
    }

    /// Makes `call` the one whose line is pending on the thread's node, after writing the previous such line.
    fn log_entry(&mut self, thread: ThreadId, call: &Call) {
        let Thread { node, process, .. } = self.threads[thread];
        self.write_unfinished(node);
        let arguments = describe_at_entry(call, &self.processes[process].memory);
        let log = self.log.as_mut().expect("calls are logged");
        log.entered.insert(thread, Entered { call: *call, at: self.now, arguments, has_ended: false });
        log.unwritten.insert(node, thread);
    }

    /// Returns whether the log has seen the entry of a thread's call, and still needs a stop at its exit.
    pub(crate) fn is_in_logged_call(&self, thread: ThreadId) -> bool {
        let Some(log) = &self.log else { return false };
        log.entered.get(&thread).is_some_and(|entered| !entered.has_ended)
    }

    /// Logs the call from which a thread is about to return, and the signal that it is about to receive. Logs nothing
    /// in the middle of a call.
    pub(crate) fn log_resumption(&mut self, thread: ThreadId, resume: Resume) {
        let Some(log) = &self.log else { return };
        if let Some(entered) = log.entered.get(&thread) {
            if !entered.has_ended {
                return;
            }
            // A killed thread has no registers to read, and its call never returns.
            let exit = Call::read(self.threads[thread].tid).ok();
            self.log_return(thread, exit.as_ref());
        }
        if let Resume::Signal(signal) = resume {
            self.write_line(thread, &format!("--- {} ---", signal_name(signal)));
        }
    }

    /// Logs the end of a thread's call, if it is in one. `exit` holds its registers, unless the call never returns.
    pub(crate) fn log_return(&mut self, thread: ThreadId, exit: Option<&Call>) {
        let process = self.threads[thread].process;
        let Some(mut entered) = self.take_entered(thread) else { return };
        let result = match exit {
            // The tracer has run a call of its own instead, and the thread makes this one again.
            Some(exit) if exit.is_restart_of(&entered.call) => return,
            Some(exit) => {
                let memory = &self.processes[process].memory;
                describe_at_exit(&entered.call, exit.result(), memory, &mut entered.arguments);
                describe_result(exit.result())
            }
            None => "?".to_owned(),
        };

        let took = self.now.since(entered.at);
        let suffix = if took.is_zero() { String::new() } else { format!(" <{:.6}>", took.as_secs_f64()) };
        self.write_line(thread, &format!("{} = {result}{suffix}", entered.text()));
    }

    /// Removes and returns the log's record of the call that a thread is in, if any.
    ///
    /// The line for a call's entry is written lazily from such a record, so the node's pending line is written first.
    fn take_entered(&mut self, thread: ThreadId) -> Option<Entered> {
        let node = self.threads[thread].node;
        let log = self.log.as_mut()?;
        let entered = log.entered.get(&thread)?;
        let returns_at_once = entered.at == self.now && log.unwritten.get(&node) == Some(&thread);
        if returns_at_once {
            // The line for the return will show the whole call.
            log.unwritten.remove(&node);
        } else {
            self.write_unfinished(node);
        }
        self.log.as_mut()?.entered.remove(&thread)
    }

    /// Writes the line of the call that a node has entered last, if it has none yet.
    fn write_unfinished(&mut self, node: usize) {
        let Some(CallLog { sink, entered, unwritten }) = &mut self.log else { return };
        let Some(thread) = unwritten.remove(&node) else { return };
        let call = &entered[&thread];
        let text = format!("{} ...", call.text());
        sink(LoggedCall { node, thread: self.threads[thread].virtual_tid, at: call.at, text: &text });
    }

    fn write_line(&mut self, thread: ThreadId, text: &str) {
        let Thread { node, virtual_tid, .. } = self.threads[thread];
        self.write_unfinished(node);
        if let Some(log) = &mut self.log {
            (log.sink)(LoggedCall { node, thread: virtual_tid, at: self.now, text });
        }
    }
}
