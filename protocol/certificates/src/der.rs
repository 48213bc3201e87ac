//! The subset of DER (ITU-T X.690) that certificates, keys and key stores need.
//!
//! [`Reader`] parses elements from a slice without copying. Lengths must be definite, as DER
//! requires.
//!
//! The `der` crate does the bounds checks, bit strings and calendar. Its header, integer and time decoders reject
//! encodings that occur in certificates and key stores, so this module adds padded lengths and integers, tags such as
//! `UniversalString`, and dates before 1970. Input longer than 256 MiB is malformed.

use der::asn1::{AnyRef, BitStringRef};
use der::{DateTime, Reader as _, SliceReader, Tag};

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

    /// Returns the tag of a constructed context-specific field, which contains other elements.
    pub const fn context(number: u8) -> u8 {
        0xa0 | number
    }

    /// Returns the tag of a primitive context-specific field, which contains raw bytes.
    pub const fn context_bytes(number: u8) -> u8 {
        0x80 | number
    }
}

/// The input is not valid DER or does not have the expected structure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the data is corrupt or is not a certificate")]
pub struct Malformed;

/// One DER element: tag, length and contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Element<'a> {
    pub tag: u8,
    /// The contents, without tag and length.
    pub value: &'a [u8],
    /// The complete encoding, including tag and length.
    pub whole: &'a [u8],
}

/// Reads consecutive DER elements from a slice.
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

    /// Reads the next element, whatever its tag.
    pub fn element(&mut self) -> Result<Element<'a>, Malformed> {
        let (tag, value, end) = first_element(self.rest).map_err(|_| Malformed)?;
        let (whole, rest) = self.rest.split_at_checked(end).ok_or(Malformed)?;
        self.rest = rest;
        Ok(Element { tag, value, whole })
    }

    /// Reads the contents of the next element, which must have this tag.
    pub fn take(&mut self, tag: u8) -> Result<&'a [u8], Malformed> {
        let element = self.element()?;
        match element.tag == tag {
            true => Ok(element.value),
            false => Err(Malformed),
        }
    }

    /// Returns a reader over the contents of the next element, which must have this tag.
    pub fn enter(&mut self, tag: u8) -> Result<Self, Malformed> {
        self.take(tag).map(Self::new)
    }

    /// Like [`Reader::take`], but returns `None` unless the next element has this tag.
    pub fn take_if(&mut self, tag: u8) -> Result<Option<&'a [u8]>, Malformed> {
        match self.rest.first() == Some(&tag) {
            true => self.take(tag).map(Some),
            false => Ok(None),
        }
    }

    /// Reads an `INTEGER` as an unsigned 32-bit number.
    pub fn number(&mut self) -> Result<u32, Malformed> {
        let digits = self.take(tag::INTEGER)?;
        let digits = digits.strip_prefix(&[0]).unwrap_or(digits);
        unsigned(digits).ok_or(Malformed)
    }

    /// Reads a `BIT STRING` that consists of whole bytes.
    pub fn bit_string(&mut self) -> Result<&'a [u8], Malformed> {
        let bits = AnyRef::new(Tag::BitString, self.take(tag::BIT_STRING)?)
            .and_then(AnyRef::decode_as::<BitStringRef<'a>>);
        bits.ok().and_then(|bits| bits.as_bytes()).ok_or(Malformed)
    }

    /// Calls `read`, which must consume an element, until no input is left.
    pub(crate) fn each<T>(
        mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        std::iter::from_fn(|| (!self.is_empty()).then(|| read(&mut self))).collect()
    }
}

/// Returns the tag, contents and end offset of the first element.
fn first_element(bytes: &[u8]) -> der::Result<(u8, &[u8], usize)> {
    let mut reader = SliceReader::new(bytes)?;
    let tag = reader.read_byte()?;
    let length = match reader.read_byte()? {
        short @ 0..=0x7f => Some(short.into()),
        long @ 0x81..=0x84 => unsigned(reader.read_slice((long & 0x7f).into())?),
        _ => None,
    };
    let value = reader.read_slice(length.ok_or(der::ErrorKind::Overlength)?.into())?;
    Ok((tag, value, reader.position().try_into()?))
}

/// Decodes up to four big-endian bytes.
fn unsigned(digits: &[u8]) -> Option<u32> {
    let append = |number, digit: &u8| number << 8 | u32::from(*digit);
    (digits.len() <= 4).then(|| digits.iter().fold(0, append))
}

/// Encodes an element with the given tag and contents.
pub fn element(tag: u8, value: &[u8]) -> Vec<u8> {
    let mut whole = vec![tag];
    match u8::try_from(value.len()) {
        Ok(length @ 0..=0x7f) => whole.push(length),
        _ => {
            let length = value.len().to_be_bytes();
            let zeros = length.iter().take_while(|digit| **digit == 0).count();
            let digits = &length[zeros..];
            // A length has at most eight bytes.
            whole.push(0x80 | u8::try_from(digits.len()).unwrap_or(0x7f));
            whole.extend_from_slice(digits);
        }
    }
    whole.extend_from_slice(value);
    whole
}

/// Converts a certificate's `Time` to seconds since 1970. Both of its forms are in UTC
/// (RFC 5280, section 4.1.2.5).
pub fn seconds(time: Element<'_>) -> Result<i64, Malformed> {
    let text = time.value.strip_suffix(b"Z").ok_or(Malformed)?;
    if !text.iter().all(u8::is_ascii_digit) {
        return Err(Malformed);
    }
    let pairs = text.as_chunks::<2>().0.iter();
    let pairs: Vec<u8> = pairs
        .map(|[tens, ones]| (tens - b'0') * 10 + (ones - b'0'))
        .collect();
    let (century, rest) = match (time.tag, text.len(), &pairs[..]) {
        (tag::UTC_TIME, 12, rest @ [0..50, ..]) => (20, rest),
        (tag::UTC_TIME, 12, rest) => (19, rest),
        (tag::GENERALIZED_TIME, 14, [century, rest @ ..]) => (*century, rest),
        _ => return Err(Malformed),
    };
    let &[year, month, day @ 1..=31, hour, minute, second] = rest else {
        return Err(Malformed);
    };
    // `DateTime` starts in 1970, and the calendar repeats every 400 years. Excess days and seconds carry over.
    const CYCLE_DAYS: i64 = 146_097;
    let year = 2000 + u16::from(century % 4) * 100 + u16::from(year);
    let start = DateTime::new(year, month, 1, hour, minute, 0).map_err(|_| Malformed)?;
    let days = (i64::from(century / 4) - 5) * CYCLE_DAYS + i64::from(day) - 1;
    Ok(start.unix_duration().as_secs().cast_signed() + days * 86_400 + i64::from(second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_round_trip() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let value = vec![7; length];
            let written = element(tag::OCTET_STRING, &value);
            let mut reader = Reader::new(&written);
            assert_eq!(reader.take(tag::OCTET_STRING), Ok(value.as_slice()));
            assert!(reader.is_empty());
        }
    }

    #[test]
    fn truncated_elements_and_indefinite_lengths_are_malformed() {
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
    fn parses_utc_time_and_generalized_time() {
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
