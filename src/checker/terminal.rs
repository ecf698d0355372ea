//! Sanitizes output to stdout and stderr, so that no text can control the terminal or the CI runner that displays it.
//!
//! A [`Filter`] cannot tell our own newlines from those in untrusted text, so code that builds a line must escape
//! untrusted text with [`one_line`]. The filter escapes everything else, whatever its source.

use std::fmt::{Display, Write as _};
use std::io::{self, Write};

use crate::quote::{is_visible, one_line};

/// Escapes control characters, invisible characters and GitHub Actions workflow commands in a stream.
///
/// Escapes have the form `\u001b`, so filtered JSON and EDN keep their meaning.
#[derive(Debug, Default)]
pub struct Filter {
    /// Whether color and link sequences are left unchanged.
    keeps_styles: bool,
    matched: CommandMatch,
}

/// The state of matching a workflow command, which is either `::` after a line's indentation or `##[` anywhere.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum CommandMatch {
    #[default]
    Indentation,
    LeadingColon,
    Hash,
    TwoHashes,
    Other,
}

impl CommandMatch {
    /// Returns whether `c` would complete the marker of a workflow command.
    const fn is_completed_by(self, c: char) -> bool {
        matches!((self, c), (Self::LeadingColon, ':') | (Self::TwoHashes, '['))
    }

    /// Returns the state after `c` has been printed.
    const fn after(self, c: char) -> Self {
        match (self, c) {
            (_, '\n') => Self::Indentation,
            (Self::Indentation, c) if c.is_whitespace() => Self::Indentation,
            (Self::Indentation, ':') => Self::LeadingColon,
            (Self::Hash | Self::TwoHashes, '#') => Self::TwoHashes,
            (_, '#') => Self::Hash,
            _ => Self::Other,
        }
    }
}

impl Filter {
    /// Creates a filter that leaves color and link sequences unchanged. The default filter escapes them.
    #[must_use]
    pub fn keeping_styles() -> Self {
        Self { keeps_styles: true, ..Self::default() }
    }

    /// Filters the next chunk of the stream.
    pub fn apply(&mut self, text: &str) -> String {
        let mut filtered = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(c) = rest.chars().next() {
            if self.keeps_styles
                && let Some(length) = style_length(rest)
            {
                filtered.push_str(&rest[..length]);
                rest = &rest[length..];
                continue;
            }

            let is_printable = is_visible(c) || c == '\n' || c == '\t';
            if is_printable && !self.matched.is_completed_by(c) {
                filtered.push(c);
                self.matched = self.matched.after(c);
            } else {
                write!(filtered, "\\u{:04x}", u32::from(c)).expect("writing to a String cannot fail");
                self.matched = CommandMatch::Other;
            }
            rest = &rest[c.len_utf8()..];
        }
        filtered
    }
}

/// Returns the length of the color sequence or the link sequence at the start of `text`.
fn style_length(text: &str) -> Option<usize> {
    let rest = strip_color(text).or_else(|| strip_link(text))?;
    Some(text.len() - rest.len())
}

/// Returns the text after a leading color sequence (SGR): `ESC [ parameters m`.
fn strip_color(text: &str) -> Option<&str> {
    let parameters = text.strip_prefix("\x1b[")?;
    parameters.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m')
}

/// Returns the text after a leading sequence that opens or closes a file link (OSC 8): `ESC ] 8 ; ; target ESC \`.
fn strip_link(text: &str) -> Option<&str> {
    let target = text.strip_prefix("\x1b]8;;")?;
    let after_target = match target.strip_prefix("file://") {
        Some(path) => path.trim_start_matches(|c: char| c.is_ascii_graphic()),
        // The sequence that closes a link has no target.
        None => target,
    };
    after_target.strip_prefix("\x1b\\")
}

/// A writer to stderr that applies a [`Filter`].
#[derive(Debug, Default)]
pub struct Stderr(Filter);

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(self.0.apply(&String::from_utf8_lossy(bytes)).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes `line` as exactly one line, escaping any newlines in it. The line is not wrapped.
///
/// # Errors
/// Fails if writing to `out` fails.
pub fn write_line(out: &mut dyn Write, line: impl Display) -> io::Result<()> {
    // Use a single write so that output from other threads cannot interleave with the line.
    out.write_all(format!("{}\n", one_line(&line.to_string())).as_bytes())
}

/// Prints one unwrapped line to stderr. A write error is ignored because there is nowhere left to report it.
pub fn print_stderr_line(line: impl Display) {
    write_line(&mut Stderr::default(), line).ok();
}

/// Prints lines to stderr in a way that Rust's test harness captures, so that they appear under their own test.
pub fn print_test_output(text: &str) {
    eprintln!("{}", Filter::default().apply(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_workflow_commands_are_escaped_across_chunks() {
        let text = "\x1b[31ma\rb\u{9b}\u{202e}\tc\n  ::error::x ###[error] std::io # [é]\n";
        let expected = "\\u001b[31ma\\u000db\\u009b\\u202e\tc\n  :\\u003aerror::x ###\\u005berror] std::io # [é]\n";
        assert_eq!(Filter::default().apply(text), expected);
        let mut filter = Filter::default();
        assert_eq!(text.chars().map(|c| filter.apply(&c.to_string())).collect::<String>(), expected);
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!({"::a": "\u{7f}\u{9b}\u{2028}\\##[error]\n::b"});
        let filtered = Filter::default().apply(&serde_json::to_string_pretty(&value).expect("JSON"));
        assert!(filtered.is_ascii() && !filtered.contains("##["), "{filtered}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&filtered).expect("JSON"), value);
    }

    #[test]
    fn a_color_terminal_gets_only_colors_and_links_to_files() {
        let styled = "\x1b[1;33ma\x1b[0m \x1b]8;;file:///a%20b\x1b\\a b\x1b]8;;\x1b\\";
        assert_eq!(Filter::keeping_styles().apply(styled), styled);
        for other in ["\x1b[2J", "\x1b[1A", "\x1b]0;title\x07", "\x1b]8;;https://example.com\x1b\\", "\x1b"] {
            assert!(!Filter::keeping_styles().apply(other).contains('\x1b'), "{other:?}");
        }
    }
}
