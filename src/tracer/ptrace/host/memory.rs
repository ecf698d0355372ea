//! Reads and writes the memory of a tracee.

use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use libc::pid_t;

use gossip_gloomers_runtime::time::Duration;

/// The number of bytes of a path that are read at first. Most paths are shorter.
const USUAL_PATH_BYTES: usize = 256;

/// The size of a pointer in a tracee.
pub(crate) const POINTER_BYTES: u64 = 8;
/// The size of `struct iovec`, which holds the address and the length of a buffer.
pub(crate) const IOVEC_BYTES: u64 = size_of::<libc::iovec>() as u64;
/// The offset of the length in `struct iovec`, which starts with the address.
pub(super) const IOVEC_LENGTH_OFFSET: u64 = std::mem::offset_of!(libc::iovec, iov_len) as u64;
/// The maximum number of buffers or messages in one vectored call (`UIO_MAXIOV`).
pub(crate) const MAX_VECTOR: u64 = 1024;
/// The maximum number of bytes that one call transfers (`MAX_RW_COUNT`).
pub(crate) const MAX_TRANSFER: u64 = 0x7fff_f000;
/// The valid values of `tv_nsec` in `struct timespec`.
pub(crate) const VALID_NANOS: Range<i64> = 0..1_000_000_000;

/// A buffer that a tracee has passed to a system call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TraceeBuffer {
    pub(crate) address: u64,
    pub(crate) length: u64,
}

/// A tracee's memory, accessed through `/proc/PID/mem`, which can also write to read-only pages.
pub(crate) struct Memory(Option<File>);

impl Memory {
    /// Opens a process's memory. It must be reopened after `execve`.
    pub(crate) fn open(pid: pid_t) -> io::Result<Self> {
        File::options().read(true).write(true).open(format!("/proc/{pid}/mem")).map(Some).map(Self)
    }

    /// Releases the file of a process that has exited.
    pub(crate) fn close(&mut self) {
        self.0 = None;
    }

    /// Returns the file, or the error with which a read from a process that has exited fails.
    fn file(&self) -> io::Result<&File> {
        self.0.as_ref().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    pub(crate) fn read<const N: usize>(&self, address: u64) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file()?.read_exact_at(&mut bytes, address)?;
        Ok(bytes)
    }

    pub(crate) fn read_into(&self, address: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.file()?.read_exact_at(bytes, address)
    }

    /// Reads the C string at `address` as a path.
    pub(crate) fn read_path(&self, address: u64) -> io::Result<PathBuf> {
        let mut bytes = [0; libc::PATH_MAX as usize];
        // Most paths are short, so try a small read before reading the maximum length.
        for limit in [USUAL_PATH_BYTES, bytes.len()] {
            let length = self.file()?.read_at(&mut bytes[..limit], address)?;
            if let Ok(path) = CStr::from_bytes_until_nul(&bytes[..length]) {
                return Ok(OsStr::from_bytes(path.to_bytes()).into());
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    pub(crate) fn write(&self, address: u64, bytes: &[u8]) -> io::Result<()> {
        self.file()?.write_all_at(bytes, address)
    }

    pub(crate) fn read_u32(&self, address: u64) -> io::Result<u32> {
        self.read(address).map(u32::from_ne_bytes)
    }

    pub(crate) fn read_u64(&self, address: u64) -> io::Result<u64> {
        self.read(address).map(u64::from_ne_bytes)
    }

    /// Reads two consecutive 64-bit integers, such as a `timespec` or `timeval`.
    pub(crate) fn read_pair(&self, address: u64) -> io::Result<(i64, i64)> {
        let mut words = [[0; size_of::<i64>()]; 2];
        self.read_into(address, words.as_flattened_mut())?;
        Ok(words.map(i64::from_ne_bytes).into())
    }

    /// Reads a relative `timespec`. Returns `None` for a null pointer.
    pub(crate) fn read_duration(&self, address: u64) -> io::Result<Option<Duration>> {
        if address == 0 {
            return Ok(None);
        }
        let (seconds, nanos) = self.read_pair(address)?;
        if seconds < 0 || !VALID_NANOS.contains(&nanos) {
            // `on_call` reacts to `EFAULT` by leaving the call to the kernel, which rejects the invalid time.
            return Err(io::Error::from_raw_os_error(libc::EFAULT));
        }
        let nanos = u32::try_from(nanos).expect("the range was checked above");
        Ok(Some(Duration::new(seconds.cast_unsigned(), nanos)))
    }

    pub(crate) fn write_pair(&self, address: u64, (first, second): (i64, i64)) -> io::Result<()> {
        self.write(address, [first.to_ne_bytes(), second.to_ne_bytes()].as_flattened())
    }
}
