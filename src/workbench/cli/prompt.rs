//! The prompt for `gloomers test --interactive`, and the state dump that `--until` prints.

use std::collections::VecDeque;
use std::io::{BufRead, Write};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::words::counted;
use gossip_gloomers_simulator::runner::{Resume, TestConfig, TestSnapshot};
use gossip_gloomers_simulator::scenario::{
    ACTIONS, Scenario, ScenarioAction, ScenarioStep, format_duration, parse_duration,
};

use super::output::wrap_message;
use crate::report::screen::Screen;

/// The maximum number of messages that the prompt lists at a time.
const MAX_MESSAGES: usize = 20;
/// The maximum length of a listed node state or message, in characters.
const MAX_WIDTH: usize = 160;

const COMMANDS: &str = "\
nodes             show the state of each node, one per line
state A           show the full state of node A
messages          list the messages in flight
step              run until the next event
run 100ms         run for the given time
continue          run to the end of the test
quit              end the test now
Faults and requests:
";

/// Reads commands while a test is stopped, and records the actions that the user enters.
#[derive(Debug)]
pub(super) struct Prompt {
    nodes: Vec<String>,
    is_interactive: bool,
    has_stopped: bool,
    /// The most recent messages since the last stop.
    messages: VecDeque<String>,
    /// The number of messages since the last stop that no longer fit in `messages`.
    omitted: usize,
    /// The test's scenario plus the actions entered at the prompt.
    scenario: Scenario,
}

impl Prompt {
    /// Creates a prompt. If `is_interactive` is false, the first stop prints the state and ends the test.
    pub(super) fn new(config: &TestConfig, is_interactive: bool) -> Self {
        let TestConfig { nodes, scenario, .. } = config.clone();
        Self { nodes, is_interactive, has_stopped: false, messages: VecDeque::new(), omitted: 0, scenario }
    }

    /// Returns the test's scenario plus the actions entered at the prompt.
    pub(super) fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    /// Returns whether the test has stopped at least once.
    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Records a message that was sent or received.
    pub(super) fn on_message(&mut self, message: &str) {
        if self.messages.len() == MAX_MESSAGES {
            self.messages.pop_front();
            self.omitted += 1;
        }
        self.messages.push_back(truncated(message));
    }

    /// Shows the recent messages and reads commands until a command resumes the test. The end of input ends the test.
    /// A prompt that is not interactive only shows the state, and ends the test.
    pub(super) fn ask(&mut self, moment: &TestSnapshot, input: &mut dyn BufRead, out: &mut dyn Write) -> Resume {
        self.has_stopped = true;
        if !self.is_interactive {
            self.show_snapshot(moment, out);
            return Resume::End;
        }

        self.flush_recent_messages(out);
        loop {
            let Some(line) = prompt_for_line(moment, input, out) else { return Resume::End };
            let resume = self.execute(line.trim(), moment, out);
            if let Some(resume) = resume {
                return resume;
            }
        }
    }

    /// Prints the messages since the last stop, and forgets them.
    fn flush_recent_messages(&mut self, out: &mut dyn Write) {
        if self.omitted > 0 {
            writeln!(out, "... {} not shown", counted(self.omitted, "earlier message")).ok();
            self.omitted = 0;
        }
        for line in self.messages.drain(..) {
            writeln!(out, "{line}").ok();
        }
    }

    /// Executes one command. Returns how to resume the test, or `None` to prompt again.
    fn execute(&mut self, line: &str, moment: &TestSnapshot, out: &mut dyn Write) -> Option<Resume> {
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        match (word, rest.trim()) {
            ("", _) => {}
            ("help", _) => {
                writeln!(out, "{COMMANDS}{ACTIONS}").ok();
            }
            ("nodes", _) | ("state", "") => self.show_nodes(moment, out),
            ("state", name) => self.show_state(name, moment, out),
            ("messages", _) => show_messages(moment, out),

            ("step", "") => return Some(Resume::Step),
            ("continue", "") => return Some(Resume::Until(None)),
            ("quit", "") => return Some(Resume::End),
            ("step" | "continue" | "quit", _) => print_error(out, format_args!("{word} takes no arguments")),
            ("run", time) => match parse_duration(time) {
                Ok(duration) => return Some(Resume::Until(Some(moment.at.saturating_add(duration)))),
                Err(error) => print_error(out, error),
            },
            _ => return self.add_action(line, moment, out).map(Resume::Do),
        }
        None
    }

    /// Adds a fault or a request to the scenario, and returns its step. Prints an error if `line` is neither.
    fn add_action(&mut self, line: &str, moment: &TestSnapshot, out: &mut dyn Write) -> Option<ScenarioStep> {
        let action = match ScenarioAction::parse(line, &self.nodes) {
            Ok(action) => action,
            Err(error) => {
                print_error(out, error);
                writeln!(out, "Type \"help\" for a list of commands.").ok();
                return None;
            }
        };
        if action.is_operation() {
            print_error(out, "only a plan can have operations; use `send` to send a request now");
            return None;
        }

        let step = ScenarioStep::new(moment.at, line.to_owned(), action);
        self.scenario.add(step.clone());
        Some(step)
    }

    /// Prints the time, the nodes and the messages in flight.
    fn show_snapshot(&self, moment: &TestSnapshot, out: &mut dyn Write) {
        writeln!(out, "at {}", format_duration(moment.at)).ok();
        self.show_nodes(moment, out);
        show_messages(moment, out);
    }

    /// Prints the full state of one node.
    fn show_state(&self, name: &str, moment: &TestSnapshot, out: &mut dyn Write) {
        if let Some(index) = self.nodes.iter().position(|node| node == name) {
            writeln!(out, "{}", moment.states[index]).ok();
        } else {
            let nodes = self.nodes.join(", ");
            print_error(out, format_args!("there is no node {name:?}; the nodes are {}", one_line(&nodes)));
        }
    }

    fn show_nodes(&self, moment: &TestSnapshot, out: &mut dyn Write) {
        for (name, state) in self.nodes.iter().zip(&moment.states) {
            let line = state.split_whitespace().collect::<Vec<_>>().join(" ");
            writeln!(out, "{}  {}", one_line(name), truncated(&line)).ok();
        }
    }
}

fn print_error(out: &mut dyn Write, error: impl std::fmt::Display) {
    writeln!(out, "{}", wrap_message(Screen::Redirected, &error.to_string())).ok();
}

/// Prints the prompt and reads a line. Returns `None` if the input has ended or cannot be read.
fn prompt_for_line(moment: &TestSnapshot, input: &mut dyn BufRead, out: &mut dyn Write) -> Option<String> {
    write!(out, "{}> ", format_duration(moment.at)).ok();
    out.flush().ok();

    let mut line = Vec::new();
    match input.read_until(b'\n', &mut line) {
        Ok(0) | Err(_) => {
            // The user has typed no newline to end the prompt's line.
            writeln!(out).ok();
            None
        }
        Ok(_) => Some(String::from_utf8_lossy_owned(line)),
    }
}

/// Lists the first messages in flight, each with the time until it arrives.
fn show_messages(moment: &TestSnapshot, out: &mut dyn Write) {
    for (due, message) in moment.in_flight.iter().take(MAX_MESSAGES) {
        let arrival = match due {
            Some(due) => {
                let remaining_ms = due.saturating_sub(moment.at).as_secs_f64() * 1e3;
                format!("arrives in {remaining_ms:>6.1} ms")
            }
            None => "is held".to_owned(),
        };
        writeln!(out, "{arrival:<20}  {}", truncated(message)).ok();
    }

    let count = moment.in_flight.len();
    if count == 0 {
        writeln!(out, "no messages in flight").ok();
    } else if count > MAX_MESSAGES {
        writeln!(out, "and {} more", count - MAX_MESSAGES).ok();
    }
}

/// Escapes newlines in `text` and truncates it to [`MAX_WIDTH`] characters.
fn truncated(text: &str) -> String {
    const ELLIPSIS: &str = "...";
    let line = one_line(text);
    if line.chars().count() <= MAX_WIDTH {
        return line.into_owned();
    }
    line.chars().take(MAX_WIDTH - ELLIPSIS.len()).chain(ELLIPSIS.chars()).collect()
}
