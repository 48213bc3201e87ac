//! What this server reports to peers that share no ensemble with it yet, and the snapshots that it lets them copy.
//!
//! Status requests need no handshake, but data must reach only the addresses in the `server.N` lines. So a server that requests a
//! snapshot presents a random token, and publishes the token's hash at its own address, where the sender checks it.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::membership::Cluster;
use crate::membership::bootstrap::rules::ballot::{Seat, Undecided};
use crate::membership::bootstrap::rules::encounter::{Addresses, Contact, Party, Verdict, judge};
use crate::membership::bootstrap::rules::origin::Origin;
use crate::peers::extension::{Download, Reply, Responder};
use crate::peers::wire::{ServerStatus, Standing, StatusAsked};
use crate::peers::{PeerError, Peers};
use crate::raft::leadership::Leadership;
use crate::raft::timings::{ANSWER_PATIENCE, STATUS_PATIENCE};
use crate::storage::Identity;
use crate::storage::data_dir::Continued;
use crate::storage::snapshots::SnapshotFile;

pub(crate) type Token = [u8; 16];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Request {
    /// Requests the snapshot that this server holds for an ensemble.
    pub(crate) fetch: Option<(u64, Token)>,
    /// Sent by a running server that this one has refused.
    pub(crate) membership: Option<ReportedMembership>,
    /// With `membership`: the origin of that ensemble, which a rolled-back server may have founded again under another id.
    pub(crate) origin: Option<Origin>,
    /// With `origin`: the addresses of that ensemble.
    pub(crate) addresses: Addresses,
}

/// A committed membership of the sender's ensemble that has voters other than the recipient.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReportedMembership {
    pub(crate) index: u64,
    /// `server.N` lines.
    pub(crate) lines: Vec<String>,
    /// It is from another ensemble with the recipient's origin, so it contains none of the recipient's writes.
    #[serde(skip)]
    pub(crate) is_of_other_ensemble: bool,
}

impl ReportedMembership {
    pub(crate) fn new(index: u64, lines: Vec<String>) -> Self {
        Self {
            index,
            lines,
            is_of_other_ensemble: false,
        }
    }
}

/// How far a server is on its way into an ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// It has not examined its directory yet.
    #[default]
    Starting,
    Undecided(Box<Undecided>),
    Member {
        origin: Option<Origin>,
        seat: Option<Seat>,
    },
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) phase: Phase,
    /// The ensembles that its accepted record or its ensemble replaces.
    pub(crate) continued: Continued,
    /// It is writing or copying a snapshot, so its ballot should not be outbid.
    pub(crate) is_busy: bool,
    /// The last entry that it has applied, if the requester is one of its voters.
    pub(crate) applied: Option<u64>,
    /// The term and index of its last entry, if it leads as the only voter.
    pub(crate) sole_voter_at: Option<(u64, u64)>,
    /// See [`Party::has_quorum`].
    pub(crate) has_quorum: bool,
    /// That of its data directory.
    pub(crate) incarnation: Option<u64>,
    pub(crate) addresses: Addresses,
    /// The lowest first zxid of a new ensemble, if this server knows of zxids that are ahead of the clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) zxid_min: Option<i64>,
    token_hash: Option<[u8; 32]>,
}

/// A peer's status. A peer of an incompatible release has no report, but its data must still prevent a bootstrap.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) status: ServerStatus,
    pub(crate) report: Option<Report>,
}

impl Response {
    /// Returns true for a server that has joined an ensemble, and has received nothing from it.
    pub(super) fn is_blank_learner(&self) -> bool {
        let is_member = |it: &Report| matches!(it.phase, Phase::Member { .. });
        self.status.standing == Standing::New && self.report.as_ref().is_some_and(is_member)
    }

    pub(crate) fn undecided(&self) -> Option<&Undecided> {
        match &self.report.as_ref()?.phase {
            Phase::Undecided(undecided) => Some(undecided),
            Phase::Starting | Phase::Member { .. } => None,
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Published {
    report: Report,
    /// The ensemble of a member.
    ensemble: u64,
    /// That of the accepted record.
    snapshot: Option<SnapshotFile>,
}

/// See the module's header.
#[derive(Debug)]
pub(crate) struct Exchange {
    server: u64,
    published: Mutex<Published>,
    cluster: OnceLock<Weak<Cluster>>,
    /// The newest membership that a peer has reported, with its ensemble's id.
    reported: watch::Sender<Option<(u64, ReportedMembership)>>,
    /// See [`Exchange::note_committed`].
    committed: AtomicU64,
}

impl Exchange {
    pub(crate) fn new(server: u64, found: Option<Identity>, addresses: Addresses) -> Self {
        let mut published = Published::default();
        published.report.incarnation = found.map(|it| it.incarnation);
        published.report.addresses = addresses;
        Self {
            server,
            published: Mutex::new(published),
            cluster: OnceLock::new(),
            reported: watch::Sender::default(),
            committed: AtomicU64::new(0),
        }
    }

    /// The caller has made `undecided.ledger` durable.
    pub(crate) fn publish_undecided(
        &self,
        undecided: &Undecided,
        continued: Continued,
        snapshot: Option<SnapshotFile>,
    ) {
        let mut published = self.published.lock();
        published.report.phase = Phase::Undecided(Box::new(undecided.clone()));
        published.report.continued = continued;
        published.snapshot = snapshot;
    }

    pub(crate) fn publish_member(
        &self,
        own: Identity,
        origin: Option<Origin>,
        continued: Continued,
    ) {
        let mut published = self.published.lock();
        published.report = Report {
            phase: Phase::Member { origin, seat: None },
            continued,
            incarnation: Some(own.incarnation),
            addresses: std::mem::take(&mut published.report.addresses),
            ..Report::default()
        };
        (published.ensemble, published.snapshot) = (own.cluster, None);
    }

    /// Sets the addresses that count until the server runs.
    pub(crate) fn set_addresses(&self, addresses: Addresses) {
        self.published.lock().report.addresses = addresses;
    }

    fn current(&self) -> Published {
        let mut published = self.published.lock().clone();
        if let Some(cluster) = self.cluster() {
            published.report.addresses = cluster.addresses();
        }
        published
    }

    /// This server, without its history.
    pub(crate) fn party(&self) -> Party {
        let published = self.current();
        published.report.party(self.server, published.ensemble)
    }

    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self.published.lock().report.phase, Phase::Undecided(_))
    }

    pub(crate) fn set_zxid_min(&self, zxid: i64) {
        self.published.lock().report.zxid_min = Some(zxid);
    }

    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.published.lock().report.is_busy = is_busy;
    }

    pub(crate) fn set_cluster(&self, cluster: &Arc<Cluster>) {
        self.cluster.set(Arc::downgrade(cluster)).ok();
    }

    pub(crate) fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.get()?.upgrade()
    }

    /// The newest membership of `ensemble` that a peer has reported.
    pub(crate) fn reported(&self, ensemble: u64) -> Option<ReportedMembership> {
        let reported = self.reported.borrow().clone();
        let (_, membership) = reported.filter(|(id, _)| *id == ensemble)?;
        Some(membership)
    }

    /// Notifies of changes of [`Exchange::reported`].
    pub(crate) fn reports(&self) -> watch::Receiver<Option<(u64, ReportedMembership)>> {
        self.reported.subscribe()
    }

    pub(crate) fn note_reported(&self, ensemble: u64, membership: ReportedMembership) {
        self.reported.send_if_modified(|known| {
            let is_old = |(id, it): &(u64, ReportedMembership)| {
                *id == ensemble && it.index >= membership.index
            };
            let is_news = !known.as_ref().is_some_and(is_old);
            if is_news {
                *known = Some((ensemble, membership));
            }
            is_news
        });
    }

    fn receive_membership(&self, sender: &Party, mut membership: ReportedMembership) {
        let own = self.party();
        match judge(&own, sender, Contact::Reports) {
            Verdict::SameOrigin => {
                // The indexes of two ensembles are not comparable.
                (membership.index, membership.is_of_other_ensemble) = (u64::MAX, true);
                self.note_reported(own.ensemble, membership);
            }
            // A report about another ensemble must not displace one about this server's.
            verdict if verdict == Verdict::Peer || own.ensemble == 0 => {
                self.note_reported(sender.ensemble, membership);
            }
            _ => {}
        }
    }

    /// Notes that a peer has applied the entry at `index`.
    pub(crate) fn note_committed(&self, index: u64) {
        self.committed.fetch_max(index, Relaxed);
    }

    /// The highest index that peers reported as committed when this server started.
    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Relaxed)
    }

    /// Requests the snapshot that `server` holds for `ensemble`. Returns its report, and the connection that the file follows on.
    pub(crate) async fn fetch(
        &self,
        peers: &Peers,
        (server, asked): (u64, StatusAsked),
        ensemble: u64,
        token: Token,
    ) -> io::Result<(Report, Download)> {
        self.published.lock().report.token_hash = Some(Sha256::digest(token).into());
        let request = Request {
            fetch: Some((ensemble, token)),
            ..Request::default()
        };
        let sent = send(peers, server, asked, &request).await;
        self.published.lock().report.token_hash = None;
        let (response, download) = sent.map_err(io::Error::other)?;
        let report = response.report;
        let report = report.ok_or_else(|| io::Error::other("it runs an incompatible release"))?;
        Ok((report, download))
    }

    async fn reply(
        &self,
        asked: StatusAsked,
        request: Request,
        peers: Option<&Peers>,
    ) -> Option<Reply> {
        if let Some(membership) = request.membership {
            let sender = Party {
                origin: request.origin,
                addresses: request.addresses,
                ..Party::with_ids(asked.cluster, asked.server)
            };
            self.receive_membership(&sender, membership);
        }
        let wanted = match request.fetch.zip(peers) {
            Some(((ensemble, token), peers))
                if self.has_drawn(peers, asked.server, token).await =>
            {
                Some(ensemble)
            }
            _ => None,
        };
        let Published {
            mut report,
            snapshot: accepted,
            ..
        } = self.current();
        let mut file = None;
        match (&mut report.phase, self.cluster()) {
            (Phase::Undecided(own), _) => {
                let ensemble = own.ledger.record().map(|record| record.ensemble);
                file = accepted.filter(|_| wanted.is_some() && ensemble == wanted);
            }
            (Phase::Member { seat, .. }, Some(cluster)) => {
                *seat = cluster.seat_of(asked.server, report.continued).await;
                let is_voter = seat.is_some_and(|seat| seat.is_voter);
                report.applied = cluster.raft.applied_index().filter(|_| is_voter);
                report.sole_voter_at = cluster.sole_voter_at();
                report.has_quorum = cluster.has_quorum();
                if wanted == Some(cluster.id) && is_voter {
                    file = cluster.snapshot_for_voter();
                }
            }
            _ => {}
        }
        let body = rmp_serde::to_vec_named(&report).ok()?.into();
        Some(Reply { body, file })
    }

    /// Returns true if the process at the configured address of `server` has drawn `token`.
    async fn has_drawn(&self, peers: &Peers, server: u64, token: Token) -> bool {
        let asked = StatusAsked {
            server: self.server,
            ..StatusAsked::default()
        };
        let found = send(peers, server, asked, &Request::default()).await;
        let published = found.ok().and_then(|(found, _)| found.report?.token_hash);
        published == Some(Sha256::digest(token).into())
    }
}

impl Responder for Exchange {
    fn respond<'a>(
        &'a self,
        asked: StatusAsked,
        request: Bytes,
        peers: Option<&'a Peers>,
    ) -> BoxFuture<'a, Option<Reply>> {
        Box::pin(async move {
            let request = rmp_serde::from_slice(&request).ok()?;
            self.reply(asked, request, peers).await
        })
    }
}

impl Cluster {
    /// Returns a snapshot that a late voter can begin with, or requests one.
    ///
    /// That voter votes at once, so it must never see an earlier membership, in which its id may stand for another directory.
    fn snapshot_for_voter(&self) -> Option<SnapshotFile> {
        let needed = self.raft.view().committed.map_or(0, |it| it.index);
        let newest = self.snapshots.newest_verified().ok()?;
        let newest = newest.filter(|it| it.info().last.map_or(0, |last| last.index) >= needed);
        if newest.is_none() && self.raft.applied_index() >= Some(needed) {
            self.compaction.request();
        }
        newest
    }

    fn sole_voter_at(&self) -> Option<(u64, u64)> {
        let (last, now) = (self.raft.logs().last()?, self.raft.view());
        match now.leadership {
            Leadership::Mine { term } if now.is_sole_voter() => Some((term, last)),
            _ => None,
        }
    }

    /// `None` if this server's log cannot tell.
    async fn seat_of(&self, server: u64, continued: Continued) -> Option<Seat> {
        // A joining server's log may be any prefix of the real one.
        if self.roster.is_joining() {
            return None;
        }
        let expectation = self.roster.expectation(server).await.ok()?;
        Some(Seat {
            is_voter: expectation.is_voter,
            holder: expectation.incarnation(),
            was_used: self.raft.logs().acknowledged(server).is_some(),
            is_added: continued.was_single,
        })
    }
}

/// Requests a server's status and report.
pub(crate) async fn ask(
    peers: &Peers,
    server: u64,
    asked: StatusAsked,
) -> Result<Response, PeerError> {
    Ok(send(peers, server, asked, &Request::default()).await?.0)
}

/// Sends an extended status request.
pub(super) async fn send(
    peers: &Peers,
    server: u64,
    asked: StatusAsked,
    request: &Request,
) -> Result<(Response, Download), PeerError> {
    let body = rmp_serde::to_vec_named(request).unwrap_or_default().into();
    // Before a snapshot, the peer makes a request of its own.
    let wait = match request.fetch {
        Some(_) => STATUS_PATIENCE,
        None => ANSWER_PATIENCE,
    };
    let response = peers.extended_status(server, asked, body, wait).await?;
    // A report that cannot be decoded is from a later release, and counts like none.
    let report = response.body.and_then(|it| rmp_serde::from_slice(&it).ok());
    let status = response.status;
    Ok((Response { status, report }, response.file))
}
