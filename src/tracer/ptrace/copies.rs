//! Completes a `copy_file_range` that the kernel has refused only because the run's `/tmp` is an overlay.

use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use super::Tracer;
use super::process::{Thread, ThreadId};
use crate::folders::{MEMORY, TMP};

/// The number of bytes that the tracer holds in memory while it copies.
const PIECE_BYTES: u64 = 1 << 20;
/// The most that Linux transfers in one call (`MAX_RW_COUNT`).
const MAX_BYTES: u64 = 0x7fff_f000;

impl Tracer {
    /// Returns the result for a thread whose `copy_file_range` has failed with `EXDEV`.
    pub(super) fn on_copy_refused(&self, thread: ThreadId) -> i64 {
        self.copy_range(thread)
            .map_or_else(|error| -i64::from(error.raw_os_error().unwrap_or(libc::EIO)), u64::cast_signed)
    }

    fn copy_range(&self, thread: ThreadId) -> io::Result<u64> {
        let Thread { process, node, entered, .. } = self.threads[thread];
        let [from, from_offset, to, to_offset, length, _] = entered.expect("the thread is in a call").arguments;
        let (process, device) = (&self.processes[process], fs::metadata(TMP)?.dev());
        // Returns a file that would be on the file system of `/tmp` in real time, and the position of the copy in it.
        let open = |fd: u64, offset: u64| -> io::Result<(File, u64)> {
            let mut file = File::from(process.descriptor(fd as i32)?.ok_or(rustix::io::Errno::BADF)?);
            let is_with_tmp = match process.path_of(fd as i32).and_then(|path| self.sandbox.private(node, &path)) {
                Some(private) => !private.starts_with(MEMORY),
                None => file.metadata()?.dev() == device,
            };
            if !is_with_tmp {
                return Err(rustix::io::Errno::XDEV.into());
            }
            let start = if offset == 0 { file.stream_position()? } else { process.memory.read_u64(offset)? };
            Ok((file, start))
        };
        let ((source, source_start), (target, target_start)) = (open(from, from_offset)?, open(to, to_offset)?);
        let length = length.min(MAX_BYTES).min(source.metadata()?.len().saturating_sub(source_start));
        let mut piece = Vec::new();
        for done in (0..length).step_by(PIECE_BYTES as usize) {
            piece.resize((length - done).min(PIECE_BYTES) as usize, 0);
            source.read_exact_at(&mut piece, source_start + done)?;
            target.write_all_at(&piece, target_start.saturating_add(done))?;
        }
        for (mut file, start, offset) in [(source, source_start, from_offset), (target, target_start, to_offset)] {
            if offset == 0 {
                file.seek(SeekFrom::Start(start + length))?;
            } else {
                process.memory.write(offset, &(start + length).to_ne_bytes())?;
            }
        }
        Ok(length)
    }
}
