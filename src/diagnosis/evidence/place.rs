//! A place in the source code of the program under test.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

/// Separates a place from the text of its source line.
pub const SOURCE_SEPARATOR: &str = "    ";

/// A line in the program's own source code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The file's path. It is relative if the file is in the folder in which the test was started.
    pub file: String,
    /// The line number, starting at 1.
    pub line: u32,
    /// The name of the function, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub function: Option<String>,
    /// The text of the line, if the file could be read and is not newer than the compiled program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl Place {
    /// Returns the place without its folders and its function.
    #[must_use]
    pub fn abbreviated(&self) -> Self {
        let file = self.file.rsplit('/').next().unwrap_or_default().to_owned();
        Self { file, function: None, ..self.clone() }
    }
}

impl Display for Place {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)?;
        if let Some(function) = &self.function {
            write!(f, " in {function}")?;
        }
        if let Some(source) = &self.source {
            write!(f, "{SOURCE_SEPARATOR}{source}")?;
        }
        Ok(())
    }
}
