//! Groups the lines that never ran into branches, by their indentation, and leaves out error handling.

use super::Lines;
use crate::explain::{Site, SiteEvent};
use crate::locate::sources::Sources;

/// Text in the statement that encloses a branch, which shows that the branch handles an error.
const ERROR_CONDITIONS: [&str; 5] = ["err != nil", "Err != nil", "Err(", "except", "catch"];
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

/// Returns the branches that never ran in a file with this text.
pub(super) fn unreached(text: &str, lines: &Lines) -> Vec<Branch> {
    let source: Vec<&str> = std::iter::once("").chain(text.lines()).collect();
    let raw = |number: u32| source.get(number as usize).copied().unwrap_or_default();
    let code = |number: u32| raw(number).trim();
    let indentation = |number: u32| raw(number).len() - raw(number).trim_start().len();
    // Compilers attribute cleanup code to closing braces.
    let has_code = |number: u32| code(number).contains(char::is_alphanumeric) && !code(number).starts_with(['#', '/']);
    let starts_with = |number: u32, starts: &[&str]| starts.iter().any(|start| code(number).starts_with(start));

    let (mut branches, mut is_open) = (Vec::<Branch>::new(), false);
    for (&number, line) in lines.iter().filter(|(number, _)| has_code(**number)) {
        let continues = |first: u32| {
            indentation(number) > indentation(first)
                || indentation(number) == indentation(first) && lines[&first].function == line.function
        };
        match branches.last_mut() {
            _ if line.has_run => {}
            Some(branch) if is_open && continues(branch.first) => branch.count += 1,
            _ => {
                let enclosing =
                    (1..number).rfind(|outer| has_code(*outer) && indentation(*outer) < indentation(number));
                let is_function = !lines.values().any(|other| other.has_run && other.function == line.function)
                    || starts_with(number, &FUNCTION_HEADERS);
                branches.push(Branch { first: number, count: 1, enclosing, is_function });
            }
        }
        is_open = !line.has_run;
    }

    let is_condition = |number: u32| ERROR_CONDITIONS.iter().any(|condition| code(number).contains(condition));
    branches.retain(|branch| {
        let is_report = branch.count == 1 && starts_with(branch.first, &ERROR_REPORTS);
        let is_handler = starts_with(branch.first, &["except", "catch", "} catch", "Err("]);
        !is_report && !is_handler && !branch.enclosing.is_some_and(is_condition)
    });
    branches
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
