//! A client's reconfig, on the server that the client is connected to.
//!
//! The leader makes the change. This server answers, in the order of the client's requests, and
//! only once it has applied the change, so that the client's next read shows it.

use std::sync::Arc;
use std::time::Duration;

use super::Cluster;
use super::change::Requester;
use super::plan::{ReconfigError, ReconfigRequest};
use crate::raft::timings::{APPLY_PATIENCE, RECONFIG_PATIENCE_MAX, RECONFIG_TIMEOUT_SHARE};
use crate::replica::outbox::{Disconnect, LocalRequest, ReplyHandle};
use crate::security::audit::{Outcome, Record};

/// A client's request, and where to send the answer.
#[derive(Debug)]
pub struct PendingReconfig {
    pub reply: ReplyHandle,
    pub request: ReconfigRequest,
    pub requester: Requester,
    pub session_timeout: Duration,
}

impl PendingReconfig {
    pub(crate) async fn run(self, cluster: &Arc<Cluster>) {
        let replica = Arc::clone(&cluster.replica);
        let session = self.reply.outbox.lock().session();
        let record = Record {
            session: session.map(|session| session.id),
            identities: self.requester.identities.to_vec(),
            operation: "reconfig",
            ..Record::default()
        };
        let patience = (self.session_timeout / RECONFIG_TIMEOUT_SHARE).min(RECONFIG_PATIENCE_MAX);
        let earlier = replica.writes_applied(&self.reply);
        let result = match tokio::time::timeout(patience, earlier).await {
            Ok(()) => {
                cluster
                    .request_change(self.request, self.requester, patience)
                    .await
            }
            Err(_) => Err(ReconfigError::NoQuorum(
                "this server is not accepting writes".to_owned(),
            )),
        };
        replica.audit().add(match &result {
            Ok(zxid) => Record {
                zxid: Some(*zxid),
                ..record
            },
            Err(refusal) => Record {
                result: Outcome::Failure,
                error: refusal.code(),
                ..record
            },
        });
        let answer = match result {
            Ok(zxid) => match replica.wait_applied(zxid, APPLY_PATIENCE).await {
                true => Some(LocalRequest::Configuration),
                false => None,
            },
            Err(refusal) => {
                tracing::info!(client = %self.reply.outbox.peer(), %refusal, "a reconfig was refused");
                refusal.code().map(LocalRequest::Refused)
            }
        };
        match answer {
            Some(answer) => replica.settle(&self.reply, answer),
            None => self.reply.outbox.cut(Disconnect::OutcomeUnknown),
        }
    }
}
