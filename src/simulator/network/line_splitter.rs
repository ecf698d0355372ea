//! Splits a program's output into lines of bounded length.

use super::line::MAX_LINE_BYTES;

/// The capacity in bytes to which the buffer shrinks after a longer line.
const RETAINED_CAPACITY: usize = 64 << 10;

/// Splits a stream of bytes into lines that end with `\n`, `\r` or `\r\n` (protocol §1.3).
#[derive(Debug)]
pub struct LineSplitter {
    partial: Vec<u8>,
    /// The length of the unfinished line, including the bytes that were not kept.
    unended: usize,
    after_return: bool,
    max_length: usize,
}

impl Default for LineSplitter {
    fn default() -> Self {
        // Keep one extra byte so that an overlong line can be detected.
        Self::up_to(MAX_LINE_BYTES + 1)
    }
}

impl LineSplitter {
    /// Creates a splitter that buffers at most `max_length` bytes of a line.
    pub fn up_to(max_length: usize) -> Self {
        Self { partial: Vec::new(), unended: 0, after_return: false, max_length }
    }

    /// Consumes the next bytes of the stream and calls `on_line` with each completed line, without its terminator.
    pub fn feed(&mut self, mut bytes: &[u8], mut on_line: impl FnMut(&[u8])) {
        // The previous call may have ended in the middle of `\r\n`.
        if self.after_return && !bytes.is_empty() {
            self.after_return = false;
            bytes = bytes.trim_prefix(b"\n");
        }

        while let Some(end) = memchr::memchr2(b'\n', b'\r', bytes) {
            self.complete_line(&bytes[..end], &mut on_line);

            let ends_with_return = bytes[end] == b'\r';
            bytes = &bytes[end + 1..];
            if ends_with_return {
                // A `\n` that follows is part of the same terminator, even if it comes with the next call.
                self.after_return = bytes.is_empty();
                bytes = bytes.trim_prefix(b"\n");
            }
        }

        self.unended += bytes.len();
        self.keep(bytes);
    }

    /// Passes the buffered start of a line and its `tail` to `on_line`. A line that arrived whole is not copied.
    fn complete_line(&mut self, tail: &[u8], on_line: &mut impl FnMut(&[u8])) {
        if self.partial.is_empty() {
            on_line(tail);
        } else {
            self.keep(tail);
            on_line(&self.partial);
            self.partial.clear();
            self.partial.shrink_to(RETAINED_CAPACITY);
        }
        self.unended = 0;
    }

    /// Buffers as many of the bytes as fit within the maximum length.
    fn keep(&mut self, bytes: &[u8]) {
        let capacity = self.max_length.saturating_sub(self.partial.len());
        self.partial.extend_from_slice(&bytes[..bytes.len().min(capacity)]);
    }

    /// Returns the bytes received since the last line terminator.
    pub fn unfinished(&self) -> &[u8] {
        &self.partial
    }

    /// Returns the number of bytes received since the last line terminator, whether or not they were kept.
    #[cfg_attr(
        not(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))),
        allow(dead_code, reason = "only a traced program can keep time from advancing")
    )]
    pub const fn unended(&self) -> usize {
        self.unended
    }

    /// Ends the stream. Any bytes after the last terminator are passed to `on_line` as a final line.
    pub fn finish(&mut self, mut on_line: impl FnMut(&[u8])) {
        if !self.partial.is_empty() {
            on_line(&self.partial);
            self.partial = Vec::new();
            self.unended = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overlong_line_is_truncated() {
        let mut lines = LineSplitter::default();
        let mut max_length = 0;
        for _ in 0..70 {
            lines.feed(&vec![b'x'; 1 << 20], |_| {});
        }
        lines.feed(b"\nnext\n", |line| max_length = max_length.max(line.len()));
        assert_eq!(max_length, MAX_LINE_BYTES + 1);
    }

    #[test]
    fn lf_cr_and_crlf_end_a_line_regardless_of_read_boundaries() {
        let stream = b"a\nbb\rccc\r\n\nlast";
        for cut in 0..stream.len() {
            let mut lines = LineSplitter::default();
            let mut seen = Vec::new();
            lines.feed(&stream[..cut], |line| seen.push(line.to_vec()));
            lines.feed(&stream[cut..], |line| seen.push(line.to_vec()));
            assert_eq!(lines.unfinished(), b"last");
            lines.finish(|line| seen.push(line.to_vec()));
            assert_eq!(seen, [&b"a"[..], b"bb", b"ccc", b"", b"last"], "cut at {cut}");
            assert_eq!(lines.unfinished(), b"");
        }
    }
}
