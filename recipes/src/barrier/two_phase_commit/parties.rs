//! The coordinator and the participants of a transaction.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_client::{Reason, Zxid};

use super::round::{Role, Round, is_worth_another};
use super::{ATTEMPTS, COORDINATOR, Decision, PAYLOAD, TwoPhaseCommit, VOTE, Vote};
use crate::Error;
use crate::shared::directory::{Kind, claim_patiently};
use crate::shared::retry::Retry;
use crate::shared::waiting;

/// The coordinator's handle to a transaction.
#[derive(Clone, Debug)]
pub struct Proposal {
    pub(super) round: Round,
}

impl Proposal {
    /// Returns the transaction id.
    pub fn id(&self) -> &str {
        &self.round.id
    }

    /// Waits for the votes and returns the decision. If votes are still missing after the timeout,
    /// the decision is to abort.
    ///
    /// Cancel safe and idempotent.
    ///
    /// # Errors
    ///
    /// Client errors, once the session has ended. Retrying is safe: the decision never changes.
    pub async fn decision(&self) -> Result<Decision, Error> {
        self.round.decision(Role::Coordinator).await
    }

    /// Aborts the transaction unless it is already decided, and returns the decision.
    ///
    /// Cancel safe and idempotent.
    ///
    /// # Errors
    ///
    /// Same as [`Proposal::decision`].
    pub async fn abort(&self) -> Result<Decision, Error> {
        loop {
            let settled = self.round.settle(Some("called off")).await?;
            if let Some(decision) = settled {
                return Ok(decision);
            }
        }
    }

    /// Acknowledges the decision as coordinator. The transaction is deleted once every participant
    /// has acknowledged it too.
    ///
    /// Cancel safe and idempotent.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if there is no decision yet. Client errors.
    pub async fn done(&self) -> Result<(), Error> {
        self.round.finish(COORDINATOR).await
    }
}

/// A participant, which votes on transactions. See [`TwoPhaseCommit::participant`].
#[derive(Debug)]
pub struct Participant {
    pub(super) commits: TwoPhaseCommit,
    pub(super) name: String,
    /// The ids of existing transactions that were already returned or do not involve this
    /// participant.
    pub(super) given: BTreeSet<String>,
    /// The transactions not yet returned, with the zxid that created each.
    pub(super) waiting: BTreeMap<String, Zxid>,
}

impl Participant {
    /// Waits for the next transaction that this participant has not finished, in the order they
    /// began.
    ///
    /// Each [`Participant`] handle returns a transaction only once. The wait survives connection
    /// loss.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Foreign`]; client errors, once the session has ended.
    pub async fn next(&mut self) -> Result<Ballot, Error> {
        let TwoPhaseCommit {
            client, path, acl, ..
        } = &self.commits;
        let child = format!("{VOTE}{}", self.name);
        loop {
            claim_patiently(client, path, Kind::TwoPhaseCommit, acl).await?;
            let read = waiting::read(client, || client.children(path).watch()).await;
            let ((mut ids, _), watcher) = match read {
                // The directory was deleted after the claim.
                Err(error) if error.is(Reason::NoNode) => continue,
                read => read?,
            };
            ids.sort();
            self.given.retain(|id| ids.binary_search(id).is_ok());
            self.waiting.retain(|id, _| ids.binary_search(id).is_ok());
            ids.retain(|id| !self.given.contains(id) && !self.waiting.contains_key(id));
            let found = self.commits.read_all(&ids, &child).await?;
            self.waiting
                .extend(found.into_iter().map(|it| (it.id, it.created)));
            // Vote znodes are created only with their transaction, so the remaining ids can never
            // involve this participant.
            ids.retain(|id| !self.waiting.contains_key(id));
            self.given.extend(ids);
            // All participants must use the same order, or they could wait for each other's votes.
            while let Some((id, _)) = self.waiting.iter().min_by_key(|(_, created)| **created) {
                let id = id.clone();
                let ballot = self.ballot(&id, &child).await?;
                self.waiting.remove(&id);
                if let Some(ballot) = ballot {
                    self.given.insert(id);
                    return Ok(ballot);
                }
            }
            // The list is read again, whatever the event.
            watcher.changed().await.ok();
        }
    }

    /// `None` if the transaction is gone, or this participant is done with it.
    async fn ballot(&self, id: &str, child: &str) -> Result<Option<Ballot>, Error> {
        let TwoPhaseCommit { client, path, .. } = &self.commits;
        let Some(found) = self.commits.read_all(&[id.to_owned()], child).await?.pop() else {
            return Ok(None);
        };
        let payload = format!("{path}/{id}/{PAYLOAD}");
        let payload = match waiting::read(client, || client.get(&payload)).await {
            Err(error) if error.is(Reason::NoNode) => return Ok(None),
            read => read?.0,
        };
        Ok(Some(Ballot {
            round: self.commits.round(id, &found.record),
            cast: Vote::parse(&found.child),
            payload,
            child: child.to_owned(),
        }))
    }
}

/// A participant's handle to a transaction.
#[derive(Clone, Debug)]
pub struct Ballot {
    round: Round,
    payload: Bytes,
    cast: Option<Vote>,
    child: String,
}

impl Ballot {
    /// The transaction's id.
    pub fn id(&self) -> &str {
        &self.round.id
    }

    /// The data that the coordinator began the transaction with.
    pub fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Returns the vote that this participant had already cast when it received the ballot, for
    /// example before a crash.
    pub fn cast(&self) -> Option<Vote> {
        self.cast
    }

    /// Votes and waits for the decision. If votes are still missing after the timeout, the decision
    /// is to abort.
    ///
    /// Cancel safe and idempotent.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if this participant already voted differently; [`Reason::NoNode`]
    /// if it already called `done`. Client errors, once the session has ended: the vote may have
    /// been cast and is then binding, so retry.
    pub async fn vote(&self, vote: Vote) -> Result<Decision, Error> {
        self.cast_vote(vote).await?;
        self.decision().await
    }

    /// Waits for the decision without voting.
    ///
    /// Cancel safe and idempotent.
    ///
    /// # Errors
    ///
    /// Client errors, once the session has ended. Retrying is safe: the decision never changes.
    pub async fn decision(&self) -> Result<Decision, Error> {
        self.round.decision(Role::Participant).await
    }

    async fn cast_vote(&self, vote: Vote) -> Result<(), Error> {
        let client = &self.round.client;
        let path = self.round.child(&self.child);
        let mut retry = Retry::new(client);
        for _ in 0..ATTEMPTS {
            // The vote znode is created empty and written once, so its version must be 0.
            let Err(error) = client.set(&path, vote.word()).if_version(0).await else {
                return Ok(());
            };
            if !error.is(Reason::BadVersion) && !is_worth_another(&error) {
                return Err(error.into());
            }
            waiting::read(client, || client.sync(&path)).await?;
            let (data, _) = waiting::read(client, || client.get(&path)).await?;
            match Vote::parse(&data) {
                Some(cast) if cast == vote => return Ok(()),
                Some(cast) => {
                    let what = format!(
                        "{path}: this participant already voted {cast:?}; a vote cannot be changed"
                    );
                    return Err(Error::InvalidArgument(what));
                }
                None => retry.pause_if_refused(&error).await,
            }
        }
        Err(Error::Contended {
            path,
            attempts: ATTEMPTS,
        })
    }

    /// Records that this participant has acted on the decision, so the transaction is not delivered
    /// to it again.
    ///
    /// Cancel safe and idempotent.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if there is no decision yet. Client errors.
    pub async fn done(&self) -> Result<(), Error> {
        self.round.finish(&self.child).await
    }
}
