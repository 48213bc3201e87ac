//! A server under `ulimit -d`, with clients that want more memory than it has.

use quorate_etcd::client::Code;
use quorate_protocol::request::SetWatches;
use quorate_protocol::{ErrorCode, Zxid};
use quorate_tests::client::{
    EPHEMERAL, PERSISTENT, SEQUENTIAL, create, create_record, delete, delete_record, exists,
    get_children, get_data, set_data, set_record,
};
use quorate_tests::this_test::{assert_has, until};

use super::contained::UNLIMITED;
use super::*;
use crate::ensemble::scene::wait_for_line;

const LIMIT_BYTES: usize = 256 * MIB;
/// `QuotaExceeded`.
const REFUSED: i32 = -125;

/// Limits server 1 only.
fn limited(ensemble: Ensemble) -> Ensemble {
    limited_to(LIMIT_BYTES, ensemble)
}

fn limited_to(bytes: usize, mut ensemble: Ensemble) -> Ensemble {
    let script = format!("ulimit -d {}; exec \"$@\"", bytes >> 10);
    ensemble.set(UNLIMITED.0, UNLIMITED.1);
    ensemble.launch(1).wrapper = ["sh", "-c", &script, "sh"].map(str::to_owned).into();
    ensemble
}

/// Repeats a request that takes `bytes` until it is refused. Returns how many were accepted.
fn until_refused(bytes: usize, mut code_of: impl FnMut(usize) -> i32) -> usize {
    let refusal = (0..LIMIT_BYTES / bytes)
        .map(|n| (n, code_of(n)))
        .find(|(_, code)| *code != 0);
    let (accepted, code) = refusal.expect("a refusal within the limit");
    assert_eq!(code, REFUSED);
    accepted
}

/// Returns the code of the first error, which must name the cause.
fn first_refusal<T>(attempts: usize, mut call: impl FnMut(usize) -> Result<T, Status>) -> Code {
    let status = (0..attempts)
        .find_map(|n| call(n).err())
        .expect("a refusal");
    assert_has(status.message(), "memory limit");
    status.code()
}

fn until_accepted(mut code: impl FnMut() -> i32) {
    until(|| Some(code()).filter(|code| *code != 0).map_or(Ok(()), Err));
}

#[test]
fn a_server_warns_of_a_limit_that_is_too_low_for_the_backstop() {
    let ensemble = started(limited_to(511 * MIB, servers(1)));
    until(|| {
        let log = ensemble.log(1);
        log.contains("ulimit -d").then_some(()).ok_or(log)
    });
    let ensemble = started(limited_to(512 * MIB, servers(1)));
    assert!(!ensemble.log(1).contains("ulimit -d"));
}

#[test]
fn growth_is_refused_near_the_limit_while_sessions_reads_and_releases_continue() {
    const DATA_BYTES: usize = 300_000;
    let scene = Scene::new(limited(servers(1)));
    let (mut session, data) = (scene.session(), vec![1; DATA_BYTES]);
    session.ask(&create("/lock", b"", PERSISTENT));
    session.ask(&create("/lock/holder", b"", EPHEMERAL));
    scene.grant(7).unwrap();
    let path = |n| format!("/{n}");
    let count = until_refused(DATA_BYTES, |n| {
        session.ask(&create(&path(n), &data, PERSISTENT)).code()
    });
    // The data may always take a third of the limit, so only a write that passes that mark may be refused.
    assert!((count + 1) * DATA_BYTES > LIMIT_BYTES / 3, "{count}");
    let code = first_refusal(100, |n| scene.write(PUT, &put(n, 8, MIB)));
    assert_eq!(code, Code::ResourceExhausted);
    assert!(scene.metric("quorate_memory_rejected_total") >= 2);

    let release = vec![
        MultiOp::Delete(delete_record("/lock/holder", -1)),
        MultiOp::SetData(set_record("/lock", b"released", -1)),
    ];
    for request in [
        get_data("/0", true),
        Request::Ping,
        set_data("/0", &data, -1),
        Request::Multi(release),
    ] {
        assert_eq!(session.ask(&request).code(), 0, "{:?}", request.op());
    }
    assert_eq!(
        scene.session().ask(&get_data("/lock", false)).data(),
        Some(&b"released"[..])
    );
    scene
        .stream::<LeaseResponse>(KEEP_ALIVE, &LeaseId { id: 7 })
        .unwrap();
    scene.write(REVOKE, &LeaseId { id: 7 }).unwrap();
    scene.delete_keys().unwrap();

    let scene = scene.restarted();
    let mut session = scene.session();
    let large = |n| create(&format!("/large{n}"), &vec![1; 3 * DATA_BYTES], PERSISTENT);
    let next = until_refused(3 * DATA_BYTES, |n| session.ask(&large(n)).code());
    // Scattered deletes leave few pages that the allocator could return.
    for n in (0..count).step_by(3) {
        assert_eq!(session.ask(&delete(&path(n), -1)).code(), 0);
    }
    until_accepted(|| session.ask(&large(next)).code());
}

#[test]
fn new_clients_are_refused_near_the_limit_while_the_server_applies_the_writes_of_its_peers() {
    const PATH_BYTES: usize = 250_000;
    let mut scene = Scene::new(without_retention(limited(servers(3))));
    let mut holder = scene.session();
    create_all(&mut holder, 0..2_000, |n| {
        create_record(&format!("/_c_{n}-lock-{n:010}"), b"", EPHEMERAL)
    });
    scene.grant(7).unwrap();
    let mut watch_stream = scene.stream::<WatchResponse>(WATCH, &watch("a")).unwrap();
    let mut watchers: Vec<Connection> = (0..70).map(|_| scene.session()).collect();
    let watch_path = |n: usize| exists(&format!("/{n}{}", "w".repeat(PATH_BYTES)), true);
    until_refused(PATH_BYTES, |n| {
        match watchers[n % 70].ask(&watch_path(n)).code() {
            code if code == ErrorCode::NoNode.code() => 0,
            code => code,
        }
    });

    wait_for_line(&scene.ensemble, 1, &["lock contenders"]);
    assert_has(&scene.ensemble.word(1, "peer").unwrap(), "low-memory");
    let etcd_port = scene.gateway.address;
    let probe = |path| http::get(etcd_port, path).unwrap().status;
    assert_eq!((probe("/health"), probe("/readyz")), (503, 200));
    let address = scene.ensemble.address(1);
    // Coordination outlasts watches.
    let mut newcomer = scene.session();
    let own = newcomer.ask(&create("/lock-", b"", EPHEMERAL | SEQUENTIAL));
    assert_eq!(newcomer.ask(&exists(own.path().unwrap(), true)).code(), 0);
    scene.grant(8).unwrap();
    // Small sets of restored watches may use up its memory.
    until(|| {
        let Ok(mut session) = Connection::open(address, SESSION_MS) else {
            return Ok(());
        };
        let request = Request::SetWatches(SetWatches {
            relative_zxid: Zxid::ZERO,
            data: Vec::new(),
            exist: vec![format!("/{}{}", watchers.len(), "r".repeat(PATH_BYTES))],
            child: Vec::new(),
        });
        session.call(&request).ok();
        watchers.push(session);
        Err("a new session is accepted")
    });
    scene
        .stream::<LeaseResponse>(KEEP_ALIVE, &LeaseId { id: 7 })
        .unwrap();
    let mut holder = Connection::resume(address, &holder.session(), 0)
        .unwrap()
        .unwrap();
    assert_eq!(
        holder.ask(&create("/a", b"data", PERSISTENT)).code(),
        REFUSED
    );
    Gateway::of(&scene.ensemble, 2).put("a", "1");
    let event = scene.runtime.block_on(watch_stream.next());
    assert_eq!(event.unwrap().events.len(), 1);

    drop(watchers);
    until_accepted(|| holder.ask(&create("/a", b"data", PERSISTENT)).code());
    until_accepted(|| i32::from(probe("/health") != 200));
    scene.stream::<WatchResponse>(WATCH, &watch("a")).unwrap();
    scene.ensemble.check_running().unwrap();
}

/// The tree stores a long parent once, but the end of a session lists every path in full.
#[test]
fn a_session_gets_no_more_ephemeral_znodes_than_its_end_can_delete() {
    const PATH_BYTES: usize = 200_000;
    let scene = Scene::new(limited(servers(1).with("quorate.historyBytes", "0")));
    let (mut session, parent) = (scene.session(), format!("/{}", "p".repeat(PATH_BYTES)));
    session.ask(&create(&parent, b"", PERSISTENT));
    until_refused(PATH_BYTES, |n| {
        session
            .ask(&create(&format!("{parent}/{n}"), b"", EPHEMERAL))
            .code()
    });
    assert_eq!(session.ask(&Request::CloseSession).code(), 0);
    let scene = scene.restarted();
    let reply = scene.session().ask(&exists(&parent, false));
    assert_eq!(reply.stat().unwrap().num_children, 0);
}

#[test]
fn roles_are_refused_while_they_can_still_be_deleted() {
    let scene = Scene::new(limited(servers(1)));
    let name = |n: usize| Name {
        name: format!("{n}{}", "r".repeat(MIB)),
    };
    let add = |n| scene.write("/etcdserverpb.Auth/RoleAdd", &name(n));
    assert_eq!(
        first_refusal(LIMIT_BYTES / MIB, add),
        Code::ResourceExhausted
    );
    assert!(scene.metric("quorate_stored_bytes") > 10 * MIB);
    let scene = scene.restarted();
    scene
        .write("/etcdserverpb.Auth/RoleDelete", &name(0))
        .unwrap();
}

#[test]
fn imported_leases_are_refused_near_the_limit() {
    let scene = Scene::new(limited(servers(1)));
    let (mut session, data) = (scene.session(), vec![1; 900_000]);
    until_refused(data.len(), |n| {
        session
            .ask(&create(&format!("/{n}"), &data, PERSISTENT))
            .code()
    });
    let step = |request| scene.write("/quorate.Import/Step", &request);
    step(ImportRequest {
        id: 1,
        begin: 5,
        ..ImportRequest::default()
    })
    .unwrap();
    let leases = |n: usize| {
        let first = i64::try_from(n).unwrap() * 50_000;
        let lease = |id| LeaseGrantRequest {
            ttl: LEASE_SECONDS,
            id: first + id,
        };
        step(ImportRequest {
            id: 1,
            leases: (1..=50_000).map(lease).collect(),
            ..ImportRequest::default()
        })
    };
    assert_eq!(first_refusal(10, leases), Code::ResourceExhausted);
}

#[test]
fn a_list_that_does_not_fit_the_free_memory_is_refused() {
    const NAME_BYTES: usize = 400_000;
    let scene = Scene::new(limited(servers(1)));
    let (mut session, name) = (scene.session(), "n".repeat(NAME_BYTES));
    for (parent, count) in [("/short", 2), ("/long", 150)] {
        session.ask(&create(parent, b"", PERSISTENT));
        for n in 0..count {
            let child = create(&format!("{parent}/{n}{name}"), b"", PERSISTENT);
            assert_eq!(session.ask(&child).code(), 0);
        }
    }
    until_refused(NAME_BYTES, |n| {
        session
            .ask(&create(&format!("/{n}"), name.as_bytes(), PERSISTENT))
            .code()
    });
    assert_eq!(session.ask(&get_children("/long", false)).code(), -1);
    assert_eq!(
        session
            .ask(&get_children("/short", false))
            .children()
            .unwrap()
            .len(),
        2
    );
}

#[test]
fn admin_listings_that_do_not_fit_the_free_memory_are_refused() {
    const PATH_BYTES: usize = 200_000;
    let mut ensemble = limited(servers(1).with("admin.enableServer", "true"));
    let admin = std::net::SocketAddr::new(ensemble.address(1).ip(), 8080);
    ensemble.set("admin.serverAddress", &admin.ip().to_string());
    let scene = Scene::new(ensemble);
    let (mut session, parent) = (scene.session(), format!("/{}", "p".repeat(PATH_BYTES)));
    let get = |path| http::get(admin, path).unwrap();
    session.ask(&create(&parent, b"", PERSISTENT));
    for n in 0..250 {
        let child = create(&format!("{parent}/{n}"), b"", EPHEMERAL);
        assert_eq!(session.ask(&child).code(), 0);
        if n == 0 {
            assert_has(&get("/commands/dump").body, "p/0");
        }
    }
    assert_eq!(get("/commands/dump").status, 503);
    assert_has(&scene.ensemble.word(1, "dump").unwrap(), "memory limit");
    assert_eq!(get("/commands/sessions").status, 200);
    let cookie = http::log_in(admin, &scene.ensemble.data_dir(1)).unwrap();
    let found = http::ask(admin, "/console/search?text=7", &cookie, None).unwrap();
    assert_has(&found.body, "incomplete");
}
