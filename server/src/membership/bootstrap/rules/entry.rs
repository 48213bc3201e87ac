//! How an undecided server enters an ensemble that exists. One server with its data outweighs any number without.
//!
//! The cases keep these invariants:
//!
//! - A server founds nothing while any member responds that is not a [stranger](super::encounter::Verdict::Stranger).
//! - It gives up its source only for an ensemble that has everything that the source has committed.
//! - It votes without being admitted only in a seat that no other directory has held.

use super::ballot::{Member, Observation, Obstacle, Peer, Seat, Step, Undecided};
use super::origin::{Kind, Origin};

/// This server's seat, according to all members that have responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vacancy {
    /// Another directory has held it.
    Taken,
    /// It has no vote.
    NoVote,
    /// No member objects, but one cannot tell yet, and may know more.
    Unconfirmed,
    /// Every member confirms that it is a voter's seat, and that no other directory has held it.
    Free(Seat),
}

/// The ensemble to enter.
struct Existing {
    /// The member to enter through.
    peer: u64,
    member: Member,
    origin: Option<Origin>,
    has_inherited: bool,
    vacancy: Vacancy,
}

/// Returns `None` if no member of any ensemble has responded.
pub(super) fn enter_existing(now: &Observation<'_>) -> Option<Step> {
    let ensemble = match Existing::choose(now)? {
        Ok(ensemble) => ensemble,
        Err(obstacle) => return Some(Step::Wait(obstacle)),
    };
    let (own, peer) = (now.own, ensemble.peer);
    Some(if ensemble.is_founded_by(own) {
        Step::Install
    } else if let Some(obstacle) = ensemble.conflict_with(own) {
        Step::Wait(obstacle)
    } else if ensemble.has_seat_for(own) {
        Step::Adopt { from: peer }
    } else if ensemble.member.is_settled {
        Step::Join { via: peer }
    } else if own.joining == Some(ensemble.member.ensemble) {
        // The ensemble may have grown, and need this directory's vote.
        Step::Resume
    } else {
        Step::Wait(Obstacle::NoQuorum { member: peer })
    })
}

impl Vacancy {
    fn of(members: &[Member], incarnation: u64) -> Self {
        let seats = || members.iter().filter_map(|it| it.seat);
        if seats().any(|it| it.was_used || it.holder.is_some_and(|it| it != incarnation)) {
            Self::Taken
        } else if seats().any(|it| !it.is_voter) {
            Self::NoVote
        } else if seats().count() < members.len() {
            Self::Unconfirmed
        } else {
            Self::Free(Seat {
                is_voter: true,
                holder: seats().find_map(|it| it.holder),
                was_used: false,
                is_added: seats().any(|it| it.is_added),
            })
        }
    }
}

impl Existing {
    /// Chooses the ensemble with the best claim to this server. A tie is for an operator to resolve.
    fn choose(now: &Observation<'_>) -> Option<Result<Self, Obstacle>> {
        let members = now.peers.iter().filter_map(|(server, peer)| match peer {
            Peer::Member(member) => Some((*server, *member)),
            Peer::Undecided(_) => None,
        });
        let rank = |it: &Member| {
            let is_accepted = now.own.has_accepted(it.ensemble);
            (
                !it.is_elsewhere,
                it.lists_requester,
                it.is_settled,
                is_accepted,
            )
        };
        let (peer, member) = members.clone().max_by_key(|(_, it)| rank(it))?;
        let (same, other): (Vec<_>, Vec<_>) = members
            .map(|(_, it)| it)
            .partition(|it| it.ensemble == member.ensemble);
        if other.iter().any(|it| rank(it) == rank(&member)) {
            return Some(Err(Obstacle::SeveralEnsembles));
        }
        Some(Ok(Self {
            peer,
            member,
            origin: same.iter().find_map(|it| it.origin),
            has_inherited: same.iter().any(|it| it.has_inherited),
            vacancy: Vacancy::of(&same, now.own.ledger.incarnation),
        }))
    }

    /// A founder that has missed the outcome: its record was chosen, because a member exists only after that.
    fn is_founded_by(&self, own: &Undecided) -> bool {
        own.has_accepted(self.member.ensemble)
            && matches!(self.vacancy, Vacancy::Free(_) | Vacancy::Unconfirmed)
    }

    /// A server whose source the ensemble lacks. One that has accepted the record has compared its source already.
    fn conflict_with(&self, own: &Undecided) -> Option<Obstacle> {
        let source = own
            .source
            .filter(|_| !own.has_accepted(self.member.ensemble))?;
        let is_taken = self.vacancy == Vacancy::Taken;
        let conflict = source.conflict_on_entry(self.origin, self.has_inherited, is_taken)?;
        let peer = self.peer;
        // Without a recorded origin, only a settled member can tell what the ensemble has inherited.
        Some(match self.origin.is_some() || self.member.is_settled {
            true => Obstacle::Conflict { peer, conflict },
            false => Obstacle::NoQuorum { member: peer },
        })
    }

    /// A voter that starts late, with evidence that it is the first directory in its seat.
    fn has_seat_for(&self, own: &Undecided) -> bool {
        let Vacancy::Free(seat) = self.vacancy else {
            return false;
        };
        // A voter that was added after the founding cannot have the source.
        let origin = self.origin.filter(|_| !seat.is_added);
        own.may_take(seat.holder, origin.map_or(Kind::Empty, |it| it.kind))
    }
}
