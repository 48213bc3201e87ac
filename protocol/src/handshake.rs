//! The first frame in each direction, which has no header.
//!
//! The trailing read-only byte is a later addition to the protocol. Old clients omit it, and some
//! check the length of the response, so the response has the byte only if the request did.

use std::fmt;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::jute;
use crate::types::{Password, SessionId, Zxid};

/// Opens a connection, for a new session or to resume one. `Debug` does not show the password.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectRequest {
    /// Always 0; ZooKeeper ignores it.
    pub protocol_version: i32,
    /// The highest zxid the client has seen; 0 for a new client.
    pub last_zxid_seen: Zxid,
    /// The requested session timeout in milliseconds. The response has the granted one.
    pub timeout_ms: i32,
    /// The session to resume; `None` (0 on the wire) asks for a new one.
    pub session_id: Option<SessionId>,
    /// The password as sent: any length, or null. It resumes a session only if it matches the 16
    /// bytes that the server issued.
    pub password: Option<bytes::Bytes>,
    /// Whether the client accepts a read-only server; `None` if the byte was omitted.
    pub read_only: Option<bool>,
}

impl fmt::Debug for ConnectRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectRequest")
            .field("protocol_version", &self.protocol_version)
            .field("last_zxid_seen", &self.last_zxid_seen)
            .field("timeout_ms", &self.timeout_ms)
            .field("session_id", &self.session_id)
            .field("read_only", &self.read_only)
            .finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
struct RequestRecord {
    protocol_version: i32,
    last_zxid_seen: Zxid,
    timeout_ms: i32,
    session_id: i64,
    password: Option<bytes::Bytes>,
}

impl ConnectRequest {
    /// Decodes the body of the first frame.
    ///
    /// # Errors
    ///
    /// Any [`jute::Error`]. A server then closes the connection without responding.
    pub fn decode(mut body: &[u8]) -> Result<Self, jute::Error> {
        let record: RequestRecord = jute::decode_next(&mut body)?;
        Ok(Self {
            protocol_version: record.protocol_version,
            last_zxid_seen: record.last_zxid_seen,
            timeout_ms: record.timeout_ms,
            session_id: SessionId::new(record.session_id),
            password: record.password,
            read_only: body.first().map(|byte| *byte != 0),
        })
    }

    /// Appends the body of the first frame.
    ///
    /// # Errors
    ///
    /// [`jute::Error::TooLong`] if the password is too long for a frame.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), jute::Error> {
        let record = RequestRecord {
            protocol_version: self.protocol_version,
            last_zxid_seen: self.last_zxid_seen,
            timeout_ms: self.timeout_ms,
            session_id: self.session_id.map_or(0, SessionId::get),
            password: self.password.clone(),
        };
        jute::encode(&record, out)?;
        if let Some(read_only) = self.read_only {
            out.put_u8(u8::from(read_only));
        }
        Ok(())
    }
}

/// The server's response to a [`ConnectRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// 0, whatever the client sent.
    pub protocol_version: i32,
    /// The granted session timeout in milliseconds; 0 means that the session is unknown or has
    /// expired.
    pub timeout_ms: i32,
    /// The session granted; `None` (0 on the wire) when there is none.
    pub session_id: Option<SessionId>,
    /// The password that resumes the session on another connection.
    pub password: Password,
    /// Whether the server is read-only; `Some` only if the request had the read-only byte.
    pub read_only: Option<bool>,
}

#[derive(Serialize, Deserialize)]
struct ResponseRecord {
    protocol_version: i32,
    timeout_ms: i32,
    session_id: i64,
    password: Password,
}

impl ConnectResponse {
    /// Creates the response for an unknown or expired session, or a wrong password. Client
    /// libraries check different fields, so every field signals the expiry.
    pub fn expired(read_only: Option<bool>) -> Self {
        Self {
            protocol_version: 0,
            timeout_ms: 0,
            session_id: None,
            password: Password::default(),
            read_only: read_only.map(|_| false),
        }
    }

    /// Appends the body: 36 bytes, or 37 with the read-only byte.
    ///
    /// # Errors
    ///
    /// None in practice: every field has a fixed length.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), jute::Error> {
        let record = ResponseRecord {
            protocol_version: self.protocol_version,
            timeout_ms: self.timeout_ms,
            session_id: self.session_id.map_or(0, SessionId::get),
            password: self.password,
        };
        jute::encode(&record, out)?;
        if let Some(read_only) = self.read_only {
            out.put_u8(u8::from(read_only));
        }
        Ok(())
    }

    /// Decodes the body of the server's first frame.
    ///
    /// # Errors
    ///
    /// Any [`jute::Error`], among them a password that is not 16 bytes long.
    pub fn decode(mut body: &[u8]) -> Result<Self, jute::Error> {
        let record: ResponseRecord = jute::decode_next(&mut body)?;
        Ok(Self {
            protocol_version: record.protocol_version,
            timeout_ms: record.timeout_ms,
            session_id: SessionId::new(record.session_id),
            password: record.password,
            read_only: body.first().map(|byte| *byte != 0),
        })
    }
}
