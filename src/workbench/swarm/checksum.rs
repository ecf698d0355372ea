//! Identifies the build of the programs that a swarm tests, so that reports on different builds are not merged.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use flate2::CrcWriter;
use gossip_gloomers_simulator::runner::{NodeSource, TestConfig};

/// Returns a checksum of the user's programs, which does not depend on their folders or modification times. Returns
/// `None` if a program is missing or cannot be read.
pub(super) fn build_checksum(config: &TestConfig) -> Option<String> {
    let resolved = config.resolved().ok()?;
    let mut files = Vec::new();
    // If the program is an interpreter, the first file among its arguments is the user's code.
    match &resolved.subject {
        NodeSource::Program(path) => {
            files.push(path.clone());
            files.extend(config.arguments.iter().map(PathBuf::from).find(|path| path.is_file()));
        }
        NodeSource::Server(server) => {
            // A file after a redirection is output, not code.
            let words = server.command.split_whitespace().take_while(|word| !word.contains('>'));
            let mut paths = words.map(PathBuf::from);
            files.extend(paths.next());
            files.extend(paths.find(|path| path.is_file()));
        }
        NodeSource::Builtin | NodeSource::Engines(_) => {}
    }
    files.extend(resolved.client.map(|client| client.path));
    files.extend(resolved.checker);

    let mut checksum = CrcWriter::new(io::sink());
    for path in files.iter().filter(|path| path.is_file()) {
        io::copy(&mut File::open(path).ok()?, &mut checksum).ok()?;
    }
    Some(format!("{:08x}", checksum.crc().sum()))
}
