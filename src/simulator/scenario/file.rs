//! Reads and writes scenario files.

use std::fmt::Write as _;
use std::ops::Range;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::format::{self, Version};
use gossip_gloomers_checker::quote::is_visible;
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_runtime::time::Duration;
use memchr::memmem;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IntoDeserializer as _};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::action::{MessageChoice, ScenarioAction};
use super::duration::{format_duration, parse_duration};
use super::error::{ActionError, ScenarioError};
use super::step::{PlanSettings, Scenario, ScenarioStep};
use crate::nemesis::{Fault, FaultTransition, NemesisAction};

/// The newest version of the scenario file format. Version 2 added plans, and version 3 the step `replay`. A file
/// states the lowest version that it needs, so that earlier releases can read it if possible.
const VERSION: u64 = 3;
const VERSION_WITHOUT_REPLAYS: u64 = 2;
/// The newest version of the file of a [regression test](crate::regression). Version 3 added two tables before the
/// steps, version 4 the needs `write`, `fault` and `limits`, and version 5 replays.
pub(crate) const SAVED_VERSION: u64 = 5;
/// The earliest version of a regression test.
const FIRST_SAVED_VERSION: u64 = 3;

/// The maximum number of bytes that are parsed at once. The TOML parser needs many times as much memory, so a longer
/// file is split between its steps.
pub(super) const MAX_PART_BYTES: usize = 4 << 20;
/// The maximum number of steps in a file without a `[plan]` table, which bounds their memory. A recorded plan has that
/// table, and may be as long as its run was.
pub(super) const MAX_STEPS: usize = 1_000_000;

const STEP_HEADER: &[u8] = b"\n[[step]]";
/// The start of a run's `cause.toml`.
const CAUSE_HEADER: &str = "# cause";
const FILE_KEYS: &[&str] = &["version", "random-replays", "plan", "step"];
const SAVED_KEYS: &[&str] = &["version", "test", "options", "plan", "step"];
const ACTION_KEY: &str = "do";
const STEP_KEYS: &[&str] = &["at", ACTION_KEY, "until", "as", "optional"];

#[derive(Deserialize)]
struct File {
    #[serde(rename = "random-replays")]
    random_replays: Option<bool>,
    plan: Option<FileSettings>,
    #[serde(default)]
    step: Vec<FileStep>,
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct FileSettings {
    fresh_reads: bool,
    heals: Vec<Spanned<String>>,
    recovers: bool,
}

#[derive(Deserialize)]
struct FileStep {
    at: Spanned<String>,
    #[serde(rename = "do")]
    action: Spanned<String>,
    until: Option<Spanned<toml::Value>>,
    /// The name and the value of a fault's operation in the history, if they are not the action's own.
    #[serde(rename = "as")]
    label: Option<Spanned<toml::Value>>,
    optional: Option<Spanned<toml::Value>>,
}

/// A problem of a step, with the place of the value that caused it.
struct StepProblem {
    span: Range<usize>,
    error: ActionError,
}

impl StepProblem {
    fn at<T>(value: &Spanned<T>, error: ActionError) -> Self {
        Self { span: value.span(), error }
    }
}

impl FileSettings {
    /// Converts the table. Fails if `heals` names an unknown fault.
    fn read(&self, part: &FilePart<'_>) -> Result<PlanSettings, ScenarioError> {
        let mut heals = Vec::new();
        for name in &self.heals {
            let fault = Fault::named(name.get_ref()).ok_or_else(|| ScenarioError::Heals(part.line_of(name.span())))?;
            heals.push(fault);
        }
        Ok(PlanSettings { has_fresh_reads: self.fresh_reads, heals, recovers: self.recovers })
    }
}

impl FileStep {
    /// Parses the fields into a step. Returns the step, and a problem for each optional key that was misused and
    /// therefore ignored.
    ///
    /// A misused key is not an error, because version 1 of the format read only `at` and `do`. Old files may use the
    /// other keys for their own purposes.
    fn read(&self, nodes: &[String]) -> Result<(ScenarioStep, Vec<StepProblem>), StepProblem> {
        let at = parse_duration(self.at.get_ref()).map_err(|error| StepProblem::at(&self.at, error))?;
        let text = self.action.get_ref();
        let action = ScenarioAction::parse(text, nodes).map_err(|error| StepProblem::at(&self.action, error))?;
        let mut step = ScenarioStep::new(at, text.clone(), action);

        let mut ignored = Vec::new();
        if let Some(label) = &self.label {
            match relabeled(&step.action, label.get_ref()) {
                Some(fault) => step.action = ScenarioAction::Fault(fault),
                None => ignored.push(StepProblem::at(label, ActionError::Label)),
            }
        }

        if let Some(optional) = &self.optional {
            match optional.get_ref().as_bool() {
                Some(is_optional) => step.is_optional = is_optional,
                None => ignored.push(StepProblem::at(optional, ActionError::Optional)),
            }
        }

        if let Some(until) = &self.until {
            if matches!(step.action, ScenarioAction::Message { choice: MessageChoice::OfType(..), .. }) {
                let end = parse_until(until.get_ref(), at).map_err(|error| StepProblem::at(until, error))?;
                step.until = Some(end);
            } else {
                ignored.push(StepProblem::at(until, ActionError::Until));
            }
        }
        Ok((step, ignored))
    }
}

/// Parses the end of a step's period, which must be later than its `start`.
fn parse_until(value: &toml::Value, start: Duration) -> Result<Duration, ActionError> {
    let text = value.as_str().ok_or(ActionError::MissingDuration)?;
    let until = parse_duration(text)?;
    if until > start { Ok(until) } else { Err(ActionError::EarlyUntil) }
}

/// Returns a fault with the name and the value in `label`, such as `start-partition majority`, or `None` if the label
/// does not suit the action. Only faults with the same commands can stand for each other.
fn relabeled(action: &ScenarioAction, label: &toml::Value) -> Option<NemesisAction> {
    let ScenarioAction::Fault(original) = action else { return None };
    let label = label.as_str()?;
    let (name, value) = label.split_once(' ').unwrap_or((label, ""));
    let transition = FaultTransition::of(name)?;

    let is_same_direction = transition.is_start() == original.transition.is_start();
    let has_same_commands = transition.fault().spec().commands == original.transition.fault().spec().commands;
    let is_keyword = value.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    if !is_same_direction || !has_same_commands || !is_keyword {
        return None;
    }

    let invocation_value = if value.is_empty() { Value::Nil } else { Value::Keyword(value.to_owned().into()) };
    Some(NemesisAction { transition, invocation_value, effect: original.effect.clone() })
}

/// Returns the value of a step's `as` key, such as `start-partition majority`. A fault needs that key if parsing its
/// text would not restore the name and the target that its operation has in the history.
fn label(step: &ScenarioStep) -> Option<String> {
    let ScenarioAction::Fault(NemesisAction { transition, invocation_value, .. }) = &step.action else { return None };
    let has_target = transition.is_start() && !invocation_value.is_nil();
    let needs_label = has_target || parses_as_other_fault(&step.text, transition.fault());
    if !needs_label {
        return None;
    }

    match invocation_value.as_keyword() {
        Some(target) => Some(format!("{} {target}", transition.name())),
        None => Some(transition.name().to_owned()),
    }
}

/// Returns whether the parser would take the text of `fault` for another fault. That happens only to partitions, whose
/// kinds it tells apart by nothing but their separator.
fn parses_as_other_fault(text: &str, fault: Fault) -> bool {
    let parsed_partition = if text.contains('>') { Fault::OneWay } else { Fault::Partition };
    fault.cuts() && fault != parsed_partition
}

/// The kinds of file that have steps.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum StepFileKind {
    #[default]
    Scenario,
    RegressionTest,
}

/// The contents of the parts of a file that have been read.
#[derive(Default)]
struct Reader {
    kind: StepFileKind,
    steps: Vec<ScenarioStep>,
    settings: Option<PlanSettings>,
    omits_random_replays: bool,
    /// The paths of the unknown keys.
    unknown: Vec<String>,
    /// The error for the first of those keys, in case the file turns out to be a plan.
    first_unknown: Option<ScenarioError>,
    /// The number of known keys that do not suit their steps, and the error for the first one.
    misused: usize,
    first_misused: Option<ScenarioError>,
}

/// A part of a file that is parsed at once.
struct FilePart<'a> {
    text: &'a str,
    /// The number that its first line has in the file, counted from 1.
    first_line: usize,
    /// The offsets of the line breaks in `text`.
    newlines: Vec<usize>,
}

impl<'a> FilePart<'a> {
    /// Returns the longest part at the start of `rest`, which is a file's text from `first_line` on.
    fn at_start_of(rest: &'a str, first_line: usize) -> Result<Self, ScenarioError> {
        let length = part_length(rest).ok_or(ScenarioError::LongPart { line: first_line, limit: MAX_PART_BYTES })?;
        let text = &rest[..length];
        let newlines = memchr::memchr_iter(b'\n', text.as_bytes()).collect();
        Ok(Self { text, first_line, newlines })
    }

    /// Returns the line of the file on which a span of this part starts.
    fn line_of(&self, span: Range<usize>) -> usize {
        self.first_line + self.newlines.partition_point(|newline| *newline < span.start)
    }

    /// Adds the number and the text of its line to an error.
    fn locate(&self, error: &toml::de::Error) -> ScenarioError {
        let line = self.line_of(error.span().unwrap_or_default());
        let text = self.text.lines().nth(line - self.first_line).unwrap_or_default();
        ScenarioError::Toml { line, problem: error.message().to_owned(), text: text.to_owned() }
    }

    /// Parses the TOML, and checks its version first, because a later version may have a different structure.
    fn parse(&self, expected: StepFileKind) -> Result<Spanned<DeTable<'a>>, ScenarioError> {
        let table = DeTable::parse(self.text).map_err(|error| self.locate(&error))?;
        let Some(version) = table.get_ref().get("version") else { return Ok(table) };
        let version = u64::deserialize(version.clone().into_deserializer()).map_err(|error| self.locate(&error))?;

        let looks_like_regression_test =
            (FIRST_SAVED_VERSION..=SAVED_VERSION).contains(&version) && table.get_ref().contains_key("options");
        match expected {
            StepFileKind::RegressionTest => {
                Version::<SAVED_VERSION>::check(version)?;
            }
            StepFileKind::Scenario if looks_like_regression_test => return Err(ScenarioError::RegressionTest),
            StepFileKind::Scenario => {
                Version::<VERSION>::check(version)?;
            }
        }
        Ok(table)
    }
}

/// Reads the tables at the start of a regression test, which are needed before its steps can be parsed.
pub(crate) fn read_saved_header<T: DeserializeOwned>(text: &str) -> Result<T, ScenarioError> {
    let part = FilePart::at_start_of(text, 1)?;
    let table = part.parse(StepFileKind::RegressionTest)?;
    T::deserialize(table.into_deserializer()).map_err(|error| part.locate(&error))
}

impl Reader {
    /// Parses a whole file, one part at a time. Unknown and misused keys are recorded in `self`, so that the caller can
    /// report them as a warning or as an error.
    fn read_all(&mut self, text: &str, nodes: &[String]) -> Result<Scenario, ScenarioError> {
        // The steps are counted before parsing, to bound their memory. Only a plan may have any number of them.
        let step_count = memmem::find_iter(text.as_bytes(), STEP_HEADER.trim_ascii()).count();
        if step_count > MAX_STEPS && !text.contains("[plan]") {
            return Err(ScenarioError::TooManySteps(MAX_STEPS));
        }

        let mut rest = text;
        let mut line = 1;
        while !rest.is_empty() {
            let part = FilePart::at_start_of(rest, line)?;
            self.read_part(&part, nodes)?;
            rest = &rest[part.text.len()..];
            line += part.newlines.len();
        }

        let steps = std::mem::take(&mut self.steps);
        let mut scenario = match self.settings.take() {
            Some(settings) => Scenario::plan_of(steps, settings),
            None => Scenario::of(steps),
        };
        scenario.omits_random_replays = self.omits_random_replays;
        Ok(scenario)
    }

    /// Adds the steps and the settings in one part of the file.
    fn read_part(&mut self, part: &FilePart<'_>, nodes: &[String]) -> Result<(), ScenarioError> {
        let table = part.parse(self.kind)?;
        self.check_all_keys(table.get_ref(), part)?;

        let file = File::deserialize(table.into_deserializer()).map_err(|error| part.locate(&error))?;
        self.omits_random_replays |= file.random_replays == Some(false);
        for fields in &file.step {
            self.add_step(fields, part, nodes)?;
        }
        if let Some(plan) = file.plan {
            let settings = plan.read(part)?;
            if self.settings.is_some() {
                return Err(ScenarioError::TwoPlans);
            }
            self.settings = Some(settings);
        }
        Ok(())
    }

    /// Parses a step and appends it to `self.steps`. Misused keys, such as `until` on a kill, are not an error here:
    /// they are counted, and the first one in the file is kept for the caller to report.
    fn add_step(&mut self, fields: &FileStep, part: &FilePart<'_>, nodes: &[String]) -> Result<(), ScenarioError> {
        let number = self.steps.len() + 1;
        let locate = |StepProblem { span, error }| ScenarioError::Step { line: part.line_of(span), number, error };
        let (mut step, ignored) = fields.read(nodes).map_err(locate)?;
        step.line = Some(part.line_of(fields.action.span()));
        self.steps.push(step);

        self.misused += ignored.len();
        if self.first_misused.is_none() {
            self.first_misused = ignored.into_iter().next().map(locate);
        }
        Ok(())
    }

    /// Records the unknown keys in one part of the file: first those of each step, and then the top-level keys.
    ///
    /// Call this before adding the part's steps, because it numbers them starting from the current length of
    /// `self.steps`.
    fn check_all_keys(&mut self, table: &DeTable<'_>, part: &FilePart<'_>) -> Result<(), ScenarioError> {
        if let Some(steps) = table.get("step").and_then(|steps| steps.get_ref().as_array()) {
            let first_number = self.steps.len() + 1;
            let step_tables = steps.iter().filter_map(|step| step.get_ref().as_table());
            for (number, step) in (first_number..).zip(step_tables) {
                self.check_keys(step, &format!("step.{number}."), STEP_KEYS, part)?;
            }
        }

        let known = match self.kind {
            StepFileKind::Scenario => FILE_KEYS,
            StepFileKind::RegressionTest => SAVED_KEYS,
        };
        self.check_keys(table, "", known, part)
    }

    /// Records the keys of `table` that are not `known` in `self.unknown`, with `prefix` before each name. Keeps an
    /// error for the first unknown key in the file.
    ///
    /// Fails if an unknown key is or contains a step's action, because ignoring that key would silently drop the step.
    fn check_keys(
        &mut self,
        table: &DeTable<'_>,
        prefix: &str,
        known: &'static [&'static str],
        part: &FilePart<'_>,
    ) -> Result<(), ScenarioError> {
        for (key, value) in table {
            let name: &str = key.get_ref();
            if known.contains(&name) {
                continue;
            }

            let line = part.line_of(key.span());
            if name == ACTION_KEY || contains_action(value.get_ref()) {
                return Err(ScenarioError::UnreadStep { line, key: name.to_owned() });
            }
            self.unknown.push(format!("{prefix}{name}"));
            if self.first_unknown.is_none() {
                self.first_unknown = Some(ScenarioError::UnknownKey { line, key: name.to_owned(), known });
            }
        }
        Ok(())
    }

    /// Describes the unknown keys and the misused keys, if there are any.
    fn ignored_keys_warning(&self) -> Option<String> {
        let mut notes = Vec::new();
        if let Some(note) = format::ignored_keys_note(&self.unknown) {
            notes.push(note);
        }
        if let Some(error) = &self.first_misused {
            notes.push(match self.misused - 1 {
                0 => format!("ignoring a key in {error}"),
                more => format!("ignoring a key in {error} (and {more} more)"),
            });
        }
        if notes.is_empty() { None } else { Some(notes.join("; ")) }
    }

    /// Fails if a key was unknown or misused.
    fn deny_ignored_keys(&self) -> Result<(), ScenarioError> {
        match self.first_unknown.as_ref().or(self.first_misused.as_ref()) {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }
}

/// Returns whether a value has the key of a step's action, at any depth.
fn contains_action(value: &DeValue<'_>) -> bool {
    if let Some(items) = value.as_array() {
        return items.iter().any(|item| contains_action(item.get_ref()));
    }
    let Some(table) = value.as_table() else { return false };
    table.contains_key(ACTION_KEY) || table.values().any(|member| contains_action(member.get_ref()))
}

/// Returns the length of the longest part at the start of `text` that ends before a step or with the text.
fn part_length(text: &str) -> Option<usize> {
    if text.len() <= MAX_PART_BYTES {
        return Some(text.len());
    }
    // A header starts with a line break, which is the last byte of the part before it.
    let search_end = text.len().min(MAX_PART_BYTES - 1 + STEP_HEADER.len());
    memmem::rfind(&text.as_bytes()[..search_end], STEP_HEADER).map(|newline| newline + 1)
}

/// The contents of a scenario file.
#[derive(Debug, PartialEq)]
pub struct ParsedScenario {
    pub scenario: Scenario,
    /// A warning for the user, if keys were ignored or the file has no steps.
    pub warning: Option<String>,
}

impl Scenario {
    /// Parses a scenario file for a test with these nodes. Also returns a warning if it has ignored any keys. Those
    /// are an error in a plan, because a misspelled key would change a regression test.
    pub fn parse(text: &str, nodes: &[String]) -> Result<ParsedScenario, ScenarioError> {
        let mut reader = Reader::default();
        let scenario = reader.read_all(text, nodes)?;

        if scenario.is_empty() {
            // A misspelled key is a more useful error than the absence of steps.
            reader.deny_ignored_keys()?;
            // In version 1, a run's `cause.toml` had no steps if the failure needed no fault.
            if text.starts_with(CAUSE_HEADER) {
                return Ok(ParsedScenario { scenario, warning: Some(ScenarioError::NoSteps.to_string()) });
            }
            return Err(ScenarioError::NoSteps);
        }

        if scenario.plan().is_some() {
            reader.deny_ignored_keys()?;
        }
        Ok(ParsedScenario { scenario, warning: reader.ignored_keys_warning() })
    }

    /// Parses the steps of a regression test. It may have none, and no key is ignored.
    pub(crate) fn parse_saved(text: &str, nodes: &[String]) -> Result<Self, ScenarioError> {
        let mut reader = Reader { kind: StepFileKind::RegressionTest, ..Reader::default() };
        let scenario = reader.read_all(text, nodes)?;
        reader.deny_ignored_keys()?;
        Ok(scenario)
    }

    /// Returns the scenario in the file format that [`Scenario::parse`] reads.
    pub fn to_toml(&self) -> String {
        let mut tables = self.to_tables();
        if self.omits_random_replays {
            tables.insert_str(0, "random-replays = false\n\n");
        }
        if self.has_replays() {
            format!("version = {VERSION}\n\n{tables}")
        } else if self.plan().is_some() {
            format!("version = {VERSION_WITHOUT_REPLAYS}\n\n{tables}")
        } else {
            tables
        }
    }

    /// Returns the tables of the scenario's file, without its version.
    pub(crate) fn to_tables(&self) -> String {
        let mut tables = Vec::new();
        if let Some(settings) = self.plan() {
            tables.push(plan_table(settings));
        }
        tables.extend(self.steps().iter().map(step_table));
        tables.join("\n")
    }
}

/// Formats the `[plan]` table, without the settings that have their defaults.
fn plan_table(settings: &PlanSettings) -> String {
    let PlanSettings { has_fresh_reads, heals, recovers } = settings;
    let mut lines = vec!["[plan]\n".to_owned()];
    if *has_fresh_reads {
        lines.push("fresh-reads = true\n".to_owned());
    }
    if !heals.is_empty() {
        let names: Vec<_> = heals.iter().map(|fault| fault.name()).collect();
        lines.push(format!("heals = {names:?}\n"));
    }
    if *recovers {
        lines.push("recovers = true\n".to_owned());
    }
    lines.concat()
}

/// Formats a `[[step]]` table, without the keys that have their defaults.
fn step_table(step: &ScenarioStep) -> String {
    let mut table = format!("[[step]]\nat = \"{}\"\ndo = {}\n", format_duration(step.at), quoted(&step.text));
    if let Some(until) = step.until {
        let _ = writeln!(table, "until = \"{}\"", format_duration(until));
    }
    if let Some(label) = label(step) {
        let _ = writeln!(table, "as = \"{label}\"");
    }
    if step.is_optional {
        table.push_str("optional = true\n");
    }
    table
}

/// Formats text as a TOML string.
pub(crate) fn quoted(text: &str) -> String {
    if text.contains('"') && text.chars().all(|letter| letter != '\'' && is_visible(letter)) {
        // TOML's literal strings need no escapes, which keeps JSON bodies readable.
        return format!("'{text}'");
    }
    // A JSON string is also a valid TOML string once the filter has escaped DEL, which only JSON allows unescaped.
    Filter::default().apply(&serde_json::Value::from(text).to_string())
}
