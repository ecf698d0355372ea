//! Tells the source files of a native program from those of its libraries.

/// The starts of the paths at which compilers record their own libraries.
const LIBRARY_PREFIXES: [&str; 5] = ["/usr/include/", "/usr/lib/", "/usr/local/include/", "/rustc/", "/rust/deps/"];
/// The parts of a path that mark downloaded packages and toolchains.
const LIBRARY_FOLDERS: [&str; 6] =
    ["/registry/src/", "/git/checkouts/", "/rustlib/", "/include/c++/", "/sysdeps/", "/vendor/"];

/// Returns whether a source file is the program's own.
pub(crate) fn is_own(file: &str) -> bool {
    !LIBRARY_PREFIXES.iter().any(|prefix| file.starts_with(prefix))
        && !LIBRARY_FOLDERS.iter().any(|folder| file.contains(folder))
}
