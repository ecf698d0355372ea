//! Formats the arguments and the result of a system call for the log. All text is printable ASCII.

use std::mem::offset_of;
use std::net::{SocketAddrV4, SocketAddrV6};
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStrExt as _;

use super::syscalls::{self, Argument};
use crate::ptrace::host::memory::{IOVEC_BYTES, Memory, POINTER_BYTES};
use crate::ptrace::host::registers::Call;

/// The number of bytes of a buffer that are shown. Most messages of the challenges are shorter.
const MAX_SHOWN_BYTES: u64 = 256;
/// The number of elements of an array that are shown.
const MAX_SHOWN_ITEMS: u64 = 16;
/// The size of `sockaddr_storage`.
const MAX_ADDRESS_BYTES: u64 = 128;
/// The results that stand for an `errno`.
const FAILURES: RangeInclusive<i64> = -4095..=-1;
/// The kernel's internal results for a call that a signal has interrupted. The program never sees them.
const RESTARTS: RangeInclusive<i64> = -516..=-512;

/// Constants and their names.
type Names = &'static [(i32, &'static str)];

macro_rules! names {
    ($($name:ident)*) => { &[$((libc::$name, stringify!($name))),*] };
}

const ERRORS: Names = names![
    EPERM ENOENT ESRCH EINTR EIO ENXIO E2BIG ENOEXEC EBADF ECHILD EAGAIN ENOMEM EACCES EFAULT ENOTBLK EBUSY EEXIST
    EXDEV ENODEV ENOTDIR EISDIR EINVAL ENFILE EMFILE ENOTTY ETXTBSY EFBIG ENOSPC ESPIPE EROFS EMLINK EPIPE EDOM ERANGE
    EDEADLK ENAMETOOLONG ENOLCK ENOSYS ENOTEMPTY ENODATA ETIME EOVERFLOW ENOTSOCK EDESTADDRREQ EMSGSIZE EPROTOTYPE
    ENOPROTOOPT EPROTONOSUPPORT ESOCKTNOSUPPORT EOPNOTSUPP EPFNOSUPPORT EAFNOSUPPORT EADDRINUSE EADDRNOTAVAIL ENETDOWN
    ENETUNREACH ENETRESET ECONNABORTED ECONNRESET ENOBUFS EISCONN ENOTCONN ESHUTDOWN ETOOMANYREFS ETIMEDOUT
    ECONNREFUSED EHOSTDOWN EHOSTUNREACH EALREADY EINPROGRESS ESTALE EDQUOT ECANCELED EOWNERDEAD
];
const SIGNALS: Names = names![
    SIGHUP SIGINT SIGQUIT SIGILL SIGTRAP SIGABRT SIGBUS SIGFPE SIGKILL SIGUSR1 SIGSEGV SIGUSR2 SIGPIPE SIGALRM SIGTERM
    SIGCHLD SIGCONT SIGSTOP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGXCPU SIGXFSZ SIGVTALRM SIGPROF SIGWINCH SIGIO SIGPWR
    SIGSYS
];
const CLOCKS: Names = names![
    CLOCK_REALTIME CLOCK_MONOTONIC CLOCK_PROCESS_CPUTIME_ID CLOCK_THREAD_CPUTIME_ID CLOCK_MONOTONIC_RAW
    CLOCK_REALTIME_COARSE CLOCK_MONOTONIC_COARSE CLOCK_BOOTTIME
];
const FOLDERS: Names = names![AT_FDCWD];
const ACCESS_MODES: Names = names![O_RDONLY O_WRONLY O_RDWR];
/// A flag that includes the bits of another one comes first.
const OPEN_FLAGS: Names = names![
    O_CREAT O_EXCL O_NOCTTY O_TRUNC O_APPEND O_NONBLOCK O_SYNC O_DSYNC O_DIRECT O_TMPFILE O_DIRECTORY O_NOFOLLOW
    O_NOATIME O_CLOEXEC O_PATH
];
const PROTECTIONS: Names = names![PROT_READ PROT_WRITE PROT_EXEC];
const MAP_FLAGS: Names = names![
    MAP_SHARED MAP_PRIVATE MAP_FIXED MAP_ANONYMOUS MAP_DENYWRITE MAP_NORESERVE MAP_POPULATE MAP_STACK
];
const FUTEX_OPS: Names = names![
    FUTEX_WAIT FUTEX_WAKE FUTEX_REQUEUE FUTEX_CMP_REQUEUE FUTEX_WAKE_OP FUTEX_LOCK_PI FUTEX_UNLOCK_PI FUTEX_TRYLOCK_PI
    FUTEX_WAIT_BITSET FUTEX_WAKE_BITSET
];
const FUTEX_FLAGS: Names = names![FUTEX_PRIVATE_FLAG FUTEX_CLOCK_REALTIME];
const FCNTL_OPS: Names = names![
    F_DUPFD F_GETFD F_SETFD F_GETFL F_SETFL F_GETLK F_SETLK F_SETLKW F_OFD_GETLK F_OFD_SETLK F_OFD_SETLKW
    F_DUPFD_CLOEXEC F_SETPIPE_SZ F_GETPIPE_SZ
];
const DOMAINS: Names = names![AF_UNIX AF_INET AF_INET6 AF_NETLINK];
const SOCKET_TYPES: Names = names![SOCK_STREAM SOCK_DGRAM SOCK_RAW SOCK_SEQPACKET];
const SOCKET_FLAGS: Names = names![SOCK_NONBLOCK SOCK_CLOEXEC];

/// The bits among a set of flags that hold a constant instead.
#[derive(Clone, Copy)]
struct ConstantBits {
    mask: i32,
    names: Names,
}

/// The mask is the kernel's `O_ACCMODE`.
const ACCESS_MODE: ConstantBits = ConstantBits { mask: 0b11, names: ACCESS_MODES };
/// The mask has the bits below `FUTEX_PRIVATE_FLAG`.
const FUTEX_OP: ConstantBits = ConstantBits { mask: 0x7f, names: FUTEX_OPS };
/// The mask is the kernel's `SOCK_TYPE_MASK`.
const SOCKET_TYPE: ConstantBits = ConstantBits { mask: 0xf, names: SOCKET_TYPES };

fn find(names: Names, value: i32) -> Option<&'static str> {
    names.iter().find(|(other, _)| *other == value).map(|(_, name)| *name)
}

/// Returns the name of a constant, or its number.
fn constant(names: Names, value: i32) -> String {
    find(names, value).map_or_else(|| value.to_string(), str::to_owned)
}

/// Formats a set of flags as `A|B`. The constant among them comes first, and bits without a name come last.
fn flags(constant_bits: Option<ConstantBits>, names: Names, value: i32) -> String {
    let mut parts = Vec::new();
    let mut rest = value;
    if let Some(bits) = constant_bits {
        parts.push(constant(bits.names, value & bits.mask));
        rest &= !bits.mask;
    }
    for (bits, name) in names {
        if rest & bits == *bits {
            rest &= !bits;
            parts.push((*name).to_owned());
        }
    }
    if rest != 0 || parts.is_empty() {
        parts.push(hex(rest.cast_unsigned().into()));
    }
    parts.join("|")
}

fn hex(value: u64) -> String {
    if value == 0 { "0".to_owned() } else { format!("{value:#x}") }
}

fn quote(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

pub(super) fn signal_name(signal: i32) -> String {
    constant(SIGNALS, signal)
}

fn read(memory: &Memory, address: u64, length: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    memory.read_into(address, &mut bytes).ok().map(|()| bytes)
}

fn text(memory: &Memory, address: u64) -> Option<String> {
    Some(quote(memory.read_path(address).ok()?.as_os_str().as_bytes()))
}

/// Quotes the start of a buffer, with an ellipsis if there is more. Returns `None` if it is unreadable.
fn buffer(memory: &Memory, address: u64, length: u64) -> Option<String> {
    let shown = read(memory, address, length.min(MAX_SHOWN_BYTES))?;
    let ellipsis = if length > MAX_SHOWN_BYTES { "..." } else { "" };
    Some(quote(&shown) + ellipsis)
}

/// Formats an array, with an ellipsis in place of the excess items. Returns `None` if an item is unreadable.
fn list(items: impl Iterator<Item = Option<String>>) -> Option<String> {
    // One further item shows whether there is an excess.
    let mut items: Vec<_> = items.take(MAX_SHOWN_ITEMS as usize + 1).collect::<Option<_>>()?;
    if let Some(excess) = items.get_mut(MAX_SHOWN_ITEMS as usize) {
        *excess = String::from("...");
    }
    Some(format!("[{}]", items.join(", ")))
}

/// Formats the first `max_bytes` bytes in an array of `count` `iovec`s. Returns `None` if a part is unreadable.
fn parts(memory: &Memory, address: u64, count: u64, max_bytes: u64) -> Option<String> {
    let mut remaining = max_bytes;
    let take_part = |index: u64| {
        let (start, capacity) = memory.read_pair(address.wrapping_add(index * IOVEC_BYTES)).ok()?;
        let length = capacity.cast_unsigned().min(remaining);
        remaining -= length;
        buffer(memory, start.cast_unsigned(), length)
    };
    // The parts are read lazily, because `list` shows only the first few.
    list((0..count).map(take_part))
}

fn time(memory: &Memory, address: u64) -> Option<String> {
    memory.read_pair(address).ok().map(|(seconds, nanos)| format!("{seconds}.{nanos:09}s"))
}

/// Formats a null-terminated array of pointers to C strings.
fn texts(memory: &Memory, address: u64) -> Option<String> {
    let pointers = (0..).map(|index: u64| memory.read_u64(address.wrapping_add(index * POINTER_BYTES)).ok());
    list(pointers.take_while(|pointer| *pointer != Some(0)).map(|pointer| text(memory, pointer?)))
}

/// Formats an array of two file descriptors.
fn descriptor_pair(memory: &Memory, address: u64) -> Option<String> {
    let first = memory.read_u32(address).ok()?;
    let second = memory.read_u32(address + size_of::<libc::c_int>() as u64).ok()?;
    Some(format!("[{first}, {second}]"))
}

fn field<const N: usize>(structure: &[u8], offset: usize) -> Option<[u8; N]> {
    structure.get(offset..)?.first_chunk().copied()
}

/// Formats a `struct sockaddr`. Returns `None` if it is incomplete.
fn socket_address(bytes: &[u8]) -> Option<String> {
    let (family, rest) = bytes.split_first_chunk()?;
    Some(match u16::from_ne_bytes(*family).into() {
        libc::AF_INET => {
            let ip: [u8; 4] = field(bytes, offset_of!(libc::sockaddr_in, sin_addr))?;
            let port = field(bytes, offset_of!(libc::sockaddr_in, sin_port))?;
            SocketAddrV4::new(ip.into(), u16::from_be_bytes(port)).to_string()
        }
        libc::AF_INET6 => {
            let ip: [u8; 16] = field(bytes, offset_of!(libc::sockaddr_in6, sin6_addr))?;
            let port = field(bytes, offset_of!(libc::sockaddr_in6, sin6_port))?;
            SocketAddrV6::new(ip.into(), u16::from_be_bytes(port), 0, 0).to_string()
        }
        // The name of an abstract socket starts with a zero byte.
        libc::AF_UNIX if rest.first() == Some(&0) => quote(rest),
        libc::AF_UNIX => quote(rest.split(|byte| *byte == 0).next()?),
        other => constant(DOMAINS, other),
    })
}

/// Returns the types of a call's arguments. An unknown call may have six.
fn types(call: &Call) -> &'static [Argument] {
    syscalls::find(call.number).map_or(&[Argument::Hex; 6], |row| row.signature.arguments)
}

/// Formats the arguments of a call that has not run yet. An output or an unreadable input appears as its address.
pub(super) fn describe_at_entry(call: &Call, memory: &Memory) -> Vec<String> {
    let describe =
        |(index, kind)| describe_input(call, index, kind, memory).unwrap_or_else(|| hex(call.arguments[index]));
    types(call).iter().copied().enumerate().map(describe).collect()
}

/// Returns the length of the buffer or array in the argument `index`. System calls take it as the next argument.
fn length_of(call: &Call, index: usize) -> u64 {
    call.arguments.get(index + 1).copied().unwrap_or_default()
}

/// Formats the argument `index`. Returns `None` for an output, an unreadable input or an opaque value.
fn describe_input(call: &Call, index: usize, kind: Argument, memory: &Memory) -> Option<String> {
    let value = call.arguments[index];
    let length = length_of(call, index);
    let int = value as i32;
    match kind {
        Argument::Int | Argument::Fd => Some(int.to_string()),
        Argument::Long => Some(value.cast_signed().to_string()),
        Argument::Mode => Some(format!("0{:o}", value as u16)),
        Argument::Folder => Some(constant(FOLDERS, int)),
        Argument::Signal => Some(signal_name(int)),
        Argument::Clock => Some(constant(CLOCKS, int)),
        Argument::FcntlOp => Some(constant(FCNTL_OPS, int)),
        Argument::Domain => Some(constant(DOMAINS, int)),
        Argument::Protection => Some(flags(None, PROTECTIONS, int)),
        Argument::MapFlags => Some(flags(None, MAP_FLAGS, int)),
        Argument::OpenFlags => Some(flags(Some(ACCESS_MODE), OPEN_FLAGS, int)),
        Argument::FutexOp => Some(flags(Some(FUTEX_OP), FUTEX_FLAGS, int)),
        Argument::SocketType => Some(flags(Some(SOCKET_TYPE), SOCKET_FLAGS, int)),
        Argument::Path | Argument::Text => text(memory, value),
        Argument::Texts => texts(memory, value),
        Argument::Sent => buffer(memory, value, length),
        Argument::SentParts => parts(memory, value, length, u64::MAX),
        Argument::Time => time(memory, value),
        Argument::Address => read(memory, value, length.min(MAX_ADDRESS_BYTES)).as_deref().and_then(socket_address),
        Argument::Hex | Argument::Received | Argument::ReceivedParts | Argument::TimeOut | Argument::NewFds => None,
    }
}

/// Replaces the addresses of a successful call's outputs in `arguments` with their contents.
pub(super) fn describe_at_exit(call: &Call, result: i64, memory: &Memory, arguments: &mut [String]) {
    let Ok(received) = u64::try_from(result) else { return };
    for (index, kind) in types(call).iter().enumerate() {
        let value = call.arguments[index];
        let length = length_of(call, index);
        #[expect(clippy::wildcard_enum_match_arm, reason = "all other arguments are inputs")]
        let described = match kind {
            Argument::Received => buffer(memory, value, received.min(length)),
            Argument::ReceivedParts => parts(memory, value, length, received),
            Argument::TimeOut => time(memory, value),
            Argument::NewFds => descriptor_pair(memory, value),
            _ => None,
        };
        if let Some(described) = described {
            arguments[index] = described;
        }
    }
}

pub(super) fn describe_result(result: i64) -> String {
    if RESTARTS.contains(&result) {
        "? (interrupted by a signal)".to_owned()
    } else if FAILURES.contains(&result) {
        format!("-1 {}", constant(ERRORS, -result as i32))
    } else if i32::try_from(result).is_ok() {
        result.to_string()
    } else {
        // Such a result is almost always an address.
        hex(result.cast_unsigned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_without_a_name_are_kept() {
        let open = |value| flags(Some(ACCESS_MODE), OPEN_FLAGS, value);
        assert_eq!(open(libc::O_WRONLY | libc::O_SYNC | 1 << 30), "O_WRONLY|O_SYNC|0x40000000");
        assert_eq!([open(0), flags(None, PROTECTIONS, 0)], ["O_RDONLY", "0"]);
    }

    #[test]
    fn long_buffers_and_arrays_are_cut_and_control_characters_are_escaped() {
        let memory = Memory::open(std::process::id().cast_signed()).expect("a process can open its own memory");
        let bytes = [b'\x1b'; MAX_SHOWN_BYTES as usize];
        let shown = |length| buffer(&memory, bytes.as_ptr() as u64, length).expect("the buffer is readable");
        assert_eq!(shown(1), r#""\x1b""#);
        assert_eq!(shown(u64::MAX), shown(MAX_SHOWN_BYTES) + "...");
        let listed = |count| list((0..count).map(|_| Some("x".to_owned()))).expect("all items are readable");
        assert_eq!(listed(u64::MAX), listed(MAX_SHOWN_ITEMS).replace(']', ", ...]"));
    }

    #[test]
    fn a_socket_address_is_shown_only_if_it_is_complete() {
        let address = [&(libc::AF_INET as u16).to_ne_bytes()[..], &[1, 0, 10, 0, 0, 2]].concat();
        assert_eq!(socket_address(&address).as_deref(), Some("10.0.0.2:256"));
        assert!((0..address.len()).all(|length| socket_address(&address[..length]).is_none()));
    }
}
