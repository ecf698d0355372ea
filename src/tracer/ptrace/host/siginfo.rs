//! Builds and corrects `siginfo_t`, which describes a signal to its receiver: the sender, the attached value, or the
//! timer that expired.
//!
//! The tracer sends all signals on behalf of the tracees, but the kernel rejects a `siginfo_t` that claims to come from
//! `kill` or from the kernel. The tracer therefore sends such signals with a disguised `si_code`, and restores the code
//! when the signal reaches a handler or is returned by `sigwaitinfo` or a `signalfd`.

use libc::{c_int, pid_t};

/// The size of both `siginfo_t` and `signalfd_siginfo`, in bytes.
pub(crate) const SIZE: usize = super::system::SIGINFO_BYTES;
/// The offset added to a reserved `si_code` so that the kernel accepts it.
const CODE_DISGUISE: i32 = -1_000_000;
/// `SI_KERNEL`.
const BY_KERNEL: i32 = 0x80;

/// The offsets of the fields in a signal information struct.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) code: usize,
    /// The PID of the sender, or of the child that exited. In `siginfo_t` it overlaps `timer`.
    pub(crate) sender: usize,
    pub(crate) timer: usize,
    pub(crate) overrun: usize,
    /// A child's user and system CPU time.
    pub(crate) times: usize,
}

impl Layout {
    /// Returns whether this is the layout of `signalfd_siginfo`. One read may return several such structs.
    pub(crate) fn is_signalfd(self) -> bool {
        self.sender == SIGNALFD_SIGINFO.sender
    }
}

/// The layout of `siginfo_t`.
pub(crate) const SIGINFO: Layout = Layout { code: 8, sender: 16, timer: 16, overrun: 20, times: 32 };
/// The layout of `signalfd_siginfo`.
pub(crate) const SIGNALFD_SIGINFO: Layout = Layout { code: 8, sender: 12, timer: 24, overrun: 32, times: 56 };
/// The offsets of `si_uid` and `si_value` in `siginfo_t`.
const USER: usize = 20;
const VALUE: usize = 24;
/// The offset of the signal's number in both structs.
pub(crate) const SIGNAL: usize = 0;
/// The size of the two fields at [`Layout::times`] together.
pub(crate) const TIMES_BYTES: usize = 16;

/// A `siginfo_t`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SignalInfo(pub(crate) [u8; SIZE]);

impl SignalInfo {
    /// Describes a signal sent with `kill` or `tgkill` by the process with the virtual PID `sender`.
    pub(crate) fn by_process(code: i32, sender: pid_t) -> Self {
        let user = rustix::process::getuid().as_raw();
        Self([0; SIZE]).with(SIGINFO.code, code).with(SIGINFO.sender, sender).with(USER, user.cast_signed())
    }

    /// Describes a signal sent by the kernel, such as the `SIGALRM` from `alarm`.
    pub(crate) fn by_kernel() -> Self {
        Self([0; SIZE]).with(SIGINFO.code, BY_KERNEL)
    }

    /// Describes the expiration of a POSIX timer.
    pub(crate) fn by_timer(number: i32, value: u64) -> Self {
        let mut info = Self([0; SIZE]).with(SIGINFO.code, libc::SI_TIMER).with(SIGINFO.timer, number);
        info.0[VALUE..VALUE + size_of::<u64>()].copy_from_slice(&value.to_ne_bytes());
        info
    }

    fn with(mut self, offset: usize, value: i32) -> Self {
        write(&mut self.0, offset, value);
        self
    }

    /// Returns the bytes to send, with the signal number. A reserved code is disguised, so that the kernel accepts it.
    pub(crate) fn to_send(self, signal: c_int) -> [u8; SIZE] {
        let code = disguise_if_reserved(read(&self.0, SIGINFO.code));
        self.with(SIGNAL, signal).with(SIGINFO.code, code).0
    }
}

/// Disguises an `si_code` if the kernel forbids sending it to another process.
const fn disguise_if_reserved(code: i32) -> i32 {
    let is_reserved = code >= 0 || code == libc::SI_TKILL;
    if is_reserved { code + CODE_DISGUISE } else { code }
}

/// Returns the original of a disguised `si_code`, or `None` if the code is not disguised.
pub(crate) const fn undisguised(code: i32) -> Option<i32> {
    // Real codes are close to zero, so half of the large negative offset separates the two kinds.
    if code < CODE_DISGUISE / 2 { Some(code - CODE_DISGUISE) } else { None }
}

pub(crate) fn read(bytes: &[u8; SIZE], offset: usize) -> i32 {
    i32::from_ne_bytes([bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]])
}

pub(crate) fn write(bytes: &mut [u8; SIZE], offset: usize, value: i32) {
    bytes[offset..offset + size_of::<i32>()].copy_from_slice(&value.to_ne_bytes());
}
