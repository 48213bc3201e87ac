//! The messages that servers send each other, apart from those that `PeerRequest` encodes.
//!
//! A message travels as a name and a body (see `peers/extra.rs`). The names of messages and of their fields are part of the
//! peer protocol; [`Message`] itself is free to change.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Health;
use super::large_packets::Echo;
use super::vitals::Vitals;
use crate::locks::HistoryQuery;
use crate::peers::{ExtraRequest, ExtraResponse, PeerError, Peers, ServiceError};

/// Declares each message once, as `Variant(Body) = "name on the wire"`.
macro_rules! messages {
    ($($(#[$doc:meta])* $variant:ident($body:ty) = $name:literal,)*) => {
        /// A request to a peer. It serializes as its body alone.
        #[derive(Serialize)]
        #[serde(untagged)]
        pub(crate) enum Message {
            $($(#[$doc])* $variant($body),)*
        }

        impl Message {
            fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => $name,)*
                }
            }

            fn decode(request: &ExtraRequest) -> Result<Self, ServiceError> {
                match request.name() {
                    $($name => request.decode().map(Self::$variant),)*
                    _ => Err(request.unknown()),
                }
            }
        }
    };
}

messages! {
    /// The sender's vitals. The response has the receiver's.
    Vitals(Vitals) = "vitals",
    /// Padding that the receiver sends back, to test a link with large packets.
    Echo(Echo) = "echo",
    /// The response is the current term if the receiver admits clients and has just finished a probe.
    CanServe(NoFields) = "can-serve",
    /// Whether the receiver has clients that write interactively.
    Writers(NoFields) = "writers",
    /// The receiver's busiest clients and namespaces.
    Usage(NoFields) = "usage",
    /// The receiver's history of lock holders.
    LockHistory(HistoryQuery) = "lock_history",
}

/// An empty body. It is encoded as a map, so that a later release can add fields.
#[derive(Serialize, Deserialize)]
pub(crate) struct NoFields {}

/// Serves the messages that concern higher layers.
pub(crate) type Handler =
    Box<dyn Fn(Message) -> BoxFuture<'static, Result<ExtraResponse, ServiceError>> + Send + Sync>;

impl Message {
    /// Sends the message and decodes the response. A server that does not know the message causes [`PeerError::Failed`].
    pub(super) async fn send<A: DeserializeOwned>(
        &self,
        peers: &Peers,
        server: u64,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        peers.ask_extra(server, self.name(), self, timeout).await
    }

    /// Returns the error for a message that has no handler.
    pub(crate) fn unhandled(&self) -> ServiceError {
        ServiceError(format!("unknown request {:?}", self.name()))
    }
}

impl Health {
    /// Sets the handler for the peers' messages. Only the first call has an effect.
    pub(crate) fn set_message_handler(&self, handler: Handler) {
        self.message_handler.set(handler).ok();
    }

    pub(crate) async fn serve_message(
        &self,
        from: u64,
        request: ExtraRequest,
    ) -> Result<ExtraResponse, ServiceError> {
        match Message::decode(&request)? {
            Message::Vitals(vitals) => ExtraResponse::new(&self.answer_vitals(from, vitals)),
            Message::Echo(echo) => ExtraResponse::new(&echo),
            message => match self.message_handler.get() {
                Some(handler) => handler(message).await,
                None => Err(message.unhandled()),
            },
        }
    }

    /// Sends a message to every other member. The response is `None` from one that is down or does not know the message.
    pub(crate) async fn broadcast<A: DeserializeOwned>(
        &self,
        message: Message,
        timeout: Duration,
    ) -> Vec<(u64, Option<A>)> {
        let message = &message;
        let send = |server| async move {
            let response = message.send(&self.peers, server, timeout);
            (server, response.await.ok())
        };
        let responses: Vec<_> = self.raft.view().others().into_iter().map(send).collect();
        join_all(responses).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY_MAP: &[u8] = b"\x80";

    /// Decodes a request, and returns the message and its body as this server would send it.
    fn round_trip(name: &str, body: &'static [u8]) -> (Message, Vec<u8>) {
        let message = Message::decode(&ExtraRequest::new(name, body)).unwrap();
        assert_eq!(message.name(), name);
        let body = rmp_serde::to_vec_named(&message).unwrap();
        (message, body)
    }

    #[test]
    fn messages_keep_their_wire_names_and_bodies() {
        let echo = b"\x81\xa7padding\xc4\x02\x01\x02";
        let query = b"\x83\xa4path\xa2/a\xa8since_ms\x07\xa8until_ms\xc0";
        let pinned: [(Message, &str, &[u8]); 5] = [
            (
                Message::Echo(rmp_serde::from_slice(echo).unwrap()),
                "echo",
                echo,
            ),
            (Message::CanServe(NoFields {}), "can-serve", EMPTY_MAP),
            (Message::Writers(NoFields {}), "writers", EMPTY_MAP),
            (Message::Usage(NoFields {}), "usage", EMPTY_MAP),
            (
                Message::LockHistory(HistoryQuery::new("/a", Some(7), None)),
                "lock_history",
                query,
            ),
        ];
        for (message, name, body) in pinned {
            assert_eq!(message.name(), name);
            assert_eq!(round_trip(name, body).1, body, "{name}");
        }
        let (message, body) = round_trip("vitals", EMPTY_MAP);
        assert!(matches!(message, Message::Vitals(_)));
        assert_eq!(body, rmp_serde::to_vec_named(&Vitals::default()).unwrap());
    }

    #[test]
    fn unknown_fields_are_ignored_and_unknown_names_rejected() {
        assert_eq!(round_trip("usage", b"\x81\xa5later\x01").1, EMPTY_MAP);
        assert!(Message::decode(&ExtraRequest::new("later", EMPTY_MAP)).is_err());
    }
}
