//! Serves the requests of other servers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;
use quorate_protocol::{SessionId, Zxid};
use quorate_state::{Command, CommandDecoder};
use tokio::time::Instant;

use super::Consensus;
use crate::health::{digests, members, reports};
use crate::membership::plan::ReconfigRequest;
use crate::membership::rules::voting::may_vote_early;
use crate::peers::wire::{
    Append, Appended, Ballot, Endorsement, LogPosition, Rejoin, SnapshotTaken, Transfer,
    Transferred, VoteAsked, Voted,
};
use crate::peers::{
    ExtraRequest, ExtraResponse, Forwarded, PeerRequest, PeerResponse, Service, ServiceError,
};
use crate::raft::forwarding::{self, OnRejection as _, Rejections};
use crate::raft::inbound::{IncomingSnapshot, failed, hear_leader};
use crate::raft::leadership::Leadership;
use crate::raft::read_index::ReadIndex;
use crate::raft::translate;
use crate::storage::log::EntryId;

/// With this much memory for the leader's entries, their size is not checked.
const AMPLE_BYTES: usize = 1 << 30;
/// What an entry that has not arrived is assumed to take.
const ENTRY_BYTES: usize = 1 << 20;

impl Consensus {
    /// Returns false while this server's log may be too short to judge a candidate by.
    async fn may_vote(&self, asked: &VoteAsked) -> bool {
        let roster = &self.membership.roster;
        // Term 0 is a leader's probe of this directory. It has no log position, and is never granted.
        let is_probe = asked.candidate.term == 0;
        let last = asked.last.map(|last| (last.term, last.index));
        (is_probe || roster.is_long_enough(last.map(|(_, index)| index)))
            && (may_vote_early(roster.joined_at, last)
                || self.membership.has_members() && roster.may_vote().await)
    }

    /// Returns as much of the leader's commit index as fits into memory: the Raft library queues something for each entry up to
    /// it, and stops storing entries when that queue is full. Later requests and heartbeats bring the rest.
    fn affordable_commit(&self, append: &Append) -> Option<LogPosition> {
        let committed = append.committed?;
        let bytes_max = self.replica.affordable.appended_bytes.load(Relaxed);
        if bytes_max >= AMPLE_BYTES {
            return Some(committed);
        }
        let start = self.raft.applied_index().map_or(0, |index| index + 1);
        let Some(end) = self
            .log
            .end_within(start, committed.index.saturating_add(1), bytes_max)
        else {
            // The library remembers the index, and would read entries that are still to come as they arrive.
            let sent = append.previous.map(|previous| LogPosition {
                term: append.entries.last().map_or(previous.term, |it| it.term),
                index: previous.index.saturating_add(append.entries.len() as u64),
            });
            let stored = self.log.state().last.map(|it| it.index);
            let known = stored.max(sent.map(|it| it.index)).unwrap_or(0);
            let is_near = committed.index.saturating_sub(known) <= (bytes_max / ENTRY_BYTES) as u64;
            return if is_near { Some(committed) } else { sent };
        };
        // The log equals the leader's up to an entry that both have. Only then is the term below that of a committed entry.
        let is_shared = |it: LogPosition| {
            it.index >= end - 1
                && self
                    .log
                    .id_at(it.index)
                    .is_some_and(|id| id.term == it.term)
        };
        let own = self
            .log
            .state()
            .last
            .filter(|it| it.term == append.leader.term);
        let own = own.map(|EntryId { term, index }| LogPosition { term, index });
        [Some(committed), append.previous, own]
            .into_iter()
            .flatten()
            .find(|it| is_shared(*it))?;
        let EntryId { term, index } = self.log.id_at(end - 1)?;
        Some(LogPosition { term, index })
    }

    /// Notes the sessions that were active on another server, and confirms that this server leads.
    async fn serve_read_index(
        &self,
        touched: Vec<i64>,
        endorsed: Option<(u64, Endorsement)>,
    ) -> PeerResponse {
        if !self.raft.leads() {
            return PeerResponse::NotLeader;
        }
        let touched: Vec<SessionId> = touched.into_iter().filter_map(SessionId::new).collect();
        // Before the confirmation, which has to cover these.
        let now_ms = self.clock.monotonic_ms();
        self.reads.leader.sessions.touch(&touched, now_ms);
        let leader = &self.reads.leader;
        let read = match endorsed {
            Some((follower, given)) => leader.confirm_endorsed(&touched, follower, given).await,
            None => leader.confirm(&touched).await,
        };
        match read {
            Some(ReadIndex { index, expiring }) => PeerResponse::Confirmed {
                index,
                expiring: expiring.into_iter().map(SessionId::get).collect(),
            },
            None => PeerResponse::NotLeader,
        }
    }

    /// The response of a server that may not vote. A leader recognises it by the missing log position.
    fn no_vote(&self) -> Voted {
        Voted {
            ballot: translate::ballot(&self.raft.view().vote),
            granted: false,
            last: None,
        }
    }
}

impl Service for Consensus {
    type Incoming = IncomingSnapshot;
    type Forwarded = ForwardedWrites;

    fn time_ms(&self) -> i64 {
        self.clock.wall_ms()
    }

    fn appended_bytes_max(&self) -> usize {
        self.replica.affordable.appended_bytes.load(Relaxed)
    }

    async fn answer_extra(
        &self,
        from: u64,
        request: ExtraRequest,
    ) -> Result<ExtraResponse, ServiceError> {
        self.health.serve_message(from, request).await
    }

    async fn append(&self, _from: u64, mut append: Append) -> Result<Appended, ServiceError> {
        self.leader_check.check_append(&append)?;
        append.committed = self.affordable_commit(&append);
        let (term, entries) = (append.leader.term, append.entries.len() as u64);
        let request = translate::append_request(append)?;
        self.newest_term.on_leader(term);
        // The response waits for the disk. An election may begin meanwhile, and this leader must not seem to have won it.
        let received_at = Instant::now();
        let response = match entries {
            0 => hear_leader(&self.raft, &self.log, request).await?,
            _ => self.raft.append_entries(request).await.map_err(failed)?,
        };
        let appended = translate::appended(&response);
        if !matches!(appended, Appended::Outvoted(_)) {
            self.contact.on_leader(received_at);
            let metrics = &self.metrics;
            metrics.entries_from_leader.fetch_add(entries, Relaxed);
        }
        Ok(appended)
    }

    async fn vote(&self, asked: VoteAsked) -> Result<Voted, ServiceError> {
        if !self.may_vote(&asked).await {
            return Ok(self.no_vote());
        }
        let request = translate::vote_request(asked, &self.raft.view().vote);
        let _voting = self.election_pause.voting.lock().await;
        let response = self.raft.vote(request).await;
        let voted = translate::voted(&response.map_err(failed)?);
        if voted.granted {
            let Ballot { term, server, .. } = asked.candidate;
            self.election_pause.on_vote(term, Some(server));
        }
        Ok(voted)
    }

    async fn pre_vote(&self, asked: VoteAsked) -> Result<Voted, ServiceError> {
        let Ballot { term, server, .. } = asked.candidate;
        // The leader's probe needs a log position, and this server's log may be empty.
        if let Some((term, index)) = self.membership.roster.joined_at.filter(|_| term == 0) {
            let last = Some(LogPosition { term, index });
            return Ok(Voted {
                last,
                ..self.no_vote()
            });
        }
        if !self.may_vote(&asked).await {
            return Ok(self.no_vote());
        }
        let request = translate::vote_request(asked, &self.raft.view().vote);
        let response = self.raft.pre_vote(request).await;
        let mut voted = translate::voted(&response.map_err(failed)?);
        let _voting = self.election_pause.voting.lock().await;
        voted.granted &= !self.election_pause.is_paused();
        if voted.granted {
            self.election_pause
                .on_pre_vote_granted(term, server < self.author.server);
        }
        Ok(voted)
    }

    async fn transfer(&self, transfer: Transfer) -> Result<Transferred, ServiceError> {
        if transfer.to != self.author.server {
            self.election_pause
                .on_transfer(transfer.leader.term, transfer.to);
        }
        // The library waits three heartbeats for the leader's last entries, which is too short for a slow disk.
        let to_leader = self.peers.traffic_with(transfer.leader.server).round_trip();
        let deadline = Instant::now() + self.election_pause.election_time() + to_leader;
        loop {
            let request = translate::transfer_request(transfer);
            let response = self.raft.handle_transfer_leader(request).await;
            let response = translate::transferred(&response.map_err(failed)?);
            if !matches!(response, Transferred::NotFlushed { .. }) || Instant::now() >= deadline {
                return Ok(response);
            }
        }
    }

    async fn begin_snapshot(
        &self,
        leader: Ballot,
        last: Option<LogPosition>,
    ) -> Result<Result<IncomingSnapshot, SnapshotTaken>, ServiceError> {
        let vote = translate::leader_vote(leader)?;
        // A snapshot that its leader cannot have would make the Raft library abort.
        let Some(last) = last.filter(|last| last.term <= leader.term) else {
            return Err(ServiceError(
                "the snapshot is newer than its leader".to_owned(),
            ));
        };
        self.leader_check.check_snapshot(leader, last)?;
        let ours = self.raft.view().vote;
        if ours > vote {
            let ballot = translate::ballot(&ours);
            return Ok(Err(SnapshotTaken { ballot }));
        }
        // This ends an earlier leader's transfer, which holds the permit.
        self.newest_term.on_leader(leader.term);
        let permit = Arc::clone(&self.snapshot_room)
            .acquire_owned()
            .await
            .map_err(failed)?;
        let receiver = self.snapshots.receive().map_err(failed)?;
        Ok(Ok(IncomingSnapshot {
            raft: self.raft.clone(),
            compaction: Arc::clone(&self.membership.compaction),
            leader: vote,
            newest_term: self.newest_term.clone(),
            last,
            receiver,
            permit,
        }))
    }

    async fn answer(&self, from: u64, request: PeerRequest) -> PeerResponse {
        match request {
            PeerRequest::ReadIndex { touched } => self.serve_read_index(touched, None).await,
            PeerRequest::EndorsedReadIndex {
                touched,
                endorsement,
            } => {
                self.serve_read_index(touched, Some((from, endorsement)))
                    .await
            }
            PeerRequest::Digests => {
                self.replica.pause().over().await;
                let digests = self.replica.digests().into_iter();
                let at = digests.map(|(zxid, digest)| (zxid.0, digest)).collect();
                PeerResponse::Digests { at }
            }
            PeerRequest::MajorityDigest { zxid, digest } => {
                digests::on_contradiction(&self.health, Zxid(zxid), digest);
                PeerResponse::Done
            }
            PeerRequest::Reconfig(asked) => {
                let (request, requester, timeout) = ReconfigRequest::from_wire(asked);
                self.membership
                    .serve_change(request, requester, timeout)
                    .await
            }
            PeerRequest::HandOver { to } => self.leadership.serve_hand_over(to).await,
            PeerRequest::Members => members::respond(&self.health),
            PeerRequest::Report { sessions, path } => {
                self.replica.pause().over().await;
                PeerResponse::Report(
                    reports::report(&self.health, &sessions, path.as_deref()).into(),
                )
            }
        }
    }

    async fn rejoin(&self, rejoin: Rejoin, address: SocketAddr) -> PeerResponse {
        self.membership.rejoin(rejoin, address).await
    }

    fn open_forwarded(self: &Arc<Self>, from: u64, term: u64) -> ForwardedWrites {
        self.health.board.on_write_stream(from, term);
        ForwardedWrites {
            consensus: Arc::clone(self),
            from,
            term,
            rejections: Arc::default(),
            decoder: CommandDecoder::default(),
            is_new: true,
        }
    }
}

/// Writes that another server forwards to this one as the leader of `term`.
pub struct ForwardedWrites {
    consensus: Arc<Consensus>,
    from: u64,
    term: u64,
    rejections: Arc<Rejections>,
    decoder: CommandDecoder,
    /// No write has arrived yet.
    is_new: bool,
}

impl Forwarded for ForwardedWrites {
    async fn take(&mut self, commands: Vec<BytesMut>) -> Result<(), String> {
        let term = self.term;
        if std::mem::take(&mut self.is_new) {
            forwarding::until_writable(&self.consensus.raft, &self.consensus.election_pause).await;
        }
        let bytes = commands.iter().map(|it| it.len() as u64).sum();
        let pace = &self.consensus.replica.affordable.appending;
        pace.wait(bytes).await;
        if self.consensus.raft.leadership() != (Leadership::Mine { term }) {
            // The connection can still serve a later term.
            self.rejections.on_rejection();
            return Ok(());
        }
        self.consensus.forwarders.on_write(self.from);
        let time_ms = self.consensus.clock.wall_ms();
        for mut command in commands {
            Command::set_time(&mut command, time_ms).map_err(|error| error.to_string())?;
            // Every server would stop at a committed entry that it cannot decode, and again after each restart.
            let command = command.freeze();
            if let Err(error) = self.decoder.decode(&command) {
                tracing::warn!(server = self.from, %error, "refused a damaged write from a peer, which will resend it");
                return Err(error.to_string());
            }
            let command = forwarding::screened(&*self.consensus.health, command).await;
            let on_rejection = Some(Arc::clone(&self.rejections) as _);
            forwarding::write(&self.consensus.raft, term, command, on_rejection)
                .await
                .map_err(|stopped| stopped.to_string())?;
        }
        Ok(())
    }

    async fn refused(&self) {
        self.rejections.next().await;
    }
}
