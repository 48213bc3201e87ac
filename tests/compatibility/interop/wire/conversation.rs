//! What a script has learned of one server, whichever connection it came by.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;

use super::connection::Connection;
use super::describe::shown_if;
use super::hello::{Hello, Welcome};

/// What a conversation has learned, shared by its connections.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) lines: Vec<String>,
    zxids: HashMap<i64, String>,
    pub(crate) last_write: i64,
    first_zxid: Option<i64>,
    sessions: Vec<i64>,
}

impl Memory {
    /// Gives the zxid of a write its name, or says what is wrong with it.
    pub(crate) fn name_write(&mut self, zxid: i64) -> Option<String> {
        let last = self.last_write;
        if zxid <= last {
            return Some(format!(" zxid-does-not-grow({zxid} after {last})"));
        }
        self.last_write = zxid;
        self.first_zxid.get_or_insert(zxid);
        let name = format!("z{}", self.zxids.len() + 1);
        self.zxids.insert(zxid, name);
        None
    }

    pub(crate) fn zxid(&self, zxid: i64) -> String {
        match self.zxids.get(&zxid) {
            Some(name) => name.clone(),
            None if zxid <= 0 => zxid.to_string(),
            None if self.first_zxid.is_some_and(|first| zxid > first) => "unseen".to_owned(),
            None => "old".to_owned(),
        }
    }

    pub(crate) fn session(&mut self, session: i64) -> String {
        if session == 0 {
            return "0".to_owned();
        }
        let known = self.sessions.iter().position(|known| *known == session);
        let place = known.unwrap_or(self.sessions.len());
        self.sessions.extend(known.is_none().then_some(session));
        format!("s{}", place + 1)
    }
}

/// A script's view of one server.
#[derive(Debug)]
pub(crate) struct Conversation {
    pub(crate) address: SocketAddr,
    memory: Rc<RefCell<Memory>>,
}

impl Conversation {
    pub(crate) fn new(address: SocketAddr) -> Self {
        let memory = Rc::default();
        Self { address, memory }
    }

    pub(crate) fn note(&self, line: String) {
        self.memory.borrow_mut().lines.push(line);
    }

    pub(crate) fn into_lines(self) -> Vec<String> {
        self.memory.take().lines
    }

    /// A TCP connection on which nothing has been sent.
    pub(crate) fn dial(&self, name: &'static str) -> Connection {
        Connection::dial(name, self.address, Rc::clone(&self.memory))
    }

    /// A connection with a new session.
    pub(crate) fn connect(&self, name: &'static str) -> Connection {
        self.connect_as(name, &Hello::default()).0
    }

    /// A connection with the session that `hello` asks for.
    pub(crate) fn connect_as(
        &self,
        name: &'static str,
        hello: &Hello<'_>,
    ) -> (Connection, Welcome) {
        let mut connection = self.dial(name);
        connection.send_raw(&hello.frame());
        let welcome = connection.welcome();
        (connection, welcome.expect("the server answers"))
    }

    /// Sends `bytes` on a new connection and notes the ConnectResponse, or the lack of one.
    pub(crate) fn handshake(&self, label: &str, bytes: &[u8]) -> (Connection, Option<Welcome>) {
        let mut connection = self.dial("h");
        connection.send_raw(bytes);
        let welcome = connection.welcome();
        let line = welcome.as_ref().map(|welcome| {
            let (version, timeout_ms) = (welcome.version, welcome.timeout_ms);
            let session = self.memory.borrow_mut().session(welcome.session);
            let password = welcome.password.len();
            let zeros = shown_if(welcome.password.iter().all(|byte| *byte == 0), " zeros");
            let (read_only, length) = (welcome.read_only, welcome.length);
            format!(
                "version={version} timeout={timeout_ms} session={session} \
                 password={password}{zeros} readonly={read_only:?} length={length}"
            )
        });
        let line = line.unwrap_or("closed without an answer".to_owned());
        self.note(format!("{label}: {line}"));
        (connection, welcome)
    }
}
