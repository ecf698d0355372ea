//! Decides which frames of a write show where its message came from.
//!
//! A node usually writes all messages in one helper function or in one thread, which tells the reader nothing. Such a
//! line is recognized by its use: messages of several types pass through it.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_inspector::{Frame, Stack};

use super::recorder::Write;
use crate::explain::NoOrigin;

/// The maximum number of places that are shown for a message.
const MAX_PLACES: usize = 2;
/// The maximum number of places that are shown if all types of message pass through them.
const MAX_SHARED_PLACES: usize = 3;

/// The type of a message, if it has one.
type MessageType = Option<String>;

/// The line that a message came from, as far as it is known. Frames are innermost first.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MessageOrigin<'a> {
    /// The message was sent at these frames.
    Sent(Vec<&'a Frame>),
    /// The thread that writes all messages was woken at these frames, and only for messages of this type.
    Woken(Vec<&'a Frame>),
    /// The origin is not known. The message passed through `frames`, in a thread that `waker` woke.
    Unknown { reason: NoOrigin, frames: Vec<&'a Frame>, waker: Option<&'a Frame> },
}

impl MessageOrigin<'_> {
    /// Returns the origin of a message for which no stack is known.
    pub(super) const fn without_stack(reason: NoOrigin) -> Self {
        Self::Unknown { reason, frames: Vec::new(), waker: None }
    }
}

/// The types of message that pass through each frame of some stacks.
#[derive(Debug, Default)]
struct FrameUsage<'a> {
    by_frame: HashMap<&'a Frame, HashSet<MessageType>>,
    /// All types apart from `init_ok`, which many programs write before they start their main loop.
    types_after_init: HashSet<MessageType>,
}

impl<'a> FrameUsage<'a> {
    /// Records that a message of this type has passed through each frame of `stack`.
    fn add(&mut self, message_type: &MessageType, stack: &'a Stack) {
        for frame in stack {
            self.by_frame.entry(frame).or_default().insert(message_type.clone());
        }
        if !stack.is_empty() && !is_init(message_type) {
            self.types_after_init.insert(message_type.clone());
        }
    }

    fn type_count(&self, frame: &Frame) -> usize {
        self.by_frame.get(frame).map_or(0, HashSet::len)
    }

    /// Returns the frames of a stack through which the fewest types pass, innermost first.
    fn least_shared_frames(&self, stack: &'a Stack) -> impl Iterator<Item = &'a Frame> {
        let fewest = stack.iter().map(|frame| self.type_count(frame)).min();
        stack.iter().filter(move |frame| Some(self.type_count(frame)) == fewest)
    }

    /// Returns whether there are at least two types, counting `init_ok`.
    fn has_several_types(&self) -> bool {
        self.by_frame.values().flatten().collect::<HashSet<_>>().len() > 1
    }

    fn is_used_by_all(&self, frame: &Frame) -> bool {
        self.by_frame.get(frame).is_some_and(|types| types.len() > 1 && types.is_superset(&self.types_after_init))
    }
}

fn is_init(message_type: &MessageType) -> bool {
    message_type.as_deref() == Some("init_ok")
}

/// The use that a program makes of its lines, according to a sample of its writes.
#[derive(Debug, Default)]
pub(super) struct Origins<'a> {
    at_write: FrameUsage<'a>,
    at_wake_up: FrameUsage<'a>,
    /// The outermost function of the thread that wrote `init_ok`.
    initializer: Option<&'a str>,
}

impl<'a> Origins<'a> {
    /// Adds the write of a message to the sample.
    pub(super) fn add(&mut self, message_type: &MessageType, write: &'a Write) {
        let Ok(stack) = &write.stack else { return };
        self.at_write.add(message_type, stack);
        self.at_wake_up.add(message_type, &write.waker);
        if is_init(message_type) {
            self.initializer = stack.last().map(|frame| &*frame.function);
        }
    }

    /// Returns the innermost frames of a stack that no messages of other types share, or else the least shared ones.
    pub(super) fn places(&self, stack: &'a Stack) -> Vec<&'a Frame> {
        self.at_write.least_shared_frames(stack).take(MAX_PLACES).collect()
    }

    /// Returns the origin of a message whose write is in the sample. The stack of the writing thread is preferred, and
    /// that of its waker is the fallback.
    pub(super) fn origin_of(&self, write: &'a Write) -> MessageOrigin<'a> {
        let stack = match &write.stack {
            Ok(stack) => stack,
            Err(reason) => return MessageOrigin::without_stack(*reason),
        };
        let frames = self.places(stack);
        let Some(innermost) = frames.first() else {
            // A stack has only the program's own frames, so this thread ran nothing but library code.
            return self.origin_by_waker(stack, &write.waker, NoOrigin::Library);
        };
        // A line that writes every type of message says nothing about this one.
        if self.at_write.is_used_by_all(innermost) {
            let reason = NoOrigin::Shared { types: self.at_write.type_count(innermost) };
            return self.origin_by_waker(stack, &write.waker, reason);
        }

        // If the writer may just print for its waker, either thread may have built the message.
        if self.may_be_output_thread(stack)
            && let Some(woken_at) = self.at_wake_up.least_shared_frames(&write.waker).next()
        {
            return MessageOrigin::Unknown { reason: NoOrigin::EitherThread, frames, waker: Some(woken_at) };
        }
        MessageOrigin::Sent(frames)
    }

    /// Looks for the source line of a message in the thread that woke the writing thread. This is the fallback if the
    /// writer's own stack does not identify the message; `reason` says why it does not.
    fn origin_by_waker(&self, own_stack: &'a Stack, waker_stack: &'a Stack, reason: NoOrigin) -> MessageOrigin<'a> {
        let waker_frames: Vec<_> = self.at_wake_up.least_shared_frames(waker_stack).take(MAX_PLACES).collect();
        let woken_at = waker_frames.first().copied();

        // A frame that only one message type passes through is specific enough to be the origin. This requires several
        // types in the sample, or a thread that merely forwards all input would qualify too.
        let serves_one_type = woken_at.is_some_and(|frame| self.at_wake_up.type_count(frame) == 1);
        if serves_one_type && self.at_wake_up.has_several_types() {
            return MessageOrigin::Woken(waker_frames);
        }

        // The origin is unknown. Report the writer's frames and, if there are any, the place that woke it.
        let frames: Vec<_> = self.at_write.least_shared_frames(own_stack).take(MAX_SHARED_PLACES).collect();
        let waker = if frames.is_empty() { None } else { woken_at };
        MessageOrigin::Unknown { reason, frames, waker }
    }

    /// Returns whether the thread with this stack may merely write the messages of other threads. With one message type
    /// in the sample, such a thread looks like a request handler. The thread that answered `init` counts as a handler.
    fn may_be_output_thread(&self, stack: &Stack) -> bool {
        let has_answered_init = stack.last().map(|frame| &*frame.function) == self.initializer;
        self.at_write.types_after_init.len() == 1 && !has_answered_init
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The type of a message, the lines of its writer, and the lines of its writer's waker.
    type Sample<'a> = (&'a str, &'a [u32], &'a [u32]);

    /// Describes the origin of the last message. Each hundred lines are one function.
    fn origin(samples: &[Sample<'_>]) -> String {
        let frame = |line: &u32| Frame { file: "n.rs".into(), line: *line, function: (line / 100).to_string().into() };
        let stack = |lines: &[u32]| lines.iter().map(frame).collect();
        let write =
            |(_, writer, waker): &Sample<'_>| Write { ordinal: 0, stack: Ok(stack(writer)), waker: stack(waker) };
        let writes: Vec<_> = samples.iter().map(write).collect();
        let mut origins = Origins::default();
        for ((message_type, ..), write) in samples.iter().zip(&writes) {
            origins.add(&Some((*message_type).to_owned()), write);
        }
        let lines = |frames: Vec<&Frame>| frames.iter().map(|frame| frame.line).collect::<Vec<_>>();
        match origins.origin_of(writes.last().expect("a sample")) {
            MessageOrigin::Sent(frames) => format!("sent {:?}", lines(frames)),
            MessageOrigin::Woken(frames) => format!("woken {:?}", lines(frames)),
            MessageOrigin::Unknown { reason, frames, waker } => {
                format!("{reason:?} {:?} {:?}", lines(frames), waker.map(|frame| frame.line))
            }
        }
    }

    #[test]
    fn the_only_message_besides_init_ok_keeps_its_place() {
        assert_eq!(origin(&[("init_ok", &[], &[]), ("echo_ok", &[10], &[])]), "sent [10]");
        assert_eq!(origin(&[("init_ok", &[1, 10], &[]), ("echo_ok", &[1, 20], &[])]), "sent [20]");
        assert_eq!(origin(&[("init_ok", &[10], &[]), ("echo_ok", &[110, 20], &[200])]), "sent [110, 20]");
    }

    #[test]
    fn a_line_that_all_types_share_is_no_origin_even_if_init_ok_avoids_it() {
        assert_eq!(origin(&[("init_ok", &[1], &[]), ("echo_ok", &[1], &[])]), "Shared { types: 2 } [1] None");
        let avoided = origin(&[("init_ok", &[10], &[]), ("a", &[100], &[]), ("b", &[100], &[])]);
        assert_eq!(avoided, "Shared { types: 2 } [100] None");
        assert_eq!(origin(&[("init_ok", &[10], &[]), ("a", &[100], &[20])]), "EitherThread [100] Some(20)");
    }

    #[test]
    fn a_line_that_some_types_share_is_preferred_to_the_helper_and_to_the_waker() {
        assert_eq!(origin(&[("a", &[1, 10], &[30]), ("error", &[1, 20], &[]), ("b", &[1, 20], &[40])]), "sent [20]");
    }

    #[test]
    fn a_waker_is_the_origin_only_if_other_types_have_other_wakers() {
        assert_eq!(origin(&[("init_ok", &[100], &[1, 10]), ("b", &[100], &[1, 20])]), "woken [20]");
        for other in [&[][..], &[20]] {
            assert_eq!(origin(&[("a", &[100], other), ("b", &[100], &[20])]), "Shared { types: 2 } [100] Some(20)");
        }
    }
}
