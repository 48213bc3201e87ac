//! The CLI's client for a server's admin port.
//!
//! On the server's machine, any user who can read the data directory has access: a file there holds the port and a key.
//! Remote access requires a password and, for `https://`, the CA certificate.

use std::fs;
use std::io::{self, BufRead, Read};
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Request, Response, StatusCode, header};
use quorate_client::TlsOptions;
use quorate_server::admin::access::{ACCESS_FILE, LOCAL_SCHEME};
use quorate_server::config::DEFAULT_ADMIN_PORT;
use quorate_server::system::network::tls::{ServerName, is_refusal};
use serde_json::Value;

use super::files::Places;
use super::http::{Download, Endpoint};
use crate::{Exit, Failure, OrFail as _};

/// The response timeout, on top of any time that the server is given for the command itself.
pub(crate) const DEFAULT_LIMIT: Duration = Duration::from_secs(20);
/// The maximum response size. Each session in a listing takes a few hundred bytes.
const ANSWER_BYTES_MAX: u64 = 256 << 20;
const COMMANDS: &str = "/commands";
/// The key that each plain-text rejection of the admin port names, and the advice for it.
const REJECTIONS: [(&str, &str); 3] = [
    (
        "admin.forceHttps",
        "the port requires TLS (admin.forceHttps): use https://",
    ),
    (
        "admin.allowedHosts",
        "the port rejects this host name: add it to admin.allowedHosts",
    ),
    (
        "quorate.adminKeyOnly",
        "the port requires its local key (quorate.adminKeyOnly): name the data directory, on the server",
    ),
];

/// The credentials for a remote admin port. They are requested only if they are needed.
pub(crate) trait Login {
    /// The schemes and proofs of `--auth`.
    fn identities(&self) -> Result<Vec<(String, String)>, Failure>;

    fn tls(&self) -> Result<Option<TlsOptions>, Failure>;
}

/// The address of an admin port, and the credentials for it.
pub(crate) struct AdminPort {
    /// The host and port, for messages.
    name: String,
    endpoint: Endpoint,
    /// The URL path prefix of all commands.
    path: String,
    authorization: Option<String>,
    is_elsewhere: bool,
    /// Appended to errors. Empty unless the URL has no port.
    port_hint: String,
}

impl AdminPort {
    /// `place` is a data directory, the `zoo.cfg` that names it, or a URL such as `http://zk1:8080`. Only a URL uses `login`.
    pub(crate) fn find(place: &Path, login: &dyn Login) -> Result<Self, Failure> {
        match place.to_str().and_then(|place| place.split_once("://")) {
            Some((scheme, rest)) if !place.exists() => {
                let mut identities = login.identities()?.into_iter();
                let password = identities.find(|(scheme, _)| scheme == "digest");
                Ok(Self {
                    authorization: password.map(|(scheme, proof)| format!("{scheme} {proof}")),
                    ..Self::elsewhere(scheme, rest, || login.tls())?
                })
            }
            None if !place.exists() && is_host_and_port(place) => {
                bail!(Usage: "{0}: no such file or directory: for an admin port, write http://{0}", place.display())
            }
            _ => Self::here(&Places::find(place, None)?),
        }
    }

    /// The root of the admin port at `url`, for requests that a bearer token authorises.
    pub(crate) fn with_token(
        url: &str,
        token: &str,
        tls: impl FnOnce() -> Result<Option<TlsOptions>, Failure>,
    ) -> Result<Self, Failure> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        Ok(Self {
            path: String::new(),
            authorization: Some(format!("Bearer {token}")),
            ..Self::elsewhere(scheme, rest, tls)?
        })
    }

    /// The admin port of the local server that has these directories.
    pub(crate) fn here(places: &Places) -> Result<Self, Failure> {
        let (address, key) = access(places)?;
        let path = match &places.config {
            Some(config) => config.admin.command_url.clone(),
            None => COMMANDS.to_owned(),
        };
        Ok(Self {
            name: address.to_string(),
            endpoint: Endpoint {
                addresses: vec![address],
                tls: None,
            },
            path,
            authorization: Some(format!("{LOCAL_SCHEME} {key}")),
            is_elsewhere: false,
            port_hint: String::new(),
        })
    }

    fn elsewhere(
        scheme: &str,
        rest: &str,
        tls: impl FnOnce() -> Result<Option<TlsOptions>, Failure>,
    ) -> Result<Self, Failure> {
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = match path.trim_end_matches('/') {
            "" => COMMANDS,
            path => path,
        };
        let is_odd = |letter: char| letter.is_whitespace() || letter.is_control() || letter == '@';
        if host.is_empty() || rest.contains(is_odd) || !matches!(scheme, "http" | "https") {
            bail!(Usage: "expected http://HOST:PORT or https://HOST:PORT; pass credentials with --auth");
        }
        let written = host
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = written.unwrap_or((host, DEFAULT_ADMIN_PORT));
        let port_hint = match written {
            Some(_) => String::new(),
            None => {
                let usual = if scheme == "https" { 443 } else { 80 };
                format!(
                    "; a URL without a port means {port}, so for a proxy write {scheme}://{host}:{usual}"
                )
            }
        };
        let name = format!("{host}:{port}");
        let tls = match scheme {
            "https" => {
                let Some(options) = tls()? else {
                    bail!(Usage: "https://{name} requires TLS: pass the CA certificate with --ca");
                };
                let (config, server_name) = options.for_rustls();
                let own = || ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let server_name = server_name.map_or_else(own, Ok);
                Some((config, server_name.or_fail(Exit::Usage)?))
            }
            _ => None,
        };
        let addresses = name
            .to_socket_addrs()
            .map_err(|error| failure!(Unavailable: "cannot resolve {name}: {error}"))?;
        Ok(Self {
            endpoint: Endpoint {
                addresses: addresses.collect(),
                tls,
            },
            name,
            path: path.to_owned(),
            authorization: None,
            is_elsewhere: true,
            port_hint,
        })
    }

    /// Runs a command, such as `drain?wait=20`, and returns the server's JSON response.
    pub(crate) fn ask(
        &self,
        method: &str,
        command: &str,
        limit: Duration,
    ) -> Result<Value, Failure> {
        self.interpret(self.send(method, command, limit)?)
    }

    /// Runs a command that responds with a file of `content_type`, and returns the stream of that file.
    pub(crate) fn download(
        &self,
        command: &str,
        content_type: &str,
        limit: Duration,
    ) -> Result<impl BufRead + use<>, Failure> {
        let response = self.send("GET", command, limit)?;
        let found = response.headers().get(header::CONTENT_TYPE);
        if found.is_some_and(|it| it.as_bytes().starts_with(content_type.as_bytes())) {
            return Ok(response.into_body());
        }
        self.interpret(response)?;
        bail!(Other: "{} did not respond with a file", self.name)
    }

    fn unavailable(&self) -> Exit {
        match self.is_elsewhere {
            true => Exit::Unavailable,
            false => Exit::DataDirectory,
        }
    }

    fn no_response(&self, error: &io::Error) -> Failure {
        let (name, hint, has_tls) = (&self.name, &self.port_hint, self.endpoint.tls.is_some());
        if has_tls && is_refusal(error) {
            let error = error
                .to_string()
                .replace("this server's certificate", "the client certificate");
            return failure!(Unavailable: "TLS handshake with {name} failed ({error}): check --ca and --cert, and that the \
                server has admin.forceHttps=true and trusts the certificate's CA (admin.ssl.trustStore.location){hint}");
        }
        let is_loopback = self
            .endpoint
            .addresses
            .iter()
            .all(|it| it.ip().is_loopback());
        let advice = match (self.is_elsewhere, error.kind()) {
            (false, _) => "check that it is running",
            (true, io::ErrorKind::ConnectionRefused) if is_loopback => {
                "check that it is running, and its admin.serverAddress, admin.serverPort and admin.enableServer"
            }
            (true, io::ErrorKind::ConnectionRefused) => {
                "check that it is running; its admin port listens only on loopback unless admin.serverAddress is set, so set \
                 that, or run the command on the server"
            }
            _ if has_tls => "check that it is running, and that this is its admin port",
            _ => {
                "check that it is running and that this is its admin port; with admin.forceHttps=true, use https://"
            }
        };
        failure!((self.unavailable()): "no response from the server at {name} ({error}): {advice}{hint}")
    }

    /// Explains a response that is not the result of a command: it is from a proxy, another program, or a check of the port.
    fn unexpected(&self, status: StatusCode, body: &[u8]) -> Failure {
        let (name, hint, body) = (&self.name, &self.port_hint, String::from_utf8_lossy(body));
        if body.contains("admin.needClientAuth") {
            return failure!(Denied: "{name} requires a client certificate (admin.needClientAuth): pass --cert");
        }
        let (advice, hint) = match REJECTIONS.iter().find(|(mark, _)| body.contains(mark)) {
            Some((_, advice)) => (*advice, ""),
            None if status.is_server_error() => (
                "if a proxy is in front of the server, check that the server is running and that the proxy can reach its \
                 admin.serverAddress",
                hint.as_str(),
            ),
            None => (
                "this is not the response of an admin command: check the URL, admin.commandURL, and any proxy in between",
                hint.as_str(),
            ),
        };
        failure!((self.unavailable()): "{name} responded with status {status}: {advice}{hint}")
    }

    fn send(
        &self,
        method: &str,
        command: &str,
        limit: Duration,
    ) -> Result<Response<Download>, Failure> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}/{command}", self.path))
            .header(header::HOST, &self.name)
            .header(header::CONTENT_LENGTH, 0)
            .header(header::CONNECTION, "close");
        if let Some(authorization) = &self.authorization {
            let value = HeaderValue::from_bytes(authorization.as_bytes()).map_err(
                |_| failure!(Usage: "--auth: the password must not contain a line break or another control character"),
            )?;
            request = request.header(header::AUTHORIZATION, value);
        }
        let request = request.body(Body::empty());
        let request = request
            .map_err(|error| failure!(Usage: "{}: the URL is not valid: {error}", self.name))?;
        let response = self.endpoint.send(request, limit);
        response.map_err(|error| self.no_response(&error))
    }

    fn interpret(&self, response: Response<Download>) -> Result<Value, Failure> {
        let name = &self.name;
        let (status, mut body) = (response.status(), Vec::new());
        let mut download = response.into_body().take(ANSWER_BYTES_MAX);
        let read = download.read_to_end(&mut body);
        read.map_err(|error| self.no_response(&error))?;
        let answer = serde_json::from_slice::<Value>(&body).ok();
        // Only a proxy responds with this status.
        let is_gateway = status == StatusCode::BAD_GATEWAY;
        let answer =
            answer.filter(|it| status.is_success() || (it["error"].is_string() && !is_gateway));
        let answer = answer.ok_or_else(|| self.unexpected(status, &body))?;
        let status = status.as_str();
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
}

pub(super) fn is_host_and_port(place: &Path) -> bool {
    let parts = place.to_str().and_then(|text| text.rsplit_once(':'));
    parts.is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok())
}

/// Reads the address and key of the admin port from the server's data directory.
pub(crate) fn access(places: &Places) -> Result<(SocketAddr, String), Failure> {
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

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    fn port_at(host: &str) -> AdminPort {
        AdminPort::elsewhere("http", host, || Ok(None)).expect("a valid URL")
    }

    #[test]
    fn an_unexpected_response_is_a_failure_that_names_its_status_and_cause() {
        for (status, body, fact) in [
            ("502", "<html>Bad Gateway</html>", "proxy"),
            ("502", r#"{"error":"Bad Gateway"}"#, "proxy"),
            ("503", r#"{"message":"no upstream"}"#, "proxy"),
            ("403", "add it to admin.allowedHosts", "admin.allowedHosts"),
            ("404", "not found", "admin.commandURL"),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = port_at(&listener.local_addr().unwrap().to_string());
            let proxy = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                let mut lines = BufReader::new(&stream).lines();
                while !lines.next().unwrap().unwrap().is_empty() {}
                write!(stream, "HTTP/1.0 {status} X\r\n\r\n{body}").unwrap();
            });
            let failure = port.ask("POST", "drain", DEFAULT_LIMIT).unwrap_err();
            proxy.join().unwrap();
            assert_eq!(failure.exit, Exit::Unavailable);
            let message = failure.message;
            assert!(
                message.contains(status) && message.contains(fact),
                "{message}"
            );
        }
    }

    #[test]
    fn a_refused_connection_names_the_listen_address_and_an_assumed_port() {
        let refused = io::ErrorKind::ConnectionRefused.into();
        for (host, is_assumed) in [("192.0.2.1", true), ("192.0.2.1:8080", false)] {
            let message = port_at(host).no_response(&refused).message;
            assert!(message.contains("admin.serverAddress"), "{message}");
            assert!(!message.contains("admin.enableServer"), "{message}");
            assert_eq!(message.contains("http://192.0.2.1:80"), is_assumed);
        }
        let ca = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, ca).unwrap();
        let tls = || Ok(Some(TlsOptions::from_files(file.path()).build().unwrap()));
        let port = AdminPort::elsewhere("https", "192.0.2.1", tls).unwrap();
        let message = port.no_response(&refused).message;
        assert!(message.contains("https://192.0.2.1:443"), "{message}");
    }
}
