//! A watcher of the whole registry, which must see every acknowledged write once, in order, with its previous version.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use quorate_etcd::wire::{Event, WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::sync::watch::Receiver;

use super::cluster::REGISTRY;
use crate::error::WrongAnswer;
use crate::etcd::channel::Channel;
use crate::etcd::{WATCH, prefix_end};

/// A digest of a set of writes. It does not depend on their order, because acknowledgements arrive in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    writes: u64,
    last_revision: i64,
    digest: u64,
}

impl History {
    pub(super) fn add(&mut self, key: &[u8], previous_revision: i64, revision: i64) {
        let mut hasher = DefaultHasher::new();
        (key, previous_revision, revision).hash(&mut hasher);
        self.writes += 1;
        self.last_revision = self.last_revision.max(revision);
        self.digest = self.digest.wrapping_add(hasher.finish());
    }

    fn add_event(&mut self, event: Event) -> Result<(), WrongAnswer> {
        let fault = match (event.kv, event.prev_kv) {
            (Some(current), _) if current.mod_revision <= self.last_revision => "is out of order",
            (Some(current), Some(previous))
                if !current.value.is_empty() && current.value.len() == previous.value.len() =>
            {
                self.add(&current.key, previous.mod_revision, current.mod_revision);
                return Ok(());
            }
            _ => "lacks its value or the previous value",
        };
        let last = self.last_revision;
        Err(WrongAnswer(format!(
            "the watch event after revision {last} {fault}"
        )))
    }
}

/// Watches the writes after `revision`. Returns once `written` has the writers' history and the events match it.
pub(super) async fn watch(
    server: SocketAddr,
    revision: i64,
    mut written: Receiver<Option<History>>,
) -> Result<()> {
    let create = WatchCreateRequest {
        key: REGISTRY.into(),
        range_end: prefix_end(REGISTRY),
        start_revision: revision + 1,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        create_request: Some(create),
        ..WatchRequest::default()
    };
    let channel = Channel::connect(server).await?;
    let mut stream = channel.stream(WATCH, &request).await?;
    let mut seen = History::default();
    loop {
        let expected = *written.borrow_and_update();
        if let Some(expected) = expected.filter(|all| seen.last_revision >= all.last_revision) {
            let (events, writes) = (seen.writes, expected.writes);
            ensure!(
                seen == expected,
                WrongAnswer(format!(
                    "a watcher's {events} events differ from the {writes} writes"
                ))
            );
            return Ok(());
        }
        tokio::select! {
            changed = written.changed(), if expected.is_none() => changed?,
            reply = stream.next::<WatchResponse>() => {
                let reply = reply?;
                ensure!(!reply.canceled, "a watch was cancelled: {}", reply.cancel_reason);
                reply.events.into_iter().try_for_each(|event| seen.add_event(event))?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd::wire::KeyValue;

    use super::*;

    /// Each event is a previous revision, if it has one, and a revision.
    fn seen(events: &[(Option<i64>, i64)]) -> Option<History> {
        let version = |mod_revision| KeyValue {
            key: "k".into(),
            mod_revision,
            value: "v".into(),
            ..KeyValue::default()
        };
        let mut seen = History::default();
        for (previous, current) in events {
            let (kv, prev_kv) = (Some(version(*current)), previous.map(version));
            seen.add_event(Event {
                kind: 0,
                kv,
                prev_kv,
            })
            .ok()?;
        }
        Some(seen)
    }

    #[test]
    fn only_complete_ordered_events_match_the_writes() {
        let mut written = History::default();
        written.add(b"k", 2, 3);
        written.add(b"k", 1, 2);
        assert_eq!(seen(&[(Some(1), 2), (Some(2), 3)]), Some(written));
        for wrong in [
            &[(Some(2), 3)][..],
            &[(Some(2), 3), (Some(1), 2)],
            &[(Some(1), 2), (Some(1), 2), (Some(2), 3)],
            &[(Some(1), 2), (Some(1), 3)],
            &[(Some(1), 2), (None, 3)],
        ] {
            assert_ne!(seen(wrong), Some(written), "{wrong:?}");
        }
    }
}
