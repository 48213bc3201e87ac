//! `server.N` lines: the members of an ensemble and their addresses.
//!
//! Form: `host:quorumPort:electionPort[:role]`, several such addresses separated by `|`, then
//! optionally `;[clientHost:]clientPort`. Any of several addresses may have the role; ZooKeeper
//! writes it on the last. IPv6 addresses have brackets. Names are not resolved here, as a peer may
//! not be in the DNS yet when this server starts.

use std::fmt;

/// A member's role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Votes.
    #[default]
    Participant,
    /// Follows without a vote.
    Observer,
}

impl Role {
    pub(super) fn parse(text: &str) -> Option<Self> {
        // ZooKeeper compares roles without regard to case.
        if text.eq_ignore_ascii_case("participant") {
            Some(Self::Participant)
        } else if text.eq_ignore_ascii_case("observer") {
            Some(Self::Observer)
        } else {
            None
        }
    }
}

/// The address at which peers reach a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    pub host: String,
    pub quorum_port: u16,
    pub election_port: u16,
}

/// An address for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientAddress {
    /// `None`: the line has only a port, which means every address.
    pub host: Option<String>,
    pub port: u16,
}

/// One `server.N` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: u8,
    pub role: Role,
    /// Never empty. More than one only with `multiAddress.enabled`.
    pub addresses: Vec<PeerAddress>,
    pub client: Option<ClientAddress>,
}

/// The text for a client address without a host.
const EVERY_ADDRESS: &str = "0.0.0.0";

const FORM: &str = "expected host:quorumPort:electionPort[:role][;[clientHost:]clientPort], as in \
                    zk1.example.com:2888:3888;2181";

impl Member {
    /// Parses a line of the configuration, which may end in `;[host:]secureClientPort` as in
    /// ZooKeeper 3.10. The secure address is not part of the membership, because earlier releases
    /// could not read it.
    pub(super) fn parse_configured(
        id: u8,
        text: &str,
    ) -> Result<(Self, Option<ClientAddress>), String> {
        let mut parts = text.splitn(3, ';').map(str::trim);
        let member = Self::parse(id, parts.next().unwrap_or_default())?;
        let mut address = || {
            parts
                .next()
                .filter(|it| !it.is_empty())
                .map(ClientAddress::parse)
                .transpose()
        };
        let (client, secure) = (address()?, address()?);
        Ok((Self { client, ..member }, secure))
    }

    pub fn parse(id: u8, text: &str) -> Result<Self, String> {
        let (peers, client) = match text.split_once(';') {
            // ZooKeeper 3.10 allows a second client address, for TLS.
            Some((_, client)) if client.contains(';') => {
                return Err("a TLS client port cannot be set by reconfig: remove it, and set secureClientPort on \
                     that server"
                    .to_owned());
            }
            Some((peers, client)) => (peers, Some(ClientAddress::parse(client.trim())?)),
            None => (text, None),
        };
        let mut role = None;
        let mut addresses = Vec::new();
        for address in peers.split('|') {
            let (address, its_role) = PeerAddress::parse(address.trim())?;
            if let (Some(role), Some(its_role)) = (role, its_role)
                && role != its_role
            {
                return Err("all addresses of a server must have the same role".to_owned());
            }
            role = role.or(its_role);
            addresses.push(address);
        }
        Ok(Self {
            id,
            role: role.unwrap_or_default(),
            addresses,
            client,
        })
    }
}

impl PeerAddress {
    /// The address, and the role if one is given.
    fn parse(text: &str) -> Result<(Self, Option<Role>), String> {
        let (host, rest) = split_host(text)?;
        let rest = rest.ok_or(FORM)?;
        let mut parts = rest.split(':');
        let (Some(quorum), Some(election)) = (parts.next(), parts.next()) else {
            return Err(FORM.to_owned());
        };
        let role = match parts.next() {
            None => None,
            Some(role) => {
                Some(Role::parse(role.trim()).ok_or("the role must be participant or observer")?)
            }
        };
        if parts.next().is_some() {
            return Err(FORM.to_owned());
        }
        let address = Self {
            host,
            quorum_port: port(quorum)?,
            election_port: port(election)?,
        };
        Ok((address, role))
    }
}

impl ClientAddress {
    fn parse(text: &str) -> Result<Self, String> {
        if !text.contains(':') {
            return Ok(Self {
                host: None,
                port: port(text)?,
            });
        }
        let (host, rest) = split_host(text)?;
        Ok(Self {
            // Normalize `0.0.0.0` to no host, because both mean every address.
            host: Some(host).filter(|host| host != EVERY_ADDRESS),
            port: port(rest.ok_or(FORM)?)?,
        })
    }
}

/// Splits off the host: up to the first colon, or between brackets.
fn split_host(text: &str) -> Result<(String, Option<&str>), String> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(bracketed) => {
            let (host, rest) = bracketed
                .split_once(']')
                .ok_or("unclosed bracket: write an IPv6 address as in [::1]:2888:3888")?;
            if host.parse::<std::net::Ipv6Addr>().is_err() {
                return Err("the brackets do not contain a valid IPv6 address".to_owned());
            }
            (host, rest.strip_prefix(':'))
        }
        None => match text.split_once(':') {
            Some((host, rest)) => (host, Some(rest)),
            None => (text, None),
        },
    };
    let host = host.trim();
    // No host name contains these characters. A comma also separates members in a reconfig, so a
    // client could not send such a line back.
    let is_foreign = |c: char| c.is_whitespace() || c.is_control() || matches!(c, ',' | '=');
    if host.is_empty() || host.chars().any(is_foreign) {
        return Err(FORM.to_owned());
    }
    Ok((host.to_owned(), rest))
}

fn port(text: &str) -> Result<u16, String> {
    match text.trim().parse() {
        Ok(0) | Err(_) => Err(format!("{FORM}; a port must be a number from 1 to 65535")),
        Ok(port) => Ok(port),
    }
}

/// Uses ZooKeeper's format for `/zookeeper/config` and the response to `conf`.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = match self.role {
            Role::Participant => "participant",
            Role::Observer => "observer",
        };
        write!(f, "server.{}=", self.id)?;
        for (index, address) in self.addresses.iter().enumerate() {
            let separator = if index == 0 { "" } else { "|" };
            let PeerAddress {
                host,
                quorum_port,
                election_port,
            } = address;
            write!(
                f,
                "{separator}{}:{quorum_port}:{election_port}:{role}",
                Bracketed(host)
            )?;
        }
        if let Some(client) = &self.client {
            write!(f, ";{client}")?;
        }
        Ok(())
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.as_deref().unwrap_or(EVERY_ADDRESS);
        write!(f, "{}:{}", Bracketed(host), self.port)
    }
}

/// Writes a host with the brackets that an IPv6 address needs before a port.
struct Bracketed<'a>(&'a str);

impl fmt::Display for Bracketed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(':') {
            write!(f, "[{}]", self.0)
        } else {
            f.write_str(self.0)
        }
    }
}
