//! Checks that files written by Apache ZooKeeper load, and that ZooKeeper accepts exported files.
//!
//! Debian's version is always tested. `QUORATE_ZOOKEEPER_JARS` names the jar directories of others.

mod apache;
mod samples;
mod writes;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use quorate_protocol::{AclEntry, Request, Zxid};
use quorate_state::State;
use quorate_tests::client::{Connection, PERSISTENT, create, delete, set_data};
use quorate_tests::this_test::{say, until};
use quorate_tests::tree::{Tree, Znode, assert_alike, of_server};
use quorate_zookeeper_files::{Folders, Restored, export, load, newest_file, summarize};

use apache::{Apache, SESSION_MS, Version};
use writes::some_of_everything;

/// Converts a loaded state into the tree that a server would show.
fn of_state(state: &State) -> Tree {
    let view = state.view();
    let mut tree = Tree::new();
    view.for_each_znode(|path, znode| {
        let acl = view.acl(znode.acl).iter().cloned();
        let znode = Znode {
            data: znode.data.map(<[u8]>::to_vec),
            acl: acl.map(AclEntry::from).collect(),
            stat: state.stat(path).expect("it was just seen"),
        };
        tree.insert(path.to_owned(), znode);
        Ok::<_, ()>(())
    })
    .expect("nothing fails");
    tree
}

#[track_caller]
fn restored(data: &Path) -> Restored {
    let folders = Folders {
        data: data.to_owned(),
        logs: data.to_owned(),
    };
    let restored = load(&folders, &|_, _| {}).unwrap().expect("there are data");
    assert_eq!(restored.state.audit(9), []);
    let summary = summarize(&folders).unwrap();
    assert_eq!(summary.as_ref(), Some(&restored.summary));
    restored
}

/// Asserts that the connections' sessions were restored with their timeouts and passwords.
#[track_caller]
fn assert_open(restored: &Restored, connections: &[Connection]) {
    for connection in connections {
        let known = connection.session();
        let session = restored.state.session(known.id).expect("it was open");
        assert_eq!(session.timeout_ms, known.timeout_ms);
        assert!(session.has_password(&known.password));
    }
}

#[test]
fn load_restores_the_last_state_of_a_stopped_server() {
    for version in Version::all() {
        say(&format!("{:?}", version.release));
        let compression = match version.release >= (3, 6) {
            true => &["", "gz", "snappy"][..],
            false => &[""],
        };
        for method in compression {
            let settings = format!("snapshot.compression.method={method}\n");
            let mut server = Apache::new(&version, &settings);
            server.start();
            let mut connection = Connection::open(server.address(), SESSION_MS).unwrap();
            let large = connection.ask(&create("/large", &[7; 700_000], PERSISTENT));
            assert!(large.result.is_ok());
            let found = loaded_as_it_was(&mut server, "/first");
            assert!(found.transactions > 0);

            // Since 3.5, ZooKeeper takes a snapshot at startup, and the log continues from there.
            server.start();
            let found = loaded_as_it_was(&mut server, "/second");
            assert!(found.summary.snapshot.is_some() || version.release < (3, 5));
        }
    }
}

/// Writes below `top`, stops the server, and compares the loaded state with the server's.
#[track_caller]
fn loaded_as_it_was(server: &mut Apache, top: &str) -> Restored {
    let open = some_of_everything(server.address(), top, server.version.release);
    let expected = of_server(server.address());
    server.stop();
    let found = restored(&server.data());
    assert_alike(&of_state(&found.state), &expected);
    assert_open(&found, &open);
    found
}

/// The loaded state must match what ZooKeeper recovers from the same files. Clients keep writing
/// during the snapshots.
#[test]
fn load_matches_zookeeper_recovery_after_a_kill_during_a_snapshot() {
    for version in Version::all() {
        say(&format!("{:?}", version.release));
        let mut server = Apache::new(&version, "snapCount=600\n");
        server.start();
        fill(&server);
        let mut passed_over = 0;
        for round in 0..10 {
            let rounds = AtomicU32::new(0);
            let address = server.address();
            thread::scope(|scope| {
                for writer in 0..3 {
                    let rounds = &rounds;
                    scope.spawn(move || write_to_the_end(rounds, address, writer, round));
                }
                until(|| match rounds.load(Ordering::Relaxed) {
                    100.. => Ok(()),
                    few => Err(format!("there were {few} rounds of writes")),
                });
                server.kill_during_a_snapshot();
            });
            let found = restored(&server.data());
            passed_over += found.passed_over.len();
            server.delete_empty_logs();
            let mut copy = server.copy();
            copy.start();
            assert_alike(&of_state(&found.state), &of_server(copy.address()));
            copy.stop();
            if round >= 2 && passed_over > 0 {
                break;
            }
            server.start();
        }
        assert!(passed_over > 0, "each time the snapshot was whole already");
    }
}

/// Writes enough data to make a snapshot slow.
fn fill(server: &Apache) {
    let mut connection = Connection::open(server.address(), SESSION_MS).unwrap();
    connection.ask(&create("/busy", b"", PERSISTENT));
    for hundred in 0..120 {
        let requests = (0..100).map(|n| create(&format!("/{hundred}-{n}"), &[0; 1000], PERSISTENT));
        connection.ask_all(&requests.collect::<Vec<_>>());
    }
    connection.ask(&Request::CloseSession);
}

/// Creates, sets and deletes the same few znodes until the server is gone.
fn write_to_the_end(rounds: &AtomicU32, address: SocketAddr, writer: u32, round: u32) {
    let mut connection = Connection::open(address, SESSION_MS).unwrap();
    for n in 0.. {
        let parent = format!("/busy/{}", n % 7);
        let child = format!("{parent}/{writer}");
        let ephemeral = format!("/busy/e{}", (n + writer) % 5);
        let requests = [
            create(&parent, b"", PERSISTENT),
            create(&child, format!("{round} {n}").as_bytes(), PERSISTENT),
            set_data(&child, b"set", -1),
            create(&ephemeral, b"", 1),
            create(&format!("{parent}/n"), b"", 2),
            delete(&ephemeral, -1),
            delete(&child, -1),
            delete(&parent, -1),
        ];
        for request in &requests {
            if connection.call(request).is_err() {
                return;
            }
        }
        rounds.fetch_add(1, Ordering::Relaxed);
        // Open and close sessions as well.
        if n % 50 == 49 {
            let _ = connection.call(&Request::CloseSession);
            match Connection::open(address, SESSION_MS) {
                Ok(next) => connection = next,
                Err(_) => return,
            }
        }
    }
}

/// A later migration must be able to tell from the files that clients have seen a leader of a later
/// epoch.
#[test]
fn zookeeper_writes_soon_after_an_export_even_if_no_client_does() {
    for version in Version::all() {
        say(&format!("{:?}", version.release));
        let mut server = Apache::new(&version, "");
        let mut state = State::new();
        state.skip(Zxid(0x7_0000_0009));
        let exported = export(&state.view(), &server.data(), &|_, _| {}).unwrap();
        assert_eq!(exported.sessions, 0);
        server.start();
        let folders = Folders {
            data: server.data(),
            logs: server.data(),
        };
        until(|| match newest_file(&folders).unwrap() {
            Some(newest) if newest > exported.last_zxid => Ok(()),
            newest => Err(format!("the newest file is of {newest:?}")),
        });
        server.stop();
        assert_eq!(restored(&server.data()).state.session_count(), 0);
    }
}

#[test]
fn zookeeper_resumes_from_an_export() {
    for version in Version::all() {
        say(&format!("{:?}", version.release));
        let mut before = Apache::new(&version, "");
        before.start();
        let open = some_of_everything(before.address(), "/top", version.release);
        before.stop();
        let state = restored(&before.data()).state;

        let mut after = Apache::new(&version, "");
        let exported = export(&state.view(), &after.data(), &|_, _| {}).unwrap();
        assert_eq!(exported.lost_sessions, 0);
        after.start();
        assert_alike(&of_server(after.address()), &of_state(&state));
        for connection in &open {
            let session = connection.session();
            let resumed = Connection::resume(after.address(), &session, connection.last_zxid);
            assert!(resumed.unwrap().is_some(), "{session:?}");
        }
        let found = loaded_as_it_was(&mut after, "/more");
        assert_open(&found, &open);
    }
}
