//! Data written by any released version must always load completely.
//!
//! `tests/fixtures/releases/<commit>` holds the data directory of a server of that version, each file compressed; the
//! tree as its clients read it, in `tree.txt`; and a session that was still open, in `ticket.txt`. From `24363aa` on, a
//! sample also has inherited ACLs and the etcd data that `etcd.txt` lists, both in a snapshot and in the log.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::{AclEntry, Client, Perms, SessionTicket};
use tempfile::TempDir;

use crate::environment::isolated;
use crate::lone::{CREDENTIALS, Lone, tree, wait};
use crate::sample_etcd::{Etcd, IN_LOG, IN_SNAPSHOT, Part};

/// Makes snapshots frequent, so that part of the data is in a snapshot and the rest only in the log.
const SETTINGS: &str = "snapCount=40\n";
/// These releases have neither the etcd API nor inherited ACLs.
const BEFORE_ETCD: [&str; 2] = ["a3b6c78", "c3bb978"];
const HOUR: Duration = Duration::from_secs(3600);

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/releases")
}

/// Decompresses a sample into `data` in a new temporary directory.
fn unpacked(sample: &Path) -> TempDir {
    let folder = TempDir::new().expect("a folder");
    let data = folder.path().join("data");
    fs::create_dir(&data).expect("a folder");
    for entry in fs::read_dir(sample).expect("samples") {
        let path = entry.expect("an entry").path();
        if path.extension() == Some("zst".as_ref()) {
            let name = path.file_stem().expect("a name");
            let file = File::create(data.join(name)).expect("a file");
            let packed = File::open(&path).expect("a file");
            zstd::stream::copy_decode(packed, file).expect("it is whole");
        }
    }
    folder
}

/// Reads the whole tree, writes to it, and resumes the stored session.
async fn use_it(server: &Lone, sample: &Path) {
    let read = |name: &str| fs::read_to_string(sample.join(name)).expect("a file");
    let client = server.client().await;
    assert_eq!(tree(&client).await, read("tree.txt"));
    let counted = client.create("/counted/n-", b"").sequential().await;
    assert_eq!(
        counted.expect("it is created").path,
        "/counted/n-0000000005"
    );
    client.set("/data", b"new").await.expect("it is set");
    client
        .create("/limited/one-more", b"")
        .await
        .expect_err("the quota holds");
    client.close().await;

    let ticket: SessionTicket = read("ticket.txt").trim().parse().expect("a ticket");
    let client = Client::builder(&server.address()).ticket(ticket);
    let client = client.connect().await.expect("the session goes on");
    client.get("/ephemeral").await.expect("it is there");
    client.close().await;
    let client = server.client().await;
    client.get("/ephemeral").await.expect_err("it went with it");
    client.close().await;
}

/// Reads all etcd data, and checks that users, leases and inherited ACLs are in effect.
fn use_etcd_and_inherited_acls(server: &Lone, etcd: &Etcd, sample: &Path, is_recovered: bool) {
    let expected = fs::read_to_string(sample.join("etcd.txt")).expect("a file");
    assert_eq!(etcd.contents(), expected);
    for part in [IN_SNAPSHOT, IN_LOG] {
        // Recovery compacts the history.
        if !is_recovered {
            etcd.check_history(part);
        }
        etcd.use_part(part);
        wait(async {
            let client = server.client().await;
            let path = format!("/inheriting-{}/child/new", part.name);
            client.create(&path, b"").await.expect("it is created");
            let (acl, _) = client.acl(&path).await.expect("its ACL");
            assert_eq!(acl, inheritable());
            client.close().await;
        });
    }
}

fn inheritable() -> [AclEntry; 2] {
    let own = format!("digest:{}", quorate_client::digest_id(CREDENTIALS));
    [
        AclEntry::new(Perms(31), "inherit", &own),
        AclEntry::new(Perms::READ, "inherit", "world:anyone"),
    ]
}

#[test]
fn data_of_every_release_loads_completely_and_accepts_writes() {
    let mut count = 0;
    for entry in fs::read_dir(samples()).expect("samples") {
        let sample = entry.expect("an entry").path();
        for is_recovered in [false, true] {
            let folder = unpacked(&sample);
            let has_etcd = !BEFORE_ETCD.iter().any(|name| sample.ends_with(name));
            let etcd_port = has_etcd.then(quorate_ports::reserve_port);
            let etcd_line = etcd_port.map_or_else(String::new, |port| format!("etcdPort={port}\n"));
            let mut server = Lone::of(
                env!("CARGO_BIN_EXE_quorate").into(),
                folder.path(),
                &format!("enforceQuota=true\n{etcd_line}"),
            );
            // A server loads only the newest snapshot; this loads each, and replays the log between them.
            let checked = isolated(env!("CARGO_BIN_EXE_quorate"))
                .arg("check")
                .arg(server.data())
                .output();
            let checked = checked.expect("the binary runs");
            assert!(
                checked.status.success(),
                "{}: {checked:?}",
                sample.display()
            );
            if is_recovered {
                let done = isolated(env!("CARGO_BIN_EXE_quorate"))
                    .args(["recover", "--yes", "--keep-sessions"])
                    .arg(server.data())
                    .status();
                assert!(done.expect("the binary runs").success());
            }
            server.start();
            wait(use_it(&server, &sample));
            if let Some(port) = etcd_port {
                use_etcd_and_inherited_acls(&server, &Etcd::at(port), &sample, is_recovered);
            }
            server.stop();
            // Restart from the files that the current version has written.
            server.start();
            wait(async {
                let client = server.client().await;
                let (data, _) = client.get("/data").await.expect("it is there");
                assert_eq!(data, "new");
                client.close().await;
            });
            server.stop();
        }
        count += 1;
    }
    assert!(count > 0, "there are samples");
}

/// Writes an example of each kind of stored data.
async fn fill(client: &Client) {
    let create = async |path: &str, data: &[u8]| {
        client.create(path, data).await.expect("it is created");
    };
    create("/data", b"first").await;
    for data in [&b"\x00\xff"[..], b"", b"last"] {
        client.set("/data", data).await.expect("it is set");
    }
    create("/counted", b"").await;
    for _ in 0..5 {
        let counted = client.create("/counted/n-", b"").sequential().await;
        let path = counted.expect("it is created").path;
        client.delete(&path).await.expect("it is deleted");
    }
    let own = AclEntry::new(Perms(31), "digest", &quorate_client::digest_id(CREDENTIALS));
    let world = AclEntry::new(Perms::READ, "world", "anyone");
    let secret = client.create("/secret", b"x").acl([own.clone()]);
    secret.await.expect("it is created");
    let acl = client.set_acl("/secret", [own, world]);
    acl.await.expect("it is set");
    let container = client.create("/container", b"").container();
    container.await.expect("it is created");
    create("/container/child", b"").await;
    // Thirty years.
    let lasting = client.create("/lasting", b"").ttl(30 * 365 * 24 * HOUR);
    lasting.await.expect("it is created");
    create("/limited", b"").await;
    create("/zookeeper/quota/limited", b"").await;
    let limits = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=2";
    create(
        "/zookeeper/quota/limited/zookeeper_limits",
        limits.as_bytes(),
    )
    .await;
    create("/limited/one", b"").await;
    for number in 0..40 {
        create(&format!("/data/{number}"), b"").await;
    }
}

/// Writes one part of the etcd data, and znodes with inherited ACLs.
async fn fill_part(client: &Client, etcd: &Etcd, part: Part) {
    etcd.fill(part);
    let path = format!("/inheriting-{}", part.name);
    let parent = client.create(&path, b"").acl(inheritable());
    parent.await.expect("it is created");
    let child = client.create(&format!("{path}/child"), b"").await;
    child.expect("it is created");
}

/// Writes until a snapshot contains all earlier writes.
async fn write_until_snapshot(client: &Client, data: &Path) {
    let newest = || {
        let paths = fs::read_dir(data)
            .expect("its data")
            .flatten()
            .map(|entry| entry.path());
        paths
            .filter(|path| path.extension() == Some("snap".as_ref()))
            .max()
    };
    // The first one may have been in progress already.
    for _ in 0..2 {
        let before = newest();
        while newest() == before {
            client.set("/data/0", b"").await.expect("it is set");
        }
    }
}

/// Makes the sample of a new release: see `CONTRIBUTING.md`.
#[test]
#[ignore = "writes to tests/fixtures/releases: for a new release alone"]
fn a_sample_is_made() {
    let variable = |name: &str| std::env::var(name).expect("see CONTRIBUTING.md");
    let sample = samples().join(variable("QUORATE_SAMPLE"));
    let folder = TempDir::new().expect("a folder");
    let etcd_port = quorate_ports::reserve_port();
    let start = |settings: &str| {
        let settings = format!("etcdPort={etcd_port}\n{settings}");
        let mut server = Lone::of(variable("QUORATE_BIN").into(), folder.path(), &settings);
        server.start();
        (server, Etcd::at(etcd_port))
    };
    let (mut server, etcd) = start(SETTINGS);
    fs::create_dir_all(&sample).expect("a new folder");
    wait(async {
        let client = server.client().await;
        fill(&client).await;
        fill_part(&client, &etcd, IN_SNAPSHOT).await;
        write_until_snapshot(&client, &server.data()).await;
        client.close().await;
    });
    server.stop();
    // With the default `snapCount`, the rest is only in the log.
    let (mut server, etcd) = start("");
    wait(async {
        let client = server.client().await;
        fill_part(&client, &etcd, IN_LOG).await;
        fs::write(sample.join("etcd.txt"), etcd.contents()).expect("a file");
        let lasting = Client::builder(&server.address()).session_timeout(HOUR);
        let lasting = lasting.connect().await.expect("it connects");
        let ephemeral = lasting.create("/ephemeral", b"").ephemeral();
        ephemeral.await.expect("it is created");
        fs::write(sample.join("tree.txt"), tree(&client).await).expect("a file");
        let ticket = lasting.detach().await.expect("it has a session");
        fs::write(sample.join("ticket.txt"), ticket.export() + "\n").expect("a file");
        client.close().await;
    });
    server.stop();
    for entry in fs::read_dir(server.data()).expect("its data") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().expect("a name").to_string_lossy();
        // The reserve is a megabyte of incompressible filler.
        if name != "lock" && name != "snapshot-reserve.snap.tmp" {
            let packed = File::create(sample.join(format!("{name}.zst"))).expect("a file");
            let file = File::open(&path).expect("a file");
            zstd::stream::copy_encode(file, packed, 19).expect("it is packed");
        }
    }
}
