//! Reads and writes the file of a regression test: a scenario file that starts with the tables `test` and `options`.

use std::collections::BTreeMap;

use gossip_gloomers_checker::quote::quote;
use serde::Deserialize;
use toml::Value;

use super::saved::{RegressionTest, SavedTest, single_run};
use crate::config::options;
use crate::judge::Need;
use crate::scenario::{quoted, read_saved_header};

#[derive(Deserialize)]
struct SavedHeader {
    test: Option<TestTable>,
    options: Option<BTreeMap<String, Value>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TestTable {
    #[serde(default)]
    finding: String,
    #[serde(default = "single_run")]
    repetitions: u32,
    #[serde(default)]
    needs: Vec<Need>,
}

impl SavedTest {
    /// Reads the text of a file. The options and the steps are checked later, by [`Self::bind`].
    pub(super) fn parse(text: String) -> Result<Self, String> {
        let header = read_saved_header(&text).map_err(|error| error.to_string())?;
        let SavedHeader { test: Some(test_table), options: Some(options_table) } = header else {
            return Err("this is not a regression test, which has the tables [test] and [options]; a plan or a \
                        scenario runs with `gloomers test --scenario FILE`"
                .to_owned());
        };

        let mut options = BTreeMap::new();
        for (name, value) in options_table {
            let Some(texts) = occurrences(&name, &value) else {
                return Err(format!("the option `{}` must be a string, a number, a boolean or a list", quote(&name)));
            };
            options.insert(name, texts);
        }
        let TestTable { finding, repetitions, needs } = test_table;
        Ok(Self { options, plan: text, finding, repetitions, needs })
    }
}

/// Returns the text of each occurrence of an option, or `None` unless the value is a scalar or a list of scalars.
/// For an option that cannot be repeated, a list is one value with commas.
fn occurrences(name: &str, value: &Value) -> Option<Vec<String>> {
    let texts = match value.as_array() {
        Some(items) => items.iter().map(scalar_text).collect::<Option<_>>()?,
        None => vec![scalar_text(value)?],
    };
    let is_repeatable = options::named(name).is_some_and(|option| option.is_repeatable);
    if is_repeatable { Some(texts) } else { Some(vec![texts.join(",")]) }
}

fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Boolean(switch) => Some(switch.to_string()),
        Value::Datetime(_) | Value::Array(_) | Value::Table(_) => None,
    }
}

/// Formats a value as TOML, without quotes if it is a boolean or an integer.
fn scalar(text: &str) -> String {
    let is_bare = text.parse::<bool>().is_ok() || text.parse::<i64>().is_ok_and(|number| number.to_string() == text);
    if is_bare { text.to_owned() } else { quoted(text) }
}

fn list(texts: impl Iterator<Item = String>) -> String {
    format!("[{}]", texts.map(|text| quoted(&text)).collect::<Vec<_>>().join(", "))
}

impl RegressionTest {
    /// Returns the text of the test's file.
    pub fn to_toml(&self) -> String {
        let Self { config, finding, repetitions, needs } = self;
        let mut lines = vec![
            "# A test for `gloomers regress`.".to_owned(),
            format!("version = {}", self.version()),
            String::new(),
            "[test]".to_owned(),
            format!("finding = {}", quoted(finding)),
            format!("repetitions = {repetitions}"),
            format!("needs = {}", list(needs.iter().cloned().map(String::from))),
            String::new(),
            "[options]".to_owned(),
        ];

        // A saved test does not choose its clock.
        for (name, values) in self.options().filter(|(name, _)| *name != "virtual-time") {
            let value = match values.as_slice() {
                [only] => scalar(only),
                _ => list(values.into_iter()),
            };
            lines.push(format!("{name} = {value}"));
        }

        lines.push(String::new());
        lines.push(config.scenario.to_tables());
        lines.join("\n").trim_end().to_owned() + "\n"
    }
}
