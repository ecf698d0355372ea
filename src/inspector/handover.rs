//! Recognizes the library functions with which a thread passes work to another thread.
//!
//! Threads also wake each other when they release a lock, such as Python's global one. Those calls say nothing about
//! the work of the woken thread, so only the functions in the table count.

use crate::{Frame, Stack};

/// A way in which a thread passes work to the thread that it wakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handover {
    /// It puts an item into a queue on which the other thread waits. The item need not be a message.
    Queue,
    /// It writes to stdout through a library, which leaves the system call to a pool of threads.
    Stdout,
}

/// The functions that pass work on, each as a part of its file's path and a part of its name. tokio's channels and
/// Python's executors are not listed, because the thread that they wake may run other work first.
const FUNCTIONS: [(&str, &str, Handover); 4] = [
    ("/std/src/sync/mpmc/", "::send", Handover::Queue),
    ("/crossbeam-channel", "::send", Handover::Queue),
    ("/queue.py", "put", Handover::Queue),
    ("/tokio", "Stdout as tokio::io::async_write::AsyncWrite>::poll_write", Handover::Stdout),
];

/// Returns the handover that a thread with these frames is making, and the frames that `is_own` accepts.
pub(crate) fn recognize(mut frames: Vec<Frame>, is_own: impl Fn(&Frame) -> bool) -> Option<(Handover, Stack)> {
    let handover = frames.iter().take_while(|frame| !is_own(frame)).find_map(handover_by)?;
    frames.retain(is_own);
    Some((handover, frames))
}

/// Looks up a frame's function in [`FUNCTIONS`].
fn handover_by(frame: &Frame) -> Option<Handover> {
    FUNCTIONS
        .iter()
        .find(|(file, function, _)| frame.file.contains(file) && frame.function.contains(function))
        .map(|(.., handover)| *handover)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_function_that_the_program_is_calling_hands_work_over() {
        let frame = |file: &str, function: &str| Frame { file: file.into(), line: 1, function: function.into() };
        let tokio = |stream: &str, method: &str| {
            let function = format!("<tokio::io::{stream} as tokio::io::async_write::AsyncWrite>::{method}");
            frame("/registry/src/tokio-1.55.0/src/io/stdout.rs", &function)
        };
        let (own, write) = (frame("main.rs", "handle"), tokio("stdout::Stdout", "poll_write"));
        let recognized = |frames: [&Frame; 2]| recognize(frames.map(Frame::clone).into(), |frame| *frame == own);
        assert_eq!(recognized([&write, &own]), Some((Handover::Stdout, vec![own.clone()])));
        assert_eq!(recognized([&own, &write]), None);
        for other in [tokio("stdout::Stdout", "poll_flush"), tokio("stderr::Stderr", "poll_write")] {
            assert_eq!(recognized([&other, &own]), None);
        }
    }
}
