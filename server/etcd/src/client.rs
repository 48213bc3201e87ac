//! Just enough of a client for the command line: one connection, to etcd or to Quorate. Nothing is repeated.

mod deferred;

use std::io::{self, Cursor};
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use http::uri::{PathAndQuery, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_server::system::network::Stream;
use quorate_server::system::network::tls::{ClientConfig, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::{Ascii, MetadataValue};
pub use tonic::{Code, Status};
use tonic::{Request, Streaming};

use self::deferred::Deferred;
use crate::wire::{AuthenticateRequest, AuthenticateResponse, Format, Message};

/// A server that is silent for so long is pinged, and has as long to answer. etcd allows one in five seconds.
const PING: Duration = Duration::from_secs(15);
/// The largest window that HTTP/2 allows. h2 closes a connection whose unread small frames, such as watch events, weigh
/// more than half of the connection's window. The window of each stream still limits the memory.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// Most messages are small. Requests go out in pieces of the second size.
const BUFFER_BYTES: usize = 256;
const PIECE_BYTES: usize = 32 << 10;

#[derive(Clone)]
pub struct Client {
    grpc: Grpc<Connection>,
    token: Option<MetadataValue<Ascii>>,
}

/// What a server sends on a stream.
pub struct Responses<A>(Streaming<Bytes>, PhantomData<A>);

#[derive(Clone)]
struct Connection(SendRequest<Body>);

impl GrpcService<Body> for Connection {
    type ResponseBody = Incoming;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<http::Response<Incoming>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

impl Client {
    /// `address` is `host:port`. With `tls`, the server's certificate has to be for the name given, or else the host.
    ///
    /// # Errors
    ///
    /// It cannot be reached, or TLS is not agreed on.
    pub async fn connect(
        address: &str,
        tls: Option<(Arc<ClientConfig>, Option<ServerName<'static>>)>,
    ) -> io::Result<Self> {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let origin: Uri = format!("{scheme}://{address}")
            .parse()
            .map_err(io::Error::other)?;
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        let stream = Stream::Tcp(tcp);
        if let Some((config, name)) = tls {
            let host = origin
                .host()
                .unwrap_or_default()
                .trim_matches(['[', ']'])
                .to_owned();
            let name = name
                .map_or_else(|| ServerName::try_from(host), Ok)
                .map_err(io::Error::other)?;
            let mut config = Arc::unwrap_or_clone(config);
            config.alpn_protocols = vec![b"h2".to_vec()];
            let stream = stream.connect_tls(Arc::new(config), name).await?;
            return Self::once_accepted(stream, origin).await;
        }
        Self::over(stream, origin).await
    }

    /// Waits for the server's first bytes. In TLS 1.3, the rejection of a client certificate arrives in their place, after
    /// the handshake, and hyper would report only a closed channel.
    async fn once_accepted(stream: Stream, origin: Uri) -> io::Result<Self> {
        let (mut reader, writer) = stream.into_split();
        let (hand_over, deferred) = oneshot::channel();
        let client = Self::start(Deferred::Waiting(deferred), writer, origin).await;
        let mut first = BytesMut::new();
        if reader.read_buf(&mut first).await? == 0 {
            let reason = "the server closed the connection";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
        }
        // If the connection has ended, the first call fails.
        let _ = hand_over.send(AsyncReadExt::chain(Cursor::new(first), reader));
        client
    }

    /// On a connection to `origin` that somebody else has made.
    ///
    /// # Errors
    ///
    /// It has ended.
    pub async fn over(stream: Stream, origin: Uri) -> io::Result<Self> {
        let (reader, writer) = stream.into_split();
        Self::start(reader, writer, origin).await
    }

    async fn start(
        reader: impl AsyncRead + Unpin + Send + 'static,
        writer: impl AsyncWrite + Unpin + Send + 'static,
        origin: Uri,
    ) -> io::Result<Self> {
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .keep_alive_interval(PING)
            .keep_alive_timeout(PING);
        let opened = builder
            .handshake(TokioIo::new(tokio::io::join(reader, writer)))
            .await;
        let (sender, connection) = opened.map_err(io::Error::other)?;
        // It ends with the last clone of the client, and its error is that of all calls.
        tokio::spawn(connection);
        let grpc =
            Grpc::with_origin(Connection(sender), origin).max_decoding_message_size(usize::MAX);
        Ok(Self { grpc, token: None })
    }

    /// Does nothing where authentication is off.
    ///
    /// # Errors
    ///
    /// As the server says.
    pub async fn log_in(&mut self, name: &str, password: &str) -> Result<(), Status> {
        let request = AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        };
        self.token = None;
        match self
            .call::<AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", &request)
            .await
        {
            Ok(response) => self.token = response.token.parse().ok(),
            Err(status) if status.code() == Code::FailedPrecondition => {}
            Err(status) => return Err(status),
        }
        Ok(())
    }

    /// # Errors
    ///
    /// As the server says, or the connection has ended.
    pub async fn call<A: Message>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A, Status> {
        let request = self.request(Format::Protobuf.encode(request));
        let response = self
            .ready()
            .await?
            .unary(request, PathAndQuery::from_static(path), Encoded)
            .await?;
        Format::Protobuf.decode(response.into_inner())
    }

    /// Sends one request on a stream that stays open.
    ///
    /// # Errors
    ///
    /// As [`Client::call`].
    pub async fn stream<A>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Responses<A>, Status> {
        self.converse(path, std::slice::from_ref(request)).await
    }

    /// The same with several.
    ///
    /// # Errors
    ///
    /// As [`Client::call`].
    pub async fn converse<A>(
        &self,
        path: &'static str,
        requests: &[impl Message],
    ) -> Result<Responses<A>, Status> {
        let encode = |request| Format::Protobuf.encode(request);
        let requests: Vec<Bytes> = requests.iter().map(encode).collect();
        let mut request = self.request(stream::iter(requests).chain(stream::pending()));
        // Or a server that has lost the others would keep it open, and say nothing.
        request
            .metadata_mut()
            .insert("hasleader", MetadataValue::from_static("true"));
        let response = self
            .ready()
            .await?
            .streaming(request, PathAndQuery::from_static(path), Encoded)
            .await?;
        Ok(Responses(response.into_inner(), PhantomData))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn ready(&self) -> Result<Grpc<Connection>, Status> {
        let mut grpc = self.grpc.clone();
        grpc.ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(grpc)
    }
}

impl<A: Message> Responses<A> {
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// The stream has ended.
    pub async fn next(&mut self) -> Result<A, Status> {
        let next = self.0.message().await?;
        Format::Protobuf
            .decode(next.ok_or_else(|| Status::unavailable("the server closed the stream"))?)
    }
}

/// Passes messages through tonic as they are.
#[derive(Clone, Copy)]
struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, PIECE_BYTES)
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, PIECE_BYTES)
    }
}
