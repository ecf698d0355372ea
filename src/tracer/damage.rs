//! Damages the files in the folder of a node that is not running.
//!
//! The damage depends only on its seed and on the names and contents of the files. Symbolic links are never followed,
//! so no file outside the folder changes.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use chacha20::ChaCha8Rng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::{Damage, DamageKind};

/// Every other truncation removes at most this many bytes of data, which is one sector. A log that lacks only its last
/// records still looks healthy.
const SHORT_TRUNCATION: u64 = 512;

/// The number of bytes that are read at once in the search for the end of a file's data.
const CHUNK: usize = 64 << 10;

/// Applies the damage below `root`. Returns a phrase that describes it, or `None` if there was nothing to damage.
pub(crate) fn apply(damage: &Damage, root: &Path) -> io::Result<Option<String>> {
    let all = entries(root)?;
    let is_selected = |path: &Path| damage.path.as_ref().is_none_or(|selected| path.starts_with(selected));
    let selected = all.iter().filter(|(path, _)| is_selected(path));
    if damage.kind == DamageKind::Wipe {
        return wipe(root, &selected.collect::<Vec<_>>());
    }
    // A file that also has a name outside the folder may be a hard link to a file of the user.
    let names = |file: &Metadata| all.iter().filter(|(_, it)| (it.dev(), it.ino()) == (file.dev(), file.ino())).count();
    let is_own = |file: &Metadata| file.nlink() == 1 || file.nlink() == names(file) as u64;
    let mut files: Vec<_> = selected.filter(|(_, status)| status.is_file() && is_own(status)).collect();
    let rng = &mut ChaCha8Rng::seed_from_u64(damage.seed.into());
    files.shuffle(rng);
    for (path, status) in files {
        let end = data_end(&File::open(root.join(path))?, status.len())?;
        if end == 0 {
            continue;
        }
        let (file, name) = (open_for_damage(&root.join(path), status)?, path.display());
        if damage.kind == DamageKind::Truncate {
            let longest = if rng.random() { end.min(SHORT_TRUNCATION) } else { end };
            let length = end - rng.random_range(1..=longest);
            file.set_len(length)?;
            return Ok(Some(format!("truncated {name} from {} to {length} bytes", status.len())));
        }
        let (offset, bit, mut byte) = (rng.random_range(0..end), rng.random_range(0..u8::BITS), [0]);
        file.read_exact_at(&mut byte, offset)?;
        file.write_all_at(&[byte[0] ^ (1 << bit)], offset)?;
        return Ok(Some(format!("flipped bit {bit} of byte {offset} in {name}")));
    }
    Ok(None)
}

/// Lists everything below `root` by its relative path, sorted so that a folder precedes its contents.
fn entries(root: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let is_folder = fs::symlink_metadata(root).is_ok_and(|status| status.is_dir());
    let (mut entries, mut folders) = (Vec::new(), Vec::from_iter(is_folder.then(PathBuf::new)));
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let (path, status) = (folder.join(entry.file_name()), entry.metadata()?);
            folders.extend(status.is_dir().then(|| path.clone()));
            entries.push((path, status));
        }
    }
    entries.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(entries)
}

fn wipe(root: &Path, entries: &[&(PathBuf, Metadata)]) -> io::Result<Option<String>> {
    for (path, status) in entries.iter().rev() {
        if status.is_dir() { fs::remove_dir(root.join(path)) } else { fs::remove_file(root.join(path)) }?;
    }
    let files = entries.iter().filter(|(_, status)| !status.is_dir()).count();
    Ok((!entries.is_empty()).then(|| format!("removed {files} file{}", if files == 1 { "" } else { "s" })))
}

/// Opens a file for reading and writing, even if the node has made it read-only.
fn open_for_damage(path: &Path, status: &Metadata) -> io::Result<File> {
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(status.mode() | 0o600))?;
    let file = File::options().read(true).write(true).open(path);
    fs::set_permissions(path, status.permissions())?;
    file
}

/// Returns the length of a file without its trailing zeros. Databases allocate their logs in advance, and damage to the
/// unused part would test nothing.
fn data_end(file: &File, mut end: u64) -> io::Result<u64> {
    let (zeros, mut buffer) = (vec![0; CHUNK], vec![0; CHUNK]);
    while end > 0 {
        let length = usize::try_from(end).map_or(CHUNK, |end| end.min(CHUNK));
        let chunk = &mut buffer[..length];
        end -= length as u64;
        file.read_exact_at(chunk, end)?;
        if *chunk != zeros[..length] {
            return Ok(end + chunk.iter().rposition(|byte| *byte != 0).expect("a byte is not zero") as u64 + 1);
        }
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: usize = 2_000;

    /// Returns a folder with an empty file, and a log whose data is followed by more than a chunk of zeros.
    fn folder() -> (tempfile::TempDir, Vec<u8>) {
        let (folder, log) = (tempfile::tempdir().expect("a folder"), [vec![7; DATA], vec![0; 2 * CHUNK]].concat());
        fs::create_dir(folder.path().join("wal")).expect("create a folder");
        fs::write(folder.path().join("wal/log"), &log).expect("write a file");
        fs::write(folder.path().join("lock"), "").expect("write a file");
        (folder, log)
    }

    fn damage(root: &Path, kind: DamageKind, seed: u32, path: Option<&str>) -> Option<String> {
        apply(&Damage { kind, seed, path: path.map(Into::into) }, root).expect("the files can be changed")
    }

    #[test]
    fn a_flip_changes_one_bit_of_the_data_and_its_seed_chooses_the_bit() {
        let flip = |seed| {
            let (folder, before) = folder();
            let phrase = damage(folder.path(), DamageKind::BitFlip, seed, None).expect("there is data");
            let after = fs::read(folder.path().join("wal/log")).expect("read the log");
            let offset = before.iter().zip(&after).position(|(old, new)| old != new).expect("a byte differs");
            let difference = before[offset] ^ after[offset];
            assert!(offset < DATA && difference.is_power_of_two() && before[offset + 1..] == after[offset + 1..]);
            assert_eq!(phrase, format!("flipped bit {} of byte {offset} in wal/log", difference.ilog2()));
            phrase
        };
        assert_eq!(flip(1), flip(1));
        assert!((2..10).any(|seed| flip(seed) != flip(1)));
    }

    #[test]
    fn a_truncation_always_removes_data() {
        for seed in 0..20 {
            let (folder, before) = folder();
            let phrase = damage(folder.path(), DamageKind::Truncate, seed, None).expect("there is data");
            let length = fs::read(folder.path().join("wal/log")).expect("read the log").len();
            assert!(length < DATA);
            assert_eq!(phrase, format!("truncated wal/log from {} to {length} bytes", before.len()));
        }
    }

    #[test]
    fn a_path_limits_the_damage() {
        let (folder, _) = folder();
        assert_eq!(damage(folder.path(), DamageKind::BitFlip, 0, Some("lock")), None);
        assert_eq!(damage(folder.path(), DamageKind::Wipe, 0, Some("wal/..")), None);
        assert_eq!(damage(folder.path(), DamageKind::Wipe, 0, Some("wal")).as_deref(), Some("removed 1 file"));
        assert!(folder.path().join("lock").exists() && !folder.path().join("wal").exists());
    }

    #[test]
    fn links_do_not_carry_damage_out_of_the_folder() {
        let ((outside, log), root) = (folder(), tempfile::tempdir().expect("a folder"));
        let file = outside.path().join("wal/log");
        fs::hard_link(&file, root.path().join("hard")).expect("create a link");
        std::os::unix::fs::symlink(&file, root.path().join("soft")).expect("create a link");
        std::os::unix::fs::symlink(outside.path(), root.path().join("folder")).expect("create a link");
        assert_eq!(damage(root.path(), DamageKind::BitFlip, 0, None), None);
        assert_eq!(damage(root.path(), DamageKind::Truncate, 0, None), None);
        assert_eq!(damage(&root.path().join("folder"), DamageKind::Wipe, 0, None), None);
        assert_eq!(damage(root.path(), DamageKind::Wipe, 0, None).as_deref(), Some("removed 3 files"));
        assert_eq!(fs::read(file).expect("the file still exists"), log);
    }
}
