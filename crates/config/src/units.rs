//! Parses sizes and durations with units, such as `8GiB` or `15m`.
//!
//! The file, the environment, the command line and the HTTP API all use this parser.

use std::time::Duration;

use bytesize::ByteSize;

/// The unit of a setting, which applies to a number that is written without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A size in bytes.
    Bytes,
    /// A duration in milliseconds.
    Milliseconds,
    /// A duration in seconds.
    Seconds,
    /// A duration in minutes.
    Minutes,
    /// A duration in hours.
    Hours,
    /// A duration in days.
    Days,
}

/// Maximum length of a duration with units, in bytes.
const DURATION_TEXT_BYTES_MAX: usize = 64;
/// Maximum number of digits in one number of a duration. Even this many digits of years cannot
/// overflow the seconds.
const DURATION_DIGITS_MAX: usize = 10;

impl Unit {
    /// Returns the unit that a setting's name implies, such as milliseconds for `timeout_ms`.
    pub(super) fn of_setting(name: &str) -> Option<Self> {
        name.split('_').find_map(|word| match word {
            "bytes" => Some(Self::Bytes),
            "ms" => Some(Self::Milliseconds),
            "s" if name.ends_with("_s") => Some(Self::Seconds),
            "minutes" => Some(Self::Minutes),
            "hours" => Some(Self::Hours),
            _ => None,
        })
    }

    /// Parses `text` as an amount of this unit. For example, `2s` is 2000 milliseconds.
    ///
    /// # Errors
    /// When `text` is malformed, ambiguous, or not a whole number of this unit. The error message
    /// says which.
    pub fn read(self, text: &str) -> Result<u64, String> {
        let text = text.trim();
        if let Ok(number) = text.parse() {
            return Ok(number);
        }
        let invalid = || format!("`{text}` is not valid");
        // Require a unit from here on. `bytesize` and `humantime` would accept a bare fraction.
        if !text.ends_with(|last: char| last.is_ascii_alphabetic()) {
            return Err(invalid());
        }
        let Some(length) = self.duration_of_one() else {
            // Docker reads the suffix `m` as mebibytes, and Kubernetes as thousandths of a byte.
            if text.ends_with('m') {
                return Err(format!("`{text}` is ambiguous: use MiB or MB"));
            }
            return text.parse::<ByteSize>().map(|size| size.as_u64()).map_err(|_| invalid());
        };
        // `humantime` reads `M` as months, but the user may mean minutes.
        if text.split(|letter: char| !letter.is_ascii_alphabetic()).any(|unit| unit == "M") {
            return Err(format!("`{text}` is ambiguous: m stands for minutes, and d for days"));
        }
        // `humantime` panics if the seconds overflow when their fractions are added.
        let mut numbers =
            text.split(|letter: char| !letter.is_ascii_digit() && !letter.is_whitespace());
        if text.len() > DURATION_TEXT_BYTES_MAX
            || numbers.any(|digits| digits.len() > DURATION_DIGITS_MAX)
        {
            return Err(invalid());
        }
        let nanos = humantime::parse_duration(text).map_err(|_| invalid())?.as_nanos();
        if !nanos.is_multiple_of(length.as_nanos()) {
            return Err(format!("`{text}` is not a whole number of {}", self.name()));
        }
        u64::try_from(nanos / length.as_nanos()).map_err(|_| invalid())
    }

    /// Returns examples of amounts with a unit suffix, for an error message.
    #[must_use]
    pub const fn example(self) -> &'static str {
        match self {
            Self::Bytes => "a size such as 64KiB or 8GiB",
            Self::Milliseconds => "a duration such as 500ms or 2s",
            Self::Seconds => "a duration such as 30s or 15m",
            Self::Minutes => "a duration such as 15m or 2h",
            Self::Hours | Self::Days => "a duration such as 48h or 30d",
        }
    }

    /// Returns the unit's name in the plural.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Milliseconds => "milliseconds",
            Self::Seconds => "seconds",
            Self::Minutes => "minutes",
            Self::Hours => "hours",
            Self::Days => "days",
        }
    }

    /// Returns the length of one unit of time, or `None` for bytes.
    const fn duration_of_one(self) -> Option<Duration> {
        Some(Duration::from_millis(match self {
            Self::Bytes => return None,
            Self::Milliseconds => 1,
            Self::Seconds => 1000,
            Self::Minutes => 60_000,
            Self::Hours => 3_600_000,
            Self::Days => 86_400_000,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_with_a_unit_becomes_a_number_of_the_plain_unit() {
        for (unit, text, number) in [
            (Unit::Bytes, "8GiB", 8 << 30),
            (Unit::Bytes, "8Gi", 8 << 30),
            (Unit::Bytes, "1.5 MiB", 3 << 19),
            (Unit::Bytes, "8GB", 8_000_000_000),
            (Unit::Bytes, "500M", 500_000_000),
            (Unit::Bytes, "17", 17),
            (Unit::Milliseconds, "1.5s", 1500),
            (Unit::Seconds, "1h30m", 5400),
            (Unit::Minutes, "15m", 15),
            (Unit::Minutes, "15", 15),
            (Unit::Hours, "30d", 720),
            (Unit::Days, "2w", 14),
        ] {
            assert_eq!(unit.read(text), Ok(number), "{text}");
        }
    }

    #[test]
    fn nothing_is_rounded_or_guessed() {
        for (unit, text, why) in [
            (Unit::Hours, "90m", "is not a whole number of hours"),
            (Unit::Minutes, "15M", "is ambiguous"),
            (Unit::Bytes, "512m", "is ambiguous"),
            (Unit::Bytes, "1.5", "is not valid"),
            (Unit::Bytes, "-1GiB", "is not valid"),
            (Unit::Bytes, "30d", "is not valid"),
            (Unit::Seconds, "8GiB", "is not valid"),
            (Unit::Milliseconds, "99999999999999999999d", "is not valid"),
            (Unit::Seconds, "18446744073709551615s1000ms", "is not valid"),
            (Unit::Seconds, "", "is not valid"),
        ] {
            let error = unit.read(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
