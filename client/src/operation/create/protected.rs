//! Protected creates, which find out whether a lost request was applied, by a mark in the znode's name.

use std::time::Duration;

use quorate_protocol::multi::MultiOp;
use quorate_protocol::{Request, SessionId};
use tokio::runtime::Handle;

use super::{Create, Created, Protection};
use crate::client::Client;
use crate::error::{Error, Outcome, Reason, Target};
use crate::operation::{Backoff, Prepare, Prepared, Sent, send_once};
use crate::recursive::join;
use crate::transaction::Transaction;
use crate::watch::registry::parent;

/// The longest pause between attempts to find out what became of a protected znode.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A protected znode and its companion.
#[derive(Clone, Debug)]
pub struct Pair {
    /// With a companion, the stat is all zeros on Apache ZooKeeper before 3.8.4.
    pub created: Created,
    /// The companion's path, if one was requested.
    pub companion: Option<String>,
}

struct Protected {
    create: Create,
    protection: Protection,
    /// The companion's name, with the mark and without a number.
    companion: Option<String>,
    prepared: Prepared,
}

pub(super) fn send(
    mut create: Create,
    protection: Protection,
    companion: Option<&str>,
) -> Sent<Pair> {
    // Sent again blindly, it would make a second znode.
    create.policy.idempotent = false;
    let prepared = match prepare(&create, companion) {
        Ok(prepared) => prepared,
        Err(error) => return Sent::failed(error),
    };
    let (client, target) = (create.client.clone(), prepared.target.clone());
    let protected = Protected {
        companion: companion.map(|name| format!("{}{name}", protection.mark)),
        create,
        protection,
        prepared,
    };
    let (done, answer) = tokio::sync::oneshot::channel();
    // The clean-up must outlast the caller's runtime, if that is not the session's.
    let _runtime = client.runtime().enter();
    let first = protected.attempt();
    // The first attempt has its place; what follows is carried to its end by a task of its own.
    client.process().spawn(async move {
        let result = protected.finish(first).await.map(|pair| Unclaimed {
            claim: Some((pair, protected.create.client)),
            delete_if_dropped: protected.protection.delete_if_dropped,
            runtime: Handle::current(),
        });
        // If the caller has gone, the result is dropped here.
        done.send(result).ok();
    });
    Sent::driven(async move {
        let answer = answer.await;
        let lost = Err(Error::Closed { target, sent: true });
        answer.unwrap_or(lost).and_then(Unclaimed::claim)
    })
}

fn prepare(create: &Create, companion: Option<&str>) -> Result<Prepared, Error> {
    let mut prepared = create.prepare(&create.client)?;
    let Some(name) = companion else {
        return Ok(prepared);
    };
    let second = Create {
        path: join(parent(&create.path), name),
        ..create.clone()
    };
    let (Request::Create2(first), Request::Create2(second)) =
        (prepared.request, second.prepare(&create.client)?.request)
    else {
        let (target, what) = (
            prepared.target,
            "a container or a znode with a TTL cannot have a companion",
        );
        return Err(Error::InvalidArgument { target, what });
    };
    prepared.request = Request::Multi(vec![MultiOp::Create2(first), MultiOp::Create2(second)]);
    Ok(prepared)
}

impl Protected {
    fn attempt(&self) -> Sent<Pair> {
        let Create { client, policy, .. } = &self.create;
        let (target, request) = (self.prepared.target.clone(), &self.prepared.request);
        if self.companion.is_none() {
            return send_once(client, target, request, None, *policy, |answer, client| {
                let created = Create::decode(answer, client)?;
                let companion = None;
                Ok(Pair { created, companion })
            });
        }
        let sent = send_once(
            client,
            target.clone(),
            request,
            None,
            *policy,
            Transaction::decode,
        );
        Sent::driven(async move {
            let committed = sent
                .await?
                .map_err(|failed| failed.into_error(target.clone()))?;
            let Some((created, companion)) = committed.created(0).zip(committed.created(1)) else {
                let what = "expected the results of two creates".to_owned();
                return Err(Error::BadAnswer { target, what });
            };
            Ok(Pair {
                created: created.clone(),
                companion: Some(companion.path.clone()),
            })
        })
    }

    async fn finish(&self, first: Sent<Pair>) -> Result<Pair, Error> {
        let client = &self.create.client;
        let mut result = first.await;
        let mut backoff = Backoff::new(client, PAUSE_MAX);
        loop {
            let error = match result {
                // A plain name that exists with our mark in it is ours.
                Err(error)
                    if (error.outcome() != Outcome::NotApplied || error.is(Reason::NodeExists))
                        && !error.needs_new_session() =>
                {
                    error
                }
                other => return other,
            };
            match self.find(client.session()).await {
                Ok(Some(pair)) => return Ok(pair),
                Ok(None) => {
                    // Nor one that answers at once that it has failed. One that was lost is another matter.
                    if matches!(error, Error::Refused { .. }) {
                        backoff.wait().await;
                    }
                    result = self.attempt().await;
                }
                // The caller learns that the outcome is unknown.
                Err(found) if found.needs_new_session() => {
                    return Err(found_over(error.target().clone(), &found));
                }
                Err(found) if found.is_retryable() => {
                    // A busy server that refuses at once must not be flooded.
                    backoff.wait().await;
                    result = Err(error);
                }
                Err(_) => return Err(error),
            }
        }
    }

    /// Looks for the znodes by their mark. If they are incomplete, or belong to an earlier session, it deletes them.
    async fn find(&self, session: Option<SessionId>) -> Result<Option<Pair>, Error> {
        let (client, parent) = (&self.create.client, parent(&self.create.path));
        let names = self.marked_children(parent).await?;
        let is_companion = |name: &&String| {
            self.companion
                .as_ref()
                .is_some_and(|it| name.starts_with(it))
        };
        let companion = names
            .iter()
            .find(is_companion)
            .map(|name| join(parent, name));
        if let Some(name) = names.iter().find(|name| !is_companion(name))
            && companion.is_some() == self.companion.is_some()
            && let path = join(parent, name)
            && let Some(stat) = client.exists(&path).await?
            && (!self.create.plan.ephemeral || SessionId::new(stat.ephemeral_owner) == session)
        {
            let created = Created { path, stat };
            return Ok(Some(Pair { created, companion }));
        }
        for name in &names {
            client
                .delete(&join(parent, name))
                .guaranteed()
                .send()
                .await?;
        }
        Ok(None)
    }

    async fn marked_children(&self, parent: &str) -> Result<Vec<String>, Error> {
        let (client, mark) = (&self.create.client, &*self.protection.mark);
        // The server may be behind the one that was lost.
        client.sync(parent).await?;
        // All of them may be more than an answer holds.
        let names = match client.children_after(parent, mark).limit(2).await {
            Err(error) if error.is(Reason::Unimplemented) => {
                client.children(parent).await.map(|(names, _)| names)
            }
            page => page.map(|page| page.names),
        };
        match names {
            Ok(names) => Ok(names
                .into_iter()
                .filter(|it| it.starts_with(mark))
                .collect()),
            Err(error) if error.is(Reason::NoNode) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

/// Znodes whose creator may have gone: deleted if this is dropped, where that was requested.
struct Unclaimed {
    claim: Option<(Pair, Client)>,
    delete_if_dropped: bool,
    runtime: Handle,
}

impl Unclaimed {
    fn claim(mut self) -> Result<Pair, Error> {
        match self.claim.take() {
            Some((pair, _)) => Ok(pair),
            None => unreachable!("it is claimed once"),
        }
    }
}

impl Drop for Unclaimed {
    fn drop(&mut self) {
        if let Some((pair, client)) = self.claim.take()
            && self.delete_if_dropped
        {
            // It may be dropped outside of the runtime.
            let _runtime = self.runtime.enter();
            for path in pair.companion.iter().chain([&pair.created.path]) {
                drop(client.delete(path).guaranteed().send());
            }
        }
    }
}

fn found_over(target: Target, over: &Error) -> Error {
    match over {
        Error::SessionExpired { .. } => Error::SessionExpired { target, sent: true },
        Error::AuthFailed { .. } => Error::AuthFailed { target, sent: true },
        Error::NotLetIn { fault, .. } => Error::NotLetIn {
            target,
            sent: true,
            fault: *fault,
        },
        _ => Error::Closed { target, sent: true },
    }
}
