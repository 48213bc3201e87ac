//! Servers in memory cgroups, where the kernel kills a process that exceeds its limit.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};

use quorate_tests::cgroup::Cgroup;
use quorate_tests::client::{
    EPHEMERAL, PERSISTENT, SEQUENTIAL, create, create_record, delete, delete_record, exists,
    get_data, set_data,
};
use quorate_tests::ensemble::PATIENCE;
use quorate_tests::environment::isolated;
use quorate_tests::process::{Finished, run};
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::{assert_has, until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::probe::ServerPorts;
use super::snapshots::snapshots_of;
use super::*;

pub(super) const LIMIT_BYTES: usize = 256 * MIB;
/// The capacity that this limit gives.
pub(super) const CAPACITY_BYTES: usize = 96 * MIB;
/// Leaves everything to each server's own measurements.
pub(super) const UNLIMITED: (&str, &str) = ("quorate.capacityBytes", "1099511627776");
pub(super) const ADMIN_PORT: u16 = 8080;
/// `QuotaExceeded`.
pub(super) const REFUSED: i32 = -125;
const SUPERUSER: &str = "super:secret";
pub(super) const BATCH_BYTES: usize = 400_000;

pub(super) struct Contained {
    pub(super) ensemble: Ensemble,
    /// After the ensemble, so that its processes end first.
    pub(super) cgroups: Vec<Cgroup>,
    pub(super) runtime: Runtime,
}

impl Contained {
    /// Starts one server for each limit.
    pub(super) fn start(limits: &[usize], settings: &[(&str, &str)]) -> Self {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current: maximum,
                maximum,
            },
        )
        .unwrap();
        let cgroups: Vec<_> = limits.iter().map(|bytes| Cgroup::new(*bytes)).collect();
        let mut ensemble = servers(limits.len() as u64).with("maxClientCnxns", "0");
        let digest = quorate_client::digest_id(SUPERUSER.as_bytes());
        ensemble.set("DigestAuthenticationProvider.superDigest", &digest);
        // The defaults: a debug build pauses for longer than the short ticks of other tests allow.
        for (key, value) in [("tickTime", "2000"), ("admin.enableServer", "true")]
            .iter()
            .chain(settings)
        {
            ensemble.set(key, value);
        }
        for (id, cgroup) in (1..).zip(&cgroups) {
            let address = ensemble.address(id).ip().to_string();
            ensemble
                .launch(id)
                .flags
                .extend(["--admin-address".to_owned(), address]);
            ensemble.launch(id).wrapper = cgroup.wrapper();
        }
        Self {
            ensemble: started(ensemble),
            cgroups,
            runtime: Runtime::new().unwrap(),
        }
    }

    pub(super) fn session(&self, id: u64) -> Connection {
        until(|| Connection::open(self.ensemble.address(id), SESSION_MS))
    }

    pub(super) fn admin(&self, id: u64) -> SocketAddr {
        SocketAddr::new(self.ensemble.address(id).ip(), ADMIN_PORT)
    }

    fn try_metric(&self, id: u64, name: &str) -> Option<usize> {
        let page = http::get(self.admin(id), "/metrics").ok()?.body;
        let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        page.lines().find_map(value)
    }

    pub(super) fn metric(&self, id: u64, name: &str) -> usize {
        until(|| self.try_metric(id, name).ok_or(name))
    }

    pub(super) fn until_metric(&self, id: u64, name: &str, is_reached: impl Fn(usize) -> bool) {
        until(|| {
            let value = self.try_metric(id, name);
            value
                .filter(|it| is_reached(*it))
                .ok_or(format!("{name} is {value:?}"))
        });
    }

    pub(super) fn etcd(&self, id: u64) -> Client {
        let address = Gateway::of(&self.ensemble, id).address.to_string();
        until(|| self.runtime.block_on(Client::connect(&address, None)))
    }

    pub(super) fn restart(&mut self, id: u64) {
        self.ensemble.check_running().unwrap();
        self.ensemble.kill(id);
        self.ensemble.spawn(id).unwrap();
        self.ensemble.wait_until_all_serve().unwrap();
    }

    pub(super) fn take_locks(&self, id: u64) {
        until(|| ServerPorts::of(&self.ensemble, id).take_locks(&self.runtime));
    }

    /// Runs a command as the superuser, against server `id` and in its directory.
    pub(super) fn run(&self, id: u64, cgroup: Option<&Cgroup>, line: &str) -> Finished {
        let wrapper = cgroup.map_or(vec!["env".to_owned()], Cgroup::wrapper);
        let mut command = isolated(&wrapper[0]);
        command.args(&wrapper[1..]).arg(quorate_binary().unwrap());
        command.args(line.split(' '));
        command.args(["--auth", &format!("digest:{SUPERUSER}")]);
        command.env("QUORATE_SERVER", self.ensemble.address(id).to_string());
        let endpoint = Gateway::of(&self.ensemble, id).address.to_string();
        command.env("QUORATE_ENDPOINT", endpoint);
        command.current_dir(self.ensemble.folder(id));
        run(command, "", 3 * PATIENCE).unwrap()
    }

    /// Runs a command for servers in the directory of server `id`, within a memory limit.
    pub(super) fn run_within(&self, id: u64, limit_bytes: usize, line: &str) -> Finished {
        let cgroup = Cgroup::new(limit_bytes);
        let wrapper = cgroup.wrapper();
        let mut command = isolated(&wrapper[0]);
        command.args(&wrapper[1..]).arg(quorate_binary().unwrap());
        command
            .args(line.split(' '))
            .current_dir(self.ensemble.folder(id));
        run(command, "", PATIENCE).unwrap()
    }

    /// Returns a zxid that precedes every later write.
    pub(super) fn next_zxid(&self, id: u64) -> i64 {
        until(|| self.session(id).call(&Request::CloseSession)).zxid + 1
    }

    /// Writes until the awake servers have purged the log that they have now.
    pub(super) fn outrun_log(&self) {
        let snapshots = |id| snapshots_of(&self.ensemble, id).into_iter();
        let (ids, writes) = (self.ensemble.awake(), vec![delete("/missing", -1); 500]);
        let write_until = |is_done: &dyn Fn() -> bool| {
            until(|| -> std::io::Result<()> {
                let mut session = Connection::open(self.ensemble.address(ids[0]), SESSION_MS)?;
                session.send_all(&writes)?;
                session.call(&Request::CloseSession)?;
                let missing = || std::io::Error::other("no snapshot was purged");
                is_done().then_some(()).ok_or_else(missing)
            });
        };
        for &id in &ids {
            let newest = snapshots(id).max();
            write_until(&|| snapshots(id).min() > newest);
        }
    }

    /// Returns a session of server `id` with watches of about this size, or with as many as the server accepts.
    pub(super) fn watcher(&self, id: u64, bytes: usize) -> Connection {
        let (mut session, name) = (self.session(id), "w".repeat(4_000));
        let own = session.session().id.get();
        for batch in 0..bytes / BATCH_BYTES {
            let watch = |number| exists(&format!("/{own}-{batch}-{number}-{name}"), true);
            session.ask_all(&Vec::from_iter((0..BATCH_BYTES / name.len()).map(watch)));
        }
        session
    }

    /// Opens `count` sessions, each of which then sends one write of 60 KB.
    pub(super) fn storm(&self, id: u64, count: usize) {
        let write = set_data("/missing", &[0; 60_000], -1);
        let mut sessions: Vec<_> = (0..count).map(|_| self.session(id)).collect();
        // A paused server finds all requests at once.
        self.ensemble
            .signal(id, rustix::process::Signal::STOP)
            .unwrap();
        sessions
            .iter_mut()
            .for_each(|session| drop(session.send(&write)));
        self.ensemble
            .signal(id, rustix::process::Signal::CONT)
            .unwrap();
        // The pause may have cost the connections.
        for mut session in sessions {
            session.send(&Request::CloseSession).ok();
            session.read_to_close().ok();
        }
    }
}

/// Returns the first error of a transaction, or 0.
pub(super) fn commit(session: &mut Connection, ops: Vec<MultiOp>) -> std::io::Result<i32> {
    let reply = session.call(&Request::Multi(ops))?;
    let Ok(Response::Multi(results)) = &reply.result else {
        return Ok(reply.code());
    };
    let error = |result: &MultiResult<'_>| match result {
        MultiResult::Error(error) => error.map(|it| it.code()),
        _ => None,
    };
    Ok(results.iter().find_map(error).unwrap_or(0))
}

pub(super) fn batch_len(value_bytes: usize) -> usize {
    (BATCH_BYTES / (value_bytes + 200)).max(1)
}

/// Creates one batch of znodes below `parent`, numbered from `first`. Returns the error code.
pub(super) fn store(
    session: &mut Connection,
    parent: &str,
    first: usize,
    value_bytes: usize,
) -> i32 {
    let (data, numbers) = (vec![1; value_bytes], first..first + batch_len(value_bytes));
    let creates =
        numbers.map(|n| MultiOp::Create(create_record(&format!("{parent}{n}"), &data, PERSISTENT)));
    commit(session, creates.collect()).unwrap()
}

/// Returns how many znodes were created before the first refusal.
pub(super) fn flood(session: &mut Connection, parent: &str, value_bytes: usize) -> usize {
    let firsts = (0..).step_by(batch_len(value_bytes));
    let mut codes = firsts.map(|first| (first, store(session, parent, first, value_bytes)));
    let (count, code) = codes.find(|(_, code)| *code != 0).unwrap();
    assert_eq!(code, REFUSED);
    count
}

/// Takes `count` distinct locks below `parent`. Returns the first error code, or 0.
pub(super) fn hold_locks(
    session: &mut Connection,
    parent: &str,
    count: usize,
) -> std::io::Result<i32> {
    for first in (0..count).step_by(500) {
        let lock = |n| {
            let directory = create_record(&format!("{parent}{n}"), b"", PERSISTENT);
            let holder = create_record(
                &format!("{parent}{n}/lock-"),
                b"holder",
                EPHEMERAL | SEQUENTIAL,
            );
            [directory, holder].map(MultiOp::Create)
        };
        match commit(session, (first..first + 500).flat_map(lock).collect())? {
            0 => {}
            code => return Ok(code),
        }
    }
    Ok(0)
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_full_server_with_many_locks_restarts_and_indexes_them_when_there_is_room() {
    let mut scene = Contained::start(&[LIMIT_BYTES], &[UNLIMITED]);
    let mut holder = scene.session(1);
    assert_eq!(hold_locks(&mut holder, "/lock", 20_000).unwrap(), 0);
    let count = flood(&mut holder, "/data", 100_000);
    scene.ensemble.kill(1);
    scene.cgroups[0].set_limit(LIMIT_BYTES / 4);
    scene.ensemble.spawn(1).unwrap();
    assert!(
        scene.ensemble.wait_exit(1).unwrap().code().is_some(),
        "it was killed"
    );
    assert_has(&scene.ensemble.log(1), "memory limit of 64 MiB");
    scene.cgroups[0].set_limit(LIMIT_BYTES);
    scene.restart(1);
    scene.take_locks(1);
    let mut session = scene.session(1);
    for number in 0..count {
        assert_eq!(
            session.ask(&delete(&format!("/data{number}"), -1)).code(),
            0
        );
    }
    // A failed attempt to build the index is repeated only after half a minute.
    scene.restart(1);
    let cookie = http::log_in(scene.admin(1), &scene.ensemble.data_dir(1)).unwrap();
    until(|| {
        let page = http::ask(scene.admin(1), "/console/locks", &cookie, None).unwrap();
        page.body.contains("/lock1").then_some(()).ok_or(page.body)
    });
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn no_flood_of_one_connection_keeps_others_from_their_locks() {
    let scene = Contained::start(&[LIMIT_BYTES / 2], &[]);
    let mut locker = scene.watcher(1, MIB);
    flood(&mut scene.session(1), "/data", 100_000);
    let contender = |data: &[u8]| create("/lock-", data, EPHEMERAL | SEQUENTIAL);
    let mut flooder = scene.session(1);
    let holder = flooder.ask(&contender(b""));
    while flooder.ask(&contender(&[0; 8_000])).code() == 0 {
        flooder.ask(&delete("/missing", -1));
    }
    let _watcher = scene.watcher(1, 20 * MIB);
    let (client, mut renewal) = (scene.etcd(1), put(0, 8, 8_000));
    renewal.key = "/registry/leases/node".into();
    let renew = || client.call::<Acknowledgement>(PUT, &renewal);
    let refusal = std::iter::repeat_with(|| scene.runtime.block_on(renew())).find_map(Result::err);
    assert_has(refusal.unwrap().message(), "memory limit");

    scene.take_locks(1);
    // Many times its allowance, which the releases restore.
    for _ in 0..1_000 {
        let own = locker.ask(&contender(b"locker"));
        for path in [holder.path().unwrap(), own.path().expect("a lock")] {
            assert_eq!(locker.ask(&exists(path, true)).code(), 0);
        }
        assert_eq!(locker.ask(&delete(own.path().unwrap(), -1)).code(), 0);
    }
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn undo_restores_a_subtree_that_is_larger_than_its_own_memory() {
    const COUNT: usize = 640;
    let (scene, small) = (
        Contained::start(&[2 * LIMIT_BYTES], &[]),
        Cgroup::new(64 * MIB),
    );
    let (mut session, client) = (scene.session(1), scene.etcd(1));
    let value = |n: usize| n.to_le_bytes().repeat(12_500);
    session.ask(&create("/app", b"", PERSISTENT));
    for n in 0..COUNT {
        let znode = create(&format!("/app/{n}"), &value(n), PERSISTENT);
        assert_eq!(session.ask(&znode).code(), 0);
        let mut key = put(n, 8, 0);
        key.value = value(n).into();
        let put = client.call::<Acknowledgement>(PUT, &key);
        scene.runtime.block_on(put).unwrap();
    }
    let url = format!("http://{}", scene.admin(1));
    for (n, from) in ["zoo.cfg", &url].into_iter().enumerate() {
        let moment = scene.next_zxid(1);
        assert_eq!(session.ask(&delete(&format!("/app/{n}"), -1)).code(), 0);
        let overwrite = put(n, 8, 100_000);
        let put = client.call::<Acknowledgement>(PUT, &overwrite);
        scene.runtime.block_on(put).unwrap();
        for top in ["/app", "etcd:k"] {
            let undo = format!("undo {top} --from {from} --before {moment} --overwrite --yes");
            let finished = scene.run(1, Some(&small), &undo);
            assert!(finished.success, "{undo}: {}", finished.stderr);
        }
        let restored = session.ask(&get_data(&format!("/app/{n}"), false));
        assert_eq!(restored.data(), Some(&value(n)[..]));
    }
    // More than its own limit.
    let moment = scene.next_zxid(1);
    for n in 0..COUNT {
        assert_eq!(session.ask(&delete(&format!("/app/{n}"), -1)).code(), 0);
    }
    let undo = format!("undo /app --from zoo.cfg --before {moment} --yes");
    let finished = scene.run(1, Some(&small), &undo);
    assert!(finished.success, "{}", finished.stderr);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_full_server_sends_large_values_and_refuses_names_that_do_not_fit_until_its_limit_is_raised() {
    let scene = Contained::start(&[LIMIT_BYTES / 2], &[UNLIMITED]);
    let mut session = scene.session(1);
    let undo = format!("undo /app --from http://{} --latest", scene.admin(1));
    session.ask(&create("/app", b"", PERSISTENT));
    for n in 0..25 {
        let large = create(&format!("/app/{n}"), &vec![1; 1_000_000], PERSISTENT);
        assert_eq!(session.ask(&large).code(), 0);
    }
    let filler = flood(&mut session, "/filler", 100_000);
    let finished = scene.run(1, None, &undo);
    assert!(finished.success, "{}", finished.stderr);

    // A replay holds no values, but all names.
    for n in 0..filler {
        assert_eq!(session.ask(&delete(&format!("/filler{n}"), -1)).code(), 0);
    }
    for n in 0..350 {
        let long = create(&format!("/{n}{}", "n".repeat(100_000)), b"", PERSISTENT);
        until(|| match session.ask(&long).code() {
            0 => Ok(()),
            code => Err(code),
        });
    }
    let finished = scene.run(1, None, &undo);
    assert_eq!(finished.code, Some(3), "{}", finished.stderr);
    assert_has(&finished.stderr, "--with-history");

    scene.cgroups[0].set_limit(LIMIT_BYTES);
    until(|| match scene.run(1, None, &undo) {
        finished if finished.success => Ok(()),
        finished => Err(finished.stderr),
    });
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_server_gives_up_its_change_history_for_the_data() {
    let limits = [2 * LIMIT_BYTES, 2 * LIMIT_BYTES, LIMIT_BYTES / 2];
    let history_bytes = (48 * MIB).to_string();
    let mut scene = Contained::start(&limits, &[("quorate.historyBytes", &history_bytes)]);
    let (mut session, path) = (scene.session(1), format!("/{}", "n".repeat(8_000)));
    session.ask(&create(&path, b"", PERSISTENT));
    for _ in 0..60 {
        session.ask_all(&vec![set_data(&path, b"", -1); 100]);
    }
    flood(&mut session, "/data", 90_000);
    assert!(scene.metric(1, "quorate_stored_bytes") >= 48 * MIB);
    scene.take_locks(3);
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn thousands_of_sessions_with_one_write_each_stay_within_the_limit() {
    let mut scene = Contained::start(&[LIMIT_BYTES / 2], &[]);
    scene.storm(1, 2_500);
    scene.take_locks(1);
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn thousands_of_etcd_clients_that_stall_within_a_request_stay_within_the_limit() {
    let mut scene = Contained::start(&[LIMIT_BYTES / 2], &[]);
    let address = Gateway::of(&scene.ensemble, 1).address;
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: quorate\r\nContent-Length: 60000\r\n\r\n";
    let mut stalled = Vec::new();
    // A round trip now and then keeps the listen queue from overflowing.
    for _ in 0..40 {
        stalled.extend((0..100).map(|_| TcpStream::connect(address).unwrap()));
        http::get(address, "/version").unwrap();
    }
    let bodies = [14_000, 50_000].map(|bytes| format!("{head}{}", " ".repeat(bytes)));
    let long_head = format!("GET /version HTTP/1.1\r\nCookie: {}", "x".repeat(300_000));
    for (number, mut stream) in stalled.iter().enumerate() {
        let start = match number % 8 {
            0 => &long_head,
            other => &bodies[other % 2],
        };
        // The server does not read from a connection that waits for memory.
        stream.set_nonblocking(true).unwrap();
        stream.write_all(start.as_bytes()).ok();
    }
    scene.until_metric(1, "quorate_memory_rejected_total", |count| count > 500);
    scene.take_locks(1);
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn clients_that_stall_within_a_request_do_not_hold_up_others() {
    let scene = Contained::start(&[LIMIT_BYTES], &[]);
    let frame = quorate_tests::client::request_frame(1, &set_data("/missing", &[0; 60_000], -1));
    let mut stalled: Vec<_> = (0..400).map(|_| scene.session(1)).collect();
    for session in &mut stalled {
        session.send_raw(&frame[..50_000]).unwrap();
    }
    let write = create("/other", &[0; 30_000], PERSISTENT);
    assert_eq!(scene.session(1).ask(&write).code(), 0);
    for session in &mut stalled {
        session.expect_reply(1, quorate_protocol::OpCode::SetData);
        session.send_raw(&frame[50_000..]).unwrap();
        assert_eq!(
            session.reply().code(),
            quorate_protocol::ErrorCode::NoNode.code()
        );
    }
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn idle_watches_do_not_keep_a_full_server_from_deleting_keys() {
    let scene = Contained::start(&[LIMIT_BYTES / 2], &[UNLIMITED]);
    let (client, runtime) = (scene.etcd(1), &scene.runtime);
    let key = put(0, 8, 6_000);
    let stored = runtime.block_on(client.call::<Acknowledgement>(PUT, &key));
    let revision = stored.unwrap().header.unwrap().revision;
    let watcher = async |_| {
        let address = Gateway::of(&scene.ensemble, 1).address.to_string();
        let client = Client::connect(&address, None).await.unwrap();
        let mut streams = Vec::new();
        for number in 0..100 {
            let request = watch(format!("idle{number}"));
            let mut stream: Responses<WatchResponse> =
                client.stream(WATCH, &request).await.unwrap();
            stream.next().await.unwrap();
            streams.push(stream);
        }
        (client, streams)
    };
    let _watchers = Vec::from_iter((0..5).map(|n| runtime.block_on(watcher(n))));
    flood(&mut scene.session(1), "/data", 50_000);
    // Less than a quarter of the reserve is free.
    let used = memory_of(scene.ensemble.pid(1).unwrap(), "RssAnon");
    scene.cgroups[0].set_limit(used + 9 * MIB);
    until(|| {
        let probe = async {
            let mut stream = client
                .stream::<WatchResponse>(WATCH, &watch("probe"))
                .await?;
            stream.next().await
        };
        match runtime.block_on(probe) {
            Ok(response) if !response.canceled => Err("watches are still accepted"),
            _ => Ok(()),
        }
    });

    let read = RangeRequest {
        key: key.key.clone(),
        ..RangeRequest::default()
    };
    let delete = DeleteRangeRequest {
        key: key.key,
        ..DeleteRangeRequest::default()
    };
    let physical = false;
    let compact = CompactionRequest { revision, physical };
    let calls = async {
        let _: RangeResponse = client.call("/etcdserverpb.KV/Range", &read).await?;
        let _: Acknowledgement = client.call(DELETE_RANGE, &delete).await?;
        client.call::<Acknowledgement>(COMPACT, &compact).await
    };
    runtime.block_on(calls).unwrap();
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn undo_finishes_although_its_source_is_purged_after_its_first_write() {
    const COUNT: usize = 400;
    let scene = Contained::start(&[2 * LIMIT_BYTES], &[("snapCount", "100")]);
    let (mut session, small) = (scene.session(1), Cgroup::new(48 * MIB));
    session.ask(&create("/app", b"", PERSISTENT));
    for n in 0..COUNT {
        let znode = create(
            &format!("/app/{n}"),
            &n.to_le_bytes().repeat(7_500),
            PERSISTENT,
        );
        assert_eq!(session.ask(&znode).code(), 0);
    }
    let moment = scene.next_zxid(1);
    let delete_one = |n| MultiOp::Delete(delete_record(&format!("/app/{n}"), -1));
    assert_eq!(
        commit(&mut session, (0..COUNT).map(delete_one).collect()).unwrap(),
        0
    );
    let undo = format!(
        "undo /app --from http://{} --before {moment} --yes",
        scene.admin(1)
    );
    let finished = std::thread::scope(|scope| {
        let undoing = scope.spawn(|| scene.run(1, Some(&small), &undo));
        until(|| {
            match session
                .ask(&exists("/app", false))
                .stat()
                .unwrap()
                .num_children
            {
                0 if !undoing.is_finished() => Err("nothing is restored yet"),
                _ => Ok(()),
            }
        });
        scene.outrun_log();
        undoing.join().unwrap()
    });
    assert!(finished.success, "{}", finished.stderr);
    let restored = session.ask(&exists("/app", false)).stat().unwrap();
    assert_eq!(usize::try_from(restored.num_children).unwrap(), COUNT);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn pipelined_large_writes_of_many_clients_stay_within_the_limit() {
    let mut scene = Contained::start(&[LIMIT_BYTES / 2], &[]);
    flood(&mut scene.session(1), "/data", 100_000);
    let writes = vec![set_data("/missing", &vec![1; 900_000], -1); 3];
    let sessions = Vec::from_iter((0..100).map(|_| scene.session(1)));
    std::thread::scope(|scope| {
        for mut session in sessions {
            let writes = &writes;
            scope.spawn(move || session.ask_all(writes));
        }
    });
    scene.ensemble.check_running().unwrap();
}
