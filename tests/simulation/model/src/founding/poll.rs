//! What an undecided server can observe, and what the real [`next_step`] decides from it.
//!
//! The originals are `membership/bootstrap/contact/survey.rs` and `membership/bootstrap/contact/exchange.rs`.

use std::collections::{BTreeMap, BTreeSet};

use ahash::AHashMap;

use super::state::{Applicant, Ballot, Names, Phase, Record, State, Voter};
use super::{Condition, Founding};
use crate::bootstrap::ballot::{
    self as rules, Ledger, Member, Observation, Obstacle, Peer, Seat, Step, Undecided, next_step,
};
use crate::bootstrap::origin::{Origin, Source};
use crate::log::{IDS, Set};
use crate::search::Revert;

/// Stands for a peer that has not responded.
const SILENT: u16 = u16::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Response {
    Undecided {
        server: u8,
        incarnation: u8,
        applicant: Applicant,
    },
    Member(Member),
}

/// How far a member's process has started.
#[derive(Clone, Copy, PartialEq)]
enum Uptime {
    Opening,
    Unsettled,
    Settled,
}

/// A [`Step`] in the model's terms.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Move {
    Promise(Ballot),
    Create { origin: u8, founders: Names },
    Accept(Ballot, Record),
    Install,
    Adopt { from: usize },
    Resume,
    Join { via: usize },
    Wait { is_conflict: bool },
}

/// The number of each server's response. The observer's own state is at its id, and its id is at index 0.
type View = [u16; IDS];

/// Numbers the responses, and remembers the decision and its `turns` for each view.
#[derive(Default)]
pub(super) struct Decisions {
    numbers: AHashMap<Response, u16>,
    responses: Vec<Response>,
    decided: AHashMap<View, (Move, u32)>,
}

impl Decisions {
    fn number(&mut self, response: Response) -> u16 {
        *self.numbers.entry(response).or_insert_with(|| {
            self.responses.push(response);
            let number = u16::try_from(self.responses.len() - 1).ok();
            number
                .filter(|it| *it != SILENT)
                .expect("the bounds allow too many responses")
        })
    }
}

impl Founding {
    /// The number of the response that `server` publishes, if it is undecided.
    pub(super) fn published(&self, state: &State, server: usize) -> Option<u16> {
        let directory = &state.directories[server];
        let response = Response::Undecided {
            server: server as u8,
            incarnation: directory.incarnation,
            applicant: *directory.applicant()?,
        };
        Some(self.decisions().number(response))
    }

    /// The peers that `server` must hear from: see [`Condition::Witnessed`].
    pub(super) fn witnesses(&self, state: &State, server: usize) -> Set {
        let is_bound = self.bounds.condition == Condition::Witnessed;
        if !is_bound || !state.directories[server].has_forgotten {
            return Set::default();
        }
        state.select(self.all().without(server), |it| it.record().is_some())
    }

    /// Every step that `server` can decide on, each with one set of peers whose responses lead to it.
    pub(super) fn possible_moves(&self, state: &State, server: usize) -> Vec<(Move, Set)> {
        let witnesses = self.witnesses(state, server);
        let mut views = vec![self.lone_view(state, server)];
        for peer in self.all().without(server).iter() {
            let mut responses = Vec::new();
            if !witnesses.has(peer) {
                responses.push(SILENT);
                let outdated = state.outdated.iter().flatten();
                let outdated = outdated
                    .filter(|it| usize::from(it.server) == peer && it.observers.has(server));
                responses.extend(outdated.map(|it| it.response));
                for uptime in [Uptime::Opening, Uptime::Unsettled] {
                    responses.push(self.response(state, server, peer, uptime));
                }
            }
            responses.push(self.response(state, server, peer, Uptime::Settled));
            responses.dedup();
            let with = |mut view: View, response| {
                view[peer] = response;
                view
            };
            views = responses
                .iter()
                .flat_map(|response| views.iter().map(|view| with(*view, *response)))
                .collect();
        }
        let mut decisions = self.decisions();
        let mut moves: Vec<(Move, Set)> = Vec::new();
        for view in views {
            let (step, _) = self.decide(&mut decisions, view);
            if !matches!(step, Move::Wait { .. }) && moves.iter().all(|(it, _)| *it != step) {
                let heard = (1..IDS).filter(|peer| *peer != server && view[*peer] != SILENT);
                moves.push((step, heard.collect()));
            }
        }
        moves
    }

    /// The step of `server`, and its `turns`, if exactly the `connected` servers respond, without delay.
    pub(super) fn prompt_move(&self, state: &State, server: usize, connected: Set) -> (Move, u32) {
        let mut view = self.lone_view(state, server);
        for peer in connected.without(server).iter() {
            view[peer] = self.response(state, server, peer, Uptime::Settled);
        }
        self.decide(&mut self.decisions(), view)
    }

    fn lone_view(&self, state: &State, server: usize) -> View {
        let mut view = [SILENT; IDS];
        view[0] = server as u16;
        view[server] = self
            .published(state, server)
            .expect("only an undecided server polls");
        view
    }

    fn response(&self, state: &State, requester: usize, peer: usize, uptime: Uptime) -> u16 {
        let (voter, uptime) = match &state.directories[peer].phase {
            Phase::Running(voter) if voter.lost_up_to == 0 => (voter, uptime),
            Phase::Running(voter) | Phase::Starting(voter) => (voter, Uptime::Opening),
            _ => return self.published(state, peer).unwrap_or(SILENT),
        };
        let Voter { log, .. } = voter;
        let ensemble = state.ensemble(&log.record);
        let seat = Seat {
            is_voter: log.voters.has(requester),
            holder: named(&log.names, requester),
            was_used: usize::from(ensemble.leader) == peer && ensemble.acknowledged[requester] > 0,
            is_added: match self.reverts(Revert::AnyChangeAddsSeats) {
                true => log.membership > 0,
                false => {
                    log.record.voters.len() == 1 && !self.reverts(Revert::AddedSeatNeedsSource)
                }
            },
        };
        let is_settled = uptime == Uptime::Settled && voter.may_be_settled();
        let origin = self.origin(log.record.origin);
        let source = self.source(requester).map(|it| it.origin);
        let member = Member {
            ensemble: log.record.ensemble.into(),
            origin: log.record.is_founded().then_some(origin),
            has_inherited: source.is_some_and(|it| {
                !it.kind.is_by_command() && (it.kind, it.id) == (origin.kind, origin.id)
            }),
            is_elsewhere: false,
            is_settled,
            lists_requester: is_settled && seat.is_voter,
            seat: (uptime != Uptime::Opening).then_some(seat),
        };
        self.decisions().number(Response::Member(member))
    }

    fn decide(&self, decisions: &mut Decisions, view: View) -> (Move, u32) {
        let Decisions {
            responses, decided, ..
        } = decisions;
        *decided.entry(view).or_insert_with(|| {
            let server = usize::from(view[0]);
            let heard = (1..IDS).filter(|id| view[*id] != SILENT);
            let mut peers: BTreeMap<u64, Peer> = heard
                .map(|id| {
                    (
                        id as u64,
                        self.peer(server, responses[usize::from(view[id])]),
                    )
                })
                .collect();
            let Some(Peer::Undecided(own)) = peers.remove(&(server as u64)) else {
                unreachable!("only an undecided server polls");
            };
            let mut step = next_step(&Observation {
                server: server as u64,
                voters: &ids(self.all()),
                own: &own,
                peers: &peers,
                diverged: None,
                is_held: false,
            });
            self.revert_step(&mut step, &own, &peers);
            self.translate(step, responses, view)
        })
    }

    fn revert_step(&self, step: &mut Step, own: &Undecided, peers: &BTreeMap<u64, Peer>) {
        let mut undecided = peers.iter().filter_map(|(server, peer)| match peer {
            Peer::Undecided(it) => Some((*server, it)),
            Peer::Member(_) => None,
        });
        if self.reverts(Revert::UndecidedPeersResume) {
            let ensemble = |it: &Undecided| it.provisional.filter(|_| it.ledger.accepted.is_none());
            if ensemble(own).is_some() && undecided.any(|(_, it)| ensemble(it) == ensemble(own)) {
                *step = Step::Resume;
            }
        } else if let Step::Create { founders, .. } = step
            && self.reverts(Revert::NamesEveryPromise)
        {
            let promised = undecided.filter(|(_, it)| it.ledger.promised == own.ledger.promised);
            founders.extend(promised.map(|(server, it)| (server, it.ledger.incarnation)));
        }
    }

    fn translate(&self, step: Step, responses: &[Response], view: View) -> (Move, u32) {
        let ballot_of = |it: rules::Ballot| (it.round as u8, it.server as u8);
        let immediate = match step {
            Step::Promise { ballot, turns } => return (Move::Promise(ballot_of(ballot)), turns),
            Step::Create {
                origin,
                founders,
                turns,
            } => {
                let holder = self
                    .all()
                    .iter()
                    .find(|id| self.origin(*id as u8) == origin);
                let origin = holder.filter(|_| origin != Origin::default()).unwrap_or(0) as u8;
                let founders =
                    std::array::from_fn(|id| founders.get(&(id as u64)).map_or(0, |it| *it as u8));
                return (Move::Create { origin, founders }, turns);
            }
            Step::Accept {
                from,
                ballot,
                record,
            } => {
                let held = match responses[usize::from(view[from as usize])] {
                    Response::Undecided { applicant, .. } => applicant.accepted,
                    Response::Member(_) => None,
                };
                let held = held
                    .map(|(_, it)| it)
                    .filter(|it| self.record(it) == record);
                Move::Accept(
                    ballot_of(ballot),
                    held.expect("the named server has the record"),
                )
            }
            Step::Install => Move::Install,
            Step::Adopt { from } => Move::Adopt {
                from: from as usize,
            },
            Step::Resume => Move::Resume,
            Step::Join { via } => Move::Join { via: via as usize },
            Step::Wait(obstacle) => Move::Wait {
                is_conflict: matches!(obstacle, Obstacle::Conflict { .. }),
            },
        };
        (immediate, 0)
    }

    fn peer(&self, observer: usize, response: Response) -> Peer {
        let (server, incarnation, applicant) = match response {
            Response::Member(member) => return Peer::Member(member),
            Response::Undecided {
                server,
                incarnation,
                applicant,
            } => (server, incarnation, applicant),
        };
        let ballot = |(round, server): Ballot| rules::Ballot {
            round: round.into(),
            server: server.into(),
        };
        let source = self.source(server.into()).filter(|_| applicant.has_source);
        Peer::Undecided(Undecided {
            ledger: Ledger {
                incarnation: incarnation.into(),
                promised: ballot(applicant.promised),
                accepted: applicant
                    .accepted
                    .map(|(at, it)| (ballot(at), self.record(&it))),
            },
            source: source.map(|it| self.as_reported(it, observer)),
            has_permit: applicant.has_permit,
            is_declared_new: applicant.has_permit && !self.bounds.is_automatic,
            is_former_member: applicant.is_former_member,
            provisional: applicant.provisional.map(u64::from),
            joining: None,
        })
    }

    fn as_reported(&self, mut source: Source, observer: usize) -> Source {
        if self.reverts(Revert::OnlySourceIds) {
            source.committed = Default::default();
        }
        if self.reverts(Revert::OwnSourceIsNewest) {
            source = self.source(observer).unwrap_or(source);
        }
        source
    }

    fn record(&self, record: &Record) -> rules::Record {
        let names = self.first_names(record);
        let founder = |id: usize| Some((id as u64, named(&names, id)?));
        rules::Record {
            ensemble: record.ensemble.into(),
            origin: self.origin(record.origin),
            voters: ids(record.voters),
            founders: (1..IDS).filter_map(founder).collect(),
        }
    }
}

pub(super) fn named(names: &Names, server: usize) -> Option<u64> {
    Some(names[server].into()).filter(|it| *it != 0)
}

pub(super) fn ids(servers: Set) -> BTreeSet<u64> {
    servers.iter().map(|id| id as u64).collect()
}
