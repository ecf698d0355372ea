//! Unpacks the files that earlier releases stored. `tests/earlier/README.md` describes them.

use std::fs::File;
use std::path::Path;

use flate2::read::GzDecoder;

use crate::run::Folder;

/// Returns a new temporary folder with a subfolder for each release, which is named after its commit.
pub fn stored_files() -> Folder {
    let folder = Folder::new();
    for entry in Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("earlier").read_dir().expect("a folder") {
        let path = entry.expect("readable").path();
        if path.extension().is_some_and(|extension| extension == "gz") {
            let archive = GzDecoder::new(File::open(path).expect("open the archive"));
            tar::Archive::new(archive).unpack(&folder).expect("unpack the archive");
        }
    }
    folder
}
