//! Reads sizes and durations with units, such as `8GiB` or `15m`.
//!
//! The file, the environment, the command line and the HTTP API all read them here.

use std::time::Duration;

use bytesize::ByteSize;

/// What a plain number counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A size in bytes.
    Bytes,
    /// A duration in milliseconds.
    Milliseconds,
    /// In seconds.
    Seconds,
    /// In minutes.
    Minutes,
    /// In hours.
    Hours,
    /// In days.
    Days,
}

/// The longest duration with units, and its longest number. So many years still fit.
const TEXT_BYTES_MAX: usize = 64;
const DIGITS_MAX: usize = 10;

impl Unit {
    /// The unit that the name of a setting has, if any.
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

    /// How many of this unit `text` stands for.
    ///
    /// # Errors
    /// When it is no amount of this unit. The error says why.
    pub fn read(self, text: &str) -> Result<u64, String> {
        let text = text.trim();
        if let Ok(number) = text.parse() {
            return Ok(number);
        }
        let invalid = || format!("`{text}` is not valid");
        // Both libraries would take a fraction without a unit.
        if !text.ends_with(|last: char| last.is_ascii_alphabetic()) {
            return Err(invalid());
        }
        let Some(length) = self.length() else {
            // Docker means mebibytes by this, and Kubernetes thousandths of a byte.
            if text.ends_with('m') {
                return Err(format!("`{text}` is ambiguous: MiB and MB are not"));
            }
            return text.parse::<ByteSize>().map(|size| size.as_u64()).map_err(|_| invalid());
        };
        // The library reads this as months, and people may mean minutes.
        if text.split(|letter: char| !letter.is_ascii_alphabetic()).any(|unit| unit == "M") {
            return Err(format!("`{text}` is ambiguous: m stands for minutes, and d for days"));
        }
        // The library panics if seconds and their fractions together overflow.
        let mut numbers = text.split(|it: char| !it.is_ascii_digit() && !it.is_whitespace());
        if text.len() > TEXT_BYTES_MAX || numbers.any(|digits| digits.len() > DIGITS_MAX) {
            return Err(invalid());
        }
        let nanos = humantime::parse_duration(text).map_err(|_| invalid())?.as_nanos();
        if !nanos.is_multiple_of(length.as_nanos()) {
            return Err(format!("`{text}` is not a whole number of {}", self.name()));
        }
        u64::try_from(nanos / length.as_nanos()).map_err(|_| invalid())
    }

    /// The other way to write a number of this unit, for an error message.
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

    /// Its name in the plural.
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

    /// How long it lasts, if it is a unit of time.
    const fn length(self) -> Option<Duration> {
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
