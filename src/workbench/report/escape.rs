//! Escapes text for HTML, SVG and XML.

use std::fmt::{self, Display, Write as _};

/// Displays text escaped for use between tags and in quoted attributes. Control characters that XML forbids become
/// U+FFFD.
#[derive(Debug, Clone, Copy)]
pub struct Escaped<'a>(pub &'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for c in self.0.chars() {
            match c {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                // In an attribute, an XML parser would turn these characters into spaces.
                '\t' | '\n' | '\r' => write!(f, "&#{};", u32::from(c))?,
                // XML forbids these two noncharacters and most control characters, even as references.
                '\u{fffe}' | '\u{ffff}' => f.write_char(char::REPLACEMENT_CHARACTER)?,
                c if c.is_control() => f.write_char(char::REPLACEMENT_CHARACTER)?,
                c => f.write_char(c)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_control_characters_are_escaped() {
        let hostile = "</script><b a='1' b=\"2\">&amp;\u{0}\u{1b}\n";
        let escaped = "&lt;/script&gt;&lt;b a=&#39;1&#39; b=&quot;2&quot;&gt;&amp;amp;\u{fffd}\u{fffd}&#10;";
        assert_eq!(Escaped(hostile).to_string(), escaped);
    }
}
