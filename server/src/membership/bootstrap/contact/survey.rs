//! Polls the servers in the `server.N` lines, and turns their responses into what the founding rules decide on.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use quorate_state::State;
use tokio::time::timeout;

use super::evidence::addresses;
use super::exchange::{self, Phase, Response};
use super::formation::{FormationError, describe_server, incarnation_above};
use super::standalone::StandaloneServers;
use crate::membership::bootstrap::contact::etcd_history::{EtcdHistory, origin_query};
use crate::membership::bootstrap::rules::ballot::{Member, Peer, Undecided};
use crate::membership::bootstrap::rules::encounter::{Contact, Party, Verdict, judge};
use crate::membership::bootstrap::rules::origin::{Kind, Origin};
use crate::membership::server_lines::ServerLines;
use crate::peers::wire::{Rejoin, ServerStatus, Standing, StatusAsked, ZookeeperHistory};
use crate::peers::{PeerError, PeerResponse, Peers};
use crate::raft::timings::REJOIN_PATIENCE;
use crate::raft::types::Membership;
use crate::storage::Identity;

/// An undecided server, as its peers see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applicant<'a> {
    pub(crate) peers: &'a Peers,
    pub(crate) server: u64,
    /// Drawn at random at this start.
    pub(crate) run: u32,
    pub(crate) lines: &'a ServerLines,
    /// The ensemble id in its data directory, or 0.
    pub(crate) cluster: u64,
    /// This server's client port, which its peers most likely use as well.
    pub(crate) client_port: u16,
    /// Its source of ZooKeeper or etcd data, in the form that earlier releases know.
    pub(crate) migrated: Option<ZookeeperHistory>,
}

/// The result of polling all peers once.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The peers that responded at their own address.
    pub(crate) responses: BTreeMap<u64, Response>,
    /// Why the other peers did not.
    pub(crate) absent: BTreeMap<u64, String>,
    pub(crate) peers: BTreeMap<u64, Peer>,
    /// Why no new record may be created now.
    pub(crate) hold: Option<String>,
}

impl Round {
    /// Returns the origin of data that an operator has restored or recovered on an undecided peer.
    fn chosen_origin(&self) -> Option<Origin> {
        let sources = self
            .responses
            .values()
            .filter_map(|it| it.undecided()?.source);
        let mut origins = sources.map(|it| it.origin);
        origins.find(|it| it.kind.is_by_command())
    }

    /// Describes a caller that keeps `own` from founding an ensemble. One whose ensemble has responded is judged by that response.
    fn objection(&self, mut own: Party, callers: &[Party]) -> Option<String> {
        let responses = || self.responses.values();
        // A new record has the origin that an operator has chosen on any server.
        own.origin = self.chosen_origin().or(own.origin);
        let speaks_for =
            |it: &Response, ensemble| it.status.cluster == ensemble && !it.is_blank_learner();
        let Party {
            server, ensemble, ..
        } = callers.iter().find(|caller| {
            judge(&own, caller, Contact::Calls) == Verdict::Wait
                && !responses().any(|it| speaks_for(it, caller.ensemble))
        })?;
        Some(format!(
            "server {server} of ensemble {ensemble:016x} is trying to reach this server, so a new ensemble would be a second \
             one: to rejoin, list that ensemble's current members in the server.N lines or in --initial-cluster, and restart \
             this server; if that ensemble has no quorum, run `quorate recover` on a server that has its data; to bootstrap \
             instead, stop it, or remove this address from its members"
        ))
    }
}

/// A peer that had data when it last responded.
#[derive(Debug)]
struct Holder {
    ensemble: u64,
    description: String,
    /// It held a source and belonged to no ensemble.
    is_undecided: bool,
    /// The peer was loading its data, and had not responded as a member before.
    is_unclassified: bool,
}

/// What earlier rounds have shown. It is kept only in memory.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    standalone: StandaloneServers,
    /// Empty servers may be a majority without these, but must not found an ensemble only because one of them is restarting.
    holders: BTreeMap<u64, Holder>,
}

impl Survey {
    /// # Errors
    ///
    /// [`FormationError::SameId`].
    pub(crate) async fn poll(
        &mut self,
        applicant: &Applicant<'_>,
        own: &Undecided,
        callers: impl FnOnce() -> Vec<Party>,
    ) -> Result<Round, FormationError> {
        let mut round = applicant.ask_all(own).await?;
        self.standalone.update(applicant, &round.absent).await;
        self.observe(applicant, own, &callers(), &mut round);
        Ok(round)
    }

    /// Derives the peers and the hold of a round from its responses.
    fn observe(
        &mut self,
        applicant: &Applicant<'_>,
        own: &Undecided,
        callers: &[Party],
        round: &mut Round,
    ) {
        let (party, mut starting) = (applicant.party(own), None);
        for (server, response) in std::mem::take(&mut round.responses) {
            let mut other = response.party();
            // Servers without data belong together only by their ids.
            other.has_called = callers.iter().any(|it| {
                it.ensemble == other.ensemble && (it.ensemble != 0 || it.server == server)
            });
            let verdict = judge(&party, &other, Contact::AnswersFor(server));
            if verdict == Verdict::Stranger {
                self.holders
                    .retain(|id, it| (*id, it.ensemble) != (server, other.ensemble));
                let reason = format!(
                    "a server of another ensemble responds at the address of server {server}"
                );
                round.absent.insert(server, reason);
                continue;
            }
            let peer = applicant.classify(&response, verdict);
            let is_loading = matches!(&response.report, Some(it) if it.phase == Phase::Starting)
                && response.status.standing == Standing::Unsettled;
            let is_undecided = response.undecided().is_some_and(|it| it.source.is_some());
            if is_undecided || is_loading || matches!(peer, Some(Peer::Member(_))) {
                let was_member = self
                    .holders
                    .get(&server)
                    .is_some_and(|it| !it.is_undecided && !it.is_unclassified);
                let holder = Holder {
                    ensemble: other.ensemble,
                    description: describe_server(&response.status),
                    is_undecided,
                    is_unclassified: is_loading && !was_member,
                };
                self.holders.insert(server, holder);
            } else {
                self.holders.remove(&server);
            }
            if is_loading {
                starting = Some(format!("server {server} is loading its data"));
            }
            let peer = peer.filter(|_| verdict != Verdict::Wait);
            round.peers.extend(peer.map(|peer| (server, peer)));
            round.responses.insert(server, response);
        }
        let takes_part = |server: &u64| round.peers.contains_key(server);
        let has_source = own.source.is_some() || self.holders.keys().any(takes_part);
        // With a source at hand, the rules decide whether enough of its holders are present.
        // A peer that has failed while loading must not block the majority for which an operator has chosen the data.
        let is_chosen = round
            .chosen_origin()
            .or(party.origin)
            .is_some_and(|it| it.kind.is_by_command());
        let is_dispensable =
            |it: &Holder| it.is_undecided && has_source || it.is_unclassified && is_chosen;
        let mut holders = self.holders.iter();
        let missed = holders.find(|(id, it)| !(takes_part(id) || is_dispensable(it)));
        let missed = missed.map(|(server, holder)| match round.responses.contains_key(server) {
            true => format!(
                "server {server} has data, and different server.N lines from this server: make them identical; if it \
                 belongs to another ensemble, stop it or correct its address, and restart this server"
            ),
            false => format!(
                "server {server} is no longer reachable, and last reported: {}; if its data is permanently lost, restart \
                 the new servers",
                holder.description
            ),
        });
        let hold = self.standalone.reason().or(starting).or(missed);
        round.hold = hold.or_else(|| round.objection(party, callers));
    }

    /// Why this server should not start at all: ZooKeeper is still running.
    pub(crate) fn zookeeper_running(&self) -> Option<String> {
        let reason = self.standalone.reason();
        reason.filter(|_| self.standalone.includes_zookeeper())
    }
}

impl Applicant<'_> {
    pub(crate) fn status_request(&self) -> StatusAsked {
        let query = |left: ZookeeperHistory| match EtcdHistory::from_wire(left) {
            Some(etcd) => origin_query(etcd.cluster),
            None => left.last_zxid,
        };
        StatusAsked {
            server: self.server,
            cluster: self.cluster,
            run: self.run,
            zookeeper_zxid: self.migrated.map(query),
        }
    }

    async fn ask_all(&self, own: &Undecided) -> Result<Round, FormationError> {
        let mut round = Round::default();
        if self.lines.servers().all(|server| server == self.server) {
            return Ok(round);
        }
        let asked = self.status_request();
        let ask = async |server| (server, exchange::ask(self.peers, server, asked).await);
        // Including this server's own address, where another process may respond.
        for (server, response) in join_all(self.lines.servers().map(ask)).await {
            self.add_response(&mut round, own, server, response)?;
        }
        Ok(round)
    }

    /// This server, as [`judge`] takes it.
    fn party(&self, own: &Undecided) -> Party {
        let mut party = Party {
            is_undecided: true,
            origin: own.source.map(|it| it.origin),
            committed: own.source.unwrap_or_default().committed.0,
            addresses: addresses(self.lines, &Membership::default(), self.server),
            voters: self.lines.voters(),
            ..Party::with_ids(self.cluster, self.server)
        };
        party.history.zookeeper_zxid = self.zookeeper_source().map(|it| it.last_zxid);
        party
    }

    fn add_response(
        &self,
        round: &mut Round,
        own: &Undecided,
        server: u64,
        response: Result<Response, PeerError>,
    ) -> Result<(), FormationError> {
        let verdict =
            |it: &Response| judge(&self.party(own), &it.party(), Contact::AnswersFor(server));
        let reason = match response {
            Ok(response)
                if response.status.run != self.run && verdict(&response) == Verdict::Twin =>
            {
                let address = self.peers.book().addresses(server).join(" or ");
                return Err(FormationError::SameId { server, address });
            }
            // A server may be unable to reach itself at the address that its peers use.
            _ if server == self.server => return Ok(()),
            Ok(response) if response.status.server == server => {
                round.responses.insert(server, response);
                return Ok(());
            }
            Ok(Response { status, .. }) => format!(
                "server {} responded at the address of server {server}: check the addresses",
                status.server
            ),
            Err(error) => error.to_string(),
        };
        round.absent.insert(server, reason);
        Ok(())
    }

    pub(super) fn has_same_lines(&self, status: &ServerStatus) -> bool {
        let lines = status.lines.as_deref().and_then(ServerLines::parse);
        lines.is_some_and(|lines| lines.is_equivalent_to(self.lines))
    }

    /// Returns `None` for a peer that takes no part in the decision.
    fn classify(&self, response: &Response, verdict: Verdict) -> Option<Peer> {
        let status = &response.status;
        let (origin, seat) = match response.report.as_ref().map(|report| &report.phase) {
            Some(Phase::Starting) => return None,
            Some(Phase::Undecided(it)) => {
                let takes_part = self.has_same_lines(status);
                return takes_part.then(|| Peer::Undecided((**it).clone()));
            }
            Some(Phase::Member { origin, seat }) => (*origin, *seat),
            None => (None, None),
        };
        let has_data = match status.standing {
            // It waits for a leader to send it the log.
            Standing::New => false,
            // A release that sends no report abandons an ensemble that has had no leader.
            Standing::Founding => response.report.is_some(),
            Standing::Unsettled => verdict != Verdict::Replaced,
            Standing::Settled => true,
        };
        let is_settled = status.standing == Standing::Settled;
        // ZooKeeper's data have no identity, so only its zxids tell a later migration from this one.
        let origin = origin.filter(|_| !self.has_outdated(status));
        // An ensemble that began empty lacks nothing of an empty tree.
        let origin = origin.filter(|it| it.kind != Kind::Empty || !self.has_empty_tree());
        has_data.then(|| {
            Peer::Member(Member {
                ensemble: status.cluster,
                origin,
                is_elsewhere: verdict == Verdict::Alias,
                has_inherited: self.has_inherited(status),
                is_settled,
                lists_requester: is_settled && (status.member || status.known.is_some()),
                seat,
            })
        })
    }

    fn zookeeper_source(&self) -> Option<ZookeeperHistory> {
        let migrated = self.migrated;
        migrated.filter(|it| EtcdHistory::from_wire(*it).is_none())
    }

    /// Returns true if ZooKeeper has continued from a peer's exported data, and has left later data here.
    fn has_outdated(&self, status: &ServerStatus) -> bool {
        let both = status.history.zip(self.zookeeper_source());
        both.is_some_and(|(theirs, own)| theirs.last_zxid < own.last_zxid)
    }

    fn has_empty_tree(&self) -> bool {
        let source = self.zookeeper_source();
        source.is_some_and(|it| it.znodes <= State::new().node_count())
    }

    fn has_inherited(&self, status: &ServerStatus) -> bool {
        self.has_empty_tree() || status.has_older_znodes == Some(true) && !self.has_outdated(status)
    }

    pub(crate) fn why_no_leader(&self) -> String {
        format!(
            "the ensemble has no leader, or another process is running as server {}",
            self.server
        )
    }

    /// Asks each peer in turn to readmit this server as `incarnation`, which is raised if the leader knows a newer one. The
    /// inner error says why no peer does yet.
    ///
    /// # Errors
    ///
    /// [`FormationError::NotTakenIn`].
    pub(crate) async fn rejoin(
        &self,
        cluster: u64,
        incarnation: &mut u64,
    ) -> Result<Result<Identity, String>, FormationError> {
        let server = self.server;
        let mut reason = self.why_no_leader();
        for other in self.lines.servers().filter(|other| *other != server) {
            loop {
                let rejoin = Rejoin {
                    cluster,
                    server,
                    incarnation: *incarnation,
                    run: Some(self.run),
                };
                match timeout(REJOIN_PATIENCE, self.peers.rejoin(other, rejoin)).await {
                    Ok(Ok(PeerResponse::Done)) => {
                        return Ok(Ok(Identity {
                            cluster,
                            server,
                            incarnation: *incarnation,
                        }));
                    }
                    Ok(Ok(PeerResponse::Refused { reason })) => {
                        return Err(FormationError::NotTakenIn { server, reason });
                    }
                    Ok(Ok(PeerResponse::Elsewhere { reason: found })) => reason = found,
                    // A request of an earlier start may have been served only now.
                    Ok(Ok(PeerResponse::KnownNewer { incarnation: known }))
                        if known >= *incarnation =>
                    {
                        *incarnation = incarnation_above(known, *incarnation);
                        continue;
                    }
                    Ok(Ok(_)) | Err(_) => {}
                    Ok(Err(error)) => tracing::debug!(%error, "cannot request to rejoin"),
                }
                break;
            }
        }
        Ok(Err(reason))
    }
}

#[cfg(test)]
mod tests;
