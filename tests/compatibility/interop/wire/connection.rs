//! One socket: frames out, frames in, each reply matched with its request.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::Duration;

use super::conversation::Memory;
use super::describe::Reader;
use super::hello::Welcome;
use super::{Body, Request, create, frame, ping};

/// How long a server may stay silent before the transcript says so.
const SILENCE: Duration = Duration::from_secs(10);
/// Marks the end of a connection in place of an answer: what follows in the transcript says nothing.
pub(crate) const UNEXPECTED: &str = "instead of an answer";

/// One socket of a conversation.
#[derive(Debug)]
pub(crate) struct Connection {
    name: &'static str,
    stream: TcpStream,
    pub(super) memory: Rc<RefCell<Memory>>,
    /// Requests that were sent and not yet answered, with their xids.
    pub(super) pending: VecDeque<(i32, Request)>,
    next_xid: i32,
    pub(crate) last_zxid: i64,
}

impl Connection {
    pub(super) fn dial(
        name: &'static str,
        address: SocketAddr,
        memory: Rc<RefCell<Memory>>,
    ) -> Self {
        let stream = TcpStream::connect_timeout(&address, SILENCE).unwrap();
        stream.set_read_timeout(Some(SILENCE)).unwrap();
        stream.set_write_timeout(Some(SILENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self {
            name,
            stream,
            memory,
            pending: VecDeque::new(),
            next_xid: 1,
            last_zxid: 0,
        }
    }

    pub(crate) fn send_raw(&mut self, bytes: &[u8]) {
        // A server that has closed already shows at the next read.
        let _ = self.stream.write_all(bytes);
    }

    fn read_frame(&mut self) -> Result<Vec<u8>, &'static str> {
        let mut read = |length| {
            let mut bytes = vec![0; length];
            match self
                .stream
                .read_exact(&mut bytes)
                .map_err(|error| error.kind())
            {
                Ok(()) => Ok(bytes),
                Err(ErrorKind::WouldBlock | ErrorKind::TimedOut) => Err("silence"),
                Err(_) => Err("closed"),
            }
        };
        let length = Reader(&read(4)?).int();
        match length.and_then(|length| usize::try_from(length).ok()) {
            Some(length) if length <= 16 << 20 => read(length),
            _ => Err("absurd length"),
        }
    }

    pub(crate) fn welcome(&mut self) -> Option<Welcome> {
        let body = self.read_frame().ok()?;
        let mut reader = Reader(&body);
        let welcome = Welcome {
            version: reader.int()?,
            timeout_ms: reader.int()?,
            session: reader.long()?,
            password: reader.buffer()??.to_vec(),
            read_only: reader.byte(),
            length: body.len(),
        };
        self.memory.borrow_mut().session(welcome.session);
        Some(welcome)
    }

    /// The bytes of `request` under the next xid, which is then waited for.
    pub(crate) fn encode(&mut self, request: Request) -> Vec<u8> {
        self.next_xid += 1;
        self.encode_as(self.next_xid - 1, request)
    }

    pub(crate) fn encode_as(&mut self, xid: i32, request: Request) -> Vec<u8> {
        let header = Body::default().int(xid).int(request.op);
        let bytes = frame(&header.raw(&request.body.bytes).bytes);
        self.pending.push_back((xid, request));
        bytes
    }

    /// Sends without waiting.
    pub(crate) fn send(&mut self, request: Request) {
        let bytes = self.encode(request);
        self.send_raw(&bytes);
    }

    /// Sends, waits, and notes the events and the reply.
    pub(crate) fn call(&mut self, request: Request) {
        self.send(request);
        self.reply();
    }

    /// Sends and waits, noting only events and failure: for setting the scene.
    pub(crate) fn quietly(&mut self, request: Request) {
        self.call(request);
        let lines = &mut self.memory.borrow_mut().lines;
        lines.pop_if(|line| line.contains(": ok"));
    }

    /// Creates znodes that the scene needs.
    pub(crate) fn have(&mut self, paths: &[&str]) {
        for path in paths {
            self.quietly(create(path, 0));
        }
    }

    /// Notes the next frame, and says whether it was a reply; or why there is none.
    fn hear(&mut self) -> Result<bool, &'static str> {
        let body = self.read_frame()?;
        let is_reply = !body.starts_with(&(-1_i32).to_be_bytes());
        let line = match is_reply {
            true => self.describe_reply(&body),
            false => self.describe_event(&body),
        };
        self.note(&line);
        Ok(is_reply)
    }

    /// Waits for the next reply and notes it, and the events that come before it.
    pub(crate) fn reply(&mut self) {
        loop {
            match self.hear() {
                Ok(true) => return,
                Ok(false) => {}
                Err(why) => return self.note(&format!("{why} {UNEXPECTED}")),
            }
        }
    }

    /// Notes all events that are on their way: what precedes the answer to a ping.
    pub(crate) fn settle(&mut self) {
        self.quietly(ping());
    }

    /// Waits for an event and notes it.
    pub(crate) fn event(&mut self) {
        if let Err(why) = self.hear() {
            self.note(why);
        }
    }

    /// Notes whatever still comes, up to the server's closing the connection.
    pub(crate) fn until_closed(&mut self) {
        loop {
            if let Err(why) = self.hear() {
                return self.note(why);
            }
        }
    }

    /// The zxid in the header of the next frame, event or reply.
    pub(crate) fn zxid_of_next_frame(&mut self) -> Option<i64> {
        let body = self.read_frame().ok()?;
        Reader(body.get(4..)?).long()
    }

    /// The error in the header of the next frame.
    pub(crate) fn error_of_next_frame(&mut self) -> Option<i32> {
        let body = self.read_frame().ok()?;
        self.pending.pop_front();
        Reader(body.get(12..)?).int()
    }

    fn note(&self, what: &str) {
        let line = format!("{} {what}", self.name);
        self.memory.borrow_mut().lines.push(line);
    }
}
