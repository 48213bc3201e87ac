//! Generates the requests of a run: which operation comes next, and on which znode.
//!
//! A [`Template`] is a complete frame that is encoded once. Each request copies it and overwrites
//! the xid and the fixed-width digits of the path, which keeps the generator's cost far below a
//! server's.

use std::fmt::{self, Display};
use std::ops::{Range, RangeInclusive};

use anyhow::Result;
use bytes::BytesMut;
use clap::{Args, ValueEnum};
use quorate_protocol::frame::write_frame;
use quorate_protocol::request::{Create, PathOnly, SetData, Watched};
use quorate_protocol::{AclEntry, Request, RequestHeader, Stat, Xid, jute};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::error::WrongAnswer;
use crate::run::RunConfig;
use crate::tree::Tree;

/// The offset of the path, which follows the frame length, xid, opcode and path length.
const PATH_AT: usize = 16;
const XID_AT: usize = 4;
pub(crate) const PARENT_DIGITS: usize = 5;
pub(crate) const CHILD_DIGITS: usize = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Op {
    Create,
    Set,
    Get,
    Exists,
    Children,
    /// A sync and a get behind it, as one operation: ZooKeeper's way to read the latest.
    SyncedGet,
    /// Nine gets for every set, in random order.
    Mixed,
    /// Acquiring and releasing a lock. This and the following operations take several round trips.
    #[value(skip)]
    Lock,
    /// Taking and releasing an uncontended lock on a new path.
    #[value(skip)]
    FreeLock,
    /// One change that notifies all clients.
    #[value(skip)]
    Tell,
    /// A session with an ephemeral znode, opened and closed.
    #[value(skip)]
    Visit,
}

impl Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "create",
            Self::Set => "set",
            Self::Get => "get",
            Self::Exists => "exists",
            Self::Children => "children",
            Self::SyncedGet => "sync and get",
            Self::Mixed => "90% get, 10% set",
            Self::Lock => "lock hand-overs",
            Self::FreeLock => "free locks",
            Self::Tell => "changes told",
            Self::Visit => "sessions",
        })
    }
}

impl Op {
    pub(crate) fn is_write(self) -> bool {
        matches!(self, Self::Create | Self::Set)
    }
}

/// The shape of the tree a run works on.
#[derive(Args, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Parents the znodes are spread over; with creates, keep it above their number / 20,000
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=99_999))]
    pub(crate) parents: u32,
    /// Znodes that sets and gets are spread over
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    pub(crate) keys: u32,
    #[arg(long, default_value_t = DATA_BYTES, value_parser = parse_data_bytes)]
    pub(crate) data_bytes: usize,
}

impl Shape {
    pub(crate) fn new(parents: u32, keys: u32, data_bytes: usize) -> Self {
        Self {
            parents,
            keys,
            data_bytes,
        }
    }
}

/// The default data size, and the only size that the floor server returns.
pub(crate) const DATA_BYTES: usize = 1024;
/// Servers reject frames over 1 MiB, and one multi carries 100 creates.
const DATA_BYTES_MAX: usize = 8 << 10;

pub(crate) fn parse_data_bytes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(bytes) if bytes <= DATA_BYTES_MAX => Ok(bytes),
        _ => Err(format!("a number from 0 to {DATA_BYTES_MAX}")),
    }
}

/// An encoded request and the valid body lengths of its reply. The length check keeps a server from
/// scoring well with wrong results.
#[derive(Debug)]
struct Template {
    frame: BytesMut,
    reply_bytes: RangeInclusive<usize>,
}

/// Returns the requests that make up an operation, or that a mixed operation chooses from.
fn templates(op: Op, tree: &Tree) -> Result<Vec<Template>> {
    let (parent, path) = (tree.parent(0), tree.child(0));
    let data = &vec![b'd'; tree.shape.data_bytes];
    let exactly = |bytes: usize| bytes..=bytes;
    let stat = exactly(Stat::JUTE_BYTES);
    let data_and_stat = exactly(4 + data.len() + Stat::JUTE_BYTES);
    let get = (Request::GetData(unwatched(path.clone())), data_and_stat);
    let requests = match op {
        Op::Create => {
            let reply = exactly(4 + path.len());
            vec![(Request::Create(create(path, data)), reply)]
        }
        Op::Set => vec![(Request::SetData(set_data(path, data)), stat)],
        Op::Get => vec![get],
        Op::Mixed => vec![get, (Request::SetData(set_data(path, data)), stat)],
        Op::Exists => vec![(Request::Exists(unwatched(path)), stat)],
        Op::Children => vec![(Request::GetChildren(unwatched(parent)), 4..=usize::MAX)],
        // The path of the sync does not matter, so use the parent.
        Op::SyncedGet => {
            let reply = exactly(4 + parent.len());
            vec![(Request::Sync(PathOnly { path: parent }), reply), get]
        }
        Op::Lock | Op::FreeLock | Op::Tell | Op::Visit => vec![],
    };
    let encode = |(request, reply_bytes)| {
        let mut frame = BytesMut::new();
        encode_request(Xid(0), &request, &mut frame)?;
        Ok(Template { frame, reply_bytes })
    };
    requests.into_iter().map(encode).collect()
}

/// Generates operations for all clients of a run.
#[derive(Debug)]
pub(crate) struct Workload {
    pub(crate) op: Op,
    pub(crate) tree: Tree,
    /// The number of the next znode to create.
    created_until: u32,
    templates: Vec<Template>,
    random: SmallRng,
}

impl Workload {
    pub(crate) fn new(tree: &Tree, config: RunConfig) -> Result<Self> {
        Ok(Self {
            op: config.op,
            tree: tree.clone(),
            created_until: tree.shape.keys,
            templates: templates(config.op, tree)?,
            random: SmallRng::seed_from_u64(1),
        })
    }

    /// Returns the number of requests in one operation. They are sent together.
    pub(crate) fn requests_per_op(&self) -> usize {
        match self.op {
            Op::Mixed => 1,
            _ => self.templates.len(),
        }
    }

    /// Returns the next operation, which is never [`Op::Mixed`].
    pub(crate) fn next_op(&mut self) -> Op {
        match self.op {
            Op::Mixed if self.random.random_ratio(1, 10) => Op::Set,
            Op::Mixed => Op::Get,
            op => op,
        }
    }

    /// Returns the number of the znode or parent that the next operation targets.
    pub(crate) fn next_number(&mut self) -> u32 {
        match self.op {
            Op::Create => {
                self.created_until += 1;
                self.created_until - 1
            }
            Op::Children => self.random.random_range(0..self.tree.shape.parents),
            _ => self.random.random_range(0..self.tree.shape.keys),
        }
    }

    /// Appends the next operation's requests, with xids starting at `xid`. Returns their template
    /// indices for [`Self::check`].
    pub(crate) fn next(&mut self, out: &mut BytesMut, xid: i32) -> Range<usize> {
        let first = usize::from(self.op == Op::Mixed && self.next_op() == Op::Set);
        let requests = first..first + self.requests_per_op();
        let number = self.next_number();
        let parent_at = PATH_AT + self.tree.root.len() + 2;
        let child_at = parent_at + PARENT_DIGITS + 2;
        for (template, xid) in self.templates[requests.clone()].iter().zip(xid..) {
            let start = out.len();
            out.extend_from_slice(&template.frame);
            let frame = &mut out[start..];
            frame[XID_AT..XID_AT + 4].copy_from_slice(&xid.to_be_bytes());
            let parent = number % self.tree.shape.parents;
            write_digits(&mut frame[parent_at..][..PARENT_DIGITS], parent);
            if frame[child_at - 2..].starts_with(b"/n") {
                write_digits(&mut frame[child_at..][..CHILD_DIGITS], number);
            }
        }
        requests
    }

    /// Checks that a successful reply has a valid length for the template at index `request`.
    pub(crate) fn check(&self, request: usize, body_bytes: usize) -> Result<(), WrongAnswer> {
        let (op, possible) = (self.op, &self.templates[request].reply_bytes);
        match possible.contains(&body_bytes) {
            true => Ok(()),
            false => Err(WrongAnswer(format!("{body_bytes} bytes in reply to {op}"))),
        }
    }
}

pub(crate) fn create(path: String, data: &[u8]) -> Create {
    Create {
        path,
        data: Some(data.to_vec().into()),
        acl: vec![AclEntry::open()],
        flags: 0,
    }
}

pub(crate) fn set_data(path: String, data: &[u8]) -> SetData {
    SetData {
        path,
        data: Some(data.to_vec().into()),
        version: -1,
    }
}

pub(crate) fn unwatched(path: String) -> Watched {
    Watched { path, watch: false }
}

/// Appends one framed request.
pub(crate) fn encode_request(
    xid: Xid,
    request: &Request,
    out: &mut BytesMut,
) -> Result<(), jute::Error> {
    write_frame(out, |out| {
        let op = request.op().code();
        jute::encode(&RequestHeader { xid, op }, out)?;
        request.encode(out)
    })
}

/// Writes `value` right-aligned with leading zeros. High digits that do not fit are dropped.
fn write_digits(out: &mut [u8], mut value: u32) {
    for digit in out.iter_mut().rev() {
        *digit = b"0123456789"[(value % 10) as usize];
        value /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload(op: Op) -> Workload {
        let mut tree = Tree::new(&[], Shape::new(7, 100, 10));
        tree.root = "/bench".to_owned();
        let mut workload = Workload::new(&tree, RunConfig::new(op, 1, 1)).unwrap();
        workload.created_until = 987_654_321;
        workload
    }

    #[test]
    fn a_patched_template_equals_a_freshly_encoded_request() {
        let (mut sent, mut afresh) = (BytesMut::new(), BytesMut::new());
        workload(Op::Create).next(&mut sent, 42);
        workload(Op::Children).next(&mut sent, -3);
        let parent = 987_654_321 % 7;
        let path = format!("/bench/p0000{parent}/n987654321");
        let request = Request::Create(create(path, &[b'd'; 10]));
        encode_request(Xid(42), &request, &mut afresh).unwrap();
        let parent = workload(Op::Children).next_number();
        let request = Request::GetChildren(unwatched(format!("/bench/p0000{parent}")));
        encode_request(Xid(-3), &request, &mut afresh).unwrap();
        assert_eq!(sent, afresh);
    }

    #[test]
    fn a_tenth_of_the_mixed_operations_are_sets() {
        let (mut workload, mut sets) = (workload(Op::Mixed), 0);
        for _ in 0..10_000 {
            let mut sent = BytesMut::new();
            workload.next(&mut sent, 1);
            sets += u32::from(sent[8..12] == 5_i32.to_be_bytes());
        }
        assert!((900..1_100).contains(&sets), "{sets}");
    }

    #[test]
    fn no_znode_is_created_twice() {
        let mut workload = workload(Op::Create);
        let numbers = [workload.next_number(), workload.next_number()];
        assert_eq!(numbers, [987_654_321, 987_654_322]);
        assert_eq!(workload.created_until, 987_654_323);
    }

    #[test]
    fn synced_get_sends_a_sync_and_then_a_get() {
        let (mut sent, mut get) = (BytesMut::new(), BytesMut::new());
        workload(Op::SyncedGet).next(&mut sent, 1);
        workload(Op::Get).next(&mut get, 2);
        let sync = sent.split_to(sent.len() - get.len());
        assert_eq!(sent, get);
        assert_eq!(sync[8..12], 9_i32.to_be_bytes());
    }

    #[test]
    fn check_rejects_replies_of_the_wrong_length() {
        let get = workload(Op::Get);
        assert!(get.check(0, 4 + 10 + 68).is_ok());
        assert!(get.check(0, 4 + 9 + 68).is_err());
        let children = workload(Op::Children);
        assert!(children.check(0, 4).is_ok());
        assert!(children.check(0, 3).is_err());
    }
}
