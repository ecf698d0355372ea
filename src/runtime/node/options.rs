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
    let mut duration = None;
    while let Some(argument) = arguments.next() {
        let (given, value) = match argument.split_once('=') {
            Some((given, value)) => (given, Some(value.to_owned())),
            None => (&*argument, None),
        };
        if given != name {
            return Err(format!("unknown argument {}: expected an option such as {name} DURATION", Quote::of(given)));
        }
        let value = value.or_else(|| arguments.next());
        let value = value.ok_or_else(|| format!("{name} needs a duration, such as 20ms, 1.7s or 0"))?;
        let read =
            read(&value).ok_or_else(|| format!("{} is not a duration: try 20ms, 1.7s or 0", Quote::of(&value)))?;
        if read > max {
            return Err(format!("{} is longer than the maximum, {} ms", Quote::of(&value), max.as_millis()));
        }
        duration = Some(read);
    }
    Ok(duration)
}

/// Parses a duration such as `1700ms`, `1.7s`, `2m` or `0`.
fn read(text: &str) -> Option<Duration> {
    let units = [("ms", 1e-3), ("us", 1e-6), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
    let (number, unit) = units
        .iter()
        .find_map(|(name, unit)| Some((text.strip_suffix(name)?, *unit)))
        .or((text == "0").then_some((text, 1.0)))?;
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit).ok()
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
