//! A server's port for administrators, as commands of this binary ask there.
//!
//! On the server's own machine whoever can read its data directory may ask: the port and a key are in a file there.
//! From elsewhere it takes a password.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use quorate_server::admin::access::{ACCESS_FILE, LOCAL_SCHEME};
use quorate_server::config::DEFAULT_ADMIN_PORT;
use serde_json::Value;

use super::files::Places;
use crate::{Exit, Failure};

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// For an answer, beyond what the server is given for the command itself.
pub(crate) const DEFAULT_LIMIT: Duration = Duration::from_secs(20);
/// A session in a list takes some hundred bytes.
const ANSWER_BYTES_MAX: u64 = 256 << 20;
const HEAD_BYTES_MAX: u64 = 64 << 10;
const COMMANDS: &str = "/commands";

/// Where to ask, and as whom.
pub(crate) struct AdminPort {
    /// As it was given, for messages.
    name: String,
    addresses: Vec<SocketAddr>,
    /// What all commands are below.
    path: String,
    authorization: Option<String>,
    is_elsewhere: bool,
}

impl AdminPort {
    /// `place` is a data directory, the `zoo.cfg` that names it, or `http://zk1:8080`. Only that asks for `identities`.
    pub(crate) fn find(
        place: &Path,
        identities: impl FnOnce() -> Result<Vec<(String, String)>, Failure>,
    ) -> Result<Self, Failure> {
        match place.to_str().and_then(|place| place.split_once("://")) {
            Some((scheme, rest)) if !place.exists() => {
                Self::elsewhere(scheme, rest, &identities()?)
            }
            None if !place.exists() && is_host_and_port(place) => {
                bail!(Usage: "{0}: no such file or directory: for an admin port, write http://{0}", place.display())
            }
            _ => Self::here(&Places::find(place, None)?),
        }
    }

    /// The root of the admin port at `url`, for requests that a bearer token authorises.
    pub(crate) fn with_token(url: &str, token: &str) -> Result<Self, Failure> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        Ok(Self {
            path: String::new(),
            authorization: Some(format!("Bearer {token}")),
            ..Self::elsewhere(scheme, rest, &[])?
        })
    }

    fn here(places: &Places) -> Result<Self, Failure> {
        let (address, key) = access(places)?;
        let path = match &places.config {
            Some(config) => config.admin.command_url.clone(),
            None => COMMANDS.to_owned(),
        };
        Ok(Self {
            name: address.to_string(),
            addresses: vec![address],
            path,
            authorization: Some(format!("{LOCAL_SCHEME} {key}")),
            is_elsewhere: false,
        })
    }

    fn elsewhere(
        scheme: &str,
        rest: &str,
        identities: &[(String, String)],
    ) -> Result<Self, Failure> {
        if scheme != "http" {
            bail!(Usage: "{scheme}://{rest}: the admin port supports only http://");
        }
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = match path.trim_end_matches('/') {
            "" => COMMANDS,
            path => path,
        };
        let is_odd = |letter: char| letter.is_whitespace() || letter.is_control() || letter == '@';
        if host.is_empty() || rest.contains(is_odd) {
            bail!(Usage: "expected http://HOST:PORT; pass credentials with --auth");
        }
        let has_port = host
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let name = match has_port {
            true => host.to_owned(),
            false => format!("{host}:{DEFAULT_ADMIN_PORT}"),
        };
        let addresses = name
            .to_socket_addrs()
            .map_err(|error| failure!(Unavailable: "cannot resolve {name}: {error}"))?;
        let password = identities.iter().find(|(scheme, _)| scheme == "digest");
        Ok(Self {
            addresses: addresses.collect(),
            name,
            path: path.to_owned(),
            authorization: password.map(|(scheme, proof)| format!("{scheme} {proof}")),
            is_elsewhere: true,
        })
    }

    /// Has a command run, such as `drain?wait=20`. Returns what the server says.
    pub(crate) fn ask(
        &self,
        method: &str,
        command: &str,
        limit: Duration,
    ) -> Result<Value, Failure> {
        let mut answer = Vec::new();
        let stream = self.send(method, command, "1.1", limit)?;
        stream
            .take(ANSWER_BYTES_MAX)
            .read_to_end(&mut answer)
            .map_err(|error| self.no_response(&error))?;
        self.interpret(&String::from_utf8_lossy(&answer))
    }

    /// Runs a command that responds with a file of `content_type`, and returns the stream of that file.
    pub(crate) fn download(
        &self,
        command: &str,
        content_type: &str,
        limit: Duration,
    ) -> Result<impl BufRead + use<>, Failure> {
        // HTTP/1.0 has no chunks: the body ends with the connection.
        let mut stream = BufReader::new(self.send("GET", command, "1.0", limit)?);
        let mut answer = String::new();
        let mut head = stream.by_ref().take(HEAD_BYTES_MAX);
        while !answer.ends_with("\r\n\r\n")
            && head
                .read_line(&mut answer)
                .map_err(|error| self.no_response(&error))?
                > 0
        {}
        if answer
            .to_ascii_lowercase()
            .contains(&format!("content-type: {content_type}"))
        {
            return Ok(stream);
        }
        stream
            .take(HEAD_BYTES_MAX)
            .read_to_string(&mut answer)
            .map_err(|error| self.no_response(&error))?;
        self.interpret(&answer)?;
        bail!(Other: "{} did not respond with a file", self.name)
    }

    fn unavailable(&self) -> Exit {
        match self.is_elsewhere {
            true => Exit::Unavailable,
            false => Exit::DataDirectory,
        }
    }

    fn no_response(&self, error: &io::Error) -> Failure {
        failure!((self.unavailable()): "no response from the server at {} ({error}): check that it is running and that \
            admin.enableServer is on", self.name)
    }

    /// Sends a request, and returns the connection on which the response arrives.
    fn send(
        &self,
        method: &str,
        command: &str,
        version: &str,
        limit: Duration,
    ) -> Result<TcpStream, Failure> {
        let Self { name, path, .. } = self;
        let authorization = match &self.authorization {
            Some(shown) if shown.contains(['\r', '\n']) => {
                bail!(Usage: "--auth: the password must not contain a line break");
            }
            Some(shown) => format!("Authorization: {shown}\r\n"),
            None => String::new(),
        };
        let request = format!(
            "{method} {path}/{command} HTTP/{version}\r\nHost: {name}\r\n{authorization}\
             Content-Length: 0\r\nConnection: close\r\n\r\n"
        );
        self.connect_and_write(&request, limit)
            .map_err(|error| self.no_response(&error))
    }

    fn interpret(&self, answer: &str) -> Result<Value, Failure> {
        let (name, unavailable) = (&self.name, self.unavailable());
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((answer, ""));
        let answer: Value = serde_json::from_str(body).map_err(|_| {
            failure!((unavailable): "{name} is not a Quorate server's admin port: check the port, and that the server \
                has not stopped")
        })?;
        let status = head.split(' ').nth(1).unwrap_or_default();
        match answer["error"].as_str() {
            None => Ok(answer),
            Some(error) if self.path.is_empty() => {
                let exit = match status {
                    "401" => Exit::Denied,
                    "404" => Exit::NotFound,
                    "409" => Exit::Conflict,
                    _ => Exit::Other,
                };
                Err(failure!((exit): "{name}: {error}"))
            }
            Some(error) if self.is_elsewhere && matches!(status, "401" | "403") => Err(
                failure!(Denied: "{name}: {error}: pass --auth digest:user:password for the superuser, or for a user \
                    to whom the ACL of / grants all permissions; or run the command on the server, with its zoo.cfg in \
                    place of the URL"),
            ),
            Some(error) if status == "400" => Err(Failure::new(Exit::Usage, error)),
            Some(error) if status == "503" => Err(Failure::new(Exit::Unavailable, error)),
            Some(error) if status == "404" => Err(Failure::new(Exit::NotFound, error)),
            Some(error) => Err(Failure::new(Exit::Other, error)),
        }
    }

    fn connect_and_write(&self, request: &str, limit: Duration) -> io::Result<TcpStream> {
        let mut failure = io::ErrorKind::AddrNotAvailable.into();
        for address in &self.addresses {
            let mut stream = match TcpStream::connect_timeout(address, CONNECT_LIMIT) {
                Ok(stream) => stream,
                Err(error) => {
                    failure = error;
                    continue;
                }
            };
            stream.set_read_timeout(Some(limit))?;
            stream.set_write_timeout(Some(CONNECT_LIMIT))?;
            stream.write_all(request.as_bytes())?;
            return Ok(stream);
        }
        Err(failure)
    }
}

pub(super) fn is_host_and_port(place: &Path) -> bool {
    let parts = place.to_str().and_then(|text| text.rsplit_once(':'));
    parts.is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok())
}

/// Where the server's port is, and the key for it.
fn access(places: &Places) -> Result<(SocketAddr, String), Failure> {
    places.check()?;
    let path = places.data.join(ACCESS_FILE);
    let unusable = |why: &str| failure!(DataDirectory: "{}: {why}", path.display());
    let text = fs::read_to_string(&path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            failure!(DataDirectory: "no server is running on {}, or its admin port is not open: check \
                admin.enableServer and the server's log", places.data.display())
        }
        io::ErrorKind::PermissionDenied => {
            unusable("permission denied: run this command as root or as the server's user")
        }
        _ => unusable(&error.to_string()),
    })?;
    let parts = text.trim().split_once(' ');
    let parts = parts.and_then(|(address, key)| Some((address.parse().ok()?, key.to_owned())));
    parts.ok_or_else(|| unusable("the file is corrupt: restart the server to rewrite it"))
}
