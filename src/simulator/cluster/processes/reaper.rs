//! A helper process that outlives the workbench and kills its nodes, even if the workbench is killed.
//!
//! The workbench writes to a pipe whenever a process group starts or ends. When the workbench exits, even through
//! SIGKILL, the pipe closes and the reaper kills the remaining groups. The reaper is a shell in its own process group,
//! so it receives neither Ctrl-C nor a signal sent to all processes with this program's name.
//!
//! The reaper misses a node that has started but is not registered yet, and any process that has left its node's group.
//! If no shell is available, tests run without a reaper.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Command, Stdio};

use rustix::process::Pid;

use crate::cluster::program::executable::SHELL;

/// The reaper's script. Each input line is `+ GROUP` or `- GROUP`, where GROUP is a process group ID.
const SCRIPT: &str = r#"
groups=' '
while read -r change group; do
  case $change in
    +) groups="$groups$group " ;;
    -) groups="${groups%% $group *} ${groups#* $group }" ;;
  esac
done
for group in $groups; do
  kill -s KILL -- "-$group"
done
"#;

pub(super) struct Reaper {
    process: Child,
    /// The reaper's stdin. Closing it kills all registered groups.
    changes: Option<ChildStdin>,
}

impl Reaper {
    pub(super) fn start() -> io::Result<Self> {
        let mut process = Command::new(SHELL)
            .args(["-c", SCRIPT])
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        let changes = process.stdin.take();
        Ok(Self { process, changes })
    }

    /// Registers a process group to be killed when this process exits.
    pub(super) fn watch(&mut self, group: Pid) {
        self.send_change('+', group);
    }

    /// Unregisters a process group, whose ID may be reused from now on.
    pub(super) fn forget(&mut self, group: Pid) {
        self.send_change('-', group);
    }

    fn send_change(&mut self, change: char, group: Pid) {
        if let Some(changes) = &mut self.changes {
            // A single write cannot leave a partial line. The write fails if the reaper has been killed.
            changes.write_all(format!("{change} {}\n", group.as_raw_nonzero()).as_bytes()).ok();
        }
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper() -> Child {
        Command::new(SHELL).args(["-c", "sleep 600"]).process_group(0).spawn().expect("a shell")
    }

    #[test]
    fn closing_the_pipe_kills_only_the_registered_groups() {
        let mut reaper = Reaper::start().expect("a shell");
        let mut nodes = [(); 4].map(|()| sleeper());
        for node in &nodes {
            reaper.watch(Pid::from_child(node));
        }
        reaper.forget(Pid::from_child(&nodes[2]));
        reaper.changes = None;
        for node in [0, 1, 3] {
            let status = nodes[node].wait().expect("a child");
            assert!(!status.success(), "{status}");
        }
        reaper.process.wait().expect("a child");
        assert!(nodes[2].try_wait().expect("a child").is_none(), "the unregistered group is still running");
        rustix::process::kill_process_group(Pid::from_child(&nodes[2]), rustix::process::Signal::KILL)
            .expect("the group exists");
        nodes[2].wait().expect("a child");
    }
}
