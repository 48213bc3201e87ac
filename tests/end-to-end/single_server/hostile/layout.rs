//! Where each field of a request lies in its frame.
//!
//! Read off the protocol crate's own records, through serde: a field that is added to one of them is
//! in the layout by itself, and so is spoilt by every case that [`super::spoil`] derives. A kind of
//! request that is added does not compile here until somebody says what it is made of.

use quorate_protocol::multi::{MultiOp, ReadOp};
use quorate_protocol::{OpCode, Request};
use serde::Serialize;
use serde::ser::{self, Impossible};
use serde_json::Error;

/// The header in front of every request: xid and operation.
pub(super) const HEADER_BYTES: usize = 8;

/// One field: what it is called, where it begins in the body (header included), what it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) at: usize,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    Byte,
    Int,
    Long,
    /// A length and so many bytes of text.
    Text {
        bytes: usize,
        nullable: bool,
    },
    /// A length and so many bytes of anything.
    Buffer {
        bytes: usize,
        nullable: bool,
    },
    /// A length of -1, of something that could be there.
    Null,
    /// A count; the elements are fields of their own.
    Count(usize),
}

/// All fields of a request, in their order.
pub(super) fn layout(request: &Request) -> Vec<Field> {
    let mut recorder = Recorder::default();
    match request {
        Request::Create(r) | Request::Create2(r) | Request::CreateContainer(r) => recorder.add(r),
        Request::CreateTtl(r) => recorder.add(r),
        Request::Delete(r) => recorder.add(r),
        Request::SetData(r) => recorder.add(r),
        Request::SetAcl(r) => recorder.add(r),
        Request::Check(r) => recorder.add(r),
        Request::Multi(ops) => {
            for op in ops {
                recorder.add_multi_header();
                match op {
                    MultiOp::Create(r) | MultiOp::Create2(r) | MultiOp::CreateContainer(r) => {
                        recorder.add(r);
                    }
                    MultiOp::CreateTtl(r) => recorder.add(r),
                    MultiOp::Delete(r) => recorder.add(r),
                    MultiOp::SetData(r) => recorder.add(r),
                    MultiOp::Check(r) => recorder.add(r),
                    MultiOp::Extended(r) => recorder.add(r),
                }
            }
            recorder.add_multi_header();
        }
        Request::MultiRead(ops) => {
            for op in ops {
                recorder.add_multi_header();
                match op {
                    ReadOp::GetData(r)
                    | ReadOp::GetChildren(r)
                    | ReadOp::Exists(r)
                    | ReadOp::GetChildren2(r) => recorder.add(r),
                    ReadOp::Extended(r) => recorder.add(r),
                }
            }
            recorder.add_multi_header();
        }
        Request::Exists(r)
        | Request::GetData(r)
        | Request::GetChildren(r)
        | Request::GetChildren2(r) => recorder.add(r),
        Request::GetAcl(r) | Request::GetAllChildrenNumber(r) | Request::Sync(r) => {
            recorder.add(r);
        }
        Request::GetEphemerals(r) => recorder.add(r),
        Request::Reconfig(r) => recorder.add(r),
        Request::CheckWatches(r) | Request::RemoveWatches(r) => recorder.add(r),
        Request::SetWatches(r) => recorder.add(r),
        Request::SetWatches2(r) => recorder.add(r),
        Request::AddWatch(r) => recorder.add(r),
        Request::Auth(r) => recorder.add(r),
        Request::Sasl(r) => recorder.add(r),
        Request::ExtendedWrite(r) => recorder.add(r),
        Request::ExtendedRead(r) => recorder.add(r),
        Request::Ping | Request::PingWithQuestion | Request::WhoAmI | Request::CloseSession => {}
    }
    recorder.fields
}

/// Whether the operation has anything to spoil behind its header.
pub(super) fn has_fields(op: OpCode) -> bool {
    !matches!(op, OpCode::Ping | OpCode::WhoAmI | OpCode::CloseSession)
}

/// A serde serializer that writes down where things would be.
struct Recorder {
    at: usize,
    path: Vec<String>,
    nullable: bool,
    fields: Vec<Field>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            at: HEADER_BYTES,
            path: Vec::new(),
            nullable: false,
            fields: Vec::new(),
        }
    }
}

impl Recorder {
    fn add<T: Serialize>(&mut self, record: &T) {
        record
            .serialize(self)
            .expect("records are made of what jute has");
    }

    /// In front of every operation of a multi, and behind the last.
    fn add_multi_header(&mut self) {
        for (name, kind, bytes) in [
            ("type", Kind::Int, 4),
            ("done", Kind::Bool, 1),
            ("err", Kind::Int, 4),
        ] {
            self.path.push(name.to_owned());
            self.note(kind, bytes);
            self.path.pop();
        }
    }

    fn note(&mut self, kind: Kind, bytes: usize) {
        self.fields.push(Field {
            name: self.path.join("."),
            at: self.at,
            kind,
        });
        self.at += bytes;
    }
}

/// Where the records end: what a caller compares with the length of the encoded request.
pub(super) fn end(fields: &[Field]) -> usize {
    fields.last().map_or(HEADER_BYTES, |last| {
        last.at
            + match last.kind {
                Kind::Bool | Kind::Byte => 1,
                Kind::Int | Kind::Null | Kind::Count(_) => 4,
                Kind::Long => 8,
                Kind::Text { bytes, .. } | Kind::Buffer { bytes, .. } => 4 + bytes,
            }
    })
}

/// Jute has no notation for this.
fn no_jute<T>(what: &str) -> Result<T, Error> {
    Err(ser::Error::custom(what))
}

macro_rules! unsupported {
    ($($method:ident($($type:ty),*) -> $made:ty;)*) => {
        $(fn $method(self, $(_: $type),*) -> Result<$made, Error> {
            no_jute(stringify!($method))
        })*
    };
}

impl ser::Serializer for &mut Recorder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Impossible<(), Error>;
    type SerializeTupleVariant = Impossible<(), Error>;
    type SerializeMap = Impossible<(), Error>;
    type SerializeStruct = Self;
    type SerializeStructVariant = Impossible<(), Error>;

    fn serialize_bool(self, _: bool) -> Result<(), Error> {
        self.note(Kind::Bool, 1);
        Ok(())
    }

    fn serialize_i32(self, _: i32) -> Result<(), Error> {
        self.note(Kind::Int, 4);
        Ok(())
    }

    fn serialize_i64(self, _: i64) -> Result<(), Error> {
        self.note(Kind::Long, 8);
        Ok(())
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        let nullable = std::mem::take(&mut self.nullable);
        let bytes = text.len();
        self.note(Kind::Text { bytes, nullable }, 4 + bytes);
        Ok(())
    }

    fn serialize_bytes(self, data: &[u8]) -> Result<(), Error> {
        let nullable = std::mem::take(&mut self.nullable);
        let bytes = data.len();
        self.note(Kind::Buffer { bytes, nullable }, 4 + bytes);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.note(Kind::Null, 4);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.nullable = true;
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Error> {
        let length = length.expect("a list has its length");
        self.note(Kind::Count(length), 4);
        Ok(self)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        record: &T,
    ) -> Result<(), Error> {
        // Which of the extensions it is stands in the header.
        record.serialize(self)
    }

    fn serialize_u8(self, _: u8) -> Result<(), Error> {
        self.note(Kind::Byte, 1);
        Ok(())
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    unsupported! {
        serialize_i8(i8) -> ();
        serialize_i16(i16) -> ();
        serialize_u16(u16) -> ();
        serialize_u32(u32) -> ();
        serialize_u64(u64) -> ();
        serialize_f32(f32) -> ();
        serialize_f64(f64) -> ();
        serialize_char(char) -> ();
        serialize_unit() -> ();
        serialize_unit_struct(&'static str) -> ();
        serialize_unit_variant(&'static str, u32, &'static str) -> ();
        serialize_map(Option<usize>) -> Self::SerializeMap;
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeTupleStruct;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeTupleVariant;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self::SerializeStructVariant;
    }
}

impl ser::SerializeStruct for &mut Recorder {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.path.push(name.to_owned());
        let result = value.serialize(&mut **self);
        self.path.pop();
        result
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

impl ser::SerializeTuple for &mut Recorder {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

impl ser::SerializeSeq for &mut Recorder {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}
