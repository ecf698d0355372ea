//! `--data-dir`: a node remembers over `kill -9`, refuses a directory in use or damaged, and syncs before it answers.

#[cfg(feature = "workbench")]
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use crate::skip::skip;

const UNIQUE_IDS: &str = env!("CARGO_BIN_EXE_unique-ids");

/// The line of a client's request.
fn request(body: &str) -> String {
    format!("{{\"src\":\"c1\",\"dest\":\"n1\",\"body\":{{\"msg_id\":1,{body}}}}}\n")
}

const INIT: &str = r#""type":"init","node_id":"n1","node_ids":["n1"]"#;

/// A node with a directory.
struct Process {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

impl Process {
    fn start(program: &str, directory: &Path) -> Self {
        let mut command = Command::new(program);
        command.arg("--data-dir").arg(directory).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self::of(command.spawn().expect("it starts"))
    }

    /// A child whose standard streams are pipes.
    fn of(mut child: Child) -> Self {
        let stdin = child.stdin.take().expect("a pipe");
        let stdout = BufReader::new(child.stdout.take().expect("a pipe"));
        Self { child, stdin, stdout }
    }

    /// Sends a request; returns the reply.
    fn ask(&mut self, body: &str) -> String {
        self.stdin.write_all(request(body).as_bytes()).expect("it reads");
        self.line()
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).expect("a line");
        line
    }

    /// The next id.
    fn generate(&mut self) -> String {
        let reply = self.ask(r#""type":"generate""#);
        reply.split("\"id\":\"").nth(1).and_then(|rest| rest.split('"').next()).expect("an id").to_owned()
    }

    fn initialized(program: &str, directory: &Path) -> Self {
        let mut process = Self::start(program, directory);
        let reply = process.ask(INIT);
        assert!(reply.contains("init_ok"), "{reply}");
        process
    }

    fn kill(mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("it was running");
    }

    /// What it wrote to stderr, once it has ended by itself with a failure.
    fn failure(mut self) -> String {
        drop(self.stdin);
        assert!(!self.child.wait().expect("it ends").success());
        let mut text = String::new();
        self.child.stderr.take().expect("a pipe").read_to_string(&mut text).expect("text");
        text
    }
}

fn only_file(directory: &Path, kind: &str) -> PathBuf {
    let files = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let mut files = files.filter(|path| path.extension().is_some_and(|extension| extension == kind));
    let file = files.next().expect("a file");
    assert!(files.next().is_none(), "one file");
    file
}

#[test]
fn ids_of_a_killed_node_do_not_repeat() {
    let folder = tempfile::tempdir().expect("a folder");
    let directory = folder.path().join("n1");
    let mut expected = None;
    for _ in 0..3 {
        let mut process = Process::initialized(UNIQUE_IDS, &directory);
        let ids = [process.generate(), process.generate()];
        process.kill();
        let start = starts(&ids[0]).next().expect("a number");
        assert_eq!(ids, [format!("n1-s{start}-0"), format!("n1-s{start}-1")]);
        assert_eq!(start, expected.unwrap_or(start), "one more than the last, whatever the clock says");
        expected = Some(start + 1);
    }
}

/// The programs that store something, what earlier versions did with them, and how it is read.
const EARLIER: [(&str, &str, &str, &str); 8] = [
    ("broadcast", env!("CARGO_BIN_EXE_broadcast"), r#""type":"read""#, r#""messages":[0,1,2,3,4,5,6,7,8,9]"#),
    ("g-set", env!("CARGO_BIN_EXE_g-set"), r#""type":"read""#, r#""value":[0,1,2,3,4,5,6,7,8,9]"#),
    ("pn-counter", env!("CARGO_BIN_EXE_pn-counter"), r#""type":"read""#, r#""value":10"#),
    // It had started, and waited for lin-kv.
    ("kafka", env!("CARGO_BIN_EXE_kafka"), r#""type":"poll","offsets":{"k":0}"#, r#""msgs":{}"#),
    ("txn", env!("CARGO_BIN_EXE_txn"), r#""type":"txn","txn":[["r",1,null]]"#, r#""txn":[["r",1,7]]"#),
    ("lin-kv", env!("CARGO_BIN_EXE_lin-kv"), r#""type":"read","key":3"#, r#""value":30"#),
    (
        "txn-list-append",
        env!("CARGO_BIN_EXE_txn-list-append"),
        r#""type":"txn","txn":[["r",1,null]]"#,
        r#""txn":[["r",1,[7]]]"#,
    ),
    ("unique-ids", UNIQUE_IDS, r#""type":"generate""#, r#""id":"n1-s"#),
];

/// A copy of a directory in a new folder.
fn copy(directory: &Path) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for file in fs::read_dir(directory).expect("a directory").map(|file| file.expect("readable")) {
        fs::copy(file.path(), folder.path().join(file.file_name())).expect("copied");
    }
    folder
}

#[test]
fn what_every_earlier_version_stored_is_opened_whole_and_continued() {
    for version in ["f0842c2", "37cb4ea", "dc6be48"] {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/earlier").join(version).join("data");
        for (name, program, question, expected) in EARLIER {
            let directory = copy(&stored.join(name));
            // The second start finds what the first has added.
            for _ in 0..2 {
                assert_continues(&format!("{name} of {version}"), program, directory.path(), question, expected);
            }
        }
    }
}

/// Earlier versions did not write down whose a directory is. What is in it shows on which log its node stands, if any.
#[test]
fn what_an_earlier_version_stored_is_refused_by_nodes_of_another_kind_and_left_as_it_is() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/earlier/37cb4ea/data");
    let log = |name: &str| match name {
        "lin-kv" | "txn-list-append" => "raft",
        "unique-ids" => "none",
        _ => "gossip",
    };
    for (owner, program, question, expected) in EARLIER {
        let directory = copy(&stored.join(owner));
        for (other, program, ..) in EARLIER.into_iter().filter(|(other, ..)| log(other) != log(owner)) {
            let mut process = Process::start(program, directory.path());
            process.ask(INIT);
            let why = process.failure();
            assert!(why.contains("a node of another kind has stored something in it"), "{other} of {owner}: {why}");
        }
        assert_continues(owner, program, directory.path(), question, expected);
    }
}

/// Asserts that a node has what it had stored, and ends it.
fn assert_continues(name: &str, program: &str, directory: &Path, question: &str, expected: &str) {
    let mut process = Process::initialized(program, directory);
    let mut reply = process.ask(question);
    while !reply.contains(r#""dest":"c1""#) {
        reply = process.line();
    }
    assert!(reply.contains(expected), "{name}: {reply}");
    process.kill();
}

#[test]
fn what_a_later_version_has_written_is_not_taken_for_damage() {
    let folder = tempfile::tempdir().expect("a folder");
    Process::initialized(UNIQUE_IDS, folder.path()).kill();
    for kind in ["log", "snapshot"] {
        let file = only_file(folder.path(), kind);
        let before = fs::read(&file).expect("a file");
        let mut bytes = before.clone();
        bytes[7] += 1;
        fs::write(&file, bytes).expect("ours");
        let why = Process::start(UNIQUE_IDS, folder.path()).failure();
        assert!(why.contains("a later version of gossip-gloomers has written it") && !why.contains("damaged"), "{why}");
        fs::write(&file, before).expect("ours");
    }
}

#[test]
fn a_directory_of_another_node_is_refused_and_left_as_it_is() {
    let broadcast = env!("CARGO_BIN_EXE_broadcast");
    let folder = tempfile::tempdir().expect("a folder");
    let mut owner = Process::initialized(broadcast, folder.path());
    assert!(owner.ask(r#""type":"broadcast","message":7"#).contains("broadcast_ok"));
    owner.kill();
    let others = [
        (UNIQUE_IDS, INIT.to_owned(), "unique-ids node n1 of n1"),
        (broadcast, INIT.replace("n1", "n2"), "broadcast node n2 of n2"),
        (broadcast, INIT.replace(r#"["n1"]"#, r#"["n1","n2"]"#), "broadcast node n1 of n1 n2"),
    ];
    for (program, init, name) in others {
        let mut other = Process::start(program, folder.path());
        let reply = other.ask(&init);
        assert!(!reply.contains("init_ok"), "{reply}");
        let why = other.failure();
        let expected = format!("it belongs to \"broadcast node n1 of n1\", and this is \"{name}\"");
        assert!(why.contains(&expected), "{why}");
    }
    let reply = Process::initialized(broadcast, folder.path()).ask(r#""type":"read""#);
    assert!(reply.contains(r#""messages":[7]"#), "{reply}");
}

#[test]
fn a_log_that_was_removed_is_missed() {
    let folder = tempfile::tempdir().expect("a folder");
    Process::initialized(env!("CARGO_BIN_EXE_broadcast"), folder.path()).kill();
    fs::remove_file(only_file(folder.path(), "log")).expect("ours");
    let why = Process::start(env!("CARGO_BIN_EXE_broadcast"), folder.path()).failure();
    assert!(why.contains("a file is missing"), "{why}");
}

/// Logs of version 1 do not say whether another one follows.
#[test]
fn a_log_that_was_removed_is_missed_also_after_one_of_version_1() {
    let directory = copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/earlier/f0842c2/data/broadcast"));
    let broadcast = env!("CARGO_BIN_EXE_broadcast");
    let mut node = Process::initialized(broadcast, directory.path());
    assert!(node.ask(r#""type":"broadcast","message":70"#).contains("broadcast_ok"));
    node.kill();
    let logs = fs::read_dir(directory.path()).expect("a folder").map(|file| file.expect("a file").path());
    let newest = logs.filter(|file| file.extension().is_some_and(|end| end == "log")).max().expect("two logs");
    fs::remove_file(newest).expect("ours");
    let why = Process::start(broadcast, directory.path()).failure();
    assert!(why.contains("a file is missing"), "{why}");
}

/// A shell that sees a disk of one MiB at this directory, as nobody else does; `None` if the system forbids it.
fn small_disk(directory: &Path, script: &str) -> Option<Command> {
    let mount = format!("mount -t tmpfs -o size=1m none '{}'", directory.display());
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount", "sh", "-c"]);
    let may = Command::new(unshare.get_program()).args(unshare.get_args()).arg(&mount).stderr(Stdio::null()).status();
    unshare.arg(format!("{mount} && {script}"));
    may.is_ok_and(|status| status.success()).then_some(unshare)
}

#[test]
fn a_full_disk_ends_a_node_and_loses_nothing_acknowledged() {
    let folder = tempfile::tempdir().expect("a folder");
    // When the disk is full, so is the pipe.
    let script = "for life in 1 2; do \"$NODE\" --data-dir \"$DISK/n1\" <\"$DISK.$life\" | (sleep 0.5; cat); done";
    let disk = folder.path().join("disk");
    fs::create_dir(&disk).expect("a folder");
    let Some(mut shell) = small_disk(&disk, script) else {
        skip("a full disk", "permission to mount a file system");
        return;
    };
    // Each value takes a kibibyte.
    let values = (0..2_000).map(|value| request(&format!(r#""type":"broadcast","message":"{value:01000}""#)));
    let lives = [request(INIT) + &values.collect::<String>(), request(INIT) + &request(r#""type":"read""#)];
    for (life, input) in (1..).zip(lives) {
        fs::write(disk.with_extension(life.to_string()), input).expect("a file");
    }
    shell.env("NODE", env!("CARGO_BIN_EXE_broadcast")).env("DISK", &disk);
    let output = shell.output().expect("it runs");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    for line in stdout.lines() {
        assert!(serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok(), "a line is cut off: {line}");
    }
    let acknowledged = stdout.matches("broadcast_ok").count();
    assert!(acknowledged > 100 && acknowledged < 2_000, "{acknowledged}\n{stderr}");
    assert!(stderr.contains("No space left on device"), "{stderr}");
    assert!(stdout.contains(r#""type":"error","#) && stdout.contains(r#""code":13"#), "who was not stored is told so");
    let read = stdout.lines().find(|line| line.contains("read_ok")).expect("a reply");
    let lost: Vec<_> = (0..acknowledged).filter(|value| !read.contains(&format!("\"{value:01000}\""))).collect();
    assert!(lost.is_empty(), "{lost:?} of {acknowledged}");
}

#[test]
fn a_wake_up_syncs_once_and_before_it_answers() {
    if !Command::new("strace").args(["-o", "/dev/null", "true"]).output().is_ok_and(|output| output.status.success()) {
        skip("the number of syncs", "strace");
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let trace = folder.path().join("trace");
    let mut strace = Command::new("strace");
    strace.arg("-o").arg(&trace).args(["-s", "4096", "-e", "trace=read,write,fdatasync,epoll_wait"]);
    strace.arg(env!("CARGO_BIN_EXE_broadcast")).arg("--data-dir").arg(folder.path().join("n1"));
    let child =
        strace.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it ran before");
    let mut process = Process::of(child);
    process.ask(INIT);
    for value in 0..100 {
        // Three requests that arrive together.
        let broadcast = |part: u32| request(&format!(r#""type":"broadcast","message":{}"#, 3 * value + part));
        let together = [0, 1, 2].map(broadcast).concat();
        process.stdin.write_all(together.as_bytes()).expect("it reads");
        (0..3).for_each(|_| assert!(process.line().contains("broadcast_ok")));
    }
    drop(process.stdin);
    process.child.wait().expect("it ends");
    let trace = fs::read_to_string(trace).expect("a trace");
    let wake_ups: Vec<&str> = trace.split("epoll_wait(").filter(|calls| calls.contains("broadcast_ok")).collect();
    assert!(wake_ups.len() >= 100, "{}", wake_ups.len());
    for calls in wake_ups {
        let at = |call: &str| calls.find(call).expect(call);
        assert_eq!(calls.matches("fdatasync(").count(), 1, "{calls}");
        assert!(at("fdatasync(") < at("write(1,"), "{calls}");
    }
}

/// The numbers of the starts in ids.
fn starts(text: &str) -> impl Iterator<Item = u64> {
    text.split("-s").skip(1).filter_map(|rest| rest.split('-').next()?.parse().ok())
}

#[test]
fn a_directory_in_use_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let first = Process::initialized(UNIQUE_IDS, folder.path());
    let why = Process::start(UNIQUE_IDS, folder.path()).failure();
    assert!(why.contains("another process uses "), "{why}");
    first.kill();
}

#[test]
fn a_damaged_file_is_named_and_nothing_is_answered() {
    let folder = tempfile::tempdir().expect("a folder");
    Process::initialized(UNIQUE_IDS, folder.path()).kill();
    let snapshot = only_file(folder.path(), "snapshot");
    let mut bytes = fs::read(&snapshot).expect("a snapshot");
    *bytes.last_mut().expect("bytes") ^= 1;
    fs::write(&snapshot, bytes).expect("ours");
    let why = Process::start(UNIQUE_IDS, folder.path()).failure();
    assert!(why.contains(&format!("{} is damaged at byte 12", snapshot.display())), "{why}");
}

#[test]
fn a_directory_that_cannot_be_written_ends_the_node_before_it_answers() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    fs::write(&file, "").expect("a file");
    let why = Process::start(UNIQUE_IDS, &file.join("below")).failure();
    assert!(why.contains("cannot create"), "{why}");
}

#[test]
fn a_node_that_stores_nothing_says_so() {
    let why = Process::start(env!("CARGO_BIN_EXE_echo"), "unused".as_ref()).failure();
    assert!(why.contains("--data-dir has no effect: this node stores nothing"), "{why}");
}

/// Runs a test of unique ids under kills in a folder; returns what it printed.
#[cfg(feature = "workbench")]
fn unique_ids(folder: &Path, options: &str) -> String {
    let options = format!("test -w unique-ids --durable --node-count 2 --rate 50 --nemesis kill {options}");
    let mut command = Command::new(env!("CARGO_BIN_EXE_gloomers"));
    let output = command.args(options.split_whitespace()).current_dir(folder).output().expect("it runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[cfg(feature = "workbench")]
#[test]
fn nodes_keep_their_disks_when_they_are_killed_in_virtual_time() {
    let folder = tempfile::tempdir().expect("a folder");
    for bin in [String::new(), format!("--bin {UNIQUE_IDS}")] {
        let options = format!("--virtual-time --seed 1 --time-limit 30 --nemesis-interval 1 {bin}");
        let page = unique_ids(folder.path(), &options);
        if page.contains("does not let one process control another") {
            skip("a durable program in virtual time", "ptrace");
            continue;
        }
        assert!(page.contains("Everything looks good"), "{bin}: {page}");
        let history = fs::read_to_string(folder.path().join("store/latest/history.edn")).expect("a history");
        let starts: BTreeSet<_> = starts(&history).collect();
        assert!(starts.iter().any(|start| starts.contains(&(start + 1))), "{bin}: {starts:?}");
    }
}

#[cfg(feature = "workbench")]
#[test]
fn processes_have_a_folder_each_in_that_of_the_run() {
    let folder = tempfile::tempdir().expect("a folder");
    let page = unique_ids(folder.path(), "--time-limit 1 --nemesis-interval 0.5 --quiet");
    assert!(!page.contains("more than once"), "{page}");
    for node in ["n0", "n1"] {
        let data = folder.path().join("store/latest/data").join(node);
        assert!(data.join("lock").exists(), "{}", data.display());
    }
}

#[cfg(feature = "workbench")]
#[test]
fn a_built_in_node_that_stores_nothing_is_named_before_the_test() {
    for command in ["test", "swarm"] {
        let output = Command::new(env!("CARGO_BIN_EXE_gloomers")).args([command, "-w", "echo", "--durable"]).output();
        let output = output.expect("it runs");
        assert_eq!(output.status.code(), Some(254));
        assert!(String::from_utf8_lossy(&output.stdout).contains("the built-in node of echo stores nothing"));
    }
}
