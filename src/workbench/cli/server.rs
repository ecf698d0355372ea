//! `gloomers run-server`: the node that runs the command of `--server`, and replies to `init` once the server is ready.
//!
//! This process runs on the node's simulated host, so its clock and its sockets are the node's.

#![expect(clippy::disallowed_methods, reason = "this process is a node, and the tracer supplies its clock")]

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::thread;

use clap::Args;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::program::DATA_DIR_VARIABLE;
use serde::Deserialize;
use serde_json::json;

/// The time between two checks of whether the server is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why the server is not ready is logged once in this many checks. A report shows only the end of the log,
/// which the server writes to as well.
const CHECKS_PER_LOG_LINE: u32 = 30;

/// A shell reports a process that a signal has killed with this exit code plus the number of the signal.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Run a server as a node; gloomers starts this command itself for --server
#[derive(Debug, Args)]
pub(super) struct ServerArguments {
    #[arg(long)]
    server: String,
    #[arg(long)]
    ready: String,
    #[arg(long, default_value = "$NODE")]
    peer: String,
}

#[derive(Deserialize)]
struct Init {
    src: String,
    body: InitBody,
}

#[derive(Deserialize)]
struct InitBody {
    msg_id: u64,
    node_id: String,
    node_ids: Vec<String>,
}

/// Runs the server until it exits, and exits in the same way.
pub(super) fn run(arguments: &ServerArguments) -> ExitCode {
    let status = match serve(arguments) {
        Ok(status) => status,
        Err(error) => {
            log(&format!("cannot run the server: {error}"));
            return ExitCode::FAILURE;
        }
    };
    if status.success() {
        log(
            "the command of --server has ended; it must keep the server running in the foreground, unless the test has \
             --allow-exit",
        );
    }
    exit_code(status)
}

/// Returns the code that a shell reports for a process that has ended with `status`.
fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| SIGNAL_EXIT_BASE + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Reads `init`, starts the server, replies once the server is ready, and waits for it to exit.
fn serve(arguments: &ServerArguments) -> io::Result<ExitStatus> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let Init { src, body: init } = serde_json::from_str(&line)?;

    let mut server = shell(&arguments.server, arguments, &init).spawn()?;
    let startup = wait_until_ready(&mut server, arguments, &init)?;
    if let ServerStartup::Exited(status) = startup {
        return Ok(status);
    }

    let reply = json!({"src": init.node_id, "dest": src, "body": {"type": "init_ok", "in_reply_to": init.msg_id}});
    io::stdout().write_all(format!("{reply}\n").as_bytes())?;
    server.wait()
}

/// The way in which the wait for a starting server has ended.
enum ServerStartup {
    Ready,
    Exited(ExitStatus),
}

/// Polls the server until it is ready or exits, and periodically logs why it is not ready.
fn wait_until_ready(server: &mut Child, arguments: &ServerArguments, init: &InitBody) -> io::Result<ServerStartup> {
    for check in 1_u32.. {
        if let Some(status) = server.try_wait()? {
            return Ok(ServerStartup::Exited(status));
        }
        let Some(reason) = why_not_ready(arguments, init)? else { break };
        if check.is_multiple_of(CHECKS_PER_LOG_LINE) {
            log(&format!("the server is not ready yet: {reason}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(ServerStartup::Ready)
}

/// Checks once whether the server is ready. Returns the reason if it is not.
fn why_not_ready(arguments: &ServerArguments, init: &InitBody) -> io::Result<Option<String>> {
    // `--ready` is either a port or a shell command.
    if let Ok(port) = arguments.ready.parse::<u16>() {
        return Ok(why_unreachable(&init.node_id, port));
    }
    let status = shell(&arguments.ready, arguments, init).status()?;
    Ok(if status.success() { None } else { Some(format!("the command of --ready failed ({status})")) })
}

/// Tries to connect to a port of this node by the node's name, as a client would. Returns the reason if that fails.
fn why_unreachable(node: &str, port: u16) -> Option<String> {
    let Err(error) = TcpStream::connect((node, port)) else { return None };
    let reason = if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok() {
        format!("it listens on 127.0.0.1:{port}, which clients cannot reach; make it listen on $NODE or 0.0.0.0")
    } else {
        format!("cannot connect to {node}:{port}: {error}")
    };
    Some(reason)
}

/// Returns the process for one of the user's commands. It runs in the node's folder, and all its output is logged.
fn shell(script: &str, arguments: &ServerArguments, InitBody { node_id, node_ids, .. }: &InitBody) -> Command {
    // An `init` message lists every node, including its recipient.
    let index = node_ids.iter().position(|id| id == node_id).unwrap_or_default();
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(script).stdin(Stdio::null()).stdout(io::stderr());
    command.env("NODE", node_id).env("INDEX", index.to_string()).env("PEERS", peers(&arguments.peer, node_ids));
    if let Some(folder) = std::env::var_os(DATA_DIR_VARIABLE) {
        command.current_dir(folder);
    }
    command
}

/// Expands `$NODE` and `$INDEX` in the template for each node, and joins the results with commas.
fn peers(template: &str, nodes: &[String]) -> String {
    let expand = |(index, node): (usize, &String)| {
        let template = template.replace("${INDEX}", "$INDEX").replace("${NODE}", "$NODE");
        template.replace("$INDEX", &index.to_string()).replace("$NODE", node)
    };
    nodes.iter().enumerate().map(expand).collect::<Vec<_>>().join(",")
}

fn log(message: &str) {
    terminal::print_stderr_line(format_args!("gloomers: {message}"));
}
