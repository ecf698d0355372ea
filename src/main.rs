//! The `gloomers` command, which tests nodes the way Maelstrom does and can also run as a node.

use std::process::ExitCode;

fn main() -> ExitCode {
    gossip_gloomers::cli::main()
}
