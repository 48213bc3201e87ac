//! Requests between servers that [`PeerRequest`](super::PeerRequest) has no variant for.
//!
//! Such a request is sent as a name and a body, so that its types can belong to a higher layer: see
//! `health/messages.rs`. Bodies and responses are encoded with field names, so a later version can add a
//! field with `#[serde(default)]`. The request travels in an ordinary request frame: a server that does not know it responds
//! with an error and keeps the connection.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::wire::{self, Frame, Kind};
use super::{PeerError, Peers, ServiceError};

/// The body of the frame, encoded like a variant of `PeerRequest`. The variant's name is sent, so it must not change.
#[derive(Serialize, Deserialize)]
enum Envelope {
    Extra { name: String, body: Bytes },
}

/// A named request from [`Peers::ask_extra`], for [`Service::answer_extra`](super::Service::answer_extra).
pub struct ExtraRequest {
    name: String,
    body: Bytes,
}

/// An encoded response to an [`ExtraRequest`].
pub struct ExtraResponse(pub(super) Bytes);

impl ExtraRequest {
    #[cfg(test)]
    pub(crate) fn new(name: &str, body: &'static [u8]) -> Self {
        let (name, body) = (name.to_owned(), Bytes::from_static(body));
        Self { name, body }
    }

    pub(super) fn from_frame(frame: &Frame) -> Option<Self> {
        let Envelope::Extra { name, body } = frame.decode().ok()?;
        Some(Self { name, body })
    }

    /// Returns the name that identifies the type of the request.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Decodes the request.
    ///
    /// # Errors
    ///
    /// [`ServiceError`]: the request is not a valid `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, ServiceError> {
        wire::decode(&self.body).map_err(|error| ServiceError(error.to_string()))
    }

    /// Returns the error for a name that this server does not know.
    pub fn unknown(&self) -> ServiceError {
        ServiceError(format!("unknown request {:?}", self.name))
    }
}

impl ExtraResponse {
    /// Encodes a response.
    ///
    /// # Errors
    ///
    /// [`ServiceError`]: `response` cannot be serialized.
    pub fn new(response: &impl Serialize) -> Result<Self, ServiceError> {
        let body = rmp_serde::to_vec_named(response);
        let body = body.map_err(|error| ServiceError(error.to_string()))?;
        Ok(Self(body.into()))
    }
}

/// Omits the body, which may be secret.
impl fmt::Debug for ExtraRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "ExtraRequest({:?}, {} bytes)",
            self.name,
            self.body.len()
        )
    }
}

/// Omits the body, which may be secret.
impl fmt::Debug for ExtraResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ExtraResponse({} bytes)", self.0.len())
    }
}

impl Peers {
    /// Sends a named request on the control lane, and decodes the response.
    ///
    /// # Errors
    ///
    /// [`PeerError`], after `timeout` at the latest. A server that does not know `name` causes [`PeerError::Failed`].
    pub(crate) async fn ask_extra<A: DeserializeOwned>(
        &self,
        server: u64,
        name: &str,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        let lost = |reason: String| PeerError::Lost { server, reason };
        let body = rmp_serde::to_vec_named(request).map_err(|error| lost(error.to_string()))?;
        let envelope = Envelope::Extra {
            name: name.to_owned(),
            body: body.into(),
        };
        let response: Bytes = self
            .request(server, Kind::Request, &envelope, Kind::Response, timeout)
            .await?;
        wire::decode(&response).map_err(|error| lost(error.to_string()))
    }
}
