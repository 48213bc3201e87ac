//! Works out this server's ID and its `server.N` lines, which etcd's flags do not have.
//!
//! The first start takes them from a running ensemble, from etcd's data or from `--initial-cluster`, in that order, and saves
//! them in the data directory. Later starts ignore `--initial-cluster`, as etcd does.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_etcd_files::{StoppedMember, find_wal_dir, is_data_dir};
use quorate_server::config::{FullConfig, Member, Override, Role};
use quorate_server::discover_members;
use quorate_server::storage::DataDir;
use quorate_server::storage::file::replace;

use super::flags::Flags;
use super::settings::{self, PeerUrls, Url};
use crate::commands::serve::Signals;
use crate::{Exit, Failure, OrFail as _};

/// The saved lines. While they lack a member, the server keeps a complete list in `members.cfg.members`.
const LINES_FILE: &str = "members.cfg";
const HEADER: &str = "# The members of this server's ensemble, written by `quorate etcd`.\n";
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Membership {
    own: u8,
    members: Vec<Member>,
    /// Whether this server may bootstrap an empty ensemble with the others.
    is_new: bool,
}

fn member(id: u8, url: &Url, role: Role) -> Result<Member, String> {
    let line = format!("{}:{port}:{port}", url.host, port = url.port);
    Member::parse(id, &line).map(|member| Member { role, ..member })
}

fn is_at(member: &Member, url: &Url) -> bool {
    let host = url.host.trim_matches(['[', ']']);
    let mut addresses = member.addresses.iter();
    addresses.any(|it| it.host.eq_ignore_ascii_case(host) && it.quorum_port == url.port)
}

/// Numbers the members by their addresses, so that all servers agree.
fn numbered(mut all: Vec<(Url, Role)>, own: &Url, is_new: bool) -> Result<Membership, String> {
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    if let Some(pair) = all.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(format!("two members have the peer URL {}", pair[0].0));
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

pub(super) fn find(
    flags: &Flags,
    data_dir: &Path,
    peer: &PeerUrls,
    settings: &[Override],
) -> Result<Membership, Failure> {
    let found = if DataDir::is_used(data_dir) {
        saved(data_dir, peer)?
    } else if is_data_dir(data_dir) {
        let log_dir = flags.get("wal-dir").map_or(data_dir, Path::new);
        let of_etcd = of_etcd(data_dir, &find_wal_dir(data_dir, log_dir))?;
        // The others may have migrated, and changed the members, long ago.
        discover(of_etcd, settings, false)?
    } else {
        let must_join = match flags.get("initial-cluster-state") {
            None | Some("new") => false,
            Some("existing") => true,
            Some(_) => {
                return Err(flags.invalid("initial-cluster-state", "expected new or existing"));
            }
        };
        discover(of_flags(flags, peer)?, settings, must_join)?
    };
    let own = found.own_member().and_then(|own| own.addresses.first());
    if let Some(own) = own.filter(|own| own.quorum_port != peer.listened.port) {
        let why = format!(
            "must have the port of this member's peer URL, {}",
            own.quorum_port
        );
        return Err(flags.invalid("listen-peer-urls", why));
    }
    Ok(found)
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
        let default = Url::parse(&format!("http://localhost:{}", peer.listened.port));
        named.push((
            name,
            peer.advertised
                .clone()
                .map_or(default, Ok)
                .map_err(invalid)?,
        ));
    }
    let own = named
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, url)| url.clone());
    let own = own.ok_or_else(|| invalid(format!("no member is called {name:?}: check --name")))?;
    if let Some(advertised) = peer.advertised.as_ref().filter(|it| **it != own) {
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

fn saved(data_dir: &Path, peer: &PeerUrls) -> Result<Membership, Failure> {
    let unusable = |why: &dyn std::fmt::Display| failure!(DataDirectory: "cannot start in {}: {why}", data_dir.display());
    if is_data_dir(data_dir) && !data_dir.join("proxy").exists() {
        return Err(unusable(
            &"it has data of both Quorate and etcd: move the directory member away to keep Quorate's, or everything else and \
              member/read-by-quorate to migrate etcd's",
        ));
    }
    let own = DataDir::owner(data_dir)
        .ok_or_else(|| unusable(&"its identity file is unreadable: run `quorate check` on it"))?;
    let files =
        [format!("{LINES_FILE}.members"), LINES_FILE.to_owned()].map(|name| data_dir.join(name));
    let mut members = match files.iter().find(|file| file.exists()) {
        Some(file) => {
            read_lines(file).map_err(|why| unusable(&format!("{}: {why}", file.display())))?
        }
        // After `quorate snapshot restore`. The server refuses data that has other members.
        None => Vec::new(),
    };
    let line = members.iter().find(|member| member.id == own);
    let role = line.map(|own| own.role);
    // The flag changes after `etcdctl member update`. etcd ignores it after the first start, so it may also be outdated.
    let advertised = peer.advertised.as_ref();
    let advertised = advertised.filter(|url| line.is_none() || url.port == peer.listened.port);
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
    let Some(own) = assumed.own_member().and_then(|own| own.addresses.first()) else {
        return Ok(assumed);
    };
    let own =
        Url::parse(&format!("http://{}:{}", own.host, own.quorum_port)).or_fail(Exit::Usage)?;
    if must_join && assumed.members.len() == 1 {
        bail!(Usage: "--initial-cluster-state=existing needs the other members in --initial-cluster");
    }
    let mut overrides = assumed.overrides();
    overrides.extend(settings.iter().map(|it| Override {
        key: it.key,
        value: it.value.clone(),
        name: it.name.clone(),
    }));
    let (full, _) = FullConfig::load(None, &overrides).or_fail(Exit::Usage)?;
    let search = async {
        let mut reported: Option<Instant> = None;
        loop {
            let (mut reasons, mut is_running) = (Vec::new(), false);
            for answer in discover_members(&full.config).await.or_fail(Exit::Usage)? {
                match answer.map(|members| Membership::of(members, &own, false)) {
                    Ok(Some(found)) => return Ok(Some(found)),
                    Ok(None) => is_running = true,
                    Err(reason) => reasons.push(reason),
                }
            }
            if !must_join && !is_running {
                return Ok(None);
            }
            if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                reported = Some(Instant::now());
                match is_running {
                    true => tracing::warn!(
                        "waiting to join: the ensemble has no member at {}:{}; add it with `etcdctl member add`",
                        own.host,
                        own.port
                    ),
                    false => tracing::warn!("waiting to join: {}", reasons.join("; ")),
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

impl Membership {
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

    pub(super) fn overrides(&self) -> Vec<Override> {
        let setting = |key, value| Override {
            key,
            value,
            name: "--initial-cluster".to_owned(),
        };
        let lines = self
            .members
            .iter()
            .map(|it| setting("quorate.server", it.to_string()));
        let own = [
            setting("quorate.serverId", self.own.to_string()),
            setting("db.autocreate", self.is_new.to_string()),
        ];
        lines.chain(own).collect()
    }

    /// Returns the file that it has written.
    pub(super) fn save(&self, data_dir: &Path) -> Result<PathBuf, Failure> {
        let file = data_dir.join(LINES_FILE);
        let lines: String = self.members.iter().map(|it| format!("{it}\n")).collect();
        let text = format!("{HEADER}{lines}");
        if std::fs::read_to_string(&file).is_ok_and(|saved| saved == text) {
            return Ok(file);
        }
        replace(&file, text.as_bytes())
            .map_err(|error| failure!(DataDirectory: "cannot write {}: {error}: check --data-dir", file.display()))?;
        Ok(file)
    }
}
