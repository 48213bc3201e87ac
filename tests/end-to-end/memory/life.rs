//! A seeded, random life of three servers under a cgroup limit.
//!
//! No server may be killed, a probe can always take a lock, and no write is refused while `quorate_stored_bytes` is below the
//! capacity. Values are incompressible. `QUORATE_LIFE_SECONDS` makes the life last that long, beyond one round of all acts.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorate_tests::client::{PERSISTENT, create, create_record, delete_record, exists, sync};
use quorate_tests::this_test::{self, say, until};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::contained::{
    CAPACITY_BYTES, Contained, LIMIT_BYTES, REFUSED, batch_len, commit, hold_locks,
};
use super::probe::ServerPorts;
use super::snapshots::overwrite_during_snapshots;
use super::*;

const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// The longest time in which no server grants a lock: an election, with a margin for a busy machine.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// What a znode or key takes beside its value, at most.
const ENTRY_BYTES: usize = 250;
/// Leaves room for the allocator's rounding, which the life's own count omits.
const MODEST_BYTES: usize = CAPACITY_BYTES / 2;
/// What the probes' locks may have released between a refusal and the reading of the metric.
const PROBES_BYTES: usize = 16 << 10;
const LOCK_BYTES: usize = 300;
const WATCHES_BYTES: usize = 24 * MIB;
const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

#[derive(Clone, Copy, Debug)]
enum Act {
    /// A new team writes up to half of the capacity.
    Fill,
    /// A new team writes until it is refused.
    Flood,
    /// Every team deletes a random part of its data.
    Thin,
    /// A session takes many distinct locks, in place of the previous one.
    Locks,
    /// One or two servers get watches, in place of the previous ones.
    Watches,
    Storm,
    /// A team deletes some of its data by mistake, and restores it.
    Undo(Route),
    Restart,
    /// A server loses its data, and installs the leader's snapshot.
    Rejoin,
    /// A server misses so many writes that it replaces its state with the leader's snapshot.
    Lag,
    /// A server gets a lower limit while its peers are filled, so that it sets the capacity.
    Squeeze(Remedy),
    /// A client overwrites the znodes of nearly full servers while they write snapshots to slow disks.
    Overwrite,
    /// All servers get a lower limit, one at a time. They are filled when only one has a higher limit again.
    Resize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    RaiseLimit,
    Delete,
}

/// Where `quorate undo` reads the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    Url,
    /// In the cgroup of the server whose files it reads.
    Files,
    Archive,
    ArchiveByUrl,
    Backup,
}

const ACTS: [Act; 20] = {
    use Act::*;
    [
        Fill,
        Undo(Route::Archive),
        Locks,
        Watches,
        Flood,
        Undo(Route::Files),
        Restart,
        Storm,
        Thin,
        Undo(Route::Url),
        Lag,
        Undo(Route::Backup),
        Rejoin,
        Undo(Route::ArchiveByUrl),
        Thin,
        Squeeze(Remedy::RaiseLimit),
        Thin,
        Overwrite,
        Squeeze(Remedy::Delete),
        Resize,
    ]
};

struct Team {
    name: String,
    uses_etcd: bool,
    value_bytes: usize,
    /// The numbers of its entries.
    entries: Vec<usize>,
    next: usize,
}

struct Life {
    scene: Contained,
    random: StdRng,
    teams: Vec<Team>,
    watchers: Vec<Connection>,
    holder: Option<quorate_tests::client::Session>,
    locks_taken: usize,
    /// The size of deleted etcd keys, which stay in the history until a compaction.
    history_bytes: usize,
    /// The server that has a lower limit than its peers.
    squeezed: Option<u64>,
}

/// A connection to one server's ports.
struct Writer {
    id: u64,
    session: Connection,
    etcd: Client,
}

impl Life {
    fn any_server(&mut self) -> u64 {
        let mut ids = self.scene.ensemble.awake();
        ids.retain(|id| Some(*id) != self.squeezed);
        *ids.choose(&mut self.random).unwrap()
    }

    fn writer(&mut self) -> Writer {
        let id = self.any_server();
        let (session, etcd) = (self.scene.session(id), self.scene.etcd(id));
        Writer { id, session, etcd }
    }

    fn stored_bytes(&self) -> usize {
        let of_team = |team: &Team| team.entries.len() * (team.value_bytes + ENTRY_BYTES);
        let live = self.teams.iter().map(of_team).sum::<usize>();
        live + self.history_bytes + self.locks_taken * LOCK_BYTES
    }

    /// Creates or deletes entries of a team, and repeats that after a lost connection. Returns false if memory was refused.
    fn write(&self, writer: &mut Writer, team: &Team, numbers: &[usize], creates: bool) -> bool {
        let name = |n: &usize| format!("{}/{n:08}", team.name);
        let value = |n: &usize| {
            let mut value = vec![0; team.value_bytes];
            StdRng::seed_from_u64(*n as u64).fill(&mut value[..]);
            value
        };
        let znode = |n| match creates {
            true => MultiOp::Create(create_record(&name(n), &value(n), PERSISTENT)),
            false => MultiOp::Delete(delete_record(&name(n), -1)),
        };
        let key = |n| RequestOp {
            request_put: creates.then(|| PutRequest {
                key: name(n).into(),
                value: value(n).into(),
                ..PutRequest::default()
            }),
            request_delete_range: (!creates).then(|| DeleteRangeRequest {
                key: name(n).into(),
                ..DeleteRangeRequest::default()
            }),
            ..RequestOp::default()
        };
        until(|| {
            if team.uses_etcd {
                let txn = TxnRequest {
                    success: numbers.iter().map(key).collect(),
                    ..TxnRequest::default()
                };
                return match self
                    .scene
                    .runtime
                    .block_on(writer.etcd.call::<Acknowledgement>(TXN, &txn))
                {
                    Err(status) if !status.message().contains("memory limit") => {
                        writer.etcd = self.scene.etcd(writer.id);
                        Err(status.to_string())
                    }
                    result => Ok(result.is_ok()),
                };
            }
            match commit(&mut writer.session, numbers.iter().map(znode).collect()) {
                // An earlier attempt was applied.
                Ok(0 | NO_NODE | NODE_EXISTS) => Ok(true),
                Ok(code) => {
                    assert_eq!(code, REFUSED);
                    Ok(false)
                }
                Err(error) => {
                    writer.session = self.scene.session(writer.id);
                    Err(error.to_string())
                }
            }
        })
    }

    /// Adds a team that writes until the data has `bytes`, or is refused at the capacity.
    fn fill(&mut self, bytes: usize) {
        let mut writer = self.writer();
        let mut team = Team {
            name: format!("/team{}", self.teams.len()),
            uses_etcd: self.random.random_ratio(1, 3),
            // From 512 bytes to 256 KiB, with all orders of magnitude equally likely.
            value_bytes: self.random.random_range(512..1_024) << self.random.random_range(0..9),
            entries: Vec::new(),
            next: 0,
        };
        say(&format!(
            "{}: values of {} bytes, etcd: {}",
            team.name, team.value_bytes, team.uses_etcd
        ));
        until(
            || match writer.session.call(&create(&team.name, b"", PERSISTENT)) {
                Ok(reply) => matches!(reply.code(), 0 | NODE_EXISTS)
                    .then_some(())
                    .ok_or(reply.code().to_string()),
                Err(error) => {
                    writer.session = self.scene.session(writer.id);
                    Err(error.to_string())
                }
            },
        );
        let count = batch_len(team.value_bytes).min(if team.uses_etcd { 128 } else { usize::MAX });
        let mut stored = self.stored_bytes();
        while stored < bytes {
            let numbers: Vec<usize> = (team.next..team.next + count).collect();
            if !self.write(&mut writer, &team, &numbers, true) {
                let [size, capacity] = ["quorate_stored_bytes", "quorate_stored_capacity_bytes"]
                    .map(|name| self.scene.metric(writer.id, name));
                say(&format!(
                    "refused at {} of {} MiB",
                    size / MIB,
                    capacity / MIB
                ));
                assert!(
                    size + PROBES_BYTES >= capacity,
                    "refused below the capacity"
                );
                break;
            }
            team.next += count;
            team.entries.extend(numbers);
            stored += count * (team.value_bytes + ENTRY_BYTES);
        }
        self.teams.push(team);
    }

    fn thin(&mut self) {
        self.delete(2..30);
    }

    /// Every team keeps a percentage of its entries in this range.
    fn delete(&mut self, kept: Range<usize>) {
        let mut writer = self.writer();
        for index in 0..self.teams.len() {
            let entries = &mut self.teams[index].entries;
            entries.shuffle(&mut self.random);
            let deleted =
                entries.split_off(entries.len() * self.random.random_range(kept.clone()) / 100);
            for numbers in deleted.chunks(128) {
                assert!(self.write(&mut writer, &self.teams[index], numbers, false));
            }
        }
        let compact = async |client: Client| {
            let now: Acknowledgement = client.call(TXN, &TxnRequest::default()).await?;
            let revision = now.header.unwrap().revision;
            match client
                .call::<Acknowledgement>(
                    COMPACT,
                    &CompactionRequest {
                        revision,
                        physical: true,
                    },
                )
                .await
            {
                Err(status) if !status.message().contains("compacted") => Err(status),
                _ => Ok(()),
            }
        };
        until(|| {
            self.scene
                .runtime
                .block_on(compact(self.scene.etcd(writer.id)))
        });
        self.history_bytes = 0;
    }

    fn take_many_locks(&mut self) {
        let id = self.any_server();
        if let Some(holder) = self.holder.take()
            && let Some(mut resumed) =
                until(|| Connection::resume(self.scene.ensemble.address(id), &holder, 0))
        {
            resumed.call(&Request::CloseSession).ok();
        }
        // Their directories stay.
        let count = (self.random.random_range(2..50) * 500).min(60_000 - self.locks_taken);
        let mut session = self.scene.session(id);
        // A transaction of many locks is data, and may be refused.
        hold_locks(&mut session, &format!("/locks{}-", self.locks_taken), count).ok();
        (self.holder, self.locks_taken) = (Some(session.session()), self.locks_taken + count);
    }

    /// Returns the number of a team's entries on the servers.
    fn count(&self, id: u64, team: &Team) -> usize {
        until(|| -> Result<usize, Box<dyn std::error::Error>> {
            if team.uses_etcd {
                let request = RangeRequest {
                    key: format!("{}/", team.name).into(),
                    range_end: format!("{}0", team.name).into(),
                    count_only: true,
                    ..RangeRequest::default()
                };
                let client = self.scene.etcd(id);
                let range = client.call::<RangeResponse>("/etcdserverpb.KV/Range", &request);
                return Ok(self.scene.runtime.block_on(range)?.count.try_into()?);
            }
            let mut session = self.scene.session(id);
            session.call(&sync("/"))?;
            let stat = session.call(&exists(&team.name, false))?.stat().unwrap();
            Ok(stat.num_children.try_into()?)
        })
    }

    /// Only beyond half of the capacity may the command keep declining for lack of memory. It must never stop halfway, or be killed.
    fn undo(&mut self, route: Route) {
        let mut writer = self.writer();
        let teams = (0..self.teams.len()).filter(|it| !self.teams[*it].entries.is_empty());
        let Some(&index) = Vec::from_iter(teams).choose(&mut self.random) else {
            return;
        };
        let entries = &mut self.teams[index].entries;
        entries.shuffle(&mut self.random);
        let kept = entries.len() * self.random.random_range(50..100) / 100;
        let (id, scene, team) = (writer.id, &self.scene, &self.teams[index]);
        if team.uses_etcd {
            self.history_bytes += (team.entries.len() - kept) * (team.value_bytes + ENTRY_BYTES);
        }
        let is_small = self.stored_bytes() <= MODEST_BYTES;
        let moment = scene.next_zxid(id);
        for numbers in team.entries[kept..].chunks(128) {
            assert!(self.write(&mut writer, team, numbers, false));
        }
        let url = format!("http://{}", scene.admin(id));
        let from = match route {
            Route::Url => url,
            Route::Files => "zoo.cfg".to_owned(),
            Route::Archive => "zoo.cfg --archive".to_owned(),
            Route::ArchiveByUrl => format!("{url} --archive"),
            Route::Backup => {
                std::fs::remove_file(scene.ensemble.folder(id).join("backup.tar")).ok();
                let save = format!("snapshot save {url} backup.tar --with-history");
                let saved = scene.run(id, None, &save);
                assert!(saved.success, "{}", saved.stderr);
                "backup.tar".to_owned()
            }
        };
        let top = match team.uses_etcd {
            true => format!("etcd:{}/", team.name),
            false => team.name.clone(),
        };
        let cgroup = &scene.cgroups[usize::try_from(id).unwrap() - 1];
        let cgroup = (route == Route::Files).then_some(cgroup);
        let undo = format!("undo {top} --from {from} --before {moment} --yes");
        let has_declined = |code| matches!(code, Some(1 | 3 | 7));
        // The archive is a moment behind the log.
        let finished = until(|| match scene.run(id, cgroup, &undo) {
            finished if finished.code == Some(6) => Err(finished.stderr),
            // Like a write, it may be refused until the memory of the last deletes is released.
            finished if is_small && has_declined(finished.code) => {
                assert_eq!(self.count(id, team), kept, "{}", finished.stderr);
                say("declined for now");
                Err(finished.stderr)
            }
            finished => Ok(finished),
        });
        let outcome = format!("{:?} {}{}", finished.code, finished.stdout, finished.stderr);
        if finished.success {
            say(finished.stdout.trim());
            assert_eq!(self.count(id, team), team.entries.len(), "{outcome}");
            return;
        }
        say(outcome.lines().take(2).collect::<String>().trim());
        assert!(has_declined(finished.code), "{outcome}");
        assert_eq!(self.count(id, team), kept, "{outcome}");
        self.teams[index].entries.truncate(kept);
    }

    fn squeeze(&mut self, id: u64, remedy: Remedy) {
        // An older snapshot may hold more than the lower limit allows.
        self.scene.outrun_log();
        let cgroup = usize::try_from(id).unwrap() - 1;
        let used = memory_of(self.scene.ensemble.pid(id).unwrap(), "RssAnon");
        self.scene.cgroups[cgroup].set_limit((used + 48 * MIB).min(LIMIT_BYTES));
        // A running server would take a while to notice.
        self.scene.restart(id);
        self.squeezed = Some(id);
        self.fill(usize::MAX);
        if remedy == Remedy::Delete {
            self.delete(0..1);
            self.scene.ensemble.wait_until_all_serve().unwrap();
        }
        self.squeezed = None;
        self.scene.ensemble.check_running().unwrap();
        self.scene.cgroups[cgroup].set_limit(LIMIT_BYTES);
        self.until_capacity_is_restored();
    }

    fn until_capacity_is_restored(&self) {
        for id in self.scene.ensemble.ids() {
            let name = "quorate_stored_capacity_bytes";
            self.scene.until_metric(id, name, |it| it == CAPACITY_BYTES);
        }
    }

    /// Stops a server and starts it with another limit, after `meanwhile`.
    fn resize(&mut self, id: u64, bytes: usize, meanwhile: impl FnOnce(&mut Self)) {
        assert!(self.scene.ensemble.stop(id).unwrap().success());
        meanwhile(self);
        self.scene.cgroups[usize::try_from(id).unwrap() - 1].set_limit(bytes);
        self.scene.ensemble.spawn(id).unwrap();
        self.scene.ensemble.wait_until_all_serve().unwrap();
    }

    fn resize_all(&mut self) {
        self.fill(usize::MAX);
        self.delete(0..1);
        for id in [1, 2, 3] {
            self.resize(id, LIMIT_BYTES / 4 * 3, |_| {});
        }
        self.resize(1, 2 * LIMIT_BYTES, |_| {});
        self.resize(2, LIMIT_BYTES, |life| {
            life.squeezed = Some(3);
            life.fill(usize::MAX);
            life.squeezed = None;
            life.scene.take_locks(3);
        });
        for id in [3, 1] {
            self.resize(id, LIMIT_BYTES, |_| {});
        }
        self.until_capacity_is_restored();
    }

    fn play(&mut self, act: Act) {
        let id = self.any_server();
        match act {
            Act::Fill => self.fill(MODEST_BYTES),
            Act::Flood => self.fill(usize::MAX),
            Act::Thin => self.thin(),
            Act::Locks => self.take_many_locks(),
            Act::Watches => {
                self.watchers.clear();
                let ids = [id, self.any_server()];
                self.watchers
                    .extend(ids.map(|id| self.scene.watcher(id, WATCHES_BYTES / 2)));
            }
            Act::Storm => self.scene.storm(id, 1_000),
            Act::Undo(route) => self.undo(route),
            Act::Restart => self.scene.restart(id),
            Act::Rejoin => {
                self.scene.ensemble.kill(id);
                self.scene.ensemble.lose_data(id).unwrap();
                self.scene.restart(id);
            }
            Act::Squeeze(remedy) => self.squeeze(id, remedy),
            Act::Overwrite => overwrite_during_snapshots(&self.scene, id),
            Act::Resize => self.resize_all(),
            Act::Lag => {
                self.scene.ensemble.freeze(id).unwrap();
                self.thin();
                self.fill(usize::MAX);
                self.scene.outrun_log();
                self.scene.ensemble.thaw(id).unwrap();
            }
        }
    }

    fn play_and_check(&mut self, act: Act) {
        say(&format!("{act:?} with {} MiB", self.stored_bytes() / MIB));
        // A new team needs room for its own directory.
        if matches!(
            act,
            Act::Fill | Act::Flood | Act::Squeeze(_) | Act::Overwrite | Act::Resize
        ) && self.stored_bytes() >= MODEST_BYTES
        {
            self.thin();
        }
        self.play(act);
        self.scene.ensemble.wait_until_all_serve().unwrap();
        for id in self.scene.ensemble.ids() {
            self.scene.take_locks(id);
        }
        self.scene.ensemble.check_running().unwrap();
        let pids = self
            .scene
            .ensemble
            .ids()
            .into_iter()
            .filter_map(|id| self.scene.ensemble.pid(id));
        let resident = Vec::from_iter(pids.map(|pid| memory_of(pid, "RssAnon") / MIB));
        say(&format!("resident MiB: {resident:?}"));
    }
}

/// What the probes have seen.
struct Outages {
    last_lock: Instant,
    longest: Duration,
    locks: usize,
}

/// Takes locks on one server, whatever else happens there, until the life `is_over`.
fn keep_probing(probe: &ServerPorts, outages: &Mutex<Outages>, is_over: &AtomicBool) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.unwrap();
    while !is_over.load(Relaxed) {
        if probe.take_locks(&runtime).is_ok() {
            let mut outages = outages.lock().unwrap_or_else(PoisonError::into_inner);
            outages.longest = outages.longest.max(outages.last_lock.elapsed());
            (outages.last_lock, outages.locks) = (Instant::now(), outages.locks + 1);
        }
        thread::sleep(PROBE_PAUSE);
    }
}

/// Ends the probes, also if the life fails.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "release check: needs memory cgroups, and minutes"]
fn no_server_is_killed_and_locks_always_work() {
    let archive = tempfile::tempdir().unwrap();
    let settings = [
        // Frequent snapshots, so that a lagging server needs one.
        ("snapCount", "3000"),
        ("quorate.archiveDir", archive.path().to_str().unwrap()),
        ("quorate.archiveIntervalMs", "2000"),
    ];
    let scene = Contained::start(&[LIMIT_BYTES; 3], &settings);
    let probes = [1, 2, 3].map(|id| ServerPorts::of(&scene.ensemble, id));
    let outages = Mutex::new(Outages {
        last_lock: Instant::now(),
        longest: Duration::ZERO,
        locks: 0,
    });
    let is_over = AtomicBool::new(false);
    let seconds = this_test::number("QUORATE_LIFE_SECONDS").unwrap_or(0);
    let end = Instant::now() + Duration::from_secs(seconds);
    thread::scope(|scope| {
        let mut life = Life {
            scene,
            random: StdRng::seed_from_u64(this_test::seed()),
            teams: Vec::new(),
            watchers: Vec::new(),
            holder: None,
            locks_taken: 0,
            history_bytes: 0,
            squeezed: None,
        };
        let _ending = Ending(&is_over);
        let probing = probes.each_ref();
        let probing = probing.map(|it| scope.spawn(|| keep_probing(it, &outages, &is_over)));
        let mut first_round = ACTS.into_iter();
        while let Some(act) = first_round.next().or_else(|| {
            let act = ACTS.choose(&mut life.random);
            act.copied().filter(|_| Instant::now() < end)
        }) {
            life.play_and_check(act);
            assert!(
                probing.iter().all(|it| !it.is_finished()),
                "a lock was rejected"
            );
            let outages = outages.lock().unwrap();
            let longest = outages.longest.max(outages.last_lock.elapsed());
            say(&format!(
                "{} locks, at most {longest:.1?} apart",
                outages.locks
            ));
            assert!(longest < OUTAGE_MAX, "no lock for {longest:?}");
        }
    });
}
