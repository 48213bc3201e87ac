//! Tells calendar months from other lengths of a period.

use std::time::Duration;

/// The value of `--every`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Length {
    /// Months and years have their average length here.
    pub(super) duration: Duration,
    pub(super) has_calendar_unit: bool,
    /// The length in months, if it was given as one number of months or years.
    pub(super) months: Option<u16>,
}

impl Length {
    pub(super) fn parse(text: &str) -> Result<Self, humantime::DurationError> {
        let months_in = |unit: &str| match unit {
            _ if unit == "M" || unit.starts_with("mo") => Some(1),
            _ if unit.starts_with('y') => Some(12),
            _ => None,
        };
        let mut units = text.split(|it: char| !it.is_alphabetic());
        let (text, number) = (
            text.trim(),
            text.trim().trim_end_matches(char::is_alphabetic),
        );
        let count = number.trim().parse::<u16>().ok();
        let months = count.zip(text.strip_prefix(number).and_then(months_in));
        Ok(Self {
            duration: crate::online::parse_time(text)?,
            has_calendar_unit: units.any(|it| months_in(it).is_some()),
            months: months.and_then(|(count, each)| count.checked_mul(each)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_and_years_are_told_apart_from_other_units() {
        let is_calendar = |text| Length::parse(text).unwrap().has_calendar_unit;
        for text in ["1month", "3 months", "1M", "1y", "2years", "1M 2d"] {
            assert!(is_calendar(text), "{text}");
        }
        for text in ["1m", "5min", "30days", "1day", "4w", "10ms"] {
            assert!(!is_calendar(text), "{text}");
        }
        let months = ["1month", " 3 months", "2y", "1M 2d", "1y 6M", "5min"];
        let months = months.map(|text| Length::parse(text).unwrap().months);
        assert_eq!(months, [Some(1), Some(3), Some(24), None, None, None]);
    }
}
