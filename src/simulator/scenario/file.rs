//! Reads and writes scenario files.

use std::ops::Range;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::format::{self, Version};
use gossip_gloomers_checker::quote::is_visible;
use gossip_gloomers_checker::terminal::Filter;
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

/// The version of the scenario file format. Version 2 added plans, and only a plan states its version, so that earlier
/// releases can read the other files.
const VERSION: u64 = 2;
/// The version that the file of a [regression test](crate::regression) states. Version 3 added two tables before the
/// steps, and version 4 the needs `write`, `fault` and `limits`.
pub(crate) const SAVED_VERSION: u64 = 4;

/// The maximum number of bytes that are parsed at once. The TOML parser needs many times as much memory, so a longer
/// file is split between its steps.
pub(super) const MAX_PART_BYTES: usize = 4 << 20;
/// The maximum number of steps in a file without a `[plan]` table, which bounds their memory. A recorded plan has that
/// table, and may be as long as its run was.
pub(super) const MAX_STEPS: usize = 1_000_000;

const STEP_HEADER: &[u8] = b"\n[[step]]";
/// The start of a run's `cause.toml`. In version 1, that file had no steps if the failure needed no fault.
const CAUSE_HEADER: &str = "# cause";
const FILE_KEYS: &[&str] = &["version", "plan", "step"];
const SAVED_KEYS: &[&str] = &["version", "test", "options", "plan", "step"];
const STEP_KEYS: &[&str] = &["at", "do", "until", "as", "optional"];

#[derive(Deserialize)]
struct File {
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
type StepProblem = (Range<usize>, ActionError);

impl FileStep {
    /// Converts the step. Also returns the problems of the keys that it ignored. Version 1 ignored all keys other than
    /// `at` and `do`, so its files may use them for anything.
    fn read(&self, nodes: &[String]) -> Result<(ScenarioStep, Vec<StepProblem>), StepProblem> {
        let at = parse_duration(self.at.get_ref()).map_err(|error| (self.at.span(), error))?;
        let text = self.action.get_ref();
        let action = ScenarioAction::parse(text, nodes).map_err(|error| (self.action.span(), error))?;
        let (mut step, mut ignored) = (ScenarioStep::new(at, text.clone(), action), Vec::new());
        if let Some(label) = &self.label
            && label.get_ref().as_str().and_then(|label| relabel(&mut step.action, label)).is_none()
        {
            ignored.push((label.span(), ActionError::Label));
        }
        if let Some(optional) = &self.optional {
            step.is_optional = optional.get_ref().as_bool() == Some(true);
            ignored.extend((!optional.get_ref().is_bool()).then(|| (optional.span(), ActionError::Optional)));
        }
        if let Some(until) = &self.until {
            let problem = |error| (until.span(), error);
            if matches!(step.action, ScenarioAction::Message { choice: MessageChoice::OfType(..), .. }) {
                step.until = Some(parse_duration(until.get_ref().as_str().unwrap_or_default()).map_err(problem)?);
                if step.until <= Some(at) {
                    return Err(problem(ActionError::EarlyUntil));
                }
            } else {
                ignored.push(problem(ActionError::Until));
            }
        }
        Ok((step, ignored))
    }
}

/// Gives a fault the name and the value in `label`, such as `start-partition majority`. Only faults with the same
/// commands can stand for each other.
fn relabel(action: &mut ScenarioAction, label: &str) -> Option<()> {
    let ScenarioAction::Fault(action) = action else { return None };
    let (name, value) = label.split_once(' ').unwrap_or((label, ""));
    let (own, given) = (action.transition, FaultTransition::of(name)?);
    let is_same_direction = matches!(own, FaultTransition::Begins(_)) == matches!(given, FaultTransition::Begins(_));
    let is_keyword = value.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    (is_keyword && is_same_direction && own.fault().spec().commands == given.fault().spec().commands).then(|| {
        action.transition = given;
        action.invocation_value = if value.is_empty() { Value::Nil } else { Value::Keyword(value.to_owned().into()) };
    })
}

/// Returns the label of a fault whose operation in the history does not follow from its text.
fn label(step: &ScenarioStep) -> Option<String> {
    let ScenarioAction::Fault(NemesisAction { transition, invocation_value, .. }) = &step.action else { return None };
    let fault = transition.fault();
    let implied = if fault.cuts() && step.text.contains('>') {
        Fault::OneWay
    } else {
        Fault::of_command(fault.spec().commands.0, fault.is_of_clients() && !fault.cuts())?
    };
    let has_target = *transition == FaultTransition::Begins(fault) && !invocation_value.is_nil();
    let label = format!("{} {}", transition.name(), invocation_value.as_keyword().unwrap_or_default());
    (has_target || fault != implied).then(|| label.trim_end().to_owned())
}

/// The contents of the parts of a file that have been read.
#[derive(Default)]
struct Reader {
    /// Whether the text is that of a regression test.
    is_saved: bool,
    lines: usize,
    steps: Vec<ScenarioStep>,
    settings: Option<PlanSettings>,
    /// The paths of the unknown keys.
    unknown: Vec<String>,
    /// The error for the first of those keys, in case the file turns out to be a plan.
    first_unknown: Option<ScenarioError>,
    /// The number of known keys that do not suit their steps, and the error for the first one.
    misused: usize,
    first_misused: Option<ScenarioError>,
}

/// Describes an error in a part of a file that starts at `first_line`.
fn toml_error(part: &str, first_line: usize, error: &toml::de::Error) -> ScenarioError {
    let index = memchr::memchr_iter(b'\n', part.as_bytes())
        .take_while(|at| *at < error.span().unwrap_or_default().start)
        .count();
    let text = part.lines().nth(index).unwrap_or_default().to_owned();
    ScenarioError::Toml { line: first_line + index, problem: error.message().to_owned(), text }
}

/// Parses a part of a file, and checks its version first, because a later version may have a different structure.
fn parse_part(part: &str, first_line: usize, is_saved: bool) -> Result<Spanned<DeTable<'_>>, ScenarioError> {
    let invalid = |error| toml_error(part, first_line, &error);
    let table = DeTable::parse(part).map_err(invalid)?;
    let Some(version) = table.get_ref().get("version") else { return Ok(table) };
    match u64::deserialize(version.clone().into_deserializer()).map_err(invalid)? {
        version if is_saved => _ = Version::<SAVED_VERSION>::check(version)?,
        3..=SAVED_VERSION if table.get_ref().contains_key("options") => return Err(ScenarioError::RegressionTest),
        version => _ = Version::<VERSION>::check(version)?,
    }
    Ok(table)
}

/// Reads the tables at the start of a regression test, which are needed before its steps can be parsed.
pub(crate) fn read_saved_header<T: DeserializeOwned>(text: &str) -> Result<T, ScenarioError> {
    let part = &text[..part_length(text).ok_or(ScenarioError::LongPart { line: 1, limit: MAX_PART_BYTES })?];
    T::deserialize(parse_part(part, 1, true)?.into_deserializer()).map_err(|error| toml_error(part, 1, &error))
}

impl Reader {
    /// Reads a whole text. The problems that need not be errors are left in the reader.
    fn read_all(&mut self, text: &str, nodes: &[String]) -> Result<Scenario, ScenarioError> {
        if memmem::find_iter(text.as_bytes(), STEP_HEADER.trim_ascii()).count() > MAX_STEPS && !text.contains("[plan]")
        {
            return Err(ScenarioError::TooManySteps(MAX_STEPS));
        }
        let mut rest = text;
        while !rest.is_empty() {
            let too_long = ScenarioError::LongPart { line: self.lines + 1, limit: MAX_PART_BYTES };
            let (part, after) = rest.split_at(part_length(rest).ok_or(too_long)?);
            self.read(part, nodes)?;
            rest = after;
        }
        let steps = std::mem::take(&mut self.steps);
        Ok(match self.settings.take() {
            Some(settings) => Scenario::plan_of(steps, settings),
            None => Scenario::of(steps),
        })
    }

    fn read(&mut self, part: &str, nodes: &[String]) -> Result<(), ScenarioError> {
        let newlines: Vec<usize> = memchr::memchr_iter(b'\n', part.as_bytes()).collect();
        let first_line = self.lines + 1;
        self.lines += newlines.len();
        let line_of = |span: Range<usize>| first_line + newlines.partition_point(|at| *at < span.start);
        let table = parse_part(part, first_line, self.is_saved)?;
        let steps = table.get_ref().get("step").and_then(|steps| steps.get_ref().as_array());
        let steps = steps.into_iter().flatten().filter_map(|step| step.get_ref().as_table());
        for (number, step) in (self.steps.len() + 1..).zip(steps) {
            self.check_keys(step, &format!("step.{number}."), STEP_KEYS, &line_of)?;
        }
        self.check_keys(table.get_ref(), "", if self.is_saved { SAVED_KEYS } else { FILE_KEYS }, &line_of)?;

        let file =
            File::deserialize(table.into_deserializer()).map_err(|error| toml_error(part, first_line, &error))?;
        for fields in &file.step {
            let number = self.steps.len() + 1;
            let locate = |(span, error)| ScenarioError::Step { line: line_of(span), number, error };
            let (step, ignored) = fields.read(nodes).map_err(locate)?;
            self.misused += ignored.len();
            self.first_misused = self.first_misused.take().or_else(|| ignored.into_iter().next().map(locate));
            self.steps.push(ScenarioStep { line: Some(line_of(fields.action.span())), ..step });
        }
        let Some(FileSettings { fresh_reads, heals, recovers }) = file.plan else { return Ok(()) };
        let fault =
            |name: &Spanned<String>| Fault::named(name.get_ref()).ok_or(ScenarioError::Heals(line_of(name.span())));
        let heals = heals.iter().map(fault).collect::<Result<_, _>>()?;
        let earlier = self.settings.replace(PlanSettings { has_fresh_reads: fresh_reads, heals, recovers });
        earlier.map_or(Ok(()), |_| Err(ScenarioError::TwoPlans))
    }

    /// Collects the keys of a table that are not `known`. Fails if one of them hides a step.
    fn check_keys(
        &mut self,
        table: &DeTable<'_>,
        prefix: &str,
        known: &'static [&'static str],
        line_of: &dyn Fn(Range<usize>) -> usize,
    ) -> Result<(), ScenarioError> {
        for (key, value) in table.iter().filter(|(key, _)| !known.contains(&&**key.get_ref())) {
            let (line, key) = (line_of(key.span()), key.get_ref().to_string());
            if has_action(&key, value.get_ref()) {
                return Err(ScenarioError::UnreadStep { line, key });
            }
            self.unknown.push(format!("{prefix}{key}"));
            self.first_unknown.get_or_insert(ScenarioError::UnknownKey { line, key, known });
        }
        Ok(())
    }
}

/// Returns whether this key, or a key within its value, is that of a step's action.
fn has_action(key: &str, value: &DeValue<'_>) -> bool {
    key == "do"
        || value.as_array().into_iter().flatten().any(|item| has_action("", item.get_ref()))
        || value.as_table().into_iter().flatten().any(|(key, value)| has_action(key.get_ref(), value.get_ref()))
}

/// Returns the length of the longest part at the start of `text` that ends before a step or with the text.
fn part_length(text: &str) -> Option<usize> {
    if text.len() <= MAX_PART_BYTES {
        return Some(text.len());
    }
    let start = &text.as_bytes()[..text.len().min(MAX_PART_BYTES - 1 + STEP_HEADER.len())];
    memmem::rfind(start, STEP_HEADER).map(|newline| newline + 1)
}

impl Scenario {
    /// Parses a scenario file for a test with these nodes. Also returns a warning if it has ignored any keys. Those
    /// are an error in a plan, because a misspelled key would change a regression test.
    pub fn parse(text: &str, nodes: &[String]) -> Result<(Self, Option<String>), ScenarioError> {
        let mut reader = Reader::default();
        let scenario = reader.read_all(text, nodes)?;
        let misused = reader.first_misused.as_ref().map(|error| match reader.misused - 1 {
            0 => format!("ignoring a key in {error}"),
            more => format!("ignoring a key in {error} (and {more} more)"),
        });
        let warning = format::ignored_keys_note(&reader.unknown)
            .into_iter()
            .chain(misused)
            .reduce(|all, next| all + "; " + &next);
        match reader.first_unknown.or(reader.first_misused) {
            Some(error) if scenario.plan().is_some() || scenario.is_empty() => Err(error),
            _ if !scenario.is_empty() => Ok((scenario, warning)),
            _ if text.starts_with(CAUSE_HEADER) => Ok((scenario, Some(ScenarioError::NoSteps.to_string()))),
            _ => Err(ScenarioError::NoSteps),
        }
    }

    /// Parses the steps of a regression test. It may have none, and no key is ignored.
    pub(crate) fn parse_saved(text: &str, nodes: &[String]) -> Result<Self, ScenarioError> {
        let mut reader = Reader { is_saved: true, ..Reader::default() };
        let scenario = reader.read_all(text, nodes)?;
        reader.first_unknown.or(reader.first_misused).map_or(Ok(scenario), Err)
    }

    /// Returns the scenario in the file format that [`Scenario::parse`] reads.
    pub fn to_toml(&self) -> String {
        self.plan().map(|_| format!("version = {VERSION}\n\n")).unwrap_or_default() + &self.to_tables()
    }

    /// Returns the tables of the scenario's file, without its version.
    pub(crate) fn to_tables(&self) -> String {
        let header = self.plan().map(|PlanSettings { has_fresh_reads, heals, recovers }| {
            let fresh_reads = if *has_fresh_reads { "fresh-reads = true\n" } else { "" };
            let names: Vec<_> = heals.iter().map(|fault| fault.name()).collect();
            let heals = if names.is_empty() { String::new() } else { format!("heals = {names:?}\n") };
            let recovers = if *recovers { "recovers = true\n" } else { "" };
            format!("[plan]\n{fresh_reads}{heals}{recovers}")
        });
        let step = |step: &ScenarioStep| {
            let until = step.until.map(|until| format!("until = \"{}\"\n", format_duration(until)));
            let label = label(step).map(|label| format!("as = \"{label}\"\n"));
            let optional = step.is_optional.then(|| "optional = true\n".to_owned());
            let start = format!("[[step]]\nat = \"{}\"\ndo = {}\n", format_duration(step.at), quoted(&step.text));
            [Some(start), until, label, optional].into_iter().flatten().collect()
        };
        header.into_iter().chain(self.steps().iter().map(step)).collect::<Vec<_>>().join("\n")
    }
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
