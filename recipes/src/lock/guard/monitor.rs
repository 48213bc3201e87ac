//! Monitors the lease clock, the session and the holder's znode, and stops or ends the lease accordingly.

use std::pin::{Pin, pin};

use quorate_client::operation::{Get, Watched};
use quorate_client::watch::Watcher;
use quorate_client::{EventType, Reason, SessionState};
use tokio::time::Instant;

use crate::lock::guard::watch::Watch;
use crate::lock::layout::request;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Transfer;
use crate::lock::rules::timing::Phase;
use crate::shared::directory::Kind;

/// Retry periods from one look at a znode to the next while a watch tells of its changes. It does not tell of another
/// ACL, for which a holder stops; and there may be thousands of them.
const RETRIES_WATCHED: u32 = 30;

/// The result of a read of the holder's znode.
enum Look {
    /// It is ours.
    Ours {
        /// Tells of the next change.
        watch: Option<Watcher>,
        /// A request to give it back.
        stop: Option<StopReason>,
        /// A request to hand it over.
        transfer: Option<Transfer>,
    },
    /// We may not read it any more.
    NoAccess,
    End(StopReason),
    /// Nothing: there is no connection.
    Nothing,
}

impl Watch {
    /// Returns when it is held no more.
    pub(super) async fn monitor(&self, mut watcher: Option<Watcher>) {
        let lease = &self.lease;
        let schedule = *lease.schedule();
        let mut states = lease.client().states();
        let mut next_look = Instant::now();
        if watcher.is_some() {
            next_look += schedule.retry_period * RETRIES_WATCHED;
        }
        // Never awaited alone: a server that does not answer must not delay the signal to stop.
        let mut look: Option<Pin<Box<dyn Future<Output = Look> + Send + '_>>> = None;
        let mut companion_is_deleted = pin!(self.companion_is_deleted());
        loop {
            if lease.is_over() {
                return;
            }
            let phase = lease.look();
            if let Some(reason) = lease.stop_reason() {
                self.tell_stopping(&reason);
            }
            let left = match phase {
                Phase::Held { left } | Phase::Stopping { left } => left,
                Phase::Over => return,
            };
            if look.is_none() && next_look <= Instant::now() {
                next_look = Instant::now() + schedule.retry_period;
                look = Some(Box::pin(self.look(watcher.is_none())));
            }
            // The runtime's timers stop while the machine sleeps, and the lease clock does not: so
            // never for long.
            let nap = left.min(schedule.session_timeout / 24);
            let event = async {
                match watcher.as_mut() {
                    Some(watcher) => watcher.await,
                    None => std::future::pending().await,
                }
            };
            let looked = async {
                match look.as_mut() {
                    Some(look) => look.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = tokio::time::sleep(nap) => {}
                () = lease.shutdown() => {}
                () = lease.client().closing() => {
                    lease.end_it(StopReason::SessionOver);
                    return;
                }
                () = &mut companion_is_deleted => {
                    lease.end_it(StopReason::NodeDeleted);
                    return;
                }
                state = states.next() => match state {
                    Some(SessionState::Expired | SessionState::Closed | SessionState::AuthFailed) | None => {
                        lease.end_it(StopReason::SessionOver);
                        return;
                    }
                    Some(SessionState::Reconnected { .. }) => next_look = Instant::now(),
                    Some(_) => {}
                },
                event = event => {
                    watcher = None;
                    match event {
                        Ok(event) if event.kind == EventType::NodeDeleted => {
                            lease.end_it(StopReason::NodeDeleted);
                            return;
                        }
                        _ => next_look = Instant::now(),
                    }
                }
                seen = looked => {
                    look = None;
                    match seen {
                        Look::Ours { watch, stop, transfer } => {
                            watcher = watch.or(watcher);
                            if watcher.is_some() {
                                next_look = Instant::now() + schedule.retry_period * RETRIES_WATCHED;
                            }
                            lease.ask_for_transfer(transfer);
                            if let Some(reason) = stop {
                                lease.stop(reason);
                            }
                        }
                        Look::NoAccess => {
                            lease.freeze();
                            lease.stop(StopReason::NoAccess);
                        }
                        Look::End(reason) => {
                            lease.end_it(reason);
                            return;
                        }
                        Look::Nothing => {}
                    }
                }
            }
        }
    }

    /// Resolves when the holder's companion is gone, after which kazoo no longer waits for the holder.
    async fn companion_is_deleted(&self) {
        let (lease, client) = (&self.lease, self.lease.client());
        let Some(companion) = lease.companion() else {
            return std::future::pending().await;
        };
        loop {
            // A short hold needs no watch, because its release finds a deletion too.
            tokio::time::sleep(lease.schedule().session_timeout / 24).await;
            while let Ok((found, changed)) = client.exists(companion).fail_fast().watch().await
                && client.session() == Some(lease.session())
            {
                if found.is_none() {
                    return;
                }
                match changed.await {
                    Ok(event) if event.kind == EventType::NodeDeleted => return,
                    Ok(_) => {}
                    Err(_) => break,
                }
            }
        }
    }

    /// Reads the holder's znode: whether it is there and ours, and whether somebody asks for what we
    /// hold.
    async fn look(&self, watch: bool) -> Look {
        let lease = &self.lease;
        let get = lease.client().get(lease.node()).fail_fast();
        let (read, watcher) = match watch {
            false => (get.await, None),
            true => match watched(get).await {
                Ok((read, watcher)) => (Ok(read), Some(watcher)),
                Err(error) => (Err(error), None),
            },
        };
        if let Ok((data, stat)) = &read
            && self.line.kind == Kind::Election
            && (request::revoked(data).is_some() || request::takes_over_from(data).is_some())
        {
            // Other libraries show this data as the leader's identity. Clients of release 0.2.0 write requests here.
            let restore = lease.client().set(lease.node(), lease.identity());
            let restore = restore.if_version(stat.version).into_future();
            lease.client().process().spawn(restore);
        }
        match read {
            Ok((_, stat)) if stat.ephemeral_owner != lease.session().get() => {
                Look::End(StopReason::NodeDeleted)
            }
            Ok((data, stat)) => Look::Ours {
                watch: watcher,
                stop: request::revoked(&data),
                transfer: request::transferred(&data).map(|to| Transfer {
                    to,
                    version: stat.version,
                }),
            },
            Err(error) if error.is(Reason::NoNode) => Look::End(StopReason::NodeDeleted),
            Err(error) if error.is(Reason::NoAuth) => Look::NoAccess,
            Err(_) => Look::Nothing,
        }
    }
}

type Read = (bytes::Bytes, quorate_client::Stat);

async fn watched(get: Get) -> Result<(Read, Watcher), quorate_client::Error> {
    let watched: Watched<Get> = get.watch();
    watched.await
}
