//! Builds the seccomp filters that decide whether each system call is trapped, fails immediately, or runs untraced.

use std::sync::OnceLock;

use libc::sock_filter;

use super::classes::{self, Class};
use super::interfaces::INTERFACE_REQUESTS;
use super::registers::{self, calls};
use super::{pids, system};

/// Offsets in `seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ADDRESS: u32 = 8;
/// The offset of the first argument. Each argument takes two 32-bit words, the low one first.
const ARGUMENTS: u32 = 16;

/// The filter action for unsupported system calls.
const MISSING: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();

/// The system calls with which programs write their messages.
pub(super) const WRITES: [libc::c_long; 2] = [libc::SYS_write, libc::SYS_writev];
/// The event message of a stop that happens only because writes are observed.
pub(super) const OBSERVED_ONLY: u32 = 1;

/// The calls that a filter traps in order to simulate them.
#[derive(Debug, Clone, Copy)]
pub(super) enum Base {
    /// All writes are trapped, so that they can be recorded for power failures.
    Disk,
    /// All writes are trapped except for `write` to stdout, which is too frequent. Redirecting stdout is trapped.
    Pace,
    /// Like `Pace`, but stderr is treated like stdout, because writing to it takes no virtual time.
    Plain,
}

/// Returns a filter. If `is_observed` is set, it also traps all remaining writes to stdout. If `shares_host` is set, it
/// also traps the calls in [`Class::Shared`].
pub(super) fn of(base: Base, is_observed: bool, shares_host: bool) -> &'static [sock_filter] {
    static FILTERS: [OnceLock<Vec<sock_filter>>; 12] = [const { OnceLock::new() }; 12];
    FILTERS[4 * base as usize + 2 * usize::from(is_observed) + usize::from(shares_host)].get_or_init(|| {
        let mut exceptions = shares_host.then(execve_rule).unwrap_or_default();
        if !matches!(base, Base::Disk) {
            let also = if matches!(base, Base::Plain) { 2 } else { 1 };
            exceptions.extend(is_observed.then(|| observed_rule(libc::SYS_write)).into_iter().flatten());
            exceptions.extend(by_arguments(libc::SYS_write, &[load(argument(0)), is(1, 2, 0), is(also, 1, 0)]));
            for call in [calls::SYS_dup2, libc::SYS_dup3].into_iter().filter(|call| *call >= 0) {
                exceptions.extend(by_arguments(call, &[load(argument(1)), is(1, 1, 0), is(also, 0, 1)]));
            }
        }
        filter(&exceptions, shares_host)
    })
}

/// Returns a filter that traps `write` to stdout and stderr, to be installed on top of the first filter.
pub(super) fn for_stdout() -> Vec<sock_filter> {
    let rule = by_arguments(libc::SYS_write, &[load(argument(0)), is(1, 1, 0), is(2, 0, 1)]);
    [&[load(NUMBER)], &rule[..], &[end(libc::SECCOMP_RET_ALLOW)]].concat()
}

/// Traps a call for the observer if it writes to stdout. Other calls go on to the next rule.
fn observed_rule(call: libc::c_long) -> [sock_filter; 5] {
    let call = u32::try_from(call).expect("system call numbers are small");
    [is(call, 0, 4), load(argument(0)), is(1, 0, 1), end(libc::SECCOMP_RET_TRACE | OBSERVED_ONLY), load(NUMBER)]
}

/// Builds a filter that checks `exceptions` first and handles all other calls by class.
fn filter(exceptions: &[sock_filter], shares_host: bool) -> Vec<sock_filter> {
    let mut filter = vec![load(ARCHITECTURE), is(registers::ARCHITECTURE, 1, 0), end(MISSING), load(NUMBER)];
    filter.extend(exceptions);
    filter.extend(ioctl_rule());
    filter.extend(fcntl_rule());
    filter.extend(mmap_rule());
    filter.extend(choose(&ranges(shares_host)));
    filter
}

/// Builds a rule for one system call. The call is trapped if `tests` fall through, and allowed if they jump over the
/// instruction that follows them.
fn by_arguments(call: libc::c_long, tests: &[sock_filter]) -> Vec<sock_filter> {
    let length = u8::try_from(tests.len() + 2).expect("a rule has few instructions");
    let head = [is(u32::try_from(call).expect("system call numbers are small"), 0, length)];
    [&head, tests, &[end(libc::SECCOMP_RET_TRACE), end(libc::SECCOMP_RET_ALLOW)]].concat()
}

/// Traps `ioctl` only for the requests that ask how much data a socket has queued, or that concern network interfaces.
fn ioctl_rule() -> Vec<sock_filter> {
    let [input, output] =
        [libc::FIONREAD, libc::TIOCOUTQ].map(|request| u32::try_from(request).expect("requests have 32 bits"));
    let (first, last) = INTERFACE_REQUESTS.into_inner();
    let tests =
        [load(argument(1)), is(input, 3, 0), is(output, 2, 0), is_at_least(first, 0, 2), is_at_least(last + 1, 1, 0)];
    by_arguments(libc::SYS_ioctl, &tests)
}

/// Traps `fcntl` only for the commands that involve a PID.
fn fcntl_rule() -> Vec<sock_filter> {
    let commands =
        (0..).zip(pids::COMMANDS).map(|(left, command)| is(command.cast_unsigned(), left, u8::from(left == 0)));
    let mut tests: Vec<_> = commands.chain([load(argument(1))]).collect();
    tests.reverse();
    by_arguments(libc::SYS_fcntl, &tests)
}

/// Traps `mmap` only if the mapping is shared and writable.
fn mmap_rule() -> Vec<sock_filter> {
    let has =
        |flag: i32, if_not| instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 0, if_not, flag.cast_unsigned());
    by_arguments(
        libc::SYS_mmap,
        &[load(argument(3)), has(libc::MAP_SHARED, 3), load(argument(2)), has(libc::PROT_WRITE, 1)],
    )
}

/// Traps `execve`, except for the call with which the node's own program is started. That call comes before the tracer
/// can handle traps. It is recognized by its address, which is in this process's C library.
fn execve_rule() -> Vec<sock_filter> {
    const MAX_DISTANCE: u32 = 1 << 16;
    let (high, low) = ((system::execve_address() >> 32) as u32, system::execve_address() as u32);
    let (first, end) = (low.saturating_sub(MAX_DISTANCE), low.saturating_add(MAX_DISTANCE));
    let tests = [load(ADDRESS + 4), is(high, 0, 3), load(ADDRESS), is_at_least(first, 0, 1), is_at_least(end, 0, 1)];
    by_arguments(libc::SYS_execve, &tests)
}

const fn argument(index: u32) -> u32 {
    ARGUMENTS + 8 * index
}

fn is(value: u32, if_true: u8, if_false: u8) -> sock_filter {
    instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, if_true, if_false, value)
}

fn is_at_least(value: u32, if_true: u8, if_false: u8) -> sock_filter {
    instruction(libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K, if_true, if_false, value)
}

/// Returns the filter action for a class.
fn action(class: Class, shares_host: bool) -> u32 {
    match class {
        Class::Shared if shares_host => libc::SECCOMP_RET_TRACE,
        Class::Waits | Class::Time | Class::Random | Class::Pids | Class::Files | Class::Machine | Class::Disk => {
            libc::SECCOMP_RET_TRACE
        }
        Class::Untrapped | Class::Shared | Class::Harmless => libc::SECCOMP_RET_ALLOW,
        Class::Missing => MISSING,
    }
}

/// Returns the ranges of system call numbers that share an action, as pairs of the first number and the action.
fn ranges(shares_host: bool) -> Vec<(u32, u32)> {
    let mut ranges = vec![(0, MISSING)];
    let mut expected = 0;
    for (number, class) in classes::all() {
        let number = u32::try_from(number).expect("system call numbers are small");
        if number > expected {
            ranges.push((expected, MISSING));
        }
        ranges.push((number, action(class, shares_host)));
        expected = number + 1;
    }
    ranges.push((expected, MISSING));
    ranges.dedup_by(|next, last| {
        // If two ranges start at the same number, the later one wins.
        let is_same = next.0 == last.0;
        if is_same {
            *last = *next;
        }
        is_same || next.1 == last.1
    });
    ranges
}

/// Builds a binary search over `ranges` that returns the action for the loaded system call number.
fn choose(ranges: &[(u32, u32)]) -> Vec<sock_filter> {
    if let [(_, action)] = ranges {
        return vec![end(*action)];
    }
    let (low, high) = ranges.split_at(ranges.len() / 2);
    let above = high[0].0;
    let (low, high) = (choose(low), choose(high));
    // Conditional jumps have only 8-bit offsets, so an unconditional jump covers the distance.
    let far = u32::try_from(low.len()).expect("a filter has few instructions");
    let jumps = [is_at_least(above, 0, 1), instruction(libc::BPF_JMP | libc::BPF_JA, 0, 0, far)];
    jumps.into_iter().chain(low).chain(high).collect()
}

fn load(offset: u32) -> sock_filter {
    instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, offset)
}

fn end(action: u32) -> sock_filter {
    instruction(libc::BPF_RET | libc::BPF_K, 0, 0, action)
}

fn instruction(code: u32, if_true: u8, if_false: u8, operand: u32) -> sock_filter {
    sock_filter { code: u16::try_from(code).expect("BPF opcodes have 16 bits"), jt: if_true, jf: if_false, k: operand }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Interprets the default filter as the kernel would, and returns its action.
    fn run(architecture: u32, number: u32, arguments: [i64; 6]) -> u32 {
        run_filter(of(Base::Plain, false, false), architecture, number, arguments)
    }

    #[expect(clippy::cast_sign_loss, reason = "BPF loads arguments as unsigned 32-bit halves")]
    fn run_filter(filter: &[sock_filter], architecture: u32, number: u32, arguments: [i64; 6]) -> u32 {
        let (mut at, mut value) = (0, 0);
        loop {
            let sock_filter { code, jt, jf, k } = filter[at];
            at += 1;
            let jump = |condition| usize::from(if condition { jt } else { jf });
            match u32::from(code) {
                code if code == libc::BPF_LD | libc::BPF_W | libc::BPF_ABS => {
                    value = match k {
                        NUMBER => number,
                        ARCHITECTURE => architecture,
                        _ => (arguments[(k - ARGUMENTS) as usize / 8] >> (k % 8 * 8)) as u32,
                    };
                }
                code if code == libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K => at += jump(value == k),
                code if code == libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K => at += jump(value >= k),
                code if code == libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K => at += jump(value & k != 0),
                code if code == libc::BPF_JMP | libc::BPF_JA => at += usize::try_from(k).expect("the value is small"),
                code if code == libc::BPF_RET | libc::BPF_K => return k,
                code => panic!("instruction {code}"),
            }
        }
    }

    #[test]
    fn each_call_gets_the_action_of_its_class_and_unknown_calls_fail() {
        let classes = classes::all();
        // System call numbers in the x32 ABI have bit 30 set.
        for number in (0..1_000).chain([0x4000_0000, 0x4000_0001, u32::MAX]) {
            let expected = classes.get(&i64::from(number)).map_or(MISSING, |class| action(*class, false));
            assert_eq!(
                run(registers::ARCHITECTURE, number, [0, libc::F_GETLK.into(), 0, 0, 0, 0]),
                expected,
                "call {number}"
            );
        }
        assert_eq!(run(registers::ARCHITECTURE ^ 1, 0, [0; 6]), MISSING, "a call of another architecture");
    }

    #[test]
    fn only_writes_to_stdout_and_stderr_are_ever_left_untrapped() {
        let write = u32::try_from(libc::SYS_write).expect("the value is small");
        for (base, expected) in
            [(Base::Disk, [true; 3]), (Base::Pace, [false, true, true]), (Base::Plain, [false, false, true])]
        {
            let filter = of(base, false, false);
            let action = |descriptor| run_filter(filter, registers::ARCHITECTURE, write, [descriptor, 0, 0, 0, 0, 0]);
            assert_eq!([1, 2, 3].map(|descriptor| action(descriptor) == libc::SECCOMP_RET_TRACE), expected);
        }
    }

    #[test]
    fn observing_traps_every_write_to_stdout_and_marks_the_added_stops() {
        for base in [Base::Plain, Base::Pace, Base::Disk] {
            for (call, descriptor) in (0..500).flat_map(|call| [(call, 1), (call, 2)]) {
                let [usual, observed] = [false, true].map(|is_observed| {
                    run_filter(of(base, is_observed, false), registers::ARCHITECTURE, call, [descriptor, 0, 0, 0, 0, 0])
                });
                let is_added = WRITES.contains(&call.into()) && descriptor == 1 && usual == libc::SECCOMP_RET_ALLOW;
                assert_eq!(observed, if is_added { libc::SECCOMP_RET_TRACE | OBSERVED_ONLY } else { usual }, "{call}");
            }
        }
    }

    #[test]
    fn frequent_calls_are_trapped_only_with_relevant_arguments() {
        let stops = |call: i64, arguments| {
            run(registers::ARCHITECTURE, u32::try_from(call).expect("the value is small"), arguments)
                == libc::SECCOMP_RET_TRACE
        };
        for command in 0..20 {
            let expected = pids::COMMANDS.contains(&command);
            assert_eq!(stops(libc::SYS_fcntl, [3, command.into(), 0, 0, 0, 0]), expected, "command {command}");
        }
        for (request, expected) in [(libc::FIONREAD, true), (libc::TIOCOUTQ, true), (libc::TCGETS, false)] {
            assert_eq!(stops(libc::SYS_ioctl, [3, (request as u32).into(), 0, 0, 0, 0]), expected, "request {request}");
        }
        let (shared, private) = (libc::MAP_SHARED.into(), libc::MAP_PRIVATE.into());
        for (access, kind, expected) in [(3, shared, true), (1, shared, false), (3, private, false)] {
            assert_eq!(stops(libc::SYS_mmap, [0, 1, access, kind, 3, 0]), expected, "{access} {kind}");
        }
        let (first, last) = INTERFACE_REQUESTS.into_inner();
        for (request, expected) in [(first - 1, false), (first, true), (last, true), (last + 1, false)] {
            assert_eq!(stops(libc::SYS_ioctl, [3, request.into(), 0, 0, 0, 0]), expected, "{request}");
        }
    }
}
