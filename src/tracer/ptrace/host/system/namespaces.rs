//! Gives a run its own `/tmp`, and each node its own `/dev/shm` and System V IPC, with Linux namespaces.
//!
//! The run's mount namespace has an overlay on `/tmp`: the host's files stay readable, and all changes go to a folder
//! of the run. Each node gets a copy of that namespace. An ordinary user also needs a user namespace, in which the user
//! keeps the same IDs. The code that runs between fork and exec only makes system calls; it neither allocates nor
//! locks.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use libc::{c_int, pid_t};
use rustix::fs::{Mode, OFlags, open};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::process::{getegid, geteuid};

use super::check;

/// The options of the overlay, whose folders are relative to the run's folder. `volatile` keeps the kernel from syncing
/// the whole disk when the overlay is unmounted. The last two options keep each changed file whole and in one place.
const OVERLAY: &CStr = c"lowerdir=/tmp,upperdir=tmp,workdir=overlay,volatile,redirect_dir=off,metacopy=off";
/// The same options for an ordinary user, who cannot write the extended attributes that the overlay uses by default.
const UNPRIVILEGED_OVERLAY: &CStr = c"lowerdir=/tmp,upperdir=tmp,workdir=overlay,volatile,userxattr";
/// The place at which an ordinary user's programs can reach the host's `/tmp`.
pub(crate) const HOST_TMP: &CStr = c"/tmp/.gloomers/system/host/tmp";
/// The files through which the tracer holds on to the namespaces and to the overlay.
const HANDLES: [&CStr; 3] = [c"/proc/self/ns/user", c"/proc/self/ns/mnt", c"/tmp"];

/// The namespaces of a run.
pub(crate) struct Namespaces {
    /// The user namespace. Root needs none.
    user: Option<OwnedFd>,
    mounts: OwnedFd,
    overlay: OwnedFd,
}

/// The System V IPC objects of a node, which exist for as long as this value or one of the node's processes does.
pub(crate) struct IpcNamespace(File);

impl IpcNamespace {
    pub(crate) fn of(pid: pid_t) -> io::Result<Self> {
        File::open(format!("/proc/{pid}/ns/ipc")).map(Self)
    }
}

/// The existing namespaces that a node's process joins.
#[derive(Clone, Copy)]
struct NamespaceFds {
    user: Option<RawFd>,
    mounts: RawFd,
    ipc: Option<RawFd>,
}

/// The contents of `uid_map` and `gid_map` for a new user namespace.
struct IdMaps {
    user: String,
    group: String,
}

impl IdMaps {
    /// Maps the current user and group to themselves.
    fn identity() -> Self {
        let map_to_itself = |id| format!("{id} {id} 1");
        Self { user: map_to_itself(geteuid().as_raw()), group: map_to_itself(getegid().as_raw()) }
    }

    /// Applies the maps to the current user namespace. Runs between fork and exec.
    fn write(&self) -> io::Result<()> {
        // An ordinary user may write `gid_map` only after giving up `setgroups`.
        let files = [
            (c"/proc/self/setgroups", "deny"),
            (c"/proc/self/uid_map", &self.user),
            (c"/proc/self/gid_map", &self.group),
        ];
        for (file, text) in files {
            rustix::io::write(open(file, OFlags::WRONLY, Mode::empty())?, text.as_bytes())?;
        }
        Ok(())
    }
}

impl Namespaces {
    /// Creates the namespaces in a child process, which sends them back and exits. `folder` must contain the folders
    /// that [`OVERLAY`] names, and the overlay must have the folder [`HOST_TMP`].
    pub(crate) fn create(folder: &Path) -> io::Result<Self> {
        let (ours, theirs) = UnixDatagram::pair()?;
        let needs_user = !geteuid().is_root();
        let maps = needs_user.then(IdMaps::identity);
        // The command serves only to fork, so its program does not matter.
        let mut command = Command::new("/");
        command.current_dir(folder);
        // SAFETY: between fork and exec the closure makes system calls only; it neither allocates nor locks.
        unsafe { command.pre_exec(move || set_up_run(maps.as_ref(), &theirs)) };
        let failure = command.spawn().expect_err("the child ends before it executes a program");

        // If the child has sent nothing, its own error says why.
        let handles = receive_handles(&ours).map_err(|_| failure)?;
        // The kernel drops the handles for which this process has no free file descriptor.
        let [user, mounts, overlay] = handles.try_into().map_err(|_| io::Error::from_raw_os_error(libc::EMFILE))?;
        Ok(Self { user: needs_user.then_some(user), mounts, overlay })
    }

    /// Returns whether the programs run in a user namespace, which knows only the user's own ID and main group.
    pub(crate) const fn is_unprivileged(&self) -> bool {
        self.user.is_some()
    }

    /// Returns the path through which the tracer reaches the run's `/tmp`.
    pub(crate) fn tmp(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.overlay.as_raw_fd()).into()
    }

    /// Returns a function that makes a command run in these namespaces, in the folder `work`, with the folder `memory`
    /// as its `/dev/shm`. Without `ipc`, the command gets a new IPC namespace. The command must be spawned while `self`
    /// and `ipc` exist.
    pub(crate) fn enter(
        &self,
        work: &Path,
        memory: Option<&Path>,
        ipc: Option<&IpcNamespace>,
    ) -> impl Fn(&mut Command) + use<> {
        let c_path = |path: &Path| CString::new(path.as_os_str().as_bytes()).expect("our paths contain no zero byte");
        let work = c_path(work);
        let memory = memory.map(c_path);

        let namespaces = NamespaceFds {
            user: self.user.as_ref().map(OwnedFd::as_raw_fd),
            mounts: self.mounts.as_raw_fd(),
            ipc: ipc.map(|IpcNamespace(file)| file.as_raw_fd()),
        };
        move |command| {
            let work = work.clone();
            let memory = memory.clone();
            // SAFETY: between fork and exec the closure makes system calls only; it neither allocates nor locks.
            unsafe { command.pre_exec(move || set_up_node(namespaces, &work, memory.as_deref())) };
        }
    }
}

fn unshare(namespaces: c_int) -> io::Result<()> {
    // SAFETY: no pointers, and the flags do not affect file descriptors or memory.
    check(unsafe { libc::unshare(namespaces) }.into()).map(drop)
}

/// Creates the run's namespaces and sends [`HANDLES`] to the tracer. Only an ordinary user has `maps`.
/// This function always fails, so that the child exits.
fn set_up_run(maps: Option<&IdMaps>, tracer: &UnixDatagram) -> io::Result<()> {
    let is_unprivileged = maps.is_some();
    let user_namespace = if is_unprivileged { libc::CLONE_NEWUSER } else { 0 };
    unshare(libc::CLONE_NEWNS | libc::CLONE_NEWIPC | user_namespace)?;
    if let Some(maps) = maps {
        maps.write()?;
    }

    mount_overlay(is_unprivileged)?;
    send_handles(tracer)?;
    Err(io::Error::from_raw_os_error(libc::ECANCELED))
}

/// Mounts the overlay on `/tmp`. For an ordinary user, also mounts the host's `/tmp` on `HOST_TMP`. Runs between fork
/// and exec.
fn mount_overlay(is_unprivileged: bool) -> io::Result<()> {
    // Without this, the mounts could propagate to the host.
    mount_change(c"/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    let options = if is_unprivileged { UNPRIVILEGED_OVERLAY } else { OVERLAY };
    // The host's folder must be opened before the overlay hides it.
    let host = open(c"/tmp", OFlags::PATH, Mode::empty())?;
    mount(c"overlay", c"/tmp", c"overlay", MountFlags::empty(), options)?;
    // If the kernel cannot use the run's folder, it mounts the overlay read-only.
    rustix::fs::access(c"/tmp", rustix::fs::Access::WRITE_OK)?;
    if is_unprivileged {
        rustix::process::fchdir(host)?;
        mount_bind(c".", HOST_TMP)?;
    }
    Ok(())
}

/// Opens [`HANDLES`] and sends them to the tracer. Runs between fork and exec.
fn send_handles(tracer: &UnixDatagram) -> io::Result<()> {
    let [user, mounts, overlay] = HANDLES.map(|file| open(file, OFlags::RDONLY, Mode::empty()));
    let handles = [user?, mounts?, overlay?];
    let handles = handles.each_ref().map(OwnedFd::as_fd);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(HANDLES.len()))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&handles));
    sendmsg(tracer, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Receives the handles that [`send_handles`] has sent. Fails instead of waiting if there is no message.
fn receive_handles(child: &UnixDatagram) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(HANDLES.len()))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    recvmsg(child, &mut [IoSliceMut::new(&mut [0])], &mut control, flags)?;
    match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(handles)) => Ok(handles.collect()),
        // The kernel drops the handles if this process has no free file descriptor. The caller checks their number.
        _ => Ok(Vec::new()),
    }
}

/// Joins the `namespaces`, mounts the folder `memory` on `/dev/shm`, and enters the folder `work`. Runs between fork
/// and exec.
fn set_up_node(namespaces: NamespaceFds, work: &CStr, memory: Option<&CStr>) -> io::Result<()> {
    let NamespaceFds { user, mounts, ipc } = namespaces;
    // The user namespace comes first, because it grants the right to enter the others.
    for namespace in [user, Some(mounts), ipc].into_iter().flatten() {
        // SAFETY: no pointers.
        check(unsafe { libc::setns(namespace, 0) }.into())?;
    }

    // The node gets its own copy of the mounts, and an IPC namespace unless it has one.
    let new_ipc = if ipc.is_none() { libc::CLONE_NEWIPC } else { 0 };
    unshare(libc::CLONE_NEWNS | new_ipc)?;
    if let Some(memory) = memory {
        mount_bind(memory, c"/dev/shm")?;
    }
    Ok(rustix::process::chdir(work)?)
}
