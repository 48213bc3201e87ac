//! What [`measure`] and [`pieces`] need to know about the fields of a message. The `messages!` macro derives it.

use bytes::Bytes;

use super::pieces::{self, Key, Step};
use super::{Format, Json, Message, measure};

/// A message of the etcd API.
pub(crate) trait Shape: Message {
    /// Takes out the fields that may be large, or all for JSON, and returns the steps that write them.
    fn defer_fields(&mut self, format: Format) -> Vec<Step>;

    /// Appends it as a JSON object, with the fields in the order of their numbers as in etcd.
    fn write_json(&self, out: &mut Vec<u8>);

    /// The memory of its lists. Keys and values are not counted: a response shares them with the store.
    fn list_bytes(&self) -> usize;

    /// [`Field::decoded_bytes`] of the field with this tag.
    fn decoded_field_bytes(tag: usize, payload: &[u8], depth: usize) -> Option<usize>;
}

/// The type of a field. The defaults are those of a number.
pub(crate) trait Field: Json + Default + Send + 'static {
    /// Appends its value. Returns false, and appends nothing, if the field is left out.
    fn write_json_value(&self, names: &[&str], out: &mut Vec<u8>) -> bool {
        let value = self.to_json(names);
        value.is_some_and(|value| serde_json::to_writer(out, &value).is_ok())
    }

    fn defer(&mut self, _key: Key) -> Option<Step> {
        None
    }

    fn list_bytes(&self) -> usize {
        0
    }

    /// The memory that decoding one length-delimited occurrence of the field allocates, or `None` if it is malformed.
    fn decoded_bytes(_payload: &[u8], _depth: usize) -> Option<usize> {
        Some(0)
    }
}

/// Appends `"name":value` to an open JSON object, unless the field is left out.
pub(super) fn write_json_field(name: &str, field: &impl Field, names: &[&str], out: &mut Vec<u8>) {
    let start = out.len();
    let separator = if out.ends_with(b"{") { "\"" } else { ",\"" };
    for text in [separator, name, "\":"] {
        out.extend_from_slice(text.as_bytes());
    }
    if !field.write_json_value(names, out) {
        out.truncate(start);
    }
}

/// Takes out a field that may be large. In JSON it takes out any field, so that the fields keep their order.
pub(super) fn defer_field(
    key: Key,
    field: &mut impl Field,
    names: &[&str],
    format: Format,
) -> Option<Step> {
    field.defer(key).or_else(|| {
        let mut text = Vec::new();
        let is_written =
            format == Format::Json && std::mem::take(field).write_json_value(names, &mut text);
        is_written.then(|| pieces::json_field(key, text))
    })
}

impl Field for bool {}
impl Field for i32 {}
impl Field for i64 {}
impl Field for u32 {}
impl Field for u64 {}

impl Field for String {
    fn decoded_bytes(payload: &[u8], _: usize) -> Option<usize> {
        Some(payload.len())
    }
}

impl Field for Vec<String> {
    fn list_bytes(&self) -> usize {
        self.iter()
            .map(|text| size_of::<String>() + text.len())
            .sum()
    }

    fn decoded_bytes(payload: &[u8], _: usize) -> Option<usize> {
        Some(size_of::<String>() + payload.len())
    }
}

impl Field for Vec<i32> {
    fn decoded_bytes(payload: &[u8], _: usize) -> Option<usize> {
        Some(size_of::<i32>() * payload.len())
    }
}

impl Field for Bytes {
    fn defer(&mut self, key: Key) -> Option<Step> {
        (!self.is_empty()).then(|| pieces::field(key, std::mem::take(self)))
    }
}

impl Field for Vec<Bytes> {
    fn defer(&mut self, key: Key) -> Option<Step> {
        (!self.is_empty()).then(|| pieces::list(key, std::mem::take(self)))
    }

    fn list_bytes(&self) -> usize {
        size_of_val(self.as_slice())
    }

    fn decoded_bytes(_: &[u8], _: usize) -> Option<usize> {
        Some(size_of::<Bytes>())
    }
}

impl<M: Shape> Field for Option<M> {
    fn write_json_value(&self, _: &[&str], out: &mut Vec<u8>) -> bool {
        self.as_ref()
            .map(|message| message.write_json(out))
            .is_some()
    }

    fn defer(&mut self, key: Key) -> Option<Step> {
        Some(pieces::field(key, self.take()?))
    }

    fn list_bytes(&self) -> usize {
        self.as_ref().map_or(0, Shape::list_bytes)
    }

    fn decoded_bytes(payload: &[u8], depth: usize) -> Option<usize> {
        measure::protobuf::<M>(payload, depth + 1)
    }
}

impl<M: Shape> Field for Vec<M> {
    fn write_json_value(&self, _: &[&str], out: &mut Vec<u8>) -> bool {
        for (index, message) in self.iter().enumerate() {
            out.push(if index == 0 { b'[' } else { b',' });
            message.write_json(out);
        }
        out.extend(self.last().map(|_| b']'));
        !self.is_empty()
    }

    fn defer(&mut self, key: Key) -> Option<Step> {
        (!self.is_empty()).then(|| pieces::list(key, std::mem::take(self)))
    }

    fn list_bytes(&self) -> usize {
        size_of_val(self.as_slice()) + self.iter().map(Shape::list_bytes).sum::<usize>()
    }

    fn decoded_bytes(payload: &[u8], depth: usize) -> Option<usize> {
        Some(size_of::<M>() + measure::protobuf::<M>(payload, depth + 1)?)
    }
}
