//! The `lin-kv` node as a standalone binary, to pass to Maelstrom's `--bin` option.

use std::process::ExitCode;

fn main() -> ExitCode {
    gossip_gloomers::nodes::program::LIN_KV.run()
}
