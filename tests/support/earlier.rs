//! Unpacks the files that earlier releases stored. `tests/earlier/README.md` describes them.

use std::fs::File;
use std::path::Path;

use flate2::read::GzDecoder;
use tempfile::TempDir;

/// Returns a new temporary folder with a subfolder for each release, which is named after its commit.
pub fn stored_files() -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for entry in Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("earlier").read_dir().expect("a folder") {
        let path = entry.expect("readable").path();
        if path.extension().is_some_and(|extension| extension == "gz") {
            let archive = GzDecoder::new(File::open(path).expect("open the archive"));
            tar::Archive::new(archive).unpack(&folder).expect("unpack the archive");
        }
    }
    folder
}
