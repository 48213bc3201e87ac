//! The messages of etcd's API, as Protocol Buffers and as the JSON of its gateway.
//!
//! Messages of one shape share a type, and a `oneof` is written as optional fields: on the wire that is the same.

mod json;
mod measure;
mod messages;
mod pieces;
mod shape;

use bytes::Bytes;
use tonic::Status;

pub use self::json::Json;
pub(crate) use self::measure::first_json_object;
pub use self::messages::*;
pub(crate) use self::pieces::{Encoding, STEP_BYTES};
pub(crate) use self::shape::Shape;

/// Any of them.
pub trait Message: prost::Message + Json + Default + 'static {}

impl<T: prost::Message + Json + Default + 'static> Message for T {}

/// How the messages of a call are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Protobuf,
    Json,
}

impl Format {
    /// Estimates the memory that [`Self::decode`] would allocate, without allocating any.
    pub(crate) fn decoded_bytes<M: Shape>(self, bytes: &[u8]) -> Result<usize, Status> {
        match self {
            Self::Protobuf => measure::protobuf::<M>(bytes, 0)
                .ok_or_else(|| malformed("a field is truncated, invalid or nested too deeply")),
            Self::Json => Ok(measure::json(bytes)),
        }
    }

    pub(crate) fn decode<M: Message>(self, bytes: Bytes) -> Result<M, Status> {
        let decoded = match self {
            Self::Protobuf => M::decode(bytes).map_err(|error| error.to_string()),
            Self::Json => json::decode(&bytes),
        };
        decoded.map_err(|why| malformed(&why))
    }

    pub(crate) fn encode(self, message: &impl Message) -> Bytes {
        match self {
            Self::Protobuf => message.encode_to_vec().into(),
            Self::Json => message.to_json(&[]).unwrap_or_default().to_string().into(),
        }
    }
}

fn malformed(why: &str) -> Status {
    Status::invalid_argument(format!("the request is malformed: {why}"))
}
