//! Parses a point in time: ISO 8601, the output of `date`, epoch seconds, a backup's name or an age.
//!
//! The whole text must be the time. What could mean two instants is refused: a time without a zone, a zone name that
//! several countries use, and a date such as 01/02/2026.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::{strtime, temporal::Pieces};
use jiff::tz::Offset;

const EXPECTED: &str = "expected only a date and time that ends in Z or an offset, epoch seconds or an age, such as \
    2026-12-20T14:03:00Z, '2026-12-20 15:03 +01:00', 1797775380 or '10m ago'";

/// The output of `date` in the C and English locales, of `date -R`, and of systemd.
const FORMATS: [&str; 7] = [
    "%a %b %d %T %z %Y",
    "%a %b %d %I:%M:%S %p %z %Y",
    "%a %d %b %T %z %Y",
    "%a %d %b %Y %T %z",
    "%a %d %b %Y %I:%M:%S %p %z",
    "%a, %d %b %Y %T %z",
    "%a %F %T %z",
];

/// The zone names in the output of `date` that have one meaning in the tz database. jiff does not parse such names.
const ZONES: [(&str, &[&str]); 14] = [
    ("-07", &["PDT"]),
    ("-06", &["MDT"]),
    ("-05", &["EST"]),
    ("-04", &["EDT"]),
    ("+00", &["Z", "UTC", "GMT", "WET"]),
    ("+01", &["CET", "WEST"]),
    ("+02", &["CEST", "EET"]),
    ("+03", &["EEST", "MSK"]),
    ("+08", &["HKT"]),
    ("+09", &["JST", "KST"]),
    ("+10", &["AEST"]),
    ("+11", &["AEDT"]),
    ("+12", &["NZST"]),
    ("+13", &["NZDT"]),
];

/// Returns milliseconds since 1970.
pub(crate) fn parse_time(text: &str, now: SystemTime) -> Result<i64, String> {
    let text = text.trim().trim_matches(['"', '\'']);
    if let Some(age) = text.strip_suffix("ago") {
        if age.contains('M') {
            return Err("M could mean minutes or months: write m for minutes".to_owned());
        }
        let then = humantime::parse_duration(age.trim()).ok();
        let then = then.and_then(|age| now.checked_sub(age)?.duration_since(UNIX_EPOCH).ok());
        let ms = then.and_then(|then| i64::try_from(then.as_millis()).ok());
        return ms.ok_or_else(|| EXPECTED.to_owned());
    }
    if let Some(ms) = epoch_ms(text.strip_prefix('@').unwrap_or(text)) {
        return Ok(ms);
    }
    let time = timestamp(text).or_else(|| in_file_name(text));
    time.map(Timestamp::as_millisecond)
        .ok_or_else(|| EXPECTED.to_owned())
}

/// Takes seconds, milliseconds, microseconds or nanoseconds between 2001 and 2286, which their length tells apart.
fn epoch_ms(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}000");
    let is_epoch =
        matches!(whole.len(), 10 | 13 | 16 | 19) && digits.bytes().all(|it| it.is_ascii_digit());
    digits.get(..13).filter(|_| is_epoch)?.parse().ok()
}

fn timestamp(text: &str) -> Option<Timestamp> {
    let words = text.split_whitespace().map(|word| {
        let is_named = |names: &[&str]| names.iter().any(|it| it.eq_ignore_ascii_case(word));
        let zone = ZONES.iter().find(|(_, names)| is_named(names));
        match zone.map_or(word, |(offset, _)| offset) {
            hours if hours.len() == 3 && hours.starts_with(['+', '-']) => format!("{hours}00"),
            word => word.to_owned(),
        }
    });
    // ISO 8601 has no space before the offset.
    let text = Vec::from_iter(words).join(" ");
    let text = text.replace(" +", "+").replace(" -", "-");
    let (time, offset) = iso_8601(&text).or_else(|| date_output(&text))?;
    // Any other offset is the end of a range, as in 14:03-14:10.
    let minutes = offset.seconds() / 60;
    let is_zone =
        (-12 * 60..=14 * 60).contains(&minutes) && matches!(minutes.abs() % 60, 0 | 30 | 45);
    offset.to_timestamp(time).ok().filter(|_| is_zone)
}

fn iso_8601(text: &str) -> Option<(DateTime, Offset)> {
    let pieces = Pieces::parse(text).ok()?;
    let time = pieces.date().to_datetime(pieces.time()?);
    Some((time, pieces.to_numeric_offset()?))
}

fn date_output(text: &str) -> Option<(DateTime, Offset)> {
    let parsed = FORMATS.iter().find_map(|format| {
        // `%z` reads +0100, and `%:z` reads +01:00.
        let other = || strtime::parse(format.replace("%z", "%:z"), text).ok();
        strtime::parse(format, text).ok().or_else(other)
    })?;
    Some((parsed.to_datetime().ok()?, parsed.offset()?))
}

/// Reads the time in the name of a backup or of data that was set aside, such as `quorate-…-20261220T140300Z.tar`.
fn in_file_name(path: &str) -> Option<Timestamp> {
    let parts = path.split(['/', '-', '.']);
    let mut times = parts.filter(|it| it.ends_with('Z')).filter_map(timestamp);
    // A log line has a colon in its own timestamp. A directory's name may have spaces.
    let is_name = !path.contains(':') && !path.rsplit('/').next()?.contains(' ');
    times.next().filter(|_| is_name && times.next().is_none())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// 2026-12-20T14:03:00Z.
    const MS: i64 = 1_797_775_380_000;

    fn parse(text: &str) -> Result<i64, String> {
        let now = UNIX_EPOCH + Duration::from_millis(MS.unsigned_abs() + 600_000);
        parse_time(text, now)
    }

    #[test]
    fn documented_and_printed_forms_are_parsed() {
        for text in [
            "2026-12-20T14:03:00Z",
            "2026-12-20T14:03Z",
            "2026-12-20t14:03:00.000z",
            "2026-12-20T14:03:00.000123Z",
            "\"2026-12-20T14:03:00.000Z\"",
            "2026-12-20 14:03 UTC",
            "2026-12-20 14:03:00 UTC",
            "2026-12-20 15:03 +01:00",
            "2026-12-20 15:03:00+01:00",
            "2026-12-20 15:03 cet",
            "2026-12-20T19:33:00 +0530",
            "2026-12-20T09:03-05",
            "2026-12-20\u{a0}09:03 -05:00\r\n",
            "2026-12-20T15:03:00,000000000+01:00",
            "Sun Dec 20 14:03:00 UTC 2026",
            "Sun Dec 20 15:03:00 CET 2026",
            "Sun Dec 20 08:03:00 -06:00 2026",
            "Sun Dec 20 18:03:00 +04 2026",
            "Sun Dec 20 19:48:00 +0545 2026",
            "Sun Dec 20 03:03:00 PM CET 2026",
            "Sun 20 Dec 2026 09:03:00 AM EST",
            "Sun 20 Dec 2026 14:03:00 GMT",
            "Sun 20 Dec 18:03:00 +04 2026",
            "Sun, 20 Dec 2026 15:03:00 +0100",
            "Sun 2026-12-20 15:03:00 CET",
            "20261220T140300Z",
            "quorate-210cebda1f211be5-1-20261220T140300Z.tar",
            "/backups/quorate-210cebda1f211be5-1-20261220T140300Z-scheduled.tar",
            "/My Backups/quorate-210cebda1f211be5-1-20261220T140300Z.tar",
            "1797775380",
            "@1797775380.000",
            "1797775380000",
            "1797775380000000",
            "1797775380000000000",
            "10m ago",
            " 10 minutes ago",
        ] {
            assert_eq!(parse(text), Ok(MS), "{text}");
        }
        assert_eq!(parse("@1797775380.25"), Ok(MS + 250));
        assert_eq!(parse("2026-12-20T14:03:07.412Z"), Ok(MS + 7412));
        assert_eq!(
            parse("Sun Dec  6 14:03:00 UTC 2026"),
            Ok(MS - 14 * 86_400_000)
        );
    }

    #[test]
    fn a_time_within_other_text_is_refused() {
        for text in [
            "2026-12-20T14:03:00.000123Z  WARN quorate_server: 3 sessions expired",
            "2026-12-20T14:05:00Z saved /backups/quorate-210cebda1f211be5-1-20261220T140300Z.tar",
            r#"{"level":"warn","ts":"2026-12-20T15:03:00.000+0100","msg":"slow"}"#,
            "20261220T140300Z-20261220T140500Z",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_with_two_possible_meanings_or_none_is_refused() {
        for text in [
            "",
            "14:03",
            "2026-12-20",
            "2026-12-20 14:03:00",
            "2026-12-20 14:03 CST",
            "2026-12-20 14:03 IST",
            "2026-12-20 14:03 CET+1",
            "2026-12-20 14:03 +100",
            "2026-12-20 14:03-14:10",
            "2026-12-20 09:00-10:00 UTC",
            "2026-12-20 09:00-10:00 PST",
            "2026-12-20 15:03 +0100 UTC",
            "2026-12-20 15:03 UTC + 1",
            "2026-12-20 15:03 UTC (+1)",
            "2026-12-20 09:03 GMT - 5",
            "2026-12-20 19:33 GMT+5.30",
            "2026-12-20 02:03 UTC PM",
            "20 Dec 2026 14:03 GMT Daylight Time",
            "2026-12-20 14:03:007Z",
            "2026-12-20 14:03 PM UTC",
            "2026-12-20 14:03:00,412 [myid:1] - INFO",
            "2026-12-20 14:03:00 -10 sessions",
            "2026-12-20 14:03:00 west region is down",
            "2026-12-20T14:03Z to 2026-12-20T14:05Z",
            "Mon Dec 20 14:03:00 UTC 2026",
            "Dec 20 14:03:00 zk1 quorate[7]: started",
            "01/02/2026 14:03 UTC",
            "2026-13-20T14:03Z",
            "2026-12-20T14:03+25",
            "2026-12-20T14:03+é",
            "20261220",
            "20261220140300",
            "10m",
            "10M ago",
            "99999 years ago",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
