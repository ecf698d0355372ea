//! Wrappers for the log's system calls that add the file name to errors. In tests, the calls are also recorded, so that
//! a test can simulate a machine crash at any point.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::StorageError;
#[cfg(test)]
use super::tests::crashes::{self, Call, record};

/// Returns a function that adds the action and the path to an I/O error.
pub(super) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError::Io { action, path: path.to_owned(), error }
}

/// A file that is open for writing.
#[derive(Debug)]
pub(super) struct LogFile {
    file: File,
    pub(super) path: PathBuf,
}

impl LogFile {
    /// Creates an empty file. The caller must sync the directory to make its name durable.
    pub(super) fn create(path: PathBuf) -> Result<Self, StorageError> {
        let file = File::create(&path).map_err(io_error("create", &path))?;
        #[cfg(test)]
        record(&Call::Create(path.clone()));
        Ok(Self { file, path })
    }

    /// Opens an existing file.
    pub(super) fn open(path: PathBuf) -> Result<Self, StorageError> {
        let file = OpenOptions::new().write(true).open(&path).map_err(io_error("open", &path))?;
        Ok(Self { file, path })
    }

    /// Truncates the file or extends it with zeros.
    pub(super) fn set_length(&self, length: u64) -> Result<(), StorageError> {
        #[cfg(test)]
        record(&Call::SetLength(self.path.clone(), length));
        self.file.set_len(length).map_err(io_error("change the length of", &self.path))
    }

    /// Writes all of `bytes` at `offset`. They are durable only after a [sync](Self::sync).
    pub(super) fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), StorageError> {
        #[cfg(test)]
        record(&Call::Write(self.path.clone(), offset, bytes.to_vec()));
        self.file.write_all_at(bytes, offset).map_err(io_error("write to", &self.path))
    }

    /// Makes all previous writes durable, including any increase in the file's length.
    pub(super) fn sync(&self) -> Result<(), StorageError> {
        #[cfg(test)]
        crashes::sync(&self.path).map_err(io_error("sync", &self.path))?;
        self.file.sync_data().map_err(io_error("sync", &self.path))
    }
}

/// The directory that contains the log.
#[derive(Debug)]
pub(super) struct Directory {
    file: File,
    pub(super) path: PathBuf,
}

impl Directory {
    /// Opens a directory, creating it if necessary.
    pub(super) fn open(path: &Path) -> Result<Self, StorageError> {
        // The last ancestor of a relative path is the empty path, which stands for the working directory.
        let is_working_directory = |folder: &Path| folder.as_os_str().is_empty();
        let missing: Vec<_> =
            path.ancestors().take_while(|folder| !is_working_directory(folder) && !folder.exists()).collect();
        fs::create_dir_all(path).map_err(io_error("create", path))?;

        // A new directory is durable once its parent is synced. Existing ones are not the log's responsibility.
        for folder in missing {
            let parent = match folder.parent() {
                Some(parent) if !is_working_directory(parent) => parent,
                _ => Path::new("."),
            };
            File::open(parent).and_then(|file| file.sync_all()).map_err(io_error("sync", parent))?;
        }

        let file = File::open(path).map_err(io_error("open", path))?;
        Ok(Self { file, path: path.to_owned() })
    }

    /// Makes the directory's entries durable.
    pub(super) fn sync(&self) -> Result<(), StorageError> {
        #[cfg(test)]
        record(&Call::SyncDirectory);
        self.file.sync_all().map_err(io_error("sync", &self.path))
    }
}

/// Renames a file. The caller must sync the directory to make the new name durable.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    #[cfg(test)]
    record(&Call::Rename(from.to_owned(), to.to_owned()));
    fs::rename(from, to).map_err(io_error("rename", from))
}

pub(super) fn remove(path: &Path) -> Result<(), StorageError> {
    #[cfg(test)]
    record(&Call::Remove(path.to_owned()));
    fs::remove_file(path).map_err(io_error("remove", path))
}
