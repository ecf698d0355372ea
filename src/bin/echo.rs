//! The `echo` node as a standalone binary, to pass to Maelstrom's `--bin` option.

use std::process::ExitCode;

fn main() -> ExitCode {
    gossip_gloomers::nodes::program::ECHO.run()
}
