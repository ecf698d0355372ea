//! Where a report for people appears: a terminal has a width, colors and links; a file has whole lines.

use std::path::Path;

use crate::quote::one_line;

/// What a report is printed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Screen {
    /// A file or a pipe: every line stays whole, for those who search in it.
    #[default]
    File,
    /// A terminal.
    Terminal {
        /// Whether it is to be colored.
        colors: bool,
        /// How many characters a line has.
        width: usize,
    },
}

/// What a color means.
#[derive(Debug, Clone, Copy)]
pub enum Color {
    /// None.
    Plain,
    /// All is well.
    Green,
    /// Worth a look.
    Yellow,
    /// Something failed.
    Red,
    /// Something that changes what everything else means.
    Alarm,
}

impl Screen {
    /// The text on one line and in a color, if there are any.
    #[must_use]
    pub fn paint(self, color: Color, text: &str) -> String {
        let text = &*one_line(text);
        let Self::Terminal { colors: true, .. } = self else { return text.to_owned() };
        let code = match color {
            Color::Plain => return text.to_owned(),
            Color::Green => "32",
            Color::Yellow => "1;33",
            Color::Red => "31",
            Color::Alarm => "1;97;41",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    /// A line, broken between words where the screen ends; what follows begins `indent` columns from the left. Line
    /// ends and other control characters in it are escaped.
    #[must_use]
    pub fn wrap(self, line: &str, indent: usize) -> String {
        self.wrap_painted(&one_line(line), indent)
    }

    /// As [`Screen::wrap`], for a line that consists of our own words and results of [`Screen::paint`].
    #[must_use]
    pub fn wrap_painted(self, line: &str, indent: usize) -> String {
        let Self::Terminal { width, .. } = self else { return line.to_owned() };
        let (mut wrapped, mut column) = (String::with_capacity(line.len()), 0);
        let begins = line.len() - line.trim_start().len();
        for (place, word) in line[begins..].split(' ').enumerate() {
            let length = visible(word);
            let fits = column + 1 + length <= width;
            if place == 0 {
                wrapped.push_str(&line[..begins]);
                column = begins;
            } else if fits || column <= indent {
                wrapped.push(' ');
                column += 1;
            } else {
                wrapped.push('\n');
                wrapped.extend(std::iter::repeat_n(' ', indent));
                column = indent;
            }
            wrapped.push_str(word);
            column += length;
        }
        wrapped
    }

    /// The path of a file, which a terminal opens on a click.
    #[must_use]
    pub fn link(self, path: &Path) -> String {
        let text = path.to_string_lossy();
        let text = one_line(&text);
        let Self::Terminal { colors: true, .. } = self else { return text.to_string() };
        let Ok(absolute) = std::path::absolute(path) else { return text.to_string() };
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte);
        let bytes = absolute.as_os_str().as_encoded_bytes().iter();
        let url: String = bytes
            .map(|&byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
            .collect();
        format!("\x1b]8;;file://{url}\x1b\\{text}\x1b]8;;\x1b\\")
    }
}

/// A message that may have several lines. All but the first are indented, so none can pass for a line of a report.
#[must_use]
pub fn hanging(message: &str) -> String {
    // Messages that indent their own lines keep their layout.
    let is_indented = message.split('\n').skip(1).all(|line| line.starts_with("  "));
    if is_indented { message.to_owned() } else { message.replace('\n', "\n  ") }
}

/// How many columns a word takes, without its colors.
fn visible(word: &str) -> usize {
    let mut is_color = false;
    let takes_place = |letter: &char| {
        let was_color = is_color;
        is_color = *letter == '\x1b' || is_color && *letter != 'm';
        !was_color && !is_color
    };
    word.chars().filter(takes_place).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NARROW: Screen = Screen::Terminal { colors: true, width: 20 };

    #[test]
    fn a_long_line_is_broken_between_words_and_goes_on_below_its_text() {
        let line = "   1.23 s  Value 4 was acknowledged by n0";
        assert_eq!(
            NARROW.wrap(line, 11),
            "   1.23 s  Value 4\n           was\n           acknowledged\n           by n0"
        );
        assert_eq!(Screen::File.wrap(line, 11), line);
        assert_eq!(NARROW.wrap("  two  spaces", 4), "  two  spaces");
    }

    #[test]
    fn a_word_that_fits_nowhere_stays_whole() {
        let path = "store/broadcast/20261224T120000";
        assert_eq!(NARROW.wrap(&format!("see {path} now"), 4), format!("see {path}\n    now"));
    }

    #[test]
    fn colors_take_no_place() {
        let red = NARROW.paint(Color::Red, "sixteen letters!");
        assert_eq!(NARROW.wrap_painted(&format!("abc {red}"), 0), format!("abc {red}"));
    }

    #[test]
    fn foreign_text_has_no_colors_and_no_lines_of_its_own() {
        for screen in [NARROW, Screen::File] {
            assert_eq!(screen.wrap("\x1b[32ma\nb", 0), r"\u{1b}[32ma\nb");
            assert_eq!(screen.paint(Color::Plain, "a\nb"), r"a\nb");
        }
        assert_eq!(hanging("a\nb\n  c"), "a\n  b\n    c");
    }

    #[test]
    fn a_path_is_a_link_on_a_terminal_only() {
        let path = Path::new("/my runs/report.html");
        assert_eq!(Screen::File.link(path), "/my runs/report.html");
        let link = "\x1b]8;;file:///my%20runs/report.html\x1b\\/my runs/report.html\x1b]8;;\x1b\\";
        assert_eq!(NARROW.link(path), link);
    }
}
