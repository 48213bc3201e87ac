//! Encodes a message piece by piece, so that a large response is never in memory, or encoded, all at once.
//!
//! An encoding is a stack of steps. A step writes a few kilobytes at most, and pushes steps for whatever is left. A large
//! message in Protocol Buffers writes its small fields first and then each of the others. JSON keeps the order of the fields.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;

use super::Format;
use super::shape::Shape;

/// An item of up to this size, in Protocol Buffers, is written in one step. It is a multiple of 3, so that parts of a value
/// need no base64 padding.
pub(crate) const STEP_BYTES: usize = 6 << 10;

pub(crate) type Step = Box<dyn FnOnce(&mut Writer<'_>) + Send>;

/// A message that is being encoded.
pub(crate) struct Encoding {
    format: Format,
    steps: Vec<Step>,
}

pub(crate) struct Writer<'a> {
    format: Format,
    out: &'a mut Vec<u8>,
    steps: &'a mut Vec<Step>,
}

/// How the two formats name a field.
#[derive(Clone, Copy)]
pub(crate) struct Key {
    pub(super) tag: usize,
    pub(super) name: &'static str,
}

/// The value of a length-delimited field.
pub(super) trait Item: Send + 'static {
    /// Its length in Protocol Buffers.
    fn length(&self) -> usize;

    /// Pushes no steps if `length` is at most [`STEP_BYTES`].
    fn write(self, length: usize, writer: &mut Writer<'_>);
}

impl Encoding {
    /// `length` is the message's `encoded_len`.
    pub(crate) fn new(format: Format, message: impl Shape, length: usize) -> Self {
        let step: Step = Box::new(move |writer| message.write(length, writer));
        let steps = vec![step];
        Self { format, steps }
    }

    /// Appends to `out` until it holds at least `bytes` bytes. Returns whether the message is complete.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>, bytes: usize) -> bool {
        while out.len() < bytes
            && let Some(step) = self.steps.pop()
        {
            let (format, steps) = (self.format, &mut self.steps);
            step(&mut Writer { format, out, steps });
        }
        self.steps.is_empty()
    }
}

impl Writer<'_> {
    fn json(&mut self, text: &str) {
        if self.format == Format::Json {
            self.out.extend_from_slice(text.as_bytes());
        }
    }

    /// The step runs after those that are pushed later.
    fn push(&mut self, step: impl FnOnce(&mut Writer<'_>) + Send + 'static) {
        self.steps.push(Box::new(step));
    }

    fn json_name(&mut self, key: Key) {
        for text in ["\"", key.name, "\":"] {
            self.json(text);
        }
    }

    fn item(&mut self, key: Key, item: impl Item, length: usize) {
        if self.format == Format::Protobuf {
            for number in [key.tag << 3 | 2, length] {
                prost::encode_length_delimiter(number, self.out).expect("a vector grows");
            }
        }
        item.write(length, self);
    }

    fn items<I: Item>(&mut self, key: Key, mut items: std::vec::IntoIter<I>, mut separator: &str) {
        let mut written = 0;
        while let Some(item) = items.next() {
            self.json(std::mem::replace(&mut separator, ","));
            let length = item.length();
            written += 1 + length;
            if written > STEP_BYTES {
                self.push(move |writer| writer.items(key, items, ","));
                return self.item(key, item, length);
            }
            self.item(key, item, length);
        }
        self.json("]");
    }

    fn value(&mut self, mut bytes: Bytes) {
        let part = bytes.split_to(bytes.len().min(STEP_BYTES));
        match self.format {
            Format::Protobuf => self.out.extend_from_slice(&part),
            Format::Json => self.json(&BASE64_STANDARD.encode(part)),
        }
        match bytes.is_empty() {
            true => self.json("\""),
            false => self.push(|writer| writer.value(bytes)),
        }
    }
}

pub(super) fn field(key: Key, item: impl Item) -> Step {
    Box::new(move |writer| {
        writer.json_name(key);
        let length = item.length();
        writer.item(key, item, length);
    })
}

pub(super) fn json_field(key: Key, value: Vec<u8>) -> Step {
    Box::new(move |writer| {
        writer.json_name(key);
        writer.out.extend(value);
    })
}

pub(super) fn list(key: Key, items: Vec<impl Item>) -> Step {
    Box::new(move |writer| {
        writer.json_name(key);
        writer.json("[");
        writer.items(key, items.into_iter(), "");
    })
}

impl Item for Bytes {
    fn length(&self) -> usize {
        self.len()
    }

    fn write(self, _: usize, writer: &mut Writer<'_>) {
        writer.json("\"");
        writer.value(self);
    }
}

impl<M: Shape> Item for M {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn write(mut self, length: usize, writer: &mut Writer<'_>) {
        let fields = match length > STEP_BYTES {
            true => self.defer_fields(writer.format),
            false => Vec::new(),
        };
        match writer.format {
            Format::Protobuf => self.encode(writer.out).expect("a vector grows"),
            Format::Json => self.write_json(writer.out),
        }
        if fields.is_empty() {
            return;
        }
        if writer.format == Format::Json {
            // Reopens the object, which is empty.
            writer.out.pop();
        }
        let mut following = "}";
        for field in fields.into_iter().rev() {
            writer.push(move |writer| writer.json(following));
            writer.steps.push(field);
            following = ",";
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::*;

    /// Checks that the pieces are small, and together mean the same as the message encoded whole.
    fn check<M: Shape + Clone>(message: &M) {
        for format in [Format::Protobuf, Format::Json] {
            let mut encoding = Encoding::new(format, message.clone(), message.encoded_len());
            let (mut all, mut is_complete) = (Vec::new(), false);
            while !is_complete {
                let mut piece = Vec::new();
                is_complete = encoding.write(&mut piece, 1);
                assert!(piece.len() <= 8 * STEP_BYTES);
                all.append(&mut piece);
            }
            assert_eq!(all.len(), format.encode(message).len());
            if format == Format::Json {
                let mut whole = Vec::new();
                message.write_json(&mut whole);
                assert!(all == whole, "the order of the fields differs");
            }
            let decoded: M = format.decode(all.into()).unwrap();
            assert_eq!(decoded.encode_to_vec(), message.encode_to_vec());
        }
    }

    fn pairs(sizes: impl IntoIterator<Item = usize>) -> Vec<KeyValue> {
        let pair = |size| KeyValue {
            key: format!("key/{size}").into(),
            value: (0..=250).cycle().take(size).collect(),
            version: i64::from(size % 2 == 0),
            ..KeyValue::default()
        };
        sizes.into_iter().map(pair).collect()
    }

    #[test]
    fn a_message_in_pieces_equals_the_whole_message() {
        let range = |kvs| RangeResponse {
            kvs,
            count: 7,
            ..RangeResponse::default()
        };
        check(&Empty {});
        check(&range(pairs([1])));
        check(&range(pairs((0..3_000).map(|size| size % 40))));
        let large = range(pairs((STEP_BYTES - 20..STEP_BYTES + 2).chain([
            0,
            100_000,
            2 * STEP_BYTES,
        ])));
        let op = ResponseOp {
            response_range: Some(large),
            ..ResponseOp::default()
        };
        check(&TxnResponse {
            header: Some(ResponseHeader::default()),
            succeeded: false,
            responses: vec![op.clone(), ResponseOp::default(), op],
        });
        check(&LeaseTimeToLiveResponse {
            keys: pairs([1, 70_000, 5])
                .into_iter()
                .map(|pair| pair.value)
                .collect(),
            ..LeaseTimeToLiveResponse::default()
        });
    }
}
