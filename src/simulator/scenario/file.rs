//! Reads and writes scenario files.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::format::{self, Version};
use gossip_gloomers_checker::quote::is_visible;
use gossip_gloomers_checker::terminal::Filter;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::action::{MessageChoice, ScenarioAction};
use super::duration::{format_duration, parse_duration};
use super::error::{ActionError, ScenarioError};
use super::step::{PlanSettings, Scenario, ScenarioStep};
use crate::nemesis::{Fault, FaultTransition, NemesisAction};

/// The version of the scenario file format. Version 2 added plans, and only a plan states its version, so that earlier
/// releases can read the other files.
const VERSION: u64 = 2;

#[derive(Serialize, Deserialize)]
struct File {
    #[serde(default)]
    version: Version<VERSION>,
    plan: Option<FileSettings>,
    #[serde(default)]
    step: Vec<FileStep>,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct FileSettings {
    fresh_reads: bool,
    heals: Vec<Spanned<String>>,
    recovers: bool,
}

#[derive(Serialize, Deserialize)]
struct FileStep {
    at: Spanned<String>,
    #[serde(rename = "do")]
    action: Spanned<String>,
    until: Option<Spanned<String>>,
    /// The name and the value of a fault's operation in the history, if they are not the action's own.
    #[serde(rename = "as")]
    label: Option<Spanned<String>>,
    #[serde(default)]
    optional: bool,
}

impl FileStep {
    /// Converts the step. An error comes with the value that caused it.
    fn read(&self, nodes: &[String]) -> Result<ScenarioStep, (&Spanned<String>, ActionError)> {
        let time = |text| parse_duration(Spanned::<String>::get_ref(text)).map_err(|error| (text, error));
        let (at, text) = (time(&self.at)?, self.action.get_ref());
        let mut action = ScenarioAction::parse(text, nodes).map_err(|error| (&self.action, error))?;
        if let Some(label) = &self.label {
            relabel(&mut action, label.get_ref()).ok_or((label, ActionError::Label))?;
        }
        let until = self.until.as_ref().map(time).transpose()?;
        let has_period = matches!(action, ScenarioAction::Message { choice: MessageChoice::OfType(..), .. });
        if let Some(text) = self.until.as_ref().filter(|_| !has_period || until <= Some(at)) {
            return Err((text, ActionError::Until));
        }
        Ok(ScenarioStep { until, is_optional: self.optional, ..ScenarioStep::new(at, text.clone(), action) })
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

impl Scenario {
    /// Parses a scenario file for a test with these nodes. Also returns a warning if the file has unknown keys, which
    /// are an error in a plan.
    pub fn parse(text: &str, nodes: &[String]) -> Result<(Self, Option<String>), ScenarioError> {
        let given: serde_json::Value = toml::from_str(text)?;
        // Check the version first, because a later version may have a different structure.
        given.get("version").and_then(serde_json::Value::as_u64).map(Version::<VERSION>::check).transpose()?;
        let file: File = toml::from_str(text)?;
        let newlines: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_of = |value: &Spanned<String>| 1 + newlines.partition_point(|at| *at < value.span().start);
        let step = |(number, fields): (usize, &FileStep)| match fields.read(nodes) {
            Ok(step) => Ok(ScenarioStep { line: Some(line_of(&fields.action)), ..step }),
            Err((value, error)) => Err(ScenarioError::Step { line: line_of(value), number, error }),
        };
        let steps = (1..).zip(&file.step).map(step).collect::<Result<Vec<_>, _>>()?;
        let scenario = match &file.plan {
            None => Self::of(steps),
            Some(FileSettings { fresh_reads, heals, recovers }) => {
                let fault = |name| {
                    Fault::named(Spanned::<String>::get_ref(name)).ok_or_else(|| ScenarioError::Heals(line_of(name)))
                };
                let heals = heals.iter().map(fault).collect::<Result<_, _>>()?;
                Self::plan_of(steps, PlanSettings { has_fresh_reads: *fresh_reads, heals, recovers: *recovers })
            }
        };
        let ignored = format::unknown_keys_note(&given, &file);
        if scenario.plan().is_some() && ignored.is_some() {
            toml::from_str::<StrictFile>(text)?;
        }
        Ok((scenario, ignored))
    }

    /// Returns the scenario in the file format that [`Scenario::parse`] reads.
    pub fn to_toml(&self) -> String {
        let header = self.plan().map(|PlanSettings { has_fresh_reads, heals, recovers }| {
            let fresh_reads = if *has_fresh_reads { "fresh-reads = true\n" } else { "" };
            let names: Vec<_> = heals.iter().map(|fault| fault.name()).collect();
            let heals = if names.is_empty() { String::new() } else { format!("heals = {names:?}\n") };
            let recovers = if *recovers { "recovers = true\n" } else { "" };
            format!("version = {VERSION}\n\n[plan]\n{fresh_reads}{heals}{recovers}")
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

/// The keys that a plan may have. A misspelled key would change a regression test, so the parser must point it out.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only the names of the fields matter")]
struct StrictFile {
    version: Option<IgnoredAny>,
    plan: Option<IgnoredAny>,
    step: Option<Vec<StrictStep>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only the names of the fields matter")]
struct StrictStep {
    at: IgnoredAny,
    r#do: IgnoredAny,
    until: Option<IgnoredAny>,
    r#as: Option<IgnoredAny>,
    optional: Option<IgnoredAny>,
}

fn quoted(text: &str) -> String {
    if text.contains('"') && text.chars().all(|letter| letter != '\'' && is_visible(letter)) {
        // TOML's literal strings need no escapes, which keeps JSON bodies readable.
        return format!("'{text}'");
    }
    // A JSON string is also a valid TOML string once the filter has escaped DEL, which only JSON allows unescaped.
    Filter::default().apply(&serde_json::Value::from(text).to_string())
}
