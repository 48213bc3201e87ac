//! Takes changed files into use by itself, and says when certificates are late to be renewed.
//!
//! It looks at their contents, and not at events of the file system: those tell nothing of a folder behind a
//! symbolic link that Kubernetes swaps, nor of files on a network.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{Credentials, now};
use crate::system::tasks;

/// Certificates are renewed days before they expire, and whoever tests it does not want to wait long.
const INTERVAL: Duration = Duration::from_secs(5);

/// How often the log says that a certificate is late to be renewed.
const DAY_SECONDS: i64 = 24 * 60 * 60;

/// Reloads the files of `credentials` when they change, until `stop`. Files that cannot be used, perhaps
/// because they are just being written, are looked at again; the log says so once. Where the settings want
/// no such reload, only the dates are looked at.
pub async fn follow(credentials: Arc<Credentials>, stop: CancellationToken) {
    let mut trouble = None;
    // Whoever loaded them has said so.
    let mut warned_at = Some(now());
    loop {
        match credentials.warning() {
            Some(warning) if warned_at.is_none_or(|at| now() - at >= DAY_SECONDS) => {
                tracing::warn!("{warning}");
                warned_at = Some(now());
            }
            Some(_) => {}
            None => warned_at = None,
        }
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = stop.cancelled() => return,
        }
        if !credentials.settings.reload_on_change {
            continue;
        }
        let credentials = Arc::clone(&credentials);
        let Ok(outcome) = tasks::blocking(move || credentials.reload()).await else {
            return;
        };
        match outcome {
            Ok(true) => {
                trouble = None;
                tracing::info!("reloaded certificates and keys; new connections use them");
            }
            Ok(false) => trouble = None,
            Err(error) => {
                let error = error.to_string();
                if trouble.as_ref() != Some(&error) {
                    tracing::warn!(
                        "{error}; the previously loaded certificates and keys remain in use"
                    );
                    trouble = Some(error);
                }
            }
        }
    }
}
