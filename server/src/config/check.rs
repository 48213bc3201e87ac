//! Computes and validates values that depend on several settings. Errors name each setting
//! involved.
//!
//! Where the order of the checks is observable, it matches ZooKeeper's. Host names are resolved
//! here.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::error::{ConfigError, Note, Place, quotable};
use super::kind::Value;
use super::member::{Member, Role};
use super::my_id::read_my_id;
use super::raw::{RawSettings, Setting};
use super::value::At;
use super::{DEFAULT_CLIENT_PORT, DEFAULT_DATA_DIR, FourLetterWords, TlsSetup, exposure};
use crate::storage::DataDir;

pub(super) fn data_dir(set: &RawSettings, file: Option<&Path>) -> Result<PathBuf, ConfigError> {
    match (set.path("dataDir"), file) {
        (Some(data_dir), _) => Ok(data_dir),
        (None, None) => Ok(PathBuf::from(DEFAULT_DATA_DIR)),
        (None, Some(path)) => {
            let remedy = "set it to the directory for snapshots and myid";
            Err(missing(set, path, "dataDir", remedy))
        }
    }
}

/// The error for a missing `key`. Names a line that seems to set it, as that is easily overlooked.
fn missing(set: &RawSettings, path: &Path, key: &'static str, remedy: &'static str) -> ConfigError {
    match set.misread(key) {
        Some(place) => place.invalid(format!(
            "this line mentions {key} but does not set it, and no other line does: put {key}=... on its own \
             line, and remove any backslash at the end of the previous line"
        )),
        None => ConfigError::Missing {
            path: path.to_owned(),
            key,
            remedy,
        },
    }
}

/// Returns this server's id. An ensemble needs a `myid`; a standalone server does not.
pub(super) fn server_id(
    set: &mut RawSettings,
    file: Option<&Path>,
    data_dir: &Path,
) -> Result<u8, ConfigError> {
    check_members(set)?;
    let path = data_dir.join("myid");
    let my_id = match set.set_number("quorate.serverId") {
        Some(asked) => Some(asked),
        None => read_my_id(&path)?,
    };
    let participants = set
        .members
        .values()
        .filter(|at| at.value.role == Role::Participant)
        .count();
    let alone = set.members.len() <= 1 && (participants == 0 || set.is("standaloneEnabled"));
    let id = match (my_id, set.members.keys().next()) {
        (Some(id), _) => id,
        // No id is configured, so use the one in the data, such as a restored backup or a copy.
        (None, None) => DataDir::owner(data_dir).unwrap_or(1),
        (None, Some(lone)) if alone => *lone,
        (None, Some(_)) => {
            let mut reason = "is missing: an ensemble's servers each have a file of this name, \
                              which holds the N of their server.N line"
                .to_owned();
            // Notepad adds the extension, and Windows does not show it.
            if data_dir.join("myid.txt").exists() {
                reason.push_str("; found myid.txt: rename it to myid");
            }
            return Err(ConfigError::MyId { path, reason });
        }
    };
    let first = set
        .members
        .values()
        .next()
        .map(|at| (at.place.clone(), at.value.id));
    if let Some((place, listed)) = &first
        && !set.members.contains_key(&id)
    {
        if !alone {
            if let Some(asked) = set.last("quorate.serverId") {
                let reason = format!(
                    "there is no server.{id} line: correct the server id or the server.N lines"
                );
                return Err(asked.place.invalid(reason));
            }
            let reason = format!(
                "contains {id}, but there is no server.{id} line: correct myid or the server.N lines"
            );
            return Err(ConfigError::MyId { path, reason });
        }
        // ZooKeeper ignores a single line, whatever its number is.
        let note = format!("myid contains {id}, not {listed}: running standalone as server {id}");
        set.warn(place, Note::Disagreement(note));
    }
    if let (false, Some((place, _)), Some(note)) = (alone, &first, about_number(participants)) {
        set.warn(place, note);
    }
    if let (false, Some(path)) = (alone || set.members_overridden, file) {
        let mut limits = ["initLimit", "syncLimit"].into_iter();
        if let Some(key) = limits.find(|key| set.last(key).is_none()) {
            let remedy = "an ensemble requires it (in ticks); typical values are initLimit=10 and syncLimit=5";
            return Err(missing(set, path, key, remedy));
        }
    }
    warn_about_role(set, id);
    Ok(id)
}

fn check_members(set: &RawSettings) -> Result<(), ConfigError> {
    let mut members = set.members.values();
    if let Some(several) = members.find(|at| at.value.addresses.len() > 1)
        && !set.is("multiAddress.enabled")
    {
        return Err(several
            .place
            .invalid("multiple addresses require multiAddress.enabled=true"));
    }
    let votes = |at: &At<Member>| at.value.role == Role::Participant;
    match set.members.values().next() {
        Some(first) if !set.members.values().any(votes) => Err(first.place.invalid(
            "all servers are observers, so no leader can be elected: make at least one a participant",
        )),
        _ => Ok(()),
    }
}

/// Returns advice if there is only one voter, or an even number. An even number needs the same
/// majority as the next odd one.
fn about_number(voters: usize) -> Option<Note> {
    let survived = voters.saturating_sub(1) / 2;
    let more = if voters == 1 { 3 } else { voters + 1 };
    let servers = if voters == 1 { "server" } else { "servers" };
    (voters.is_multiple_of(2) || voters == 1).then(|| {
        Note::Advice(format!(
            "with {voters} voting {servers} the ensemble tolerates the loss of {survived}; with {more} it would \
             tolerate {}",
            (more - 1) / 2
        ))
    })
}

/// Warns if the role in the server's own line differs from `peerType`.
fn warn_about_role(set: &mut RawSettings, id: u8) {
    if let (Some(peer), Some(member)) = (set.last("peerType"), set.members.get(&id))
        && peer.value.text().and_then(Role::parse) != Some(member.value.role)
    {
        let place = &member.place;
        let note =
            format!("contradicts the role in the server.N line, which takes precedence ({place})");
        set.warn(&peer.place.clone(), Note::Disagreement(note));
    }
}

/// Sets `secureClientPort` and its address from this server's line. Flags and variables take precedence; a line of the file
/// must agree, as in ZooKeeper (`QuorumPeerConfig.setupSecureClientPort`).
pub(super) fn adopt_secure_address(
    set: &mut RawSettings,
    server_id: u8,
) -> Result<(), ConfigError> {
    const PORT: &str = "secureClientPort";
    const HOST: &str = "secureClientPortAddress";
    let Some(At {
        value: listed,
        place,
    }) = set.secure_addresses.remove(&server_id)
    else {
        return Ok(());
    };
    let mut values = vec![(
        PORT,
        Value::Number(listed.port.into()),
        set.set_number(PORT) == Some(listed.port),
    )];
    if let Some(host) = &listed.host {
        let configured = resolve(&set.text(HOST), &set.place(HOST))?;
        let agrees =
            configured.is_unspecified() || resolve(host, &place).is_ok_and(|it| it == configured);
        values.push((HOST, Value::Text(host.clone()), agrees));
    }
    for (key, value, agrees) in values {
        match set.place(key) {
            Place::Setting { .. } => {}
            line @ Place::Line { .. } if !agrees => {
                return Err(line.invalid(format!(
                    "conflicts with {listed} at {place}: remove one of them"
                )));
            }
            _ => set.made.push(Setting {
                key: key.to_owned(),
                place: place.clone(),
                value,
            }),
        }
    }
    Ok(())
}

/// Returns the address of the client port. If only `secureClientPort` is set, it is that port, and `tls` records this.
pub(super) fn client_address(
    set: &RawSettings,
    file: Option<&Path>,
    server_id: u8,
    tls: &mut TlsSetup,
) -> Result<SocketAddr, ConfigError> {
    match tls.secure_client_address {
        Some(secure) if !has_client_port(set, server_id) => {
            tls.secure_clients_only = true;
            Ok(secure)
        }
        secure => {
            let plain = plain_address(set, file, server_id)?;
            check_client_ports(set, plain, secure)?;
            Ok(plain)
        }
    }
}

/// Returns the address of the plaintext client port.
///
/// Flags and environment variables take precedence over the file, and `clientPort` over the server
/// line. As in ZooKeeper, it is an error if the file's `clientPort` and server line differ.
fn plain_address(
    set: &RawSettings,
    file: Option<&Path>,
    server_id: u8,
) -> Result<SocketAddr, ConfigError> {
    let member = set.members.get(&server_id);
    let listed = member.and_then(|at| at.value.client.as_ref());
    let port: Option<u16> = set.set_number("clientPort");
    let place = set.place("clientPort");
    if let (Some(port), Some(member), Some(listed)) = (port, member, listed)
        && matches!(place, Place::Line { .. })
        && port != listed.port
    {
        return Err(place.invalid(format!(
            "port {port} conflicts with port {} at {}: remove one of them",
            listed.port, member.place
        )));
    }
    let port = match (port, listed, file) {
        (Some(port), _, _) => port,
        (None, Some(listed), _) => listed.port,
        (None, None, None) => DEFAULT_CLIENT_PORT,
        // The port is disabled, so its number does not matter.
        (None, None, _) if !set.is(exposure::ZOOKEEPER_PORT_ENABLED) => DEFAULT_CLIENT_PORT,
        (None, None, Some(path)) => {
            let remedy = match set.last("clientPortAddress") {
                Some(_) => {
                    "clientPortAddress needs it; add clientPort=2181, or remove clientPortAddress if clients \
                            use only secureClientPort"
                }
                None => "clients need a port to connect to; add clientPort=2181",
            };
            return Err(missing(set, path, "clientPort", remedy));
        }
    };
    let host = match (set.last("clientPortAddress"), member, listed) {
        (Some(host), _, _) => host.value.text().map(|name| (name, &host.place)),
        (None, Some(member), Some(listed)) => {
            listed.host.as_deref().map(|host| (host, &member.place))
        }
        _ => None,
    };
    let address = match host {
        Some((host, place)) => resolve(host, place)?,
        None if listed.is_some() => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        None => resolve(
            &set.text("clientPortAddress"),
            &set.place("clientPortAddress"),
        )?,
    };
    Ok(SocketAddr::new(address, port))
}

/// Returns true if any setting configures a plaintext client port.
fn has_client_port(set: &RawSettings, server_id: u8) -> bool {
    let member = set.members.get(&server_id);
    set.last("clientPort clientPortAddress").is_some()
        || member.is_some_and(|at| at.value.client.is_some())
}

/// Rejects the same port number for the plaintext and the TLS client port.
fn check_client_ports(
    set: &RawSettings,
    plain: SocketAddr,
    secure: Option<SocketAddr>,
) -> Result<(), ConfigError> {
    match secure.map(|secure| secure.port()) {
        Some(port) if port == plain.port() && port != 0 => {
            Err(set.place("clientPort").invalid(format!(
                "port {port} is also the secureClientPort: choose another port, or remove secureClientPort and \
                 set client.portUnification=true to serve TLS and plaintext on one port"
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the enabled four-letter words, plus those that ZooKeeper always needs:
/// `zkServer.sh status` sends `srvr`, and Java clients in read-only mode send `isro` to other
/// servers.
pub(super) fn four_letter_words(set: &RawSettings) -> FourLetterWords {
    let listed = set.text("4lw.commands.whitelist");
    let needed = match set.is("readonlymode.enabled") {
        true => "srvr,isro",
        false => "srvr",
    };
    FourLetterWords::parse(&format!("{listed},{needed}"))
}

impl RawSettings {
    /// Builds a socket address from the settings `host` and `port`, resolving the host name.
    pub(super) fn address(
        &self,
        host: &'static str,
        port: &str,
    ) -> Result<SocketAddr, ConfigError> {
        let ip = resolve(&self.text(host), &self.place(host))?;
        Ok(SocketAddr::new(ip, self.number(port)))
    }
}

/// Resolves a host to its first IPv4 address, or else its first address. Java prefers IPv4
/// regardless of the order, so clients that connect to `localhost` look for the server there.
pub(super) fn resolve(host: &str, place: &Place) -> Result<IpAddr, ConfigError> {
    if let Ok(address) = host.parse() {
        return Ok(address);
    }
    let fail = |why: String| {
        let host = quotable(host);
        place.invalid(format!(
            "\"{host}\" cannot be resolved ({why}): use an IP address of this machine"
        ))
    };
    match super::lookup::addresses((host, 0)) {
        Ok(addresses) => {
            let addresses: Vec<IpAddr> = addresses.map(|address| address.ip()).collect();
            preferred(&addresses).ok_or_else(|| fail("no address".to_owned()))
        }
        Err(error) => Err(fail(error.to_string())),
    }
}

pub(super) fn preferred(addresses: &[IpAddr]) -> Option<IpAddr> {
    let first_v4 = addresses.iter().find(|address| address.is_ipv4());
    first_v4.or(addresses.first()).copied()
}

/// Returns the size limit `key`. The default grows with `jute.maxbuffer`, and a configured value
/// must be at least `jute.maxbuffer`.
pub(super) fn at_least_a_frame(set: &RawSettings, key: &'static str) -> Result<u64, ConfigError> {
    let frame_bytes: u32 = set.number("jute.maxbuffer");
    match set.set_number(key) {
        None => Ok(set.number::<u64>(key).max(u64::from(frame_bytes) * 4)),
        Some(bytes) if bytes >= u64::from(frame_bytes) => Ok(bytes),
        Some(bytes) => Err(ConfigError::BelowFrame {
            place: set.place(key),
            bytes,
            frame_bytes,
            frame_place: set.place("jute.maxbuffer"),
        }),
    }
}

/// Returns the minimum and maximum session timeout in milliseconds.
pub(super) fn session_timeouts(set: &RawSettings, tick_ms: u32) -> Result<(u32, u32), ConfigError> {
    // The value -1 selects the default: it does not fit a `u32`, so it reads as unset.
    let timeout = |key, ticks| match set.set_number(key) {
        Some(ms) => (ms, set.place(key)),
        None => (tick_ms * ticks, Place::Default { key }),
    };
    let (min_ms, min_place) = timeout("minSessionTimeout", 2);
    let (max_ms, max_place) = timeout("maxSessionTimeout", 20);
    if min_ms > max_ms {
        return Err(ConfigError::SessionTimeouts {
            min_ms,
            min_place,
            max_ms,
            max_place,
        });
    }
    Ok((min_ms, max_ms))
}
