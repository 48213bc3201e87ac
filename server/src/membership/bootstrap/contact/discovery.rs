//! Lets a new server learn the members of an ensemble, and so its own ID, from their peer addresses alone.
//!
//! That is all that etcd's flags give it.

use std::sync::Arc;

use futures_util::future::join_all;

use super::exchange;
use super::formation::ask_status;
use crate::config::{Config, Member};
use crate::membership::Cluster;
use crate::membership::bootstrap::rules::origin::Kind;
use crate::membership::peer_admission::PeerAdmission;
use crate::membership::server_lines::ServerLines;
use crate::peers::wire::{Standing, StatusAsked};
use crate::peers::{AddressBook, Peers};
use crate::security::tls::{ServerTls, TlsError};
use crate::system::network::SystemNetwork;

/// A status request from this ID, which no server has, asks for the current members instead of the configured lines.
pub(crate) const NO_SERVER: u64 = 255;

fn anonymous_request() -> StatusAsked {
    StatusAsked {
        server: NO_SERVER,
        ..StatusAsked::default()
    }
}

/// Asks the peers in `config` for the members of their ensemble. Returns the members, or why they are unknown, for each peer.
pub async fn discover(config: &Config) -> Result<Vec<Result<Vec<Member>, String>>, TlsError> {
    let lines = ServerLines::new(&config.members);
    let policy = Arc::new(PeerAdmission::new(NO_SERVER, 0, &lines, None));
    let book = Arc::new(AddressBook::new(lines.addresses()));
    let peers = Peers::new(policy, Arc::new(SystemNetwork), book);
    let peers = peers.with_tls(ServerTls::load(config, &[])?.peers);
    let ask = async |server| {
        let address = peers.book().addresses(server).join(" or ");
        let status = ask_status(&peers, server, anonymous_request()).await;
        let status = status.map_err(|error| error.to_string())?;
        let members = status.lines.as_deref().and_then(ServerLines::parse);
        let members = members.ok_or_else(|| format!("the server at {address} has no quorum"))?;
        Ok(members.members().cloned().collect())
    };
    let others = lines
        .servers()
        .filter(|id| *id != u64::from(config.server_id));
    let mut results: Vec<Result<Vec<Member>, String>> = join_all(others.map(ask)).await;
    if results.iter().all(Result::is_err)
        && let Some(first) = results.first_mut()
        && let Some(members) = members_of_newest_log(&peers, &lines, config.server_id.into()).await
    {
        *first = Ok(members);
    }
    Ok(results)
}

/// etcd's members disagree about the membership if one has missed a change. Returns the lines that `server` must adopt.
///
/// A server that has promised a ballot keeps its lines, because ballots refer to server IDs.
async fn members_of_newest_log(
    peers: &Peers,
    lines: &ServerLines,
    server: u64,
) -> Option<Vec<Member>> {
    let asked = StatusAsked {
        server,
        ..StatusAsked::default()
    };
    let ask = async |server| {
        let response = exchange::ask(peers, server, asked).await.ok()?;
        let undecided = response.undecided()?;
        let origin = undecided.source?.origin;
        let rank = (undecided.ledger.promised.round > 0, origin.last);
        (origin.kind == Kind::Etcd).then_some((origin.id, rank, response.status.lines?))
    };
    let own = ask(server)
        .await
        .filter(|(_, (has_promised, _), _)| !has_promised)?;
    let all = join_all(lines.servers().map(ask))
        .await
        .into_iter()
        .flatten();
    let newest = all.filter(|it| it.0 == own.0 && *it > own).max()?;
    Some(ServerLines::parse(&newest.2)?.members().cloned().collect())
}

impl Cluster {
    /// The members in `/zookeeper/config`, and its version. A standalone server has only its own line, at version 0.
    pub(crate) fn configured_members(&self) -> (ServerLines, i64) {
        let (texts, version) = self.replica.inspect(|state| {
            let text = state.configuration().map(|(text, _)| text);
            let text = String::from_utf8_lossy(text.unwrap_or_default());
            let lines = text.lines().filter(|line| line.starts_with("server."));
            let lines: Vec<String> = lines.map(str::to_owned).collect();
            (lines, state.configuration_version())
        });
        let members = ServerLines::parse(&texts).filter(|members| !members.is_empty());
        let members = members.unwrap_or_else(|| {
            let own = self.lines.borrow().get(self.server).cloned();
            ServerLines::new(own.as_slice())
        });
        (members, version.unwrap_or(0))
    }

    /// The servers that may join: those of the `server.N` lines while these determine the members.
    pub(crate) fn intended_members(&self) -> ServerLines {
        let (members, _) = self.configured_members();
        let is_growing =
            members.servers().count() <= 1 && self.follows_server_lines(self.raft.view().members());
        match is_growing {
            true => self.lines.borrow().clone(),
            false => members,
        }
    }

    /// Returns true if a member is running and has caught up with the leader.
    pub(crate) async fn has_caught_up(&self, server: u64) -> bool {
        let status = ask_status(&self.peers, server, anonymous_request()).await;
        status.is_ok_and(|it| {
            (it.server, it.cluster, it.standing) == (server, self.id, Standing::Settled)
        })
    }
}
