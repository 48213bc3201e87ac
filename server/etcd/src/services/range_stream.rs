//! The call RangeStream: one range at one revision, read in slices as fast as the client takes them.
//!
//! Nothing is held between slices but the revision. As in etcd, a compaction beyond that revision ends the call with an error.

use quorate_state::kv::{Access, Answer, Done, Error, Found, Op, Pair, Range, Sort};
use tonic::Status;

use super::kv::{key_value, range_of};
use crate::budget::Charge;
use crate::call::{Call, Streams};
use crate::errors::refused;
use crate::reads::PAIR_BYTES;
use crate::wire::{RangeRequest, RangeResponse, RangeStreamResponse};

/// The most keys in one slice or response. There are fewer if the memory budget is short.
const CHUNK_KEYS: usize = 1_000;
/// A response ends after this many bytes.
const CHUNK_BYTES: usize = 1 << 20;

struct Chunks {
    streams: Streams<RangeRequest, RangeStreamResponse>,
    /// The response that is being filled.
    next: RangeResponse,
    next_bytes: usize,
    keys_max: usize,
}

pub(super) async fn range_stream(
    call: Call,
    mut streams: Streams<RangeRequest, RangeStreamResponse>,
) -> Result<(), Status> {
    let request = streams.only().await?;
    let (is_serializable, has_order) = (request.serializable, request.sort_order != 0);
    let mut range = range_of(request)?;
    let is_sorted = range.sort != Sort::default();
    if has_order && is_sorted || (range.mod_revisions, range.create_revisions) != ((0, 0), (0, 0)) {
        return Err(Status::unimplemented(
            "RangeStream does not support sorting or revision filters: use Range",
        ));
    }
    let whole = Op::Range(range.clone());
    whole.validate().map_err(refused)?;
    call.begin_read(Some(&whole)).await?;
    if !is_serializable {
        call.catch_up().await?;
    }
    // The permission for the whole range is checked before any of it is sent.
    let revision = call.look(|store| {
        store.check_served()?;
        store
            .auth()
            .check(&call.caller, &range.keys, Access::Read)?;
        Ok(store.revision())
    })?;
    if range.revision <= 0 {
        range.revision = revision;
    } else if range.revision > revision {
        return Err(refused(Error::FutureRevision));
    }
    let limit = Some(range.limit).filter(|limit| *limit > 0 && !range.count_only);
    let mut chunks = Chunks {
        streams,
        next: RangeResponse::default(),
        next_bytes: 0,
        keys_max: CHUNK_KEYS,
    };
    let (mut rest, mut count) = (Some(range.keys.clone()), 0);
    while let Some(mut keys) = rest.take() {
        chunks.streams.ready().await?;
        chunks.keys_max = call.peer.account.batch(PAIR_BYTES).min(CHUNK_KEYS);
        // Beyond the limit, keys are only counted.
        let left = limit.map(|limit| limit - count);
        let count_only = range.count_only || left.is_some_and(|left| left <= 0);
        if !count_only && !is_sorted {
            (keys, rest) = call.look(|store| Ok(store.split(&keys, chunks.keys_max)))?;
        }
        let slice = Range {
            keys,
            count_only,
            limit: left.unwrap_or(0),
            ..range.clone()
        };
        let (found, _charge) = find(&call, slice).await?;
        count += found.count;
        for pair in found.pairs {
            chunks.add(pair).await?;
        }
        // A slice of deleted keys sends nothing, and so waits for nothing.
        tokio::task::consume_budget().await;
    }
    chunks.next.header = call.header(revision);
    chunks.next.count = count;
    chunks.next.more = limit.is_some_and(|limit| count > limit);
    chunks.send().await
}

async fn find(call: &Call, range: Range) -> Result<(Found, Charge), Status> {
    match call.read(&Op::Range(range)).await? {
        (
            Answer {
                done: Done::Range(found),
                ..
            },
            charge,
        ) => Ok((found, charge)),
        (_, charge) => Ok((Found::default(), charge)),
    }
}

impl Chunks {
    async fn add(&mut self, pair: Pair) -> Result<(), Status> {
        if self.next.kvs.len() >= self.keys_max || self.next_bytes >= CHUNK_BYTES {
            self.send().await?;
        }
        self.next_bytes += pair.key.len() + pair.value.len();
        self.next.kvs.push(key_value(pair));
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Status> {
        let range_response = Some(std::mem::take(&mut self.next));
        self.next_bytes = 0;
        self.streams
            .send(RangeStreamResponse { range_response })
            .await
    }
}
