//! Writes those seeds that are encoded, small inputs from which the fuzzer sets out:
//! `cargo run -p quorate-fuzz-targets --example seeds`. They are checked in, so this runs again only
//! where a format changes. Beside them lie texts, and what the fuzzer has found worth keeping.

use std::io::Write as _;
use std::path::Path;
use std::sync::{Arc, mpsc};

use bytes::{Bytes, BytesMut};
use quorate_fuzz_targets::certificates::content;
use quorate_fuzz_targets::disk::{IDENTITY, SECTOR, folder, segment_path};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::{
    AclEntry, OpCode, Password, Request, RequestHeader, Response, SessionId, Stat, Xid, Zxid,
    frame, jute, request,
};
use quorate_server::storage::data_dir::DataDir;
use quorate_server::storage::log::{EntryId, LogEntry, LogOptions, SavedVote};
use quorate_server::storage::memory::MemoryDisk;
use quorate_server::storage::snapshots::{SnapshotInfo, SnapshotStore};
use quorate_state::{Action, Command, Connection, Origin, Rules, State, Write};

fn main() {
    let mut state = State::new();
    let open = Action::OpenSession {
        timeout_ms: 10_000,
        password: Password::new([7; Password::BYTES]),
    };
    state.apply(Zxid(1), command(0, open));
    let (session, _) = state.sessions().next().expect("it was opened");
    for (number, (path, flags)) in [("/a", 0), ("/a/b-", 3), ("/a/c", 4)]
        .into_iter()
        .enumerate()
    {
        let number = number as u64 + 1;
        let command = command(number, create(session, path, flags));
        let encoded = command.encode(0).expect("it encodes");
        save("command", &format!("create-{flags}"), None, &encoded);
        state.apply(Zxid(i64::try_from(number).expect("few") + 1), command);
    }
    let mut contents = Vec::new();
    state
        .view()
        .write(&mut contents)
        .expect("a vector takes it");
    save("state_snapshot", "small", None, &contents);
    save_snapshot(&contents);
    save_log();
    save_client_port();
    save_certificates();
    for (name, seed) in quorate_kerberos::fuzzing::seeds() {
        save("kerberos_login", name, None, &seed);
    }
    for (name, seed) in quorate_kerberos::fuzzing::replies::seeds() {
        save("kerberos_reply", name, None, &seed);
    }
}

fn save_certificates() {
    const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
    const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
    const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
    const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
    const POLICIES: &[u8] = &[0x55, 0x1d, 32];
    const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
    const PURPOSES: &[u8] = &[0x55, 0x1d, 37];

    let authority = (BASIC_CONSTRAINTS, &[0x30, 3, 1, 1, 0xff][..]);
    let root = content("root", "root", &[authority]);
    let plain = [content("root", "zk1", &[]), root.clone()].concat();
    save("certificates", "plain", None, &plain);

    let policy = (POLICIES, &[0x30, 6, 0x30, 4, 6, 2, 42, 3][..]);
    let signs = (KEY_USAGE, &[3, 2, 2, 4][..]);
    let below_com = (
        NAME_CONSTRAINTS,
        &b"\x30\x09\xa0\x07\x30\x05\x82\x03com"[..],
    );
    let needs_policy = (POLICY_CONSTRAINTS, &[0x30, 3, 0x80, 1, 0][..]);
    let middle = [authority, signs, below_com, policy, needs_policy];
    let name = (ALTERNATIVE_NAMES, &b"\x30\x07\x82\x05a.com"[..]);
    let for_servers = (PURPOSES, &[0x30, 10, 6, 8, 43, 6, 1, 5, 5, 7, 3, 1][..]);
    let own = [name, for_servers, policy];
    let constrained = [
        content("middle", "zk1", &own),
        content("root", "middle", &middle),
        root,
    ];
    save("certificates", "constrained", None, &constrained.concat());
}

/// Small segments: opening a log makes the next one.
fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 8 * SECTOR as u64,
        reserve_bytes: 0,
        ..LogOptions::default()
    }
}

/// Makes the disk that of a server which has never done anything.
fn new_server(disk: &MemoryDisk) -> DataDir {
    let mut dir = DataDir::open_on(Arc::new(disk.clone()), folder(), folder())
        .expect("an empty disk can be used");
    dir.initialize(IDENTITY, &options())
        .expect("an empty disk can be initialized");
    dir
}

/// The place of an operation among all: what a first byte picks it by.
fn place_of(op: OpCode) -> u8 {
    let place = OpCode::ALL.iter().position(|one| *one == op);
    u8::try_from(place.expect("it is one of them")).expect("they are few")
}

fn save_client_port() {
    let create = request::Create {
        path: "/a".to_owned(),
        data: Some(Bytes::from_static(b"data")),
        acl: vec![AclEntry::open()],
        flags: 1,
    };
    let watched = request::Watched {
        path: "/a".to_owned(),
        watch: true,
    };
    let check = request::Check {
        path: "/a".to_owned(),
        version: 1,
    };
    let requests = [
        Request::Create(create.clone()),
        Request::GetData(watched),
        Request::PingWithQuestion,
        Request::Multi(vec![MultiOp::Create2(create), MultiOp::Check(check)]),
        Request::SetWatches2(request::SetWatches2 {
            relative_zxid: Zxid(3),
            data: vec!["/a".to_owned()],
            exist: vec!["/b".to_owned()],
            child: Vec::new(),
            persistent: vec!["/".to_owned()],
            persistent_recursive: Vec::new(),
        }),
    ];
    let connect = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid(1),
        timeout_ms: 4_000,
        session_id: SessionId::new(5),
        password: Some(Bytes::from_static(&[7; Password::BYTES])),
        read_only: Some(false),
    };
    save(
        "handshake",
        "request",
        None,
        &bytes(|out| connect.encode(out)),
    );
    let mut stream = BytesMut::new();
    frame::write_frame(&mut stream, |out| connect.encode(out)).expect("it encodes");
    for (number, request) in (0..).zip(&requests) {
        let (op, name) = (request.op(), format!("request-{number}"));
        let body = bytes(|out| request.encode(out));
        save("jute_request", &name, Some(place_of(op)), &body);
        if op == OpCode::Multi {
            save("multi", "request", None, &body);
        }
        frame::write_frame(&mut stream, |out| {
            let (xid, op) = (Xid(number), op.code());
            jute::encode(&RequestHeader { xid, op }, out)?;
            out.extend_from_slice(&body);
            Ok(())
        })
        .expect("it encodes");
    }
    // Three bytes at a time, and so as it comes.
    save("frame_stream", "conversation", Some(3), &stream);
    save("four_letter", "conversation", Some(200), &stream);
    let granted = ConnectResponse {
        protocol_version: 0,
        timeout_ms: 4_000,
        session_id: SessionId::new(5),
        password: Password::new([7; Password::BYTES]),
        read_only: Some(true),
    };
    save(
        "handshake",
        "response",
        None,
        &bytes(|out| granted.encode(out)),
    );
    let (stat, data) = (Stat::default(), Some(b"data".into()));
    let children = vec!["a".into(), "b".into()];
    let responses = [
        (OpCode::Create, Response::Path("/a".into())),
        (OpCode::GetData, Response::Data { data, stat }),
        (OpCode::GetChildren2, Response::Children { children, stat }),
    ];
    for (op, response) in responses {
        let name = format!("{op:?}").to_lowercase();
        let body = bytes(|out| response.encode(out));
        save("response", &name, Some(place_of(op)), &body);
    }
}

fn bytes<E: std::fmt::Debug>(encode: impl FnOnce(&mut BytesMut) -> Result<(), E>) -> BytesMut {
    let mut bytes = BytesMut::new();
    encode(&mut bytes).expect("it encodes");
    bytes
}

fn save(target: &str, name: &str, first: Option<u8>, contents: &[u8]) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../seeds")
        .join(target);
    std::fs::create_dir_all(&folder).expect("the folder can be made");
    let mut seed: Vec<u8> = first.into_iter().collect();
    seed.extend_from_slice(contents);
    std::fs::write(folder.join(name), seed).expect("the seed can be written");
}

fn command(sequence: u64, action: Action) -> Command {
    Command {
        time_ms: 1_000,
        origin: Origin {
            connection: Connection {
                server: 1,
                number: 1,
            },
            sequence,
        },
        rules: Rules::default(),
        action,
    }
}

fn create(session: SessionId, path: &str, flags: i32) -> Action {
    Action::Write {
        session,
        identities: Arc::new([]),
        write: Write::Create(request::Create {
            path: path.to_owned(),
            data: Some(Bytes::from_static(b"data")),
            acl: vec![AclEntry::open()],
            flags,
        }),
        advances_enabled: false,
    }
}

fn save_snapshot(contents: &[u8]) {
    let disk = MemoryDisk::new();
    drop(new_server(&disk));
    let store = SnapshotStore::open(Arc::new(disk.clone()), folder(), IDENTITY.cluster)
        .expect("the folder is there");
    let info = SnapshotInfo {
        last: Some(EntryId { term: 1, index: 7 }),
        membership: Vec::new(),
    };
    let mut writer = store.begin(info).expect("there is space");
    writer.write_all(contents).expect("there is space");
    let file = writer.finish().expect("there is space");
    let bytes = disk.contents(file.path()).expect("it was written");
    // As it is, and with all checksums mended.
    save("snapshot_file", "small", Some(0), &bytes);
    save("snapshot_file", "mended", Some(3), &bytes);
}

fn save_log() {
    let disk = MemoryDisk::new();
    let dir = new_server(&disk);
    let log = dir
        .open_log(options(), Arc::new(|error| panic!("the log died: {error}")))
        .expect("an empty log opens");
    let entry = |index| LogEntry {
        id: EntryId { term: 1, index },
        kind: 1,
        payload: Bytes::from_static(b"payload"),
    };
    let vote = SavedVote {
        term: 1,
        server: 2,
        committed: true,
    };
    let (done, waiting) = mpsc::channel();
    log.save_vote(vote, Box::new(|_| {}))
        .expect("the log is open");
    for index in 0..3 {
        let done = done.clone();
        let told = Box::new(move |result| done.send(result).expect("somebody waits"));
        log.append([entry(index)], told).expect("the log is open");
        waiting.recv().expect("it is told").expect("the disk works");
    }
    log.truncate_after(Some(EntryId { term: 1, index: 1 }))
        .expect("the log is open");
    log.close().expect("the disk works");
    let file = disk.contents(&segment_path(1)).expect("it was written");
    save("log_segment", "file", Some(1), &file);
    let used = file
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1);
    save("log_segment", "batches", Some(0), &file[SECTOR..used]);
    // A torn write: the end is missing.
    save("log_segment", "torn", Some(0), &file[SECTOR..used - 100]);
}
