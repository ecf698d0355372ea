//! Identifies the build of the programs that a swarm tests, so that reports on different builds are not merged.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use flate2::CrcWriter;
use gossip_gloomers_simulator::runner::{NodeSource, TestConfig};

/// Returns a checksum of the user's programs, which does not depend on their folders or modification times. Returns
/// `None` if a program is missing or cannot be read.
pub(super) fn build_checksum(config: &TestConfig) -> Option<String> {
    let files = program_files(config)?;
    let mut checksum = CrcWriter::new(io::sink());
    for path in files.iter().filter(|path| path.is_file()) {
        io::copy(&mut File::open(path).ok()?, &mut checksum).ok()?;
    }
    Some(format!("{:08x}", checksum.crc().sum()))
}

/// Returns the paths of the user's code: that of the nodes, the client and the checker. Returns `None` if a program is
/// missing.
fn program_files(config: &TestConfig) -> Option<Vec<PathBuf>> {
    let resolved = config.resolved().ok()?;
    let mut files = Vec::new();
    // If the program is an interpreter, the first file among its arguments is the user's code.
    match &resolved.subject {
        NodeSource::Program(path) => {
            files.push(path.clone());
            let script = config.arguments.iter().map(PathBuf::from).find(|path| path.is_file());
            files.extend(script);
        }
        NodeSource::Server(server) => {
            // A file after a redirection is output, not code.
            let words = server.command.split_whitespace().take_while(|word| !word.contains('>'));
            let mut paths = words.map(PathBuf::from);
            let program = paths.next();
            let script = paths.find(|path| path.is_file());
            files.extend(program);
            files.extend(script);
        }
        NodeSource::Builtin | NodeSource::Engines(_) => {}
    }
    files.extend(resolved.client.map(|client| client.path));
    files.extend(resolved.checker);
    Some(files)
}
