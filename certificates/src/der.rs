//! DER, as far as certificates, keys and key stores need it (ITU-T X.690).
//!
//! [`Reader`] cuts elements off a slice and copies nothing. Lengths are definite, as DER demands.

/// The tags that appear in certificates and key stores.
pub mod tag {
    pub const BOOLEAN: u8 = 0x01;
    pub const INTEGER: u8 = 0x02;
    pub const BIT_STRING: u8 = 0x03;
    pub const OCTET_STRING: u8 = 0x04;
    pub const OID: u8 = 0x06;
    pub const UTC_TIME: u8 = 0x17;
    pub const GENERALIZED_TIME: u8 = 0x18;
    pub const SEQUENCE: u8 = 0x30;
    pub const SET: u8 = 0x31;

    /// A field with a number of its own that is an element itself.
    pub const fn context(number: u8) -> u8 {
        0xa0 | number
    }

    /// The same for one that has bytes in it.
    pub const fn context_bytes(number: u8) -> u8 {
        0x80 | number
    }
}

/// The bytes are not what belongs in this place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the data is corrupt or is not a certificate")]
pub struct Malformed;

/// One element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Element<'a> {
    pub tag: u8,
    /// What is in it.
    pub value: &'a [u8],
    /// The same with tag and length.
    pub whole: &'a [u8],
}

/// Elements one after the other.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next element, whatever it is.
    pub fn element(&mut self) -> Result<Element<'a>, Malformed> {
        let (&tag, after_tag) = self.rest.split_first().ok_or(Malformed)?;
        let (&first, mut after_length) = after_tag.split_first().ok_or(Malformed)?;
        let length = match first {
            0..=0x7f => usize::from(first),
            // More than four bytes would be more than any file that is read here.
            0x81..=0x84 => {
                let (digits, rest) = after_length
                    .split_at_checked(usize::from(first & 0x7f))
                    .ok_or(Malformed)?;
                after_length = rest;
                digits
                    .iter()
                    .fold(0, |length, digit| length << 8 | usize::from(*digit))
            }
            _ => return Err(Malformed),
        };
        let (value, rest) = after_length.split_at_checked(length).ok_or(Malformed)?;
        let whole = &self.rest[..self.rest.len() - rest.len()];
        self.rest = rest;
        Ok(Element { tag, value, whole })
    }

    /// What is in the next element, which has to have this tag.
    pub fn take(&mut self, tag: u8) -> Result<&'a [u8], Malformed> {
        let element = self.element()?;
        match element.tag == tag {
            true => Ok(element.value),
            false => Err(Malformed),
        }
    }

    /// The next element's elements.
    pub fn enter(&mut self, tag: u8) -> Result<Self, Malformed> {
        self.take(tag).map(Self::new)
    }

    /// As [`Reader::take`], if the next element has this tag.
    pub fn take_if(&mut self, tag: u8) -> Result<Option<&'a [u8]>, Malformed> {
        match self.rest.first() == Some(&tag) {
            true => self.take(tag).map(Some),
            false => Ok(None),
        }
    }

    /// A number that is not negative.
    pub fn number(&mut self) -> Result<u32, Malformed> {
        let digits = self.take(tag::INTEGER)?;
        let digits = digits.strip_prefix(&[0]).unwrap_or(digits);
        if digits.len() > 4 {
            return Err(Malformed);
        }
        Ok(digits
            .iter()
            .fold(0, |number, digit| number << 8 | u32::from(*digit)))
    }

    /// The whole bytes of a bit string.
    pub fn bit_string(&mut self) -> Result<&'a [u8], Malformed> {
        self.take(tag::BIT_STRING)?
            .strip_prefix(&[0])
            .ok_or(Malformed)
    }
}

/// An element with these bytes in it.
pub fn element(tag: u8, value: &[u8]) -> Vec<u8> {
    let mut whole = vec![tag];
    match u8::try_from(value.len()) {
        Ok(length @ 0..=0x7f) => whole.push(length),
        _ => {
            let length = value.len().to_be_bytes();
            let zeros = length.iter().take_while(|digit| **digit == 0).count();
            let digits = &length[zeros..];
            // A length has at most eight digits.
            whole.push(0x80 | u8::try_from(digits.len()).unwrap_or(0x7f));
            whole.extend_from_slice(digits);
        }
    }
    whole.extend_from_slice(value);
    whole
}

/// Seconds since 1970 of a `Time` as certificates have it: two forms, both in UTC (RFC 5280, 4.1.2.5).
pub fn seconds(time: Element<'_>) -> Result<i64, Malformed> {
    let text = time.value.strip_suffix(b"Z").ok_or(Malformed)?;
    if !text.iter().all(u8::is_ascii_digit) {
        return Err(Malformed);
    }
    let number = |digits: &[u8]| {
        digits
            .iter()
            .fold(0, |number, digit| number * 10 + i64::from(digit - b'0'))
    };
    let (year, rest) = match (time.tag, text.len()) {
        (tag::UTC_TIME, 12) => match number(&text[..2]) {
            year @ 0..50 => (2000 + year, &text[2..]),
            year => (1900 + year, &text[2..]),
        },
        (tag::GENERALIZED_TIME, 14) => (number(&text[..4]), &text[4..]),
        _ => return Err(Malformed),
    };
    let [month, day, hour, minute, second] =
        [0, 2, 4, 6, 8].map(|begin| number(&rest[begin..begin + 2]));
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || hour > 23 || minute > 59 {
        return Err(Malformed);
    }
    Ok(((days(year, month, day) * 24 + hour) * 60 + minute) * 60 + second)
}

/// Days since 1970. Years are counted from March, so that the day that comes and goes is the last one.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = match month {
        1 | 2 => (year - 1, month + 9),
        _ => (year, month - 3),
    };
    /// From the first of March of the year 0.
    const UNTIL_1970: i64 = 719_468;
    let leap_days = year / 4 - year / 100 + year / 400;
    365 * year + leap_days + (153 * month + 2) / 5 + day - 1 - UNTIL_1970
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_read_as_they_were_written() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let value = vec![7; length];
            let written = element(tag::OCTET_STRING, &value);
            let mut reader = Reader::new(&written);
            assert_eq!(reader.take(tag::OCTET_STRING), Ok(value.as_slice()));
            assert!(reader.is_empty());
        }
    }

    #[test]
    fn a_length_beyond_the_end_and_one_that_is_left_open_are_malformed() {
        for bytes in [
            &[][..],
            &[0x30],
            &[0x30, 2, 0],
            &[0x30, 0x80, 0, 0],
            &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[0x30, 0x85, 0, 0, 0, 0, 0],
        ] {
            assert_eq!(Reader::new(bytes).element(), Err(Malformed), "{bytes:?}");
        }
    }

    #[test]
    fn times_are_read_in_both_forms() {
        for (tag, text, seconds) in [
            (tag::UTC_TIME, "700101000000Z", Ok(0)),
            (tag::UTC_TIME, "491231235959Z", Ok(2_524_607_999)),
            (tag::UTC_TIME, "500101000000Z", Ok(-631_152_000)),
            (tag::GENERALIZED_TIME, "20240229120000Z", Ok(1_709_208_000)),
            (tag::GENERALIZED_TIME, "20000301000000Z", Ok(951_868_800)),
            (
                tag::GENERALIZED_TIME,
                "99991231235959Z",
                Ok(253_402_300_799),
            ),
            (tag::GENERALIZED_TIME, "20241329120000Z", Err(Malformed)),
            (tag::UTC_TIME, "20240229120000Z", Err(Malformed)),
            (tag::UTC_TIME, "7001010000+1Z", Err(Malformed)),
            (tag::UTC_TIME, "700101000000", Err(Malformed)),
        ] {
            let whole = element(tag, text.as_bytes());
            let time = Reader::new(&whole).element().unwrap();
            assert_eq!(super::seconds(time), seconds, "{text}");
        }
    }
}
