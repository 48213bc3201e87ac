//! Internal to Quorate: the ZooKeeper client wire protocol (encoding, framing and records), without I/O.
//!
//! Start with [`frame::FrameCodec`] to split a byte stream into frames and [`handshake`] for the
//! first frame in each direction. Every later frame is a [`RequestHeader`] and a [`Request`], or a
//! [`ReplyHeader`] and a [`Response`] or [`WatcherEvent`]. To talk to a server, use the
//! `quorate-client` crate instead.
//!
//! Jute, ZooKeeper's encoding, is implemented as a serde format ([`jute`]). The records
//! ([`request`], [`response`], [`multi`], [`event`], [`handshake`]) are built on serde, which lets
//! servers also exchange them as MessagePack. [`types`] has the value types, such as validated
//! paths and ACLs. The crate uses no runtime, socket, file, clock or random source.
//!
//! Input is treated as untrusted: decoding never panics, never allocates from an unchecked count,
//! and reports problems as [`jute::Error`].

#![warn(missing_docs)]

pub mod error_code;
pub mod event;
pub mod extension;
pub mod frame;
pub mod handshake;
pub mod header;
#[doc(hidden)]
pub mod internal;
pub mod jute;
pub mod multi;
pub mod op;
pub mod request;
pub mod response;
pub mod sasl;
pub mod types;

pub use error_code::ErrorCode;
pub use event::{EventType, WatcherEvent};
pub use header::{ReplyHeader, RequestHeader};
pub use op::OpCode;
pub use request::Request;
pub use response::Response;
pub use types::{
    Acl, AclEntry, CreateMode, Id, Password, PathError, Perms, SessionId, Stat, Xid, ZnodePath,
    Zxid, digest_id,
};
