//! Watches a running thread through `/proc` for the signs of a stall.

use std::time::Instant;

use libc::pid_t;

use gossip_gloomers_runtime::time::Duration;

use crate::ptrace::host::proc_text::read_proc_text;

/// The CPU time after which a thread that makes no trapped system call is first examined, and preempted if it spins.
/// The time until the next examination doubles.
pub(crate) const SPIN_CPU: Duration = Duration::from_millis(100);
/// The number of consecutive checks that must find a thread asleep in the kernel before the tracer moves on without it.
const ASLEEP_CHECKS: u32 = 2;
/// The letters in `/proc/PID/stat` for interruptible sleep, uninterruptible sleep, and a thread that has terminated.
const ASLEEP: char = 'S';
const IN_DEVICE_WAIT: char = 'D';
const ZOMBIE: char = 'Z';

/// The signs of a stall that a running thread has shown since it was resumed.
pub(super) struct StallWatch {
    /// The number of consecutive checks that have found the thread asleep.
    asleep_checks: u32,
    /// When the thread was first found waiting for a device.
    device_wait_start: Option<Instant>,
    /// The real time from then until the thread was last found waiting for a device.
    pub(super) device_wait: Duration,
    /// The thread's CPU time from which the length of its computation is measured.
    computation_start: Option<Duration>,
    /// The length of the computation at the latest sample.
    pub(super) computed: Duration,
    /// The length of the computation at which the thread is examined next. It is at least `SPIN_CPU`.
    next_examination: Duration,
}

impl StallWatch {
    pub(super) const fn new() -> Self {
        Self {
            asleep_checks: 0,
            device_wait_start: None,
            device_wait: Duration::ZERO,
            computation_start: None,
            computed: Duration::ZERO,
            next_examination: SPIN_CPU,
        }
    }

    /// Updates how long the thread has slept, waited for a device and computed.
    pub(super) fn record(&mut self, sample: &SchedulerSample) {
        self.asleep_checks = if sample.is_asleep() { self.asleep_checks + 1 } else { 0 };

        if sample.state == IN_DEVICE_WAIT {
            #[expect(clippy::disallowed_methods, reason = "real devices work in real time")]
            let now = Instant::now();
            let wait_start = *self.device_wait_start.get_or_insert(now);
            self.device_wait = now - wait_start;
        }

        let computation_start = *self.computation_start.get_or_insert(sample.cpu_time);
        self.computed = sample.cpu_time.saturating_sub(computation_start);
    }

    /// Records that the thread has run since the latest sample.
    pub(super) const fn record_awake(&mut self) {
        self.asleep_checks = 0;
    }

    pub(super) const fn stays_asleep(&self) -> bool {
        self.asleep_checks >= ASLEEP_CHECKS
    }

    pub(super) fn is_examination_due(&self) -> bool {
        self.computed >= self.next_examination
    }

    /// Doubles the time until the next examination. The last one comes when the `patience` runs out.
    pub(super) fn schedule_examination(&mut self, patience: Duration) {
        self.next_examination = patience.min(2 * self.next_examination);
    }

    /// Moves the start of the computation forward, so that the CPU time of an examination does not count.
    pub(super) fn discount_examination(&mut self, sample_after: Option<SchedulerSample>) {
        self.computation_start = sample_after.map(|sample| sample.cpu_time.saturating_sub(self.computed));
    }

    /// Returns one step for each `SPIN_CPU` of computation up to the examination that is due.
    pub(super) const fn busy_steps(&self) -> u32 {
        (self.next_examination.as_millis() / SPIN_CPU.as_millis()) as u32
    }
}

/// A thread's state and CPU time, as the kernel's scheduler reports them.
pub(super) struct SchedulerSample {
    /// A letter such as [`ASLEEP`].
    state: char,
    cpu_time: Duration,
}

impl SchedulerSample {
    /// Returns `None` if the thread has exited.
    pub(super) fn read(pid: pid_t, tid: pid_t) -> Option<Self> {
        let folder = format!("/proc/{pid}/task/{tid}");
        // The file has the form `ID (COMMAND) STATE ...`, and the command may contain any character.
        let stat = read_proc_text(format!("{folder}/stat")).ok()?;
        let (_, fields) = stat.rsplit_once(") ")?;
        let state = fields.chars().next()?;

        let schedstat = read_proc_text(format!("{folder}/schedstat")).ok()?;
        let cpu_time_ns = schedstat.split(' ').next()?.parse().ok()?;
        Some(Self { state, cpu_time: Duration::from_nanos(cpu_time_ns) })
    }

    pub(super) const fn is_asleep(&self) -> bool {
        self.state == ASLEEP
    }

    pub(super) const fn is_zombie(&self) -> bool {
        self.state == ZOMBIE
    }
}

/// The system call in which a thread is blocked.
#[derive(Clone, Copy)]
pub(super) struct BlockedCall {
    pub(super) number: i64,
    pub(super) first_argument: u64,
}

impl BlockedCall {
    /// Reads the call in which a thread is blocked. Returns `None` if the thread is running or has exited.
    pub(super) fn read(pid: pid_t, tid: pid_t) -> Option<Self> {
        let text = read_proc_text(format!("/proc/{pid}/task/{tid}/syscall")).ok()?;
        // The file starts with the call's number in decimal, followed by its arguments in hexadecimal.
        let mut words = text.split(' ');
        let number = words.next()?.parse().ok()?;
        let first_argument = u64::from_str_radix(words.next()?.trim_start_matches("0x"), 16).ok()?;
        Some(Self { number, first_argument })
    }
}
