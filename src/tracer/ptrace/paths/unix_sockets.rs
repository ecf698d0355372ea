//! Redirects the paths in the addresses of Unix sockets.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;

use super::{Given, ReplacedArgument, UnresolvedPath, Usage};
use crate::ptrace::Tracer;
use crate::ptrace::file_calls::FollowUp;
use crate::ptrace::path_calls::Effect;
use crate::ptrace::process::ThreadId;
use crate::ptrace::registers::Call;
use crate::ptrace::resolved::Resolved;
use crate::ptrace::sandbox::Need;

/// The size of `sockaddr_un`, and the offset of its path.
const UNIX_ADDRESS_BYTES: usize = 110;
const UNIX_PATH_OFFSET: usize = 2;
/// The bytes of `sockaddr_un` that precede its path.
const UNIX_FAMILY: [u8; UNIX_PATH_OFFSET] = (libc::AF_UNIX as u16).to_ne_bytes();
/// The index of the address among the arguments of `bind` and `connect`.
const ADDRESS_ARGUMENT: usize = 1;

impl Tracer {
    /// Handles the path of a Unix socket in `bind` or `connect`.
    pub(in crate::ptrace) fn redirect_socket_path(&mut self, thread: ThreadId, call: &Call) -> io::Result<()> {
        let [_, address, length, ..] = call.arguments;
        let Some(given) = self.given_socket_path(thread, address, length) else { return Ok(()) };
        if call.number == libc::SYS_bind {
            return self.bind_to_path(thread, call, &given);
        }

        let usage = Usage { need: None, follows: true, describes: false };
        let socket = self.resolve_socket_path(thread, &given, usage);
        self.run_socket_call(thread, call, &socket, None)
    }

    /// Handles `bind` like a call that creates a file.
    fn bind_to_path(&mut self, thread: ThreadId, call: &Call, given: &Given) -> io::Result<()> {
        let usage = Usage { need: Some(Need::Name), follows: false, describes: false };
        let socket = self.resolve_socket_path(thread, given, usage);
        let paths = std::slice::from_ref(&socket);

        let leaks = self.leaks_of(Effect::Creates, paths);
        let follow_up = if leaks.is_empty() { None } else { Some(FollowUp::ReportLeaks(leaks)) };
        self.run_socket_call(thread, call, &socket, follow_up)?;

        // The touches come last, because setting the follow-up would discard them.
        let open_flags = 0;
        let touches = self.touches_of(thread, call, Effect::Creates, open_flags, paths)?;
        self.touch_on_success(thread, touches);
        Ok(())
    }

    fn resolve_socket_path(&mut self, thread: ThreadId, given: &Given, usage: Usage) -> Resolved {
        let normalized = given.normalized();
        let redirect = self.sandbox.redirected(self.threads[thread].node, &normalized);
        self.resolve_path(thread, UnresolvedPath { given, normalized, redirect }, usage)
    }

    /// Lets `bind` or `connect` run. If the socket's path is redirected, the call gets a new address and length.
    fn run_socket_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        socket: &Resolved,
        follow_up: Option<FollowUp>,
    ) -> io::Result<()> {
        let Some(real_path) = &socket.redirect else {
            self.pass_with_follow_up(thread, follow_up);
            return Ok(());
        };

        let [fd, address, ..] = call.arguments;
        let sockaddr = [&UNIX_FAMILY, real_path.as_os_str().as_bytes()].concat();
        let arguments = [fd, address, sockaddr.len() as u64, 0, 0, 0];
        let replaced = ReplacedArgument { index: ADDRESS_ARGUMENT, bytes: sockaddr };
        self.run_file_call(thread, call, &[replaced], arguments, follow_up)?;
        Ok(())
    }

    /// Reads the path in a `sockaddr_un`. Returns `None` if the address is unreadable, abstract or of another family.
    fn given_socket_path(&self, thread: ThreadId, address: u64, length: u64) -> Option<Given> {
        let mut bytes = vec![0; (length as usize).min(UNIX_ADDRESS_BYTES)];
        self.processes[self.threads[thread].process].memory.read_into(address, &mut bytes).ok()?;
        let sun_path = bytes.strip_prefix(&UNIX_FAMILY)?;
        // The path ends at the first NUL, if any. An abstract name starts with one.
        let path = sun_path.split(|byte| *byte == 0).next()?;
        if path.is_empty() {
            return None;
        }
        self.given_in(thread, libc::AT_FDCWD, OsStr::from_bytes(path).into())
    }
}
