//! Times requests with the driver and the node pinned to one core. Between two cores, most of a round trip is spent
//! waking the other core, which hides the cost of the node.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::thread;
use std::time::Duration;

use crate::contender::{Contender, MESSAGE_IDS, Running, broadcast, echo, from_client, wait_for_start_up};
use crate::mix::Role;
use crate::{challenge, median};

/// The number of values that a node holds when its reads are timed.
const VALUES: u64 = 10_000;

/// The number of reads that are sent at once. Their requests fit in a pipe, so the driver needs no second thread.
const PIPELINED_READS: u64 = 200;

/// The number of round trips in a turn. Turns are short, so that a change of load affects all nodes equally.
const ROUND_TRIPS: usize = 200;

/// The number of turns that each node gets in a round.
const TURNS: usize = 10;

/// The number of processes of each node, which take its turns in rotation. A process's speed varies with its random
/// address layout.
pub(crate) const PROCESSES: usize = 5;

/// The requests to time.
#[derive(Clone, Copy)]
pub(crate) enum Load {
    /// Round trips of `echo`.
    Echo,
    /// Round trips of `generate`.
    Generate,
    /// Round trips of `broadcast`, with values that the node already has.
    Broadcast,
    /// Reads of [`VALUES`] values, [`PIPELINED_READS`] at a time.
    PipelinedReads,
    /// The broadcasts, reads and gossip that a node receives in challenge 3d. Each turn starts its own process.
    Challenge(Role),
}

fn generate(number: u64) -> String {
    from_client(number, r#""type":"generate""#)
}

impl Load {
    /// Starts a node, and gives it the state that the requests need.
    fn start(self, contender: &Contender) -> Running {
        let mut node = contender.start();
        if matches!(self, Self::Broadcast | Self::PipelinedReads) {
            for value in 0..VALUES {
                node.request(broadcast(value).as_bytes());
            }
        }
        node
    }

    /// Runs one turn, and returns the median time per request.
    fn run_turn(self, contender: &Contender, node: &mut Running) -> Duration {
        match self {
            Self::Echo => time_round_trips(contender, node, echo, "echo_ok"),
            Self::Generate => time_round_trips(contender, node, generate, "generate_ok"),
            Self::Broadcast => time_round_trips(contender, node, broadcast, "broadcast_ok"),
            Self::PipelinedReads => time_reads(node),
            Self::Challenge(role) => challenge::turn(contender, role),
        }
    }
}

/// Returns the median time of a round trip. `request` returns the request with the given ID.
fn time_round_trips(
    contender: &Contender,
    node: &mut Running,
    request: fn(u64) -> String,
    reply_type: &str,
) -> Duration {
    let mut samples = Vec::with_capacity(ROUND_TRIPS);
    for number in MESSAGE_IDS.take(ROUND_TRIPS) {
        let (duration, line) = node.round_trip(request(number).as_bytes());
        contender.check_type(line, reply_type);
        samples.push(duration);
    }
    median(&samples)
}

/// Returns the time per read in one batch of pipelined reads.
fn time_reads(node: &mut Running) -> Duration {
    let reads: String = (0..PIPELINED_READS).map(|number| from_client(number, r#""type":"read""#)).collect();
    let (duration, bytes) = node.pipeline(reads.as_bytes(), PIPELINED_READS);
    let digits = |value: u64| u64::from(value.max(1).ilog10()) + 1;
    let list_bytes: u64 = (0..VALUES).map(|value| digits(value) + ",".len() as u64).sum();
    assert!(bytes > PIPELINED_READS * list_bytes, "every read must return all values");
    duration / u32::try_from(PIPELINED_READS).expect("the number is small")
}

/// Returns each contender's median time per request in every turn, or `None` if this system cannot pin processes to a
/// core.
pub(crate) fn turns(load: Load, contenders: &[&Contender], rounds: usize) -> Option<Vec<Vec<Duration>>> {
    pinned(|| {
        let mut processes: Vec<[Running; PROCESSES]> =
            contenders.iter().map(|contender| std::array::from_fn(|_| load.start(contender))).collect();
        wait_for_start_up();

        let mut times = vec![Vec::new(); contenders.len()];
        for turn in 0..rounds * TURNS {
            // Both the contender that goes first and the process that each contender uses rotate from turn to turn.
            for position in 0..contenders.len() {
                let index = (position + turn) % contenders.len();
                let process = &mut processes[index][turn % PROCESSES];
                times[index].push(load.run_turn(contenders[index], process));
            }
        }
        times
    })
}

/// Returns a function that reads the CPU time of a single-threaded process, or `None` if this system does not report
/// it. The time is exact while the process is not running, which holds if it shares a core with the caller.
pub(crate) fn cpu_clock(process: u32) -> Option<impl Fn() -> Duration> {
    let file = File::open(format!("/proc/{process}/schedstat")).ok()?;
    Some(move || {
        let mut buffer = [0; 64];
        let length = file.read_at(&mut buffer, 0).expect("the process is alive");
        let text = str::from_utf8(&buffer[..length]).expect("schedstat is text");
        let (nanos, _) = text.split_once(' ').expect("schedstat has several fields");
        Duration::from_nanos(nanos.parse().expect("the first field is the CPU time"))
    })
}

/// Returns whether this system supports both [`pinned`] and [`cpu_clock`].
pub(crate) fn can_measure_cpu_time() -> bool {
    pinned(|| cpu_clock(std::process::id())).flatten().is_some()
}

/// Runs `measure` on a thread that is pinned to one core, which the processes that it starts inherit. Returns `None` if
/// this system cannot pin threads.
pub(crate) fn pinned<T: Send>(measure: impl FnOnce() -> T + Send) -> Option<T> {
    thread::scope(|scope| {
        let measurement = scope.spawn(|| {
            pin()?;
            Some(measure())
        });
        measurement.join().expect("every reply is correct")
    })
}

/// Pins the calling thread to the core that it is running on.
#[cfg(target_os = "linux")]
fn pin() -> Option<()> {
    let mut cores = rustix::thread::CpuSet::new();
    cores.set(rustix::thread::sched_getcpu());
    rustix::thread::sched_setaffinity(None, &cores).ok()
}

#[cfg(not(target_os = "linux"))]
fn pin() -> Option<()> {
    None
}
