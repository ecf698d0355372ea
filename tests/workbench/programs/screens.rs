//! Tests what stays on a terminal of 80 columns when notes meet a progress bar or a growing table.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use test_support::binary::{can_trace_python, shell};
use test_support::executables;
use test_support::prose::mentions;
use test_support::run::Folder;
use test_support::skip::skip;

use super::SOURCES;

const COLUMNS: u16 = 80;

/// The rows of a terminal, including those that have scrolled away.
#[derive(Default)]
struct Terminal {
    rows: Vec<Vec<char>>,
    row: usize,
    column: usize,
}

impl Terminal {
    /// Draws text with the escape sequences of a progress bar.
    fn draw(&mut self, text: &str) {
        let mut rest = text;
        while let Some(letter) = rest.chars().next() {
            rest = &rest[letter.len_utf8()..];
            match letter {
                '\r' => self.column = 0,
                '\n' => self.row += 1,
                '\x1b' => {
                    let end = rest.find(|it: char| it.is_ascii_alphabetic()).expect("the sequence ends");
                    self.obey(&rest[1..end], &rest[end..=end]);
                    rest = &rest[end + 1..];
                }
                _ => self.put(letter),
            }
        }
    }

    fn obey(&mut self, argument: &str, command: &str) {
        let count = argument.parse().unwrap_or(1);
        match command {
            "A" => self.row -= count,
            "B" => self.row += count,
            "K" => self.current_row().clear(),
            _ => panic!("unknown escape sequence {argument}{command}"),
        }
    }

    fn put(&mut self, letter: char) {
        if self.column == usize::from(COLUMNS) {
            self.row += 1;
            self.column = 0;
        }
        let column = self.column;
        let row = self.current_row();
        row.resize(row.len().max(column + 1), ' ');
        row[column] = letter;
        self.column += 1;
    }

    fn current_row(&mut self) -> &mut Vec<char> {
        self.rows.resize(self.rows.len().max(self.row + 1), Vec::new());
        &mut self.rows[self.row]
    }

    fn text(&self) -> String {
        self.rows.iter().map(|row| String::from_iter(row).trim_end().to_owned() + "\n").collect()
    }
}

/// Runs a command line on a terminal, with every note and all progress shown at once. Returns the final text of the
/// terminal, unless the system has none.
fn screen_after(folder: &Folder, line: &str) -> Option<String> {
    watch_screen(folder, line, |_| {})
}

/// Like [`screen_after`], and calls `on_output` with all output so far whenever there is more.
fn watch_screen(folder: &Folder, line: &str, on_output: impl Fn(&str)) -> Option<String> {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY);
    let ours = ours.inspect_err(|_| skip("notes on a terminal", "pseudoterminals")).ok()?;
    fcntl_setfd(&ours, FdFlags::CLOEXEC).expect("set the flag");
    grantpt(&ours).expect("grant access to the terminal");
    unlockpt(&ours).expect("unlock the terminal");
    let name = ptsname(&ours, Vec::new()).expect("get the terminal's name");
    let theirs = File::options().write(true).open(OsStr::from_bytes(name.as_bytes())).expect("open the terminal");
    tcsetwinsize(&theirs, Winsize { ws_row: 24, ws_col: COLUMNS, ws_xpixel: 0, ws_ypixel: 0 }).expect("set the size");

    let mut command = shell(folder.path(), line);
    command.env("SOURCES", SOURCES).env("TERM", "xterm").env("NO_COLOR", "1").env("GLOOMERS_PROGRESS_DELAY", "0");
    let mut child = command.stdout(theirs.try_clone().expect("copy it")).stderr(theirs).spawn().expect("it starts");
    drop(command);

    // The read ends with an error once the terminal has no writer.
    let mut bytes = Vec::new();
    let (mut ours, mut chunk) = (File::from(ours), [0; 4096]);
    while let Ok(length @ 1..) = ours.read(&mut chunk) {
        bytes.extend_from_slice(&chunk[..length]);
        on_output(&String::from_utf8_lossy(&bytes));
    }
    child.wait().expect("wait for the command");
    let mut terminal = Terminal::default();
    terminal.draw(&String::from_utf8_lossy(&bytes));
    Some(terminal.text())
}

#[test]
fn the_line_about_a_storm_stays_whole_and_leaves_no_bar_behind() {
    if !can_trace_python("notes beside a bar") {
        return;
    }
    let options = "-w echo --node-count 2 --rate 5 --time-limit 2 --jitter none --nemesis partition --warm-up 1.5 \
                   --bin \"$SOURCES/no_progress.py\" -- retries";
    for command in ["test --virtual-time --seed 1", "swarm --seeds 1 --no-shrink --loss 0"] {
        let Some(screen) = screen_after(&Folder::new(), &format!("gloomers {command} {options}")) else { return };
        assert!(mentions(&screen, "per operation so far (seed 1)"), "{screen}");
        assert!(!screen.contains(['█', '░']), "{screen}");
    }
}

#[test]
fn the_rows_of_a_class_stay_together_and_their_notes_follow_with_the_name_of_the_student() {
    if !can_trace_python("notes beside a table") {
        return;
    }
    let folder = Folder::new();
    for student in ["ada", "ben"] {
        fs::create_dir(folder.join(student)).expect("create the folder");
        let node = r#"exec python3 "$SOURCES/spins.py" replies"#;
        executables::script(&folder.join(student).join("1"), node);
    }

    // Each run gets a note, because its folder cannot be created.
    let command = "gloomers challenges --bin-dir ada ben --only 1 --store /dev/null/store";
    let Some(screen) = screen_after(&folder, command) else { return };
    let table = "programs  1        met\nada       met      1 of 1\nben       met      1 of 1\n";
    let notes = screen.strip_prefix(table).unwrap_or_else(|| panic!("{screen}"));
    assert!(mentions(notes, "Challenge 1 of ada and ben: no files were saved"), "{screen}");
    assert!(!screen.contains("so far"), "{screen}");
}

#[test]
fn a_terminal_that_cannot_draw_a_bar_gets_lines_of_progress_and_no_colors() {
    for (command, progress) in [
        ("test -w echo --node-count 1 --time-limit 1", "running operations"),
        ("swarm -w echo --real --seeds 1 --no-shrink --bin ./1", "0 of 1 seeds, 0 failed"),
        ("challenges --only 1 --real --bin-dir .", "running challenge 1"),
    ] {
        for setting in ["TERM=dumb", "-u TERM"] {
            // The node keeps its command waiting until the progress has appeared.
            let folder = Folder::new();
            let seen = folder.join("seen");
            executables::script(&folder.join("1"), &format!("until [ -e '{}' ]; do sleep 0.1; done", seen.display()));
            let release_node = |output: &str| {
                if output.contains(progress) {
                    fs::write(&seen, "").expect("write the file");
                }
            };

            // `Terminal` refuses the escape sequence of a color.
            let line = format!("env -u NO_COLOR {setting} gloomers {command}");
            let Some(screen) = watch_screen(&folder, &line, release_node) else { return };
            assert!(screen.contains(progress), "{line}\n{screen}");
        }
    }
}
