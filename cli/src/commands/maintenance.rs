//! Keeps a container running without its server, so that an operator can run commands on its data directory.
//!
//! A volume is reachable with `kubectl exec` only while its container runs, and the image has no program besides this one.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_server::admin::port::AdminPort;
use quorate_server::config::FullConfig;

use super::serve::Signals;
use crate::Failure;

/// Names the file with the IDs of the servers that must not start.
pub(super) const VARIABLE: &str = "QUORATE_MAINTENANCE_FILE";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How a wait has ended.
pub(super) enum Outcome {
    NotListed,
    Released,
    Stopped,
}

/// Waits while `file` lists this server. Meanwhile `/livez` succeeds and `/readyz` fails, and the data directory is not locked.
pub(super) fn wait(file: &Path, full: &FullConfig) -> Result<Outcome, Failure> {
    let id = full.config.server_id;
    let unusable = |error| failure!(Usage: "{VARIABLE}: {}: {error}", file.display());
    if !is_listed(file, id).map_err(unusable)? {
        return Ok(Outcome::NotListed);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| failure!(Other: "cannot start a runtime: {error}"))?;
    runtime.block_on(async {
        let mut signals = Signals::new(false)?;
        let admin = AdminPort::open(&full.config, |_| axum::Router::new());
        tracing::warn!(
            "in maintenance: server {id} does not start while {} lists it",
            file.display()
        );
        // A file that cannot be read just now releases nothing.
        while is_listed(file, id).unwrap_or(true) {
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                signal = signals.next() => {
                    tracing::info!(signal, "stopped during maintenance");
                    return Ok(Outcome::Stopped);
                }
            }
        }
        admin.close().await;
        tracing::info!("maintenance has ended");
        Ok(Outcome::Released)
    })
}

/// A missing file lists no server.
fn is_listed(file: &Path, id: u8) -> io::Result<bool> {
    let text = match std::fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        text => text?,
    };
    let ids: Result<Vec<u8>, _> = text.split_whitespace().map(str::parse).collect();
    let ids = ids.map_err(|_| io::Error::other("expected server IDs separated by spaces"))?;
    Ok(ids.contains(&id))
}
