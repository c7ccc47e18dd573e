//! Conversions of numbers, and numbers as text with their units.

use std::time::Duration;

#[expect(clippy::cast_precision_loss, clippy::as_conversions, reason = "2^53 of anything is ages")]
pub(crate) fn as_f64(count: u64) -> f64 {
    count as f64
}

pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// A ratio, to two digits or more.
pub(crate) fn times(ratio: f64) -> String {
    let digits = match ratio {
        ratio if ratio < 1.0 => 2,
        ratio if ratio < 20.0 => 1,
        _ => 0,
    };
    format!("{ratio:.digits$}x")
}

pub(crate) fn ms(micros: f64) -> String {
    let ms = micros / 1e3;
    if ms < 100.0 { format!("{ms:.2} ms") } else { format!("{ms:.0} ms") }
}

pub(crate) fn us(micros: f64) -> String {
    if micros < 10.0 { format!("{micros:.1} us") } else { format!("{} us", rounded(micros)) }
}

pub(crate) fn mebibytes(bytes: f64) -> String {
    format!("{:.0} MiB", bytes / f64::from(1 << 20))
}

/// `number` to the nearest whole, its thousands apart.
pub(crate) fn rounded(number: f64) -> String {
    let text = format!("{number:.0}");
    text.parse().map_or(text, grouped)
}

/// `number` with its thousands apart.
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_shown_to_the_digits_that_matter() {
        assert_eq!([0.124, 1.0, 8.04, 33.3].map(times), ["0.12x", "1.0x", "8.0x", "33x"]);
        assert_eq!([420.0, 123_456.0].map(ms), ["0.42 ms", "123 ms"]);
        assert_eq!([3.24, 254.4].map(us), ["3.2 us", "254 us"]);
        assert_eq!([0, 999, 1_000, 12_345_678].map(grouped), ["0", "999", "1,000", "12,345,678"]);
    }
}
