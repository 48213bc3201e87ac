//! Takes changed `server.N` lines into use while the server runs, where a file of their own has them.
//!
//! So an ensemble grows without a restart. What the lines do then is as ever: see [`super::from_server_lines`]. The file is
//! looked at, as events of a file system tell nothing of a folder that Kubernetes swaps.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::Cluster;
use super::server_lines::ServerLines;
use crate::config::Config;
use crate::membership::bootstrap::contact::formation::ask_status;
use crate::raft::timings::LINES_FILE_INTERVAL;
use crate::system::tasks;

impl Cluster {
    /// Follows the lines in `file` until `stop`.
    pub(crate) async fn follow_file(self: Arc<Self>, file: PathBuf, stop: CancellationToken) {
        let mut said = None;
        loop {
            tokio::select! {
                () = tokio::time::sleep(LINES_FILE_INTERVAL) => {}
                () = stop.cancelled() => return,
            }
            let path = file.clone();
            let Ok(read) = tasks::blocking(move || Config::members_in(&path)).await else {
                return;
            };
            let taken = async {
                let members = read.map_err(|error| error.to_string())?;
                self.take_lines(ServerLines::new(&members)).await
            };
            let taken = tokio::select! {
                taken = taken => taken,
                () = stop.cancelled() => return,
            };
            let problem = taken.err();
            if let Some(problem) = problem.as_ref().filter(|_| said != problem) {
                tracing::warn!("cannot apply the changed server.N lines yet: {problem}");
            }
            said = problem;
        }
    }

    /// # Errors
    ///
    /// Why the old ones stay in use.
    async fn take_lines(&self, new: ServerLines) -> Result<(), String> {
        if *self.lines.borrow() == new {
            return Ok(());
        }
        if new.get(self.server).is_none() {
            return Err(format!(
                "this server has no line: add server.{}",
                self.server
            ));
        }
        self.peers.book().set_listed(new.addresses());
        // This server will serve nobody until they have joined it, so they have to be there.
        if self.is_another_ensemble_in(&new) {
            let asked = self.status_request();
            for server in new.voters().into_iter().filter(|id| *id != self.server) {
                let answered = ask_status(&self.peers, server, asked).await;
                answered.map_err(|error| error.to_string())?;
            }
        }
        tracing::info!(servers = ?new.servers().collect::<Vec<_>>(), "the server.N lines have changed");
        self.lines.send_replace(new);
        Ok(())
    }
}
