//! The HTTP ports of servers, as `curl` would ask them.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

/// For one answer. Probes of Kubernetes wait for a second.
const LIMIT: Duration = Duration::from_secs(10);

/// What a server has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    /// All lines before the body.
    pub head: String,
    pub body: String,
}

/// Asks with GET.
pub fn get(address: SocketAddr, path: &str) -> io::Result<Answer> {
    ask(address, path, "", None)
}

/// With further lines in its head; with a form by POST.
pub fn ask(address: SocketAddr, path: &str, head: &str, form: Option<&str>) -> io::Result<Answer> {
    let mut stream = TcpStream::connect_timeout(&address, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.set_write_timeout(Some(LIMIT))?;
    // In this version an answer comes in one piece, and ends with the connection.
    let request = match form {
        None => format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n{head}\r\n"),
        Some(form) => format!(
            "POST {path} HTTP/1.0\r\nHost: {address}\r\n{head}Content-Length: {}\r\n\r\n{form}",
            form.len()
        ),
    };
    stream.write_all(request.as_bytes())?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let no_http = || io::Error::other(format!("no HTTP: {text:?}"));
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(no_http)?;
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
    Ok(Answer {
        status: status.ok_or_else(no_http)?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}

/// Logs in to a server's console with the key in its data directory, and returns the header with the cookie.
pub fn log_in(address: SocketAddr, data_dir: &Path) -> io::Result<String> {
    let access = fs::read_to_string(data_dir.join("admin-access"))?;
    let key = access.split_whitespace().last().unwrap_or_default();
    let response = get(address, &format!("/console/login?key={key}"))?;
    let cookie = response.head.split("set-cookie: ").nth(1);
    let cookie = cookie.and_then(|it| it.split(';').next());
    let cookie = cookie.ok_or_else(|| io::Error::other(format!("no cookie: {response:?}")))?;
    Ok(format!("Cookie: {cookie}\r\n"))
}
