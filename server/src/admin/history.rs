//! The admin command `history`, which reads the past of a subtree or key prefix for `quorate undo`.
//!
//! One request is served at a time, on one thread, within the memory that is measured to be free. The replay stops when
//! the client disconnects, or when that memory is gone: its own estimate leaves out the allocator's gaps.

use std::io::{self, BufWriter, Write as _};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::stream;
use quorate_protocol::{ZnodePath, Zxid};
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::backup::Pieces;
use super::commands::Query;
use super::http::Transfer;
use super::port::Shared;
use super::run::Outcome;
use crate::locks::ETCD_PREFIX;
use crate::repair::history::remote::{send_head, send_value};
use crate::repair::history::{HistoryError, Moment, Timeline};
use crate::repair::offline::Folders;
use crate::serving::node::Node;
use crate::system::memory::capacity_within;

/// How long a request waits for the previous one to end.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// An empty line is sent this often during the replay, so that each side notices when the other is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A server that rejects writes can still undo the one that caused it, with up to this much of its reserve.
const RESERVE_BYTES_MAX: i64 = 16 << 20;
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(20);
const PIECE_BYTES: usize = 128 << 10;

/// What is sent of the long values at a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Values {
    /// They are in the state.
    Included,
    /// The state has their digests.
    Digests,
    /// They are sent in place of the state.
    Only,
}

/// An accepted request. No other is accepted until it is answered.
pub(super) struct Accepted {
    server: Arc<Node>,
    top: String,
    moment: Option<Moment>,
    reads_archive: bool,
    values: Values,
    /// How far the server's spare memory may fall during the replay.
    spare_bytes_min: i64,
    /// The memory for the replayed state, and for the copy of its scope in the response.
    state_bytes_max: u64,
    _turn: OwnedMutexGuard<()>,
}

/// Returns the path, the moment, whether to read the archive, and what to send of the values.
fn parse(query: &Query) -> Result<(String, Option<Moment>, bool, Values), String> {
    let top = query.text("path");
    if !top.starts_with(ETCD_PREFIX) && ZnodePath::check(&top).is_err() {
        return Err("path= must be an absolute znode path, or etcd: and a key prefix".to_owned());
    }
    let (mut moments, mut reads_archive, mut values) = (Vec::new(), false, Values::Included);
    for name in query.names() {
        let value = query.text(name);
        let number = || {
            value
                .parse()
                .map_err(|_| format!("{name}= must be a decimal number"))
        };
        match (name, &*value) {
            ("path", _) => {}
            ("at_ms", _) => moments.push(Moment::At(number()?)),
            ("before", _) => moments.push(Moment::Before(Zxid(number()?))),
            ("latest", "true") => moments.push(Moment::Newest),
            ("archive", "true") => reads_archive = true,
            ("values", "digests") => values = Values::Digests,
            ("values", "only") => values = Values::Only,
            _ => {
                return Err(format!(
                    "{name}={value} is not valid: expected path=, at_ms=, before=, latest=true, archive=true, values=digests or values=only"
                ));
            }
        }
    }
    match moments[..] {
        [] | [_] => Ok((top, moments.pop(), reads_archive, values)),
        _ => Err("give at most one of at_ms=, before= and latest=".to_owned()),
    }
}

/// Returns true if `query` is a valid request.
#[cfg(feature = "fuzzing")]
pub(super) fn fuzzing(query: &Query) -> bool {
    parse(query).is_ok()
}

pub(super) async fn accept(shared: &Shared, server: Arc<Node>, query: &Query) -> Outcome {
    let (top, moment, reads_archive, values) = match parse(query) {
        Ok(parsed) => parsed,
        Err(why) => return Outcome::Failed(StatusCode::BAD_REQUEST, why),
    };
    if reads_archive && server.config.archive_dir.is_none() {
        let why = "this server has no archive: quorate.archiveDir is not set";
        return Outcome::Failed(StatusCode::NOT_FOUND, why.to_owned());
    }
    let Ok(turn) = timeout(QUEUE_TIMEOUT, Arc::clone(&shared.history).lock_owned()).await else {
        let why = "this server is reading its history for another client: try again, or use another server";
        return Outcome::Failed(StatusCode::TOO_MANY_REQUESTS, why.to_owned());
    };
    let spare = server.backstop.spare_bytes();
    let unmeasured = || {
        let capacity = capacity_within(server.memory_budget.limit);
        0_i64.saturating_add_unsigned(capacity.saturating_sub(server.stored_bytes()))
    };
    let for_data = server.backstop.data_headroom().unwrap_or_else(unmeasured);
    // A quarter stays free for other clients' writes.
    let room = (for_data / 4 * 3).max(RESERVE_BYTES_MAX.min(spare / 2));
    let room = room.max(0).unsigned_abs();
    Outcome::History(Accepted {
        spare_bytes_min: spare.saturating_sub_unsigned(room),
        state_bytes_max: room,
        server,
        top,
        moment,
        reads_archive,
        values,
        _turn: turn,
    })
}

impl Accepted {
    fn open(&self, stop: CancellationToken) -> Result<Timeline, HistoryError> {
        let (server, config) = (&self.server, &self.server.config);
        let folders = Folders::beside_a_server(&config.data_dir, &config.log_dir)?;
        let archive = server.config.archive_dir.as_ref();
        let timeline = match archive.zip(folders.identity()) {
            Some((root, own)) if self.reads_archive => Timeline::of_own_archive(root, own)?,
            _ => Timeline::of_server_up_to(&folders, server.consensus.raft.applied_index())?,
        };
        Ok(timeline.limited(self.state_bytes_max, stop))
    }

    fn respond(&self, stop: &CancellationToken, sender: &mpsc::Sender<Vec<u8>>) -> io::Result<()> {
        let timeline = self.open(stop.clone());
        let writer = || BufWriter::with_capacity(PIECE_BYTES, Pieces(sender.clone()));
        let mut out = writer();
        // If the client has stopped the replay instead, nothing is sent.
        let explain = |error| match stop.is_cancelled() {
            true => HistoryError::TooLarge {
                bytes_max: self.state_bytes_max,
            },
            false => error,
        };
        if let (Some(moment), Values::Only) = (self.moment, self.values) {
            // It is flushed when the replay drops it. A write fails only if the client is gone, which stops the replay.
            let mut values = writer();
            let send = move |value: &[u8]| drop(send_value(value, &mut values));
            let sent = timeline.and_then(|it| it.visit_values(moment, &self.top, send));
            send_head(sent.map_err(explain), &mut out)?;
        } else if let Some(moment) = self.moment {
            let excerpt = timeline.and_then(|timeline| match self.values {
                Values::Digests => timeline.excerpt_with_digests(moment, &self.top),
                _ => timeline.excerpt(moment, &self.top),
            });
            if let Some(excerpt) = send_head(excerpt.map_err(explain), &mut out)? {
                let written = excerpt.state.view().write(&mut out);
                written.map_err(io::Error::other)?;
            }
        } else {
            let overview = timeline.and_then(|timeline| timeline.overview(&self.top));
            send_head(overview.map_err(explain), &mut out)?;
        }
        out.flush()
    }
}

pub(super) fn send(accepted: Accepted, transfer: Transfer) -> Response {
    let (sender, pieces) = mpsc::channel(2);
    let stop = CancellationToken::new();
    let connection = (transfer, stop.clone().drop_guard());
    let (backstop, spare_bytes_min) = (
        Arc::clone(&accepted.server.backstop),
        accepted.spare_bytes_min,
    );
    let out_of_memory = stop.clone();
    // Each piece of values is whole, so empty lines may also be sent between them.
    let has_whole_pieces = accepted.moment.is_some() && accepted.values == Values::Only;
    // It ends with the response, whose guard cancels `stop`.
    tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        while backstop.spare_bytes() >= spare_bytes_min {
            sleep(MEMORY_CHECK_INTERVAL).await;
        }
        out_of_memory.cancel();
    }));
    tokio::task::spawn_blocking(move || {
        if let Err(error) = accepted.respond(&stop, &sender) {
            tracing::info!(%error, "a response to the admin command history was not sent completely");
        }
    });
    let start = (pieces, false, connection);
    let body = stream::unfold(
        start,
        move |(mut pieces, has_begun, connection)| async move {
            let (piece, has_begun) = match has_begun {
                true => (pieces.recv().await?, true),
                false => match timeout(KEEPALIVE_INTERVAL, pieces.recv()).await {
                    Ok(piece) => (piece?, !has_whole_pieces),
                    Err(_) => (b"\n".to_vec(), false),
                },
            };
            Some((io::Result::Ok(piece), (pieces, has_begun, connection)))
        },
    );
    let kind = [(header::CONTENT_TYPE, "application/x-quorate-history")];
    (kind, Body::from_stream(body)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_with_an_unclear_path_or_moment_is_rejected() {
        let parsed = |text| parse(&Query::new(Some(text)));
        assert_eq!(
            parsed("path=etcd%3A%2Fa+b&at_ms=-5&archive=true&values=only"),
            Ok((
                "etcd:/a b".to_owned(),
                Some(Moment::At(-5)),
                true,
                Values::Only
            ))
        );
        for text in [
            "",
            "path=a",
            "path=/a/",
            "path=/a&before=0x10",
            "path=/a&at=5",
            "path=/a&latest=false",
            "path=/a&before=1&latest=true",
            "path=/a&before=1&before=2",
        ] {
            parsed(text).unwrap_err();
        }
    }
}
