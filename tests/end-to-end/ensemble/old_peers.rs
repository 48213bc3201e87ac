//! A member that runs a release before 0.6, played by a mock that sends the bytes of release 0.2.0.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;

use quorate_tests::ensemble::PATIENCE;

use crate::ensemble::health::with_admin_ports;
use crate::ensemble::scene::{ours, wait_for_line};

const MAGIC: &[u8] = b"QuPeers\x01";
const HELLO: u8 = 1;
const REFUSED: u8 = 3;
/// The body of a refusal for lack of a common protocol version.
const VERSION_REFUSAL: &[u8] = b"\x92\x01\xb4update the older one";
const UPGRADE_PATH: &str = "to 0.6 first, or stop all servers";
/// The refusals in each direction, of which only the first may be logged.
const ATTEMPTS: usize = 10;

/// Encodes a frame without a checksum.
fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(9 + body.len()).unwrap().to_be_bytes();
    [&length[..], &[kind], &[0; 8], body].concat()
}

fn read_frame(stream: &mut TcpStream) -> io::Result<(u8, Vec<u8>)> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok((frame[0], frame.split_off(9)))
}

/// Refuses a handshake. Returns the dialler's ID, and its ensemble's ID in MessagePack.
fn refuse(mut stream: TcpStream) -> Option<(u8, Vec<u8>)> {
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    stream.read_exact(&mut [0; MAGIC.len()]).ok()?;
    let (HELLO, hello) = read_frame(&mut stream).ok()? else {
        return None;
    };
    stream.write_all(&frame(REFUSED, VERSION_REFUSAL)).ok()?;
    // The versions and the lane take six bytes. A random 64-bit number takes nine.
    Some((hello[15], hello[6..15].to_vec()))
}

/// Dials server 1 as server 3 with protocol versions 1 and 2. Returns the response.
fn dial(address: SocketAddr, ensemble: &[u8]) -> (u8, Vec<u8>) {
    let hello = [b"\x95\x92\x01\x02\x04\x94", ensemble, b"\x03\x07\0\x01\0"].concat();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let opening = [MAGIC, &frame(HELLO, &hello)].concat();
    stream.write_all(&opening).unwrap();
    read_frame(&mut stream).unwrap()
}

#[test]
fn refusal_of_an_old_release_is_logged_once_in_each_direction_with_the_upgrade_path() {
    let Some(mut ensemble) = ours(3) else { return };
    let [own, old] = [1, 3].map(|id| SocketAddr::new(ensemble.address(id).ip(), 2888));
    let listener = TcpListener::bind(old).unwrap();
    let (sender, refused) = mpsc::channel();
    thread::spawn(move || {
        let mut diallers = listener.incoming().flatten().filter_map(refuse);
        diallers.try_for_each(|dialler| sender.send(dialler))
    });
    ensemble.bootstrap(&[1, 2]).unwrap();
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    ensemble.wait_until_all_serve().unwrap();

    let mut attempts = 0;
    while attempts < ATTEMPTS {
        let (dialler, id) = refused.recv_timeout(PATIENCE).unwrap();
        if dialler == 1 {
            let (kind, body) = dial(own, &id);
            let reason = String::from_utf8_lossy(&body);
            assert!(kind == REFUSED && reason.contains(UPGRADE_PATH), "{reason}");
            attempts += 1;
        }
    }
    for direction in ["the handshake with server 3", "a server was refused"] {
        wait_for_line(&ensemble, 1, &[direction, UPGRADE_PATH]);
    }
    let log = ensemble.log(1);
    assert_eq!(log.matches(UPGRADE_PATH).count(), 2, "{log}");
}

/// Refuses a handshake, and answers a status request with the status of the server at `healthy`.
fn answer_only_status(mut stream: TcpStream, healthy: SocketAddr) -> io::Result<()> {
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut head = [0; MAGIC.len() + 4 + 9];
    stream.read_exact(&mut head)?;
    let (length, header) = head[MAGIC.len()..].split_first_chunk().unwrap();
    let mut body = vec![0; u32::from_be_bytes(*length) as usize - header.len()];
    stream.read_exact(&mut body)?;
    if header[0] == HELLO {
        return stream.write_all(&frame(REFUSED, VERSION_REFUSAL));
    }
    let mut relayed = TcpStream::connect(healthy)?;
    relayed.write_all(&[&head[..], &body].concat())?;
    io::copy(&mut relayed, &mut stream).map(drop)
}

#[test]
fn drain_does_not_count_a_refused_release_toward_the_quorum() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    ensemble.start().unwrap();
    ensemble.stop(3).unwrap();
    let [healthy, old] = [2, 3].map(|id| SocketAddr::new(ensemble.address(id).ip(), 2888));
    let listener = TcpListener::bind(old).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer_only_status(stream, healthy));
        }
    });
    wait_for_line(&ensemble, 1, &["the handshake with server 3", UPGRADE_PATH]);
    let refused = ensemble.quorate(1, "drain", &[]).unwrap();
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.stderr.contains("[3]"), "{refused:?}");
}
