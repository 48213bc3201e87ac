//! Cluster formation: how a server without data finds or founds its ensemble.
//!
//! It first asks the other servers of its configuration.
//!
//! - If there is an ensemble, it joins that.
//! - If the ensemble knows it with data that it no longer has, it has lost entries that it had
//!   acknowledged. If it counted as before, entries could be lost that only it and one other server
//!   had. So the leader takes it in as a learner, which gets its vote back when it has caught up.
//! - If a majority is without data and nobody has any, they found an ensemble.
//! - If ZooKeeper has left data on them, the server with the last ones begins: see `zookeeper`.
//!
//! The founders all begin with the same entry, which has the ensemble's id, its first zxid and its
//! members. One server proposes it, the others support the proposal of the lowest server id, and a
//! server that sees a majority behind one proposal founds the ensemble. If the network is cut at
//! that moment, two proposals may each win some servers, but not both a majority. An ensemble has
//! no leader before a majority has its id, and a server that has only the first entry can still
//! change to another one.

mod advice;
mod missed;
mod standalone;
mod verdict;
mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::Zxid;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::advice::Advice;
use self::verdict::{Progress, Verdict};
use super::peer_admission::PeerAdmission;
use super::server_lines::ServerLines;
use crate::consensus::timings::{FORMATION_PAUSE, REJOIN_PATIENCE, START_REPORT, STATUS_PATIENCE};
use crate::consensus::types::Membership;
use crate::peers::wire::{Founding, Probe, Rejoin, ServerStatus, StatusAsked, ZookeeperHistory};
use crate::peers::{PeerError, PeerResponse, Peers};
use crate::storage::Identity;
use crate::system::clock::Clock;
use crate::system::random::Randomness;
use crate::system::tasks::on_this_host;

/// The high half of a zxid of ZooKeeper's is the epoch.
const EPOCH_SHIFT: u32 = 32;

/// The first zxid that no client can have seen from any leader of ZooKeeper's up to `epoch`, nor will see if
/// ZooKeeper is started on its old data by mistake, even often.
pub(crate) fn zxid_after(epoch: i64) -> Zxid {
    const ELECTIONS: i64 = 1000;
    Zxid(
        epoch
            .saturating_add(ELECTIONS)
            .saturating_mul(1 << EPOCH_SHIFT),
    )
}

/// Advice wherever data of two ensembles meet. Whoever follows it knows no more than the line in the log, and one of
/// the two may be what all clients use: so it stops none but a copy, and deletes nothing.
pub(crate) const TWO_ENSEMBLES: &str = "data of two ensembles is never merged; if one server is a copy or should run standalone, stop \
     it and leave only its own server.N line in its configuration; to replace one server's data \
     with the other's, stop it, move all but myid out of its dataDir, and restart it";

/// Why a server cannot start in its ensemble. One line each, with advice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormationError {
    #[error(
        "server {server} is a member of its ensemble, but its data is missing (dataDir \
         {data_dir}): restore the data, or move all but myid out of dataDir so that it rejoins as \
         a new server"
    )]
    #[deprecated(note = "a server that has lost its data now rejoins automatically")]
    DataLost { server: u64, data_dir: String },
    #[error(
        "another server {server} is already running at {address}, this server's address: leave it \
         running; if this server is a copy or was started by mistake, do not start it; otherwise \
         give it a unique id (myid or --server-id)"
    )]
    SameId { server: u64, address: String },
    #[error(
        "the data in {data_dir} is outdated: server {server} has since rejoined the ensemble with \
         a newer data directory"
    )]
    OldData { server: u64, data_dir: String },
    #[error(
        "the data in {data_dir} belongs to an ensemble of {members} servers: list them as server.N \
         lines; only if the other servers are permanently lost, run `quorate recover` to continue \
         with this server standalone"
    )]
    NotListed { members: usize, data_dir: String },
    #[error("the ensemble refuses to let server {server} rejoin: {reason}")]
    NotTakenIn { server: u64, reason: String },
}

/// How to start the Raft library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// With its log.
    Resume,
    /// As a founder: all of them begin with the same entry.
    Found {
        first_zxid: Zxid,
        members: Membership,
    },
    /// Without data, until a leader sends some.
    Join {
        /// The members have this server on their list: it has lost its data.
        is_listed: bool,
    },
}

/// Why the Raft library does not run with a server's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// They know this server alone, and others have newer data of the same ensemble.
    OldCopy,
    /// They are of an ensemble of so many servers, and the configuration lists this one alone.
    NotListed { members: usize },
}

/// Draws an incarnation: the time, so that newer data have the higher number, and 20 random bits to
/// make it unique.
pub fn draw_incarnation(clock: &dyn Clock, randomness: &dyn Randomness) -> u64 {
    const RANDOM_BITS: u32 = 20;
    let mut random = [0; 4];
    randomness.fill(&mut random);
    let time = u64::try_from(clock.wall_ms()).unwrap_or(0);
    time << RANDOM_BITS | u64::from(u32::from_le_bytes(random) >> (32 - RANDOM_BITS))
}

/// A server without data that looks for its ensemble.
#[derive(Debug)]
pub struct NewServer<'a> {
    pub peers: &'a Peers,
    /// Shows other servers the ensemble that this one supports.
    pub peer_admission: &'a PeerAdmission,
    pub server: u64,
    /// Drawn at random at this start.
    pub run: u32,
    pub lines: &'a ServerLines,
    /// The identity in the data directory, if there is one and the log is empty: the server was
    /// stopped while the ensemble was founded.
    pub identity: Option<Identity>,
    /// The incarnation for new data.
    pub incarnation: u64,
    /// This server's client port, which the others most likely use as well.
    pub client_port: u16,
    /// Id and first zxid for an ensemble that this server proposes.
    pub proposal: (u64, i64),
    /// What ZooKeeper has left in the data directory.
    pub zookeeper: Option<ZookeeperHistory>,
    /// Why this server must not found an ensemble, if so.
    pub founds_nothing: Option<String>,
}

/// The other servers' answers.
type Answers = BTreeMap<u64, Result<ServerStatus, PeerError>>;

/// What the log has been told, so that it has each reason once in a while.
struct Said {
    begun: Instant,
    waiting: Option<(String, Instant)>,
    not_taken_in: Option<(String, Instant)>,
}

impl Said {
    fn new() -> Self {
        Self {
            begun: Instant::now(),
            waiting: None,
            not_taken_in: None,
        }
    }

    fn waits(&mut self, reason: &str, advice: Option<String>) {
        // Numbers in the reason change all the time.
        let words = without_numbers(reason);
        let said = self.waiting.as_ref();
        if said.is_some_and(|(last, at)| *last == words && at.elapsed() < START_REPORT) {
            return;
        }
        // At first every start looks like that.
        let advice = advice.filter(|_| self.begun.elapsed() >= START_REPORT);
        let advice = advice.unwrap_or_default();
        tracing::info!("waiting for the ensemble: {reason}{advice}");
        self.waiting = Some((words, Instant::now()));
    }

    fn asks_to_return(&mut self, new_server: &NewServer<'_>) {
        if self.not_taken_in.is_none() {
            tracing::info!(
                "requesting to rejoin the ensemble: this server is a member, but does not have the \
                 ensemble's data"
            );
            // There may be an election just now.
            self.not_taken_in = Some((new_server.without_leader(), Instant::now()));
        }
    }

    fn does_not_return(&mut self, reason: String) {
        let said = self.not_taken_in.as_ref();
        if said.is_some_and(|(last, at)| *last == reason && at.elapsed() < START_REPORT) {
            return;
        }
        tracing::warn!("this server cannot rejoin the ensemble yet: {reason}");
        self.not_taken_in = Some((reason, Instant::now()));
    }
}

impl NewServer<'_> {
    /// Asks the others until it is clear how to start, and with which identity.
    ///
    /// # Errors
    ///
    /// [`FormationError`].
    pub async fn decide(&self) -> Result<(Identity, Plan), FormationError> {
        self.decide_unless(|| self.founds_nothing.clone()).await
    }

    /// As [`NewServer::decide`]. `forbidden` is called in every round, and returns why this server must not take part in a
    /// bootstrap.
    pub(crate) async fn decide_unless(
        &self,
        forbidden: impl Fn() -> Option<String>,
    ) -> Result<(Identity, Plan), FormationError> {
        let mut progress = Progress::default();
        let mut said = Said::new();
        loop {
            let answers = self.ask_all().await;
            progress.standalone.update(self, &answers).await;
            let round = NewServer {
                founds_nothing: forbidden(),
                ..*self
            };
            let verdict = progress.next(&round, &answers, Instant::now());
            if let Some(decided) = self.follow(verdict, &answers, &mut said).await? {
                return Ok(decided);
            }
            sleep(FORMATION_PAUSE).await;
        }
    }

    /// Does what a verdict says. Returns how to start once that is clear.
    async fn follow(
        &self,
        verdict: Verdict,
        answers: &Answers,
        said: &mut Said,
    ) -> Result<Option<(Identity, Plan)>, FormationError> {
        match verdict {
            Verdict::Propose => self.peer_admission.set_founding(self.propose(answers)),
            Verdict::Support(founding) => self.peer_admission.set_founding(founding),
            Verdict::Found(founding) => {
                if let Some(members) = members_of(&founding) {
                    tracing::info!(
                        ensemble = %format_args!("{:016x}", founding.cluster),
                        "a quorum is available: bootstrapping the ensemble"
                    );
                    let first_zxid = Zxid(founding.first_zxid);
                    let plan = Plan::Found {
                        first_zxid,
                        members,
                    };
                    return Ok(Some((self.identity_in(founding.cluster), plan)));
                }
            }
            Verdict::TakeOver { epoch } => {
                self.peer_admission.note_takeover();
                tracing::info!(
                    "a quorum is available: bootstrapping the ensemble from this server's \
                     ZooKeeper or etcd data"
                );
                let (cluster, first_zxid) = self.proposal;
                let plan = Plan::Found {
                    first_zxid: zxid_after(epoch).max(Zxid(first_zxid)),
                    members: self.alone(),
                };
                return Ok(Some((self.identity_in(cluster), plan)));
            }
            Verdict::Join { cluster } => {
                tracing::info!(
                    ensemble = %format_args!("{cluster:016x}"),
                    "joining the ensemble as soon as its membership includes this server"
                );
                let plan = Plan::Join { is_listed: false };
                return Ok(Some((self.identity_in(cluster), plan)));
            }
            Verdict::Known {
                cluster,
                incarnation,
            } => {
                said.asks_to_return(self);
                match self.rejoin(cluster, incarnation).await? {
                    Ok(identity) => return Ok(Some((identity, Plan::Join { is_listed: true }))),
                    Err(reason) => said.does_not_return(reason),
                }
            }
            Verdict::SameId => {
                return Err(FormationError::SameId {
                    server: self.server,
                    address: self.peers.book().addresses(self.server).join(" or "),
                });
            }
            Verdict::Wait(reason) => {
                let advice = Advice::for_statuses(self.answering(answers));
                said.waits(&reason, advice.map(|it| it.text(self.server)));
            }
        }
        Ok(None)
    }

    /// An ensemble of this server, which the others of its lines are to join.
    fn alone(&self) -> Membership {
        let mut nodes = self.lines.nodes();
        nodes.retain(|id, _| *id == self.server);
        // It fails only for a voter without a node, and only servers with a line found an ensemble.
        Membership::new(vec![BTreeSet::from([self.server])], nodes).unwrap_or_default()
    }

    /// The identity of this server in an ensemble: its old one if that is of the same ensemble.
    fn identity_in(&self, cluster: u64) -> Identity {
        let own = self.identity.filter(|own| own.cluster == cluster);
        own.unwrap_or(Identity {
            cluster,
            server: self.server,
            incarnation: self.incarnation,
        })
    }

    async fn ask_all(&self) -> Answers {
        let asked = StatusAsked {
            server: self.server,
            cluster: self.identity.map_or(0, |identity| identity.cluster),
            run: self.run,
            zookeeper_zxid: self.origin_query(),
        };
        let mut questions = JoinSet::new();
        // Including this server's own address, where another process may answer.
        for server in self.lines.servers() {
            let peers = self.peers.clone();
            questions.spawn(on_this_host(async move {
                (server, ask_status(&peers, server, asked).await)
            }));
        }
        questions.join_all().await.into_iter().collect()
    }

    /// Why this server may wait to be taken in again.
    fn without_leader(&self) -> String {
        format!(
            "the ensemble has no leader, or another process is running as server {}",
            self.server
        )
    }

    /// Asks one server after the other to take this one in again. Returns why none of them does yet: there may be
    /// another ensemble by the next time.
    pub(crate) async fn rejoin(
        &self,
        cluster: u64,
        known: u64,
    ) -> Result<Result<Identity, String>, FormationError> {
        let server = self.server;
        let mut incarnation = self.incarnation.max(known.saturating_add(1));
        let mut reason = self.without_leader();
        for other in self.lines.servers().filter(|other| *other != server) {
            loop {
                let rejoin = Rejoin {
                    cluster,
                    server,
                    incarnation,
                    run: Some(self.run),
                };
                match timeout(REJOIN_PATIENCE, self.peers.rejoin(other, rejoin)).await {
                    Ok(Ok(PeerResponse::Done)) => {
                        return Ok(Ok(Identity {
                            cluster,
                            server,
                            incarnation,
                        }));
                    }
                    Ok(Ok(PeerResponse::Refused { reason })) => {
                        return Err(FormationError::NotTakenIn { server, reason });
                    }
                    Ok(Ok(PeerResponse::Elsewhere { reason: found })) => reason = found,
                    // A request of an earlier start may have been served only now.
                    Ok(Ok(PeerResponse::KnownNewer { incarnation: known }))
                        if known >= incarnation =>
                    {
                        incarnation = known.saturating_add(1);
                        continue;
                    }
                    Ok(Ok(_)) | Err(_) => {}
                    Ok(Err(error)) => tracing::debug!(%error, "not asked"),
                }
                break;
            }
        }
        Ok(Err(reason))
    }
}

fn without_numbers(text: &str) -> String {
    let words = text.split_whitespace();
    let words = words.filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

/// Asks one server for its status, with the older message if it knows only that.
pub(crate) async fn ask_status(
    peers: &Peers,
    server: u64,
    asked: StatusAsked,
) -> Result<ServerStatus, PeerError> {
    let late = PeerError::Late {
        server,
        patience: STATUS_PATIENCE,
    };
    let answered = async {
        match peers.status(server, asked).await {
            // A server of the first release closes the connection on an unknown message.
            Err(PeerError::Lost { .. }) => {
                let probe = Probe {
                    cluster: asked.cluster,
                    server: asked.server,
                };
                peers.probe(server, probe).await.map(ServerStatus::from)
            }
            answered => answered,
        }
    };
    timeout(STATUS_PATIENCE, answered)
        .await
        .unwrap_or(Err(late))
}

/// Whether any listed server is ahead of `server`, whose data have no other members: see
/// [`is_ahead`].
pub(crate) async fn knows_others(
    peers: &Peers,
    lines: &ServerLines,
    server: u64,
    cluster: u64,
    last: Zxid,
) -> bool {
    let asked = StatusAsked {
        server,
        cluster,
        run: 0,
        zookeeper_zxid: None,
    };
    let others = lines.servers().filter(|id| *id != server);
    let answers =
        futures_util::future::join_all(others.map(|id| ask_status(peers, id, asked))).await;
    let mut statuses = answers.into_iter().flatten();
    statuses.any(|status| is_ahead(&status, cluster, last, |id| id == server))
}

/// Whether a server has newer data of the same ensemble, with other voters than the known ones.
/// Then the known data are an old copy.
pub(super) fn is_ahead(
    status: &ServerStatus,
    cluster: u64,
    last: Zxid,
    is_known: impl Fn(u64) -> bool,
) -> bool {
    let is_newer = status
        .history
        .is_some_and(|history| history.last_zxid > last.0);
    status.cluster == cluster && is_newer && status.voters.iter().any(|id| !is_known(*id))
}

/// Says which data a server has, for people who have to choose.
pub(crate) fn describe_server(status: &ServerStatus) -> String {
    let ServerStatus {
        server, cluster, ..
    } = status;
    match status.history {
        Some(history) => format!(
            "server {server} has data of ensemble {cluster:016x} (members {:?}, {})",
            status.voters,
            history.describe()
        ),
        None => format!("server {server} has data"),
    }
}

/// The members of a new ensemble.
fn members_of(founding: &Founding) -> Option<Membership> {
    let lines = ServerLines::parse(&founding.lines)?;
    Membership::new(vec![lines.voters()], lines.nodes()).ok()
}

#[cfg(test)]
mod tests;
