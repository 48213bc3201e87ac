//! The admin command `backup`, which sends a backup of a running server.

use std::io::{self, Write};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::stream;
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::commands::Query;
use super::http::Transfer;
use super::port::Shared;
use super::run::Outcome;
use crate::repair::backup;
use crate::repair::backup::current::Current;
use crate::repair::backup::{SaveError, Source};
use crate::repair::offline::Folders;
use crate::serving::node::Node;
use crate::storage::file::{Disk, RealDisk};
use crate::system::tasks;

/// In the data directory, while a snapshot is written.
const SCRATCH: &str = "admin-backup.tmp";

/// The open files of a backup. No other backup is prepared until it is sent.
pub(super) struct Prepared {
    source: Source,
    time_ms: i64,
    _turn: OwnedMutexGuard<()>,
}

/// `history=true` includes the log.
pub(super) async fn prepare(shared: &Shared, server: &Node, query: &Query) -> Outcome {
    let failed = |status, why: &dyn std::fmt::Display| Outcome::Failed(status, why.to_string());
    let Ok(turn) = Arc::clone(&shared.backup).try_lock_owned() else {
        return failed(
            StatusCode::TOO_MANY_REQUESTS,
            &"another backup is being sent: try again later",
        );
    };
    let time_ms = server.clock.wall_ms();
    let state = match query.value("history") {
        Some("" | "true") => None,
        None | Some("false") => match Current::of(&server.consensus).await {
            Err(why) => return failed(StatusCode::SERVICE_UNAVAILABLE, &why),
            Ok(state) => Some(state),
        },
        Some(_) => return failed(StatusCode::BAD_REQUEST, &"history= must be true or false"),
    };
    let (data, log) = (
        server.config.data_dir.clone(),
        server.config.log_dir.clone(),
    );
    let prepared = tasks::blocking(move || -> Result<Prepared, SaveError> {
        let folders = Folders::beside_a_server(&data, &log)?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let source = match state {
            Some(state) => Source::of_current(&state, &folders, &disk, SCRATCH)?,
            None => Source::with_history(&folders)?,
        };
        Ok(Prepared {
            source,
            time_ms,
            _turn: turn,
        })
    });
    match prepared.await {
        Ok(Ok(prepared)) => Outcome::Backup(prepared),
        Ok(Err(error)) => failed(StatusCode::INTERNAL_SERVER_ERROR, &error),
        Err(error) => failed(StatusCode::INTERNAL_SERVER_ERROR, &error),
    }
}

/// Passes what is written to the body of a response.
pub(super) struct Pieces(pub(super) mpsc::Sender<Vec<u8>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(bytes.to_vec())
            .map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// After a failure the backup lacks its manifest, so the receiver refuses it.
pub(super) fn send(prepared: Prepared, transfer: Transfer) -> Response {
    let (sender, mut pieces) = mpsc::channel(2);
    tokio::task::spawn_blocking(move || {
        let go_on = &mut |_| ControlFlow::Continue(());
        if let Err(error) =
            backup::stream(&prepared.source, Pieces(sender), prepared.time_ms, go_on)
        {
            tracing::warn!(%error, "a backup was not sent completely");
        }
        drop(prepared);
    });
    let pieces = stream::poll_fn(move |context| {
        let _connection_is_kept = &transfer;
        pieces
            .poll_recv(context)
            .map(|piece| piece.map(io::Result::Ok))
    });
    (
        [(header::CONTENT_TYPE, "application/x-tar")],
        Body::from_stream(pieces),
    )
        .into_response()
}
