//! The steps of a transaction that the coordinator and participants share: deciding and cleaning
//! up.
//!
//! Every write is conditional on a version, so any party may perform or repeat it.

use std::time::Duration;

use quorate_client::watch::{WatchStream, Watcher};
use quorate_client::{Client, Error as ClientError, Outcome, Read, Reason};
use tokio::time::Instant;

use super::{ATTEMPTS, COORDINATOR, Decision, PAYLOAD, Record, VOTE, Vote, decode};
use crate::Error;
use crate::shared::retry::Retry;
use crate::shared::waiting;

/// The maximum number of attempts in `finish`, where all participants contend concurrently.
const FINISH_ATTEMPTS: u32 = 100;

/// One transaction.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) client: Client,
    pub(super) path: String,
    pub(super) id: String,
    pub(super) timeout: Duration,
}

/// The role of a party that waits for a decision, which determines what it watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Watches all votes, and makes the decision once they are in.
    Coordinator,
    /// Watches only the decision.
    Participant,
}

/// The watches that trigger a re-read of the transaction.
#[derive(Debug, Default)]
struct Signs {
    all: Option<WatchStream>,
    first: Option<Watcher>,
}

impl Signs {
    fn is_empty(&self) -> bool {
        self.all.is_none() && self.first.is_none()
    }

    /// Waits for a watch to fire. Cancel safe.
    async fn next(&mut self) {
        if let Some(events) = &mut self.all
            && events.next().await.is_err()
        {
            // The caller sets the watch again in the next session, if there is one.
            self.all = None;
        }
        if let Some(watcher) = &mut self.first {
            watcher.await.ok();
            self.first = None;
        }
    }
}

impl Round {
    pub(super) fn child(&self, name: &str) -> String {
        format!("{}/{name}", self.path)
    }

    pub(super) fn vote_of(&self, participant: &str) -> String {
        format!("{}/{VOTE}{participant}", self.path)
    }

    /// Returns the decision, making it now if the votes determine it. If they do not, aborts with
    /// the reason `abort`, or returns `None` if no reason is given.
    ///
    /// Cancel safe, and safe to repeat.
    pub(super) async fn settle(&self, abort: Option<&str>) -> Result<Option<Decision>, Error> {
        let mut retry = Retry::new(&self.client);
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                // This server may not have applied the write that made the last attempt fail.
                waiting::read(&self.client, || self.client.sync(&self.path)).await?;
            }
            let (data, stat) = waiting::read(&self.client, || self.client.get(&self.path)).await?;
            let mut record = decode(&self.path, &data)?;
            if record.decision.is_some() {
                return Ok(record.decision);
            }
            let Some((decision, reason)) = self.count(&record).await?.or_else(|| {
                let reason = abort?.to_owned();
                Some((Decision::Abort, Some(reason)))
            }) else {
                return Ok(None);
            };
            record.decision = Some(decision);
            record.reason = reason;
            let text = serde_json::json!(record).to_string();
            let set = self.client.set(&self.path, text).if_version(stat.version);
            match set.await {
                Ok(_) => return Ok(Some(decision)),
                // Another client wrote first, or the response was lost. Read again.
                Err(error) if error.is(Reason::BadVersion) => {}
                Err(error) if is_worth_another(&error) => retry.pause_if_refused(&error).await,
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::Contended {
            path: self.path.clone(),
            attempts: ATTEMPTS,
        })
    }

    /// Returns the decision that the votes determine so far, if any. Votes never change, so votes
    /// cast after the read cannot invalidate it.
    async fn count(&self, record: &Record) -> Result<Option<(Decision, Option<String>)>, Error> {
        let reads = || {
            let reads = self.client.read_many();
            let names = record.participants.iter();
            names.fold(reads, |reads, name| reads.get(&self.vote_of(name)))
        };
        let votes = waiting::read(&self.client, reads).await?;
        let mut all = true;
        for (name, vote) in record.participants.iter().zip(votes) {
            let vote = match vote {
                Read::Data(data, _) => Vote::parse(&data),
                // A vote znode is deleted only after the decision, which the next attempt sees.
                _ => None,
            };
            match vote {
                Some(Vote::Abort) => {
                    let reason = format!("{name} has voted against it");
                    return Ok(Some((Decision::Abort, Some(reason))));
                }
                Some(Vote::Commit) => {}
                None => all = false,
            }
        }
        Ok(all.then_some((Decision::Commit, None)))
    }

    /// Waits for the decision, and aborts after the timeout.
    pub(super) async fn decision(&self, role: Role) -> Result<Decision, Error> {
        let began = Instant::now();
        let mut signs = Signs::default();
        loop {
            // Set the watches before reading, so that no change is missed.
            if signs.is_empty() {
                signs = self.watch(role).await?;
            }
            if let Some(decision) = self.settle(None).await? {
                return Ok(decision);
            }
            let is_late = match self.timeout.checked_sub(began.elapsed()) {
                None => true,
                Some(left) => tokio::time::timeout(left, signs.next()).await.is_err(),
            };
            if is_late {
                let reason = Some("not all have voted in time");
                if let Some(decision) = self.settle(reason).await? {
                    return Ok(decision);
                }
            }
        }
    }

    async fn watch(&self, role: Role) -> Result<Signs, ClientError> {
        Ok(match role {
            Role::Coordinator => {
                let watch = || self.client.watch(&self.path).recursive();
                Signs {
                    all: Some(waiting::read(&self.client, watch).await?),
                    first: None,
                }
            }
            Role::Participant => {
                let watch = || self.client.exists(&self.path).watch();
                Signs {
                    all: None,
                    first: Some(waiting::read(&self.client, watch).await?.1),
                }
            }
        })
    }

    /// Deletes a child of the transaction, and the whole transaction with the last party's child.
    /// If parties finish concurrently, the version check determines which one is last.
    pub(super) async fn finish(&self, child: &str) -> Result<(), Error> {
        let (payload, own) = (self.child(PAYLOAD), self.child(child));
        let mut backoff = waiting::Backoff::new(&self.client);
        for attempt in 0..FINISH_ATTEMPTS {
            if attempt > 0 {
                backoff.wait().await;
                waiting::read(&self.client, || self.client.sync(&self.path)).await?;
            }
            let reads = || {
                let reads = self.client.read_many();
                reads.get(&self.path).children(&self.path)
            };
            let reads = waiting::read(&self.client, reads).await?;
            let [Read::Data(data, stat), Read::Children(names)] = &reads[..] else {
                match waiting::read(&self.client, || self.client.get(&self.path)).await {
                    Ok(_) => continue,
                    // All parties have finished, including this one in an earlier attempt.
                    Err(error) if error.is(Reason::NoNode) => return Ok(()),
                    // For example, read permission is missing.
                    Err(error) => return Err(error.into()),
                }
            };
            if decode(&self.path, data)?.decision.is_none() {
                let what = format!("{} is not decided yet", self.path);
                return Err(Error::InvalidArgument(what));
            }
            if !names.iter().any(|name| name == child) {
                return Ok(());
            }
            let steps = self.client.transaction();
            let is_awaited =
                |name: &String| name != child && (name == COORDINATOR || name.starts_with(VOTE));
            let finished = if !names.iter().any(is_awaited) {
                let steps = steps.delete(&own).delete(&payload);
                match names.iter().find(|name| *name != child && *name != PAYLOAD) {
                    None => steps.delete(&self.path).if_version(stat.version),
                    // Keep a child that this recipe did not create, and therefore its parent.
                    Some(name) => {
                        tracing::warn!(
                            path = self.path,
                            name,
                            "cannot delete a finished transaction because it has an unrecognized \
                             child"
                        );
                        steps.set(&self.path, data).if_version(stat.version)
                    }
                }
            } else {
                let steps = steps.set(&self.path, data).if_version(stat.version);
                steps.delete(&own)
            };
            match finished.await {
                Ok(_) => return Ok(()),
                // Another client wrote first, or the response was lost. Read again.
                Err(error)
                    if [Reason::BadVersion, Reason::NoNode, Reason::NotEmpty]
                        .iter()
                        .any(|reason| error.is(*reason)) => {}
                Err(error) if is_worth_another(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::Contended {
            path: self.path.clone(),
            attempts: FINISH_ATTEMPTS,
        })
    }
}

/// Returns true if the session is alive and the error is retryable or its outcome is unknown.
pub(super) fn is_worth_another(error: &ClientError) -> bool {
    !error.needs_new_session() && (error.is_retryable() || error.outcome() == Outcome::Unknown)
}
