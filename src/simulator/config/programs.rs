//! The user's programs other than the nodes' executable: a client program, and a server that needs no adapter.

use std::path::{Path, PathBuf};

use gossip_gloomers_checker::quote::shell_word;

/// A program that performs a test's operations and reports them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientProgram {
    /// The executable, with its path as the user gave it.
    pub path: PathBuf,
    pub arguments: Vec<String>,
}

/// A server that knows nothing of Maelstrom's protocol. `gloomers run-server` starts it and replies to `init`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// The shell command that runs the server.
    pub command: String,
    /// A TCP port that the server opens when it is ready, or a shell command that then succeeds.
    pub ready: String,
    /// The template for each element of `$PEERS`.
    pub peer: Option<String>,
}

impl Server {
    /// Returns the options that select this server, each with its value.
    pub fn options(&self) -> impl Iterator<Item = (&'static str, String)> {
        let options = [("server", Some(&self.command)), ("ready", Some(&self.ready)), ("peer", self.peer.as_ref())];
        options.into_iter().filter_map(|(name, value)| Some((name, value?.clone())))
    }

    /// Returns the server with commands that also work in a node's folder: a command that starts with the relative
    /// path of an existing file gets the current folder as a prefix.
    #[must_use]
    pub fn anchored(&self) -> Self {
        let anchor = |command: &str| {
            let program = command.split_whitespace().next().map(Path::new);
            let is_relative = program.is_some_and(|it| it.is_relative() && it.components().count() > 1 && it.is_file());
            match std::env::current_dir() {
                Ok(folder) if is_relative => {
                    format!("{}/{}", shell_word(&folder.to_string_lossy()), command.trim_start())
                }
                Ok(_) | Err(_) => command.to_owned(),
            }
        };
        Self { command: anchor(&self.command), ready: anchor(&self.ready), peer: self.peer.clone() }
    }
}
