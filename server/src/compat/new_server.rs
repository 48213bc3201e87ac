//! [`NewServer`] of release 0.2.0, on top of the founding procedure.

use std::path::Path;
use std::sync::Arc;

use quorate_protocol::Zxid;
use quorate_state::State;

use crate::bootstrap::contact::etcd_history::EtcdHistory;
use crate::bootstrap::contact::survey::Applicant;
use crate::bootstrap::files::ledger::LedgerDir;
use crate::bootstrap::founder::{Local, Outcome, Seed, Terms, found};
use crate::bootstrap::rules::origin::{Kind, Source};
use crate::membership::formation::{FormationError, NewServer, Plan};
use crate::peers::wire::ZookeeperHistory;
use crate::raft::snapshot_io::{decode_membership, read_state};
use crate::server::start_up::StartError;
use crate::storage::Identity;
use crate::storage::memory::MemoryDisk;
use crate::system::clock::SystemClock;
use crate::system::random::SystemRandomness;

/// The caller has the data, so the record gets only their position.
fn seed_of(left: ZookeeperHistory) -> Seed {
    let mut source = match EtcdHistory::from_wire(left) {
        Some(etcd) => Source::complete(Kind::Etcd, etcd.cluster, etcd.voters),
        None => Source::complete(Kind::ZooKeeper, 0, 1),
    };
    source.origin.last = (left.epoch.cast_unsigned(), left.last_zxid.cast_unsigned());
    Seed {
        source,
        state: State::new(),
        prepared: None,
    }
}

impl NewServer<'_> {
    /// Polls the peers until it is clear how to start, and with which identity.
    ///
    /// The ballots are kept only in memory. [`Server`](crate::Server) stores them, so that its decisions survive a crash.
    ///
    /// # Errors
    ///
    /// [`FormationError`].
    pub async fn decide(&self) -> Result<(Identity, Plan), FormationError> {
        self.run_founding().await.map_err(|error| match error {
            StartError::Formation(error) => error,
            error => FormationError::NotTakenIn {
                server: self.server,
                reason: error.to_string(),
            },
        })
    }

    async fn run_founding(&self) -> Result<(Identity, Plan), StartError> {
        let terms = Terms {
            applicant: Applicant {
                peers: self.peers,
                server: self.server,
                run: self.run,
                lines: self.lines,
                cluster: self.identity.map_or(0, |identity| identity.cluster),
                client_port: self.client_port,
                migrated: self.zookeeper,
            },
            admission: self.peer_admission,
            clock: &SystemClock::new(),
            randomness: &SystemRandomness,
            refusal: &|| self.founds_nothing.clone(),
            is_declared_new: &|| false,
            alone: None,
            opens_kv: false,
            proposal: (self.proposal.0, Zxid(self.proposal.1)),
            incarnation: self.incarnation,
        };
        let local = Local {
            seed: self.zookeeper.map(seed_of),
            blank: self.identity,
            ..Local::default()
        };
        let ledger = LedgerDir::on(Arc::new(MemoryDisk::new()), Path::new("/"));
        match found(terms, local, ledger).await? {
            Outcome::Install(first) => {
                let plan = Plan::Found {
                    first_zxid: read_state(&first.snapshot)?.last_zxid(),
                    members: decode_membership(&first.snapshot)?.membership().clone(),
                };
                Ok((first.identity, plan))
            }
            Outcome::Join {
                identity,
                is_listed,
                ..
            } => Ok((identity, Plan::Join { is_listed })),
            Outcome::Resume => unreachable!("there is no provisional ensemble"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::consensus::Consensus;
    use crate::membership::peer_admission::PeerAdmission;
    use crate::membership::server_lines::ServerLines;
    use crate::peers::listener::PeerPort;
    use crate::peers::{AddressBook, Links, Peers};
    use crate::system::network::{Listener, Network, SystemNetwork};

    #[tokio::test]
    async fn two_new_servers_decide_on_one_ensemble() {
        let bind = || {
            SystemNetwork
                .listen(([127, 0, 0, 1], 0).into(), 16)
                .unwrap()
        };
        let listeners = [bind(), bind()];
        let line =
            |(id, it): (u64, &Listener)| format!("server.{id}={}:{id}", it.local_addr().unwrap());
        let lines: Vec<String> = (1..).zip(&listeners).map(line).collect();
        let lines = ServerLines::parse(&lines).unwrap();
        let stop = CancellationToken::new();
        let decide = async |server: u64, listener| {
            let admission = Arc::new(PeerAdmission::new(server, 7, &lines, None));
            let book = Arc::new(AddressBook::new(lines.addresses()));
            let peers = Peers::new(admission.clone(), Arc::new(SystemNetwork), book);
            let port = PeerPort::<Consensus>::new(admission.clone(), server, Links::default());
            let port = Arc::new(port.with_peers(peers.clone()));
            tokio::spawn(port.serve(listener, stop.clone()));
            let new = NewServer {
                peers: &peers,
                peer_admission: &admission,
                server,
                run: 7,
                lines: &lines,
                identity: None,
                incarnation: server * 10,
                client_port: 1,
                proposal: (server * 100, 1 << 32),
                zookeeper: None,
                founds_nothing: None,
            };
            new.decide().await.unwrap()
        };
        let [first, second] = listeners;
        let ((one, plan), (two, _)) = tokio::join!(decide(1, first), decide(2, second));
        assert_eq!(one.cluster, two.cluster);
        assert_eq!((one.incarnation, two.incarnation), (10, 20));
        let Plan::Found { members, .. } = plan else {
            panic!("{plan:?}");
        };
        assert!(members.voter_ids().eq([1, 2]));
    }
}
