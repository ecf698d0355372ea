//! Parses and formats the kinds of value that options have.

use std::fmt::Display;
use std::str::FromStr;

use gossip_gloomers_runtime::time::Duration;

use crate::scenario::parse_duration;

/// The upper bound on durations, about thirty years. Twice this value still fits in every clock.
pub(super) const MAX_DURATION: Duration = Duration::from_secs(1_000_000_000);

/// The reason why an option refuses a value. By default, the value does not meet the option's requirement.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Refusal {
    /// The message, if it is not the option's requirement.
    pub reason: Option<String>,
    /// The word that is not one of the option's choices, for which a similar one can be suggested.
    pub unknown: Option<String>,
}

impl Refusal {
    pub fn because(reason: impl Display) -> Self {
        Self { reason: Some(reason.to_string()), unknown: None }
    }

    pub(super) fn of_word(word: &str) -> Self {
        Self { reason: None, unknown: Some(word.to_owned()) }
    }
}

/// The meaning of a duration without a unit. It differs between options because it does in Maelstrom.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BareNumber {
    Seconds,
    WholeSeconds,
    WholeMilliseconds,
    Refused,
}

impl BareNumber {
    /// Parses a duration that has no unit.
    fn parse(self, text: &str) -> Option<Duration> {
        match self {
            Self::Seconds => Duration::try_from_secs_f64(number(text).ok()?).ok(),
            Self::WholeSeconds => text.parse().ok().map(Duration::from_secs),
            Self::WholeMilliseconds => text.parse().ok().map(Duration::from_millis),
            Self::Refused => None,
        }
    }
}

/// Parses the value of any option that is a duration, to the nearest nanosecond.
pub fn duration(text: &str, bare: BareNumber) -> Result<Duration, Refusal> {
    if let Some(duration) = bare.parse(text) {
        return Ok(duration);
    }
    if let Ok(duration) = parse_duration(text) {
        return Ok(duration);
    }

    let alternative = match bare {
        BareNumber::Seconds => ", or a number of seconds",
        BareNumber::WholeSeconds => ", or a whole number of seconds",
        BareNumber::WholeMilliseconds => ", or a whole number of milliseconds",
        BareNumber::Refused => "",
    };
    Err(Refusal::because(format_args!("Must be a duration such as 500ms, 1.5s, 2m or 1h{alternative}")))
}

/// Parses a duration in which a bare number counts seconds.
pub(super) fn seconds(text: &str) -> Result<Duration, Refusal> {
    duration(text, BareNumber::Seconds)
}

/// Parses an integer or the value of a switch.
pub(super) fn parsed<T: FromStr>(text: &str) -> Result<T, Refusal> {
    text.parse().map_err(|_| Refusal::default())
}

/// Parses a finite number or a ratio of two integers, as Maelstrom does.
pub(super) fn number(text: &str) -> Result<f64, Refusal> {
    let number = match text.split_once('/') {
        Some((numerator, denominator)) => f64::from(parsed::<i32>(numerator)?) / f64::from(parsed::<i32>(denominator)?),
        None => parsed(text)?,
    };
    if number.is_finite() { Ok(number) } else { Err(Refusal::default()) }
}

/// Looks up a name in a table of choices.
pub(super) fn choice<T: Copy>(choices: &[(&str, T)], text: &str) -> Result<T, Refusal> {
    choices.iter().find(|(name, _)| *name == text).map(|(_, choice)| *choice).ok_or_else(|| Refusal::of_word(text))
}

/// Splits a comma-separated list. As in Maelstrom, empty elements are dropped only at the end.
pub(super) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.trim_end_matches([',', ' ']).split(',').map(str::trim)
}

/// Stores a parsed value.
pub(super) fn set<T>(field: &mut T, value: Result<T, Refusal>) -> Result<(), Refusal> {
    *field = value?;
    Ok(())
}

/// Formats the value of an option that occurs once.
pub(super) fn one(value: impl Display) -> Vec<String> {
    vec![value.to_string()]
}

/// Formats the values of an option that may be absent or repeated.
pub(super) fn each(values: impl IntoIterator<Item = impl Display>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

/// Formats a value as the first name that a table of choices has for it.
pub(super) fn name_in<T: PartialEq>(choices: &[(&str, T)], value: &T) -> Vec<String> {
    let (name, _) = choices.iter().find(|(_, choice)| choice == value).expect("every choice has a name");
    one(name)
}

/// Returns the names in a table of choices.
pub(super) fn names<T>(choices: &[(&'static str, T)]) -> Vec<&'static str> {
    choices.iter().map(|(name, _)| *name).collect()
}

/// Returns the requirement for a count, worded to follow "must".
pub(super) fn be_positive(max: impl Display) -> String {
    format!("be a positive integer, at most {max}")
}

pub(super) fn is_probability(number: f64) -> bool {
    (0.0..=1.0).contains(&number)
}

/// Returns whether a duration can be the interval between faults or a client's timeout. Below a millisecond, the test
/// would do nothing but inject faults, and even a local reply would arrive too late on a real machine.
pub(super) fn is_interval(duration: Duration) -> bool {
    (Duration::from_millis(1)..MAX_DURATION).contains(&duration)
}

/// Returns the requirement that [`is_interval`] checks, worded to follow "must".
pub(super) fn be_an_interval() -> String {
    "be at least 0.001 seconds and less than one billion".to_owned()
}
