//! The ASN.1 shapes that Kerberos messages consist of, on top of the `der` crate.
//!
//! picky-krb has message types too, but its decoder adds lengths from the input without checking for overflow, which
//! would let an unauthenticated client abort the server.

use std::time::Duration;

use der::asn1::{AnyRef, GeneralizedTime};
use der::{Decode as _, Encode as _, Reader as _, SliceReader, Tag, TagNumber, Tagged as _};

/// A decoded value. Each accessor returns `None` if the value has another type.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a>(AnyRef<'a>);

/// The explicitly tagged fields of a SEQUENCE.
pub(crate) struct Fields<'a>(Vec<Value<'a>>);

const fn application_tag(number: u32) -> Tag {
    Tag::Application {
        constructed: true,
        number: TagNumber(number),
    }
}

const fn field_tag(number: u32) -> Tag {
    Tag::ContextSpecific {
        constructed: true,
        number: TagNumber(number),
    }
}

impl<'a> Value<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        AnyRef::from_der(bytes).ok().map(Self)
    }

    fn contents(self, tag: Tag) -> Option<&'a [u8]> {
        (self.0.tag() == tag).then(|| self.0.value())
    }

    pub(crate) fn application(self, number: u32) -> Option<&'a [u8]> {
        self.contents(application_tag(number))
    }

    pub(crate) fn items(self) -> Option<Vec<Self>> {
        let mut reader = SliceReader::new(self.contents(Tag::Sequence)?).ok()?;
        let mut items = Vec::new();
        while !reader.is_finished() {
            items.push(Self(AnyRef::decode(&mut reader).ok()?));
        }
        Some(items)
    }

    pub(crate) fn fields(self) -> Option<Fields<'a>> {
        self.items().map(Fields)
    }

    pub(crate) fn integer(self) -> Option<i64> {
        self.0.decode_as().ok()
    }

    pub(crate) fn octets(self) -> Option<&'a [u8]> {
        self.contents(Tag::OctetString)
    }

    pub(crate) fn string(self) -> Option<&'a str> {
        std::str::from_utf8(self.contents(Tag::GeneralString)?).ok()
    }

    /// Seconds since 1970.
    pub(crate) fn time_s(self) -> Option<i64> {
        let time: GeneralizedTime = self.0.decode_as().ok()?;
        time.to_unix_duration().as_secs().try_into().ok()
    }

    /// The first 32 bits of a BIT STRING; bit 0 is the most significant one.
    pub(crate) fn flags(self) -> Option<u32> {
        let bits = self.contents(Tag::BitString)?.get(1..)?;
        bits.first_chunk().copied().map(u32::from_be_bytes)
    }
}

impl<'a> Fields<'a> {
    /// Parses `[APPLICATION number] SEQUENCE`.
    pub(crate) fn of_message(number: u32, bytes: &'a [u8]) -> Option<Self> {
        Value::parse(Value::parse(bytes)?.application(number)?)?.fields()
    }

    /// The encoding of a field's value.
    pub(crate) fn encoded(&self, number: u32) -> Option<&'a [u8]> {
        let mut fields = self.0.iter();
        fields.find_map(|field| field.contents(field_tag(number)))
    }

    pub(crate) fn get(&self, number: u32) -> Option<Value<'a>> {
        Value::parse(self.encoded(number)?)
    }

    /// Reads an OPTIONAL field. The outer `None` means that the field is present but invalid.
    pub(crate) fn optional<T>(
        &self,
        number: u32,
        read: impl FnOnce(Value<'a>) -> Option<T>,
    ) -> Option<Option<T>> {
        match self.encoded(number) {
            None => Some(None),
            Some(bytes) => read(Value::parse(bytes)?).map(Some),
        }
    }
}

/// Encoding fails only for values far larger than any input that this crate accepts.
fn tagged(tag: Tag, contents: &[u8]) -> Vec<u8> {
    let encoded = AnyRef::new(tag, contents).and_then(|value| value.to_der());
    encoded.unwrap_or_default()
}

pub(crate) fn application(number: u32, contents: &[u8]) -> Vec<u8> {
    tagged(application_tag(number), contents)
}

pub(crate) fn sequence(items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let contents: Vec<u8> = items.into_iter().flatten().collect();
    tagged(Tag::Sequence, &contents)
}

/// Encodes a SEQUENCE of tagged fields, without those whose value is empty.
pub(crate) fn fields<const N: usize>(fields: [(u32, Vec<u8>); N]) -> Vec<u8> {
    let present = fields.into_iter().filter(|(_, value)| !value.is_empty());
    sequence(present.map(|(number, value)| tagged(field_tag(number), &value)))
}

pub(crate) fn integer(value: impl Into<i64>) -> Vec<u8> {
    value.into().to_der().unwrap_or_default()
}

pub(crate) fn octets(bytes: &[u8]) -> Vec<u8> {
    tagged(Tag::OctetString, bytes)
}

pub(crate) fn string(text: &str) -> Vec<u8> {
    tagged(Tag::GeneralString, text.as_bytes())
}

pub(crate) fn time(since_1970_s: i64) -> Vec<u8> {
    let since = Duration::from_secs(since_1970_s.try_into().unwrap_or(0));
    let encoded = GeneralizedTime::from_unix_duration(since).and_then(|time| time.to_der());
    encoded.unwrap_or_default()
}

pub(crate) fn flags(bits: u32) -> Vec<u8> {
    tagged(Tag::BitString, &[&[0][..], &bits.to_be_bytes()].concat())
}
