//! Formats Markdown tables, and replaces marked sections of a page.

use super::measure::Error;

/// A table with a left-aligned first column and right-aligned numeric columns.
#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table that has only a header.
    pub(crate) fn new(headers: &[impl ToString]) -> Self {
        Self { rows: vec![headers.iter().map(ToString::to_string).collect()] }
    }

    /// Appends a row.
    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// Renders the table as Markdown, with a newline after each row.
    pub(crate) fn text(&self) -> String {
        let (header, body) = self.rows.split_first().expect("a table has a header");
        let widths: Vec<usize> = (0..header.len())
            .map(|column| self.rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default())
            .collect();

        let mut text = render_row(header, &widths);
        text += &render_separator(&widths);
        for row in body {
            text += &render_row(row, &widths);
        }
        text
    }
}

/// Renders a row whose first cell is aligned to the left, and whose other cells are aligned to the right.
fn render_row(cells: &[String], widths: &[usize]) -> String {
    let mut padded = Vec::new();
    for (column, (cell, &width)) in cells.iter().zip(widths).enumerate() {
        padded.push(if column == 0 { format!("{cell:<width$}") } else { format!("{cell:>width$}") });
    }
    format!("| {} |\n", padded.join(" | "))
}

/// Renders the line below the header, in which a colon aligns a column to the right.
fn render_separator(widths: &[usize]) -> String {
    let mut text = String::new();
    for (column, &width) in widths.iter().enumerate() {
        text.push_str("|-");
        text.push_str(&"-".repeat(width));
        text.push(if column == 0 { '-' } else { ':' });
    }
    text + "|\n"
}

/// Replaces the text between `<!-- name -->` and `<!-- end of name -->`.
pub(crate) fn replace(page: &str, name: &str, text: &str) -> Result<String, Error> {
    let begin = format!("<!-- {name} -->\n");
    let end = format!("<!-- end of {name} -->\n");
    let missing_marker = || format!("the page does not contain the lines {begin}{end}");
    let (before, rest) = page.split_once(&begin).ok_or_else(missing_marker)?;
    let (_, after) = rest.split_once(&end).ok_or_else(missing_marker)?;
    Ok(format!("{before}{begin}\n{text}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_aligned() {
        let mut table = Table::new(&["a", "messages"]);
        table.row(vec!["long".into(), "1".into()]);
        assert_eq!(table.text(), "| a    | messages |\n|------|---------:|\n| long |        1 |\n");
    }

    #[test]
    fn only_the_marked_section_is_replaced() {
        let page = "one\n<!-- x -->\nold\n<!-- end of x -->\ntwo\n";
        let new = replace(page, "x", "new\n").expect("the page has the markers");
        assert_eq!(new, "one\n<!-- x -->\n\nnew\n\n<!-- end of x -->\ntwo\n");
        assert_eq!(replace(&new, "x", "new\n").expect("the page has the markers"), new);
        assert!(replace(page, "y", "new\n").is_err());
    }
}
