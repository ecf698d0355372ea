//! Performs the operations of the final phase, and finds the acknowledged writes that could not be read back.

use gossip_gloomers_runtime::time::Duration;

use super::redirects::{Redirects, RetryScope};
use super::{Test, TestError};
use crate::generator::FinalStep;
use crate::workload::Data;

/// All nodes refuse during an election, so the reads that none has served are repeated after this pause.
const ELECTION_PAUSE: Duration = Duration::from_secs(2);

/// No further pause begins once no read has been served for this long.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

impl Test<'_> {
    pub(super) fn run_final_operations(&mut self) -> Result<(), TestError> {
        // Every client polls all logs, so every node is asked anyway.
        let is_log = self.config.workload.descriptor().data == Data::Logs;
        self.redirects = Redirects::new(self.config, if is_log { RetryScope::Nothing } else { RetryScope::FinalReads });
        let began_after = self.testbed.elapsed();
        let began = self.testbed.router.cluster.now();
        loop {
            self.redirect()?;
            let elapsed = self.testbed.router.cluster.now().since(began);
            match self.generator.next_final(&self.threads, elapsed) {
                FinalStep::Begin(thread, invocation) => self.invoke(thread, invocation),
                FinalStep::Wait(until) => self.turn(until.map(|until| began + until))?,
                FinalStep::Over => break,
            }
        }
        loop {
            self.drain()?;
            let mut unread = self.redirects.take_unserved();
            unread.retain(|read| self.generator.reads_acknowledged_write(read));
            let last_served = self.testbed.log.requests.iter().rfind(|request| request.result.is_served());
            let stalled_since = last_served.map_or(began_after, |request| request.ended.max(began_after));
            if unread.is_empty() || self.testbed.elapsed() >= stalled_since + RETRY_TIMEOUT {
                let texts = unread.iter().map(|read| format!("{} {}", read.f, read.value.to_json()));
                self.testbed.log.unserved_reads = texts.collect();
                return Ok(());
            }
            self.idle_for(ELECTION_PAUSE)?;
            for read in unread {
                let thread = self.await_free_thread()?;
                self.invoke(thread, read);
            }
        }
    }

    fn await_free_thread(&mut self) -> Result<usize, TestError> {
        loop {
            self.redirect()?;
            if let Some(thread) = self.threads.round_robin() {
                return Ok(thread);
            }
            self.turn(None)?;
        }
    }
}
