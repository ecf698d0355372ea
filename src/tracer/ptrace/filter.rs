//! Which system calls stop, which fail at once, and which run untouched: a seccomp filter, made from their classes.

use std::sync::LazyLock;

use libc::sock_filter;

use super::classes::{self, Class};
use super::{numbers, registers};

/// Offsets in `seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
/// That of the first argument; each has two words, the low one first.
const ARGUMENTS: u32 = 16;

/// What a call fails with that does not exist here.
const MISSING: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();

/// The filter for a process that is started, and for one whose writes to files are remembered.
pub(super) static FILTER: LazyLock<Vec<sock_filter>> = LazyLock::new(|| filter(&[], action));
pub(super) static WITH_DISK: LazyLock<Vec<sock_filter>> = LazyLock::new(|| filter(&[], action_with_disk));
/// The filter for a process whose writes take time. Writes to stdout are too frequent to stop at.
pub(super) static WITH_PACE: LazyLock<Vec<sock_filter>> =
    LazyLock::new(|| filter(&by_arguments(libc::SYS_write, &[load(argument(0)), is(1, 1, 0)]), action_with_disk));

/// A filter that tries `exceptions` first, and decides other calls by their class.
fn filter(exceptions: &[sock_filter], action: fn(Class) -> u32) -> Vec<sock_filter> {
    let mut filter = vec![load(ARCHITECTURE), is(registers::ARCHITECTURE, 1, 0), end(MISSING), load(NUMBER)];
    filter.extend(exceptions);
    filter.extend(sends_to_an_address());
    filter.extend(controls_an_owner());
    filter.extend(asks_by_descriptor(libc::SYS_newfstatat, 3));
    filter.extend(asks_by_descriptor(libc::SYS_statx, 2));
    filter.extend(choose(&ranges(action)));
    filter
}

/// Decides one call by its arguments: it stops if `tests` jump to their end, and runs if they jump one further.
fn by_arguments(call: libc::c_long, tests: &[sock_filter]) -> Vec<sock_filter> {
    let length = u8::try_from(tests.len() + 2).expect("they are few");
    let head = [is(u32::try_from(call).unwrap_or(u32::MAX), 0, length)];
    [&head, tests, &[end(libc::SECCOMP_RET_TRACE), end(libc::SECCOMP_RET_ALLOW)]].concat()
}

/// Stops at `sendto` if it has an address. C libraries make it of `send`, which is frequent and has none.
fn sends_to_an_address() -> Vec<sock_filter> {
    by_arguments(libc::SYS_sendto, &[load(argument(4)), is(0, 0, 2), load(argument(4) + 4), is(0, 1, 0)])
}

/// Stops at `fcntl` if its command is about the number of a process.
fn controls_an_owner() -> Vec<sock_filter> {
    let commands =
        (0..).zip(numbers::COMMANDS).map(|(left, command)| is(command.cast_unsigned(), left, u8::from(left == 0)));
    let mut tests: Vec<_> = commands.chain([load(argument(1))]).collect();
    tests.reverse();
    by_arguments(libc::SYS_fcntl, &tests)
}

/// Stops at a call that asks about a file, unless it names a descriptor and has `AT_EMPTY_PATH` in this argument: C
/// libraries make that of `fstat`, without a path.
fn asks_by_descriptor(call: libc::c_long, flags: u32) -> Vec<sock_filter> {
    let has_flag = instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 1, 0, libc::AT_EMPTY_PATH.cast_unsigned());
    by_arguments(call, &[load(argument(0)), is(libc::AT_FDCWD.cast_unsigned(), 2, 0), load(argument(flags)), has_flag])
}

const fn argument(index: u32) -> u32 {
    ARGUMENTS + 8 * index
}

fn is(value: u32, if_true: u8, if_false: u8) -> sock_filter {
    instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, if_true, if_false, value)
}

/// What happens to a call of this class.
fn action(class: Class) -> u32 {
    match class {
        Class::Waits | Class::Time | Class::Random | Class::Numbers | Class::Machine => libc::SECCOMP_RET_TRACE,
        Class::Unseen | Class::Disk | Class::Harmless => libc::SECCOMP_RET_ALLOW,
        Class::Missing => MISSING,
    }
}

/// As [`action`], but writes and syncs stop too.
fn action_with_disk(class: Class) -> u32 {
    if class == Class::Disk { libc::SECCOMP_RET_TRACE } else { action(class) }
}

/// What happens to the calls from each of these numbers on.
fn ranges(action: fn(Class) -> u32) -> Vec<(u32, u32)> {
    let mut ranges = vec![(0, MISSING)];
    let mut expected = 0;
    for (number, class) in classes::all() {
        let Ok(number) = u32::try_from(number) else { continue };
        if number > expected {
            ranges.push((expected, MISSING));
        }
        ranges.push((number, action(class)));
        expected = number + 1;
    }
    ranges.push((expected, MISSING));
    ranges.dedup_by(|next, last| {
        // The later one of two that begin at the same number counts.
        let is_same = next.0 == last.0;
        if is_same {
            *last = *next;
        }
        is_same || next.1 == last.1
    });
    ranges
}

/// A binary search for the range of a number.
fn choose(ranges: &[(u32, u32)]) -> Vec<sock_filter> {
    let [first, _, ..] = ranges else { return ranges.iter().map(|(_, action)| end(*action)).collect() };
    let (low, high) = ranges.split_at(ranges.len() / 2);
    let above = high.first().unwrap_or(first).0;
    let (low, high) = (choose(low), choose(high));
    // A conditional jump is too short for the distance.
    let far = u32::try_from(low.len()).unwrap_or(u32::MAX);
    let jumps = [
        instruction(libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K, 0, 1, above),
        instruction(libc::BPF_JMP | libc::BPF_JA, 0, 0, far),
    ];
    jumps.into_iter().chain(low).chain(high).collect()
}

fn load(offset: u32) -> sock_filter {
    instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, offset)
}

fn end(action: u32) -> sock_filter {
    instruction(libc::BPF_RET | libc::BPF_K, 0, 0, action)
}

fn instruction(code: u32, if_true: u8, if_false: u8, operand: u32) -> sock_filter {
    sock_filter { code: u16::try_from(code).unwrap_or(u16::MAX), jt: if_true, jf: if_false, k: operand }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the filter says about a call, as the kernel runs it.
    fn run(architecture: u32, number: u32, arguments: [i64; 6]) -> u32 {
        run_filter(&FILTER, architecture, number, arguments)
    }

    #[expect(clippy::cast_sign_loss, reason = "it reads the halves of arguments")]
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
                code if code == libc::BPF_JMP | libc::BPF_JA => at += usize::try_from(k).expect("it fits"),
                code if code == libc::BPF_RET | libc::BPF_K => return k,
                code => panic!("instruction {code}"),
            }
        }
    }

    #[test]
    fn each_call_is_treated_as_its_class_says_and_unknown_ones_are_missing() {
        let classes = classes::all();
        // Those of the x32 ABI have a bit of their own.
        for number in (0..1_000).chain([0x4000_0000, 0x4000_0001, u32::MAX]) {
            let expected = classes.get(&i64::from(number)).map_or(MISSING, |class| action(*class));
            assert_eq!(
                run(registers::ARCHITECTURE, number, [0, libc::F_GETLK.into(), 0, 0, 0, 0]),
                expected,
                "call {number}"
            );
        }
        assert_eq!(run(registers::ARCHITECTURE ^ 1, 0, [0; 6]), MISSING, "a call of another architecture");
    }

    #[test]
    fn writes_stop_with_a_disk_and_with_a_pace_unless_they_go_to_stdout() {
        let write = u32::try_from(libc::SYS_write).expect("it fits");
        for (filter, expected) in [(&FILTER, [false; 3]), (&WITH_DISK, [true; 3]), (&WITH_PACE, [false, true, true])] {
            let action = |descriptor| run_filter(filter, registers::ARCHITECTURE, write, [descriptor, 0, 0, 0, 0, 0]);
            assert_eq!([1, 2, 3].map(|descriptor| action(descriptor) == libc::SECCOMP_RET_TRACE), expected);
        }
    }

    #[test]
    fn frequent_calls_stop_only_with_arguments_that_matter() {
        let stops = |call: i64, arguments| {
            run(registers::ARCHITECTURE, u32::try_from(call).expect("it fits"), arguments) == libc::SECCOMP_RET_TRACE
        };
        for command in 0..20 {
            let expected = numbers::COMMANDS.contains(&command);
            assert_eq!(stops(libc::SYS_fcntl, [3, command.into(), 0, 0, 0, 0]), expected, "command {command}");
        }
        for (address, expected) in [(0, false), (8, true), (1 << 32, true)] {
            assert_eq!(stops(libc::SYS_sendto, [3, 0, 0, 0, address, 0]), expected, "address {address}");
        }
        let (empty, here) = (libc::AT_EMPTY_PATH.into(), libc::AT_FDCWD.into());
        for (folder, flags, expected) in [(3, empty, false), (3, 0, true), (here, empty, true), (here, 0, true)] {
            assert_eq!(stops(libc::SYS_newfstatat, [folder, 0, 0, flags, 0, 0]), expected, "{folder} {flags}");
            assert_eq!(stops(libc::SYS_statx, [folder, 0, flags, 0, 0, 0]), expected, "{folder} {flags}");
        }
    }
}
