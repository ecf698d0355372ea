//! Groups the lines that never ran into branches, by their indentation, and leaves out error handling.

use std::cmp::Ordering;

use super::Lines;
use crate::explain::{Site, SiteEvent};
use crate::locate::sources::Sources;

/// Text in the statement that encloses a branch, which shows that the branch handles an error.
const ERROR_CONDITIONS: [&str; 5] = ["err != nil", "Err != nil", "Err(", "except", "catch"];
/// The starts of the first line of an error handler.
const ERROR_HANDLERS: [&str; 4] = ["except", "catch", "} catch", "Err("];
/// The starts of statements that only report an error.
const ERROR_REPORTS: [&str; 13] = [
    "return err",
    "return fmt.Errorf",
    "return Err(",
    "raise",
    "throw",
    "panic",
    "unreachable!",
    "log.Fatal",
    "log.Panic",
    "os.Exit",
    "sys.exit",
    "exit(",
    "abort(",
];
/// The starts of the first line of a function, in the languages that have a keyword for it.
const FUNCTION_HEADERS: [&str; 6] = ["func ", "def ", "async def ", "fn ", "pub fn ", "async fn "];

/// Consecutive lines that never ran.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Branch {
    first: u32,
    /// The number of lines that have code.
    count: usize,
    /// The line of the statement that encloses the branch, such as an `if`.
    enclosing: Option<u32>,
    /// Whether the branch is a whole function, which was never called.
    pub(super) is_function: bool,
}

impl Branch {
    pub(super) fn site(&self, file: &str, sources: &mut Sources) -> Site {
        let places = std::iter::once(self.first).chain(self.enclosing).map(|line| sources.place_at(file, line));
        Site { event: SiteEvent::Unreached { lines: self.count }, places: places.collect() }
    }
}

/// Returns the branches that never ran in a file with this text, apart from those that handle errors.
pub(super) fn unreached(text: &str, lines: &Lines) -> Vec<Branch> {
    let file = CoveredFile { text: text.lines().collect(), lines };
    let mut branches = Vec::new();
    let mut open_branch: Option<Branch> = None;
    for (&number, line) in lines.iter().filter(|(number, _)| file.has_code(**number)) {
        if line.has_run {
            branches.extend(open_branch);
            open_branch = None;
        } else if let Some(branch) = &mut open_branch
            && file.continues_branch(branch.first, number)
        {
            branch.count += 1;
        } else {
            branches.extend(open_branch);
            open_branch = Some(file.branch_at(number));
        }
    }
    branches.extend(open_branch);

    branches.retain(|branch| !file.is_error_handling(branch));
    branches
}

/// A source file, and which of its lines ran. Lines are numbered from 1.
struct CoveredFile<'a> {
    text: Vec<&'a str>,
    lines: &'a Lines,
}

impl CoveredFile<'_> {
    /// Returns the text of a line, which is empty if the file has no such line.
    fn line(&self, number: u32) -> &str {
        let Some(index) = number.checked_sub(1) else { return "" };
        self.text.get(index as usize).copied().unwrap_or_default()
    }

    fn indentation(&self, number: u32) -> usize {
        let line = self.line(number);
        line.len() - line.trim_start().len()
    }

    fn starts_with(&self, number: u32, starts: &[&str]) -> bool {
        let code = self.line(number).trim();
        starts.iter().any(|start| code.starts_with(start))
    }

    /// Returns whether a line is more than a comment or brackets. Compilers attribute cleanup code to closing braces.
    fn has_code(&self, number: u32) -> bool {
        self.line(number).contains(char::is_alphanumeric) && !self.starts_with(number, &["#", "/"])
    }

    /// Returns whether a line can belong to the branch that starts at the line `first`.
    fn continues_branch(&self, first: u32, number: u32) -> bool {
        match self.indentation(number).cmp(&self.indentation(first)) {
            Ordering::Greater => true,
            Ordering::Equal => self.lines[&first].function == self.lines[&number].function,
            Ordering::Less => false,
        }
    }

    /// Returns a branch that so far has only the line `first`.
    fn branch_at(&self, first: u32) -> Branch {
        let indentation = self.indentation(first);
        let enclosing = (1..first).rfind(|outer| self.has_code(*outer) && self.indentation(*outer) < indentation);

        let function = &self.lines[&first].function;
        let was_called = self.lines.values().any(|line| line.has_run && line.function == *function);
        Branch { first, count: 1, enclosing, is_function: !was_called || self.starts_with(first, &FUNCTION_HEADERS) }
    }

    fn is_error_handling(&self, branch: &Branch) -> bool {
        let is_report = branch.count == 1 && self.starts_with(branch.first, &ERROR_REPORTS);
        let is_handler = self.starts_with(branch.first, &ERROR_HANDLERS);
        let enclosing = branch.enclosing.map_or("", |number| self.line(number));
        is_report || is_handler || ERROR_CONDITIONS.iter().any(|condition| enclosing.contains(condition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::locate::unreached::Line;

    #[test]
    fn branches_end_where_the_indentation_does_and_error_handling_is_left_out() {
        let text = "\
+func handle() {
+    if err != nil {
-        retry()
     }
+    if stale {
-        refresh()
-        if forced {
-            flush()
         }
+    } else if broken {
-        panic(1)
     }
 }
-func unused() {
-    work()
-}";
        let line = |(number, text): (u32, &str)| {
            let function = if number < 14 { "handle" } else { "unused" }.into();
            (!text.starts_with(' ')).then(|| (number, Line { function, has_run: text.starts_with('+') }))
        };
        let lines = (1..).zip(text.lines()).filter_map(line).collect();
        let source: Vec<_> = text.lines().map(|line| &line[1..]).collect();
        let expected = [
            Branch { first: 6, count: 3, enclosing: Some(5), is_function: false },
            Branch { first: 14, count: 2, enclosing: None, is_function: true },
        ];
        assert_eq!(unreached(&source.join("\n"), &lines), expected);
    }
}
