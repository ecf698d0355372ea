//! Parses and formats the times in scenarios and options.

use gossip_gloomers_runtime::time::Duration;

use super::error::ActionError;

/// The units of time, each with its length in seconds.
const UNITS: [(&str, f64); 5] = [("ms", 1e-3), ("us", 1e-6), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];

/// Parses a duration such as `250us`, `100ms`, `1.62s`, `2m` or `1h`, to the nearest nanosecond. The unit is required,
/// because some of Maelstrom's options use seconds and others use milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, ActionError> {
    if text.is_empty() {
        return Err(ActionError::MissingDuration);
    }
    for (unit, seconds_per_unit) in UNITS {
        if let Some(digits) = text.trim().strip_suffix(unit)
            && let Ok(number) = digits.trim().parse::<f64>()
            && let Ok(duration) = Duration::try_from_secs_f64(number * seconds_per_unit)
        {
            return Ok(duration);
        }
    }
    Err(ActionError::Duration(text.to_owned()))
}

/// Formats a duration to the nanosecond, in the syntax that [`parse_duration`] accepts.
pub fn format_duration(duration: Duration) -> String {
    let digits = format!("{}.{:09}", duration.as_secs(), duration.subsec_nanos());
    format!("{}s", digits.trim_end_matches('0').trim_end_matches('.'))
}
