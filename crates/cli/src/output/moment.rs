//! Parses points in time in the forms that people type, and formats them in the local time zone.

use chrono::{
    DateTime, Datelike as _, Days, FixedOffset, Local, Month, NaiveDate, NaiveTime, TimeDelta,
    TimeZone, Utc, Weekday,
};

/// The error message for a time that cannot be parsed.
const TIME_FORMAT_HELP: &str = "write a time such as 14:05, 'yesterday 14:05:30', '10m ago', \
                     '2026-12-29 14:05' or 2026-12-29T14:05:00Z; a zone is UTC or like -03:00";

/// The zone abbreviations that `date` prints, with their usual offsets. CST and IST are left out
/// because they are ambiguous.
const ZONE_OFFSETS: [(&str, &str); 16] = [
    ("utc gmt wet", "+00"),
    ("bst cet west", "+01"),
    ("cest eet sast", "+02"),
    ("eest msk", "+03"),
    ("awst hkt", "+08"),
    ("jst kst", "+09"),
    ("aest", "+10"),
    ("aedt", "+11"),
    ("nzst", "+12"),
    ("nzdt", "+13"),
    ("brt", "-03"),
    ("edt", "-04"),
    ("est cdt", "-05"),
    ("mdt", "-06"),
    ("mst pdt", "-07"),
    ("pst", "-08"),
];

/// Parses `text` into Unix time in milliseconds. A time without a zone is local time.
pub(crate) fn parse_unix_ms(text: &str) -> Result<u64, &'static str> {
    let moment = parse_relative_to_now(&text.trim().to_lowercase(), &Local::now())?;
    u64::try_from(moment.timestamp_millis()).map_err(|_| TIME_FORMAT_HELP)
}

/// Formats the Unix time `at_ms` in the local zone, with milliseconds and the offset.
/// [`parse_unix_ms`] reads the result back exactly.
pub(crate) fn format_with_millis_and_offset(at_ms: u64) -> String {
    format_local(at_ms, "%F %T%.3f %:z")
}

/// Formats the Unix time `at_ms` in the local zone, in whole seconds and without the offset.
pub(crate) fn format_to_seconds(at_ms: u64) -> String {
    format_local(at_ms, "%F %T")
}

/// Formats the offset that the local zone has at the Unix time `at_ms`, such as `+01:00`.
pub(crate) fn format_zone_offset(at_ms: u64) -> String {
    format_local(at_ms, "%:z")
}

fn format_local(at_ms: u64, format: &str) -> String {
    let moment = i64::try_from(at_ms).ok().and_then(DateTime::from_timestamp_millis);
    moment.unwrap_or_default().with_timezone(&Local).format(format).to_string()
}

/// Parses a point in time. `now` supplies the time zone, and the reference for forms such as
/// `5m ago`.
fn parse_relative_to_now(
    text: &str,
    now: &DateTime<impl TimeZone>,
) -> Result<DateTime<Utc>, &'static str> {
    if let Some(ago) = text.strip_suffix("ago") {
        let ago = humantime::parse_duration(ago.trim())
            .ok()
            .and_then(|duration| TimeDelta::from_std(duration).ok());
        return ago.and_then(|ago| now.to_utc().checked_sub_signed(ago)).ok_or(TIME_FORMAT_HELP);
    }
    // Unix time must have ten digits. A shorter number is more likely a mistyped time or date.
    let seconds = text.trim_start_matches('@');
    if seconds.split('.').next().is_some_and(|digits| digits.len() == 10)
        && let Ok(moment) = DateTime::parse_from_str(seconds, "%s%.f")
    {
        return Ok(moment.to_utc());
    }
    let text = &*normalize_date_words(text, now.date_naive()).ok_or(TIME_FORMAT_HELP)?;
    if let Some(text) = ["z", "utc", "gmt"].iter().find_map(|name| text.strip_suffix(name)) {
        return parse_in_zone(text, &now.to_utc());
    }
    // Find the sign of the zone offset. A minus before the first colon belongs to the date.
    let sign = text.rfind(['+', '-']).filter(|at| text.find(':').is_some_and(|colon| colon < *at));
    let Some((text, offset)) = sign.map(|at| text.split_at(at)) else {
        return parse_in_zone(text, now);
    };
    let minutes = if offset.len() == "+00".len() { ":00" } else { "" };
    let zone = format!("{offset}{minutes}").parse::<FixedOffset>().ok();
    parse_in_zone(
        text,
        &now.with_timezone(
            &zone.filter(|_| offset.len() <= "+00:00".len()).ok_or(TIME_FORMAT_HELP)?,
        ),
    )
}

/// Normalises `text`: drops weekdays, replaces the names of months and zones by numbers, and moves
/// the date to the front. A date without a year means its most recent occurrence.
fn normalize_date_words(text: &str, today: NaiveDate) -> Option<String> {
    let mut month = None;
    let mut numbers = Vec::new();
    let mut rest = Vec::new();
    for word in text.split_whitespace().map(|word| word.trim_end_matches(',')) {
        if let Ok(named) = word.parse::<Month>() {
            month = Some(named.number_from_month());
        } else if word.bytes().all(|it| it.is_ascii_digit()) {
            numbers.push(word.parse::<u16>().ok()?);
        } else if word.parse::<Weekday>().is_err() {
            let zone =
                ZONE_OFFSETS.iter().find(|(names, _)| names.split(' ').any(|name| name == word));
            rest.push(zone.filter(|_| text.contains(':')).map_or(word, |(_, offset)| offset));
        }
    }
    let rest = rest.join(" ");
    let date_in = |year, day: u16| NaiveDate::from_ymd_opt(year, month?, day.into());
    let day = match numbers[..] {
        [day, year] if year >= 1970 => date_in(year.into(), day)?,
        [day] => date_in(today.year(), day)
            .filter(|date| *date <= today)
            .or_else(|| date_in(today.year() - 1, day))?,
        // Accept a weekday only together with a date. On its own, it does not identify a day.
        [] if month.is_none()
            && (rest.split(' ').count() == text.split_whitespace().count()
                || NaiveDate::parse_and_remainder(&rest, "%F").is_ok()) =>
        {
            return Some(rest);
        }
        _ => return None,
    };
    Some(format!("{day} {rest}"))
}

/// Parses `text`, which has no zone, in the zone of `now`. A time without a date means its most
/// recent occurrence.
fn parse_in_zone(text: &str, now: &DateTime<impl TimeZone>) -> Result<DateTime<Utc>, &'static str> {
    let today = now.date_naive();
    let yesterday = now.date_naive() - Days::new(1);
    let named = [("today", today), ("yesterday", yesterday)];
    let named = named.into_iter().find_map(|(word, day)| Some((day, text.strip_prefix(word)?)));
    let (day, rest) = named.or_else(|| NaiveDate::parse_and_remainder(text, "%F").ok()).unzip();
    let time = rest.unwrap_or(text).trim().trim_start_matches('t');
    let formats = ["%T%.f", "%R", "%I:%M %p", "%I:%M:%S %p"];
    let parsed = formats.iter().find_map(|format| NaiveTime::parse_from_str(time, format).ok());
    let time = parsed
        .or((time.is_empty() && day.is_some()).then_some(NaiveTime::MIN))
        .ok_or(TIME_FORMAT_HELP)?;
    let day = day.unwrap_or(if time > now.time() { yesterday } else { today });
    let moment = now.timezone().from_local_datetime(&day.and_time(time)).single();
    Ok(moment.ok_or("the clocks were changed at that time; add a zone, such as +01:00")?.to_utc())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_read_as_people_type_it() {
        let now = DateTime::parse_from_rfc3339("2026-12-29T15:00:00-03:00").unwrap();
        for (text, utc) in [
            ("14:05", "29 17:05:00"),
            ("2:05 pm", "29 17:05:00"),
            ("15:01", "28 18:01:00"),
            ("17:30 utc", "29 17:30:00"),
            ("yesterday 9:05:30", "28 12:05:30"),
            ("10 minutes ago", "29 17:50:00"),
            ("1h30m ago", "29 16:30:00"),
            ("2026-12-01", "01 03:00:00"),
            ("tue dec  1 14:05:00 utc 2026", "01 14:05:00"),
            ("tue dec  1 02:05:00 pm -03 2026", "01 17:05:00"),
            ("tue 01 dec 2026 14:05:00 cet", "01 13:05:00"),
            ("tue, 01 dec 2026 14:05:00 +0100", "01 13:05:00"),
            ("tue 2026-12-01 14:05:00 est", "01 19:05:00"),
            ("dec 01 14:05:00.250000", "01 17:05:00.250"),
            ("1796133900", "01 14:05:00"),
            ("@1796133900.25", "01 14:05:00.250"),
            ("2026-12-01 14:05", "01 17:05:00"),
            ("2026-12-01t14:05:00.250z", "01 14:05:00.250"),
            ("2026-12-01 14:05 +0530", "01 08:35:00"),
            ("2026-12-01 14:05:00-08", "01 22:05:00"),
        ] {
            assert_eq!(
                parse_relative_to_now(text, &now).unwrap().to_string(),
                format!("2026-12-{utc} UTC")
            );
        }
        for wrong in [
            "",
            "z",
            "ago",
            "25:00",
            "01/02/2026",
            "14:05 ist",
            "1405",
            "mon 14:05",
            "14:05 +01:00 x",
            "é:-é",
        ] {
            assert!(parse_relative_to_now(wrong, &now).is_err(), "{wrong}");
        }
        assert_eq!(
            parse_unix_ms(&format_with_millis_and_offset(1_790_000_000_123)),
            Ok(1_790_000_000_123)
        );
    }
}
