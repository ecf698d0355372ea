//! Damages the files in the folder of a node that is not running.
//!
//! The damage depends only on its seed and on the names and contents of the files. Symbolic links are never followed,
//! so no file outside the folder changes.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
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

/// A file, link or folder in a node's folder.
struct FolderEntry {
    /// The path relative to the node's folder.
    path: PathBuf,
    status: Metadata,
}

/// Applies the damage below `root`. Returns a phrase that describes it, or `None` if there was nothing to damage.
pub(crate) fn apply(damage: &Damage, root: &Path) -> io::Result<Option<String>> {
    let entries = entries(root)?;
    let is_selected = |entry: &&FolderEntry| damage.path.as_ref().is_none_or(|path| entry.path.starts_with(path));
    let mut targets: Vec<_> = entries.iter().filter(is_selected).collect();
    let damage_file = match damage.kind {
        DamageKind::Wipe => return wipe(root, &targets),
        DamageKind::Truncate => truncate,
        DamageKind::BitFlip => flip_bit,
    };

    // Spare a file that has a hard link outside the folder, because it may belong to the user.
    targets.retain(|entry| entry.status.is_file() && has_all_names_in(&entries, &entry.status));
    let mut rng = ChaCha8Rng::seed_from_u64(damage.seed.into());
    targets.shuffle(&mut rng);
    let Some((entry, data_length)) = first_with_data(root, &targets)? else { return Ok(None) };

    let file = open_for_damage(&root.join(&entry.path), &entry.status)?;
    damage_file(&file, entry, data_length, &mut rng).map(Some)
}

/// Returns the first of `files` that holds more than zeros, with the length of its data.
fn first_with_data<'a>(root: &Path, files: &[&'a FolderEntry]) -> io::Result<Option<(&'a FolderEntry, u64)>> {
    for entry in files {
        let file = File::open(root.join(&entry.path))?;
        let data_length = data_end(&file, entry.status.len())?;
        if data_length > 0 {
            return Ok(Some((entry, data_length)));
        }
    }
    Ok(None)
}

/// Returns whether all hard links to a file are among `entries`.
fn has_all_names_in(entries: &[FolderEntry], file: &Metadata) -> bool {
    let names = entries.iter().filter(|entry| entry.status.dev() == file.dev() && entry.status.ino() == file.ino());
    file.nlink() == 1 || file.nlink() == names.count() as u64
}

/// Cuts a file off within its first `data_length` bytes, and describes the damage.
fn truncate(file: &File, entry: &FolderEntry, data_length: u64, rng: &mut ChaCha8Rng) -> io::Result<String> {
    // Half of all truncations are short, because a log that lacks only its last records still looks healthy.
    let max_removed = if rng.random() { data_length.min(SHORT_TRUNCATION) } else { data_length };
    let length = data_length - rng.random_range(1..=max_removed);
    file.set_len(length)?;
    Ok(format!("truncated {} from {} to {length} bytes", entry.path.display(), entry.status.len()))
}

/// Inverts one bit in a file's first `data_length` bytes, and describes the damage.
fn flip_bit(file: &File, entry: &FolderEntry, data_length: u64, rng: &mut ChaCha8Rng) -> io::Result<String> {
    let offset = rng.random_range(0..data_length);
    let bit = rng.random_range(0..u8::BITS);
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset)?;
    Ok(format!("flipped bit {bit} of byte {offset} in {}", entry.path.display()))
}

/// Lists everything below `root` by its relative path, sorted so that a folder precedes its contents.
fn entries(root: &Path) -> io::Result<Vec<FolderEntry>> {
    let is_folder = fs::symlink_metadata(root).is_ok_and(|status| status.is_dir());
    if !is_folder {
        return Ok(Vec::new());
    }

    let mut entries = Vec::new();
    let mut unread_folders = vec![PathBuf::new()];
    while let Some(folder) = unread_folders.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let path = folder.join(entry.file_name());
            let status = entry.metadata()?;
            if status.is_dir() {
                unread_folders.push(path.clone());
            }
            entries.push(FolderEntry { path, status });
        }
    }
    entries.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(entries)
}

/// Removes the entries, in which each folder must precede its contents. Describes the damage, if there is any.
fn wipe(root: &Path, entries: &[&FolderEntry]) -> io::Result<Option<String>> {
    if entries.is_empty() {
        return Ok(None);
    }
    // The reverse order empties each folder before it is removed.
    for entry in entries.iter().rev() {
        let path = root.join(&entry.path);
        if entry.status.is_dir() {
            fs::remove_dir(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    let files = entries.iter().filter(|entry| !entry.status.is_dir()).count();
    let noun = if files == 1 { "file" } else { "files" };
    Ok(Some(format!("removed {files} {noun}")))
}

/// Opens a file for reading and writing, even if the node has made it read-only.
fn open_for_damage(path: &Path, status: &Metadata) -> io::Result<File> {
    fs::set_permissions(path, Permissions::from_mode(status.mode() | libc::S_IRUSR | libc::S_IWUSR))?;
    let file = File::options().read(true).write(true).open(path);
    fs::set_permissions(path, status.permissions())?;
    file
}

/// Returns the length of a file without its trailing zeros. Databases allocate their logs in advance, and damage to the
/// unused part would test nothing.
fn data_end(file: &File, file_length: u64) -> io::Result<u64> {
    let zeros = vec![0; CHUNK];
    let mut buffer = vec![0; CHUNK];
    let mut end = file_length;
    while end > 0 {
        let length = usize::try_from(end).map_or(CHUNK, |end| end.min(CHUNK));
        let start = end - length as u64;
        let chunk = &mut buffer[..length];
        file.read_exact_at(chunk, start)?;
        // Comparing whole slices is faster than searching byte by byte.
        if *chunk != zeros[..length] {
            let trailing_zeros = chunk.iter().rev().take_while(|byte| **byte == 0).count();
            return Ok(end - trailing_zeros as u64);
        }
        end = start;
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
