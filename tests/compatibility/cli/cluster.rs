//! CLI commands that inspect and manage servers and sessions.

use std::fs;
use std::net::SocketAddr;

use quorate_tests::client::{Connection, EPHEMERAL, create, get_data};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::process::{Finished, run};
use quorate_tests::server::Product;
use quorate_tests::subjects::{Settings, each, each_product, each_product_shared};
use quorate_tests::this_test::{assert_begins, assert_has, assert_names, numbers_in, until};
use serde_json::Value;

use crate::cli::run::{LIMIT, Words, command_at, json, quorate, refused, said};

/// Runs the binary with the given connect string.
fn at(servers: &str, arguments: impl Into<Words>) -> Finished {
    run(command_at(servers, arguments), "", LIMIT).unwrap()
}

/// Retries a command until it exits with 0, and returns its output.
fn until_done(servers: &str, line: &str) -> Finished {
    until(|| match at(servers, line) {
        done if done.code == Some(0) => Ok(done),
        done => Err(format!("{done:?}")),
    })
}

/// Retries a command until it exits with `code` and prints `part`. On a busy machine, servers can
/// miss their timeouts.
fn until_said(servers: &str, line: &str, code: i32, part: &str) -> Finished {
    until(|| match at(servers, line) {
        done if done.code == Some(code)
            && (done.stdout.contains(part) || done.stderr.contains(part)) =>
        {
            Ok(done)
        }
        done => Err(format!("{done:?}")),
    })
}

fn rows(done: &Finished) -> Vec<Value> {
    serde_json::from_str(&done.stdout).unwrap_or_else(|error| panic!("{error}: {done:?}"))
}

fn ids(rows: &[Value]) -> Vec<u64> {
    let ids = rows.iter().map(|row| row["id"].as_u64().unwrap());
    ids.collect()
}

/// Returns the row whose column `name` equals `is`.
#[track_caller]
fn row<'a>(rows: &'a [Value], name: &str, is: impl Into<Value>) -> &'a Value {
    let is = is.into();
    let row = rows.iter().find(|row| row[name] == is);
    row.unwrap_or_else(|| panic!("{name} {is}: {rows:?}"))
}

#[test]
fn standalone_server_has_a_status_row_and_is_healthy() {
    each_product_shared(|server| {
        let table = said(&server, "status");
        assert_begins(&table, "ID");
        assert_has(&table, &server.address().to_string());
        assert_has(&table, "standalone");
        let rows = json(&server, "status");
        assert_eq!(rows[1], Value::Null);
        let row = &rows[0];
        assert_eq!(row["role"], "standalone");
        assert_eq!(row["lag"], 0);
        assert!(row["znodes"].as_u64() > Some(3), "{row}");
        assert_begins(row["zxid"].as_str().unwrap(), "0x");

        let health = said(&server, "health --require-all");
        assert_begins(&health, "healthy: standalone");
        assert_has(&health, " ms");
        let members = quorate(&server, "members");
        assert_eq!((members.code, &*members.stdout), (Some(0), ""));
        assert_names(&members.stderr, &["standalone", "server.N"]);
    });
}

/// These checks share one test because three JVMs are slow to start.
#[test]
fn cli_discovers_reconfigures_and_reports_down_members() {
    each(|product| {
        let mut ensemble = Ensemble::new(product, 3, None).unwrap();
        ensemble.set("reconfigEnabled", "true");
        ensemble.set("skipACL", "yes");
        ensemble.start().unwrap();
        one_server_leads_to_the_others(&ensemble);
        all_are_healthy(&ensemble);
        members_change_if_somebody_agrees(&mut ensemble);
        all_are_healthy(&ensemble);
        one_that_is_down_is_a_row_that_says_so(&mut ensemble);
    });
}

fn one_server_leads_to_the_others(ensemble: &Ensemble) {
    let known = ensemble.address(1).to_string();
    let rows = rows(&at(&known, "status -o json"));
    assert_eq!(ids(&rows), [1, 2, 3], "{rows:?}");
    let leaders = rows.iter().filter(|row| row["role"] == "leader");
    assert_eq!(leaders.count(), 1, "{rows:?}");
}

fn all_are_healthy(ensemble: &Ensemble) {
    let known = ensemble.address(1).to_string();
    let healthy = until_done(&known, "health --require-all").stdout;
    let expected = "healthy: 3 of 3 ";
    assert_begins(&healthy, expected);
    assert_eq!(numbers_in(&healthy)[..3], [3, 3, 1], "{healthy}");
}

fn one_that_is_down_is_a_row_that_says_so(ensemble: &mut Ensemble) {
    let follower = ensemble.follower().unwrap();
    // A frozen server accepts connections but never responds.
    ensemble.freeze(follower).unwrap();
    let servers = ensemble.connect_string();
    // Half of the timeout is reserved for the health verdict.
    until_said(
        &servers,
        "health --timeout 1500ms",
        1,
        "no response within 750ms",
    );
    ensemble.kill(follower);
    let other = ensemble.leader().unwrap();
    let known = ensemble.address(other).to_string();
    let rows = rows(&at(&known, "status -o json"));
    let down = row(&rows, "id", follower);
    assert_eq!(down["role"], "down", "{down}");
    assert_has(down["note"].as_str().unwrap(), "cannot connect");

    let expected = "unhealthy: 2 of 3 ";
    let health = until_said(&known, "health", 1, expected);
    assert_begins(&health.stdout, expected);
    assert_has(&health.stdout, &format!("server {follower} ("));

    ensemble.kill(other);
    let health = at(&servers, "health --timeout 2s -o json");
    assert_eq!(health.code, Some(8), "{health:?}");
    assert_has(&health.stdout, "\"serves\": false");
    assert_eq!(at(&known, "status").code, Some(8));
}

fn members_change_if_somebody_agrees(ensemble: &mut Ensemble) {
    let servers = ensemble.connect_string();
    let id = ensemble.follower().unwrap();
    let asked = at(&servers, format!("members remove {id}"));
    assert_eq!(asked.code, Some(2), "{asked:?}");
    assert_names(&asked.stderr, &["2 voting", "--yes"]);
    let missing = at(&servers, "members remove 9 -y");
    assert_eq!(missing.code, Some(6), "{missing:?}");
    assert_eq!(numbers_in(&missing.stderr), [9, 1, 2, 3], "{missing:?}");

    let left = at(&servers, format!("members remove {id} -y -o json"));
    assert_eq!((left.code, rows(&left).len()), (Some(0), 2), "{left:?}");
    let odd = at(&servers, "members add zk4:2888:3888");
    assert_eq!(odd.code, Some(2), "{odd:?}");
    let line = ensemble.member_line(id);
    let observer = line.replace(":participant", ":observer");
    // A removed ZooKeeper server takes a while to follow again.
    let added = until_done(&servers, &format!("members add {observer} -o json"));
    assert_eq!(ids(&rows(&added)), [1, 2, 3]);
    let listed = rows(&at(&servers, "members ls -o json"));
    assert_eq!(row(&listed, "id", id)["role"], "observer", "{listed:?}");
    let promoted = until_done(&servers, &format!("members promote {id}"));
    assert!(!promoted.stdout.contains("observer"), "{promoted:?}");
}

/// Opens a client with an ephemeral znode, and returns it with its formatted session id.
fn client(address: SocketAddr, path: &str) -> (Connection, String) {
    let mut client = until(|| Connection::open(address, 20_000));
    assert_eq!(client.ask(&create(path, b"", EPHEMERAL)).code(), 0);
    assert_eq!(client.ask(&get_data(path, true)).code(), 0);
    let session = client.session().id.to_string();
    (client, session)
}

#[test]
fn sessions_lists_ephemeral_and_watch_counts() {
    each_product_shared(|server| {
        let (_client, session) = client(server.address(), "/cluster-sessions");
        let sessions = json(&server, "sessions");
        let row = row(sessions.as_array().unwrap(), "session", &*session);
        assert_eq!(row["ephemerals"], 1, "{row}");
        assert_eq!(row["watches"], 1, "{row}");
        assert_begins(row["client"].as_str().unwrap(), "127.");

        let (code, reason) = match server.product() {
            Product::Quorate => (2, "--admin"),
            Product::ApacheZookeeper => (1, "ZooKeeper cannot end"),
        };
        let complaint = refused(&server, format!("sessions end {session} -y"), code);
        assert_has(&complaint, reason);
        refused(&server, "sessions end 31", 2);
    });
}

#[test]
fn any_server_can_end_a_session_and_delete_its_ephemerals() {
    let mut ensemble = Ensemble::new(Product::Quorate, 3, None).unwrap();
    ensemble.set("admin.enableServer", "true");
    ensemble.set("admin.serverPort", "0");
    ensemble.set("audit.enable", "true");
    let digest = quorate_client::digest_id(b"super:secret");
    ensemble.set("DigestAuthenticationProvider.superDigest", &digest);
    let leader = ensemble.start().unwrap();
    let follower = ensemble.follower().unwrap();
    for (asked, home, path) in [
        (follower, leader, "/a"),
        (leader, follower, "/b"),
        (follower, follower, "/c"),
    ] {
        let (_client, session) = client(ensemble.address(home), path);
        let place = ensemble.data_dir(asked);
        let servers = ensemble.address(asked).to_string();
        let end = format!("sessions end {session} --admin {}", place.display());
        until_said(&servers, &end, 2, "ephemeral znode ");
        let ended = at(&servers, format!("{end} -y"));
        assert_eq!((ended.code, &*ended.stderr), (Some(0), ""));
        assert_eq!(at(&servers, format!("get {path}")).code, Some(6));
        assert_eq!(at(&servers, format!("{end} -y")).code, Some(6));
        until(|| {
            let log = fs::read_to_string(place.join("audit/audit.log")).unwrap_or_default();
            let mut lines = log.lines();
            let is_there = lines.any(|it| it.contains("end_session") && it.contains(&session));
            is_there.then_some(()).ok_or(log)
        });
    }

    // Remote access requires a password.
    let access = fs::read_to_string(ensemble.data_dir(follower).join("admin-access")).unwrap();
    let place = format!("http://{}", access.split(' ').next().unwrap());
    let (_client, session) = client(ensemble.address(leader), "/d");
    let servers = ensemble.address(follower).to_string();
    until_done(&servers, "get /d");
    let end = format!("sessions end {session} --admin {place} -y");
    let move_leader = format!("move-leader {place} --to {follower}");
    for (line, code) in [
        (format!("{end} --auth digest:super:wrong"), 9),
        (format!("{end} --auth digest:super:secret"), 0),
        (move_leader.clone(), 9),
        (format!("{move_leader} --auth digest:super:secret"), 0),
    ] {
        let done = at(&servers, &*line);
        assert_eq!(done.code, Some(code), "{line}: {done:?}");
    }
}

#[test]
fn commands_blocked_by_the_whitelist_name_the_setting() {
    let settings = Settings::default().with("4lw.commands.whitelist", "srvr");
    each_product(&settings, |server| {
        assert_has(&said(&server, "status"), "standalone");
        assert_begins(&said(&server, "health"), "healthy");
        let complaint = refused(&server, "sessions", 9);
        assert_has(&complaint, "4lw.commands.whitelist");
        let top = said(&server, "top --once");
        assert_names(&top, &["4lw.commands.whitelist", "mntr, cons, wchp"]);
    });
}

#[test]
fn top_shows_servers_clients_and_watched_paths() {
    each_product_shared(|server| {
        let path = "/cluster-top\u{202e}x";
        let (_client, _) = client(server.address(), path);
        let load = json(&server, "top");
        let rate = &load["servers"][0]["requests_per_second"];
        assert!(rate.is_number(), "{load}");
        let connections = &load["clients"][0]["connections"];
        assert!(connections.as_u64() > Some(0), "{load}");
        row(load["watched_paths"].as_array().unwrap(), "path", path);
        assert_has(&said(&server, "top"), "/cluster-top\\u{202e}x");
    });
}

#[test]
fn check_perf_cleans_up_after_itself() {
    each_product_shared(|server| {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().display();
        let check = format!("check perf --dir {dir} --duration 200ms -o json");
        let done = quorate(&server, check);
        // A busy machine may be slow.
        assert!(matches!(done.code, Some(0 | 1)), "{done:?}");
        let rows = rows(&done);
        assert_eq!(rows.len(), 4, "{rows:?}");
        assert!(rows.iter().all(|row| row["measured"].is_string()));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        assert!(!said(&server, "ls /").contains("quorate-check-perf"));
        refused(&server, "check perf --duration 2h", 2);
    });
}

#[test]
fn check_perf_cleans_up_after_a_rejected_write() {
    let settings = Settings::default().with("enforceQuota", "true");
    each_product(&settings, |server| {
        said(&server, "create /narrow");
        said(&server, "quota set /narrow --hard-count 2");
        let done = quorate(&server, "check perf --below /narrow --duration 200ms");
        assert!(!done.success, "{done:?}");
        assert_has(&done.stderr, "quota");
        assert_eq!(said(&server, "ls /narrow"), "");
    });
}

/// An address with no listener.
const NOBODY: &str = "127.0.0.1:1";

#[test]
fn check_accepts_a_data_directory_named_perf() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("perf")).unwrap();
    fs::write(folder.path().join("perf/myid"), "1\n").unwrap();
    for line in [
        "check perf",
        "check perf --format json",
        "check --format json perf",
        "check ./perf",
    ] {
        let mut command = command_at(NOBODY, line);
        command.current_dir(folder.path());
        let done = run(command, "", LIMIT).unwrap();
        assert_eq!(done.code, Some(0), "{line}: {done:?}");
        assert_has(&done.stdout, "perf");
    }
}

#[test]
fn check_perf_reports_the_disk_without_a_server() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    let check = format!("check perf --dir {dir} --timeout 1s");
    let table = at(NOBODY, check.clone());
    assert_eq!(table.code, Some(8), "{table:?}");
    assert_has(&table.stdout, dir);
    let json = at(NOBODY, format!("{check} -o json"));
    assert_eq!((json.code, &*json.stdout), (Some(8), ""));
}

#[test]
fn commands_fail_when_no_server_is_reachable() {
    for line in ["members", "sessions", "top", "check perf --duration 100ms"] {
        let done = at(NOBODY, format!("{line} --timeout 1s"));
        assert_eq!((done.code, &*done.stdout), (Some(8), ""), "{line}");
    }
    assert_eq!(at(NOBODY, "status").code, Some(8));
    assert_eq!(at("a host", "status").code, Some(2));
}
