//! A connection to an etcd server that multiplexes gRPC calls over HTTP/2 streams.
//!
//! gRPC is implemented directly on HTTP/2 to keep the client's cost per operation close to that of
//! the ZooKeeper protocol. Calls have no individual deadline; the caller limits the total time.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, Request, Uri, Version};
use prost::Message;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::error::WrongAnswer;

/// The HTTP/2 flow-control window, larger than the data that a benchmark ever has in flight.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// The size of the gRPC message prefix: a compression flag and the message length.
const PREFIX_BYTES: usize = 5;

#[derive(Debug)]
pub(crate) struct Channel {
    sender: SendRequest<Bytes>,
    server: SocketAddr,
    driver: JoinHandle<()>,
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Channel {
    pub(crate) async fn connect(server: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(server).await;
        let stream = stream.with_context(|| format!("cannot connect to {server}"))?;
        stream.set_nodelay(true)?;
        let (sender, connection) = Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .enable_push(false)
            .handshake(stream)
            .await
            .context("connecting to etcd")?;
        // A connection error is also returned by every call, so it can be dropped here.
        let driver = tokio::spawn(async move { drop(connection.await) });
        Ok(Self {
            sender,
            server,
            driver,
        })
    }

    /// Sends a request, such as a `PutRequest` to `KV/Put`, and returns the reply if etcd reports
    /// success.
    pub(crate) async fn call<T: Message + Default>(
        &self,
        method: &'static str,
        request: &impl Message,
    ) -> Result<T> {
        let called = self.call_raw(method, framed(request)).await;
        let reply = called.with_context(|| format!("etcd's {method}"))?;
        Ok(T::decode(message(&reply)?)?)
    }

    async fn call_raw(&self, method: &'static str, request: Bytes) -> Result<BytesMut> {
        let (response, _) = self.send(method, request, true).await?;
        let (head, mut body) = response.await?.into_parts();
        let mut reply = BytesMut::new();
        while let Some(part) = body.data().await {
            let part = part?;
            let _ = body.flow_control().release_capacity(part.len());
            reply.extend_from_slice(&part);
        }
        // A call that is rejected immediately has no trailers; its status is in the headers.
        check_status(&body.trailers().await?.unwrap_or(head.headers))?;
        Ok(reply)
    }

    /// Makes a call that must succeed, and drops its response as it arrives.
    pub(crate) async fn discard(&self, method: &'static str, request: &impl Message) -> Result<()> {
        let (head, mut body) = self.begin(method, request).await?.await?.into_parts();
        while let Some(part) = body.data().await {
            body.flow_control().release_capacity(part?.len())?;
        }
        check_status(&body.trailers().await?.unwrap_or(head.headers))
    }

    /// Sends a call's only request, and leaves its response to the caller.
    pub(crate) async fn begin(
        &self,
        method: &'static str,
        request: &impl Message,
    ) -> Result<ResponseFuture> {
        Ok(self.send(method, framed(request), true).await?.0)
    }

    /// Sends the first request of a stream, such as a `WatchRequest`, which stays open.
    pub(crate) async fn stream(
        &self,
        method: &'static str,
        request: &impl Message,
    ) -> Result<Messages> {
        let (response, requests) = self.send(method, framed(request), false).await?;
        Ok(Messages {
            body: response.await?.into_body(),
            input: BytesMut::new(),
            requests,
        })
    }

    async fn send(
        &self,
        method: &'static str,
        request: Bytes,
        is_all: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>)> {
        let uri = Uri::builder()
            .scheme("http")
            .authority(self.server.to_string())
            .path_and_query(method);
        let head = Request::post(uri.build()?)
            .version(Version::HTTP_2)
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(())?;
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut stream) = sender.send_request(head, false)?;
        stream.send_data(request, is_all)?;
        Ok((response, stream))
    }
}

/// The messages that the server sends on a stream.
pub(crate) struct Messages {
    body: RecvStream,
    input: BytesMut,
    /// The request side. Closing it makes the server end the stream.
    requests: SendStream<Bytes>,
}

impl Messages {
    /// Queues a further request, whether or not the server has read the earlier ones.
    pub(crate) fn send(&mut self, request: &impl Message) -> Result<()> {
        Ok(self.requests.send_data(framed(request), false)?)
    }

    pub(crate) async fn next<T: Message + Default>(&mut self) -> Result<T> {
        loop {
            if let Some([0, length @ ..]) = self.input.first_chunk::<PREFIX_BYTES>() {
                let end = PREFIX_BYTES + u32::from_be_bytes(*length) as usize;
                if self.input.len() >= end {
                    return Ok(T::decode(message(&self.input.split_to(end))?)?);
                }
            }
            let part = self.body.data().await;
            let part = part.context("etcd has ended a stream")??;
            let _ = self.body.flow_control().release_capacity(part.len());
            self.input.extend_from_slice(&part);
        }
    }
}

/// Encodes a message with the gRPC prefix.
fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("requests are far below 4 GiB"));
    message.encode(&mut out).expect("there is room for it");
    out.freeze()
}

/// Strips the gRPC prefix from a reply, which must hold exactly one uncompressed message.
fn message(reply: &[u8]) -> Result<&[u8], WrongAnswer> {
    match reply.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, length @ ..], message))
            if u32::from_be_bytes(*length) as usize == message.len() =>
        {
            Ok(message)
        }
        _ => Err(WrongAnswer(
            "etcd's reply is compressed, or not as long as it announces".to_owned(),
        )),
    }
}

fn check_status(headers: &HeaderMap) -> Result<()> {
    let text = |name| {
        let value = headers.get(name);
        value.map_or("none", |value| value.to_str().unwrap_or("?"))
    };
    let (status, message) = (text("grpc-status"), text("grpc-message"));
    ensure!(status == "0", "refused: gRPC status {status}, {message}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_must_be_one_uncompressed_message_of_the_declared_length() {
        assert_eq!(message(b"\0\0\0\0\x02ab").unwrap(), b"ab");
        for wrong in [&b"\0\0\0"[..], b"\0\0\0\0\x02a", b"\0\0\0\0\x02abc"] {
            assert!(message(wrong).is_err());
        }
        assert!(message(b"\x01\0\0\0\x02ab").is_err());
    }

    #[test]
    fn only_status_0_is_success() {
        let with = |status: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-status", http::HeaderValue::from_static(status));
            check_status(&headers).is_ok()
        };
        assert!(with("0"));
        assert!(!with("14"));
        assert!(check_status(&HeaderMap::new()).is_err());
    }
}
