//! Discovers the servers of an ensemble and queries them concurrently.
//!
//! The survey covers the servers in the connect string and the members that the ensemble lists.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_client::{ConnectString, DialError, FourLetterWords, Host};
use quorate_server::health::diagnosis::Diagnosis;
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::member::{self, Member};
use super::words::{Answer, Condition, Said, State};
use crate::online::connection::Options;
use crate::online::failure::of_client_certificate;
use crate::online::verb::*;

/// The timeout for name resolution, which runs alongside the queries. Those have their own timeout.
const LOOK_UP_LIMIT: Duration = Duration::from_secs(3);

/// The interval at which a server is polled.
const PAUSE: Duration = Duration::from_millis(250);
/// After this many consecutive polls without a leader, the cause is no longer a normal election.
const ELECTION_ROUNDS: u32 = 12;

/// One server and its responses.
#[derive(Clone, Debug)]
pub(super) struct Server {
    /// `None` if neither the server nor the membership reveals the ID.
    pub(super) id: Option<u64>,
    /// The address as given by the user or the membership.
    pub(super) address: String,
    /// The server's membership entry.
    pub(super) member: Option<Member>,
    /// The server's responses, or the reason why there are none.
    pub(super) said: Result<Said, String>,
    host: Option<Host>,
    /// Whether `--server` lists this server.
    is_named: bool,
    /// The membership has no client port for this server, so the port of the server that supplied
    /// the membership is assumed.
    is_port_assumed: bool,
    addresses: BTreeSet<SocketAddr>,
}

/// All servers of an ensemble, sorted by ID.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) servers: Vec<Server>,
    /// Empty if no server reports the membership, or for a standalone server.
    pub(super) members: Vec<Member>,
    /// The members' states according to the leader, relayed by any server. Empty without a leader,
    /// and for ZooKeeper servers.
    pub(super) states: Vec<State>,
    /// For how many seconds a membership change has made no progress, and why, if the leader reports one.
    pub(super) stuck_change: Option<(u64, String)>,
    /// Empty if no server reports a diagnosis.
    pub(super) diagnosis: Diagnosis,
}

impl Survey {
    pub(super) fn leader(&self) -> Option<&State> {
        self.states.iter().find(|state| state.how == "leads")
    }

    /// Returns the leader's view of a server that cannot be queried from here, because its address
    /// is unknown or resolves only inside a cluster.
    pub(super) fn vouched(&self, server: &Server) -> Option<&State> {
        let mut states = self.states.iter();
        let state = states.find(|state| Some(state.id) == server.id);
        state.filter(|_| server.said.is_err() && !server.is_named && server.addresses.is_empty())
    }
}

/// Sends four-letter words with the configured timeout and TLS settings.
#[derive(Clone)]
pub(super) struct Asker {
    words: Arc<FourLetterWords>,
    limit: Duration,
    with_tls: bool,
}

impl Asker {
    pub(super) fn new(cli: &Cli) -> Self {
        Self::of(&cli.options)
    }

    pub(super) fn of(options: &Options) -> Self {
        let words = FourLetterWords::new();
        let words = match &options.tls {
            Some(tls) => words.tls(tls.clone()),
            None => words,
        };
        Self {
            words: Arc::new(words),
            limit: options.timeout,
            with_tls: options.tls.is_some(),
        }
    }

    /// Sends `words` to one server. The error explains why there is no response.
    pub(super) async fn ask(
        &self,
        host: &Host,
        words: &[&'static str],
    ) -> Result<(SocketAddr, Said), String> {
        let asked = self.words.ask(host, words, self.limit).await;
        let (address, answers) = asked.map_err(|error| reason(&error))?;
        if answers.first().is_some_and(String::is_empty) {
            return Err(reason(&DialError::Closed { address, bytes: 0 }));
        }
        let answers = answers.into_iter().map(Answer::of);
        Ok((address, Said(words.iter().copied().zip(answers).collect())))
    }

    /// Concurrently queries the servers that responded before.
    pub(super) async fn again(
        &self,
        servers: &[Server],
        words: &'static [&'static str],
    ) -> Vec<Option<Said>> {
        self.again_if(|_| true, servers, words).await
    }

    /// Queries the members' states with `peer`. Skips ZooKeeper servers, which log a complaint
    /// about the unknown word.
    pub(super) async fn peers(&self, servers: &[Server]) -> Vec<Option<Said>> {
        let knows = |said: &Said| said.is_quorate() && said.serves().is_ok();
        self.again_if(knows, servers, &["peer"]).await
    }

    /// Waits until the servers report that none of them accepts writes, and returns their
    /// responses. After a failure, servers need a moment to notice it and a few seconds to start
    /// rejecting clients.
    pub(super) async fn none_serves(&self, servers: &[Server]) -> Vec<Option<Said>> {
        let mut leaderless_rounds = 0;
        loop {
            sleep(PAUSE).await;
            let (said, peers) = tokio::join!(self.again(servers, &["srvr"]), self.peers(servers));
            let mut heard = said.iter().flatten().peekable();
            if heard.peek().is_some() && !heard.any(Said::takes_writes) {
                return said;
            }
            let mut peers = peers.iter().flatten().peekable();
            leaderless_rounds = match peers.peek().is_some() && peers.all(Said::knows_no_leader) {
                true => leaderless_rounds + 1,
                false => 0,
            };
            if leaderless_rounds == ELECTION_ROUNDS {
                let leaderless = |said: Said| said.or_not_serving("there is no leader");
                return said.into_iter().map(|said| said.map(leaderless)).collect();
            }
        }
    }

    async fn again_if(
        &self,
        is_asked: impl Fn(&Said) -> bool,
        servers: &[Server],
        words: &'static [&'static str],
    ) -> Vec<Option<Said>> {
        let mut asking = JoinSet::new();
        for (index, server) in servers.iter().enumerate() {
            if let (Some(host), Ok(said)) = (server.host.clone(), &server.said)
                && is_asked(said)
            {
                let asker = self.clone();
                asking.spawn(async move { (index, asker.ask(&host, words).await) });
            }
        }
        let mut answers = vec![None; servers.len()];
        while let Some(done) = asking.join_next().await {
            if let Ok((index, Ok((_, said)))) = done {
                answers[index] = Some(said);
            }
        }
        answers
    }
}

/// Sends `words`, which must include `conf` and `srvr`, to all servers. Fails if the connect string
/// is invalid.
pub(super) async fn survey(cli: &Cli, words: &'static [&'static str]) -> Result<Survey, Failure> {
    survey_within(cli, words, cli.options.timeout).await
}

/// Like `survey`, but with `limit` as the timeout for each server.
pub(super) async fn survey_within(
    cli: &Cli,
    words: &'static [&'static str],
    limit: Duration,
) -> Result<Survey, Failure> {
    let listed: Result<ConnectString, _> = cli.options.server.parse();
    let listed = listed.or_fail(Exit::Usage)?;
    let asker = Asker {
        limit,
        ..Asker::new(cli)
    };
    let mut asking = JoinSet::new();
    let ask = |index: usize, host: Host, asking: &mut JoinSet<_>| {
        let asker = asker.clone();
        asking.spawn(async move {
            let (said, addresses) =
                tokio::join!(asker.ask(&host, words), addresses(host.name(), host.port()));
            (index, said, addresses)
        });
    };
    let mut servers = Vec::new();
    for (index, host) in listed.hosts().iter().enumerate() {
        servers.push(Server::named(host.clone()));
        ask(index, host.clone(), &mut asking);
    }
    let mut members: Option<Vec<Member>> = None;
    while let Some(done) = asking.join_next().await {
        let Ok((index, said, addresses)) = done else {
            continue;
        };
        let server: &mut Server = &mut servers[index];
        server.addresses = addresses;
        server.said = said.map(|(address, said)| {
            server.addresses.insert(canonical(address));
            said
        });
        let Ok(said) = &server.said else {
            continue;
        };
        if members.is_some() {
            continue;
        }
        // A drained server would stall the session that reads the membership.
        if said.text("conf").is_none() && said.role() != Some("standalone") {
            let peers = asker.peers(std::slice::from_ref(server)).await;
            if peers.iter().flatten().any(Said::is_drained) {
                continue;
            }
        }
        let known = tokio::select! {
            known = members_by(cli, &server.address, said) => known,
            // The server may have just lost its quorum, which would stall the session.
            said = asker.none_serves(std::slice::from_ref(server)) => {
                if let Some(said) = said.into_iter().flatten().next() {
                    server.said = Ok(said);
                }
                None
            }
            () = sleep(limit) => None,
        };
        let Some(mut known) = known else {
            continue;
        };
        mend_hosts(&mut known, server).await;
        let teller = server.clone();
        for member in &known {
            let named = member.client_address(asker.with_tls);
            let is_port_assumed = named.is_none();
            let host = match named {
                Some(address) => host(&address),
                None => assumed(member, &teller).await,
            };
            let Some(host) = host else {
                continue;
            };
            let there = addresses_of(&host).await;
            let is_asked = |server: &Server| {
                server.host.as_ref() == Some(&host)
                    || server.addresses.intersection(&there).next().is_some()
            };
            if !servers.iter().any(is_asked) {
                ask(servers.len(), host.clone(), &mut asking);
                servers.push(Server {
                    id: Some(member.id),
                    is_named: false,
                    is_port_assumed,
                    addresses: there,
                    ..Server::named(host)
                });
            }
        }
        members = Some(known);
    }
    // No response on an assumed port proves nothing: the server may use another port.
    servers.retain(|server| !server.is_port_assumed || server.said.is_ok());
    let members = members.unwrap_or_default();
    let peers = asker.peers(&servers).await;
    for (server, said) in servers.iter_mut().zip(&peers) {
        let id = said.as_ref().and_then(Said::server_id);
        server.id = server
            .id
            .or(id.filter(|id| *id != 0 || !members.is_empty()));
        if let (Ok(all), Some(peer)) = (&mut server.said, said) {
            // Keep only a real response: the server was serving when it answered the other words.
            let text = peer.text("peer").map(|text| Answer::Text(text.to_owned()));
            all.0.extend(text.map(|text| ("peer", text)));
        }
    }
    let mut states = states_of(&peers);
    if members.is_empty() && states.len() < 2 {
        states.clear();
    }
    attribute(&mut servers, &members, asker.with_tls).await;
    add_unasked(&mut servers, &members, asker.with_tls);
    servers.sort_by_key(|server| server.id.unwrap_or(u64::MAX));
    Ok(Survey {
        diagnosis: best_diagnosis(&servers),
        servers,
        members,
        states,
        stuck_change: peers.iter().flatten().find_map(Said::stuck_change),
    })
}

/// Returns the leader's diagnosis, or else the one with the most reports.
fn best_diagnosis(servers: &[Server]) -> Diagnosis {
    let all = servers.iter().filter_map(|server| {
        let said = server.said.as_ref().ok()?;
        Some((said.role() == Some("leader"), said.diagnosis()?))
    });
    let best = all.max_by_key(|(leads, diagnosis)| {
        let members = diagnosis.members.values();
        (*leads, members.filter(|it| it.sync_us.is_some()).count())
    });
    best.map(|(_, diagnosis)| diagnosis).unwrap_or_default()
}

/// Returns the longest list of member states that any server reported.
pub(super) fn states_of(peers: &[Option<Said>]) -> Vec<State> {
    let states = peers.iter().flatten().map(Said::states);
    states.max_by_key(Vec::len).unwrap_or_default()
}

impl Server {
    /// Returns true if the server's client address is known.
    pub(super) fn is_askable(&self) -> bool {
        self.host.is_some()
    }

    /// Returns the reasons why the server rejects clients or writes although it has a quorum.
    pub(super) fn conditions(&self) -> Vec<Condition> {
        self.said.as_ref().map(Said::conditions).unwrap_or_default()
    }

    fn named(host: Host) -> Self {
        let server = Self::at(host.to_string());
        Self {
            host: Some(host),
            is_named: true,
            ..server
        }
    }

    fn at(address: String) -> Self {
        Self {
            id: None,
            address,
            member: None,
            said: Err("not queried".to_owned()),
            host: None,
            is_named: false,
            is_port_assumed: false,
            addresses: BTreeSet::new(),
        }
    }
}

/// Describes an error without the address, which is printed next to it.
fn reason(error: &DialError) -> String {
    match error {
        DialError::Resolve { source, .. } => format!("cannot resolve the host name: {source}"),
        DialError::Connect { source, .. } => format!("cannot connect: {source}"),
        DialError::Late { patience, .. } => format!("no response within {patience:?}"),
        error => of_client_certificate(error).map_or_else(|| error.to_string(), str::to_owned),
    }
}

fn host(address: &str) -> Option<Host> {
    let parsed: ConnectString = address.parse().ok()?;
    parsed.hosts().first().cloned()
}

/// Guesses the address of a member that lists no client port. Most ensembles use the same port on
/// every host.
async fn assumed(member: &Member, teller: &Server) -> Option<Host> {
    let port = teller.host.as_ref()?.port();
    let there = addresses(&member.peer_host, port).await;
    let is_same_machine = teller
        .addresses
        .iter()
        .any(|address| there.iter().any(|other| other.ip() == address.ip()));
    match is_same_machine {
        true => None,
        false => host(&member::joined(&member.peer_host, port)),
    }
}

/// Reads the membership from the `conf` response, or else from the configuration znode.
async fn members_by(cli: &Cli, address: &str, said: &Said) -> Option<Vec<Member>> {
    if let Some(text) = said.text("conf") {
        return Some(member::members(text).0);
    }
    // A server that is not serving cannot open a session.
    said.serves().ok()?;
    if said.role() == Some("standalone") {
        return Some(Vec::new());
    }
    // Connect only to this server: an unresponsive peer would delay the session.
    let client = cli
        .options
        .at_members(address)
        .connect(|builder| builder)
        .await
        .ok()?;
    let read = client.members().await;
    client.close().await;
    Some(member::members(&String::from_utf8_lossy(&read.ok()?.0)).0)
}

/// Replaces loopback addresses in the membership with the host of the server that reported them.
async fn mend_hosts(members: &mut [Member], told_by: &Server) {
    let Some(teller) = &told_by.host else {
        return;
    };
    if told_by
        .addresses
        .iter()
        .any(|address| address.ip().is_loopback())
    {
        return;
    }
    for member in members {
        let host = &mut member.peer_host;
        let found = addresses(host, 1).await;
        if !found.is_empty() && found.iter().all(|address| address.ip().is_loopback()) {
            teller.name().clone_into(host);
        }
    }
}

async fn addresses_of(host: &Host) -> BTreeSet<SocketAddr> {
    addresses(host.name(), host.port()).await
}

/// Resolves a host name. Returns an empty set on failure or timeout.
async fn addresses(name: &str, port: u16) -> BTreeSet<SocketAddr> {
    if let Ok(ip) = name.parse::<IpAddr>() {
        return BTreeSet::from([canonical(SocketAddr::new(ip, port))]);
    }
    match timeout(LOOK_UP_LIMIT, lookup_host((name, port))).await {
        Ok(Ok(found)) => found.map(canonical).collect(),
        _ => BTreeSet::new(),
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Matches servers to members: by the ID that the server reports, then by client address, then by
/// host if no other server is on it. If one server and one member remain, they are paired.
async fn attribute(servers: &mut Vec<Server>, members: &[Member], with_tls: bool) {
    for server in servers.iter_mut() {
        if let Ok(said) = &server.said
            && let Some(id) = said.conf("serverId").and_then(|id| id.parse().ok())
            && (id != 0 || !members.is_empty())
        {
            server.id = Some(id);
        }
    }
    for member in members {
        if servers.iter().any(|server| server.id == Some(member.id)) {
            continue;
        }
        let there = match member
            .client_address(with_tls)
            .and_then(|address| host(&address))
        {
            Some(host) => addresses_of(&host).await,
            None => BTreeSet::new(),
        };
        let same = |server: &&mut Server| {
            server.id.is_none() && server.addresses.intersection(&there).next().is_some()
        };
        if let Some(server) = servers.iter_mut().find(same) {
            server.id = Some(member.id);
            continue;
        }
        let machine: BTreeSet<IpAddr> = addresses(&member.peer_host, 1)
            .await
            .iter()
            .map(SocketAddr::ip)
            .collect();
        let is_there = |server: &Server| {
            let mut addresses = server.addresses.iter();
            // The name of a removed host may no longer resolve.
            let host = server.host.as_ref();
            host.is_some_and(|host| host.name() == member.peer_host)
                || addresses.any(|address| machine.contains(&address.ip()))
        };
        let mut neighbours = servers.iter_mut().filter(|server| is_there(server));
        if let (Some(server), None) = (neighbours.next(), neighbours.next())
            && server.id.is_none()
            && members
                .iter()
                .filter(|other| other.peer_host == member.peer_host)
                .count()
                == 1
        {
            server.id = Some(member.id);
        }
    }
    let is_left = |member: &&Member| !servers.iter().any(|it| it.id == Some(member.id));
    let left: Vec<u64> = members.iter().filter(is_left).map(|it| it.id).collect();
    let mut nameless = servers.iter_mut().filter(|server| server.id.is_none());
    if let ([id], Some(server), None) = (&*left, nameless.next(), nameless.next()) {
        server.id = Some(*id);
    }
    // A server may have been listed under two names.
    let mut seen = BTreeSet::new();
    servers.retain(|server| server.id.is_none_or(|id| seen.insert(id)));
    for server in servers {
        let same = |member: &&Member| Some(member.id) == server.id;
        server.member = members.iter().find(same).cloned();
    }
}

/// Adds rows for members without a known client address, unless a server without an ID could be one
/// of them.
fn add_unasked(servers: &mut Vec<Server>, members: &[Member], with_tls: bool) {
    if servers.iter().any(|server| server.id.is_none()) {
        return;
    }
    for member in members {
        if servers.iter().any(|server| server.id == Some(member.id)) {
            continue;
        }
        let port = if with_tls { "with TLS" } else { "for clients" };
        servers.push(Server {
            id: Some(member.id),
            member: Some(member.clone()),
            said: Err(format!(
                "the membership does not list its port {port}: add it to --server"
            )),
            ..Server::at(member.peer_host.clone())
        });
    }
}
