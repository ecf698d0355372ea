//! The receivers that the tracer feeds while the programs run.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;

use gossip_gloomers_tracer::Tracer;

use crate::cluster::assertions::Collector;
use crate::cluster::facts::FactChecker;
use crate::cluster::program::call_logs::CallLogs;

/// Creates a collector to which the tracer passes the writes of the programs' SDKs.
pub(super) fn collect_assertions(
    tracer: &mut Tracer,
    names: &[String],
    facts: &FactChecker,
) -> io::Result<Rc<RefCell<Collector>>> {
    let collector = Rc::new(RefCell::new(Collector::new(names.to_vec()).with_facts(facts)));
    let sink = Rc::clone(&collector);
    tracer.capture(move |write| sink.borrow_mut().feed(write.node, write.thread, write.at, write.bytes))?;
    Ok(collector)
}

/// Creates logs in `folder`, to which the tracer passes the programs' system calls.
pub(super) fn log_calls(tracer: &mut Tracer, names: &[String], folder: &Path) -> Rc<RefCell<CallLogs>> {
    let logs = Rc::new(RefCell::new(CallLogs::create(folder, names)));
    let sink = Rc::clone(&logs);
    tracer.log_calls(move |call| sink.borrow_mut().write(call.node, call.at, call.thread, call.text));
    logs
}
