//! The roster: which data directory each member is, and the checks that only that directory counts.
//!
//! A name is an `Admit` entry in the log, valid until a membership no longer lists the server. A membership takes effect
//! when it is appended, so the names that go with it must too: they are read from the applied state plus the log's tail.
//! The checks run once per connection and per vote request, never per entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_state::{Action, CommandDecoder, State};
use tokio::sync::Notify;

use super::Inputs;
use super::rules::voting::{self, Credit, Expectation};
use super::seats;
use crate::peers::dialer::HostCheck;
use crate::peers::wire::{Ballot, Kind, VoteAsked, Voted};
use crate::peers::{PeerIdentity, Peers, Refusal, RefusalCode};
use crate::raft::log_store;
use crate::raft::network::{Electorate, Unreadable};
use crate::raft::timings::ANSWER_PATIENCE;
use crate::raft::types::{EntryPayload, Membership};
use crate::storage::log::{EntryId, Log};

/// Bytes of the log's tail to read at a time.
const PIECE_BYTES: usize = 1 << 20;

/// A member's incarnation, and an index at or after the entry that names it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Name {
    pub(super) incarnation: u64,
    pub(super) index: u64,
}

/// The names and the voters as of some entry.
#[derive(Clone, Debug, Default)]
struct Names {
    named: BTreeMap<u64, Name>,
    voters: BTreeSet<u64>,
}

impl Names {
    fn on_command(&mut self, index: u64, action: &Action) {
        if let Action::Admit {
            server,
            incarnation,
        } = *action
        {
            self.named.insert(server, Name { incarnation, index });
        }
    }

    /// The same rule as in [`State::configure`].
    fn on_membership(&mut self, membership: &Membership) {
        self.voters = membership.voter_ids().collect();
        if let Some(configuration) = seats::configuration(membership) {
            self.named
                .retain(|id, _| configuration.servers.contains(id));
        }
    }
}

/// What this process has found at its peers' addresses.
#[derive(Debug, Default)]
struct Sightings {
    first: BTreeMap<u64, u64>,
    newcomers: BTreeMap<u64, u64>,
}

/// See the module's header.
#[derive(Debug)]
pub(crate) struct Roster {
    server: u64,
    /// The incarnation of this server's data directory.
    pub(super) own: u64,
    log: Arc<Log>,
    peers: Peers,
    applied: Mutex<Names>,
    /// `applied` reflects at least the entries before this index.
    applied_next: AtomicU64,
    /// The names as of the last entry that was read from the tail. Readers take turns, so a long tail is read once.
    tail: tokio::sync::Mutex<Option<(EntryId, Names)>>,
    sightings: Mutex<Sightings>,
    new_sighting: Notify,
    /// This directory has joined an existing ensemble, and its log has not named it yet.
    is_joining: AtomicBool,
    /// The last entry that this directory has acknowledged and then lost in a rollback; 0 once it has caught up.
    lost_up_to: AtomicU64,
    /// See [`voting::may_vote_early`].
    pub(crate) joined_at: Option<(u64, u64)>,
    /// An index that peers reported as committed at startup.
    committed: u64,
}

impl Roster {
    pub(super) fn new(parts: &Inputs<'_>) -> Self {
        let roster = Self {
            server: parts.adapter.server,
            own: parts.data,
            log: Arc::clone(parts.adapter.log.log()),
            peers: parts.peers.clone(),
            applied: Mutex::default(),
            applied_next: AtomicU64::new(0),
            tail: tokio::sync::Mutex::default(),
            sightings: Mutex::default(),
            new_sighting: Notify::new(),
            is_joining: AtomicBool::new(parts.is_joining),
            lost_up_to: AtomicU64::new(parts.lost_up_to.unwrap_or(0)),
            joined_at: parts.joined_at,
            committed: parts.exchange.committed(),
        };
        let (last, members) = (
            parts.adapter.last_applied,
            parts.adapter.membership.membership(),
        );
        let last = last.map(|last| last.index);
        parts
            .adapter
            .replica
            .inspect(|state| roster.on_snapshot(state, last, members));
        roster
    }

    /// The applied state is now a snapshot up to `last`.
    pub(super) fn on_snapshot(&self, state: &State, last: Option<u64>, members: &Membership) {
        let index = last.unwrap_or(0);
        let name = |server| {
            let incarnation = state.incarnation_of(server)?;
            Some((server, Name { incarnation, index }))
        };
        *self.applied.lock() = Names {
            named: seats::all_nodes(members)
                .into_keys()
                .filter_map(name)
                .collect(),
            voters: members.voter_ids().collect(),
        };
        self.forget_all_but(members);
        self.on_applied(last);
    }

    pub(super) fn on_command(&self, index: u64, action: &Action) {
        if matches!(action, Action::Admit { .. }) {
            self.applied.lock().on_command(index, action);
        }
    }

    pub(super) fn on_membership(&self, membership: &Membership) {
        self.applied.lock().on_membership(membership);
        self.forget_all_but(membership);
    }

    /// All entries up to `last` were reported.
    pub(super) fn on_applied(&self, last: Option<u64>) {
        let next = last.map_or(0, |last| last + 1);
        self.applied_next.store(next, Ordering::Release);
    }

    /// A server that has left may come back with other data.
    pub(super) fn forget_all_but(&self, members: &Membership) {
        let is_member = |server: &u64, _: &mut u64| members.get_node(server).is_some();
        let mut sightings = self.sightings.lock();
        sightings.first.retain(is_member);
        sightings.newcomers.retain(is_member);
    }

    /// The committed name of a server.
    pub(super) fn name(&self, server: u64) -> Option<Name> {
        self.applied.lock().named.get(&server).copied()
    }

    /// The names and voters as of the last entry in the log.
    async fn at_tail(&self) -> Result<Names, Unreadable> {
        let mut tail = self.tail.lock().await;
        // In this order: replaying an entry that the names reflect already changes nothing in the end.
        let mut next = self.applied_next.load(Ordering::Acquire);
        let mut names = self.applied.lock().clone();
        // A log that still has an entry also has the same entries before it.
        let is_stored = |id: &EntryId| self.log.id_at(id.index) == Some(*id);
        tail.take_if(|(last, _)| last.index < next || !is_stored(last));
        if let Some((last, known)) = &*tail {
            (next, names) = (last.index + 1, known.clone());
        }
        let end = self.log.state().last.map_or(0, |last| last.index + 1);
        let mut decoder = CommandDecoder::default();
        while next < end {
            let entries = log_store::read(self.log.find(next, end, PIECE_BYTES)).await;
            let entries = entries.map_err(|_| Unreadable)?;
            if entries
                .first()
                .is_none_or(|first| first.log_id.index != next)
                || tail.as_ref().is_some_and(|(last, _)| !is_stored(last))
            {
                return Err(Unreadable);
            }
            let last = entries.last().map(|it| log_store::to_entry_id(it.log_id));
            for entry in entries {
                match entry.payload {
                    EntryPayload::Normal(proposal) => {
                        let command = decoder.decode(&proposal.0).map_err(|_| Unreadable)?;
                        names.on_command(next, &command.action);
                    }
                    EntryPayload::Membership(membership) => names.on_membership(&membership),
                    EntryPayload::Blank => {}
                }
                next += 1;
            }
            *tail = last.map(|last| (last, names.clone()));
        }
        Ok(names)
    }

    /// Which directory this server, as a candidate or leader, expects `server` to be.
    pub(crate) async fn expectation(&self, server: u64) -> Result<Expectation, Unreadable> {
        let names = self.at_tail().await?;
        Ok(Expectation {
            named: names.named.get(&server).map(|name| name.incarnation),
            first_seen: self.first_seen(server),
            is_voter: names.voters.contains(&server),
        })
    }

    /// Returns true if this directory may vote.
    pub(crate) async fn may_vote(&self) -> bool {
        !self.is_joining() || self.joined_with().await.is_some()
    }

    /// Returns false if a log that ends at `candidate` is known to lack committed entries.
    pub(crate) fn is_long_enough(&self, candidate: Option<u64>) -> bool {
        // A rolled-back log is too short to reject a candidate that lacks what it has acknowledged. Only a leader knows what that
        // was, but every peer knows some committed index, and no legitimate leader's log ends before it.
        candidate.unwrap_or(0) >= self.lost_up_to.load(Ordering::Relaxed).max(self.committed)
    }

    pub(super) fn is_rolled_back(&self) -> bool {
        self.lost_up_to.load(Ordering::Relaxed) > 0
    }

    #[cfg(test)]
    pub(crate) fn set_doubts(&self, is_joining: bool, lost_up_to: u64) {
        self.is_joining.store(is_joining, Ordering::Relaxed);
        self.lost_up_to.store(lost_up_to, Ordering::Relaxed);
    }

    pub(super) fn on_caught_up(&self) {
        self.lost_up_to.store(0, Ordering::Relaxed);
    }

    /// The index of an entry that ends this directory's joining, if the log has one. Usually that entry names it.
    async fn joined_with(&self) -> Option<u64> {
        let last = self.log.state().last.map(|last| (last.term, last.index));
        let names = self.at_tail().await.ok()?;
        let name = names.named.get(&self.server);
        let (named, is_voter) = (
            name.map(|it| it.incarnation),
            names.voters.contains(&self.server),
        );
        let has_joined = voting::may_vote(true, named, self.own)
            || voting::holds_unnamed_seat(self.joined_at, last, named, is_voter);
        self.is_joining.fetch_and(!has_joined, Ordering::Relaxed);
        let index = name.map(|it| it.index).or(last.map(|(_, index)| index));
        index.filter(|_| has_joined)
    }

    /// Returns true if the name would survive a crash. A vote needs no such check, as it is stored after the entries.
    pub(super) async fn is_durably_named(&self) -> bool {
        let Some(index) = self.joined_with().await else {
            return false;
        };
        let is_in_snapshot = self
            .log
            .state()
            .purged
            .is_some_and(|last| last.index >= index);
        is_in_snapshot
            || self
                .log
                .id_at(index)
                .is_some_and(|id| self.log.is_durable(id))
    }

    pub(crate) fn is_joining(&self) -> bool {
        self.is_joining.load(Ordering::Relaxed)
    }

    pub(crate) fn first_seen(&self, server: u64) -> Option<u64> {
        self.sightings.lock().first.get(&server).copied()
    }

    /// Notes the incarnation of a member that has connected. Returns true if it is the first one, or the same.
    pub(crate) fn note(&self, server: u64, incarnation: u64) -> bool {
        let mut sightings = self.sightings.lock();
        *sightings.first.entry(server).or_insert(incarnation) == incarnation
    }

    pub(crate) fn newcomer(&self, server: u64) -> Option<u64> {
        self.sightings.lock().newcomers.get(&server).copied()
    }

    /// A new directory is at the address of `server`, and has to replace the old one.
    pub(crate) fn note_newcomer(&self, server: u64, incarnation: u64) {
        let earlier = self.sightings.lock().newcomers.insert(server, incarnation);
        if earlier != Some(incarnation) {
            self.new_sighting.notify_one();
        }
    }

    /// Only the leader that has found a newcomer acts on it: later the old directory may be back.
    pub(super) fn forget_newcomers(&self) {
        self.sightings.lock().newcomers.clear();
    }

    /// Resolves when a newcomer is noted. Cancel safe.
    pub(super) async fn sighted(&self) {
        self.new_sighting.notified().await;
    }

    /// Asks a directory whether it may vote, by a pre-vote that cannot be granted. An ineligible one withholds its log
    /// position.
    async fn is_eligible(&self, host: PeerIdentity) -> Result<bool, Refusal> {
        let probe = VoteAsked {
            candidate: Ballot {
                term: 0,
                server: self.server,
                won: false,
            },
            last: None,
            transfer: false,
        };
        let to = (host.server, Some(host.incarnation));
        let answer = self
            .peers
            .request_of(to, Kind::PreVote, &probe, Kind::Voted, ANSWER_PATIENCE);
        let answer: Voted = answer.await.map_err(not_yet)?;
        Ok(answer.last.is_some())
    }

    async fn check_host(&self, host: PeerIdentity) -> Result<(), Refusal> {
        let (server, found) = (host.server, host.incarnation);
        self.note(server, found);
        let expectation = self.expectation(server).await.map_err(not_yet)?;
        let credit = match expectation.credit(found) {
            Credit::CountsIfEligible if self.is_eligible(host).await? => Credit::Counts,
            credit => credit,
        };
        let reason = match credit {
            Credit::Counts => {
                self.sightings.lock().newcomers.remove(&server);
                return Ok(());
            }
            Credit::CountsIfEligible | Credit::Newcomer => {
                self.note_newcomer(server, found);
                format!("server {server} has a new data directory, and must rejoin as a learner")
            }
            Credit::Superseded => format!(
                "server {server} runs with a data directory that a newer one has replaced: stop it, empty it with \
                 `quorate set-aside`, and start it again"
            ),
        };
        Err(Refusal::new(RefusalCode::ReusedId, reason))
    }
}

/// Admits a connection for entries, heartbeats or snapshots only if its responses count.
impl HostCheck for Roster {
    fn check(&self, host: PeerIdentity) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(self.check_host(host))
    }
}

impl Electorate for Roster {
    fn expected_incarnation(&self, server: u64) -> BoxFuture<'_, Result<Option<u64>, Unreadable>> {
        Box::pin(async move { Ok(self.expectation(server).await?.incarnation()) })
    }

    fn applied_incarnation(&self, server: u64) -> Option<u64> {
        self.name(server).map(|name| name.incarnation)
    }

    fn intact_incarnation(&self) -> Option<u64> {
        (!self.is_joining() && !self.is_rolled_back()).then_some(self.own)
    }
}

fn not_yet(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(RefusalCode::Starting, error.to_string())
}
