//! What clients and probes get from a server that is yet to find out how it starts.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{ClientSockets, Handover, StartupPort};
use crate::config::Config;
use crate::system::network::{Network, SystemNetwork};

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// A port as a server with these lines in its `zoo.cfg` opens it.
fn open(lines: &str) -> (StartupPort, SocketAddr) {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("zoo.cfg");
    let data = folder.path().display();
    std::fs::write(&file, format!("dataDir={data}\nclientPort=2181\n{lines}\n")).expect("a file");
    let (config, _) = Config::load(Some(&file), &[]).expect("a good configuration");
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let listener = SystemNetwork.listen(any_port, 1024).expect("a free port");
    let address = listener.local_addr().expect("an address");
    (
        StartupPort::new(ClientSockets::plain(listener), &config),
        address,
    )
}

async fn connect(address: SocketAddr) -> TcpStream {
    let connected = TcpStream::connect(address).await;
    connected.expect("somebody listens")
}

async fn rest(mut socket: TcpStream) -> String {
    let mut text = String::new();
    socket.read_to_string(&mut text).await.expect("an answer");
    text
}

async fn word(address: SocketAddr, word: &str) -> String {
    let mut socket = connect(address).await;
    socket.write_all(word.as_bytes()).await.expect("it is sent");
    rest(socket).await
}

#[tokio::test]
async fn before_the_start_every_word_is_answered_as_by_a_zookeeper_that_serves_nobody() {
    let (mut port, address) = open("4lw.commands.whitelist=*");
    assert_eq!(word(address, "ruok").await, "imok");
    assert_eq!(word(address, "isro").await, "null");
    for name in [
        "mntr", "conf", "cons", "dump", "wchs", "wchc", "wchp", "srst", "crst", "dirs", "hash",
    ] {
        assert_eq!(word(address, name).await, NOT_SERVING, "{name}");
    }
    for name in ["srvr", "stat"] {
        let answer = word(address, name).await;
        let why = answer
            .strip_prefix(NOT_SERVING)
            .expect("the sentence first");
        assert!(why.contains("is starting"), "{why}");
        assert!(!answer.contains("Mode:"), "{answer}");
    }
    let envi = word(address, "envi").await;
    assert!(envi.contains("\nzookeeper.version="), "{envi}");
    assert_eq!(word(address, "gtmk").await, "306");
    assert_eq!(word(address, "stmk\0\0\0\0\0\0\0\x07").await, "7");
    let handover = port.hand_over().await.expect("it was open");
    assert_eq!(handover.trace_mask, 7);
}

#[tokio::test]
async fn srvr_and_isro_are_answered_whatever_the_whitelist_says() {
    let (_reception, address) = open("4lw.commands.whitelist=mntr");
    assert!(word(address, "srvr").await.starts_with(NOT_SERVING));
    assert_eq!(word(address, "isro").await, "null");
    let refusal = "ruok is not executed because it is not in the whitelist.\n";
    assert_eq!(word(address, "ruok").await, refusal);
}

#[tokio::test]
async fn a_word_may_come_in_pieces_with_a_newline_and_from_one_who_stops_sending() {
    let (_reception, address) = open("4lw.commands.whitelist=*");
    let mut socket = connect(address).await;
    socket.set_nodelay(true).expect("an open socket");
    socket.write_all(b"ru").await.expect("it is sent");
    // Whoever came first was accepted first: the piece before is likely read by now.
    assert_eq!(word(address, "ruok\r\n").await, "imok");
    socket.write_all(b"ok").await.expect("it is sent");
    socket.shutdown().await.expect("an open socket");
    assert_eq!(rest(socket).await, "imok");
}

#[tokio::test]
async fn a_hundred_probes_at_once_are_all_answered() {
    let (_reception, address) = open("4lw.commands.whitelist=*\nmaxClientCnxns=0");
    let probes = (0..100).map(|_| word(address, "ruok"));
    let answers = futures_util::future::join_all(probes).await;
    assert!(answers.iter().all(|answer| answer == "imok"), "{answers:?}");
}

#[tokio::test]
async fn a_connect_request_before_the_start_ends_its_connection_without_a_byte() {
    let (_reception, address) = open("");
    // Of a new client that says nothing of itself: 45 bytes, all zero.
    let mut request = [0; 4 + 45];
    request[3] = 45;
    let mut socket = connect(address).await;
    socket.write_all(&request).await.expect("it is sent");
    assert_eq!(rest(socket).await, "");
}

#[tokio::test]
async fn who_has_not_said_what_it_wants_is_handed_over_with_what_it_has_said() {
    let (mut port, address) = open("4lw.commands.whitelist=*");
    let mut silent = connect(address).await;
    // It is accepted after the one before it, so that one is in.
    assert_eq!(word(address, "ruok").await, "imok");
    let Handover { undecided, .. } = port.hand_over().await.expect("it was open");
    let [connection] = <[_; 1]>::try_from(undecided).ok().expect("one connection");
    assert_eq!(Some(connection.peer), silent.local_addr().ok());
    let (mut reader, mut input) = (connection.reader, connection.input);
    silent.write_all(b"srvr").await.expect("it is still open");
    while input.len() < 4 {
        let read = reader.read_buf(&mut input).await.expect("it is still open");
        assert_ne!(read, 0);
    }
    assert_eq!(&input[..], b"srvr");
}

#[tokio::test]
async fn a_start_that_fails_leaves_the_port_free() {
    let (mut port, address) = open("");
    port.close().await;
    SystemNetwork.listen(address, 1).expect("the port is free");
}
