//! Follows the symbolic links in a path as the kernel will, to find the file that a system call really concerns.

use std::ffi::OsString;
use std::fs;
use std::path::{Component, Path, PathBuf};

use libc::pid_t;

use super::Sandbox;
use super::overlay::host_tmp;
use crate::folders::TMP;

/// The number of links that Linux follows in one path (`MAXSYMLINKS`). With more, the call fails.
const MAX_LINKS: usize = 40;

/// Whether a lookup follows a symbolic link at the end of its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FinalLink {
    Follow,
    Keep,
}

impl Sandbox {
    /// Returns the absolute path without symbolic links at which the process `pid` arrives if it passes `path` to the
    /// kernel in `folder`. The file need not exist.
    pub(crate) fn resolve(
        &self,
        node: usize,
        pid: pid_t,
        folder: &Path,
        path: &Path,
        final_link: FinalLink,
    ) -> PathBuf {
        // Programs know the host's `/tmp` as `/tmp` too, so its mount point is treated as a link.
        let start = match folder.strip_prefix(host_tmp()) {
            Ok(rest) => Path::new(TMP).join(rest),
            Err(_) => folder.to_owned(),
        };
        follow(start, path, final_link, |path| {
            // Reading these links would give the PID of the tracer.
            if path == Path::new("/proc/self") || path == Path::new("/proc/thread-self") {
                return Some(pid.to_string().into());
            }
            if path == host_tmp() {
                return Some(TMP.into());
            }
            match self.private_of_resolved(node, path) {
                Some(private) => fs::read_link(self.for_tracer(&private)).ok(),
                None => fs::read_link(path).ok(),
            }
        })
    }
}

/// Walks along `path` from the folder `start`, which has no links. `target_of` returns the target of a link.
fn follow(start: PathBuf, path: &Path, final_link: FinalLink, target_of: impl Fn(&Path) -> Option<PathBuf>) -> PathBuf {
    let mut reached = start;
    let mut pending = reversed_names(path);
    let mut links = 0;
    while let Some(name) = pending.pop() {
        if name == ".." {
            reached.pop();
            continue;
        }

        // The first name of an absolute path is `/`, which replaces `reached`.
        reached.push(name);
        let may_follow = final_link == FinalLink::Follow || !pending.is_empty();
        if may_follow
            && links < MAX_LINKS
            && let Some(target) = target_of(&reached)
        {
            links += 1;
            reached.pop();
            pending.extend(reversed_names(&target));
        }
    }
    reached.components().collect()
}

/// Returns the components of a path other than `.`, last first.
fn reversed_names(path: &Path) -> Vec<OsString> {
    let names = path.components().filter(|name| *name != Component::CurDir);
    names.rev().map(|name| name.as_os_str().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_followed_before_dots_and_up_to_the_limit() {
        let links = [("/a/up", "../b/c"), ("/a/root", "/d"), ("/d/next", "../a/up"), ("/a/loop", "loop")];
        let target_of = |path: &Path| links.iter().find(|(link, _)| path == Path::new(link)).map(|it| it.1.into());
        for (path, final_link, expected) in [
            ("up", FinalLink::Follow, "/b/c"),
            ("up", FinalLink::Keep, "/a/up"),
            ("./up/../x", FinalLink::Keep, "/b/x"),
            ("/a/root/next/new", FinalLink::Keep, "/b/c/new"),
            ("../../..", FinalLink::Follow, "/"),
            ("loop", FinalLink::Follow, "/a/loop"),
        ] {
            assert_eq!(follow("/a".into(), path.as_ref(), final_link, target_of), Path::new(expected), "{path}");
        }
    }
}
