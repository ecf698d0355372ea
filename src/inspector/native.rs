//! Reads the stacks of programs in Rust, C, C++ and other compiled languages that use ordinary threads.

use crate::image::Images;
use crate::process::Process;
use crate::registers::Registers;
use crate::{Frame, Stack, native_sources, unwind};

/// Returns whether a frame is in the program's own code. Our runtime is a library even if it is a local checkout.
pub(crate) fn is_own_frame(frame: &Frame) -> bool {
    // The name alone is not enough, because a user's handler is named after the runtime's trait.
    let is_in_runtime = frame.function.contains("gossip_gloomers_runtime::") && frame.file.contains("src/runtime/");
    native_sources::is_own(&frame.file) && !is_in_runtime
}

pub(crate) fn stack(process: &Process, images: &mut Images, registers: &Registers) -> Stack {
    let mut frames = unwind::frames(process, images, *registers);
    frames.retain(is_own_frame);
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_implementation_of_a_trait_of_our_runtime_belongs_to_its_file() {
        let function = "<T as gossip_gloomers_runtime::node::Node>::on_request";
        let is_own_in = |file: &str| is_own_frame(&Frame { file: file.into(), line: 1, function: function.into() });
        assert_eq!(["/node/src/main.rs", "/clone/src/runtime/serve.rs"].map(is_own_in), [true, false]);
    }
}
