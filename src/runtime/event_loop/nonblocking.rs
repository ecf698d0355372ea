//! Reads and writes an inherited descriptor without blocking, and without changing its flags.
//!
//! `O_NONBLOCK` belongs to the open file, which stdin and stdout may share with stderr, the shell and other programs.
//! Setting it would make their reads and writes fail, even after this process has been killed.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, Mode, OFlags, Stat, fcntl_getfl, fstat, major};
use rustix::io::{Errno, Result, read, write};
use rustix::net::{RecvFlags, SendFlags, recv, send};
use std::io::IsTerminal as _;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

const IS_LINUX: bool = cfg!(target_os = "linux");
/// The number of bytes that a stream accepts without blocking once `poll` has reported it as writable. It is the
/// smallest `PIPE_BUF` that POSIX allows, and that of macOS.
const MIN_WRITABLE: usize = 512;
/// Linux's major device number of `/dev/tty`, `/dev/console` and `/dev/ptmx`. Opening one of these again may give a
/// different terminal.
const TERMINAL_ALIASES: u32 = 5;

/// Returns whether the event loop may use the features that only Linux has. Our tests set `GLOOMERS_PORTABLE_IO` to run
/// the code for macOS on Linux.
pub(super) fn has_linux_io() -> bool {
    IS_LINUX && !(cfg!(feature = "testing") && std::env::var_os("GLOOMERS_PORTABLE_IO").is_some())
}

/// A way to read or write a descriptor that fails with [`Errno::AGAIN`] instead of waiting for the other end.
#[derive(Debug)]
pub(super) enum NonBlocking<'fd> {
    /// The same pipe or terminal, opened again with `O_NONBLOCK`. Nothing else uses this open file.
    Reopened(OwnedFd),
    Shared(Shared<'fd>),
}

/// A way to avoid blocking on a descriptor that cannot be opened again.
#[derive(Debug)]
pub(super) enum Shared<'fd> {
    /// A socket, which accepts `MSG_DONTWAIT` with each call.
    Socket(BorrowedFd<'fd>),
    /// The portable fallback, which calls `poll` before each read or write, and writes no more than is known to fit. It
    /// can still block if another process gets in between the calls, if a terminal has room for only a part of a write,
    /// or if macOS has no memory left to grow a pipe.
    PollFirst(BorrowedFd<'fd>),
}

impl<'fd> NonBlocking<'fd> {
    /// Chooses the cheapest way to use `fd` for `access`, which is `RDONLY` or `WRONLY`. Returns `None` if a plain call
    /// has no other end to wait for: `fd` is not a pipe, a socket or a terminal, or is not open for `access`.
    pub(super) fn open(fd: BorrowedFd<'fd>, access: OFlags) -> Result<Option<Self>> {
        let access_mode = fcntl_getfl(fd)? & OFlags::RWMODE;
        if access_mode != access && access_mode != OFlags::RDWR {
            return Ok(None);
        }

        let file = fstat(fd)?;
        let file_type = FileType::from_raw_mode(file.st_mode);
        if file_type == FileType::Socket {
            // On macOS, `send` may block despite `MSG_DONTWAIT`.
            let shared = if has_linux_io() { Shared::Socket(fd) } else { Shared::PollFirst(fd) };
            return Ok(Some(Self::Shared(shared)));
        }
        if file_type != FileType::Fifo && !fd.is_terminal() {
            return Ok(None);
        }

        match reopen(fd, &file, access) {
            Some(reopened) => Ok(Some(Self::Reopened(reopened))),
            None => Ok(Some(Self::Shared(Shared::PollFirst(fd)))),
        }
    }

    pub(super) fn read(&self, buffer: &mut [u8]) -> Result<usize> {
        match self {
            Self::Reopened(fd) => read(fd, buffer),
            Self::Shared(shared) => shared.read(buffer),
        }
    }

    #[inline]
    pub(super) fn write(&self, bytes: &[u8]) -> Result<usize> {
        match self {
            Self::Reopened(fd) => write(fd, bytes),
            Self::Shared(shared) => shared.write(bytes),
        }
    }
}

// These methods are not inlined, to keep the path for Maelstrom's pipes short.
impl Shared<'_> {
    /// Reads the available bytes, or fails with [`Errno::AGAIN`] if there are none.
    #[cold]
    #[inline(never)]
    fn read(&self, buffer: &mut [u8]) -> Result<usize> {
        match self {
            Self::Socket(fd) => recv(fd, buffer, RecvFlags::DONTWAIT).map(|(length, _)| length),
            Self::PollFirst(fd) => {
                check_ready(*fd, PollFlags::IN)?;
                read(fd, buffer)
            }
        }
    }

    /// Writes as many of `bytes` as fit without blocking, or fails with [`Errno::AGAIN`] if none do.
    #[cold]
    #[inline(never)]
    fn write(&self, bytes: &[u8]) -> Result<usize> {
        match self {
            Self::Socket(fd) => send(fd, bytes, SendFlags::DONTWAIT),
            Self::PollFirst(fd) => {
                check_ready(*fd, PollFlags::OUT)?;
                // A writable stream accepts `MIN_WRITABLE` bytes. A longer write needs to know the free space.
                if bytes.len() <= MIN_WRITABLE {
                    return write(fd, bytes);
                }
                let room = room_in_pipe(*fd).unwrap_or(0).clamp(MIN_WRITABLE, bytes.len());
                write(fd, &bytes[..room])
            }
        }
    }
}

/// Opens a pipe or a terminal again. This needs Linux, `/proc` and permission: another user's pipe is refused.
fn reopen(fd: BorrowedFd<'_>, file: &Stat, access: OFlags) -> Option<OwnedFd> {
    if !has_linux_io() || major(file.st_rdev) == TERMINAL_ALIASES {
        return None;
    }
    let flags = access | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    rustix::fs::open(format!("/proc/self/fd/{}", fd.as_raw_fd()), flags, Mode::empty()).ok()
}

/// Fails with [`Errno::AGAIN`] unless `fd` is ready for `event`, or has an error that the next call will report.
fn check_ready(fd: BorrowedFd<'_>, event: PollFlags) -> Result<()> {
    let zero_timeout = Timespec::default();
    let ready_count = poll(&mut [PollFd::from_borrowed_fd(fd, event)], Some(&zero_timeout))?;
    if ready_count == 0 { Err(Errno::AGAIN) } else { Ok(()) }
}

/// Returns a lower bound on the number of bytes that a writable pipe accepts, or `None` if `fd` is not a pipe.
#[cfg(target_os = "linux")]
fn room_in_pipe(fd: BorrowedFd<'_>) -> Option<usize> {
    let capacity = rustix::pipe::fcntl_getpipe_size(fd).ok()?;
    let unread = usize::try_from(rustix::io::ioctl_fionread(fd).ok()?).ok()?;
    let page_size = usize::try_from(fstat(fd).ok()?.st_blksize).ok()?;

    // Linux fills a pipe in pages, and starts a new page if a write does not fit into the last one. Apart from the page
    // that is being read, any two neighboring pages therefore hold more than one page of data.
    let max_occupied = 2 * unread.checked_next_multiple_of(page_size)?;
    // A writable pipe has at least one free page.
    Some(capacity.saturating_sub(max_occupied).max(page_size))
}

/// Returns the number of bytes that a pipe accepts, or `None` if the system does not report it.
#[cfg(not(target_os = "linux"))]
fn room_in_pipe(fd: BorrowedFd<'_>) -> Option<usize> {
    let file = fstat(fd).ok()?;
    // A named pipe has a device number.
    let is_anonymous_pipe = FileType::from_raw_mode(file.st_mode) == FileType::Fifo && file.st_dev == 0;
    if !cfg!(target_os = "macos") || !is_anonymous_pipe {
        return None;
    }

    // On macOS, these fields have a special meaning for an anonymous pipe. See `pipe_stat` in xnu's `sys_pipe.c`.
    let capacity = usize::try_from(file.st_blksize).ok()?;
    let unread = usize::try_from(file.st_size).ok()?;
    capacity.checked_sub(unread)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    /// Repeats `transfer` until it would block, and returns the number of bytes transferred.
    fn until_blocked(transfer: impl FnMut() -> Result<usize>) -> usize {
        let results = std::iter::repeat_with(transfer).take_while(|result| *result != Err(Errno::AGAIN));
        results.map(|result| result.expect("the other end is open")).sum()
    }

    /// Returns the reading and the writing end of a pipe, and of a socket pair.
    fn streams() -> [(OwnedFd, OwnedFd); 2] {
        let (pipe_reader, pipe_writer) = std::io::pipe().expect("a pipe is available");
        let (socket_reader, socket_writer) = UnixStream::pair().expect("create a socket pair");
        [(pipe_reader.into(), pipe_writer.into()), (socket_reader.into(), socket_writer.into())]
    }

    #[test]
    fn the_fallback_fills_and_drains_a_stream_without_blocking() {
        for (from, to) in streams() {
            let reader = Shared::PollFirst(from.as_fd());
            let mut buffer = vec![0; 1 << 22];
            let written = until_blocked(|| Shared::PollFirst(to.as_fd()).write(&buffer));
            assert!(written > 0);
            assert_eq!(until_blocked(|| reader.read(&mut buffer)), written);
        }
    }

    proptest::proptest! {
        #[test]
        fn a_writable_pipe_accepts_as_many_bytes_as_the_fallback_expects(
            lengths in proptest::collection::vec(1..5_000_usize, 0..20), drained in 0..9_000_usize,
        ) {
            let (from, to) = std::io::pipe()?;
            let mut buffer = vec![0; 1 << 22];
            // A write that would have blocked is now short instead.
            rustix::fs::fcntl_setfl(&to, OFlags::NONBLOCK)?;
            let written: usize = lengths.iter().filter_map(|length| write(&to, &buffer[..*length]).ok()).sum();
            read(&from, &mut buffer[..drained.min(written)])?;
            while check_ready(to.as_fd(), PollFlags::OUT).is_ok() {
                let room = room_in_pipe(to.as_fd()).expect("the system reports the room").max(MIN_WRITABLE);
                assert_eq!(write(&to, &buffer[..room]), Ok(room));
            }
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn pipes_and_sockets_need_no_extra_system_call_on_linux() {
        for (from, to) in streams() {
            for (fd, access) in [(from, OFlags::RDONLY), (to, OFlags::WRONLY)] {
                let chosen = NonBlocking::open(fd.as_fd(), access);
                let is_direct =
                    matches!(chosen, Ok(Some(NonBlocking::Reopened(_) | NonBlocking::Shared(Shared::Socket(_)))));
                assert_eq!(is_direct, has_linux_io(), "{chosen:?}");
            }
        }
    }

    #[test]
    fn the_fallback_writes_to_a_socket_exactly_up_to_the_size_that_cannot_block() {
        for (length, written) in [(511, 511), (512, 512), (513, 512)] {
            let (_from, to) = UnixStream::pair().expect("create a socket pair");
            assert_eq!(Shared::PollFirst(to.as_fd()).write(&vec![0; length]), Ok(written));
        }
    }
}
