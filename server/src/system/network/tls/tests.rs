//! Both ends of a connection over the loopback, with a certificate made for the test.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use quorate_certificates::{Hosts, Trust, Unsafe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, ServerConfig};

use super::{PlainClients, is_refusal};
use crate::system::network::Stream;

struct Ends {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl Ends {
    fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]);
        let made = made.expect("a certificate");
        let certificate = made.cert.der().clone();
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let refused = Unsafe::Refused { setting: "none" };
        let trust = Arc::new(Trust::new([certificate.clone()], refused));
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but builds for every target without CMake"
        )]
        let provider = Arc::new(ring::default_provider());
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .expect("they fit");
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Hosts::new(trust, true)))
            .with_no_client_auth();
        Self {
            server: Arc::new(server),
            client: Arc::new(client),
        }
    }

    /// A client's connection, and what the server has of it.
    async fn connect(&self, plain: PlainClients) -> (TcpStream, Stream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.expect("a port");
        let client = TcpStream::connect(listener.local_addr().expect("it has one")).await;
        let (accepted, _) = listener.accept().await.expect("a client");
        let accepted = Stream::Tcp(accepted).with_tls(Arc::clone(&self.server), plain);
        (client.expect("it listens"), accepted)
    }

    async fn shake_hands(&self, client: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from("localhost").expect("a name");
        let stream = Stream::Tcp(client);
        stream.connect_tls(Arc::clone(&self.client), name).await
    }
}

fn numbered(bytes: usize) -> Vec<u8> {
    (0u8..=250).cycle().take(bytes).collect()
}

/// Sends back what it reads.
async fn echo(stream: Stream) -> io::Result<()> {
    let (mut reader, mut writer) = stream.into_split();
    tokio::io::copy(&mut reader, &mut writer).await?;
    Ok(())
}

#[tokio::test]
async fn what_is_longer_than_every_buffer_arrives_whole_in_both_directions() {
    let ends = Ends::new();
    let (client, accepted) = ends.connect(PlainClients::Refused).await;
    let echoing = tokio::spawn(echo(accepted));
    let (mut reader, mut writer) = ends.shake_hands(client).await.expect("TLS").into_split();
    let sent = numbered(5_000_000);
    let expected = sent.clone();
    let writing = tokio::spawn(async move {
        writer.write_all(&sent).await.expect("it is read");
        writer
    });
    let mut received = vec![0; expected.len()];
    reader
        .read_exact(&mut received)
        .await
        .expect("it comes back");
    assert!(received == expected, "the bytes differ");
    drop(writing.await.expect("it is done"));
    assert_eq!(reader.read(&mut [0]).await.expect("an orderly end"), 0);
    echoing.await.expect("no panic").expect("no error");
}

#[tokio::test]
async fn bytes_that_found_no_room_are_sent_once_when_there_is_some() {
    let ends = Ends::new();
    let (client, accepted) = ends.connect(PlainClients::Refused).await;
    let greeted = tokio::spawn(async move {
        let (mut reader, writer) = accepted.into_split();
        reader.read_u8().await.expect("a greeting");
        (reader, writer)
    });
    let (mut reader, mut writer) = ends.shake_hands(client).await.expect("TLS").into_split();
    writer.write_u8(1).await.expect("it goes");
    let (_server_reader, mut server) = greeted.await.expect("no panic");

    // Nobody reads, so there is no more room at some time.
    let all = numbered(50_000_000);
    let mut sent = 0;
    while let Ok(bytes) = server.try_write(&all[sent..]) {
        sent += bytes;
    }
    assert!(sent < all.len(), "the system buffers everything");
    let expected = all.clone();
    let sending = tokio::spawn(async move {
        server.write_all(&all[sent..]).await.expect("it is read");
    });
    let mut received = vec![0; expected.len()];
    reader.read_exact(&mut received).await.expect("it comes");
    assert!(received == expected, "bytes are lost or sent twice");
    sending.await.expect("it is done");
}

#[tokio::test]
async fn a_client_without_tls_is_refused_at_its_first_byte_or_served_where_both_are() {
    let ends = Ends::new();
    let (mut client, accepted) = ends.connect(PlainClients::Refused).await;
    client.write_all(b"ruok").await.expect("it is sent");
    let error = echo(accepted).await.expect_err("it speaks no TLS");
    assert!(is_refusal(&error), "{error}");
    assert_eq!(error.to_string(), "the remote side is not using TLS");

    let (mut client, accepted) = ends.connect(PlainClients::Served).await;
    let echoing = tokio::spawn(echo(accepted));
    client.write_all(b"ruok").await.expect("it is sent");
    let mut answer = [0; 4];
    client.read_exact(&mut answer).await.expect("an answer");
    assert_eq!(&answer, b"ruok");
    drop(client);
    echoing.await.expect("no panic").expect("no error");
}

#[tokio::test]
async fn a_side_that_does_not_trust_the_other_says_so_on_both() {
    let (ends, strangers) = (Ends::new(), Ends::new());
    let (client, accepted) = ends.connect(PlainClients::Served).await;
    let echoing = tokio::spawn(echo(accepted));
    let error = strangers.shake_hands(client).await.expect_err("a stranger");
    assert!(is_refusal(&error), "{error}");
    let (begin, error) = (
        "the certificate of CN=rcgen self signed cert ",
        error.to_string(),
    );
    assert!(error.starts_with(begin), "{error}");
    let error = echoing.await.expect("no panic").expect_err("it is left");
    assert!(is_refusal(&error), "{error}");
    let begin = "the remote side rejected this server's certificate (UnknownCA)";
    assert!(error.to_string().starts_with(begin), "{error}");
}

#[tokio::test]
async fn a_client_that_leaves_within_the_handshake_ends_the_connection() {
    let ends = Ends::new();
    let (mut client, accepted) = ends.connect(PlainClients::Refused).await;
    client
        .write_all(&[0x16, 3, 1, 2])
        .await
        .expect("it is sent");
    drop(client);
    echo(accepted).await.expect("an end like any other");
}

/// Returns the plaintext of each record that a server sends, after a greeting.
fn records(mut tcp: std::net::TcpStream, config: Arc<ClientConfig>) -> Vec<Vec<u8>> {
    use std::io::{BufRead as _, Write as _};

    let name = ServerName::try_from("localhost").expect("a name");
    let mut tls = ClientConnection::new(config, name).expect("a configuration");
    let mut stream = rustls::Stream::new(&mut tls, &mut tcp);
    stream.write_all(&[1]).expect("the greeting is sent");
    let next = || {
        let record = stream.fill_buf().expect("an orderly end").to_vec();
        stream.consume(record.len());
        (!record.is_empty()).then_some(record)
    };
    std::iter::from_fn(next).collect()
}

#[tokio::test]
async fn a_record_of_a_framed_connection_has_bytes_of_only_one_frame() {
    let ends = Ends::new();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let listener = listener.expect("a port");
    let client = std::net::TcpStream::connect(listener.local_addr().expect("an address"));
    let client = client.expect("a connection");
    let receiving = tokio::task::spawn_blocking(move || records(client, ends.client));
    let (accepted, _) = listener.accept().await.expect("a client");
    let accepted = Stream::Tcp(accepted).with_framed_tls(ends.server, PlainClients::Refused);
    let (mut reader, mut writer) = accepted.into_split();
    reader.read_u8().await.expect("a greeting");

    // The small frames fill the library's buffer at every offset in a frame, and the large ones span several records.
    let lengths = (0..9000).map(|it| if it % 4000 == 7 { 200_000 } else { it % 23 });
    let (mut sent, mut frame_ends) = (Vec::new(), Vec::new());
    for length in lengths {
        sent.extend(u32::to_be_bytes(length));
        sent.extend(numbered(length as usize));
        frame_ends.push(sent.len());
    }
    writer.write_all(&sent).await.expect("the client reads");
    drop(writer);

    let records = receiving.await.expect("no panic");
    assert!(records.concat() == sent, "the bytes differ");
    let record_ends = records.iter().scan(0, |end, record| {
        *end += record.len();
        Some(*end)
    });
    let record_ends: BTreeSet<usize> = record_ends.collect();
    let shared = frame_ends.iter().find(|end| !record_ends.contains(end));
    assert_eq!(shared, None, "a record continues after this frame");
}
