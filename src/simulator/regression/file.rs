//! Reads and writes the file of a regression test: a scenario file that starts with the tables `test` and `options`.

use std::collections::BTreeMap;

use gossip_gloomers_checker::quote::quote;
use serde::Deserialize;
use toml::Value;

use super::saved::{RegressionTest, SavedTest, single_run};
use crate::config::options;
use crate::judge::Need;
use crate::scenario::{SAVED_VERSION, quoted, read_saved_header};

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
        let SavedHeader { test: Some(TestTable { finding, repetitions, needs }), options: Some(options) } = header
        else {
            return Err("this is not a regression test, which has the tables [test] and [options]; a plan or a \
                        scenario runs with `gloomers test --scenario FILE`"
                .to_owned());
        };
        let option = |(name, value): (String, Value)| {
            let expected = || format!("the option `{}` must be a string, a number, a boolean or a list", quote(&name));
            texts(&name, &value).ok_or_else(expected).map(|texts| (name, texts))
        };
        let options = options.into_iter().map(option).collect::<Result<_, _>>()?;
        Ok(Self { options, plan: text, finding, repetitions, needs })
    }
}

/// Returns the text of each occurrence of an option.
fn texts(name: &str, value: &Value) -> Option<Vec<String>> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Boolean(switch) => Some(switch.to_string()),
        Value::Datetime(_) | Value::Array(_) | Value::Table(_) => None,
    };
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let texts: Vec<_> = values.iter().map(text).collect::<Option<_>>()?;
    Some(if options::named(name).is_some_and(|option| option.is_repeatable) { texts } else { vec![texts.join(",")] })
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
            format!("# A test for `gloomers regress`.\nversion = {SAVED_VERSION}\n\n[test]"),
            format!("finding = {}\nrepetitions = {repetitions}", quoted(finding)),
            format!("needs = {}\n\n[options]", list(needs.iter().cloned().map(String::from))),
        ];
        lines.extend(self.options().filter(|(name, _)| *name != "virtual-time").map(|(name, values)| match &*values {
            [value] => format!("{name} = {}", scalar(value)),
            _ => format!("{name} = {}", list(values.into_iter())),
        }));
        lines.extend([String::new(), config.scenario.to_tables()]);
        lines.join("\n").trim_end().to_owned() + "\n"
    }
}
