//! Membership changes by etcd's `MemberAdd`, `MemberPromote` and `MemberRemove` calls.

use std::time::Duration;

use quorate_etcd::client::{Client, Status};
use quorate_etcd::wire::{
    MemberAddRequest, MemberAddResponse, MemberId, MemberListRequest, MemberListResponse,
};
use rand::RngExt;
use tokio::time::{Instant, timeout};

use super::acts::{PATIENCE, SETTLED};
use super::changes::RETRIES;
use super::operator::Operator;
use super::triggers::Moment;
use crate::etcd;

/// Longer than a server lets a member call wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
enum Call {
    Add { is_learner: bool },
    Promote,
    Remove,
}

impl Call {
    /// Makes the call, unless the list of members shows that an earlier attempt has succeeded.
    async fn make(self, client: &Client, url: String) -> Result<(), Status> {
        let list = MemberListRequest { linearizable: true };
        let list: MemberListResponse = client
            .call("/etcdserverpb.Cluster/MemberList", &list)
            .await?;
        let member = list.members.iter().find(|it| it.peer_urls.contains(&url));
        let (path, id) = match (self, member) {
            (Self::Add { is_learner }, None) => {
                let add = MemberAddRequest {
                    peer_urls: vec![url],
                    is_learner,
                };
                let added =
                    client.call::<MemberAddResponse>("/etcdserverpb.Cluster/MemberAdd", &add);
                return added.await.map(drop);
            }
            (Self::Promote, None) => return Err(Status::not_found("the learner is not listed")),
            (Self::Promote, Some(it)) if it.is_learner => {
                ("/etcdserverpb.Cluster/MemberPromote", it.id)
            }
            (Self::Remove, Some(it)) => ("/etcdserverpb.Cluster/MemberRemove", it.id),
            (Self::Add { .. } | Self::Promote, Some(_)) | (Self::Remove, None) => return Ok(()),
        };
        let request = MemberId { id };
        let changed = client.call::<MemberListResponse>(path, &request);
        changed.await.map(drop)
    }
}

impl Operator {
    /// Adds a machine with an empty disk, as a voter or as a learner that is then promoted.
    pub(super) async fn member_add(&mut self, machine: usize) -> bool {
        let is_learner = self.random.random_bool(0.5);
        if !self.call(Call::Add { is_learner }, machine).await {
            return false;
        }
        self.until(PATIENCE, |it| it.assigned_id(machine).is_some())
            .await;
        let Some(id) = self.assigned_id(machine) else {
            self.violation("an added member is not in /zookeeper/config".to_owned());
            return false;
        };
        self.retired.retain(|it| self.machines[*it].file.id != id);
        self.members.insert(id, machine);
        self.observers.extend(is_learner.then_some(id));
        self.machines[machine].is_added = true;
        self.maybe_interrupt(machine);
        self.start_all(&[machine]).await;
        self.tell_clients();
        self.observers.remove(&id);
        !is_learner || self.call(Call::Promote, machine).await
    }

    /// Removes a member and stops it. Returns its machine.
    pub(super) async fn member_remove(&mut self) -> Option<usize> {
        if !self.until(PATIENCE, Self::has_converged).await {
            return None;
        }
        let gone = self.shuffled()[0];
        if self.random.random_bool(0.5) {
            self.arm_at(Moment::JointConfiguration);
        }
        if self.random.random_bool(0.5) {
            self.stop(gone).await;
        }
        self.retire(gone);
        let is_removed = self.call(Call::Remove, gone).await;
        self.until(PATIENCE, Self::has_converged).await;
        self.stop(gone).await;
        is_removed.then_some(gone)
    }

    /// etcd's procedure for a failed member: remove it, empty its directory, and add it again.
    pub(super) async fn member_replace(&mut self) -> bool {
        let Some(machine) = self.member_remove().await else {
            return false;
        };
        self.retired.retain(|it| *it != machine);
        self.wipe(machine);
        self.member_add(machine).await
    }

    /// The server ID that the leader's configuration has at a machine's address.
    fn assigned_id(&self, machine: usize) -> Option<u8> {
        let line = self.machines[machine].line(&self.habits);
        let server = self.machines[self.leader()?].server()?;
        let text = server.inspect(|state| Some(state.configuration()?.0.to_vec()))?;
        let address = format!("={}:{}:", line.host, line.peer_port);
        String::from_utf8_lossy(&text).lines().find_map(|it| {
            let (id, _) = it.strip_prefix("server.")?.split_once(&address)?;
            id.parse().ok()
        })
    }

    /// Repeats a call about `machine` at random members until it succeeds.
    async fn call(&mut self, call: Call, machine: usize) -> bool {
        let url = self.machines[machine].line(&self.habits).peer_url();
        let until = Instant::now() + RETRIES;
        while Instant::now() < until {
            let via = self.shuffled()[0];
            let (network, address) = (
                self.network_of_client(),
                self.machines[via].client_address(),
            );
            let attempt = timeout(CALL_TIMEOUT, async {
                let client = etcd::connect(&*network, address).await?;
                call.make(&client, url.clone()).await
            });
            let outcome = self.attend(async { attempt.await.ok() }).await;
            let outcome = outcome.map(|it| it.map_err(|status| status.message().to_owned()));
            self.note(&format!("{call:?} {url}: {outcome:?}"));
            if outcome == Some(Ok(())) {
                return true;
            }
            self.wait(SETTLED).await;
        }
        self.violation(format!(
            "{call:?} of {url} has not succeeded in {RETRIES:?}"
        ));
        false
    }
}
