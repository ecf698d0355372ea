//! Creates the programs that tests run: writes scripts, and compiles each source only once.

use std::fs::{self, File, Permissions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::tools;

/// Writes an executable file.
pub fn write(path: &Path, bytes: impl AsRef<[u8]>) {
    let mut file = File::create(path).expect("create the program");
    file.write_all(bytes.as_ref()).expect("write the program");
    file.set_permissions(Permissions::from_mode(0o755)).expect("make the program executable");
    // A process that another test starts at this moment inherits the open file until it calls `exec`, and executing the
    // file would fail with ETXTBSY meanwhile. That process inherits the lock too, so wait until the lock is gone.
    file.lock().expect("lock the program");
    drop(file);
    File::open(path).expect("open the program").lock_shared().expect("lock the program");
}

/// Writes an executable shell script.
pub fn script(path: &Path, lines: &str) {
    write(path, format!("#!/bin/sh\n{lines}\n"));
}

/// Copies a program.
pub fn copy(from: &Path, to: &Path) {
    write(to, fs::read(from).expect("read the program"));
}

/// Runs the shell command `line` in an empty folder to create the file `node`, and returns that file's path. In the
/// line, `$TOOL` is `tool` and `"$@"` are the `sources`.
///
/// The folder is shared by all tests, also by those of other processes and of later runs, until the line, the tool's
/// version or a source changes. Tests must therefore not modify it.
///
/// # Errors
/// Returns the command's stderr if it fails.
pub fn build(tool: &str, line: &str, sources: &[PathBuf]) -> Result<PathBuf, String> {
    let mut key = DefaultHasher::new();
    (tool, tools::version(tool), line).hash(&mut key);
    for source in sources {
        (source, fs::read(source).expect("read the source")).hash(&mut key);
    }
    let folder = tools::cache().join(format!("programs/{:016x}", key.finish()));
    fs::create_dir_all(&folder).expect("create a folder in the cache");
    let lock = File::create(folder.with_extension("lock")).expect("create the lock file");
    lock.lock().expect("lock the folder");
    let done = folder.with_extension("done");
    if !done.exists() {
        let mut shell = tools::command("/bin/sh");
        shell.args(["-c", line, "sh"]).args(sources).env("TOOL", tool).current_dir(&folder);
        let output = shell.output().expect("run the shell");
        if !output.status.success() {
            return Err(format!("{line}: {}", String::from_utf8_lossy(&output.stderr)));
        }
        File::create(done).expect("mark the program as built");
    }
    Ok(folder.join("node"))
}
