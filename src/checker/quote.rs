//! Makes untrusted text safe to print: a single line of visible characters with a bounded length.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The maximum length of quoted text, in characters. This is enough for any Maelstrom workload message that contains no
/// long list.
pub const MAX_QUOTE: usize = 400;

/// Escapes control and invisible characters. Text longer than [`MAX_QUOTE`] is truncated and followed by its full
/// length.
#[must_use]
pub fn quote(text: &str) -> String {
    let mut quote = String::with_capacity(text.len().min(MAX_QUOTE));
    for (count, c) in text.chars().enumerate() {
        if count == MAX_QUOTE {
            // This suffix can appear in a history, as part of an `:error` value, so its wording must not change.
            write!(quote, "… ({} bytes in all)", text.len()).expect("writing to a String cannot fail");
            break;
        }
        if is_visible(c) { quote.push(c) } else { quote.extend(c.escape_default()) }
    }
    quote
}

/// Keeps text on one line by escaping newlines and all other control and invisible characters except tabs. Text that is
/// already quoted or escaped is returned unchanged.
#[must_use]
pub fn one_line(text: &str) -> Cow<'_, str> {
    let is_kept = |c: char| is_visible(c) || c == '\t';
    if text.chars().all(is_kept) {
        return Cow::Borrowed(text);
    }
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        if is_kept(c) { line.push(c) } else { line.extend(c.escape_default()) }
    }
    Cow::Owned(line)
}

/// Quotes a word for a POSIX shell. The result is a single line with no control or invisible characters.
///
/// The `$'…'` syntax is used only for words with control or invisible characters, because older versions of dash do not
/// support it.
#[must_use]
pub fn shell_word(word: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:,=+@%".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        return Cow::Borrowed(word);
    }

    if word.chars().all(is_visible) {
        // Split `##[`, which starts a GitHub Actions workflow command, so that the output filter does not escape it.
        return Cow::Owned(format!("'{}'", word.replace('\'', r"'\''").replace("##[", "##''[")));
    }

    let mut quoted = "$'".to_owned();
    for byte in word.bytes() {
        let is_printable = (b' '..=b'~').contains(&byte);
        let is_special = matches!(byte, b'\'' | b'\\' | b'#');
        if is_printable && !is_special {
            quoted.push(char::from(byte));
        } else {
            write!(quoted, "\\{byte:03o}").expect("writing to a String cannot fail");
        }
    }
    Cow::Owned(quoted + "'")
}

/// Truncates text to `max_chars` characters, and appends an ellipsis if anything was removed.
#[must_use]
pub fn truncate_chars(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Keeps [`MAX_QUOTE`] characters of a long text, and replaces its middle by an ellipsis. This suits an error message
/// that repeats its input before it gives the reason.
#[must_use]
pub fn abridge(text: &str) -> String {
    match text.char_indices().nth_back(MAX_QUOTE / 2 - 1) {
        Some((tail, _)) => truncate_chars(&text[..tail], MAX_QUOTE / 2) + &text[tail..],
        None => text.to_owned(),
    }
}

/// Returns whether a character is visible and affects neither the terminal nor the direction of the surrounding text.
#[must_use]
pub fn is_visible(c: char) -> bool {
    let is_format = matches!(
        c,
        '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
    );
    !c.is_control() && !is_format
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_invisible_characters_are_escaped() {
        assert_eq!(quote("a\x1b[31m\nb \u{202e}é"), "a\\u{1b}[31m\\nb \\u{202e}é");
        assert_eq!(quote("\u{feff}{}"), "\\u{feff}{}");
        assert_eq!(one_line("a\tb\r\n\u{2028}\\n"), "a\tb\\r\\n\\u{2028}\\n");
    }

    #[test]
    fn quoted_words_round_trip_through_a_shell() {
        let words = ["--loss", "a b", "", "it's", "$HOME", "`id`", "\"\\", "*", "##[a]", "é", "~", "#", "n0,n1", "a=b"];
        assert_eq!(shell_word("./bin/my-node_2.py"), "./bin/my-node_2.py");
        let invisible = ["\n", "a\x1b[31m'\\1\t\r\n", "é\u{202e}7"];
        for (shell, words) in [("/bin/sh", &words[..]), ("bash", &invisible)] {
            let line = words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ");
            assert!(line.chars().all(is_visible) && !line.contains("##["), "{line:?}");
            let printed = std::process::Command::new(shell).args(["-c", &format!("printf '%s|' {line}")]).output();
            let Ok(printed) = printed else { return test_support::skip::skip("quoting for a shell", shell) };
            assert_eq!(String::from_utf8_lossy(&printed.stdout), words.join("|") + "|");
        }
    }

    #[test]
    fn long_text_is_truncated_at_a_character_boundary_and_followed_by_its_length() {
        assert_eq!(quote(&"é".repeat(MAX_QUOTE)), "é".repeat(MAX_QUOTE));
        let long = quote(&"é".repeat(MAX_QUOTE + 1));
        assert_eq!(long, format!("{}… ({} bytes in all)", "é".repeat(MAX_QUOTE), 2 * MAX_QUOTE + 2));
        assert_eq!((&*truncate_chars("ééé", 2), &*truncate_chars("éé", 2)), ("éé…", "éé"));
        let half = "é".repeat(MAX_QUOTE / 2);
        assert_eq!(abridge(&half.repeat(2)), half.repeat(2));
        assert_eq!(abridge(&format!("{half}x{half}")), format!("{half}…{half}"));
    }
}
