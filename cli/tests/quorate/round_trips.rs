//! Commands that visit many znodes pipeline their requests. A proxy counts, and nothing is timed.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use quorate_client::Client;
use quorate_protocol::OpCode;

use crate::cron::{Host, run};

/// A client that has been silent for this long is waiting for responses.
const SILENCE: Duration = Duration::from_millis(30);

/// Runs a command. Returns its output, and the opcodes of its session's requests in each round trip.
fn traced(host: &Host, words: &str) -> (String, Vec<Vec<i32>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (to, (sender, trips)) = (host.server.address(), mpsc::channel());
    // Later connections, for four-letter words, are refused.
    let proxy = thread::spawn(move || {
        let client = listener.accept()?.0;
        drop(listener);
        relay(client, TcpStream::connect(to)?, &sender)
    });
    let output = run(host.command(words).env("QUORATE_SERVER", address), 0);
    proxy.join().expect("the proxy ends").ok();
    (output, trips.iter().collect())
}

/// Holds requests back until the client is silent.
fn relay(
    mut client: TcpStream,
    mut server: TcpStream,
    trips: &mpsc::Sender<Vec<i32>>,
) -> io::Result<()> {
    let (mut responses, mut to_client) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || {
        io::copy(&mut responses, &mut to_client).ok();
        to_client.shutdown(Shutdown::Both)
    });
    client.set_read_timeout(Some(SILENCE))?;
    let (mut bytes, mut parsed) = (Vec::new(), 0);
    let number =
        |bytes: &[u8], at: usize| Some(i32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
    loop {
        let sent = bytes.len();
        let read = client.read_to_end(&mut bytes);
        let mut opcodes = Vec::new();
        while let Some((length, opcode)) = number(&bytes, parsed).zip(number(&bytes, parsed + 8)) {
            parsed += 4 + usize::try_from(length).expect("a length");
            opcodes.push(opcode);
        }
        if !opcodes.is_empty() {
            trips.send(opcodes).expect("the test is running");
        }
        server.write_all(&bytes[sent..])?;
        if !read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            return server.shutdown(Shutdown::Both);
        }
    }
}

/// Creates 400 locks under `/locks`, each with a holder that lasts as long as the session.
async fn locks(host: &Host) -> Client {
    let builder = Client::builder(&host.server.address()).session_timeout(Duration::from_secs(600));
    let client = builder.connect().await.expect("a session");
    let mut creates = client.transaction().create("/locks", "");
    for number in 0..400 {
        creates = creates.create(&format!("/locks/{number}"), r#"{"recipe":"lock"}"#);
        let holder = format!("/locks/{number}/_c_{number:032x}-lock-");
        creates = creates.create(&holder, "pod-7").ephemeral().sequential();
    }
    creates.await.expect("they are created");
    client
}

#[tokio::test]
async fn who_reads_all_locks_in_a_few_round_trips() {
    let host = Host::start();
    let _holder = locks(&host).await;
    let (listed, (output, trips)) = (traced(&host, "ls -R /").1.len(), traced(&host, "who"));
    assert_eq!(output.matches("pod-7").count(), 400, "{output}");
    // A busy machine can split a round trip in two.
    assert!(
        trips.len() < listed + 20,
        "{} against {listed}",
        trips.len()
    );
}

#[tokio::test]
async fn a_copy_within_one_ensemble_sends_its_writes_together() {
    let host = Host::start();
    let client = locks(&host).await;
    let (_, trips) = traced(&host, "cp /locks /copy");
    assert_eq!(client.children("/copy").await.expect("a copy").0.len(), 400);
    // A read waits for the log sync of the writes before it.
    let is_write = |opcode: &i32| [OpCode::Create as i32, OpCode::Create2 as i32].contains(opcode);
    let requests = trips.concat();
    let runs = requests.chunk_by(|one, other| is_write(one) == is_write(other));
    let syncs = runs.filter(|run| is_write(&run[0])).count();
    assert!((1..=4).contains(&syncs), "{syncs}");
    // The holders are not copied, so each lock's sequence counter is raised.
    let next = client.create("/copy/399/", "").sequential().await;
    assert_eq!(next.expect("a child").path, "/copy/399/0000000001");
    assert!(trips.len() < 80, "{}", trips.len());
}
