//! Builds the seccomp filters that decide whether each system call is trapped, fails immediately, or runs untraced.

use std::ops::Range;
use std::sync::OnceLock;

use libc::sock_filter;

use super::syscalls::{self, Support, Syscall, Test, Trap};
use crate::ptrace::host::registers::calls;
use crate::ptrace::host::{registers, system};

/// Offsets in `seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ADDRESS: u32 = 8;
/// The offset of the first argument. Each argument takes two 32-bit words, the low one first.
const ARGUMENTS: u32 = 16;
const ARGUMENT_BYTES: u32 = 8;
/// The offset of the high word within a 64-bit field of `seccomp_data`.
const HIGH_WORD: u32 = 4;

pub(super) const STDIN: u32 = libc::STDIN_FILENO.cast_unsigned();
pub(super) const STDOUT: u32 = libc::STDOUT_FILENO.cast_unsigned();
pub(super) const STDERR: u32 = libc::STDERR_FILENO.cast_unsigned();
/// Tests whether a call's first argument is stdout or stderr.
const IS_OUTPUT: Test = Test::Is(0, &[STDOUT, STDERR]);
/// The distance of a jump to the next instruction. Any other distance is a number of instructions to skip.
const NEXT: u8 = 0;

const TRAP: u32 = libc::SECCOMP_RET_TRACE;
const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;
/// The action for the calls of another architecture, whose numbers the tracer would misread.
const FOREIGN: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();

/// The system calls with which programs write their messages.
pub(crate) const WRITES: [libc::c_long; 2] = [libc::SYS_write, libc::SYS_writev];
/// The system calls that create threads and processes.
pub(super) const SPAWNS: [libc::c_long; 4] = [libc::SYS_clone, libc::SYS_clone3, calls::SYS_fork, calls::SYS_vfork];
/// The event message of a stop that happens only because writes are observed.
pub(crate) const OBSERVED_ONLY: u32 = 1;
/// The event message of a stop that happens only because calls are logged.
pub(super) const LOGGED_ONLY: u32 = 2;

/// The calls that a filter traps in order to simulate them.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Base {
    /// Like `Pace`, for power failures. [`SPAWNS`] are trapped too, so that a process can first add [`for_stdout`].
    Disk,
    /// All writes are trapped except for `write` to stdout, which is too frequent. Redirecting stdout is trapped.
    Pace,
    /// Like `Pace`, but stderr is treated like stdout, because writing to it takes no virtual time.
    Plain,
}

impl Base {
    /// Returns the file descriptors to which `write` is not trapped.
    pub(crate) const fn outputs(self) -> &'static [u32] {
        match self {
            Self::Disk | Self::Pace => &[STDOUT],
            Self::Plain => &[STDOUT, STDERR],
        }
    }
}

/// The properties of a run that determine its filter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) base: Base,
    /// Whether the remaining writes to stdout and stderr are trapped too, for the observer.
    pub(crate) is_observed: bool,
    /// Whether all remaining calls are trapped too, for the log.
    pub(crate) is_logged: bool,
    /// Whether the system lacks namespaces. See [`Trap::SharedHost`].
    pub(crate) shares_host: bool,
}

impl Settings {
    /// The number of different settings: three bases, and three flags.
    const COUNT: usize = 3 * 2 * 2 * 2;

    /// Returns a number below [`Settings::COUNT`] that identifies the settings.
    fn index(self) -> usize {
        let Self { base, is_observed, is_logged, shares_host } = self;
        ((base as usize) << 3)
            | (usize::from(is_observed) << 2)
            | (usize::from(is_logged) << 1)
            | usize::from(shares_host)
    }
}

/// Returns the filter for a run.
pub(crate) fn for_run(settings: Settings) -> &'static [sock_filter] {
    static FILTERS: [OnceLock<Vec<sock_filter>>; Settings::COUNT] = [const { OnceLock::new() }; Settings::COUNT];
    FILTERS[settings.index()].get_or_init(|| build(settings))
}

/// Builds a filter that refuses the calls of other architectures, and otherwise runs the rule for the call's number.
fn build(settings: Settings) -> Vec<sock_filter> {
    let refusal = vec![end(FOREIGN)];
    let skip_refusal_if_native =
        vec![load(ARCHITECTURE), is_equal(registers::ARCHITECTURE, distance(refusal.len()), NEXT)];
    [skip_refusal_if_native, refusal, vec![load(NUMBER)], binary_search(&rules_by_number(settings))].concat()
}

/// Returns the rules for all system calls, each with the first of the consecutive numbers to which it applies.
fn rules_by_number(settings: Settings) -> Vec<(u32, Vec<sock_filter>)> {
    // The added row stands for all numbers beyond the table.
    let rows = syscalls::by_number().iter().chain([&None]);
    let mut rules: Vec<_> = (0..).zip(rows).map(|(number, row)| (number, rule(number, *row, settings))).collect();
    rules.dedup_by(|(_, next), (_, previous)| is_same_code(next, previous));
    rules
}

/// Builds instructions that run `code` only if the loaded word equals `value`.
fn if_equal(value: u32, code: &[sock_filter]) -> Vec<sock_filter> {
    [&[is_equal(value, NEXT, distance(code.len()))], code].concat()
}

fn is_same_code(one: &[sock_filter], other: &[sock_filter]) -> bool {
    let fields = |it: &sock_filter| (it.code, it.jt, it.jf, it.k);
    one.iter().map(fields).eq(other.iter().map(fields))
}

/// Returns a filter that traps the remaining ways to write to stdout and stderr, to be installed on top of the first
/// filter.
pub(super) fn for_stdout() -> Vec<sock_filter> {
    let number = |call| u32::try_from(call).expect("system call numbers are small");
    [
        vec![load(NUMBER)],
        if_equal(number(libc::SYS_tee), &[end(TRAP)]),
        if_equal(number(libc::SYS_vmsplice), &[end(TRAP)]),
        if_equal(number(libc::SYS_write), &end_if(TRAP, &[IS_OUTPUT], Base::Plain)),
        vec![end(ALLOW)],
    ]
    .concat()
}

/// Builds the instructions that decide about one system call. A call without a row is always trapped.
fn rule(number: u32, row: Option<&Syscall>, settings: Settings) -> Vec<sock_filter> {
    let Some(row) = row else { return vec![end(TRAP)] };
    let mut code = Vec::new();
    if i64::from(number) == libc::SYS_execve {
        code.extend(allow_first_execve());
    }
    if let Trap::If(cases) = row.trap {
        code.extend(conditional_traps(number, cases, settings));
    }

    let final_action = match row.trap {
        Trap::Always => TRAP,
        Trap::SharedHost if settings.shares_host => TRAP,
        Trap::Never | Trap::SharedHost | Trap::If(_) => fallback_action(number, row, settings),
    };
    code.push(end(final_action));
    code
}

/// Builds instructions that trap a call if all tests of one of `cases` hold, or else if the observer must see the call.
fn conditional_traps(number: u32, cases: &[&[Test]], settings: Settings) -> Vec<sock_filter> {
    let mut code: Vec<_> = cases.iter().flat_map(|tests| end_if(TRAP, tests, settings.base)).collect();
    if settings.is_observed && WRITES.contains(&number.into()) {
        code.extend(end_if(TRAP | OBSERVED_ONLY, &[IS_OUTPUT], settings.base));
    }
    code
}

/// Returns the action for a call whose row does not ask for a trap. The log must also see the calls that fail.
fn fallback_action(number: u32, row: &Syscall, settings: Settings) -> u32 {
    if matches!(settings.base, Base::Disk) && SPAWNS.contains(&number.into()) {
        TRAP
    } else if settings.is_logged {
        TRAP | LOGGED_ONLY
    } else if let Support::Fails(errno) = row.support {
        libc::SECCOMP_RET_ERRNO | errno.cast_unsigned()
    } else {
        ALLOW
    }
}

/// Builds instructions that return `action` if all `tests` hold, and otherwise continue after their end.
fn end_if(action: u32, tests: &[Test], base: Base) -> Vec<sock_filter> {
    // The code is built backwards, because a test that fails must skip all that follows it.
    let mut code = vec![end(action)];
    for test in tests.iter().rev() {
        code = [check(*test, distance(code.len()), base), code].concat();
    }
    code
}

/// Builds instructions that continue after their end if `test` holds, and otherwise skip `skip_on_failure` more.
fn check(test: Test, skip_on_failure: u8, base: Base) -> Vec<sock_filter> {
    match test {
        Test::Is(index, values) => is_among(index, values, NEXT, skip_on_failure),
        Test::IsNotOutput(index) => is_among(index, base.outputs(), skip_on_failure, NEXT),
        Test::Within(index, first, last) => is_within(argument(index), first..last + 1, skip_on_failure),
        Test::HasAny(index, bits) => vec![load(argument(index)), has_any(bits, NEXT, skip_on_failure)],
        Test::Lacks(index, bits) => vec![load(argument(index)), has_any(bits, skip_on_failure, NEXT)],
        Test::IsNotNull(index) => {
            // The high word matters only if the low word is zero.
            let high_word = [load(argument(index) + HIGH_WORD), is_equal(0, skip_on_failure, NEXT)];
            let low_word = [load(argument(index)), is_equal(0, NEXT, distance(high_word.len()))];
            [low_word, high_word].concat()
        }
    }
}

/// Builds instructions that continue after their end if the word at `offset` in `seccomp_data` is in `range`, and
/// otherwise skip `skip_on_failure` more instructions.
fn is_within(offset: u32, range: Range<u32>, skip_on_failure: u8) -> Vec<sock_filter> {
    // A value below the range must also skip the second comparison.
    vec![
        load(offset),
        is_at_least(range.start, NEXT, skip_on_failure + 1),
        is_at_least(range.end, skip_on_failure, NEXT),
    ]
}

/// Builds BPF instructions that test whether the call's argument `index` is one of `values`. They then skip `if_found`
/// or `otherwise` instructions of the code that follows them.
fn is_among(index: u32, values: &[u32], if_found: u8, otherwise: u8) -> Vec<sock_filter> {
    let mut code = vec![load(argument(index))];
    for (position, value) in values.iter().enumerate() {
        // A match skips the later comparisons and the final jump.
        let to_end = distance(values.len() - position);
        code.push(is_equal(*value, to_end + if_found, NEXT));
    }
    code.push(jump(otherwise.into()));
    code
}

/// Allows the `execve` with which the node's own program is started, because it comes before the tracer can handle
/// traps. That call is recognized by its address, which is in this process's C library.
fn allow_first_execve() -> Vec<sock_filter> {
    /// How far the instruction that makes the call may be from the start of the library's function, in bytes.
    const MAX_DISTANCE: u32 = 1 << 16;
    let address = system::execve_address();
    let high_word = (address >> u32::BITS) as u32;
    let low_word = address as u32;
    let near_low_word = low_word.saturating_sub(MAX_DISTANCE)..low_word.saturating_add(MAX_DISTANCE);

    let allow = vec![end(ALLOW)];
    let allow_if_near = [is_within(ADDRESS, near_low_word, distance(allow.len())), allow].concat();
    [vec![load(ADDRESS + HIGH_WORD)], if_equal(high_word, &allow_if_near)].concat()
}

fn distance(instructions: usize) -> u8 {
    u8::try_from(instructions).expect("a rule has few instructions")
}

const fn argument(index: u32) -> u32 {
    ARGUMENTS + ARGUMENT_BYTES * index
}

fn is_equal(value: u32, if_true: u8, if_false: u8) -> sock_filter {
    instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, if_true, if_false, value)
}

fn is_at_least(value: u32, if_true: u8, if_false: u8) -> sock_filter {
    instruction(libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K, if_true, if_false, value)
}

fn has_any(bits: i32, if_true: u8, if_false: u8) -> sock_filter {
    instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, if_true, if_false, bits.cast_unsigned())
}

/// Builds a binary search that runs the rule for the loaded system call number. Each rule applies from its number up to
/// the number of the next rule.
fn binary_search(rules: &[(u32, Vec<sock_filter>)]) -> Vec<sock_filter> {
    if let [(_, rule)] = rules {
        return rule.clone();
    }
    let (low_rules, high_rules) = rules.split_at(rules.len() / 2);
    let (first_high_number, _) = high_rules[0];
    let low_code = binary_search(low_rules);
    let high_code = binary_search(high_rules);

    // Conditional jumps have only 8-bit offsets, so high numbers take an unconditional jump, which low numbers skip.
    let jump_to_high = jump(u32::try_from(low_code.len()).expect("a filter has few instructions"));
    [vec![is_at_least(first_high_number, NEXT, 1), jump_to_high], low_code, high_code].concat()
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
    use crate::ptrace::blocking::pids;
    use crate::ptrace::machine::interfaces::INTERFACE_REQUESTS;

    fn filter(base: Base, is_observed: bool) -> &'static [sock_filter] {
        for_run(Settings { base, is_observed, is_logged: false, shares_host: false })
    }

    /// Interprets the default filter as the kernel would, and returns its action.
    fn run(architecture: u32, number: u32, arguments: [i64; 6]) -> u32 {
        run_filter(filter(Base::Plain, false), architecture, number, arguments)
    }

    #[expect(clippy::cast_sign_loss, reason = "BPF loads arguments as unsigned 32-bit halves")]
    fn run_filter(filter: &[sock_filter], architecture: u32, number: u32, arguments: [i64; 6]) -> u32 {
        let mut position = 0;
        let mut value = 0;
        loop {
            let sock_filter { code, jt, jf, k } = filter[position];
            position += 1;
            let jump = |condition| usize::from(if condition { jt } else { jf });
            match u32::from(code) {
                code if code == libc::BPF_LD | libc::BPF_W | libc::BPF_ABS => {
                    value = match k {
                        NUMBER => number,
                        ARCHITECTURE => architecture,
                        ADDRESS..ARGUMENTS => 0,
                        _ => {
                            let argument = arguments[((k - ARGUMENTS) / ARGUMENT_BYTES) as usize];
                            let is_high_word = k % ARGUMENT_BYTES == HIGH_WORD;
                            if is_high_word { (argument >> u32::BITS) as u32 } else { argument as u32 }
                        }
                    };
                }
                code if code == libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K => position += jump(value == k),
                code if code == libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K => position += jump(value >= k),
                code if code == libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K => position += jump(value & k != 0),
                code if code == libc::BPF_JMP | libc::BPF_JA => {
                    position += k as usize;
                }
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
                let filter = for_run(Settings { base: Base::Plain, is_observed: false, is_logged: false, shares_host });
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
        let shared = libc::MAP_SHARED.into();
        let private = libc::MAP_PRIVATE.into();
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
