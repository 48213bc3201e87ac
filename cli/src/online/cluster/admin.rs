//! Requests to a server's admin port, from commands that are otherwise clients of the ensemble.

use std::path::Path;

use serde_json::Value;

use crate::commands::admin_port::{AdminPort, DEFAULT_LIMIT};
use crate::online::verb::*;

/// `place` is the value of `--admin`.
pub(super) async fn ask(
    cli: &Cli,
    place: &Path,
    method: &'static str,
    command: String,
) -> Result<Value, Failure> {
    let (place, identities) = (place.to_owned(), cli.options.auth.clone());
    let asked = tokio::task::spawn_blocking(move || {
        AdminPort::find(&place, || Ok(identities))?.ask(method, &command, DEFAULT_LIMIT)
    });
    let answer = asked.await.or_fail(Exit::Other)?;
    answer.map_err(|failure| match failure.message.starts_with("Unknown command") {
        true => failure!(Other: "this server's version does not support the command: use another server, or upgrade \
            this one"),
        false => failure,
    })
}
