//! etcd's data directories and snapshot files, exchanged with real etcd 3.4 and 3.7.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_etcd_files::{Error, Snapshot, StoppedMember};
use quorate_ports::reserve_port;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::{inheriting, isolated};
use quorate_tests::etcd::{Gateway, base64, ensemble, revision, started};
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::{Finished, Process, run};
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::assert_has;
use serde_json::{Value, json};

const COMPACTED: i64 = 20;
const IDLE_LEASE: i64 = 8;

/// The programs of one etcd release.
struct Release {
    /// Empty for those in `PATH`.
    directory: PathBuf,
    /// The program that restores snapshots.
    offline_tool: &'static str,
}

struct Etcd {
    process: Process,
    gateway: Gateway,
}

#[track_caller]
fn succeed(command: Command) -> Finished {
    // The first use of etcd 3.7 builds it.
    let done = run(command, "", Duration::from_secs(1800)).expect("it exits");
    assert!(done.success, "{done:?}");
    done
}

impl Release {
    fn debian() -> Self {
        require(&[Need::Etcd]);
        Self {
            directory: PathBuf::new(),
            offline_tool: "etcdctl",
        }
    }

    fn latest() -> Self {
        require(&[Need::Etcd]);
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("compatibility/etcd/install-etcd");
        Self {
            directory: succeed(inheriting(script)).stdout.trim().into(),
            offline_tool: "etcdutl",
        }
    }

    fn command(&self, program: &str, words: &str, dir: &Path) -> Command {
        let mut command = isolated(self.directory.join(program));
        command.args(words.split(' ')).current_dir(dir);
        command
    }

    /// Starts a member in `dir/data`, after restoring `snapshot` there if one is given.
    fn start(&self, dir: &Path, data: &str, snapshot: Option<&str>) -> Etcd {
        let address = || SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port()));
        let (clients, peers) = (address(), address());
        let cluster = format!(
            "--data-dir={data} --initial-advertise-peer-urls=http://{peers} --initial-cluster=default=http://{peers}"
        );
        if let Some(file) = snapshot {
            for words in [
                format!("snapshot status {file}"),
                format!("snapshot restore {file} {cluster}"),
            ] {
                succeed(self.command(self.offline_tool, &words, dir));
            }
        }
        // The interval keeps the database behind the WAL.
        let flags = format!(
            "{cluster} --listen-client-urls=http://{clients} --advertise-client-urls=http://{clients} \
             --listen-peer-urls=http://{peers} --bcrypt-cost=4 --backend-batch-interval=1h"
        );
        let (command, log) = (
            self.command("etcd", &flags, dir),
            dir.join(format!("{data}.log")),
        );
        let process = Process::start("etcd", command, &log).expect("it starts");
        let gateway = Gateway::at(clients);
        gateway.until_healthy();
        Etcd { process, gateway }
    }

    /// Saves `dir/snapshot.db` from an etcd with data, and returns its [`contents`].
    fn save(&self, dir: &Path) -> Value {
        let etcd = self.start(dir, "original", None);
        let address = etcd.gateway.address;
        let contents = contents(&fill(&etcd.gateway));
        let words =
            format!("--endpoints=http://{address} --user=root:secret snapshot save snapshot.db");
        succeed(self.command("etcdctl", &words, dir));
        contents
    }
}

fn as_root(gateway: &Gateway) -> Gateway {
    gateway.with("Authorization", &gateway.log_in())
}

/// Returns a client that has authenticated.
fn fill(gateway: &Gateway) -> Gateway {
    gateway.enable_auth();
    let root = as_root(gateway);
    for id in [7, IDLE_LEASE] {
        root.succeed("lease/grant", &json!({ "ID": id, "TTL": 1000 + id }));
    }
    for round in 0..40 {
        root.put(&format!("key/{}", round % 7), &"x".repeat(round * 300));
        if round % 9 == 0 {
            let keys = json!({ "key": base64("key/2"), "range_end": base64("key/5") });
            root.succeed("kv/deleterange", &keys);
        }
    }
    root.succeed("kv/compaction", &json!({ "revision": COMPACTED }));
    root.succeed("kv/put", &json!({ "key": base64("leased"), "lease": 7 }));
    root
}

fn all_keys(client: &Gateway, revision: i64) -> Value {
    let range = json!({ "key": "AA==", "range_end": "AA==", "revision": revision });
    client.call("kv/range", &range)
}

/// All that a client can read, at every revision.
fn contents(client: &Gateway) -> Value {
    let last = revision(&all_keys(client, 0));
    assert_has(&all_keys(client, COMPACTED - 1).to_string(), "compacted");
    let ranges = (COMPACTED..=last).map(|revision| all_keys(client, revision)["kvs"].take());
    let watch = json!({ "key": "AA==", "range_end": "AA==", "start_revision": COMPACTED + 1 });
    let ttls = [7, IDLE_LEASE]
        .map(|id| client.succeed("lease/timetolive", &json!({ "ID": id }))["grantedTTL"].take());
    json!({
        "revision": last,
        "ranges": Value::from_iter(ranges),
        "events": client.watch(&watch).events_up_to(last),
        "ttls": ttls,
        "users": client.succeed("auth/user/list", &json!({}))["users"],
    })
}

fn assert_survives_a_kill(from: &Release, to: &Release) {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = from.start(dir.path(), "killed", None);
    let expected = contents(&fill(&etcd.gateway));
    let open = || StoppedMember::open(&dir.path().join("killed"));
    assert!(matches!(open(), Err(Error::InUse { .. })));
    etcd.process.kill();

    let state = open().unwrap().load().unwrap();
    let mut file = File::create(dir.path().join("exported.db")).unwrap();
    io::copy(&mut Snapshot::new(state.kv().unwrap().view()), &mut file).unwrap();
    // A restored directory can be migrated before etcd has run on it.
    let words = "snapshot restore exported.db --data-dir=unstarted";
    succeed(to.command(to.offline_tool, words, dir.path()));
    let unstarted = StoppedMember::open(&dir.path().join("unstarted")).unwrap();
    let members = Vec::from_iter(unstarted.members().iter().map(|it| it.id));
    assert_eq!(members, [unstarted.member_id()]);
    let revision = unstarted.load().unwrap().kv().unwrap().revision();
    assert_eq!(revision, expected["revision"]);

    let mut restored = to.start(dir.path(), "restored", Some("exported.db"));
    assert_eq!(contents(&as_root(&restored.gateway)), expected);

    // A site that has rolled back can migrate again.
    let last = as_root(&restored.gateway).put("after", "rollback");
    restored.process.kill();
    let again = StoppedMember::open(&dir.path().join("restored")).unwrap();
    assert_eq!(again.load().unwrap().kv().unwrap().revision(), last);
}

#[test]
fn a_killed_etcd_is_loaded_and_exported_to_the_other_release_without_loss() {
    let (old, new) = (Release::debian(), Release::latest());
    assert_survives_a_kill(&old, &new);
    assert_survives_a_kill(&new, &old);
}

fn quorate(words: &str, dir: &Path) -> Finished {
    let mut command = isolated(quorate_binary().expect("it is built"));
    command.args(words.split(' ')).current_dir(dir);
    run(command, "", Duration::from_secs(60)).expect("it exits")
}

/// Starts Quorate on `dir/snapshot.db`, and returns a client that has authenticated.
fn restored(dir: &Path, flags: &str) -> (Ensemble, Gateway) {
    let ensemble = ensemble(1);
    let config = ensemble.write_config(1).unwrap();
    let words = format!("snapshot restore snapshot.db {}{flags}", config.display());
    let done = quorate(&words, dir);
    assert!(done.success, "{done:?}");
    let ensemble = started(ensemble);
    let root = as_root(&Gateway::of(&ensemble, 1));
    (ensemble, root)
}

#[test]
fn a_snapshot_restored_with_keep_revisions_serves_what_etcd_served() {
    let dir = tempfile::tempdir().unwrap();
    let expected = Release::latest().save(dir.path());
    let (_ensemble, root) = restored(dir.path(), " --keep-revisions");
    assert_eq!(contents(&root), expected);
    assert_eq!(
        root.put("next", ""),
        expected["revision"].as_i64().unwrap() + 1
    );
}

#[test]
fn a_snapshot_restored_as_a_backup_keeps_its_keys_and_skips_revisions() {
    let dir = tempfile::tempdir().unwrap();
    let expected = Release::debian().save(dir.path());
    let (_ensemble, root) = restored(dir.path(), "");
    let (now, saved) = (all_keys(&root, 0), expected["revision"].as_i64().unwrap());
    assert_eq!(
        Some(&now["kvs"]),
        expected["ranges"].as_array().unwrap().last()
    );
    assert!(revision(&now) > saved + 1_000_000);
    assert_has(&all_keys(&root, saved).to_string(), "compacted");
    let leases = root.succeed("lease/leases", &json!({}));
    assert_eq!(leases["leases"], json!([{ "ID": "7" }, { "ID": "8" }]));
    let renewed = root.call("lease/keepalive", &json!({ "ID": 7 }));
    assert_eq!(renewed["result"]["ID"], "7");
    assert!(renewed["result"]["TTL"].is_null(), "{renewed}");
}

#[test]
fn a_truncated_snapshot_is_neither_verified_nor_restored() {
    let dir = tempfile::tempdir().unwrap();
    Release::debian().save(dir.path());
    let verified = quorate("snapshot verify snapshot.db", dir.path());
    assert!(verified.success, "{verified:?}");
    let file = fs::read(dir.path().join("snapshot.db")).unwrap();
    fs::write(dir.path().join("cut.db"), &file[..file.len() - 4096]).unwrap();
    for (words, code, fact) in [
        ("snapshot verify cut.db", 3, "cut.db"),
        ("snapshot restore cut.db data", 3, "cut.db"),
        (
            "snapshot restore snapshot.db data --before 0x10",
            2,
            "--before",
        ),
    ] {
        let done = quorate(words, dir.path());
        assert_eq!(done.code, Some(code), "{words}: {done:?}");
        assert_has(&done.stderr, fact);
    }
    assert!(!dir.path().join("data").exists());
}
