//! Parses [`Options`](super::Options) that consist of one duration.

use crate::time::Duration;
use crate::wire::Quote;

/// Parses the option `name`, written as `--name 20ms` or `--name=20ms`. Returns its last value, or `None` if it is
/// absent.
///
/// # Errors
/// Fails on any other argument, and on a value that is missing, invalid or greater than `max`. The error is a string
/// because callers return it from [`Options::parse`](super::Options::parse).
pub(crate) fn parse_duration_option(
    name: &str,
    max: Duration,
    arguments: &mut dyn Iterator<Item = String>,
) -> Result<Option<Duration>, String> {
    let mut last_duration = None;
    while let Some(argument) = arguments.next() {
        let (given_name, inline_value) = match argument.split_once('=') {
            Some((given_name, value)) => (given_name, Some(value)),
            None => (argument.as_str(), None),
        };
        if given_name != name {
            let unknown = Quote::of(given_name);
            return Err(format!("unknown argument {unknown}: expected an option such as {name} DURATION"));
        }

        let value = match inline_value {
            Some(value) => value.to_owned(),
            None => arguments.next().ok_or_else(|| format!("{name} needs a duration, such as 20ms, 1.7s or 0"))?,
        };

        let Some(duration) = parse_duration(&value) else {
            return Err(format!("{} is not a duration: try 20ms, 1.7s or 0", Quote::of(&value)));
        };
        if duration > max {
            return Err(format!("{} is longer than the maximum, {} ms", Quote::of(&value), max.as_millis()));
        }
        last_duration = Some(duration);
    }
    Ok(last_duration)
}

/// Parses a duration such as `1700ms`, `1.7s`, `2m` or `0`.
fn parse_duration(text: &str) -> Option<Duration> {
    // `ms` and `us` must precede `s`, which is a suffix of both.
    const UNITS: [(&str, f64); 5] = [("ms", 1e-3), ("us", 1e-6), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];

    if text == "0" {
        return Some(Duration::ZERO);
    }
    for (suffix, seconds_per_unit) in UNITS {
        if let Some(number) = text.strip_suffix(suffix) {
            let number: f64 = number.parse().ok()?;
            return Duration::try_from_secs_f64(number * seconds_per_unit).ok();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: Duration = Duration::from_secs(2);

    fn parse(arguments: &[&str]) -> Result<Option<Duration>, String> {
        parse_duration_option("--delay", MAX, &mut arguments.iter().map(ToString::to_string))
    }

    #[test]
    fn durations_are_parsed_in_both_forms_and_units() {
        for (arguments, expected) in [
            (&["--delay", "1700ms"][..], Some(Duration::from_millis(1700))),
            (&["--delay=1.7s"], Some(Duration::from_millis(1700))),
            (&["--delay", "20.5ms"], Some(Duration::from_micros(20_500))),
            (&["--delay=1s", "--delay", "0"], Some(Duration::ZERO)),
            (&["--delay=2s"], Some(MAX)),
            (&[], None),
        ] {
            assert_eq!(parse(arguments), Ok(expected), "{arguments:?}");
        }
    }

    #[test]
    fn invalid_arguments_are_explained() {
        for (arguments, why) in [
            (&["--delay"][..], "--delay needs a duration"),
            (&["--delay", "5"], "\"5\" is not a duration"),
            (&["--delay", "-1s"], "\"-1s\" is not a duration"),
            (&["--delay", "1e300s"], "\"1e300s\" is not a duration"),
            (&["--delay=2.001s"], "\"2.001s\" is longer than the maximum, 2000 ms"),
            (&["--fast"], "unknown argument \"--fast\": expected an option such as --delay DURATION"),
        ] {
            let error = parse(arguments).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
    }
}
