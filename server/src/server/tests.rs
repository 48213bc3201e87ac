//! Tests of in-process ensembles, which can access internals that clients cannot.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_ports::reserve_port;
use quorate_protocol::Password;
use quorate_state::Action;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::Server;
use crate::admin::four_letter;
use crate::admin::metrics::prometheus::{Wanted, page};
use crate::admin::visitor::Visitor;
use crate::config::Config;
use crate::peers::Links;
use crate::raft::Role;
use crate::raft::leadership::Leadership;
use crate::replica::outbox::OutOfService;
use crate::server::environment::Environment;

/// The timeout for conditions that must eventually hold, generous enough for a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);

fn config(folder: &Path, id: usize, members: &str) -> Config {
    let folder = folder.join(format!("server{id}"));
    let data = folder.join("data");
    std::fs::create_dir_all(&data).expect("a folder");
    std::fs::write(data.join("myid"), format!("{id}\n")).expect("a file");
    let text = format!(
        "dataDir={}\ntickTime=200\ninitLimit=100\nsyncLimit=20\n4lw.commands.whitelist=*\n{members}",
        data.display()
    );
    let file = folder.join("zoo.cfg");
    std::fs::write(&file, text).expect("a file");
    Config::load(Some(&file), &[])
        .expect("a good configuration")
        .0
}

/// Starts three servers and waits until they are ready.
async fn three() -> (TempDir, Vec<Server>) {
    three_linked(&Links::default()).await
}

/// The `server.N` lines of three servers.
fn lines() -> [String; 3] {
    [1, 2, 3].map(|id| {
        let [quorum, election, client] = [reserve_port(), reserve_port(), reserve_port()];
        format!("server.{id}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}\n")
    })
}

async fn three_linked(links: &Links) -> (TempDir, Vec<Server>) {
    let folder = tempfile::tempdir().expect("a folder");
    let members = lines().concat();
    let config = |id| config(folder.path(), id, &members);
    let starts =
        (1..=3).map(|id| Server::start_in(Environment::system(), config(id), links.clone()));
    let servers = futures_util::future::join_all(starts).await;
    let servers: Vec<Server> = servers
        .into_iter()
        .map(|server| server.expect("it starts"))
        .collect();
    for server in &servers {
        server.ready().await;
    }
    (folder, servers)
}

async fn until<T>(what: &str, mut reached: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = reached() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited {PATIENCE:?} for {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

async fn leader(servers: &[Server]) -> usize {
    let leads = |server: &Server| server.consensus().role() == Role::Leader;
    until("a leader", || servers.iter().position(leads)).await
}

/// Proposes a log entry that changes nothing.
async fn write(server: &Server) {
    let Leadership::Mine { term } = server.consensus().leadership() else {
        return;
    };
    let action = Action::Reap {
        paths: Vec::new(),
        never_used_ms: 0,
    };
    server
        .consensus()
        .propose_as_leader(term, action, None)
        .await
        .expect("the Raft library runs");
}

async fn word(address: SocketAddr, word: &[u8; 4]) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    assert!(four_letter::Word::parse(word).is_some());
    let mut socket = tokio::net::TcpStream::connect(address)
        .await
        .expect("somebody listens");
    socket.write_all(word).await.expect("it is sent");
    let mut text = String::new();
    socket.read_to_string(&mut text).await.expect("an answer");
    text
}

/// Mimics Kubernetes, where a file in a mounted volume changes while the server runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ensemble_grows_by_a_changed_file_without_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let (lines, file) = (lines(), folder.path().join("lines"));
    std::fs::write(&file, &lines[0]).expect("a file");
    let named = format!(
        "standaloneEnabled=false\ndynamicConfigFile={}\n",
        file.display()
    );
    let first = Server::start(config(folder.path(), 1, &named)).await;
    let first = first.expect("it starts");
    first.ready().await;
    // The first server continues on its own until its peers have started.
    std::fs::write(&file, lines.concat()).expect("a file");
    let others = (2..=3).map(|id| Server::start(config(folder.path(), id, &lines.concat())));
    let others = futures_util::future::join_all(others).await;
    for server in &others {
        server.as_ref().expect("it starts").ready().await;
    }
    until("three votes", || {
        first.voters().filter(|voters| voters.len() == 3)
    })
    .await;
}

/// The old leader's Raft library still considers itself the leader until it learns of a successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_leader_stops_reporting_leadership_and_expires_no_session() {
    const TIMEOUT_MS: i32 = 2_000;
    let links = Links::severable();
    let (_folder, servers) = three_linked(&links).await;
    let alone = leader(&servers).await;
    let Leadership::Mine { term } = servers[alone].consensus().leadership() else {
        panic!("it has just led");
    };
    let open = Action::OpenSession {
        timeout_ms: TIMEOUT_MS,
        password: Password::new([1; 16]),
    };
    let proposed = servers[alone]
        .consensus()
        .propose_as_leader(term, open, None);
    proposed.await.expect("the Raft library runs");
    let services = servers[alone].node();
    let session = until("a session", || {
        servers[alone].inspect(|state| state.sessions().next().map(|(id, _)| id))
    })
    .await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != alone as u64 + 1).collect();
    links.part(&[alone as u64 + 1], &others);

    let say_to_lead = |metric: &str| {
        let wanted = Wanted::by(Some(&format!("name[]={metric}")));
        let pages = servers
            .iter()
            .map(|one| page(one.node(), &Visitor::default(), &wanted));
        let leads: Vec<bool> = pages.map(|page| !page.is_empty()).collect();
        (!leads[alone] && leads.iter().filter(|leads| **leads).count() == 1).then_some(())
    };
    until("one leader, and not the old one", || {
        say_to_lead("leader_uptime")
    })
    .await;
    let known = word(servers[alone].client_address(), b"mntr").await;
    assert!(known.contains("zk_server_state\tfollower"), "{known}");
    assert!(known.contains("zk_peer_state\tlooking"), "{known}");
    assert!(!known.contains("zk_synced_followers"), "{known}");
    assert!(!known.contains("zk_quorate_term"), "{known}");

    let deadline_ms = services.sessions.deadlines()[0].0;
    // Wait until more than two ticks after the session's deadline.
    until("its end by the old leader's clock", || {
        (services.clock.monotonic_ms() > deadline_ms + 600).then_some(())
    })
    .await;
    assert_eq!(services.sessions.expiring(&[session]), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_finds_a_broken_link_between_its_followers_until_it_heals() {
    let links = Links::severable();
    let (_folder, servers) = three_linked(&links).await;
    let leads = leader(&servers).await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leads as u64 + 1).collect();
    let is_blamed = || {
        let findings = servers[leads].node.health.diagnosis().findings;
        findings
            .iter()
            .any(|it| it.is_fault && it.servers == others)
    };
    links.part(&others[..1], &others[1..]);
    until("the link to be blamed", || is_blamed().then_some(())).await;
    links.heal();
    until("the finding to go", || (!is_blamed()).then_some(())).await;
}

/// Corrupts one server's state without a log entry, and checks that only that server stops serving.
async fn one_differs(pick: impl Fn(usize) -> usize, many: bool) {
    let (_folder, servers) = three().await;
    // Digest comparison finds no mismatch while the states agree.
    write(&servers[leader(&servers).await]).await;
    sleep(Duration::from_secs(4)).await;
    for server in &servers {
        assert_eq!(server.node.readiness.out_of_service(), None);
    }
    // On a busy machine, the leader may have changed during the sleep.
    let leads = leader(&servers).await;
    let wrong = pick(leads);
    servers[wrong].node.replica.corrupt();
    // Write either enough to pass a checkpoint under load, or a single entry followed by idleness.
    let writes = if many { 5000 } else { 1 };
    for _ in 0..writes {
        write(&servers[leads]).await;
    }
    let readiness = &servers[wrong].node.readiness;
    until("the wrong one to stop serving", || {
        (readiness.out_of_service() == Some(OutOfService::Differs)).then_some(())
    })
    .await;
    for (index, server) in servers.iter().enumerate() {
        let service = server.node.readiness.out_of_service();
        assert_eq!(service.is_some(), index == wrong, "server {}", index + 1);
    }
    let next = until("another leader", || {
        let leads = |server: &Server| server.consensus().role() == Role::Leader;
        servers.iter().position(leads).filter(|at| *at != wrong)
    })
    .await;
    assert_ne!(next, wrong);
    until("the leader to know that it could not take over", || {
        let members = servers[next].node.health.diagnosis().members;
        members.get(&(wrong as u64 + 1))?.is_impaired.then_some(())
    })
    .await;

    let address = servers[wrong].client_address();
    let srvr = word(address, b"srvr").await;
    assert!(srvr.contains("not currently serving"), "{srvr}");
    assert!(srvr.contains("differs"), "{srvr}");
    let mntr = word(address, b"mntr").await;
    let sentence = "This ZooKeeper instance is not currently serving requests\n";
    assert_eq!(mntr, sentence, "probes compare it as a whole");
    let mntr = word(servers[next].client_address(), b"mntr").await;
    assert!(mntr.contains("zk_server_state\tleader\n"), "{mntr}");
    assert!(mntr.contains("zk_digest_mismatches_count\t0\n"), "{mntr}");
    for server in servers {
        server.shutdown().await.expect("an orderly end");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_follower_stops_serving_while_idle() {
    one_differs(|leads| (leads + 1) % 3, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_state_differs_stops_serving_at_the_next_checkpoint() {
    one_differs(|leads| (leads + 1) % 3, true).await;
}

/// With one of three voters down, the other two cannot determine whose state is correct.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_whose_states_differ_without_a_majority_stop_until_one_is_confirmed() {
    let (_folder, mut servers) = three().await;
    let leads = leader(&servers).await;
    let absent = servers.remove((leads + 1) % 3);
    let config = absent.node().config.clone();
    absent.shutdown().await.expect("an orderly end");
    let right = leader(&servers).await;
    let service = |index: usize| servers[index].node.readiness.out_of_service();
    servers[1 - right].node.replica.corrupt();
    write(&servers[right]).await;
    until("both to stop serving", || service(0).and(service(1))).await;

    let _returned = Server::start(config).await.expect("a restart");
    until("the right one to resume", || {
        service(right).is_none().then_some(())
    })
    .await;
    assert_eq!(service(1 - right), Some(OutOfService::Differs));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_state_differs_stops_serving_and_another_leads() {
    one_differs(|leads| leads, false).await;
}

#[tokio::test]
async fn a_shutdown_drops_the_node_and_releases_the_data_directory() {
    let directory = TempDir::new().unwrap();
    let start = || {
        Server::start(config(
            directory.path(),
            1,
            &format!(
                "clientPort={}\nclientPortAddress=127.0.0.1\n",
                reserve_port()
            ),
        ))
    };
    let server = start().await.unwrap();
    server.ready().await;
    let node = Arc::downgrade(&server.node);
    server.shutdown().await.unwrap();
    assert_eq!(node.strong_count(), 0);
    start().await.unwrap().shutdown().await.unwrap();
}
