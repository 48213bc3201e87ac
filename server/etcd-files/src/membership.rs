//! The members of an etcd cluster, at the end of one member's log.
//!
//! Since etcd 3.6 they are in the database. Before that, the database may lack members or keep removed ones, and etcd relies on
//! the v2 store in the newest `.snap` file. Either is followed by the later entries of the WAL.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use crate::Error;
use crate::database::{Database, MEMBERS, REMOVED_MEMBERS};
use crate::proto::{ConfChange, Entry, Proposal, RaftSnapshot, Request, SnapFile, V2Request};
use crate::replay::{UNKNOWN_REQUEST, Unknown};

/// A member of an etcd cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    pub id: u64,
    /// Empty for a member that was added but has never started.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

/// A member, or a part of one, as etcd writes it in JSON.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Described {
    id: u64,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    is_learner: bool,
    is_promote: bool,
}

impl From<Described> for Member {
    fn from(described: Described) -> Self {
        Self {
            id: described.id,
            name: described.name,
            peer_urls: described.peer_urls.unwrap_or_default(),
            is_learner: described.is_learner,
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct V2Store {
    root: V2Node,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct V2Node {
    value: String,
    children: Option<BTreeMap<String, V2Node>>,
}

impl V2Node {
    fn child(&self, name: &str) -> Option<&Self> {
        self.children.as_ref()?.get(name)
    }

    /// The children of the node at a path.
    fn below(&self, path: &[&str]) -> impl Iterator<Item = (&String, &Self)> + use<'_> {
        let node = path.iter().try_fold(self, |node, name| node.child(name));
        node.into_iter().flat_map(|node| &node.children).flatten()
    }
}

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    /// Whether etcd has `--max-learners`. Without it, the limit is one.
    has_learner_flag: bool,
    /// Whether clients have written through the v2 API.
    pub(crate) has_v2_keys: bool,
    /// The last cluster version that an entry has set.
    pub(crate) version: Option<Bytes>,
}

fn parse_id(hex: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(hex).ok()?, 16).ok()
}

impl Cluster {
    pub(crate) fn from_database(database: &Database) -> Result<Self, Error> {
        let mut cluster = Self {
            has_learner_flag: true,
            ..Self::default()
        };
        database.for_each(MEMBERS, |id, json| {
            let member: Described = serde_json::from_slice(&json).ok()?;
            let id = parse_id(&id).filter(|id| *id == member.id)?;
            cluster.members.insert(id, member.into());
            Some(())
        })?;
        database.for_each(REMOVED_MEMBERS, |id, _| {
            cluster.removed.insert(parse_id(&id)?);
            Some(())
        })?;
        Ok(cluster)
    }

    pub(crate) fn from_snap_file(path: &Path) -> Result<Self, Error> {
        let file = fs::read(path).map_err(Error::io(path))?;
        let file = SnapFile::decode(Bytes::from(file)).ok();
        let file = file.filter(|file| crc32c::crc32c(&file.data) == file.crc);
        let file = file.ok_or_else(|| Error::damaged(path, "it fails its CRC check"))?;
        Self::from_v2_store(file.data)
            .ok_or_else(|| Error::damaged(path, "its list of members is not valid"))
    }

    /// The v2 store has etcd's own keys below `/0`, and those of clients below `/1`.
    fn from_v2_store(snapshot: Bytes) -> Option<Self> {
        let json = RaftSnapshot::decode(snapshot).ok()?.data;
        let V2Store { root } = serde_json::from_slice(&json).ok()?;
        let mut cluster = Self {
            has_v2_keys: root.below(&["1"]).next().is_some(),
            ..Self::default()
        };
        for (id, node) in root.below(&["0", "members"]) {
            let id = parse_id(id.as_bytes())?;
            let part = |node: &V2Node| serde_json::from_str::<Described>(&node.value).ok();
            let name = match node.child("attributes") {
                Some(attributes) => part(attributes)?.name,
                None => String::new(),
            };
            let raft = part(node.child("raftAttributes")?)?;
            let member = Described { id, name, ..raft };
            cluster.members.insert(id, member.into());
        }
        for (id, _) in root.below(&["0", "removed_members"]) {
            cluster.removed.insert(parse_id(id.as_bytes())?);
        }
        Some(cluster)
    }

    /// An unknown request is an error only if `is_pending`: the database does not contain the entry.
    pub(crate) fn apply(&mut self, entry: &Entry, is_pending: bool) -> Result<(), Unknown> {
        match entry.kind {
            Entry::NORMAL => match Proposal::decode(&entry.data) {
                Some(Proposal::V2(request)) => self.apply_v2(request),
                Some(Proposal::V3(_, Request::SetAttributes(set))) => {
                    self.rename(set.member_id, set.attributes.unwrap_or_default().name);
                }
                Some(Proposal::V3(_, Request::SetClusterVersion(set))) => {
                    self.version = Some(set.name.into());
                }
                None if is_pending => return Err(UNKNOWN_REQUEST),
                _ => {}
            },
            Entry::CONF_CHANGE => {
                let change = ConfChange::decode(entry.data.clone());
                self.change(&change.map_err(|_| UNKNOWN_REQUEST)?)?;
            }
            _ => return Err(UNKNOWN_REQUEST),
        }
        Ok(())
    }

    /// Names an unnamed member after the entry that added it. Returns false if the entry describes no member.
    pub(crate) fn add_initial_name(&mut self, entry: &Entry) -> bool {
        let change = ConfChange::decode(entry.data.clone()).ok();
        let change = change.filter(|_| entry.kind == Entry::CONF_CHANGE);
        let described = change.and_then(|it| serde_json::from_slice(&it.context).ok());
        let Some(Described { id, name, .. }) = described else {
            return false;
        };
        if self.members.get(&id).is_some_and(|it| it.name.is_empty()) {
            self.rename(id, name);
        }
        true
    }

    fn rename(&mut self, id: u64, name: String) {
        if let Some(member) = self.members.get_mut(&id) {
            member.name = name;
        }
    }

    fn apply_v2(&mut self, request: V2Request) {
        if !matches!(&request.method[..], b"PUT" | b"POST") {
            return;
        }
        let path: Vec<&[u8]> = request.path.split(|byte| *byte == b'/').collect();
        match path[..] {
            [b"", b"0", b"version"] => self.version = Some(request.value),
            [b"", b"0", b"members", id, b"attributes"] => {
                let attributes = serde_json::from_slice::<Described>(&request.value);
                if let (Some(id), Ok(attributes)) = (parse_id(id), attributes) {
                    self.rename(id, attributes.name);
                }
            }
            [b"", b"1", ..] => self.has_v2_keys = true,
            _ => {}
        }
    }

    /// etcd validates a change only when it applies it, so the log also has those that it rejected.
    fn change(&mut self, change: &ConfChange) -> Result<(), Unknown> {
        let id = change.member_id;
        if self.removed.contains(&id) {
            return Ok(());
        }
        if change.kind == ConfChange::REMOVE {
            self.removed.extend(self.members.remove(&id).map(|_| id));
            return Ok(());
        }
        let described = serde_json::from_slice::<Described>(&change.context).ok();
        let described = described.filter(|it| it.id == id).ok_or(UNKNOWN_REQUEST)?;
        let (is_promotion, new) = (described.is_promote, Member::from(described));
        let others = || self.members.values().filter(|other| other.id != id);
        let mut urls = others().flat_map(|other| &other.peer_urls);
        let is_url_taken = urls.any(|url| new.peer_urls.contains(url));
        let is_second_learner = new.is_learner && others().any(|other| other.is_learner);
        match (change.kind, self.members.get_mut(&id)) {
            (ConfChange::ADD | ConfChange::ADD_LEARNER, Some(member)) if is_promotion => {
                member.is_learner = false;
            }
            (ConfChange::ADD | ConfChange::ADD_LEARNER, None) if !is_promotion && !is_url_taken => {
                if !is_second_learner {
                    self.members.insert(id, new);
                } else if self.has_learner_flag {
                    return Err("it adds a second learner, which depends on --max-learners");
                }
            }
            (ConfChange::UPDATE, Some(member)) if !is_url_taken => {
                (member.peer_urls, member.is_learner) = (new.peer_urls, new.is_learner);
            }
            (ConfChange::ADD | ConfChange::ADD_LEARNER | ConfChange::UPDATE, _) => {}
            _ => return Err(UNKNOWN_REQUEST),
        }
        Ok(())
    }
}
