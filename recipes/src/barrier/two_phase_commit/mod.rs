//! Two-phase commit: all participants act, or none does.
//!
//! This follows ZooKeeper's recipe, but stores the decision alongside the votes:
//!
//! ```text
//! /transfers                          marked as owned by this recipe
//! /transfers/<id>                     participants, timeout and, once made, the decision
//! /transfers/<id>/payload             the application's data
//! /transfers/<id>/coordinator         exists until the coordinator calls `done`
//! /transfers/<id>/vote-<participant>  empty, then the vote; exists until it calls `done`
//! ```
//!
//! Each vote and the decision are written once, with a version check. Commit requires every vote to
//! be for it; abort is possible at any time before that. Any client may derive the decision from
//! the votes. If several try concurrently, only one succeeds, so all parties see the same decision,
//! and it outlives their sessions.

mod parties;
mod round;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{AclEntry, Client, Outcome, Read, Reason, Zxid};
use serde::{Deserialize, Serialize};

pub use self::parties::{Ballot, Participant, Proposal};
use self::round::Round;
use crate::Error;
use crate::shared::directory::{Kind, claim_with_acl};
use crate::shared::retry::Retry;
use crate::shared::waiting;

/// The default time to wait for votes.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of attempts at a write, retried after lost responses and conflicts.
const ATTEMPTS: u32 = 16;
/// The maximum number of participants. Their znodes are created and read in a single request.
const PARTICIPANTS_MAX: usize = 1_000;
/// The number of transactions to read per request.
const BATCH: usize = 16;

const PAYLOAD: &str = "payload";
const COORDINATOR: &str = "coordinator";
/// The prefix of a vote znode's name, followed by the participant's name.
const VOTE: &str = "vote-";

/// A participant's vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Vote {
    /// The participant has prepared and promises that it can commit, even after a crash.
    Commit,
    /// The participant cannot commit.
    Abort,
}

impl Vote {
    fn word(self) -> &'static [u8] {
        match self {
            Self::Commit => b"commit",
            Self::Abort => b"abort",
        }
    }

    fn parse(data: &[u8]) -> Option<Self> {
        [Self::Commit, Self::Abort]
            .into_iter()
            .find(|vote| vote.word() == data)
    }
}

/// The outcome of a transaction. It is final and the same for every party.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// Every participant voted to commit.
    Commit,
    /// A participant voted to abort or did not vote in time, or the coordinator aborted.
    Abort,
}

/// The data of a transaction's znode.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    recipe: Kind,
    coordinator: String,
    /// A random value by which the coordinator recognizes its transaction after a lost response.
    mark: String,
    participants: Vec<String>,
    timeout_ms: u64,
    decision: Option<Decision>,
    /// A human-readable reason for an abort.
    reason: Option<String>,
}

/// Two-phase commit: either all participants commit or none does.
///
/// The coordinator [begins](TwoPhaseCommit::begin) a transaction and waits for the decision. Each
/// participant [receives](Participant::next) the transaction, prepares, votes, waits for the
/// decision, acts on it, and calls [`Ballot::done`].
///
/// # Guarantees
///
/// - Every party sees the same decision, and it never changes. The decision is to commit only if
///   every participant voted to commit.
/// - A decision is always reached, even if the coordinator dies. If votes are missing, any party
///   that has waited for the transaction's timeout, by its own clock, aborts it.
/// - A participant that crashes receives its unfinished transactions again on restart, with the
///   votes it cast. So does a coordinator ([`TwoPhaseCommit::unfinished`]). A transaction is
///   deleted only after every party has called `done`.
///
/// # Limitations
///
/// - A crashed participant acts on the decision only when it restarts.
/// - Decisions are delivered at least once. A participant that crashes after acting but before
///   calling `done` receives the transaction again, so its action must be idempotent, keyed by the
///   transaction id.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Decision, Error, TwoPhaseCommit, Vote};
/// # async fn prepare(_: &[u8]) -> Vote { Vote::Commit }
/// # async fn coordinator(client: &Client) -> Result<(), Error> {
/// let transfers = TwoPhaseCommit::new(client, "/transfers");
/// let transfer = transfers.begin("17", ["bank-a", "bank-b"], "a to b: 100").await?;
/// match transfer.decision().await? {
///     Decision::Commit => println!("done"),
///     Decision::Abort => println!("nothing has happened"),
/// }
/// transfer.done().await?;
/// # Ok(())
/// # }
///
/// # async fn participant(client: &Client) -> Result<(), Error> {
/// let mut bank = TwoPhaseCommit::new(client, "/transfers").participant("bank-a");
/// loop {
///     let ballot = bank.next().await?;
///     let vote = match ballot.cast() {
///         Some(vote) => vote, // already voted before a crash
///         None => prepare(ballot.payload()).await,
///     };
///     match ballot.vote(vote).await? {
///         Decision::Commit => { /* apply the change */ }
///         Decision::Abort => { /* roll back */ }
///     }
///     ballot.done().await?;
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct TwoPhaseCommit {
    client: Client,
    path: String,
    identity: String,
    timeout: Duration,
    acl: Vec<AclEntry>,
}

impl TwoPhaseCommit {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            identity: String::new(),
            timeout: TIMEOUT,
            acl: vec![AclEntry::open()],
        }
    }

    /// Sets the coordinator's name, which it uses to find its transactions after a restart.
    /// Default: empty.
    #[must_use]
    pub fn identity(mut self, identity: &str) -> Self {
        identity.clone_into(&mut self.identity);
        self
    }

    /// Sets how long transactions begun through this handle wait for votes. Default: 30 seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(waiting::FAR);
        self
    }

    /// Sets the ACL of the recipe's znodes. Default: open. All clients need every permission except
    /// ADMIN.
    #[must_use]
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Begins a transaction. Never reuse an id. Ids and participant names must not contain a slash.
    ///
    /// Cancel safe: if the future is dropped early, the transaction may still have begun, and is
    /// then listed as [unfinished](TwoPhaseCommit::unfinished).
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] for no participants, more than 1,000, a duplicate, or an invalid
    /// name or id; [`Reason::NodeExists`] if a transaction with this id exists;
    /// [`Error::OtherRecipe`]; client errors.
    pub async fn begin<P: Into<String>>(
        &self,
        id: &str,
        participants: impl IntoIterator<Item = P>,
        payload: impl AsRef<[u8]>,
    ) -> Result<Proposal, Error> {
        let participants: Vec<String> = participants.into_iter().map(Into::into).collect();
        check_names(id, &participants)?;
        let record = Record {
            recipe: Kind::TwoPhaseCommit,
            coordinator: self.identity.clone(),
            mark: format!("{:032x}", self.client.randomness().number()),
            participants,
            timeout_ms: u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX),
            decision: None,
            reason: None,
        };
        let round = self.round(id, &record);
        let text = serde_json::json!(record).to_string();
        let mut retry = Retry::new(&self.client);
        for _ in 0..ATTEMPTS {
            claim_with_acl(&self.client, &self.path, Kind::TwoPhaseCommit, &self.acl).await?;
            let acl = &self.acl[..];
            let steps = self.client.transaction();
            let mut steps = steps.create(&round.path, &text).acl(acl);
            for (name, data) in [(PAYLOAD, payload.as_ref()), (COORDINATOR, b"")] {
                steps = steps.create(&round.child(name), data).acl(acl);
            }
            for participant in &record.participants {
                steps = steps.create(&round.vote_of(participant), b"").acl(acl);
            }
            match steps.await {
                Ok(_) => return Ok(Proposal { round }),
                // The directory was deleted.
                Err(error) if error.is(Reason::NoNode) => {}
                Err(error) if error.outcome() == Outcome::Unknown && !error.needs_new_session() => {
                    let found = async {
                        waiting::read(&self.client, || self.client.sync(&round.path)).await?;
                        waiting::read(&self.client, || self.client.get(&round.path)).await
                    };
                    match found.await {
                        Ok((data, _)) => {
                            if decode(&round.path, &data)?.mark == record.mark {
                                return Ok(Proposal { round });
                            }
                        }
                        Err(read) if read.is(Reason::NoNode) => {
                            retry.pause_if_refused(&error).await;
                        }
                        // Return the first error, which reports the unknown outcome.
                        Err(_) => return Err(error.into()),
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::Contended {
            path: round.path,
            attempts: ATTEMPTS,
        })
    }

    /// Lists this coordinator's transactions for which it has not called `done`, sorted by id. Use
    /// it to recover after a crash.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Foreign`]; client errors.
    pub async fn unfinished(&self) -> Result<Vec<Proposal>, Error> {
        claim_with_acl(&self.client, &self.path, Kind::TwoPhaseCommit, &self.acl).await?;
        let mut ids = waiting::read(&self.client, || self.client.children(&self.path))
            .await?
            .0;
        ids.sort();
        let mut proposals = Vec::new();
        for found in self.read_all(&ids, COORDINATOR).await? {
            if found.record.coordinator == self.identity {
                let round = self.round(&found.id, &found.record);
                proposals.push(Proposal { round });
            }
        }
        Ok(proposals)
    }

    /// Returns a handle for acting as the participant `name`.
    pub fn participant(&self, name: &str) -> Participant {
        Participant {
            commits: self.clone(),
            name: name.to_owned(),
            given: BTreeSet::new(),
            waiting: BTreeMap::new(),
        }
    }

    fn round(&self, id: &str, record: &Record) -> Round {
        Round {
            client: self.client.clone(),
            path: format!("{}/{id}", self.path),
            id: id.to_owned(),
            timeout: Duration::from_millis(record.timeout_ms),
        }
    }

    /// Reads those transactions in `ids` that have the child `child`. Payloads are omitted, because
    /// a few of them could exceed the response size limit.
    async fn read_all(&self, ids: &[String], child: &str) -> Result<Vec<Found>, Error> {
        let mut all = Vec::new();
        for batch in ids.chunks(BATCH) {
            let reads = || {
                let mut reads = self.client.read_many();
                for id in batch {
                    let path = format!("{}/{id}", self.path);
                    reads = reads.get(&path).get(&format!("{path}/{child}"));
                }
                reads
            };
            let reads = waiting::read(&self.client, reads).await?;
            for (id, reads) in batch.iter().zip(reads.chunks(2)) {
                let [Read::Data(data, stat), Read::Data(child, _)] = reads else {
                    continue;
                };
                all.push(Found {
                    id: id.clone(),
                    record: decode(&format!("{}/{id}", self.path), data)?,
                    child: child.clone(),
                    created: stat.czxid,
                });
            }
        }
        Ok(all)
    }
}

/// A transaction returned by `read_all`, with the data of the requested child.
struct Found {
    id: String,
    record: Record,
    child: Bytes,
    created: Zxid,
}

fn decode(path: &str, data: &[u8]) -> Result<Record, Error> {
    serde_json::from_slice(data).map_err(|error| Error::Foreign {
        path: path.to_owned(),
        found: format!("other data ({error})"),
        wanted: "a transaction record",
    })
}

/// Asserts that any data that decodes survives an encoding round trip.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(data: &[u8]) {
    if let Some(vote) = Vote::parse(data) {
        assert_eq!(vote.word(), data);
    }
    if let Ok(record) = decode("/a", data) {
        let written = serde_json::to_vec(&record).expect("it is plain");
        let again = decode("/a", &written).expect("it was written");
        assert_eq!(serde_json::to_vec(&again).ok(), Some(written));
    }
}

fn check_names(id: &str, participants: &[String]) -> Result<(), Error> {
    let refuse = |what: String| Err(Error::InvalidArgument(what));
    if participants.is_empty() || participants.len() > PARTICIPANTS_MAX {
        let count = participants.len();
        return refuse(format!(
            "a transaction needs 1 to {PARTICIPANTS_MAX} participants, not {count}"
        ));
    }
    let mut seen = BTreeSet::new();
    for name in participants {
        if name.is_empty() || name.contains('/') {
            return refuse(format!(
                "{name:?} is not a valid participant name: it must be non-empty and contain no \
                 slash"
            ));
        }
        if !seen.insert(name) {
            return refuse(format!("participant {name} is listed twice"));
        }
    }
    if id.is_empty() || id.contains('/') {
        return refuse(format!(
            "{id:?} is not a valid transaction id: it must be non-empty and contain no slash"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_names_rejects_invalid_ids_and_participants() {
        let names =
            |names: &[&str]| -> Vec<String> { names.iter().map(|&name| name.to_owned()).collect() };
        assert!(check_names("1", &names(&["a", "b"])).is_ok());
        for (id, participants) in [
            ("1", &[][..]),
            ("1", &["a", "a"]),
            ("1", &["a/b"]),
            ("1", &[""]),
            ("", &["a"]),
            ("x/y", &["a"]),
        ] {
            assert!(
                check_names(id, &names(participants)).is_err(),
                "{id} {participants:?}"
            );
        }
    }

    #[test]
    fn vote_round_trips_through_its_encoding() {
        for vote in [Vote::Commit, Vote::Abort] {
            assert_eq!(Vote::parse(vote.word()), Some(vote));
        }
        assert_eq!(Vote::parse(b""), None);
        assert_eq!(Vote::parse(b"committed"), None);
    }
}
