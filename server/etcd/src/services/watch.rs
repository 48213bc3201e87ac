//! The service Watch: one stream, many watches.
//!
//! All responses of a stream are made by one loop, in the order in which they are sent. So `created` precedes a
//! watch's events, nothing follows `canceled`, and progress cannot overtake an event.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_server::serving::kv_client::AdmittedWatch;
use quorate_server::serving::memory::MemoryClaim;
use quorate_state::kv::{Access, Error, Keys, Op, Range, Store};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::Status;

use super::kv::{key_value, keys};
use crate::budget::{ALLOWANCE_BYTES, Charge};
use crate::call::{Call, Streams};
use crate::errors::{limited, name_of, refused};
use crate::outgoing::line_batch_bytes;
use crate::watches::{SLICE_STEPS, Turn, Watcher};
use crate::wire::*;

/// A response takes no further revision beyond so many events or bytes.
const EVENTS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;
/// Events of this size fit a connection's allowance, so only its other calls and responses can be in their way.
const RETRIED_BYTES_MAX: usize = ALLOWANCE_BYTES / 4 * 3;
/// What a watch takes in this stream and in the table of watches, apart from its keys.
const WATCH_BYTES: usize = 700;

/// In place of a watch's id: none, or all.
const NO_WATCH: i64 = -1;
const NO_PUT: i32 = 0;
const NO_DELETE: i32 = 1;

struct Stream<'a> {
    call: &'a Call,
    streams: Streams<WatchRequest, WatchResponse>,
    watcher: Watcher<'a>,
    watches: BTreeMap<i64, Options>,
    next_id: i64,
    /// Whether the client has asked how far all watches are, and has no answer yet.
    owes_progress: bool,
}

struct Options {
    puts: bool,
    deletes: bool,
    previous: bool,
    fragment: bool,
    progress: bool,
    /// Since progress was last due.
    had_events: bool,
    _charge: Charge,
    _admitted: AdmittedWatch,
}

pub(super) async fn watch(
    call: Call,
    streams: Streams<WatchRequest, WatchResponse>,
) -> Result<(), Status> {
    call.look(Store::check_served)?;
    let period = Duration::from_millis(call.server().config.etcd.progress_interval_ms.into());
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stream = Stream {
        call: &call,
        streams,
        watcher: call.api().watches.watcher(),
        watches: BTreeMap::new(),
        next_id: 0,
        owes_progress: false,
    };
    // Watches outlive the requests: at the gateway there is only one.
    let mut has_more = true;
    loop {
        tokio::select! {
            next = stream.streams.next(), if has_more => match next? {
                Some(request) => stream.on_request(request).await?,
                None => has_more = false,
            },
            () = stream.watcher.due() => stream.send_events().await?,
            _ = ticks.tick() => stream.notify_progress().await?,
        }
        if stream.owes_progress && !stream.watcher.is_due() {
            stream.answer_progress().await?;
        }
        // A long history may have nothing to send, and so nothing to wait for.
        tokio::task::consume_budget().await;
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// How many events to charge for a list that holds a whole revision. A long list is charged for its capacity, and for
/// doubling that before the next turn can make it do so.
fn slots_needed(length: usize, capacity: usize, has_more: bool) -> usize {
    match length {
        ..SLICE_STEPS => length,
        _ if has_more && length + SLICE_STEPS > capacity => 2 * capacity,
        _ => capacity,
    }
}

impl Stream<'_> {
    fn response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        WatchResponse {
            header: self.call.header(revision),
            watch_id,
            ..WatchResponse::default()
        }
    }

    fn revision(&self) -> Result<i64, Status> {
        self.call.look(|store| Ok(store.revision()))
    }

    async fn on_request(&mut self, request: WatchRequest) -> Result<(), Status> {
        self.owes_progress |= request.progress_request.is_some();
        if let Some(request) = request.create_request {
            return self.create(request).await;
        }
        if let Some(WatchCancelRequest { watch_id }) = request.cancel_request
            && self.watches.remove(&watch_id).is_some()
        {
            self.watcher.remove(watch_id);
            let response = WatchResponse {
                canceled: true,
                ..self.response(watch_id, self.revision()?)
            };
            self.streams.send(response).await?;
        }
        Ok(())
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), Status> {
        let key = match request.key.is_empty() {
            true => Bytes::from_static(&[0]),
            false => request.key.clone(),
        };
        let keys = keys(key, request.range_end.clone());
        let range = Op::Range(Range {
            keys: keys.clone(),
            ..Range::default()
        });
        let paced = self.call.admit_read(Some(&range)).await;
        let check = || {
            self.call
                .look(|store| Ok(store.auth().check(&self.call.caller, &keys, Access::Read)))
        };
        // A right may have been granted a moment ago, at another server.
        if check()?.is_err() {
            self.call.catch_up().await?;
        }
        let permitted = check()?;
        let compacted = self.call.look(|store| Ok(store.compacted()))?;
        let paced = paced.map_err(|status| status.message().to_owned());
        let (id, revision) = match paced.and_then(|()| self.add(&request, &keys, permitted)) {
            Ok(added) => added,
            Err(cancel_reason) => {
                let refusal = self.response(NO_WATCH, self.revision()?);
                let refusal = WatchResponse {
                    created: true,
                    canceled: true,
                    cancel_reason,
                    ..refusal
                };
                return self.streams.send(refusal).await;
            }
        };
        self.streams
            .send(WatchResponse {
                created: true,
                ..self.response(id, revision)
            })
            .await?;
        if (1..compacted).contains(&request.start_revision) {
            self.end_compacted(id, compacted).await?;
        }
        Ok(())
    }

    /// Returns the watch's id and the store's revision, or why there is no watch.
    fn add(
        &mut self,
        request: &WatchCreateRequest,
        keys: &Keys,
        permitted: Result<(), Error>,
    ) -> Result<(i64, i64), String> {
        let reason = |error| {
            let status = refused(error);
            format!(
                "rpc error: code = {} desc = {}",
                name_of(status.code()),
                status.message()
            )
        };
        permitted.map_err(reason)?;
        if request.start_revision < 0 {
            return Err(refused(Error::Compacted).message().to_owned());
        }
        if keys.is_empty() {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        let id = match request.watch_id {
            0 => {
                while self.watches.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                self.next_id - 1
            }
            id if self.watches.contains_key(&id) => {
                return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
            }
            id => id,
        };
        let claimed = self.call.claim_memory(MemoryClaim::Client);
        claimed.map_err(|it| it.message().to_owned())?;
        let mut charge = self.call.peer.watch_account.force(0);
        charge
            .resize(WATCH_BYTES + keys.key.len() + keys.end.len())
            .map_err(|_| self.call.peer.over_budget(true).message().to_owned())?;
        let client = &self.call.peer.client;
        let admitted = client
            .admit_watch(&self.call.caller)
            .map_err(|it| limited(&it).message().to_owned())?;
        client.count_read(None, 0);
        let revision = self.watcher.add(id, keys, request.start_revision);
        let revision = revision.ok_or("quorate: this server has reached its watch limit")?;
        let options = Options {
            puts: !request.filters.contains(&NO_PUT),
            deletes: !request.filters.contains(&NO_DELETE),
            previous: request.prev_kv,
            fragment: request.fragment,
            progress: request.progress_notify,
            had_events: false,
            _charge: charge,
            _admitted: admitted,
        };
        self.watches.insert(id, options);
        Ok((id, revision))
    }

    async fn end_compacted(&mut self, id: i64, compact_revision: i64) -> Result<(), Status> {
        self.watches.remove(&id);
        self.watcher.remove(id);
        let response = self.response(id, self.revision()?);
        self.streams
            .send(WatchResponse {
                canceled: true,
                compact_revision,
                ..response
            })
            .await
    }

    /// Sends events of one watch: as many revisions as fit the memory budget, and at least one.
    async fn send_events(&mut self) -> Result<(), Status> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        let mut charge = self.call.charge(0)?;
        let mut has_sent_fragment = false;
        loop {
            self.streams.ready().await?;
            let batch = self.call.peer.account.batch(size_of::<Event>());
            let bytes_max = match self.call.format {
                Format::Protobuf => BYTES_MAX,
                Format::Json => BYTES_MAX.min(line_batch_bytes(&self.call.peer.account)),
            };
            let turn = self.watcher.turn_within(batch, |id, event| {
                let options = self.watches.get(&id);
                if let Some(options) =
                    options.filter(|it| if event.is_put() { it.puts } else { it.deletes })
                {
                    let event = Event {
                        kind: (!event.is_put()).into(),
                        kv: Some(key_value(event.pair())),
                        prev_kv: options
                            .previous
                            .then(|| event.previous())
                            .flatten()
                            .map(key_value),
                    };
                    bytes += event.encoded_len();
                    events.push(event);
                }
                events.len() < EVENTS_MAX && bytes < bytes_max
            });
            let (id, end) = match turn {
                Some((id, Turn::Unfinished)) => (id, None),
                Some((id, Turn::UpTo(revision))) => (id, Some(revision)),
                Some((id, Turn::Compacted(revision))) => {
                    return self.end_compacted(id, revision).await;
                }
                None => return Ok(()),
            };
            let is_fragmented = self.watches.get(&id).is_some_and(|it| it.fragment);
            let slots = match is_fragmented {
                true => events.len(),
                false => slots_needed(events.len(), events.capacity(), end.is_none()),
            };
            if let Err(refusal) = self.call.resize(&mut charge, slots * size_of::<Event>()) {
                drop(charge);
                return self.end_over_budget(id, events, refusal).await;
            }
            let may_split = self.watches.get_mut(&id).is_some_and(|options| {
                options.had_events |= !events.is_empty();
                options.fragment
            });
            let is_long = may_split && bytes >= self.call.message_bytes_max();
            let is_due = match end {
                Some(_) => has_sent_fragment || !events.is_empty(),
                None => is_long || may_split && events.len() >= batch,
            };
            if is_due {
                let revision = end.unwrap_or_else(|| events.last().map_or(0, revision_of));
                let response = WatchResponse {
                    events: std::mem::take(&mut events),
                    fragment: end.is_none(),
                    ..self.response(id, revision)
                };
                self.send_parts(response, is_long, &mut charge).await?;
                (has_sent_fragment, bytes) = (true, 0);
            }
            if end.is_some() {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Sends a response, in fragments if it `is_long`. Each part moves from `charge` to the response that carries it.
    async fn send_parts(
        &mut self,
        mut response: WatchResponse,
        is_long: bool,
        charge: &mut Charge,
    ) -> Result<(), Status> {
        if is_long {
            let (mut bytes, bytes_max) = (0, BYTES_MAX.min(self.call.message_bytes_max() / 2));
            for event in std::mem::take(&mut response.events) {
                if bytes > 0 && bytes + event.encoded_len() > bytes_max {
                    let events = std::mem::take(&mut response.events);
                    self.streams.ready().await?;
                    charge.force(charge.bytes() - size_of_val(events.as_slice()));
                    let part = WatchResponse {
                        events,
                        fragment: true,
                        ..response.clone()
                    };
                    self.streams.send(part).await?;
                    bytes = 0;
                }
                bytes += event.encoded_len();
                response.events.push(event);
            }
            self.streams.ready().await?;
        }
        charge.force(0);
        self.streams.send(response).await
    }

    /// Sends the revisions before the last one of `events`, which did not fit. Then ends the stream if resuming it can help,
    /// and otherwise cancels only this watch.
    async fn end_over_budget(
        &mut self,
        id: i64,
        mut events: Vec<Event>,
        refusal: Status,
    ) -> Result<(), Status> {
        let revision = events.last().map_or(0, revision_of);
        let earlier = events.partition_point(|event| revision_of(event) < revision);
        let may_resume = size_of_val(&events[earlier..]) <= RETRIED_BYTES_MAX
            || self.watches.get(&id).is_some_and(|it| it.fragment);
        events.truncate(earlier);
        events.shrink_to_fit();
        if earlier > 0 {
            let response = self.response(id, revision - 1);
            self.streams
                .send(WatchResponse { events, ..response })
                .await?;
        }
        if may_resume {
            return Err(refusal);
        }
        self.watches.remove(&id);
        self.watcher.remove(id);
        let response = WatchResponse {
            canceled: true,
            cancel_reason: format!(
                "quorate: the events of revision {revision} do not fit the server's memory budget: watch with fragment=true, \
                 or raise quorate.memoryBudgetBytes"
            ),
            ..self.response(id, self.revision()?)
        };
        self.streams.send(response).await
    }

    async fn answer_progress(&mut self) -> Result<(), Status> {
        let noted = self.watcher.noted_revision().await;
        match noted {
            Some(revision) if self.watcher.have_all_reached(revision) => {
                self.owes_progress = false;
                self.streams.send(self.response(NO_WATCH, revision)).await
            }
            // With events to send, the response follows them. With a start in the future there is none.
            _ => {
                self.owes_progress = self.watcher.is_due();
                Ok(())
            }
        }
    }

    async fn notify_progress(&mut self) -> Result<(), Status> {
        let watches = self.watches.iter_mut();
        let quiet = watches.filter_map(|(id, it)| {
            (!std::mem::take(&mut it.had_events) && it.progress).then_some(*id)
        });
        let quiet: Vec<i64> = quiet.collect();
        let Some(revision) = self.watcher.noted_revision().await else {
            return Ok(());
        };
        for id in quiet {
            if self.watcher.has_reached(id, revision) {
                self.streams.send(self.response(id, revision)).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_events_is_charged_before_it_grows() {
        for turn in [SLICE_STEPS, 5_000] {
            let mut events: Vec<u8> = Vec::new();
            while events.len() < 300_000 {
                let charged = slots_needed(events.len(), events.capacity(), true);
                events.extend((0..turn).map(|_| 0));
                assert!(
                    events.capacity() <= charged.max(2 * SLICE_STEPS),
                    "{}",
                    events.len()
                );
            }
        }
    }
}
