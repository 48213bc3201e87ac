//! Undoes random mistakes under random disturbances, and checks each report against a copy that the test read itself.
//!
//! The server runs in this process, so that the test sets its clock. The command reaches it through a proxy, which holds
//! back one write while the test disturbs it. `QUORATE_SEED` and `QUORATE_ROUNDS` choose other runs.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{AclEntry, Client, Perms, digest_id};
use quorate_etcd::{EtcdPort, wire};
use quorate_ports::reserve_port;
use quorate_server::Server;
use quorate_server::config::FullConfig;
use quorate_server::environment::Environment;
use quorate_server::peers::Links;
use quorate_server::system::clock::{Clock, SystemClock};
use quorate_server::system::network::SystemNetwork;
use quorate_state::Numbers;
use quorate_state::kv::Keys;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use super::{call, differences};
use crate::environment::isolated;
use crate::run::{assert_names, said, text};

const SUPER: &str = "super:secret";
/// Both ports' limit for a request.
const REQUEST_BYTES: usize = 300_000;
/// Every value begins with this, by which the proxy knows a write.
const VALUE: &[u8] = b"value-";
const MINUTE_MS: i64 = 60_000;

#[derive(Debug)]
struct SetClock {
    system: SystemClock,
    wall_ms: AtomicI64,
}

impl Clock for SetClock {
    fn wall_ms(&self) -> i64 {
        self.wall_ms.load(Relaxed)
    }

    fn monotonic_us(&self) -> u64 {
        self.system.monotonic_us()
    }
}

/// A znode or a key.
#[derive(Clone, Debug, Default)]
struct Entry {
    data: Bytes,
    acl: Vec<AclEntry>,
    /// Its session or lease, or 0.
    owner: i64,
    numbers: Numbers,
}

type Entries = BTreeMap<String, Entry>;

/// The paths at which `now` is not a restore of `then`.
fn differing(then: &Entries, now: &Entries) -> BTreeSet<String> {
    let is_restored = |path: &String| match (then.get(path), now.get(path)) {
        (Some(then), Some(now)) => {
            (&then.data, &then.acl, then.owner) == (&now.data, &now.acl, now.owner)
                && now.numbers.max(then.numbers) == now.numbers
        }
        _ => false,
    };
    let paths = then.keys().chain(now.keys());
    paths.filter(|path| !is_restored(path)).cloned().collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disturbance {
    None,
    Writers,
    /// Sets the top to a value of this length.
    Writer(usize),
    LostConnection,
    Signal(Signal),
}

/// Holds back the write after `skipped` others, reports that, and is told whether to deliver it.
struct Trap {
    skipped: u32,
    sprung: oneshot::Sender<oneshot::Sender<bool>>,
}

async fn proxy(listener: TcpListener, port: u16, trap: Arc<Mutex<Option<Trap>>>) {
    while let Ok((client, _)) = listener.accept().await {
        let server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let trap = Arc::clone(&trap);
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
            (client.into_split(), server.into_split());
        let requests = async move {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
                let bytes = &buffer[..length];
                let is_write = bytes.windows(VALUE.len()).any(|it| it == VALUE);
                let sprung = trap.lock().take_if(|trap| {
                    let is_due = is_write && trap.skipped == 0;
                    trap.skipped = trap.skipped.saturating_sub(is_write.into());
                    is_due
                });
                if let Some(trap) = sprung {
                    let (verdict, delivers) = oneshot::channel();
                    trap.sprung.send(verdict).ok();
                    if delivers.await != Ok(true) {
                        return;
                    }
                }
                if to_server.write_all(bytes).await.is_err() {
                    return;
                }
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                () = requests => {}
                _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
            }
        });
    }
}

struct Round {
    random: StdRng,
    has_keys: bool,
    folder: TempDir,
    /// The superuser's.
    client: Client,
    etcd: quorate_etcd::client::Client,
    /// The first lease stays alive.
    leases: Vec<i64>,
    proxy: String,
    trap: Arc<Mutex<Option<Trap>>>,
}

impl Round {
    fn value(&mut self, length: usize) -> Vec<u8> {
        let mut value = [VALUE, self.random.random::<u32>().to_string().as_bytes()].concat();
        value.resize(length.max(value.len()), b'.');
        value
    }

    /// Open, masked for all but its user, read-only, or hidden.
    fn acl(&mut self) -> Vec<AclEntry> {
        let password = format!("ann:{}", self.random.random_range(0..2));
        let user = AclEntry::new(Perms::ALL, "digest", &digest_id(password.as_bytes()));
        let world = |perms| AclEntry::new(perms, "world", "anyone");
        match self.random.random_range(0..12) {
            0 | 1 => vec![user, world(Perms(Perms::ALL.0 ^ Perms::ADMIN.0))],
            2 => vec![world(Perms::READ)],
            3 => vec![user],
            _ => vec![AclEntry::open()],
        }
    }

    async fn put(&self, path: &str, value: Vec<u8>, lease: i64) {
        let request = wire::PutRequest {
            key: path.trim_start_matches("etcd:").to_owned().into(),
            value: value.into(),
            lease,
            ..Default::default()
        };
        let _: wire::PutResponse = call(&self.etcd, "/etcdserverpb.KV/Put", request).await;
    }

    /// Sets an entry's value, and creates it if it can.
    async fn write(&mut self, path: &str, length: usize) {
        let value = self.value(length);
        if self.has_keys {
            return self.put(path, value, 0).await;
        }
        self.client.create(path, VALUE).await.ok();
        self.client.set(path, value).await.ok();
    }

    /// Deletes an entry and all below it.
    async fn delete(&self, path: &str) {
        if self.has_keys {
            let keys = Keys::with_prefix(path.trim_start_matches("etcd:").to_owned().into());
            let request = wire::DeleteRangeRequest {
                key: keys.key,
                range_end: keys.end,
                ..Default::default()
            };
            let path = "/etcdserverpb.KV/DeleteRange";
            let _: wire::DeleteRangeResponse = call(&self.etcd, path, request).await;
            return;
        }
        for below in self.read().await.keys().rev() {
            if below == path || below.starts_with(&format!("{path}/")) {
                self.client.delete(below).await.unwrap();
            }
        }
    }

    fn top(&self) -> &'static str {
        if self.has_keys { "etcd:/app" } else { "/app" }
    }

    /// The length of the largest value that a plain write can carry.
    fn largest(&self, path: &str) -> usize {
        match self.has_keys {
            true => REQUEST_BYTES - 6 - (path.len() - "etcd:".len()),
            false => REQUEST_BYTES - 20 - path.len(),
        }
    }

    async fn read(&self) -> Entries {
        let mut entries = Entries::new();
        if self.has_keys {
            let request = wire::RangeRequest {
                key: "/app".into(),
                range_end: "/apq".into(),
                ..Default::default()
            };
            let all: wire::RangeResponse =
                call(&self.etcd, "/etcdserverpb.KV/Range", request).await;
            for pair in all.kvs {
                let entry = Entry {
                    data: pair.value,
                    owner: pair.lease,
                    ..Entry::default()
                };
                entries.insert(format!("etcd:{}", pair.key.escape_ascii()), entry);
            }
            return entries;
        }
        self.client.sync("/").await.unwrap();
        let mut paths = vec!["/app".to_owned()];
        while let Some(path) = paths.pop() {
            let Ok((data, stat)) = self.client.get(&path).await else {
                continue;
            };
            let (names, _) = self.client.children(&path).await.unwrap();
            paths.extend(names.iter().map(|name| format!("{path}/{name}")));
            let counter = (i64::from(stat.cversion) + i64::from(stat.num_children)) / 2;
            let entry = Entry {
                data,
                acl: self.client.acl(&path).await.unwrap().0,
                owner: stat.ephemeral_owner,
                numbers: Numbers::new(stat.version, stat.aversion, counter.unsigned_abs()),
            };
            entries.insert(path, entry);
        }
        entries
    }

    async fn any_path(&mut self) -> String {
        let paths = Vec::from_iter(self.read().await.into_keys());
        let path = paths.choose(&mut self.random).cloned();
        path.unwrap_or_else(|| self.top().to_owned())
    }

    async fn enqueue(&mut self, queue: &str) {
        for _ in 0..self.random.random_range(1..6) {
            let item = self.client.create(&format!("{queue}/job-"), VALUE);
            if let Ok(item) = item.sequential().await
                && self.random.random_bool(0.6)
            {
                self.client.delete(&item.path).await.unwrap();
            }
        }
    }

    async fn fill(&mut self, has_owners: bool) {
        self.write(self.top(), 0).await;
        for number in 0..self.random.random_range(6..16) {
            let path = format!("{}/n{number:02}", self.any_path().await);
            match self.random.random_range(0..8) {
                0 | 1 if has_owners && self.has_keys => {
                    let lease = *self.leases.choose(&mut self.random).unwrap();
                    self.put(&path, VALUE.to_vec(), lease).await;
                }
                0 | 1 if self.has_keys => self.put(&path, VALUE.to_vec(), 0).await,
                0 if has_owners => drop(self.client.create(&path, VALUE).ephemeral().await),
                2 => {
                    let largest = self.largest(&path);
                    let less = *[0, 30, 200, 5_000].choose(&mut self.random).unwrap();
                    for _ in 0..self.random.random_range(0..3) {
                        self.write(&path, 0).await;
                    }
                    self.write(&path, largest - less).await;
                }
                3 | 4 if !self.has_keys => {
                    self.write(&path, 0).await;
                    // An old queue, on a server that takes this write.
                    let old = Numbers::new(70_000, 3, 900_000_000).request(&path);
                    let old = self
                        .client
                        .set(&old.path, old.data.unwrap())
                        .if_version(old.version);
                    old.await.ok();
                    self.enqueue(&path).await;
                }
                _ => self.write(&path, 0).await,
            }
            if !self.has_keys {
                let acl = self.acl();
                self.client.set_acl(&path, acl).await.ok();
            }
        }
    }

    /// Changes, adds or deletes something.
    async fn meddle(&mut self, has_owners: bool) {
        let path = self.any_path().await;
        match self.random.random_range(0..6) {
            0 => self.delete(&path).await,
            1 => self.write(&format!("{path}/added"), 0).await,
            2 if !self.has_keys => {
                let acl = self.acl();
                self.client.set_acl(&path, acl).await.ok();
            }
            3 if !self.has_keys => self.enqueue(&path).await,
            4 if has_owners && !self.has_keys => {
                let member = self.client.create(&format!("{path}/member"), VALUE);
                member.ephemeral().await.ok();
            }
            _ => self.write(&path, 0).await,
        }
    }

    /// Raises the numbers in `then` to those that have been handed out by now.
    async fn follow_numbers(&self, then: &mut Entries) {
        for (path, now) in self.read().await {
            if let Some(then) = then.get_mut(&path) {
                then.numbers = then.numbers.max(now.numbers);
            }
        }
    }

    /// Also returns whether the command got far enough to be disturbed.
    async fn undo(&mut self, flags: &str, disturbance: Disturbance) -> (Output, bool) {
        let skipped = self.random.random_range(0..2);
        self.undo_disturbed_after(skipped, flags, disturbance).await
    }

    /// Holds back the write that follows `skipped` others, and checks that it replaces nothing that was written meanwhile.
    async fn undo_disturbed_after(
        &mut self,
        skipped: u32,
        flags: &str,
        disturbance: Disturbance,
    ) -> (Output, bool) {
        let (sprung, held) = oneshot::channel();
        *self.trap.lock() = Some(Trap { skipped, sprung });
        let child = isolated(env!("CARGO_BIN_EXE_quorate"))
            .args(["undo", self.top(), "--from", text(self.folder.path())])
            .args(["--server", &self.proxy, "--endpoint", &self.proxy])
            .args(format!("--yes -o json --timeout 60s {flags}").split_whitespace())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let pid = Pid::from_child(&child);
        let mut output = tokio::task::spawn_blocking(|| child.wait_with_output().unwrap());
        let verdict = tokio::select! {
            output = &mut output => return (output.unwrap(), false),
            verdict = held => verdict.unwrap(),
        };
        let undisturbed = self.read().await;
        match disturbance {
            Disturbance::Writer(length) => self.write(self.top(), length).await,
            Disturbance::None | Disturbance::LostConnection => {}
            Disturbance::Writers => {
                // The first one races with the restore of the top.
                if self.random.random_bool(0.3) {
                    self.write(self.top(), 0).await;
                }
                self.meddle(false).await;
            }
            Disturbance::Signal(signal) => {
                kill_process(pid, signal).unwrap();
                return (output.await.unwrap(), true);
            }
        }
        let mut written = self.read().await;
        written.retain(|path, now| undisturbed.get(path).is_none_or(|it| it.data != now.data));
        verdict
            .send(disturbance != Disturbance::LostConnection)
            .ok();
        let (output, now) = (output.await.unwrap(), self.read().await);
        for (path, entry) in written {
            let is_kept = now.get(&path).is_some_and(|it| it.data == entry.data);
            assert!(is_kept, "the concurrent write of {path} is lost");
        }
        (output, true)
    }

    /// Checks that the command has claimed no more than it did. Returns the paths that differ.
    async fn judge(&self, output: &Output, then: &Entries) -> BTreeSet<String> {
        let differing = differing(then, &self.read().await);
        let messages = String::from_utf8_lossy(&output.stderr);
        let outcome: Value = serde_json::from_slice(&output.stdout).expect(&messages);
        let named = differences(&outcome);
        assert_eq!(output.status.success(), named.is_empty(), "{messages}");
        let all = outcome["differences"].as_array().unwrap();
        assert!(all.iter().all(|it| it["detail"] != ""), "{messages}");
        // What is below a znode that the command may not read has no name that it could know.
        let hidden = all
            .iter()
            .filter(|it| it["detail"].as_str().unwrap().contains("--auth"));
        let hidden = Vec::from_iter(hidden.map(|it| format!("{}/", it["path"].as_str().unwrap())));
        for path in &differing {
            let is_unknown =
                !then.contains_key(path) && hidden.iter().any(|it| path.starts_with(it));
            assert!(
                is_unknown || named.contains(&&**path),
                "{path} differs:\n{messages}"
            );
        }
        differing
    }

    /// Adds what has happened to `seen`.
    async fn run(&mut self, clock: &SetClock, seen: &mut BTreeSet<&'static str>) {
        let begin_ms = clock.wall_ms();
        let set_clock = |minutes: i64| clock.wall_ms.store(begin_ms + minutes * MINUTE_MS, Relaxed);
        let has_owners = self.random.random_bool(0.4);
        self.client.create("/mark", b"").await.unwrap();
        let mark = async |client: &Client| client.set("/mark", b"").await.unwrap().mzxid.0;
        let clock_error = self.random.random_range(0..4);
        if clock_error == 0 {
            set_clock(120);
            mark(&self.client).await;
            set_clock(0);
        }
        self.fill(has_owners).await;
        let mut then = self.read().await;

        // The moment is minute 1.
        set_clock(if clock_error == 1 { -120 } else { 2 });
        let before = format!("--before {:#x}", mark(&self.client).await);
        for _ in 0..self.random.random_range(0..4) {
            self.meddle(has_owners).await;
            self.follow_numbers(&mut then).await;
        }
        let victim = match self.random.random_bool(0.7) {
            true => self.top().to_owned(),
            false => self.any_path().await,
        };
        self.delete(&victim).await;
        if self.random.random_bool(0.3) {
            self.write(&victim, 0).await;
            self.meddle(has_owners).await;
        }
        let lease = wire::LeaseId { id: self.leases[1] };
        let _: wire::Acknowledgement =
            call(&self.etcd, "/etcdserverpb.Lease/LeaseRevoke", lease).await;
        self.follow_numbers(&mut then).await;
        set_clock(3);
        mark(&self.client).await;

        let superuser = format!("--auth digest:{SUPER}");
        let flags = ["--overwrite", "--delete", &superuser].into_iter();
        let flags = Vec::from_iter(flags.filter(|_| self.random.random_bool(0.6))).join(" ");
        let mut moment = format!("--at {}", begin_ms + MINUTE_MS);
        if clock_error < 2 {
            let untouched = self.read().await;
            let (output, _) = self
                .undo(&format!("{moment} {flags}"), Disturbance::None)
                .await;
            assert_names(&said(&output, 2), &[&before]);
            assert_eq!(differing(&untouched, &self.read().await), BTreeSet::new());
            moment.clone_from(&before);
            seen.insert("an ambiguous time");
        }
        let disturbances = [
            (Disturbance::None, "no disturbance"),
            (Disturbance::Writers, "a concurrent writer"),
            (Disturbance::LostConnection, "a lost connection"),
            (Disturbance::Signal(Signal::TERM), "SIGTERM"),
            (Disturbance::Signal(Signal::KILL), "SIGKILL"),
        ];
        let (disturbance, name) = *disturbances.choose(&mut self.random).unwrap();
        let (output, was_disturbed) = self.undo(&format!("{moment} {flags}"), disturbance).await;
        seen.extend(was_disturbed.then_some(name));
        if !was_disturbed || disturbance != Disturbance::Signal(Signal::KILL) {
            self.judge(&output, &then).await;
        }

        // With every permission, only what belongs to a session or a lease may still differ.
        let all = format!("{before} --overwrite --delete {superuser}");
        let (output, _) = self.undo(&all, Disturbance::None).await;
        let differing = self.judge(&output, &then).await;
        let messages = said(&output, if differing.is_empty() { 0 } else { 7 });
        assert!(has_owners || differing.is_empty(), "{messages}");
        seen.insert(if differing.is_empty() {
            "equality"
        } else {
            "a difference"
        });
    }
}

/// Runs `script` against a new server. `advances` is whether that can raise numbers in one write.
async fn play(
    random: StdRng,
    (has_keys, advances): (bool, bool),
    script: impl AsyncFnOnce(&mut Round, &SetClock),
) {
    let (folder, ports) = (TempDir::new().unwrap(), [reserve_port(), reserve_port()]);
    let file = folder.path().join("zoo.cfg");
    let settings = format!(
        "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\netcdPort={}\npreAllocSize=1024\nmaxSessionTimeout=3600000\n\
         jute.maxbuffer={REQUEST_BYTES}\netcd.requestBytesMax={REQUEST_BYTES}\nquorate.extendedWrites={advances}\n\
         DigestAuthenticationProvider.superDigest={}\n",
        text(folder.path()),
        ports[0],
        ports[1],
        digest_id(SUPER.as_bytes())
    );
    std::fs::write(&file, settings).unwrap();
    let (config, _) = FullConfig::load(Some(&file), &[]).unwrap();
    let system = SystemClock::new();
    let clock = Arc::new(SetClock {
        system,
        wall_ms: system.wall_ms().into(),
    });
    let environment = Environment {
        clock: Arc::clone(&clock) as _,
        ..Environment::system()
    };
    let etcd_port = EtcdPort::open(&SystemNetwork, &config.config).unwrap();
    let started = Server::start_with(environment, config, Links::default());
    let server = started.await.unwrap();
    etcd_port.serves(Some(server.node()));
    server.ready().await;
    let client = Client::builder(&format!("127.0.0.1:{}", ports[0]))
        .session_timeout(Duration::from_secs(600))
        .authenticate("digest", SUPER)
        .connect();
    let client = client.await.unwrap();
    let is_announced = |state: &quorate_state::State| {
        state
            .kv()
            .is_some_and(|it| it.url_of(1).or(it.url_of(0)).is_some())
    };
    while !server.inspect(is_announced) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let address = format!("127.0.0.1:{}", ports[1]);
    let etcd = quorate_etcd::client::Client::connect(&address, None)
        .await
        .unwrap();
    let mut leases = Vec::new();
    for _ in 0..2 {
        let request = wire::LeaseGrantRequest { ttl: 36_000, id: 0 };
        let lease: wire::LeaseResponse =
            call(&etcd, "/etcdserverpb.Lease/LeaseGrant", request).await;
        leases.push(lease.id);
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut round = Round {
        random,
        has_keys,
        folder,
        client,
        etcd,
        leases,
        proxy: listener.local_addr().unwrap().to_string(),
        trap: Arc::default(),
    };
    let port = ports[usize::from(has_keys)];
    let proxy = tokio::spawn(proxy(listener, port, Arc::clone(&round.trap)));
    script(&mut round, &clock).await;
    proxy.abort();
    round.client.close().await;
    drop(round.etcd);
    etcd_port.close().await;
    server.shutdown().await.unwrap();
}

#[test]
fn exit_code_0_means_equal_to_an_independent_copy_and_any_other_names_each_difference() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, rounds) = (number("QUORATE_SEED", 1), number("QUORATE_ROUNDS", 40));
    // Each round has its own server. On one thread, this test would outlast all others of its binary.
    let threads = [
        ("first half", first..first + rounds / 2),
        ("second half", first + rounds / 2..first + rounds),
    ]
    .map(|(name, seeds)| {
        let thread = std::thread::Builder::new().name(name.to_owned());
        thread.spawn(move || play_seeds(name, seeds)).unwrap()
    });
    let results = threads.map(std::thread::JoinHandle::join);
    let seen: BTreeSet<_> = results.into_iter().flat_map(Result::unwrap).collect();
    // Each disturbance, an ambiguous time, and both ends.
    assert!(rounds < 40 || seen.len() == 8, "only {seen:?} happened");
}

/// Plays one round for each seed, and returns the situations that occurred.
fn play_seeds(thread: &str, seeds: std::ops::Range<u64>) -> BTreeSet<&'static str> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut seen = BTreeSet::new();
    for seed in seeds {
        eprintln!("{thread}: QUORATE_SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let kind = (random.random_bool(0.35), random.random_bool(0.7));
        let round = play(random, kind, async |round, clock| {
            round.run(clock, &mut seen).await;
        });
        let round = async { tokio::time::timeout(Duration::from_secs(300), round).await };
        runtime.block_on(round).unwrap();
    }
    seen
}

/// Writes a value of the largest size, replaces it, and deletes it. Returns the first value and the flag for its moment.
async fn lose_largest_value(round: &mut Round) -> (Entries, String) {
    let top = round.top();
    round.write(top, round.largest(top)).await;
    let then = round.read().await;
    round.client.ensure_path("/mark").await.unwrap();
    let zxid = round.client.set("/mark", b"").await.unwrap().mzxid.0;
    round.write(top, 0).await;
    round.delete(top).await;
    (then, format!("--before {zxid:#x}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_concurrent_write_of_the_largest_size_survives_whichever_write_it_precedes() {
    for has_keys in [true, false] {
        play(
            StdRng::seed_from_u64(1),
            (has_keys, true),
            async |round, _| {
                for skipped in 0.. {
                    let (then, moment) = lose_largest_value(round).await;
                    let writer = Disturbance::Writer(round.largest(round.top()));
                    let (output, was_disturbed) =
                        round.undo_disturbed_after(skipped, &moment, writer).await;
                    round.judge(&output, &then).await;
                    said(&output, if was_disturbed { 7 } else { 0 });
                    if !was_disturbed {
                        assert!(skipped > 0, "no write was held back");
                        break;
                    }
                }
            },
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_leader_key_stays_deleted_although_its_lease_is_alive() {
    play(StdRng::seed_from_u64(1), (true, true), async |round, _| {
        let top = round.top();
        round.put(top, VALUE.to_vec(), round.leases[0]).await;
        round.client.ensure_path("/mark").await.unwrap();
        let zxid = round.client.set("/mark", b"").await.unwrap().mzxid.0;
        round.delete(top).await;
        let moment = format!("--before {zxid:#x} --overwrite");
        let (output, _) = round.undo(&moment, Disturbance::None).await;
        said(&output, 7);
        assert!(!round.read().await.contains_key(top));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_znode_that_was_left_empty_has_a_new_version_and_the_advised_zxid_resumes_it() {
    play(
        StdRng::seed_from_u64(1),
        (false, true),
        async |round, clock| {
            round.write("/app", round.largest("/app")).await;
            let then = round.read().await;
            let moment_ms = clock.wall_ms.fetch_add(2 * MINUTE_MS, Relaxed) + MINUTE_MS;
            let seen = round.client.set("/app", b"later").await.unwrap();
            round.delete("/app").await;
            let (at, stop) = (
                format!("--at {moment_ms}"),
                Disturbance::Signal(Signal::TERM),
            );
            let (output, _) = round.undo_disturbed_after(0, &at, stop).await;
            let (data, stat) = round.client.get("/app").await.unwrap();
            assert!(data.is_empty() && stat.version > seen.version, "{stat:?}");
            let before = format!("--before {:#x}", seen.mzxid.0);
            assert_names(&String::from_utf8_lossy(&output.stderr), &[&before]);
            let (output, _) = round
                .undo(&format!("{before} --overwrite"), Disturbance::None)
                .await;
            said(&output, 0);
            round.judge(&output, &then).await;
        },
    )
    .await;
}
