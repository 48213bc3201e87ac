//! etcd's view of the membership, and its calls that change it.
//!
//! Each call becomes one `reconfig` of the version that it has read, so the reconciler makes all changes. A learner is an
//! observer. A new voter is added as an observer too, and promotes itself when it has caught up, so adding a server that never
//! starts cannot cost the quorum.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{ErrorCode, Id};
use quorate_state::kv::{Caller, Note, Request, Store};
use tokio::time::sleep;

use super::admission::Service;
use super::kv::KvError;
use super::node::Node;
use super::room::Writes;
use crate::config::{Member, PeerAddress, Role};
use crate::membership::change::Requester;
use crate::membership::plan::{ReconfigError, ReconfigRequest};
use crate::raft::timings::APPLY_PATIENCE;
use crate::security::audit::{Outcome, Record};
use crate::system::network::unix::PEER_PREFIX;

/// Below the five seconds for which `etcdctl` waits.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);
/// How often a server checks whether its name is listed and whether it should promote itself.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);
const SERVER_ID_MAX: u8 = 254;

/// An entry of etcd's member list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KvMember {
    pub server: u64,
    /// Empty for a member that has not started yet, or that was added as a voter and does not vote yet.
    pub name: String,
    pub peer_url: Option<String>,
    pub client_url: Option<String>,
    pub is_learner: bool,
}

/// A change of the members. Peer addresses are a host and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberChange {
    AddVoter(String, u16),
    AddLearner(String, u16),
    Promote(u8),
    Move(u8, String, u16),
    Remove(u8),
}

/// Why the members were not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberError {
    #[error(
        "etcd clients may not change the members: set etcd.reconfigEnabled=true and reconfigEnabled=true on all servers"
    )]
    Disabled,
    #[error("there is no such member")]
    NotFound,
    #[error("another member has that peer address")]
    AddressInUse,
    #[error("the member is not a learner")]
    NotLearner,
    #[error("the learner is not running, or has not caught up")]
    LearnerNotReady,
    #[error("the change would leave the ensemble without a quorum: {0}")]
    NoQuorum(String),
    #[error("{0}")]
    Invalid(String),
    /// The call can be repeated. The change may have been made.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Store(#[from] KvError),
}

impl From<ReconfigError> for MemberError {
    fn from(error: ReconfigError) -> Self {
        let text = error.to_string();
        match error.code() {
            Some(ErrorCode::NewConfigNoQuorum) => Self::NoQuorum(text),
            None | Some(ErrorCode::ReconfigInProgress | ErrorCode::BadVersion) => {
                Self::Unavailable(text)
            }
            Some(_) => Self::Invalid(text),
        }
    }
}

/// Applies a change to a list of members. Returns the server that it concerns.
///
/// `was_used` tells whether an ID has belonged to a member before.
fn edit(
    members: &mut Vec<Member>,
    change: &MemberChange,
    was_used: impl Fn(u8) -> bool,
) -> Result<u8, MemberError> {
    use MemberChange::*;
    let is_member = |id: u8| members.iter().any(|member| member.id == id);
    let id = match change {
        Promote(id) | Move(id, ..) | Remove(id) if is_member(*id) => *id,
        Promote(_) | Move(..) | Remove(_) => return Err(MemberError::NotFound),
        // IDs are reused as late as possible, so that a repeated removal cannot hit a new member.
        AddVoter(..) | AddLearner(..) => {
            let last = (1..=SERVER_ID_MAX).rfind(|id| is_member(*id) || was_used(*id));
            let mut ids = (last.unwrap_or(0) + 1..=SERVER_ID_MAX).chain(1..=SERVER_ID_MAX);
            let free = ids.find(|id| !is_member(*id));
            free.ok_or_else(|| MemberError::Invalid("all server IDs are in use".to_owned()))?
        }
    };
    let addresses = match change {
        AddVoter(host, port) | AddLearner(host, port) | Move(_, host, port) => {
            let others = members.iter().filter(|member| member.id != id);
            let mut taken = others.flat_map(|member| &member.addresses);
            if taken.any(|it| it.host.eq_ignore_ascii_case(host) && it.quorum_port == *port) {
                return Err(MemberError::AddressInUse);
            }
            vec![PeerAddress {
                host: host.clone(),
                quorum_port: *port,
                election_port: *port,
            }]
        }
        Promote(_) | Remove(_) => Vec::new(),
    };
    let is_other_voter = |member: &Member| member.id != id && member.role == Role::Participant;
    if matches!(change, Remove(_)) && !members.iter().any(is_other_voter) {
        return Err(MemberError::NoQuorum("it is the only voter".to_owned()));
    }
    match (change, members.iter_mut().find(|member| member.id == id)) {
        (Remove(_), _) => members.retain(|member| member.id != id),
        (Promote(_), Some(member)) if member.role == Role::Observer => {
            member.role = Role::Participant;
        }
        (Promote(_), _) => return Err(MemberError::NotLearner),
        (_, Some(member)) => member.addresses = addresses,
        (_, None) => members.push(Member {
            id,
            role: Role::Observer,
            addresses,
            client: None,
        }),
    }
    Ok(id)
}

impl Node {
    /// Lists the members as far as this server knows them.
    pub fn kv_members(&self) -> Result<Vec<KvMember>, KvError> {
        let options = &self.config.etcd;
        if options.name.is_some() || options.reconfig_enabled {
            let (members, _) = self.membership.configured_members();
            let members: Vec<Member> = members.members().cloned().collect();
            if !members.is_empty() {
                return self.describe_members(&members);
            }
        }
        let mut listed = self.membership.listed();
        for member in &mut listed {
            member.votes &= !self.membership.is_being_promoted(member.server);
        }
        self.inspect_kv(|store| {
            let members = listed.into_iter().map(|member| KvMember {
                server: member.server,
                name: name_of(store, member.server),
                peer_url: member.address.map(|it| format!("quorate://{it}")),
                client_url: client_url(store, member.server),
                is_learner: !member.votes,
            });
            members.collect()
        })
    }

    /// In the form that etcd's tools expect, which compare peer URLs and take a member without a name for a new one.
    fn describe_members(&self, members: &[Member]) -> Result<Vec<KvMember>, KvError> {
        let secure = if self.config.tls.quorum { "s" } else { "" };
        let peer_url = |address: &PeerAddress| {
            let (host, port) = (&address.host, address.quorum_port);
            match host.strip_prefix(PEER_PREFIX) {
                Some(name) => format!("unix{secure}://{name}:{port}"),
                None if host.contains(':') => format!("http{secure}://[{host}]:{port}"),
                None => format!("http{secure}://{host}:{port}"),
            }
        };
        self.inspect_kv(|store| {
            let describe = |member: &Member| {
                let server = u64::from(member.id);
                let is_observer = member.role == Role::Observer;
                let awaits_vote = is_observer && store.note(Note::AwaitsVote(member.id)).is_some();
                // Tools count a started member that is not a learner towards the quorum.
                let client_url = client_url(store, server).filter(|_| !awaits_vote);
                let name = client_url.as_ref().map(|_| name_of(store, server));
                KvMember {
                    server,
                    name: name.unwrap_or_default(),
                    peer_url: member.addresses.first().map(peer_url),
                    client_url,
                    is_learner: is_observer && !awaits_vote,
                }
            };
            members.iter().map(describe).collect()
        })
    }

    /// Changes the members for an etcd client at `address`. Returns the server that was changed, and the new members.
    pub async fn change_kv_members(
        &self,
        caller: &Caller,
        address: IpAddr,
        change: &MemberChange,
    ) -> Result<(u64, Vec<KvMember>), MemberError> {
        if !self.config.etcd.reconfig_enabled {
            return Err(MemberError::Disabled);
        }
        self.catch_up_kv().await?;
        let permitted = self.inspect_kv(|store| store.auth().check_root(caller))?;
        permitted.map_err(KvError::Refused)?;
        let changed = self.reconfigure(change).await;
        self.audit.add(Record {
            user: caller.user().map(str::to_owned),
            identities: vec![Id::new("ip", address.to_canonical().to_string())],
            operation: "reconfig",
            request: Some(format!("{change:?}")),
            answer: changed.as_ref().err().map(ToString::to_string),
            result: changed
                .as_ref()
                .map_or(Outcome::Failure, |_| Outcome::Success),
            ..Record::default()
        });
        changed
    }

    async fn reconfigure(
        &self,
        change: &MemberChange,
    ) -> Result<(u64, Vec<KvMember>), MemberError> {
        let cluster = &self.membership;
        let (members, version) = cluster.configured_members();
        if members.is_empty() {
            return Err(ReconfigError::Standalone.into());
        }
        let mut members: Vec<Member> = members.members().cloned().collect();
        let id = self.inspect_kv(|store| {
            edit(&mut members, change, |id| store.url_of(id.into()).is_some())
        })??;
        let server = u64::from(id);
        match change {
            MemberChange::Promote(_) => {
                if id != self.config.server_id && !cluster.has_caught_up(server).await {
                    return Err(MemberError::LearnerNotReady);
                }
            }
            // This marks the ID as used, and clears what an earlier member with that ID has left.
            MemberChange::AddVoter(..) | MemberChange::AddLearner(..) => {
                let url = String::new();
                self.write_note(Request::Announce { server, url }).await?;
                self.write_note(Note::AwaitsVote(id).set("")).await?;
            }
            MemberChange::Move(..) | MemberChange::Remove(_) => {}
        }
        // Before the change: a server that has removed itself can no longer read its store.
        let mut described = self.describe_members(&members)?;
        let lines: Vec<String> = members.iter().map(Member::to_string).collect();
        let request = ReconfigRequest {
            new_members: Some(lines.join(",")),
            version,
            ..ReconfigRequest::default()
        };
        let requester = Requester {
            identities: Arc::new([]),
            skip_acl: true,
        };
        let zxid = cluster
            .request_change(request, requester, CHANGE_TIMEOUT)
            .await?;
        if *change != MemberChange::Remove(self.config.server_id) {
            self.replica.wait_applied(zxid, APPLY_PATIENCE).await;
        }
        // After the change: of two concurrent calls that chose this ID, only the one that succeeded may set it.
        if let MemberChange::AddVoter(..) = change {
            self.write_note(Note::AwaitsVote(id).set("true")).await?;
            described = self.describe_members(&members)?;
        }
        Ok((server, described))
    }

    async fn write_note(&self, request: Request) -> Result<(), KvError> {
        self.write_kv(Caller::Server, request).await.map(drop)
    }

    /// Returns true if this server was added as a voter, and is still an observer.
    pub(super) fn awaits_promotion(&self) -> bool {
        let id = self.config.server_id;
        let (members, _) = self.membership.configured_members();
        let own = members.get(id.into());
        let is_noted = |store: &Store| store.note(Note::AwaitsVote(id)).is_some();
        own.is_some_and(|it| it.role == Role::Observer)
            && self.inspect_kv(is_noted).unwrap_or(false)
    }

    /// Lists this server's name, and promotes it if it was added as a voter. Returns when nothing is left to do. Cancel safe.
    pub async fn settle_kv_member(&self) {
        loop {
            match self.take_next_member_step().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot update this server's member entry yet");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Resolves when this server accepts writes, is listed with its name, and has the vote that it was added with. Cancel safe.
    pub async fn until_kv_member_is_ready(&self) {
        let (id, name) = (self.config.server_id, &self.config.etcd.name);
        let is_listed = |store: &Store| {
            store.check_served().is_ok() && store.note(Note::Name(id)) == name.as_deref()
        };
        let mut pause = READY_POLL_INTERVAL;
        while !(self.inspect_kv(is_listed) == Ok(true)
            && !self.awaits_promotion()
            && !self.membership.awaits_vote()
            && self.writes() == Writes::Taken
            && self.catch_up_kv().await.is_ok()
            && matches!(self.admission(), Ok(Service::Full)))
        {
            sleep(pause).await;
            pause = POLL_INTERVAL.min(pause + READY_POLL_INTERVAL);
        }
    }

    /// Returns true if nothing is left to do.
    async fn take_next_member_step(&self) -> Result<bool, MemberError> {
        let (id, options) = (self.config.server_id, &self.config.etcd);
        let (is_named, awaits_vote) = self.inspect_kv(|store| {
            (
                store.note(Note::Name(id)) == options.name.as_deref(),
                store.note(Note::AwaitsVote(id)).is_some(),
            )
        })?;
        let (members, _) = self.membership.configured_members();
        let is_observer = members
            .get(id.into())
            .is_some_and(|it| it.role == Role::Observer);
        if !is_named {
            let name = options.name.clone().unwrap_or_default();
            self.write_note(Note::Name(id).set(name)).await?;
        } else if awaits_vote && is_observer {
            self.catch_up_kv().await?;
            self.reconfigure(&MemberChange::Promote(id)).await?;
        } else if awaits_vote {
            self.write_note(Note::AwaitsVote(id).set("")).await?;
        }
        // The note of a new voter may still be on its way.
        let may_be_promoted = is_observer && options.reconfig_enabled;
        Ok(is_named && !awaits_vote && !may_be_promoted)
    }
}

fn name_of(store: &Store, server: u64) -> String {
    let name = u8::try_from(server)
        .ok()
        .and_then(|id| store.note(Note::Name(id)));
    name.map_or_else(|| format!("server.{server}"), str::to_owned)
}

fn client_url(store: &Store, server: u64) -> Option<String> {
    let url = store.url_of(server).filter(|url| !url.is_empty());
    url.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u8]) -> Vec<Member> {
        let member = |id: &u8| Member::parse(*id, &format!("host{id}:2380:2380")).unwrap();
        ids.iter().map(member).collect()
    }

    fn new_id(ids: &[u8], used: &[u8]) -> u8 {
        let change = MemberChange::AddVoter("new".to_owned(), 2380);
        edit(&mut members(ids), &change, |id| used.contains(&id)).unwrap()
    }

    #[test]
    fn an_id_is_reused_only_after_all_others_have_been_used() {
        assert_eq!(new_id(&[0], &[]), 1);
        assert_eq!(new_id(&[1, 3], &[]), 4);
        assert_eq!(new_id(&[1, 3], &[2, 9]), 10);
        assert_eq!(new_id(&[1, 3], &[2, 254]), 2);
    }

    #[test]
    fn the_only_voter_cannot_be_removed() {
        let mut all = members(&[1, 2]);
        all[1].role = Role::Observer;
        let refused = edit(&mut all, &MemberChange::Remove(1), |_| false);
        assert!(matches!(refused, Err(MemberError::NoQuorum(_))));
        assert!(edit(&mut all, &MemberChange::Remove(2), |_| false).is_ok());
    }

    #[test]
    fn a_member_may_keep_its_address_but_not_take_that_of_another() {
        let moved = |host: &str| {
            let change = MemberChange::Move(1, host.to_owned(), 2380);
            edit(&mut members(&[1, 2]), &change, |_| false)
        };
        assert!(matches!(moved("host1"), Ok(1)));
        assert!(matches!(moved("HOST2"), Err(MemberError::AddressInUse)));
    }
}
