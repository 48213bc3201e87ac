//! `--stop-etcd`: ends an import while etcd's clients are still writing.
//!
//! etcd's CORRUPT alarm is replicated, and makes every later write fail, so no acknowledged write can follow the copy. It does
//! not stop keep-alives, so etcd must be stopped before the leases run here: a client could otherwise keep a lock there that
//! expires here.

use quorate_etcd::client::Responses;
use quorate_etcd::wire::{AlarmRequest, AlarmResponse, WatchResponse};
use tokio::time::timeout;

use super::{Copy, PAUSE};
use crate::{Exit, Failure};

const ACTIVATE: i32 = 1;
const DEACTIVATE: i32 = 2;
const CORRUPT: i32 = 2;

impl Copy {
    pub(super) async fn switch_over(
        &mut self,
        mut watch: Responses<WatchResponse>,
    ) -> Result<(), Failure> {
        // Before the call, whose outcome may stay unknown.
        self.is_fenced = true;
        self.set_alarm(ACTIVATE).await?;
        let last = self.newest().await?;
        while self.revision < last {
            match self.source.next(&mut watch).await {
                Ok(response) => self.copy_events(response).await?,
                Err(failure) => watch = self.resume(failure).await?,
            }
        }
        self.leases.clear();
        self.read_leases().await?;
        if self.newest().await? != last {
            bail!(Conflict: "etcd has accepted a write despite its CORRUPT alarm: stop its clients, and pass --leave-etcd-running instead of --stop-etcd");
        }
        self.stop_source().await?;
        // From here on Quorate may serve, and etcd has to stay blocked.
        self.is_fenced = false;
        self.is_source_stopped = true;
        self.finish().await
    }

    /// For no member in particular, so that no member of etcd takes itself for the damaged one.
    async fn set_alarm(&self, action: i32) -> Result<(), Failure> {
        let request = AlarmRequest {
            action,
            member_id: 0,
            alarm: CORRUPT,
        };
        let set = self
            .source
            .call::<AlarmResponse>("/etcdserverpb.Maintenance/Alarm", &request);
        set.await.map(drop)
    }

    async fn stop_source(&mut self) -> Result<(), Failure> {
        let mut command = std::process::Command::new("sh");
        command.arg("-c").args(&self.stop_command);
        let status = tokio::task::spawn_blocking(move || command.status()).await;
        match status.map_err(std::io::Error::other).flatten() {
            Ok(status) if status.success() => {}
            Ok(status) => bail!(Other: "the command of --stop-etcd has failed ({status})"),
            Err(error) => bail!(Other: "cannot run the command of --stop-etcd: {error}"),
        }
        // The command is the evidence. This only catches one that does not do its job.
        let is_serving = async {
            self.source.reconnect().await?;
            self.newest().await
        };
        match timeout(PAUSE, is_serving).await {
            Ok(Ok(_)) => Err(Failure::new(
                Exit::Conflict,
                "etcd is still serving after the command of --stop-etcd: make it stop all members, and wait for them",
            )),
            _ => Ok(()),
        }
    }

    /// Lets etcd's clients write again after a switch has failed.
    pub(super) async fn lift_fence(&mut self) {
        if !self.is_fenced {
            return;
        }
        let lifted = async {
            self.source.reconnect().await?;
            self.set_alarm(DEACTIVATE).await
        };
        match timeout(PAUSE * 5, lifted).await {
            Ok(Ok(())) => say!(err: "quorate: etcd accepts writes again"),
            _ => {
                say!(err: "quorate: etcd may still block writes: start it if necessary, and run 'etcdctl alarm disarm'");
            }
        }
    }
}
