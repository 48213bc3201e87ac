//! Misbehaving clients. They must not disturb other clients, which the other clients' histories
//! verify. Their own operations are not recorded, except for the sessions that they abandon with
//! ephemerals.
//!
//! All misbehaviour is bounded in bytes and time, so that it tests the servers' limits and not the
//! machine's.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_checker::history::{CreateKind, Request};
use quorate_protocol::frame::MAX_FRAME_BYTES_DEFAULT;
use quorate_protocol::{AclEntry, Request as Wire, Xid, request};
use quorate_server::system::network::{Network, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use crate::dice::Dice;
use crate::places::DESERTED;
use crate::raw::{Connected, Manners, Pumped, Raw, Servers};
use crate::recorder::Recorder;
use crate::stage::{Phase, Stage};

/// Mean pause between two acts of misbehaviour.
const REST: Duration = Duration::from_secs(8);
const PATIENCE: Duration = Duration::from_secs(3);
const FLOOD: u64 = 600;
const UNREAD: u64 = 300;
const DESERTERS: u64 = 12;

quorate_checker::listed! {
    /// A kind of misbehaviour.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Misdeed {
        /// Pipelines many requests.
        Flood,
        /// Sends requests and never reads the responses.
        NeverRead,
        /// Sends a handshake byte by byte.
        Dawdle,
        /// Sends invalid or extreme frame lengths, with and without a body.
        Oversize,
        /// Sends random bytes instead of a handshake.
        Garble,
        /// Sends requests that are unknown, invalid in their context, or undecodable.
        Invalid,
        /// Opens up to a dozen sessions and abandons each with an ephemeral.
        Desert,
    }
}

pub(crate) struct Stranger {
    pub(crate) client: u32,
    pub(crate) misdeed: Misdeed,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) servers: Servers,
    pub(crate) dice: Dice,
    pub(crate) stage: Stage,
    pub(crate) recorder: Recorder,
}

impl Stranger {
    pub(crate) async fn run(mut self) {
        self.stage.passed(Phase::SetUp).await;
        loop {
            let rest = self.dice.pause(REST) + Duration::from_millis(100);
            if !self.stage.sleep_until(Instant::now() + rest).await {
                return;
            }
            let Some((server, address)) = self.dice.pick(&self.servers).copied() else {
                return;
            };
            match self.misdeed {
                Misdeed::Flood => self.flood(server).await,
                Misdeed::NeverRead => self.never_read(server).await,
                Misdeed::Dawdle => self.dawdle(address).await,
                Misdeed::Oversize => self.oversize(address).await,
                Misdeed::Garble => self.garble(address).await,
                Misdeed::Invalid => self.invalid(server).await,
                Misdeed::Desert => self.desert(server).await,
            }
        }
    }

    fn raw(&self, recorder: Recorder, timeout: Duration) -> Raw {
        let manners = Manners {
            session_timeout: timeout,
            ..Manners::default()
        };
        let (network, servers) = (Arc::clone(&self.network), Servers::clone(&self.servers));
        Raw::new(self.client, network, servers, recorder, manners)
    }

    /// Opens a session that is not recorded.
    async fn open(&self, server: u64) -> Option<Raw> {
        let mut raw = self.raw(Recorder::new(), Duration::from_secs(4));
        (raw.connect(server).await == Connected::Yes).then_some(raw)
    }

    async fn connect(&self, address: SocketAddr) -> Option<Stream> {
        let connect = timeout(PATIENCE, self.network.connect(address));
        connect.await.ok()?.ok()
    }

    /// Waits for all responses, and records `mark` if any arrived.
    async fn drain(&self, raw: &mut Raw, mark: &str) {
        let until = Instant::now() + PATIENCE;
        let mut is_answered = false;
        while raw.pending() > 0 {
            match raw.pump(until).await {
                Pumped::Answer(_) => is_answered = true,
                Pumped::Event => {}
                Pumped::Due | Pumped::Ended => break,
            }
        }
        if is_answered {
            self.recorder.mark(mark);
        }
    }

    async fn flood(&mut self, server: u64) {
        let Some(mut raw) = self.open(server).await else {
            return;
        };
        for _ in 0..FLOOD {
            let wire = match self.dice.below(4) {
                0 => Wire::Sync(request::PathOnly {
                    path: "/zookeeper".to_owned(),
                }),
                1 => Wire::Ping,
                2 => Wire::GetChildren2(watched("/zookeeper", true)),
                // This delete is rejected, but only after going through the log.
                _ => Wire::Delete(delete("/strangers/nothing")),
            };
            raw.send_other("", &wire);
        }
        self.drain(&mut raw, "flooded").await;
        raw.close(PATIENCE).await;
    }

    async fn never_read(&mut self, server: u64) {
        let Some(mut raw) = self.open(server).await else {
            return;
        };
        for _ in 0..UNREAD {
            raw.send_other("", &Wire::GetChildren2(watched("/", false)));
        }
        if let Some(link) = &mut raw.link {
            link.push(PATIENCE).await;
        }
        self.recorder.mark("answers never read");
        sleep(self.dice.millis(500, 6_000)).await;
    }

    async fn dawdle(&mut self, address: SocketAddr) {
        let Some(stream) = self.connect(address).await else {
            return;
        };
        let (mut reader, mut writer) = stream.into_split();
        let until = Instant::now() + REST;
        let hello = self.raw(Recorder::new(), PATIENCE).hello().frame();
        let mut sent = 0;
        for byte in &hello {
            let pause = self.dice.millis(20, 400);
            let sends = timeout(PATIENCE, writer.write_all(&[*byte])).await;
            if Instant::now() >= until || !matches!(sends, Ok(Ok(()))) {
                break;
            }
            sent += 1;
            sleep(pause).await;
        }
        self.recorder.mark("handshake byte by byte");
        if sent == hello.len() {
            let mut answer = BytesMut::new();
            timeout(PATIENCE, reader.read_buf(&mut answer)).await.ok();
        }
    }

    /// Sends bytes and waits for the server to hang up.
    async fn provoke(&self, address: SocketAddr, bytes: &[u8]) {
        let Some(stream) = self.connect(address).await else {
            return;
        };
        let (mut reader, mut writer) = stream.into_split();
        timeout(PATIENCE, writer.write_all(bytes)).await.ok();
        let mut answer = BytesMut::new();
        let until_closed = async {
            while answer.len() < 4096 && matches!(reader.read_buf(&mut answer).await, Ok(1..)) {}
        };
        timeout(PATIENCE, until_closed).await.ok();
    }

    async fn oversize(&mut self, address: SocketAddr) {
        let limit = i32::try_from(MAX_FRAME_BYTES_DEFAULT).unwrap_or(i32::MAX);
        let lengths = [i32::MAX, -1, i32::MIN, limit + 1, limit, 0];
        let length = lengths[self.dice.index(lengths.len())];
        let mut bytes = length.to_be_bytes().to_vec();
        let body = [0, 100, 100_000][self.dice.index(3)];
        bytes.resize(bytes.len() + body, 7);
        self.recorder.mark("frame of an odd length");
        self.provoke(address, &bytes).await;
    }

    async fn garble(&mut self, address: SocketAddr) {
        let length = self.dice.between(1, 400);
        let mut bytes: Vec<u8> = match self.dice.permille(500) {
            // A valid frame length before the random bytes.
            true => i32::try_from(length).unwrap_or(1).to_be_bytes().to_vec(),
            false => Vec::new(),
        };
        bytes.extend((0..length).map(|_| self.dice.draw().to_le_bytes()[0]));
        self.recorder.mark("garbage");
        self.provoke(address, &bytes).await;
    }

    async fn invalid(&mut self, server: u64) {
        let Some(mut raw) = self.open(server).await else {
            return;
        };
        let create = |acl, flags| {
            Wire::Create(request::Create {
                path: "/strangers".to_owned(),
                data: None,
                acl,
                flags,
            })
        };
        let wires = [
            Wire::Check(request::Check {
                path: "/".to_owned(),
                version: -1,
            }),
            Wire::Delete(delete("no/path")),
            create(Vec::new(), 0),
            create(vec![AclEntry::open()], 77),
            Wire::AddWatch(request::AddWatch {
                path: "/".to_owned(),
                mode: 9,
            }),
            Wire::GetData(watched("", true)),
        ];
        for wire in &wires {
            raw.send_other("", wire);
        }
        let unknown = [0, -10, 20, 23, 99, 1_000, i32::MAX];
        let unknown = unknown.map(|op| (op, op, &b"\xff\xff\xff\xf0"[..]));
        // Known opcodes with undecodable bodies.
        let known = [1, 5, 14, 22, 105];
        let known = known.map(|op| (op, 2_000 + op, &b"\x7f\xff\xff\xff12"[..]));
        for (op, xid, body) in unknown.into_iter().chain(known) {
            if let Some(link) = &mut raw.link {
                let name = String::new();
                link.send_bytes(Request::Other { name }, Xid(xid), op, body);
            }
        }
        self.drain(&mut raw, "invalid requests").await;
        if self.dice.permille(500) {
            raw.close(PATIENCE).await;
        }
    }

    /// Abandons sessions. These are recorded, because they must expire and lose their ephemerals.
    async fn desert(&mut self, server: u64) {
        let timeout = self.dice.millis(2_000, 4_000);
        let mut raw = self.raw(self.recorder.clone(), timeout);
        for _ in 0..self.dice.between(DESERTERS / 2, DESERTERS) {
            if self.stage.phase() != Phase::Run || raw.connect(server).await != Connected::Yes {
                return;
            }
            let path = format!("{DESERTED}/e{:x}", raw.session().unwrap_or_default());
            // Sometimes give up early, so that the outcome of the create is unknown.
            let patience = match self.dice.permille(300) {
                true => Duration::from_millis(1),
                false => PATIENCE,
            };
            raw.create(&path, CreateKind::Ephemeral, patience).await;
            raw.abandon();
        }
    }
}

fn watched(path: &str, watch: bool) -> request::Watched {
    let path = path.to_owned();
    request::Watched { path, watch }
}

fn delete(path: &str) -> request::Delete {
    request::Delete {
        path: path.to_owned(),
        version: -1,
    }
}
