//! An ensemble whose leader does not finish applying an entry.

use std::sync::{OnceLock, mpsc};

use quorate_protocol::Zxid;
use quorate_state::{Command, Configuration};

use super::*;
use crate::membership::peer_admission::EnsembleView;
use crate::raft::forwarding::Rejections;
use crate::raft::read_index::confirm_leadership;
use crate::replica::Witness;
use crate::storage::memory::MemoryDisk;
use crate::system::threads;

const LONG_ENTRY_PATHS: usize = 10_000;
/// More than the Raft library queues for its state machine by default.
const COMMITS: usize = 1_100;

/// Keeps its server in the middle of the long entry, with the state locked, until it is released.
#[derive(Debug, Default)]
struct Holder(OnceLock<()>);

impl Witness for Holder {
    fn on_apply(
        &self,
        _: Zxid,
        _: u64,
        command: Option<Command>,
        _: Option<&Configuration>,
        _: &State,
    ) {
        if let Some(Action::Reap { paths, .. }) = command.map(|command| command.action)
            && paths.len() == LONG_ENTRY_PATHS
        {
            self.0.wait();
        }
    }

    fn on_replace(&self, _: &State) {}
}

async fn scene() {
    let mut ensemble = Ensemble::of_three();
    // A leader is rightly replaced if its disk or its process stalls, as they do on a busy test machine. So the disks are in
    // memory, and the election timeout is the longest allowed.
    ensemble
        .more
        .push(("quorate.heartbeatMs", "200".to_owned()));
    let holders: [Arc<Holder>; 3] = Default::default();
    let start = |(holder, id): (&Arc<Holder>, usize)| {
        let environment = Environment {
            disk: Some(Arc::new(MemoryDisk::new())),
            witness: Some(Arc::<Holder>::clone(holder)),
            ..Environment::system()
        };
        Server::start_in(environment, ensemble.config(id), Links::default())
    };
    let starting = futures_util::future::try_join_all(holders.iter().zip(1..).map(start));
    let servers = starting.await.unwrap();
    for server in &servers {
        ready(server).await;
    }
    let mut index = agree(&servers, 1).await;
    let at = leader_of(&servers);
    let (leader, follower) = (servers[at].consensus(), servers[(at + 1) % 3].consensus());
    for other in [1, 2] {
        holders[(at + other) % 3].0.set(()).unwrap();
    }

    let term = leader.term();
    for paths in [LONG_ENTRY_PATHS].into_iter().chain([0; COMMITS]) {
        let reap = Action::Reap {
            paths: vec!["/absent".to_owned(); paths],
            never_used_ms: 0,
        };
        index += 1;
        // After a stall of this process, the leader rejects writes until a heartbeat has renewed its lease.
        loop {
            let rejections = Arc::new(Rejections::default());
            let on_rejection = Some(Arc::clone(&rejections) as _);
            let proposed = leader.propose_as_leader(term, reap.clone(), on_rejection);
            proposed.await.unwrap();
            tokio::select! {
                () = applied(follower, index) => break,
                () = rejections.first() => assert_eq!(follower.term(), term),
            }
        }
        assert_eq!(follower.term(), term);
    }
    assert!(last_applied(leader) < index);
    // Peer handshakes and forwarded writes need these. If it had to wait, the leader's links would look broken, and it would hand over.
    assert!(EnsembleView::incarnation_of(&**leader, follower.author.server).is_some());
    assert!(!leader.replica.handshake_facts().has_kv());
    let confirmed = confirm_leadership(&leader.raft, &leader.contact).await;
    assert!(confirmed >= Some(index));

    holders[at].0.set(()).unwrap();
    applied(leader, index).await;
    assert!(servers.iter().all(|it| it.consensus().term() == term));
    stop_all(servers).await;
}

#[test]
fn a_leader_with_one_worker_keeps_replicating_while_it_applies_a_long_entry() {
    let (done, ended) = mpsc::channel();
    // On its own thread, because a blocked worker would also stop the timeouts.
    std::thread::spawn(move || {
        threads::builder(1).build().unwrap().block_on(scene());
        done.send(())
    });
    assert_eq!(ended.recv_timeout(6 * PATIENCE), Ok(()));
}
