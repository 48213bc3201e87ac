//! One side of a diff: a subtree from running servers or from a file, read in path order.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use quorate_client::Bytes;
use quorate_server::locks::ETCD_PREFIX;
use quorate_server::repair::history::Moment;
use quorate_state::ZnodeKind;
use quorate_state::kv::Keys;

use super::super::arguments::path_of;
use super::super::contents::Contents;
use super::super::walk::{Walk, in_order, relative};
use crate::online::etcd::Etcd;
use crate::online::verb::*;
use crate::shared::lines::{self, Reader, entry_text};
use crate::shared::past;

/// A znode's type, as far as its source reveals it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Ephemeral,
    /// Read from a server, which does not tell clients the exact type of a persistent znode.
    NotEphemeral,
    /// Read from a file, which records the exact type.
    Persistent,
    Container,
    Ttl(i64),
}

impl Kind {
    pub(super) fn is_ephemeral(self) -> bool {
        self == Self::Ephemeral
    }

    /// Returns true if the two kinds could describe the same znode type.
    pub(super) fn fits(self, other: Self) -> bool {
        match (self, other) {
            (Self::NotEphemeral, other) | (other, Self::NotEphemeral) => !other.is_ephemeral(),
            (one, other) => one == other,
        }
    }

    pub(super) fn text(self) -> String {
        match self {
            Self::Ephemeral => "ephemeral".to_owned(),
            Self::NotEphemeral | Self::Persistent => "persistent".to_owned(),
            Self::Container => "container".to_owned(),
            Self::Ttl(ms) => format!("persistent for {ms} ms"),
        }
    }
}

/// A znode of one side.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) path: String,
    /// The path relative to the root of its side.
    pub(super) relative: String,
    pub(super) data: Bytes,
    /// Sorted, so that the original order does not affect the comparison.
    pub(super) acl: Vec<String>,
    pub(super) kind: Kind,
    /// Read permission was denied, so the data and ACL are unknown.
    pub(super) denied: bool,
}

/// A side as specified on the command line.
pub(super) enum Given {
    Live(String),
    LiveKeys(String),
    File { name: String, top: Option<String> },
    PastKeys { place: String, prefix: String },
}

pub(super) fn parse(given: &str) -> Result<Given, Failure> {
    if given.starts_with('/') {
        return Ok(Given::Live(path_of(given)?));
    }
    // A file may be called `etcd`.
    if let Some(prefix) = given
        .strip_prefix(ETCD_PREFIX)
        .filter(|_| !Path::new("etcd").is_file())
    {
        return Ok(Given::LiveKeys(prefix.to_owned()));
    }
    let given = given.strip_prefix('@').unwrap_or(given);
    if let Some((place, prefix)) = given.split_once(&format!(":{ETCD_PREFIX}")) {
        let (place, prefix) = (place.to_owned(), prefix.to_owned());
        return Ok(Given::PastKeys { place, prefix });
    }
    // A file's own name may contain `:/`.
    let parts = given
        .rsplit_once(":/")
        .filter(|_| !Path::new(given).exists());
    let (name, top) = match parts {
        Some((name, top)) => (name, Some(path_of(&format!("/{top}"))?)),
        None => (given, None),
    };
    Ok(Given::File {
        name: name.to_owned(),
        top,
    })
}

impl Given {
    pub(super) fn is_live(&self) -> bool {
        matches!(self, Self::Live(_))
    }

    /// Returns true for a server's files, a backup and an archive.
    pub(super) fn has_history(&self) -> bool {
        match self {
            Self::File { name, .. } => {
                let place = Path::new(name);
                place.is_dir()
                    || name.ends_with(".cfg")
                    || place.is_file() && past::is_backup(place)
            }
            other => matches!(other, Self::PastKeys { .. }),
        }
    }

    pub(super) async fn open(
        self,
        client: Option<&Client>,
        (cli, endpoint): (&Cli, Option<&str>),
        moment: Option<Moment>,
    ) -> Result<Side, Failure> {
        let state_at =
            |place: &str, top: &str| past::read_below((Path::new(place), None), moment, top);
        let keys = |prefix: &str| Keys::with_prefix(prefix.to_owned().into());
        let has_history = self.has_history();
        match (self, client) {
            (Self::LiveKeys(prefix), _) => {
                let pairs = Etcd::connect(&cli.options, endpoint)
                    .await?
                    .all(keys(&prefix), 0)
                    .await?;
                Ok(Side::of_keys(
                    &prefix,
                    pairs.into_iter().map(|it| (it.key, it.value, it.lease)),
                ))
            }
            (Self::PastKeys { place, prefix }, _) => {
                let state = state_at(&place, &format!("{ETCD_PREFIX}{prefix}"))?;
                let keys = keys(&prefix);
                let pairs = state.kv().into_iter().flat_map(|store| store.pairs(&keys));
                Ok(Side::of_keys(
                    &prefix,
                    pairs.map(|it| (it.key, it.value, it.lease)),
                ))
            }
            (Self::File { name, top }, _) if has_history => {
                let top = top.unwrap_or_else(|| "/".to_owned());
                let (state, mut text) = (state_at(&name, &top)?, Vec::new());
                if lines::write(&state.view(), state.last_zxid(), &top, &mut text)
                    .or_fail(Exit::Other)?
                    == 0
                {
                    bail!(NotFound: "{}: {} did not exist at that moment", escaped(&name), escaped(&top));
                }
                Lines::read(name, Some(top), Box::new(io::Cursor::new(text))).map(Side::File)
            }
            (Self::Live(top), Some(client)) => {
                // Sync, so that the comparison includes every write acknowledged so far.
                client.sync("/").await?;
                let walk = Walk::new(client, &top).without_system();
                let contents = Contents::new(client, walk).with_acls();
                Ok(Side::Live {
                    client: client.clone(),
                    top,
                    contents,
                })
            }
            (Self::File { name, top }, _) => Lines::open(name, top).map(Side::File),
            (Self::Live(top), None) => Err(failure!(Other: "no session for {top}")),
        }
    }
}

/// An opened side, which yields its items in path order.
pub(super) enum Side {
    Live {
        client: Client,
        top: String,
        contents: Contents,
    },
    File(Lines),
    Keys(std::vec::IntoIter<Item>),
}

impl Side {
    /// Each pair is a key, its value and its lease. A leased key counts as ephemeral.
    fn of_keys(prefix: &str, pairs: impl Iterator<Item = (Bytes, Bytes, i64)>) -> Self {
        let item = |(key, data, lease): (Bytes, Bytes, i64)| Item {
            path: format!("{ETCD_PREFIX}{}", String::from_utf8_lossy(&key)),
            relative: key
                .get(prefix.len()..)
                .unwrap_or_default()
                .escape_ascii()
                .to_string(),
            data,
            acl: Vec::new(),
            kind: if lease == 0 {
                Kind::Persistent
            } else {
                Kind::Ephemeral
            },
            denied: false,
        };
        let mut items: Vec<Item> = pairs.map(item).collect();
        items.sort_by(|one, other| in_order(&one.relative, &other.relative));
        Self::Keys(items.into_iter())
    }

    pub(super) async fn next(&mut self) -> Result<Option<Item>, Failure> {
        match self {
            Self::File(lines) => lines.next(),
            Self::Keys(items) => Ok(items.next()),
            Self::Live {
                client,
                top,
                contents,
            } => {
                let Some(content) = asked(client, contents.next()).await? else {
                    return Ok(None);
                };
                let path = content.znode.path.to_string();
                Ok(Some(Item {
                    relative: relative(top, &path).unwrap_or_default().to_owned(),
                    path,
                    data: content.data,
                    acl: sorted(content.acl.iter().map(entry_text).collect()),
                    kind: match content.znode.stat.ephemeral_owner {
                        0 => Kind::NotEphemeral,
                        _ => Kind::Ephemeral,
                    },
                    denied: content.znode.denied,
                }))
            }
        }
    }
}

fn sorted(mut acl: Vec<String>) -> Vec<String> {
    acl.sort_unstable();
    acl
}

/// A file written by `quorate export --format jsonl`.
pub(super) struct Lines {
    name: String,
    reader: Reader<Box<dyn BufRead>>,
    top: String,
    /// The previous path, used to verify the order, because such files may be edited by hand.
    last: Option<String>,
}

impl Lines {
    fn open(name: String, top: Option<String>) -> Result<Self, Failure> {
        let unusable =
            |error: &dyn std::fmt::Display| failure!(Usage: "{}: {error}", escaped(&name));
        let input: Box<dyn BufRead> = match name.as_str() {
            "-" => Box::new(BufReader::new(io::stdin())),
            name => match File::open(name) {
                Ok(file) => Box::new(BufReader::new(file)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let hint = "no such file; a znode path must begin with a slash";
                    return Err(unusable(&hint));
                }
                Err(error) => return Err(unusable(&error)),
            },
        };
        Self::read(name, top, input)
    }

    fn read(name: String, top: Option<String>, input: Box<dyn BufRead>) -> Result<Self, Failure> {
        let reader =
            Reader::new(input).map_err(|error| failure!(Usage: "{}: {error}", escaped(&name)))?;
        let top = top.unwrap_or_else(|| reader.header().path.clone());
        Ok(Self {
            name,
            reader,
            top,
            last: None,
        })
    }

    fn next(&mut self) -> Result<Option<Item>, Failure> {
        loop {
            let line = self.reader.next().map_err(|error| self.unusable(&error))?;
            let Some((number, line)) = line else {
                return match self.last.is_some() {
                    true => Ok(None),
                    false => Err(
                        failure!(NotFound: "{}: the file does not contain {}", escaped(&self.name), escaped(&self.top)),
                    ),
                };
            };
            let Some(relative) = relative(&self.top, &line.path) else {
                continue;
            };
            // Skip the ensemble's system znodes.
            if self.top == "/" && (relative == "zookeeper" || relative.starts_with("zookeeper/")) {
                continue;
            }
            let is_in_order = |last: &String| in_order(last, &line.path).is_lt();
            if !self.last.as_ref().is_none_or(is_in_order) {
                let what = "the lines are not sorted by path";
                return Err(self.unusable(&format!("line {number}: {what}")));
            }
            let bad = |what: String| self.unusable(&format!("line {number}: {what}"));
            let kind = match line.kind().map_err(bad)? {
                ZnodeKind::Persistent => Kind::Persistent,
                ZnodeKind::Ephemeral(_) => Kind::Ephemeral,
                ZnodeKind::Container => Kind::Container,
                ZnodeKind::Ttl(ms) => Kind::Ttl(ms),
            };
            let item = Item {
                relative: relative.to_owned(),
                data: line.data().map_err(bad)?.unwrap_or_default().into(),
                acl: sorted(line.acl.clone()),
                kind,
                denied: false,
                path: line.path,
            };
            self.last = Some(item.path.clone());
            return Ok(Some(item));
        }
    }

    fn unusable(&self, error: &dyn std::fmt::Display) -> Failure {
        failure!(Usage: "{}: {error}", escaped(&self.name))
    }
}
