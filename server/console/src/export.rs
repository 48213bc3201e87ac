//! A subtree as the lines of `quorate export --format jsonl`, sent while they are made.

use std::io::{self, BufWriter, Write};

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use tokio::sync::mpsc;

use crate::failure::{Failure, OrFail as _, Status};
use crate::logins::Login;
use crate::page;
use crate::text::escaped;
use crate::visit::Visit;

const CHUNK_BYTES: usize = 64 << 10;

struct Chunks(mpsc::Sender<io::Result<Vec<u8>>>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(Ok(bytes.to_vec()))
            .map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn to_login(visit: &Visit) -> Response {
    page::to_login("tree", &[("path", visit.text("path"))])
}

pub(crate) async fn download(visit: Visit, login: Login) -> Response {
    lines_of(&visit, &login.authorization)
        .await
        .unwrap_or_else(|failure| page::failed(&visit, "Export", &failure))
}

/// Of characters that a header and any file system take.
fn file_name(top: &str) -> String {
    let plain = |it: char| if it.is_ascii_alphanumeric() { it } else { '-' };
    let name: String = top
        .trim_end_matches('/')
        .chars()
        .take(100)
        .map(plain)
        .collect();
    format!("tree{name}.jsonl")
}

/// It passes over ACLs, as the command `snapshot` does, and is off with that.
async fn lines_of(visit: &Visit, authorization: &str) -> Result<Response, Failure> {
    let (server, top) = (visit.server()?, visit.path()?.to_owned());
    if !server.config.admin.snapshot_enabled {
        bail!(Conflict: "Exports are disabled by admin.snapshot.enabled=false");
    }
    let place = std::sync::Arc::clone(&visit.console.streams).try_acquire_owned();
    let place = place.map_err(
        |_| failure!(Unavailable: "Too many console pages are open: close some and try again"),
    )?;
    visit
        .console
        .handle
        .admit(&visit.peer, "console_export", authorization)
        .await
        .or_fail(Status::Denied)?;
    let taken = server
        .replica
        .inspect(|state| state.stat(&top).map(|_| (state.view(), state.last_zxid())));
    let (view, last) =
        taken.ok_or_else(|| failure!(NotFound: "Znode {} does not exist", escaped(&top)))?;
    let attachment = format!("attachment; filename=\"{}\"", file_name(&top));
    let (sender, mut chunks) = mpsc::channel(4);
    let transfer = visit.peer.begin_transfer();
    let console = std::sync::Arc::clone(&visit.console);
    tokio::task::spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, Chunks(sender));
        // It fails where nobody reads any more.
        let _ = console
            .host
            .export(&view, last, &top, &mut out)
            .and_then(|()| out.flush());
        drop((place, transfer));
    });
    let headers = [
        (header::CONTENT_TYPE, "application/jsonl"),
        (header::CONTENT_DISPOSITION, attachment.as_str()),
    ];
    Ok((
        headers,
        Body::from_stream(stream::poll_fn(move |context| chunks.poll_recv(context))),
    )
        .into_response())
}
