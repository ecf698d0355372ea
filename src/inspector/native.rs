//! Reads the stacks of programs in Rust, C, C++ and other compiled languages that use ordinary threads.

use crate::image::Images;
use crate::process::Process;
use crate::registers::Registers;
use crate::{Frame, Stack, unwind};

/// The starts of the paths at which compilers record their own libraries.
const LIBRARY_PREFIXES: [&str; 5] = ["/usr/include/", "/usr/lib/", "/usr/local/include/", "/rustc/", "/rust/deps/"];
/// The parts of a path that mark downloaded packages and toolchains.
const LIBRARY_FOLDERS: [&str; 6] =
    ["/registry/src/", "/git/checkouts/", "/rustlib/", "/include/c++/", "/sysdeps/", "/vendor/"];

/// Returns whether a source file is the program's own.
pub(crate) fn is_own(file: &str) -> bool {
    !LIBRARY_PREFIXES.iter().any(|prefix| file.starts_with(prefix))
        && !LIBRARY_FOLDERS.iter().any(|folder| file.contains(folder))
}

/// Returns whether a frame is in the program's own code. Our runtime is a library even if it is a local checkout.
pub(crate) fn is_own_frame(frame: &Frame) -> bool {
    // The name alone is not enough, because a user's handler is named after the runtime's trait.
    let is_in_runtime = frame.function.contains("gossip_gloomers_runtime::") && frame.file.contains("src/runtime/");
    is_own(&frame.file) && !is_in_runtime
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
