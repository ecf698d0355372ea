//! Gives each node a file whose writes go to the caller instead of the disk.
//!
//! The file stays empty, so it does not matter how programs open, truncate or share it, and no fault can affect it. A
//! captured write takes no virtual time.

use std::fs::{self, Permissions};
use std::io;
use std::mem::offset_of;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::Tracer;
use super::memory::TraceeBuffer;
use super::process::{Decision, Thread, ThreadId};
use super::registers::Call;
use crate::folders::{CAPTURED, TMP, file_name};
use gossip_gloomers_runtime::time::Time;

/// The number of bytes that are copied from a program at once. A longer write reaches the sink in several pieces.
const PIECE_BYTES: u64 = 64 << 10;
/// The device number of `/dev/pts/0`, by which glibc recognizes a terminal.
const TERMINAL: u64 = libc::makedev(136, 0);

/// Bytes that a thread has written to its node's captured file.
#[derive(Debug, Clone, Copy)]
pub struct CapturedWrite<'a> {
    /// The index of the node.
    pub node: usize,
    /// A number that identifies the thread among all threads of the run.
    pub thread: usize,
    /// The virtual time of the write.
    pub at: Time,
    /// The bytes.
    pub bytes: &'a [u8],
}

pub(super) type Sink = Box<dyn FnMut(CapturedWrite<'_>)>;

impl Tracer {
    /// Passes all writes to the [captured files](Tracer::captured_file) to `sink`. Call this before any node starts.
    ///
    /// # Errors
    ///
    /// Fails if the folder of the files cannot be created.
    pub fn capture(&mut self, sink: impl FnMut(CapturedWrite<'_>) + 'static) -> io::Result<()> {
        let folder = self.sandbox.for_tracer(CAPTURED.as_ref());
        fs::create_dir_all(&folder)?;
        // Programs create the files themselves, perhaps after they have switched to another user.
        fs::set_permissions(folder, Permissions::from_mode(0o777))?;
        self.sink = Some(Box::new(sink));
        Ok(())
    }

    /// Returns the path under which a node knows its captured file. It is the same in every run.
    #[must_use]
    pub fn captured_file(&self, node: usize) -> PathBuf {
        Path::new(TMP).join(CAPTURED).join(file_name(&self.names[node]))
    }

    /// Returns whether a private path names a captured file.
    pub(super) fn is_captured(&self, private: &Path) -> bool {
        self.sink.is_some() && private.parent() == Some(CAPTURED.as_ref())
    }

    /// Returns whether one of a thread's file descriptors refers to a captured file.
    pub(super) fn is_captured_descriptor(&self, thread: ThreadId, fd: i32) -> bool {
        let Thread { process, node, .. } = self.threads[thread];
        if self.sink.is_none() {
            return false;
        }
        let Some(path) = self.processes[process].path_of(fd) else { return false };
        self.sandbox.private(node, &path).is_some_and(|private| self.is_captured(&private))
    }

    /// Carries out a write to a captured file.
    pub(super) fn capture_write(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        // A program may write one line in many calls. Without delays, no kill can fall between them.
        self.threads[thread].delay = None;
        let Thread { process, node, .. } = self.threads[thread];
        let buffers = self.buffers(thread, call)?;
        let sink = self.sink.as_mut().expect("files are captured only if there is a sink");

        let mut written = 0;
        for TraceeBuffer { address, length } in buffers {
            for offset in (0..length).step_by(PIECE_BYTES as usize) {
                let mut piece = vec![0; (length - offset).min(PIECE_BYTES) as usize];
                self.processes[process].memory.read_into(address + offset, &mut piece)?;
                sink(CapturedWrite { node, thread, at: self.now, bytes: &piece });
            }
            written += length;
        }
        Ok(Decision::Return(written.cast_signed()))
    }

    /// Makes the `struct stat` at `buffer` describe a terminal. C's `stdio` then writes each line at once, instead of
    /// keeping it in a buffer that a kill would destroy.
    pub(super) fn describe_as_terminal(&self, thread: ThreadId, buffer: u64) -> io::Result<()> {
        let memory = &self.processes[self.threads[thread].process].memory;
        memory.write(buffer + offset_of!(libc::stat, st_mode) as u64, &(libc::S_IFCHR | 0o666).to_ne_bytes())?;
        memory.write(buffer + offset_of!(libc::stat, st_rdev) as u64, &TERMINAL.to_ne_bytes())
    }
}
