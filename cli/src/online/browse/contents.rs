//! Reads the data, and optionally the ACLs, of a subtree in path order, with pipelined requests.

use std::collections::VecDeque;

use quorate_client::operation::Sent;
use quorate_client::{AclEntry, Bytes, Stat};

use super::walk::{Walk, Znode};
use crate::online::throttle::unthrottled;
use crate::online::verb::*;

/// The maximum number of znodes with reads in flight.
const UNDER_WAY: usize = 512;
/// The limit on data bytes in flight, computed from the znodes' stats.
const BYTES_UNDER_WAY: u64 = 8 << 20;

/// A znode with its data.
#[derive(Debug)]
pub(in crate::online) struct Content {
    pub(in crate::online) znode: Znode,
    pub(in crate::online) data: Bytes,
    /// Empty unless ACLs were requested.
    pub(in crate::online) acl: Vec<AclEntry>,
}

struct Reading {
    znode: Znode,
    data: Option<Sent<(Bytes, Stat)>>,
    acl: Option<Sent<(Vec<AclEntry>, Stat)>>,
}

/// A stream of the znodes of a subtree with their contents, in path order.
pub(in crate::online) struct Contents {
    client: Client,
    walk: Walk,
    /// The znodes that the walk has returned in advance.
    walked: VecDeque<Znode>,
    has_walked: bool,
    wants_acls: bool,
    in_bursts: bool,
    reading: VecDeque<Reading>,
    bytes: u64,
    bytes_max: u64,
}

impl Contents {
    pub(in crate::online) fn new(client: &Client, walk: Walk) -> Self {
        Self {
            client: client.clone(),
            walk,
            walked: VecDeque::new(),
            has_walked: false,
            wants_acls: false,
            in_bursts: false,
            reading: VecDeque::new(),
            bytes: 0,
            bytes_max: BYTES_UNDER_WAY,
        }
    }

    pub(in crate::online) fn with_acls(mut self) -> Self {
        self.wants_acls = true;
        self
    }

    /// If the caller writes with the session that reads, sends further reads only once all earlier ones have been returned. A server
    /// executes a session's requests in order, so a read between two writes would give each of them a log sync of its own.
    pub(in crate::online) fn written_with(mut self, writer: &Client) -> Self {
        self.in_bursts = writer.session() == self.client.session();
        self
    }

    /// Holds only about `bytes` of data at a time. It finishes the walk first, because each response that the walk has not
    /// taken yet keeps a receive buffer alive, with the data in it.
    pub(in crate::online) async fn within(mut self, bytes: u64) -> Result<Self, Error> {
        while let Some(znode) = self.walk.next().await? {
            self.walked.push_back(znode);
        }
        self.bytes_max = bytes;
        Ok(self)
    }

    /// Returns the next znode, or `None` after the last. A znode without read permission has only
    /// its stat. Fails as [`Walk::next`] does.
    pub(in crate::online) async fn next(&mut self) -> Result<Option<Content>, Error> {
        loop {
            let may_read = !self.in_bursts || self.reading.is_empty();
            while may_read
                && !self.has_walked
                && self.reading.len() < UNDER_WAY
                && (self.bytes < self.bytes_max || self.reading.is_empty())
            {
                let znode = match self.walked.pop_front() {
                    None => self.walk.next().await?,
                    walked => walked,
                };
                match znode {
                    Some(znode) => self.read(znode),
                    None => self.has_walked = true,
                }
            }
            let Some(reading) = self.reading.pop_front() else {
                return Ok(None);
            };
            self.bytes -= reading.znode.data_bytes();
            let retrying = self.walk.is_unthrottled().then_some(&self.client);
            if let Some(content) = finish(reading, retrying).await? {
                return Ok(Some(content));
            }
        }
    }

    fn read(&mut self, znode: Znode) {
        let path = &znode.path;
        let has_data = !znode.denied && znode.stat.data_length > 0;
        let wants_acl = !znode.denied && self.wants_acls;
        self.bytes += znode.data_bytes();
        self.reading.push_back(Reading {
            data: has_data.then(|| self.client.get(path).send()),
            acl: wants_acl.then(|| self.client.acl(path).send()),
            znode,
        });
    }
}

/// Waits for a znode's reads. Returns `None` if the znode was deleted. Reads that a rate limit has
/// rejected are repeated with `retrying`.
async fn finish(reading: Reading, retrying: Option<&Client>) -> Result<Option<Content>, Error> {
    let mut content = Content {
        znode: reading.znode,
        data: Bytes::new(),
        acl: Vec::new(),
    };
    let path = &*content.znode.path;
    let retrying = |error: &Error| retrying.filter(|_| error.is(Reason::Throttled));
    // Await both responses in request order, even if the first is an error.
    let (mut data, mut acl) = (Ok(()), Ok(()));
    if let Some(sent) = reading.data {
        let mut read = sent.await;
        if let Some(client) = read.as_ref().err().and_then(retrying) {
            read = unthrottled(|| client.get(path)).await;
        }
        data = read.map(|(data, _)| content.data = data);
    }
    if let Some(sent) = reading.acl {
        let mut read = sent.await;
        if let Some(client) = read.as_ref().err().and_then(retrying) {
            read = unthrottled(|| client.acl(path)).await;
        }
        acl = read.map(|(acl, _)| content.acl = acl);
    }
    match data.and(acl) {
        Ok(()) => Ok(Some(content)),
        Err(error) if error.is(Reason::NoNode) => Ok(None),
        Err(error) if error.is(Reason::NoAuth) => {
            content.znode.denied = true;
            Ok(Some(content))
        }
        Err(error) => Err(error),
    }
}
