//! Clients that do a bit of everything, so that there is something to see.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_protocol::Response;
use quorate_tests::client::{
    Connection, EPHEMERAL, PERSISTENT, SEQUENTIAL, create, delete, exists, get_data, set_data,
};

const SESSION_MS: i32 = 10_000;

/// Two contenders for a lock, who write and read in between, until `stop`.
pub(crate) fn run(server: SocketAddr, stop: &AtomicBool) {
    let mut clients = [(); 2].map(|()| Connection::open(server, SESSION_MS).unwrap());
    clients[0].ask(&create("/lock", b"", PERSISTENT));
    clients[0].ask(&create("/data", b"", PERSISTENT));
    let mut held = contend(&mut clients[0]);
    for turn in 1.. {
        if stop.load(Relaxed) {
            return;
        }
        let next = contend(&mut clients[turn % 2]);
        clients[turn % 2].ask(&get_data("/data", true));
        let holder = &mut clients[(turn + 1) % 2];
        holder.ask(&exists("/data", false));
        holder.ask(&set_data("/data", &[7; 100], -1));
        holder.ask(&delete(&held, -1));
        held = next;
    }
}

/// Stands in line, as Curator does.
fn contend(client: &mut Connection) -> String {
    let request = create("/lock/_c_client-lock-", b"", EPHEMERAL | SEQUENTIAL);
    match client.ask(&request).result {
        Ok(Response::Path(path)) => path.into_owned(),
        other => panic!("{other:?}"),
    }
}
