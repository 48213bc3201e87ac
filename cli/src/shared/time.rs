//! Reads a point in time as people paste it: ISO 8601, the output of `date`, epoch seconds, a log line, a backup's name.
//!
//! Patterns find the parts of a timestamp in the text, and chrono interprets them. What could mean two instants is
//! refused: a time without a zone, a zone name that several countries use, and a date such as 01/02/2026.

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{NaiveDate, NaiveTime};
use regex::{Captures, Regex};

const EXPECTED: &str = "expected a date and time with a zone, epoch seconds or an age, such as 2026-12-20T14:03:00Z, \
    '2026-12-20 15:03 +01:00', 1797775380 or '10m ago'";
const GIVE_OFFSET: &str = "append Z for UTC, or an offset such as +01:00";

/// The formats of a date whose parts are separated by single spaces.
const DATES: [&str; 6] = [
    "%Y %m %d",
    "%Y%m%d",
    "%d %B %Y",
    "%B %d %Y",
    "%A %d %B %Y",
    "%A %B %d %Y",
];

/// The zone names that have one meaning in the tz database, with their offsets in hours.
const ZONES: [(&str, i64); 21] = [
    ("Z", 0),
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("MSK", 3),
    ("HKT", 8),
    ("JST", 9),
    ("KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("NZST", 12),
    ("NZDT", 13),
    ("EDT", -4),
    ("EST", -5),
    ("MDT", -6),
    ("PDT", -7),
];

static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
    let clock =
        r"(?<clock>[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]+)?)?)(?: ?(?<half>[AP]M)\b)?";
    let zone = r"(?<zone> ?(?:(?:UTC|GMT) ?)?[+-][0-9][0-9:]*| ?[A-Z]+)";
    let weekday = r"(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*,? )?";
    let month = r"(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[a-z]*";
    let day = format!(r"{weekday}(?:[0-9]{{1,2}}[ /-]{month}|{month} [0-9]{{1,2}})");
    [
        format!(r"(?<date>[0-9]{{4}}[-/][0-9]{{1,2}}[-/][0-9]{{1,2}})(?:T|,? |_){clock}{zone}?"),
        format!(r"(?<date>[0-9]{{8}})T(?<clock>[0-9]{{6}}(?:[.,][0-9]+)?){zone}?"),
        format!(r"(?<date>{day},?[ /-][0-9]{{4}})(?::|,? |,? at ){clock}{zone}?"),
        // `date` has the zone before the year, and git after it.
        format!(r"(?<date>{day}) {clock}(?<inner> [A-Z]+| [+-][0-9:]+)? (?<year>[0-9]{{4}})(?<zone> [+-][0-9:]+)?"),
    ]
    .map(|pattern| Regex::new(&format!(r"(?i)(?:^|[^0-9A-Z]){pattern}")).expect("a valid pattern"))
});

/// Text after a zone that changes the meaning of the time, as in `UTC + 1`, `UTC (+1)` or `GMT+5.30`.
static QUALIFIER: LazyLock<Regex> = LazyLock::new(|| {
    let pattern =
        r"(?i)^(?:[.,][0-9]| ?[(\[]? ?(?:UTC|GMT)? ?[+±-] ?[0-9]| (?:[AP]M|Daylight|Summer)\b)";
    Regex::new(pattern).expect("a valid pattern")
});

/// Returns milliseconds since 1970.
pub(crate) fn parse_time(text: &str, now: SystemTime) -> Result<i64, String> {
    let is_dash = |it: char| {
        matches!(
            it,
            '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe63}' | '\u{ff0d}'
        )
    };
    let text = text.replace(is_dash, "-").replace('\u{ff0b}', "+");
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let text = text.trim_matches(['"', '\'', '\u{feff}']);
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
    let found = PATTERNS.iter().flat_map(|it| it.captures_iter(text));
    let times = found.map(|found| instant_ms(text, &found));
    match &times.collect::<Result<Vec<_>, _>>()?[..] {
        [] => Err(EXPECTED.to_owned()),
        [first, rest @ ..] if rest.iter().all(|it| it == first) => Ok(*first),
        _ => Err("the text has several different times: pass only one".to_owned()),
    }
}

/// Takes seconds, milliseconds, microseconds or nanoseconds between 2001 and 2286, which their length tells apart.
fn epoch_ms(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}000");
    let is_epoch =
        matches!(whole.len(), 10 | 13 | 16 | 19) && digits.bytes().all(|it| it.is_ascii_digit());
    digits.get(..13).filter(|_| is_epoch)?.parse().ok()
}

fn instant_ms(text: &str, found: &Captures<'_>) -> Result<i64, String> {
    let part = |name| found.name(name).map_or("", |part| part.as_str());
    let date = format!("{} {}", part("date"), part("year")).replace(['-', '/', ','], " ");
    let date = Vec::from_iter(date.split_whitespace()).join(" ");
    let date = DATES
        .iter()
        .find_map(|format| NaiveDate::parse_from_str(&date, format).ok());
    let clock = format!("{}{}", part("clock").replace(',', "."), part("half"));
    let clocks: &[&str] = match part("half") {
        "" => &["%H:%M:%S%.f", "%H:%M", "%H%M%S%.f"],
        _ => &["%I:%M:%S%.f%p", "%I:%M%p"],
    };
    let clock = clocks
        .iter()
        .find_map(|format| NaiveTime::parse_from_str(&clock, format).ok());
    let rest = &text[found.get(0).map_or(0, |all| all.end())..];
    let is_cut_short = rest.starts_with(|next: char| next.is_alphanumeric() || next == '+');
    let Some((date, clock)) = date.zip(clock).filter(|_| !is_cut_short) else {
        return Err(EXPECTED.to_owned());
    };
    let ((zone, "") | ("", zone)) = (part("inner"), part("zone")) else {
        return Err(EXPECTED.to_owned());
    };
    let offset = offset_minutes(zone, !rest.is_empty())?;
    if is_zone_unclear(part("clock"), (zone.trim(), offset), rest) {
        return Err(
            "the text after the time makes its zone unclear: pass one time, and end it with Z or an offset such as +01:00".to_owned(),
        );
    }
    Ok(date.and_time(clock).and_utc().timestamp_millis() - offset * 60_000)
}

/// Returns true if `rest` continues or contradicts the zone, or if the offset may be the end of a range of times.
fn is_zone_unclear(clock: &str, (zone, offset): (&str, i64), rest: &str) -> bool {
    let mut words = rest
        .trim_start_matches([' ', '('])
        .split(|it: char| !it.is_alphabetic());
    let word = words.next().unwrap_or_default();
    let is_contradicted = ZONES
        .iter()
        .any(|(name, hours)| *name == word && hours * 60 != offset);
    let has_seconds = clock.matches(':').count() != 1;
    let is_range = !has_seconds && zone.starts_with('-') && zone.contains(':') && !word.is_empty();
    is_contradicted || is_range || zone != "Z" && QUALIFIER.is_match(rest)
}

/// If more text follows, `zone` may be the first word or number of a log message, and must be unmistakable.
fn offset_minutes(zone: &str, is_followed: bool) -> Result<i64, String> {
    let is_doubtful = is_followed && zone.starts_with(' ');
    let zone = zone.trim();
    let Some((name, digits)) = zone.split_once(['+', '-']) else {
        let is_named = |name: &str| name == zone || !is_doubtful && name.eq_ignore_ascii_case(zone);
        return match ZONES.iter().find(|(name, _)| is_named(name)) {
            Some((_, hours)) => Ok(hours * 60),
            None if zone.is_empty() => Err(format!("the time has no zone: {GIVE_OFFSET}")),
            None => Err(format!(
                "{zone} is not a time zone with one meaning: remove it and {GIVE_OFFSET}"
            )),
        };
    };
    // A colon at the end belongs to a log line.
    let digits = digits.trim_end_matches(':');
    let parts = match (digits.split_once(':'), digits.len()) {
        (Some((hours, minutes)), _) if hours.len() <= 2 && minutes.len() == 2 => {
            Some((hours, minutes))
        }
        (None, 4) => Some(digits.split_at(2)),
        (None, 2) => Some((digits, "0")).filter(|_| !is_doubtful || !name.is_empty()),
        (None, 1) => Some((digits, "0")).filter(|_| !is_followed || !name.is_empty()),
        _ => None,
    };
    let sign = if zone.contains('-') { -1 } else { 1 };
    let minutes = parts.and_then(|(hours, minutes)| {
        let (hours, minutes): (i64, i64) = (hours.parse().ok()?, minutes.parse().ok()?);
        matches!(minutes, 0 | 30 | 45).then_some(sign * (hours * 60 + minutes))
    });
    minutes
        .filter(|minutes| (-12 * 60..=14 * 60).contains(minutes))
        .ok_or_else(|| format!("{zone} is not a valid offset from UTC: write it like +01:00"))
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
    fn a_time_is_read_as_people_paste_it() {
        for text in [
            "2026-12-20T14:03:00Z",
            "2026-12-20t14:03:00.000z",
            "2026-12-20 14:03 UTC",
            "2026-12-20 15:03:00+01:00",
            "2026-12-20 15:03 +1:00",
            "2026-12-20 15:03 +1",
            "2026-12-20 15:03 UTC +1",
            "2026-12-20 09:03 UTC\u{2011}5",
            "2026-12-20 15:03 cet",
            "2026-12-20T19:33:00 +0530",
            "2026-12-20T09:03-05",
            "2026-12-20\u{a0}9:03 \u{2212}05:00\r\n",
            "\"2026/12/20 14:03:00 GMT\"",
            "2026-12-20T15:03:00,000000000+01:00",
            "2026-12-20 15:03:00.0004 +0100 CET m=+0.01",
            "Sun Dec 20 14:03:00 UTC 2026",
            "Sun Dec 20 03:03:00 PM CET 2026",
            "Sun 20 Dec 2026 09:03:00 AM EST",
            "Sun 20 Dec 18:03:00 +04 2026",
            "Sun, 20 Dec 2026 15:03:00 +0100",
            "Sun Dec 20 15:03:00 2026 +0100",
            "Sun Dec 20 2026 15:03:00 GMT+0100 (Central European Standard Time)",
            "December 20, 2026 at 2:03\u{202f}PM UTC",
            "192.0.2.7 - - [20/Dec/2026:14:03:00 +0000] \"GET /\"",
            "2026-12-20T14:03:00.000123Z  WARN quorate_server: 3 sessions expired",
            "2026-12-20T15:03:00+01:00: started",
            r#"{"level":"warn","ts":"2026-12-20T15:03:00.000+0100","msg":"slow"}"#,
            "/backups/quorate-210cebda1f211be5-1-20261220T140300Z.tar",
            "1797775380",
            "@1797775380.000",
            "1797775380000",
            "1797775380000000000",
            "10m ago",
            " 10 minutes ago",
        ] {
            assert_eq!(parse(text), Ok(MS), "{text}");
        }
        assert_eq!(parse("1797775380.25"), Ok(MS + 250));
        assert_eq!(
            parse("Sun Dec  6 14:03:00 UTC 2026"),
            Ok(MS - 14 * 86_400_000)
        );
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
