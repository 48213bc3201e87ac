//! Waits until a contender is first in the queue.

use quorate_client::{Client, SessionId};

use crate::Error;
use crate::lock::held_here;
use crate::lock::rules::policy::OnSessionLoss;
use crate::lock::rules::position::{Position, Rule, in_the_way};
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::place::{FirstLook, Place};
use crate::lock::wait_queue::successor::Next;
use crate::lock::wait_queue::take_over::RequestWatch;
use crate::lock::wait_queue::wait_limit::{Obstacle, Waiting};
use crate::shared::directory::Kind;

impl Contenders {
    /// Waits until this place is first, and returns the next waiter.
    ///
    /// A child with a lower number was created before ours, so any server that has ours also has
    /// that child. A lagging server can therefore lengthen the wait, but never shorten it.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Displaced`]: the znode is gone. Those of a session that is over.
    pub(crate) async fn wait_until_first(
        &self,
        place: &mut Place,
        rule: Rule,
        mut first_look: Option<FirstLook>,
        waiting: &Waiting,
    ) -> Result<Option<Next>, Error> {
        let mut is_told = false;
        let mut requests = RequestWatch::default();
        loop {
            // Pipeline the record read with the listing, because the grant needs both if we are
            // first. Elections skip this, since most candidates wait for a long time. Semaphores
            // have no record.
            let is_soon = matches!(self.kind, Kind::Lock | Kind::ReadWriteLock);
            let (record, candidates) = match first_look.take() {
                Some(look) if place.accept(&look, rule) => {
                    return Ok(self.next_after(place.name(), &look.candidates));
                }
                Some(look) => (None, look.candidates),
                None => match place.first_list.take() {
                    Some(candidates) => (None, candidates),
                    None => {
                        let record = is_soon.then(|| self.client.get(&self.path).send());
                        (record, self.read().await?)
                    }
                },
            };
            let mut position = place.position(&candidates, rule);
            if let (Position::First, Some(leader)) = (&position, &place.behind)
                && candidates.iter().any(|other| other.name == *leader)
            {
                position = Position::After(leader.clone());
            }
            let ahead = match position {
                Position::First if self.kind == Kind::Semaphore => return Ok(None),
                Position::First => {
                    let record = record.unwrap_or_else(|| self.client.get(&self.path).send());
                    place.record = self.seen(record.await)?;
                    place.requests = requests.if_idle();
                    return Ok(self.next_after(place.name(), &candidates));
                }
                Position::Missing => return Err(self.displaced()),
                Position::After(ahead) => ahead,
            };
            drop(record);
            waiting.set(Obstacle::Contender);
            if !is_told {
                let own = candidates.iter().find(|own| own.name == place.name());
                let before = own.map(|own| in_the_way(&candidates, own, rule));
                let mut before = before.into_iter().flatten();
                match before.find(|other| held_here::is_held(&self.child(&other.name))) {
                    Some(_) => held_here::tell(&self.path),
                    None => {
                        tracing::info!(path = %self.path, %ahead, "waiting for the preceding contender");
                    }
                }
                is_told = true;
            }
            let (found, gone) = self.client.exists(&self.child(&ahead)).watch().await?;
            if found.is_none() {
                continue;
            }
            // An event does not identify the next holder, so the queue is always read again. If the
            // session has ended, the next request reports it.
            match self.kind {
                Kind::Election => {
                    let asked = self.take_over_request(place, &mut requests);
                    tokio::select! {
                        _ = gone.changed() => {}
                        asked = asked => self.move_behind(&asked?, place).await?,
                    }
                }
                _ => drop(gone.changed().await),
            }
        }
    }
}

/// Prepares to retry after `error`, waiting for a new session if needed. Returns the error if the
/// policy forbids a retry or a retry cannot succeed.
pub(crate) async fn after_loss(
    client: &Client,
    lost: Option<SessionId>,
    policy: OnSessionLoss,
    error: Error,
) -> Result<(), Error> {
    let may_go_on = match &error {
        // `Lost` arises between the grant and the first check of the session.
        Error::Displaced { .. } | Error::Lost { .. } => true,
        Error::Client(error) => error.needs_new_session() || client.session() != lost,
        _ => false,
    };
    if policy == OnSessionLoss::Fail || !may_go_on {
        return Err(error);
    }
    if matches!(error, Error::Displaced { .. }) {
        return Ok(());
    }
    match crate::shared::retry::wait_for_new_session(client, lost).await {
        true => Ok(()),
        false => Err(error),
    }
}
