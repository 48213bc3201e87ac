//! Works out this server's ID and its `server.N` lines, which etcd's flags do not have.
//!
//! A directory that belongs to an ensemble has them saved, and `--initial-cluster` is ignored, as in etcd. For any other, they come
//! from a running ensemble, from etcd's data or from `--initial-cluster`, in that order. A restored or recovered directory belongs
//! to no ensemble until its first start. A start that was interrupted continues with the lines that it had saved.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_etcd_files::{StoppedMember, find_wal_dir, is_data_dir};
use quorate_server::config::{ConfigWarning, FullConfig, Member, Override, Place, Role};
use quorate_server::membership::bootstrap::contact::discovery;
use quorate_server::repair::bootstrap::is_prepared;
use quorate_server::repair::offline::Folders;
use quorate_server::storage::DataDir;
use quorate_server::storage::file::replace;
use quorate_server::system::clock::{Clock as _, SystemClock};

use super::flags::Flags;
use super::settings::{self, PeerUrls, Url};
use crate::commands::serve::Signals;
use crate::shared::files::unusable;
use crate::{Exit, Failure, OrFail as _};

/// The saved lines. While they lack a member, the server keeps a complete list in `members.cfg.members`.
const LINES_FILE: &str = "members.cfg";
const HEADER: &str = "# The members of this server's ensemble, written by `quorate etcd`.\n";
/// Followed by this server's ID, unless the lines were taken from the flags.
const OWN_ID: &str = "# This server: ";
/// What messages name as the origin of the members.
const SOURCE: &str = "--initial-cluster";
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Membership {
    pub(super) own: u8,
    members: Vec<Member>,
    /// Whether this server may bootstrap an empty ensemble with the others.
    is_new: bool,
}

fn member(id: u8, url: &Url, role: Role) -> Result<Member, String> {
    let (host, port) = url.peer_address()?;
    let line = format!("{host}:{port}:{port}");
    Member::parse(id, &line).map(|member| Member { role, ..member })
}

fn is_at(member: &Member, url: &Url) -> bool {
    let Ok((host, port)) = url.peer_address() else {
        return false;
    };
    let host = host.trim_matches(['[', ']']);
    let mut addresses = member.addresses.iter();
    addresses.any(|it| it.host.eq_ignore_ascii_case(host) && it.quorum_port == port)
}

/// Numbers the members by their addresses, so that all servers agree.
fn numbered(mut all: Vec<(Url, Role)>, own: &Url, is_new: bool) -> Result<Membership, String> {
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    if let Some(pair) = all.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(format!("two members have the peer URL {}", pair[0].0));
    }
    if let Some((url, _)) = all.iter().find(|(url, _)| url.port == 0 && all.len() > 1) {
        url.peer_address()?;
        return Err(format!("its peers cannot connect to {url}: choose a port"));
    }
    if all.len() >= usize::from(u8::MAX) {
        return Err("there are more than 254 members".to_owned());
    }
    let members = all
        .iter()
        .zip(1..=u8::MAX)
        .map(|((url, role), id)| member(id, url, *role));
    Membership::of(members.collect::<Result<_, _>>()?, own, is_new)
        .ok_or_else(|| format!("no member has this server's peer URL {own}"))
}

/// The members according to the flags and the data directory, before anything is changed and before any peer is asked.
pub(super) struct Assumed {
    pub(super) membership: Membership,
    next: Next,
    /// The saved lines are those of an ensemble that the data replace.
    forgets_saved: bool,
}

/// What remains to be done about the assumed members.
#[derive(Clone, Copy)]
enum Next {
    Nothing,
    Discover,
    /// Wait until a running ensemble has this server.
    Join,
    /// Check the ID that the directory was initialised with.
    ResumeJoining,
    /// Read the real ones from etcd's data, which requires that etcd has stopped.
    Migrate,
}

/// `is_forced`: `--force-new-cluster` is given, so recovered data ignore `--initial-cluster`.
pub(super) fn assume(
    flags: &Flags,
    data_dir: &Path,
    peer: &PeerUrls,
    is_forced: bool,
) -> Result<Assumed, Failure> {
    let is_prepared = has_prepared_data(data_dir, log_dir(flags, data_dir));
    let (membership, next) = if is_prepared {
        of_prepared(flags, data_dir, peer, is_forced)?
    } else if DataDir::is_used(data_dir) {
        let saved = saved(data_dir, peer, &lines_files(data_dir))?;
        match is_joining(data_dir) {
            true => (saved, Next::ResumeJoining),
            false => (saved, Next::Nothing),
        }
    } else if let Some(interrupted) = of_interrupted(data_dir) {
        (interrupted, Next::Discover)
    } else if is_data_dir(data_dir) {
        let own = peer.own();
        let alone = numbered(vec![(own.clone(), Role::Participant)], &own, false);
        let alone = alone.map_err(|why| flags.invalid("initial-advertise-peer-urls", why))?;
        (alone, Next::Migrate)
    } else {
        let listed = of_flags(flags, peer)?;
        match flags.get("initial-cluster-state") {
            None | Some("new") => (listed, Next::Discover),
            Some("existing") if listed.has_peers() => (listed, Next::Join),
            Some("existing") => {
                bail!(Usage: "--initial-cluster-state=existing needs the other members in --initial-cluster")
            }
            Some(_) => {
                return Err(flags.invalid("initial-cluster-state", "expected new or existing"));
            }
        }
    };
    Ok(Assumed {
        membership,
        next,
        forgets_saved: is_prepared,
    })
}

impl Assumed {
    /// Returns true if `warning` is about the placeholder for the members in etcd's data, which only a start can read.
    pub(super) fn is_about_placeholder(&self, warning: &ConfigWarning) -> bool {
        matches!(self.next, Next::Migrate)
            && matches!(&warning.place, Place::Setting { name } if name == SOURCE)
    }

    /// Finds the members to start with. May change the data directory, and wait for peers.
    pub(super) fn confirm(
        self,
        flags: &Flags,
        data_dir: &Path,
        settings: &[Override],
    ) -> Result<Membership, Failure> {
        let log_dir = log_dir(flags, data_dir);
        if self.forgets_saved {
            forget_saved(data_dir)?;
        }
        match self.next {
            Next::Nothing => Ok(self.membership),
            Next::Discover => discover(self.membership, settings, false),
            Next::Join => discover(self.membership, settings, true),
            Next::ResumeJoining => of_joining(&self.membership, settings, (data_dir, log_dir)),
            Next::Migrate => {
                let of_etcd = of_etcd(data_dir, &find_wal_dir(data_dir, log_dir))?;
                // The others may have migrated, and changed the members, long ago.
                discover(of_etcd, settings, false)
            }
        }
    }
}

pub(super) fn log_dir<'a>(flags: &'a Flags, data_dir: &'a Path) -> &'a Path {
    flags.get("wal-dir").map_or(data_dir, Path::new)
}

/// Returns true if the directory was initialised for an ensemble that has not given it a vote yet.
pub(super) fn is_joining(data_dir: &Path) -> bool {
    data_dir.join("joining").exists()
}

/// See [`is_prepared`]. The server reports a directory that cannot be read.
pub(super) fn has_prepared_data(data_dir: &Path, log_dir: &Path) -> bool {
    DataDir::is_used(data_dir)
        && Folders::lock(data_dir, log_dir)
            .and_then(|folders| is_prepared(&folders))
            .unwrap_or(false)
}

/// The saved lines of a directory without an identity, which is migrating etcd's data or rejoining its ensemble.
fn of_interrupted(data_dir: &Path) -> Option<Membership> {
    let is_migrating = is_data_dir(data_dir) && data_dir.join("proxy").exists();
    if !is_migrating && !data_dir.join("founding").exists() {
        return None;
    }
    let file = data_dir.join(LINES_FILE);
    let text = std::fs::read_to_string(&file).ok()?;
    let own = text.lines().find_map(|line| line.strip_prefix(OWN_ID))?;
    Some(Membership {
        own: own.parse().ok()?,
        members: read_lines(&file).ok()?,
        is_new: false,
    })
}

fn of_prepared(
    flags: &Flags,
    data_dir: &Path,
    peer: &PeerUrls,
    is_forced: bool,
) -> Result<(Membership, Next), Failure> {
    if !is_forced && flags.list("initial-cluster").len() > 1 {
        let listed = of_flags(flags, peer)?;
        if listed.has_peers() {
            let is_new = false;
            // With the IDs of a running ensemble, the server can report why it does not join it.
            return Ok((Membership { is_new, ..listed }, Next::Discover));
        }
    }
    Ok((saved(data_dir, peer, &[])?, Next::Nothing))
}

/// A directory that was initialised under a wrong ID has received nothing, and is set aside.
fn of_joining(
    saved: &Membership,
    settings: &[Override],
    (data_dir, log_dir): (&Path, &Path),
) -> Result<Membership, Failure> {
    let found = discover(saved.clone(), settings, false)?;
    if found.own != saved.own {
        let mut dir = DataDir::open(data_dir, log_dir).map_err(unusable)?;
        dir.set_aside(SystemClock::new().wall_ms())
            .map_err(unusable)?;
    }
    Ok(found)
}

/// The complete list first.
fn lines_files(data_dir: &Path) -> [PathBuf; 2] {
    [format!("{LINES_FILE}.members"), LINES_FILE.to_owned()].map(|name| data_dir.join(name))
}

pub(super) fn forget_saved(data_dir: &Path) -> Result<(), Failure> {
    for file in lines_files(data_dir).iter().filter(|file| file.exists()) {
        std::fs::remove_file(file).map_err(
            |error| failure!(DataDirectory: "cannot remove {}: {error}", file.display()),
        )?;
    }
    Ok(())
}

fn of_flags(flags: &Flags, peer: &PeerUrls) -> Result<Membership, Failure> {
    const FLAG: &str = "initial-cluster";
    let invalid = |why: String| flags.invalid(FLAG, why);
    let mut named: Vec<(&str, Url)> = Vec::new();
    for item in flags.list(FLAG) {
        let (name, url) = item
            .split_once('=')
            .ok_or_else(|| invalid(format!("{item} is not NAME=URL")))?;
        // A name is repeated for each further URL of its member.
        if named.iter().all(|(known, _)| *known != name) {
            named.push((name, Url::parse(url).map_err(invalid)?));
        }
    }
    let name = settings::name(flags);
    if named.is_empty() {
        named.push((name, peer.own()));
    }
    if named.len() > 1 && peer.has_random_port() {
        let why = "the other members cannot connect to port 0: choose a port";
        return Err(flags.invalid("listen-peer-urls", why));
    }
    let own = named
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, url)| url.clone());
    let own = own.ok_or_else(|| invalid(format!("no member is called {name:?}: check --name")))?;
    if let Some(advertised) = peer.advertised.as_ref().filter(|it| it.differs_from(&own)) {
        return Err(invalid(format!(
            "{name} is at {own}, but this server advertises {advertised}"
        )));
    }
    let all = named.into_iter().map(|(_, url)| (url, Role::Participant));
    numbered(all.collect(), &own, true).map_err(invalid)
}

fn of_etcd(data_dir: &Path, wal_dir: &Path) -> Result<Membership, Failure> {
    let unusable = |why: String| failure!(DataDirectory: "cannot migrate etcd's data in {}: {why}", data_dir.display());
    let stopped = StoppedMember::open_with_wal_dir(data_dir, wal_dir)
        .map_err(|error| unusable(error.to_string()))?;
    let (mut all, mut own) = (Vec::new(), None);
    for member in stopped.members() {
        let url = member.peer_urls.first().map_or("", String::as_str);
        let url = Url::parse(url).map_err(unusable)?;
        if member.id == stopped.member_id() {
            own = Some(url.clone());
        }
        all.push((
            url,
            if member.is_learner {
                Role::Observer
            } else {
                Role::Participant
            },
        ));
    }
    let own = own.ok_or_else(|| {
        unusable("this member was removed from its cluster: empty the directory, and add the member again".to_owned())
    })?;
    numbered(all, &own, false).map_err(unusable)
}

/// Reads the first of `files` that exists.
fn saved(data_dir: &Path, peer: &PeerUrls, files: &[PathBuf]) -> Result<Membership, Failure> {
    let unusable = |why: &dyn std::fmt::Display| failure!(DataDirectory: "cannot start in {}: {why}", data_dir.display());
    if is_data_dir(data_dir) && !data_dir.join("proxy").exists() {
        return Err(unusable(
            &"it has data of both Quorate and etcd: move the directory member away to keep Quorate's, or everything else and \
              member/read-by-quorate to migrate etcd's",
        ));
    }
    let own = DataDir::owner(data_dir)
        .ok_or_else(|| unusable(&"its identity file is unreadable: run `quorate check` on it"))?;
    let mut members = match files.iter().find(|file| file.exists()) {
        Some(file) => {
            read_lines(file).map_err(|why| unusable(&format!("{}: {why}", file.display())))?
        }
        // After a restore or a recovery. The server refuses data that has other members.
        None => Vec::new(),
    };
    let line = members.iter().find(|member| member.id == own);
    let role = line.map(|own| own.role);
    // The flag changes after `etcdctl member update`. etcd ignores it after the first start, so it may also be outdated.
    let advertised = peer.advertised.as_ref();
    let is_listened = |port| port == peer.listened.port;
    let is_saved_listened =
        line.is_some_and(|own| own.addresses.iter().any(|it| is_listened(it.quorum_port)));
    let advertised = advertised.filter(|url| is_listened(url.port) || !is_saved_listened);
    let url = match (advertised, role) {
        (Some(url), _) => Some(url),
        (None, None) => Some(&peer.listened),
        (None, Some(_)) => None,
    };
    if let Some(url) = url {
        members.retain(|member| member.id != own);
        members.push(member(own, url, role.unwrap_or_default()).map_err(|why| unusable(&why))?);
    }
    Ok(Membership {
        own,
        members,
        is_new: false,
    })
}

fn read_lines(file: &Path) -> Result<Vec<Member>, String> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parse = |line: &str| {
        let (id, address) = line.strip_prefix("server.")?.split_once('=')?;
        Member::parse(id.parse().ok()?, address).ok()
    };
    lines
        .map(|line| parse(line).ok_or_else(|| format!("{line:?} is not a server.N line")))
        .collect()
}

/// Prefers the members of an ensemble that runs at the addresses of `assumed`. Waits for one if `must_join`, and while one runs
/// without this server.
fn discover(
    assumed: Membership,
    settings: &[Override],
    must_join: bool,
) -> Result<Membership, Failure> {
    let Some(search) = Search::new(&assumed, settings)? else {
        return Ok(assumed);
    };
    let search = async {
        let mut reported: Option<Instant> = None;
        loop {
            let reasons = match search.once().await? {
                Finding::Member(found) => return Ok(Some(found)),
                Finding::NoEnsemble(_) if !must_join => return Ok(None),
                Finding::NoEnsemble(reasons) => Some(reasons),
                Finding::NotMember => None,
            };
            if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                reported = Some(Instant::now());
                match reasons {
                    None => tracing::warn!(
                        "waiting to join: the ensemble has no member at {}:{}; add it with `etcdctl member add`",
                        search.own.host,
                        search.own.port
                    ),
                    Some(reasons) => tracing::warn!("waiting to join: {}", reasons.join("; ")),
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let found = runtime.or_fail(Exit::Other)?.block_on(async {
        let mut stop = Signals::new(false)?;
        tokio::select! {
            found = search => found,
            _ = stop.next() => Err(Failure::new(Exit::Graceful, "stopped while waiting to join")),
        }
    })?;
    Ok(found.unwrap_or(assumed))
}

/// Asks the assumed members for the actual ones.
pub(super) struct Search {
    full: FullConfig,
    own: Url,
    is_new: bool,
}

pub(super) enum Finding {
    Member(Membership),
    /// An ensemble runs, and has no member at this server's address.
    NotMember,
    /// With each peer's reason.
    NoEnsemble(Vec<String>),
}

impl Search {
    /// Returns `None` if this server has no address.
    pub(super) fn new(
        assumed: &Membership,
        settings: &[Override],
    ) -> Result<Option<Self>, Failure> {
        let Some(own) = assumed.own_member().and_then(|own| own.addresses.first()) else {
            return Ok(None);
        };
        let own = Url::parse(&format!("http://{}:{}", own.host, own.quorum_port));
        let mut overrides = assumed.overrides();
        overrides.extend(settings.iter().map(|it| Override {
            key: it.key,
            value: it.value.clone(),
            name: it.name.clone(),
        }));
        let (full, _) = FullConfig::load(None, &overrides).or_fail(Exit::Usage)?;
        Ok(Some(Self {
            full,
            own: own.or_fail(Exit::Usage)?,
            is_new: assumed.is_new,
        }))
    }

    pub(super) async fn once(&self) -> Result<Finding, Failure> {
        let (mut reasons, mut is_running) = (Vec::new(), false);
        let answers = discovery::discover(&self.full.config).await;
        let is_listed = |member: &Member| {
            let mut listed = self.full.config.members.iter();
            listed.any(|it| it.addresses == member.addresses)
        };
        for answer in answers.or_fail(Exit::Usage)? {
            let is_in_place = answer.iter().flatten().any(is_listed);
            match answer.map(|members| Membership::of(members, &self.own, self.is_new)) {
                Ok(Some(found)) => return Ok(Finding::Member(found)),
                Ok(None) if is_in_place => is_running = true,
                // The server decides whether that ensemble keeps it from bootstrapping.
                Ok(None) => reasons
                    .push("a cluster with other peer URLs responds at a listed address".to_owned()),
                Err(reason) => reasons.push(reason),
            }
        }
        Ok(match is_running {
            true => Finding::NotMember,
            false => Finding::NoEnsemble(reasons),
        })
    }
}

impl Membership {
    pub(super) fn has_peers(&self) -> bool {
        self.members.len() > 1
    }

    /// Returns true if an ID that both have stands for different addresses, or if this server's ID differs.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        let mut pairs = self
            .members
            .iter()
            .flat_map(|one| other.members.iter().map(move |it| (one, it)));
        self.own != other.own
            || pairs.any(|(one, it)| (one.id == it.id) != (one.addresses == it.addresses))
    }

    /// Returns true if both have the same IDs in the same roles.
    pub(super) fn has_same_seats(&self, other: &Self) -> bool {
        let seats = |it: &Self| {
            it.members
                .iter()
                .map(|it| (it.id, it.role))
                .collect::<Vec<_>>()
        };
        seats(self) == seats(other)
    }

    fn of(members: Vec<Member>, own: &Url, is_new: bool) -> Option<Self> {
        let own = members.iter().find(|member| is_at(member, own))?.id;
        Some(Self {
            own,
            members,
            is_new,
        })
    }

    fn own_member(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.id == self.own)
    }

    /// Returns true if this is a new member without peers, and no other machine can have been its peer before.
    pub(super) fn is_new_and_local(&self, peer: &PeerUrls) -> bool {
        let is_local = |member: &Member| {
            member
                .addresses
                .iter()
                .all(|it| Url::is_local_host(&it.host))
        };
        self.is_new
            && !self.has_peers()
            && !peer.listens_for_other_machines()
            && (peer.has_random_port() || self.members.iter().all(is_local))
    }

    pub(super) fn overrides(&self) -> Vec<Override> {
        let setting = |key, value| Override {
            key,
            value,
            name: SOURCE.to_owned(),
        };
        let lines = self
            .members
            .iter()
            .map(|it| setting("quorate.server", it.to_string()));
        let own = [
            setting("quorate.serverId", self.own.to_string()),
            setting("db.autocreate", self.is_new.to_string()),
            setting("etcd.newCluster", self.is_new.to_string()),
        ];
        lines.chain(own).collect()
    }

    /// Returns the file that has the lines.
    pub(super) fn save(&self, data_dir: &Path) -> Result<PathBuf, Failure> {
        let file = data_dir.join(LINES_FILE);
        let lines: String = self.members.iter().map(|it| format!("{it}\n")).collect();
        let text = match self.is_new {
            true => format!("{HEADER}{lines}"),
            false => format!("{HEADER}{OWN_ID}{}\n{lines}", self.own),
        };
        if std::fs::read_to_string(&file).is_ok_and(|saved| saved == text) {
            return Ok(file);
        }
        if let Err(error) = replace(&file, text.as_bytes()) {
            // A member must restart on a full disk. Its log has the other members, so only its own line must be current.
            let has_own =
                |saved: Vec<Member>| self.own_member().is_some_and(|it| saved.contains(it));
            if !DataDir::is_used(data_dir) || !read_lines(&file).is_ok_and(has_own) {
                bail!(DataDirectory: "cannot write {}: {error}: check --data-dir", file.display());
            }
            tracing::warn!(%error, "cannot update {}: keeping the saved members", file.display());
        }
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstraps_immediately(arguments: &str) -> bool {
        let arguments = arguments.split_whitespace().map(Into::into).collect();
        let decide = || {
            let flags = Flags::read(arguments, std::iter::empty())?;
            let peer = settings::translate(&flags, None)?.peer;
            Ok::<_, Failure>(of_flags(&flags, &peer)?.is_new_and_local(&peer))
        };
        decide().expect("valid flags")
    }

    #[test]
    fn the_advertised_url_may_name_its_address_differently() {
        let is_accepted = |advertised: &str| {
            let arguments = [
                "--name=a".to_owned(),
                "--initial-cluster=a=http://127.0.0.1:2380,b=http://192.0.2.2:2380".to_owned(),
                format!("--initial-advertise-peer-urls=http://{advertised}"),
            ];
            let arguments = arguments.into_iter().map(Into::into).collect();
            let decide = || {
                let flags = Flags::read(arguments, std::iter::empty())?;
                of_flags(&flags, &settings::translate(&flags, None)?.peer)
            };
            decide().is_ok()
        };
        assert!(is_accepted("127.0.0.1:2380") && is_accepted("localhost:2380"));
        assert!(!is_accepted("localhost:2381") && !is_accepted("192.0.2.2:2380"));
    }

    #[test]
    fn an_empty_member_waits_if_it_listens_for_other_machines() {
        const LOCAL: &str = "--initial-advertise-peer-urls=http://localhost:2380";
        for (listened, advertised, is_immediate) in [
            ("", "", true),
            ("http://127.0.0.1:2380,http://[::1]:2380", "", true),
            ("unix://host:2380", "", true),
            ("http://192.0.2.1:0", "", true),
            ("http://0.0.0.0:2380", LOCAL, true),
            ("http://0.0.0.0:2380", "", false),
            ("http://[::]:2380", "", false),
            ("http://192.0.2.1:2380", "", false),
            ("http://127.0.0.1:2380,http://192.0.2.1:2380", LOCAL, false),
        ] {
            let flags = format!("--listen-peer-urls={listened} {advertised}");
            assert_eq!(bootstraps_immediately(&flags), is_immediate, "{flags}");
        }
    }
}
