//! Notices when a program looks in its working directory, which starts empty, for a file that exists elsewhere.

use std::path::{Path, PathBuf};

use super::Tracer;
use super::paths::Given;
use super::sandbox::exists;
use crate::folders::WORK;

/// A file that a program did not find.
pub(super) struct MissingFile {
    /// The private path of the working directory.
    folder: PathBuf,
    /// The file's path within that folder.
    name: PathBuf,
    /// The file that the program probably meant.
    elsewhere: PathBuf,
}

impl Tracer {
    /// Checks a path that a node is about to look up. `path` is the absolute form of `given`. If the call `creates` the
    /// file, only its folder has to exist.
    pub(super) fn record_lookup(&mut self, node: usize, given: &Given, path: &Path, creates: bool) {
        let Some(private) = self.sandbox.private(node, path) else { return };
        let wanted = if creates { private.parent().unwrap_or(&private) } else { &private };
        // The command of `--server` runs in the node's folder.
        let start = given.path.is_relative().then(|| self.sandbox.private(node, &given.folder)).flatten();
        let folder = start.clone().filter(|it| *it == self.sandbox.folder_of(node)).unwrap_or_else(|| WORK.into());
        let Some(name) = wanted.strip_prefix(&folder).ok().filter(|_| !self.sandbox.is_written(wanted)) else { return };
        // In real time, a node runs in the temporary folder. A user may also expect it to run where gloomers does.
        let temporary = (folder == Path::new(WORK)).then(std::env::temp_dir);
        let current = start.and_then(|_| std::env::current_dir().ok());
        if let Some(elsewhere) = temporary.into_iter().chain(current).map(|it| it.join(name)).find(|it| exists(it)) {
            self.nodes[node].missing_file = Some(MissingFile { name: name.to_owned(), folder, elsewhere });
        }
    }

    /// Describes the last file that a node did not find because its working directory starts empty, as a clause to
    /// append to its failure message.
    pub(super) fn describe_missing_file(&self, node: usize) -> Option<String> {
        let MissingFile { folder, name, elsewhere } = self.nodes[node].missing_file.as_ref()?;
        (!self.sandbox.is_written(&folder.join(name))).then(|| {
            format!(
                "it had looked for {} in its working directory, which starts empty in virtual time; if it needs {}, \
                 give it that absolute path",
                name.display(),
                elsewhere.display()
            )
        })
    }
}
