//! What [`measure`] and [`pieces`] need to know about the fields of a message. The `messages!` macro derives it.

use bytes::Bytes;

use super::pieces::{self, Key, Step};
use super::{Message, measure};

/// A message of the etcd API.
pub(crate) trait Shape: Message {
    /// Takes out the fields that may be large, and returns the steps that write them.
    fn defer_fields(&mut self) -> Vec<Step>;

    /// The memory of its lists. Keys and values are not counted: a response shares them with the store.
    fn list_bytes(&self) -> usize;

    /// [`Field::decoded_bytes`] of the field with this tag.
    fn decoded_field_bytes(tag: usize, payload: &[u8], depth: usize) -> Option<usize>;
}

/// The type of a field. The defaults are those of a number.
pub(crate) trait Field {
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
