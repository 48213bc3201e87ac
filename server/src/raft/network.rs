//! The Raft library's network: sends its requests over the lanes of the peer port.
//!
//! An unreachable server always yields an error, never a synthesized response, because a fabricated
//! vote would count. The library backs off after `Unreachable` but not after `NetworkError`, so
//! `Unreachable` is used if nothing was sent. Entries and heartbeats have separate lanes, which
//! each term's clients borrow.
//!
//! Every request goes only to the data directory that the `Electorate` expects, so responses from
//! any other are never counted.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::time::{Instant, timeout};

use super::cold_start::ColdStart;
use super::commits::Forwarders;
use super::compaction::Progress;
use super::election_pause::ElectionPause;
use super::heartbeats::Heartbeats;
use super::log_holds::LogHolds;
use super::log_search::LogSearch;
use super::quorum_contact::QuorumContact;
use super::quorum_loss::Silenced;
use super::replication::NewestTerm;
use super::timings::RESPONSE_TIMEOUT;
use super::types::{PeerNode, Snapshot, SnapshotData, TypeConfig, Vote};
use super::{replication, translate};
use crate::metrics::Metrics;
use crate::peers::dialer::HostCheck;
use crate::peers::wire::{Kind, SnapshotBegin, SnapshotChunk, SnapshotTaken, Voted};
use crate::peers::{Lane, PeerError, Peers, RpcLane};
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::check_blocks;
use crate::system::log_limit::log_retry;

/// Bytes of a snapshot file in one frame.
const CHUNK_BYTES: usize = 512 << 10;
/// A snapshot's connection is closed after this much silence. A receiver with a slow disk or link reports that it is busy.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Decides whose votes and acknowledgements count. Its host check admits the connections for entries, heartbeats and snapshots.
pub(crate) trait Electorate: HostCheck {
    /// Returns the incarnation of the only data directory that may vote as `server`, if one is known.
    fn expected_incarnation(&self, server: u64) -> BoxFuture<'_, Result<Option<u64>, Unreadable>>;

    /// Returns the incarnation that the applied log names for `server`.
    fn applied_incarnation(&self, server: u64) -> Option<u64>;

    /// Returns this server's incarnation, unless it is joining or was rolled back, and so may have forgotten a vote.
    fn intact_incarnation(&self) -> Option<u64>;
}

/// The log's tail cannot be read now, for instance while a snapshot is installed.
#[derive(Debug, thiserror::Error)]
#[error("this server cannot read the end of its log yet")]
pub(crate) struct Unreadable;

/// The factory for the Raft library's peer clients.
#[derive(Clone, Debug)]
pub struct Network {
    peers: Peers,
    electorate: Arc<dyn Electorate>,
    cold_start: Arc<ColdStart>,
    metrics: Arc<Metrics>,
    silenced: Silenced,
    contact: Arc<QuorumContact>,
    election_pause: Arc<ElectionPause>,
    search: LogSearch,
    pub(crate) forwarders: Forwarders,
    pub(crate) newest_term: NewestTerm,
    pub(crate) holds: Arc<LogHolds>,
    compaction: Arc<Progress>,
}

impl Network {
    pub(crate) fn new(
        peers: Peers,
        electorate: Arc<dyn Electorate>,
        metrics: Arc<Metrics>,
        silenced: Silenced,
        contact: Arc<QuorumContact>,
        election_pause: Arc<ElectionPause>,
        (log, compaction): (Arc<Log>, Arc<Progress>),
    ) -> Self {
        Self {
            peers,
            electorate,
            cold_start: Arc::new(ColdStart::new(log.state().last)),
            metrics,
            silenced,
            contact,
            election_pause,
            search: LogSearch::new(log),
            forwarders: Forwarders::default(),
            newest_term: NewestTerm::default(),
            holds: Arc::default(),
            compaction,
        }
    }

    fn client(&self, server: u64, lane: Lane) -> PeerClient {
        PeerClient {
            peers: self.peers.clone(),
            electorate: Arc::clone(&self.electorate),
            cold_start: Arc::clone(&self.cold_start),
            metrics: Arc::clone(&self.metrics),
            lane: self
                .peers
                .shared_lane(server, lane, Arc::clone(&self.electorate) as _),
            is_heartbeat: lane == Lane::Heartbeat,
            silenced: self.silenced.clone(),
            contact: Arc::clone(&self.contact),
            forwarders: self.forwarders.clone(),
            newest_term: self.newest_term.clone(),
            election_pause: Arc::clone(&self.election_pause),
            heartbeats: Heartbeats::default(),
            search: self.search.clone(),
            holds: Arc::clone(&self.holds),
            compaction: Arc::clone(&self.compaction),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, server: u64, _: &PeerNode) -> PeerClient {
        self.client(server, Lane::Replication)
    }

    async fn new_heartbeat_client(&mut self, server: u64, _: &PeerNode) -> PeerClient {
        self.client(server, Lane::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, server: u64, _: &PeerNode) -> PeerClient {
        self.client(server, Lane::Snapshot)
    }
}

/// A client through which the Raft library sends requests to one peer.
#[derive(Debug)]
pub struct PeerClient {
    peers: Peers,
    electorate: Arc<dyn Electorate>,
    cold_start: Arc<ColdStart>,
    metrics: Arc<Metrics>,
    lane: RpcLane,
    is_heartbeat: bool,
    silenced: Silenced,
    contact: Arc<QuorumContact>,
    forwarders: Forwarders,
    newest_term: NewestTerm,
    election_pause: Arc<ElectionPause>,
    heartbeats: Heartbeats,
    search: LogSearch,
    holds: Arc<LogHolds>,
    compaction: Arc<Progress>,
}

impl PeerClient {
    /// Requests a vote or a pre-vote. A late response still counts, for as long as the peer's connection is alive.
    async fn canvass(
        &self,
        kind: Kind,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let server = self.lane.server();
        let incarnation = self.electorate.expected_incarnation(server).await;
        let incarnation = incarnation.map_err(|error| Unreachable::new(&error))?;
        let (to, asked) = ((server, incarnation), translate::vote_asked(request));
        let election_time = self.election_pause.election_time();
        let limit = RESPONSE_TIMEOUT + election_time;
        let voted = self
            .peers
            .request_of(to, kind, &asked, Kind::Voted, limit)
            .await;
        let voted: Voted = voted.map_err(|error| rpc_error(&error))?;
        if let Some(last) = voted.last.map(translate::log_id) {
            self.search
                .on_vote_response(server, asked.candidate.term, last);
        }
        if self.cold_start.ignores(&asked, &voted, Instant::now()) {
            let reason = io::Error::other("another server has a more recent log");
            return Err(NetworkError::new(&reason).into());
        }
        Ok(translate::vote_response(voted))
    }

    /// Verifies a snapshot file that a follower has rejected. Otherwise a file that is damaged on
    /// this disk would be resent until the next snapshot is due.
    async fn look_for_damage(&self, file: SnapshotData) {
        let checked = crate::system::tasks::blocking(move || check_blocks(&file));
        if let Ok(Err(error)) = checked.await {
            self.compaction.replace_if_damaged(&error);
        }
    }

    async fn send_snapshot(
        &self,
        leader: &Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotTaken, SendError> {
        let server = self.lane.server();
        let opened = self.peers.open_for_snapshot(server, &*self.electorate);
        let (mut reader, mut writer) = opened.await?;
        let _transferring = self.lane.traffic().snapshot_transfers.subscribe();
        let last = snapshot.meta.last_log_id.map_or(0, |last| last.index);
        let _hold = self.holds.hold_after(last);
        let patience = self.lane.traffic().with_round_trips(SNAPSHOT_TIMEOUT);
        let lost = |reason: &str| PeerError::Lost {
            server,
            reason: reason.to_owned(),
        };
        let file = snapshot.snapshot;
        let begin = SnapshotBegin {
            leader: translate::ballot(leader),
            last: snapshot.meta.last_log_id.map(translate::log_position),
            length: file.length(),
        };
        let broken = |error: io::Error| lost(&error.to_string());
        writer.io().allow_pauses().map_err(broken)?;
        writer
            .queue(Kind::SnapshotBegin, 0, &begin)
            .map_err(|error| broken(error.into()))?;
        let mut offset = 0;
        let mut sending = true;
        loop {
            if sending && writer.is_empty() {
                self.holds.check(server, last)?;
                let chunk = read_chunk(file.clone(), offset).await?;
                offset += chunk.0.len() as u64;
                let queued = if chunk.0.is_empty() {
                    sending = false;
                    writer.queue(Kind::SnapshotEnd, 0, &())
                } else {
                    writer.queue(Kind::SnapshotChunk, 0, &chunk)
                };
                queued.map_err(|error| broken(error.into()))?;
            }
            let turn = async {
                tokio::select! {
                    written = writer.write_some(), if !writer.is_empty() => {
                        written.map(|()| None)
                    }
                    frame = reader.next() => match frame {
                        Ok(Some(frame)) => Ok(Some(frame)),
                        Ok(None) => Err(io::ErrorKind::UnexpectedEof.into()),
                        Err(error) => Err(error),
                    }
                }
            };
            let frame = timeout(patience, turn)
                .await
                .map_err(|_| lost("no response"))?
                .map_err(broken)?;
            let Some(frame) = frame else { continue };
            match frame.kind {
                Kind::Busy => {}
                Kind::SnapshotTaken => {
                    return frame.decode().map_err(|error| broken(error.into()).into());
                }
                Kind::Failed => {
                    let reason = frame.decode().map_err(|error| broken(error.into()))?;
                    if !sending {
                        self.look_for_damage(file).await;
                    }
                    return Err(PeerError::Failed { server, reason }.into());
                }
                _ => return Err(broken(frame.unexpected().into()).into()),
            }
        }
    }
}

/// Why a snapshot was not transferred.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] StorageError),
}

async fn read_chunk(file: SnapshotData, offset: u64) -> Result<SnapshotChunk, SendError> {
    let read = crate::system::tasks::blocking(move || {
        let mut bytes = vec![0; CHUNK_BYTES];
        let length = file.read_at(&mut bytes, offset)?;
        bytes.truncate(length);
        Ok::<_, StorageError>(SnapshotChunk(bytes.into()))
    });
    match read.await {
        Ok(read) => Ok(read?),
        Err(_) => Err(StorageError::Closed.into()),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let silenced = self.silenced.check(self.lane.server());
        silenced.map_err(|error| rpc_error(&error))?;
        let previous = request.prev_log_id;
        let appended = self
            .heartbeats
            .exchange(&mut self.lane, &self.contact, request, option.hard_ttl())
            .await
            .map_err(|error| rpc_error(&error))?;
        translate::append_result(appended, previous, previous)
            .map_err(|error| Unreachable::new(&error).into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, replication::Answer>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.is_heartbeat {
            return stream_append_sequential(self, requests, option);
        }
        let (silenced, forwarders) = (self.silenced.clone(), self.forwarders.clone());
        let (lane, search) = (&mut self.lane, &self.search);
        let answers = replication::answers(
            lane,
            search,
            &self.holds,
            silenced,
            forwarders,
            &self.newest_term,
            requests,
        );
        Box::pin(async { Ok(answers) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let term = request.vote.leader_id.term;
        self.election_pause.on_vote(term, None);
        self.canvass(Kind::Vote, &request).await
    }

    /// The default implementation grants every pre-vote, which would make it useless.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let term = request.vote.leader_id.term;
        let paused = || NetworkError::new(&io::Error::other("an election is in progress")).into();
        if !self.election_pause.may_request_pre_vote(term) {
            return Err(paused());
        }
        let begun = Instant::now();
        let response = self.canvass(Kind::PreVote, &request).await?;
        self.lane.traffic().on_round_trip(begun.elapsed());
        match response.vote_granted
            && !self
                .election_pause
                .may_count_pre_vote(term, begun.elapsed())
        {
            true => Err(paused()),
            false => Ok(response),
        }
    }

    async fn full_snapshot(
        &mut self,
        leader: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sent = tokio::select! {
            sent = self.send_snapshot(&leader, snapshot) => sent,
            closed = cancel => return Err(closed.into()),
        };
        match sent {
            Ok(taken) => {
                self.metrics.snapshots_sent.fetch_add(1, Relaxed);
                Ok(SnapshotResponse::new(translate::vote(taken.ballot)))
            }
            Err(SendError::Peer(error)) => {
                // The dialer logs when a peer becomes unreachable or refuses connections, and when it is back.
                if matches!(error, PeerError::Lost { .. } | PeerError::Failed { .. }) {
                    log_retry!(warn, %error, "cannot send a snapshot");
                }
                match error {
                    PeerError::Lost { .. } => Err(NetworkError::new(&error).into()),
                    _ => Err(Unreachable::new(&error).into()),
                }
            }
            Err(SendError::File(error)) => Err(Unreachable::new(&error).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let transfer = translate::transfer(&request);
        // Otherwise the library would start an election here before a distant or slow target can.
        self.election_pause
            .on_transfer(transfer.leader.term, transfer.to);
        let server = self.lane.server();
        let patience = option.hard_ttl();
        self.peers
            .request(
                server,
                Kind::Transfer,
                &transfer,
                Kind::Transferred,
                patience,
            )
            .await
            .map(translate::transfer_response)
            .map_err(|error| rpc_error(&error))
    }
}

pub(super) fn rpc_error(error: &PeerError) -> RPCError<TypeConfig> {
    match error {
        PeerError::Late { .. } | PeerError::Lost { .. } => NetworkError::new(error).into(),
        PeerError::Unknown(_)
        | PeerError::Nowhere(_)
        | PeerError::Unreachable { .. }
        | PeerError::Refused { .. }
        | PeerError::Failed { .. } => Unreachable::new(error).into(),
    }
}
