//! Builds the seccomp filters that decide whether each system call is trapped, fails immediately, or runs untraced.

use std::sync::OnceLock;

use libc::sock_filter;

use super::registers::calls;
use super::syscalls::{self, Support, Syscall, Test, Trap};
use super::{registers, system};

/// Offsets in `seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ADDRESS: u32 = 8;
/// The offset of the first argument. Each argument takes two 32-bit words, the low one first.
const ARGUMENTS: u32 = 16;

const TRAP: u32 = libc::SECCOMP_RET_TRACE;
const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;
/// The action for the calls of another architecture, whose numbers the tracer would misread.
const FOREIGN: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();

/// The system calls with which programs write their messages.
pub(super) const WRITES: [libc::c_long; 2] = [libc::SYS_write, libc::SYS_writev];
/// The system calls that create threads and processes.
pub(super) const SPAWNS: [libc::c_long; 4] = [libc::SYS_clone, libc::SYS_clone3, calls::SYS_fork, calls::SYS_vfork];
/// The event message of a stop that happens only because writes are observed.
pub(super) const OBSERVED_ONLY: u32 = 1;
/// The event message of a stop that happens only because calls are logged.
pub(super) const LOGGED_ONLY: u32 = 2;

/// The calls that a filter traps in order to simulate them.
#[derive(Debug, Clone, Copy)]
pub(super) enum Base {
    /// Like `Pace`, for power failures. [`SPAWNS`] are trapped too, so that a process can first add [`for_stdout`].
    Disk,
    /// All writes are trapped except for `write` to stdout, which is too frequent. Redirecting stdout is trapped.
    Pace,
    /// Like `Pace`, but stderr is treated like stdout, because writing to it takes no virtual time.
    Plain,
}

impl Base {
    /// Returns the file descriptors to which `write` is not trapped.
    pub(super) const fn outputs(self) -> &'static [u32] {
        match self {
            Self::Disk | Self::Pace => &[1],
            Self::Plain => &[1, 2],
        }
    }
}

/// The properties of a run that determine its filter.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) base: Base,
    /// Whether the remaining writes to stdout and stderr are trapped too, for the observer.
    pub(super) is_observed: bool,
    /// Whether all remaining calls are trapped too, for the log.
    pub(super) is_logged: bool,
    /// Whether the system lacks namespaces. See [`Trap::SharedHost`].
    pub(super) shares_host: bool,
}

/// Returns the filter for a run.
pub(super) fn of(settings: Settings) -> &'static [sock_filter] {
    static FILTERS: [OnceLock<Vec<sock_filter>>; 24] = [const { OnceLock::new() }; 24];
    let Settings { base, is_observed, is_logged, shares_host } = settings;
    let index = [is_observed, is_logged, shares_host].iter().fold(base as usize, |sum, is| 2 * sum + usize::from(*is));
    FILTERS[index].get_or_init(|| {
        let rows = syscalls::by_number().iter().chain([&None]);
        let mut rules: Vec<_> = (0..).zip(rows).map(|(number, row)| (number, rule(number, *row, settings))).collect();
        let fields = |it: &sock_filter| (it.code, it.jt, it.jf, it.k);
        rules.dedup_by(|(_, next), (_, last)| next.iter().map(fields).eq(last.iter().map(fields)));
        let head = vec![load(ARCHITECTURE), is(registers::ARCHITECTURE, 1, 0), end(FOREIGN), load(NUMBER)];
        [head, choose(&rules)].concat()
    })
}

/// Returns a filter that traps the remaining ways to write to stdout and stderr, to be installed on top of the first
/// filter.
pub(super) fn for_stdout() -> Vec<sock_filter> {
    let rule = end_if(TRAP, &[Test::Is(0, &[1, 2])], Base::Plain);
    let [tee, vmsplice, write] = [libc::SYS_tee, libc::SYS_vmsplice, libc::SYS_write]
        .map(|number| u32::try_from(number).expect("system call numbers are small"));
    let head = vec![load(NUMBER), is(tee, 1, 0), is(vmsplice, 0, 1), end(TRAP), is(write, 0, distance(rule.len()))];
    [head, rule, vec![end(ALLOW)]].concat()
}

/// Builds the instructions that decide about one system call.
fn rule(number: u32, row: Option<&Syscall>, settings: Settings) -> Vec<sock_filter> {
    let Some(row) = row else { return vec![end(TRAP)] };
    let otherwise = if matches!(settings.base, Base::Disk) && SPAWNS.contains(&number.into()) {
        TRAP
    } else if settings.is_logged {
        TRAP | LOGGED_ONLY
    } else if let Support::Fails(errno) = row.support {
        libc::SECCOMP_RET_ERRNO | errno.cast_unsigned()
    } else {
        ALLOW
    };
    let mut rule = if i64::from(number) == libc::SYS_execve { allow_first_execve() } else { Vec::new() };
    match row.trap {
        Trap::Always => rule.push(end(TRAP)),
        Trap::SharedHost if settings.shares_host => rule.push(end(TRAP)),
        Trap::Never | Trap::SharedHost => rule.push(end(otherwise)),
        Trap::If(cases) => {
            rule.extend(cases.iter().flat_map(|tests| end_if(TRAP, tests, settings.base)));
            if settings.is_observed && WRITES.contains(&number.into()) {
                rule.extend(end_if(TRAP | OBSERVED_ONLY, &[Test::Is(0, &[1, 2])], settings.base));
            }
            rule.push(end(otherwise));
        }
    }
    rule
}

/// Builds instructions that return `action` if all `tests` hold, and otherwise continue after their end.
fn end_if(action: u32, tests: &[Test], base: Base) -> Vec<sock_filter> {
    tests.iter().rfold(vec![end(action)], |rest, test| [check(*test, distance(rest.len()), base), rest].concat())
}

/// Builds instructions that continue after their end if `test` holds, and otherwise skip `rest` more instructions.
fn check(test: Test, rest: u8, base: Base) -> Vec<sock_filter> {
    let is_among = |index, values: &[u32], wanted: bool| {
        let (if_found, otherwise) = if wanted { (0, rest) } else { (rest, 0) };
        let comparisons = (1..=distance(values.len())).rev().zip(values);
        let comparisons = comparisons.map(|(left, value)| is(*value, left + if_found, 0));
        [load(argument(index))].into_iter().chain(comparisons).chain([jump(otherwise.into())]).collect()
    };
    let has = |bits: i32, if_true, if_false| {
        instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, if_true, if_false, bits.cast_unsigned())
    };
    match test {
        Test::Is(index, values) => is_among(index, values, true),
        Test::IsNotOutput(index) => is_among(index, base.outputs(), false),
        Test::Within(index, first, last) => {
            vec![load(argument(index)), is_at_least(first, 0, rest + 1), is_at_least(last + 1, rest, 0)]
        }
        Test::HasAny(index, bits) => vec![load(argument(index)), has(bits, 0, rest)],
        Test::Lacks(index, bits) => vec![load(argument(index)), has(bits, rest, 0)],
        Test::IsNotNull(index) => vec![load(argument(index)), is(0, 0, 2), load(argument(index) + 4), is(0, rest, 0)],
    }
}

/// Allows the `execve` with which the node's own program is started, because it comes before the tracer can handle
/// traps. That call is recognized by its address, which is in this process's C library.
fn allow_first_execve() -> Vec<sock_filter> {
    const MAX_DISTANCE: u32 = 1 << 16;
    let (high, low) = ((system::execve_address() >> 32) as u32, system::execve_address() as u32);
    let (first, last) = (low.saturating_sub(MAX_DISTANCE), low.saturating_add(MAX_DISTANCE));
    vec![
        load(ADDRESS + 4),
        is(high, 0, 4),
        load(ADDRESS),
        is_at_least(first, 0, 2),
        is_at_least(last, 1, 0),
        end(ALLOW),
    ]
}

fn distance(instructions: usize) -> u8 {
    u8::try_from(instructions).expect("a rule has few instructions")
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

/// Builds a binary search that runs the rule for the loaded system call number. Each rule applies from its number up to
/// the number of the next rule.
fn choose(rules: &[(u32, Vec<sock_filter>)]) -> Vec<sock_filter> {
    if let [(_, rule)] = rules {
        return rule.clone();
    }
    let (low, high) = rules.split_at(rules.len() / 2);
    let above = high[0].0;
    let (low, high) = (choose(low), choose(high));
    // Conditional jumps have only 8-bit offsets, so an unconditional jump covers the distance.
    let far = u32::try_from(low.len()).expect("a filter has few instructions");
    [vec![is_at_least(above, 0, 1), jump(far)], low, high].concat()
}

fn jump(distance: u32) -> sock_filter {
    instruction(libc::BPF_JMP | libc::BPF_JA, 0, 0, distance)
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
    use crate::ptrace::interfaces::INTERFACE_REQUESTS;
    use crate::ptrace::pids;

    fn filter(base: Base, is_observed: bool) -> &'static [sock_filter] {
        of(Settings { base, is_observed, is_logged: false, shares_host: false })
    }

    /// Interprets the default filter as the kernel would, and returns its action.
    fn run(architecture: u32, number: u32, arguments: [i64; 6]) -> u32 {
        run_filter(filter(Base::Plain, false), architecture, number, arguments)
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
                        ADDRESS..ARGUMENTS => 0,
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
    fn each_call_gets_the_action_of_its_row_and_unknown_calls_are_trapped() {
        // System call numbers in the x32 ABI have bit 30 set.
        for number in (0..1_000).chain([0x4000_0000, 0x4000_0001, u32::MAX]) {
            for shares_host in [false, true] {
                let expected = match syscalls::find(number.into()).map(|row| (row.support, row.trap)) {
                    Some((Support::Fails(errno), _)) => libc::SECCOMP_RET_ERRNO | errno.cast_unsigned(),
                    Some((_, Trap::If(_))) => continue,
                    Some((_, Trap::SharedHost)) if shares_host => TRAP,
                    Some((_, Trap::Never | Trap::SharedHost)) => ALLOW,
                    Some((_, Trap::Always)) | None => TRAP,
                };
                let filter = of(Settings { base: Base::Plain, is_observed: false, is_logged: false, shares_host });
                assert_eq!(run_filter(filter, registers::ARCHITECTURE, number, [0; 6]), expected, "call {number}");
            }
        }
        assert_eq!(run(registers::ARCHITECTURE ^ 1, 0, [0; 6]), FOREIGN, "a call of another architecture");
    }

    #[test]
    fn only_writes_to_stdout_and_stderr_are_ever_left_untrapped() {
        let write = u32::try_from(libc::SYS_write).expect("the value is small");
        for (base, expected) in
            [(Base::Disk, [false, true, true]), (Base::Pace, [false, true, true]), (Base::Plain, [false, false, true])]
        {
            let filter = filter(base, false);
            let action = |descriptor| run_filter(filter, registers::ARCHITECTURE, write, [descriptor, 0, 0, 0, 0, 0]);
            assert_eq!([1, 2, 3].map(|descriptor| action(descriptor) == libc::SECCOMP_RET_TRACE), expected);
        }
    }

    #[test]
    fn observing_traps_every_write_to_stdout_and_stderr_and_marks_the_added_stops() {
        for base in [Base::Plain, Base::Pace, Base::Disk] {
            for (call, descriptor) in (0..500).flat_map(|call| [(call, 1), (call, 2), (call, 3)]) {
                let [usual, observed] = [false, true].map(|is_observed| {
                    run_filter(filter(base, is_observed), registers::ARCHITECTURE, call, [descriptor, 0, 0, 0, 0, 0])
                });
                let is_added = WRITES.contains(&call.into()) && descriptor < 3 && usual == libc::SECCOMP_RET_ALLOW;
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
        for (timeout, expected) in [(0, false), (8, true), (1 << 32, true)] {
            assert_eq!(stops(libc::SYS_semtimedop, [0, 0, 0, timeout, 0, 0]), expected, "timeout {timeout}");
        }
        for (persona, expected) in [(0, true), (libc::ADDR_NO_RANDOMIZE, false), (-1, false)] {
            assert_eq!(stops(libc::SYS_personality, [persona.into(), 0, 0, 0, 0, 0]), expected, "persona {persona}");
        }
        let (first, last) = INTERFACE_REQUESTS.into_inner();
        for (request, expected) in [(first - 1, false), (first, true), (last, true), (last + 1, false)] {
            assert_eq!(stops(libc::SYS_ioctl, [3, request.into(), 0, 0, 0, 0]), expected, "{request}");
        }
    }
}
