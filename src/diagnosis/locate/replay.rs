//! Reruns a test with a probe, and checks that the replay repeats the test.

use std::cell::RefCell;
use std::rc::Rc;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::probe::{Probe, SharedProbe};
use gossip_gloomers_simulator::cluster::processes::interrupts;
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::runner::{
    HostResources, Outcome, Resume, TestConfig, TestError, TestSnapshot, Watch, execute,
};

use crate::evidence::Evidence;

/// The error for a replay that did not repeat its test.
#[derive(Debug, thiserror::Error)]
#[error(
    "a replay of the test sent different messages; the program or its environment has changed, or the program \
     is not deterministic"
)]
pub struct Diverged;

/// Ends a replay at its `end`, when its probe is done, or after Ctrl-C in a command that goes on to report.
struct UntilDone {
    probe: SharedProbe,
    end: Option<Duration>,
}

impl Watch for UntilDone {
    fn is_interrupted(&self) -> bool {
        self.probe.borrow().is_done() || (interrupts::is_raised() && interrupts::is_caught())
    }

    fn first_stop(&self) -> Option<Duration> {
        self.end
    }

    fn on_stop(&mut self, _: &TestSnapshot) -> Resume {
        Resume::End
    }
}

/// Runs a test with a probe, without writing a run folder.
pub(super) fn run(config: &TestConfig, probe: SharedProbe) -> Result<Outcome, TestError> {
    run_until(config, probe, None)
}

fn run_until(config: &TestConfig, probe: SharedProbe, end: Option<Duration>) -> Result<Outcome, TestError> {
    let files = probe.borrow().kept_files();
    let host = HostResources { files, probe: Some(Rc::clone(&probe)), ..HostResources::default() };
    execute(config, &host, &mut UntilDone { probe, end })
}

/// Replays a test with a probe, and checks that it sends the same messages and socket data at the same times as the
/// original run. Fails with `Diverged` if it does not, or if the replay ends with an error.
///
/// The replay may be longer, because the user may have stopped the original. It may be shorter only if the probe is
/// done.
pub(super) fn repeat(
    config: &TestConfig,
    evidence: &Evidence<'_>,
    probe: &Rc<RefCell<impl Probe + 'static>>,
) -> Result<(), Diverged> {
    let journal = evidence.journal;
    // A run that ended early is replayed up to and including its last instant.
    let end = evidence.setting.settled_at_ns.map(|last| Duration::from_nanos(last.saturating_add(1)));
    let replay = run_until(config, probe.clone(), end).map_err(|_| Diverged)?;

    let may_be_shorter = probe.borrow().is_done();
    let is_repeated = repeats_records(journal.records(), replay.journal.records(), may_be_shorter)
        && repeats_records(journal.transfers(), replay.journal.transfers(), may_be_shorter);
    if is_repeated { Ok(()) } else { Err(Diverged) }
}

/// Returns whether a replay has enough records, and agrees with the original as far as both go.
fn repeats_records(original: &[MessageRecord], replayed: &[MessageRecord], may_be_shorter: bool) -> bool {
    let is_long_enough = may_be_shorter || replayed.len() >= original.len();
    is_long_enough && original.iter().zip(replayed).all(|(one, other)| is_same_message(one, other))
}

fn is_same_message(one: &MessageRecord, other: &MessageRecord) -> bool {
    one.sent == other.sent
        && one.src == other.src
        && one.dest == other.dest
        && one.body_length() == other.body_length()
        && one.full_body() == other.full_body()
}
