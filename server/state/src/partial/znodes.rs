//! Drops the data of znodes outside a subtree. Only the length of data affects other writes: through a hard quota on bytes,
//! and through `checkStat`.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use quorate_protocol::Password;
use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;

use super::ZNODE_BYTES;
use super::digests::Digester;
use crate::advance;
use crate::builder::{StateBuilder, StoredZnode};
use crate::command::{Rules, Write};
use crate::state::State;
use crate::tree::znode::Kind;

/// Data up to this size takes less memory than its znode, and is kept everywhere.
const KEPT_BYTES: usize = 64;
/// Quotas, limits and the configuration are below this path.
const SYSTEM: &str = "/zookeeper";
const QUOTAS: &str = "/zookeeper/quota/";

#[derive(Debug)]
pub(crate) struct Subtree {
    /// Without a trailing slash, so the root is empty.
    top: String,
    digester: Option<Digester>,
}

impl Subtree {
    pub(super) fn new(top: &str, digester: Option<Digester>) -> Self {
        let top = top.trim_end_matches('/').to_owned();
        Self { top, digester }
    }

    /// The usage that a quota reports in the system subtree depends on all data.
    fn is_whole(&self) -> bool {
        self.top.is_empty() || self.top.starts_with(SYSTEM)
    }

    /// Any prefix of the top counts as an ancestor, because a sequential create appends to its path.
    fn contains(&self, path: &str) -> bool {
        let below = path.strip_prefix(&self.top);
        self.is_whole()
            || below.is_some_and(|rest| rest.starts_with('/'))
            || self.top.starts_with(path)
            || path.starts_with(SYSTEM)
    }

    pub(crate) fn omits(&self, path: &str, data_bytes: usize) -> bool {
        data_bytes > KEPT_BYTES && !self.contains(path)
    }

    /// Returns the stub for data that is not omitted, unless it is kept. The state machine reads the system subtree's data.
    pub(crate) fn stub(&self, path: &str, data: &[u8]) -> Option<Bytes> {
        let is_system = path
            .strip_prefix(SYSTEM)
            .is_some_and(|it| it.starts_with('/'));
        let digester = self.digester.as_ref().filter(|_| !is_system)?;
        digester.stub(data).map(Bytes::from)
    }

    /// Removes the omitted data from a write. Returns false if its outcome may depend on omitted data.
    pub(super) fn reduce(&self, state: &State, rules: Rules, write: &mut Write) -> bool {
        let (mut limits_bytes, mut checks_length) = (state.tree.quotas().limit_bytes(), false);
        let has_stubs = self.digester.is_some();
        for_each_part(write, |part| match part {
            Part::Data(path, data) => {
                limits_bytes |= path.starts_with(QUOTAS);
                if !advance::is_name(path) {
                    data.take_if(|data| self.omits(path, data.len()));
                    if let Some(stub) = data.as_ref().and_then(|data| self.stub(path, data)) {
                        *data = Some(stub);
                    }
                }
            }
            Part::LengthCheck(path) => checks_length |= has_stubs || !self.contains(path),
        });
        self.is_whole() && !has_stubs || !(checks_length || rules.enforce_quota && limits_bytes)
    }

    fn top(&self) -> &str {
        if self.top.is_empty() { "/" } else { &self.top }
    }

    pub(super) fn excerpt_bytes(&self, state: &State) -> u64 {
        let (view, mut bytes) = (state.view(), 0);
        let Ok(()) = view.for_each_znode_below::<Infallible>(self.top(), |path, znode, _| {
            bytes += ZNODE_BYTES + (path.len() + znode.data.map_or(0, <[u8]>::len)) as u64;
            Ok(())
        });
        bytes
    }

    pub(super) fn excerpt(&self, state: &State) -> State {
        let view = state.view();
        let (mut builder, mut acls) = (StateBuilder::new(), BTreeMap::new());
        let mut add = |path: &str, znode: &StoredZnode<'_>| {
            if let Kind::Ephemeral(owner) = znode.kind {
                let timeout_ms = state.session(owner).map_or(0, |it| it.timeout_ms);
                builder.open_session(owner, Password::default(), timeout_ms);
            }
            let acl = *acls
                .entry(znode.acl.0)
                .or_insert_with(|| builder.number_acl(view.acl(znode.acl).to_vec()));
            builder.add(path, &StoredZnode { acl, ..*znode })
        };
        const ORDERED: &str = "a tree shows each znode once, after its parent";
        for (end, _) in self.top.match_indices('/') {
            // The error ends the walk after its first znode.
            let ancestor = view.for_each_znode_below(&self.top[..end.max(1)], |path, znode, _| {
                Err(add(path, znode))
            });
            ancestor.err().transpose().expect(ORDERED);
        }
        view.for_each_znode_below(self.top(), |path, znode, _| add(path, znode))
            .expect(ORDERED);
        builder.finish(state.last_zxid())
    }
}

/// A part of a write that concerns the data of the znode at a path.
enum Part<'a> {
    Data(&'a str, &'a mut Option<Bytes>),
    LengthCheck(&'a str),
}

fn for_each_part(write: &mut Write, mut visit: impl FnMut(Part<'_>)) {
    fn of_extended(write: &mut ExtendedWrite) -> Option<Part<'_>> {
        match write {
            ExtendedWrite::CreateIfNotExists(it) => Some(Part::Data(&it.path, &mut it.data)),
            ExtendedWrite::CheckStat(it) => {
                (it.stat.data_length != -1).then_some(Part::LengthCheck(&it.path))
            }
            ExtendedWrite::CheckNotExists(_)
            | ExtendedWrite::RemoveRecursive(_)
            | ExtendedWrite::TryRemove(_) => None,
        }
    }
    fn of_op(op: &mut MultiOp) -> Option<Part<'_>> {
        match op {
            MultiOp::Create(it) | MultiOp::Create2(it) | MultiOp::CreateContainer(it) => {
                Some(Part::Data(&it.path, &mut it.data))
            }
            MultiOp::CreateTtl(it) => Some(Part::Data(&it.path, &mut it.data)),
            MultiOp::SetData(it) => Some(Part::Data(&it.path, &mut it.data)),
            MultiOp::Extended(write) => of_extended(write),
            MultiOp::Delete(_) | MultiOp::Check(_) => None,
        }
    }
    match write {
        Write::Create(it) | Write::Create2(it) | Write::CreateContainer(it) => {
            visit(Part::Data(&it.path, &mut it.data));
        }
        Write::CreateTtl(it) => visit(Part::Data(&it.path, &mut it.data)),
        Write::SetData(it) => visit(Part::Data(&it.path, &mut it.data)),
        Write::Extended(write) => of_extended(write).into_iter().for_each(visit),
        Write::Multi(ops) => ops.iter_mut().filter_map(of_op).for_each(visit),
        Write::Delete(_) | Write::SetAcl(_) | Write::Reconfig(_) => {}
    }
}
