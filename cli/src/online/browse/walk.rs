//! Walks a subtree in path order, with many reads in flight.
//!
//! Responses arrive in request order, so the next response always belongs to the oldest request.
//! Read-ahead is bounded. For unread znodes only the paths are kept, one page per parent.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_client::operation::{Page, Sent};
use quorate_client::{Stat, Zxid};

use crate::online::throttle::Wait;
use crate::online::verb::*;

/// The maximum number of requests in flight.
const UNDER_WAY: usize = 512;
/// The maximum number of znodes that are read ahead.
const AHEAD: usize = 4 * UNDER_WAY;
/// The ensemble's system znode.
const SYSTEM: &str = "/zookeeper";

/// Appended to a child's path to represent the remaining siblings. No name can contain this
/// character, so the result sorts after the child's descendants and before its next sibling.
const REST: char = '\u{1}';

/// A znode at the time it was read.
#[derive(Clone, Debug)]
pub(in super::super) struct Znode {
    pub(in super::super) path: Arc<str>,
    /// The depth below the root of the walk.
    pub(in super::super) depth: usize,
    pub(in super::super) stat: Stat,
    /// The ACL denied the read, so `stat` is unknown.
    pub(in super::super) denied: bool,
    /// Whether this is its parent's last child.
    pub(in super::super) is_last: bool,
    /// The number of children that the walk omits.
    pub(in super::super) left_out: usize,
}

impl Znode {
    pub(in super::super) fn name(&self) -> &str {
        name(&self.path)
    }

    pub(in super::super) fn data_bytes(&self) -> u64 {
        u64::try_from(self.stat.data_length).unwrap_or(0)
    }

    pub(in super::super) fn children(&self) -> u64 {
        u64::try_from(self.stat.num_children).unwrap_or(0)
    }

    pub(in super::super) fn is_ephemeral(&self) -> bool {
        self.stat.ephemeral_owner != 0
    }
}

/// Returns the last component of `path`, or `/` for the root.
pub(in super::super) fn name(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some((_, name)) if !name.is_empty() => name,
        _ => path,
    }
}

/// Joins `top` and `relative`. An empty `relative` yields `top`.
pub(crate) fn below(top: &str, relative: &str) -> String {
    match (top, relative) {
        (top, "") => top.to_owned(),
        ("/", relative) => format!("/{relative}"),
        (top, relative) => format!("{top}/{relative}"),
    }
}

/// Returns `path` relative to `top`, or `None` if it is outside that subtree.
pub(crate) fn relative<'a>(top: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(top.trim_end_matches('/'))?;
    match rest.is_empty() {
        true => Some(rest),
        false => rest.strip_prefix('/'),
    }
}

/// Returns true if `path`, after applying the client's chroot, is `/zookeeper` or below it.
pub(crate) fn is_system(client: &Client, path: &str) -> bool {
    relative(SYSTEM, &client.chroot().absolute(path)).is_some()
}

/// Compares paths in walk order: a parent precedes its children, and a znode's descendants precede
/// its next sibling.
pub(in super::super) fn in_order(a: &str, b: &str) -> Ordering {
    // Paths cannot contain NUL.
    let key = |byte: u8| if byte == b'/' { 0 } else { byte };
    a.bytes().map(key).cmp(b.bytes().map(key))
}

/// A path that the walk has yet to return, ordered by [`in_order`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The path with slashes replaced by NULs, so that string order equals walk order.
    key: Arc<str>,
    depth: usize,
    is_last: bool,
    /// For an entry that represents a znode's remaining children, the number already listed.
    listed: usize,
}

impl Place {
    fn new(path: &str, depth: usize, is_last: bool) -> Self {
        Self {
            key: path.replace('/', "\0").into(),
            depth,
            is_last,
            listed: 0,
        }
    }

    /// Returns the znode's path and the child after which its listing continues.
    fn path_and_after(&self) -> (String, String) {
        let path = self.key.replace('\0', "/");
        match path
            .strip_suffix(REST)
            .filter(|_| self.listed > 0)
            .and_then(|last| last.rsplit_once('/'))
        {
            Some(("", after)) => ("/".to_owned(), after.to_owned()),
            Some((parent, after)) => (parent.to_owned(), after.to_owned()),
            None => (path, String::new()),
        }
    }
}

enum Request {
    Page(Sent<Page>),
    /// All children in one response, for servers without pagination.
    Children(Sent<(Vec<String>, Stat)>),
    /// Only the stat.
    Exists(Sent<Option<Stat>>),
}

/// A pre-order traversal of a subtree, with pipelined reads.
pub(in super::super) struct Walk {
    client: Client,
    depth_max: usize,
    children_max: usize,
    born_by: Option<Zxid>,
    leaves_system_out: bool,
    has_pages: bool,
    /// How many requests may be in flight.
    window: usize,
    /// Present if rate limits are waited out.
    wait: Option<Wait>,
    unsent: BTreeSet<Place>,
    sent: VecDeque<(Place, Request)>,
    /// Requested znodes in path order. The value is `None` until the response arrives.
    waiting: BTreeMap<Place, Option<Znode>>,
}

impl Walk {
    pub(in super::super) fn new(client: &Client, top: &str) -> Self {
        Self {
            client: client.clone(),
            depth_max: usize::MAX,
            children_max: usize::MAX,
            born_by: None,
            leaves_system_out: false,
            has_pages: true,
            window: UNDER_WAY,
            wait: None,
            unsent: BTreeSet::from([Place::new(top, 0, true)]),
            sent: VecDeque::new(),
            waiting: BTreeMap::new(),
        }
    }

    /// Limits the depth below the root of the walk.
    pub(in super::super) fn depth(mut self, depth: Option<usize>) -> Self {
        self.depth_max = depth.unwrap_or(usize::MAX);
        self
    }

    /// Limits the number of children visited per znode.
    pub(in super::super) fn children_max(mut self, children: usize) -> Self {
        self.children_max = children;
        self
    }

    /// Skips znodes created after `zxid`.
    pub(in super::super) fn born_by(mut self, zxid: Zxid) -> Self {
        self.born_by = Some(zxid);
        self
    }

    /// Skips `/zookeeper`.
    pub(in super::super) fn without_system(mut self) -> Self {
        self.leaves_system_out = self.client.chroot().is_root();
        self
    }

    /// Slows down under a rate limit, instead of failing.
    pub(in super::super) fn unthrottled(mut self) -> Self {
        self.wait = Some(Wait::default());
        self
    }

    pub(super) fn is_unthrottled(&self) -> bool {
        self.wait.is_some()
    }

    /// Returns the next znode, or `None` after the last. Znodes deleted during the walk are
    /// skipped. Fails if the root of the walk does not exist or the connection is lost.
    pub(in super::super) async fn next(&mut self) -> Result<Option<Znode>, Error> {
        loop {
            if let Some(znode) = self.ready() {
                return Ok(Some(znode));
            }
            while self.sent.len() < self.window && self.may_send() {
                let Some(place) = self.unsent.pop_first() else {
                    break;
                };
                self.send(place);
            }
            let Some((place, request)) = self.sent.pop_front() else {
                return Ok(None);
            };
            self.settle(place, request).await?;
        }
    }

    /// Removes and returns the next znode in order, if it has been read.
    fn ready(&mut self) -> Option<Znode> {
        let first = self.waiting.first_entry()?;
        let is_first = self.unsent.first().is_none_or(|next| next > first.key());
        match is_first && first.get().is_some() {
            true => first.remove(),
            false => None,
        }
    }

    /// Returns true if another read may be sent. The next znode in order is exempt from the
    /// read-ahead limit, or the walk would stall.
    fn may_send(&self) -> bool {
        let first = self.waiting.first_key_value();
        self.waiting.len() < AHEAD
            || first.is_some_and(|(first, _)| self.unsent.first() < Some(first))
    }

    fn send(&mut self, place: Place) {
        let (path, after) = place.path_and_after();
        // `exists` is not used for the root of the walk, because a missing root must be an error.
        let request = if place.depth > 0 && place.depth >= self.depth_max {
            Request::Exists(self.client.exists(&path).send())
        } else if self.has_pages {
            Request::Page(self.client.children_after(&path, &after).send())
        } else {
            Request::Children(self.client.children(&path).send())
        };
        self.waiting.insert(place.clone(), None);
        self.sent.push_back((place, request));
    }

    async fn settle(&mut self, place: Place, request: Request) -> Result<(), Error> {
        let asked_for_page = matches!(request, Request::Page(_));
        let found = match request {
            Request::Page(sent) => sent
                .await
                .map(|page| Some((page.names, page.stat, page.more))),
            Request::Children(sent) => sent.await.map(|(names, stat)| Some((names, stat, false))),
            Request::Exists(sent) => sent
                .await
                .map(|stat| stat.map(|stat| (Vec::new(), stat, false))),
        };
        self.waiting.remove(&place);
        if let Some(wait) = &mut self.wait {
            if !found.as_ref().is_err_and(|it| it.is(Reason::Throttled)) {
                *wait = Wait::default();
            } else if !self.sent.is_empty() || wait.pause().await {
                self.window = 1;
                self.unsent.insert(place);
                return Ok(());
            }
        }
        let is_rest = place.listed > 0;
        let (found, denied) = match found {
            Ok(found) => (found, false),
            Err(error) if error.is(Reason::Unimplemented) && asked_for_page => {
                self.has_pages = false;
                self.unsent.insert(place);
                return Ok(());
            }
            Err(error) if error.is(Reason::NoNode) && (place.depth > 0 || is_rest) => (None, false),
            // The znode exists: its parent listed it.
            Err(error) if error.is(Reason::NoAuth) && !is_rest => (Some(Default::default()), true),
            Err(error) => return Err(error),
        };
        let Some((names, stat, more)) = found else {
            return Ok(());
        };
        if self.born_by.is_some_and(|by| stat.czxid > by) {
            return Ok(());
        }
        let left_out = self.add_children(&place, names, &stat, more);
        if !is_rest {
            let znode = Znode {
                path: place.path_and_after().0.into(),
                depth: place.depth,
                stat,
                denied,
                is_last: place.is_last,
                left_out,
            };
            self.waiting.insert(place, Some(znode));
        }
        Ok(())
    }

    /// Queues a page of children, and returns how many of all the parent's children are omitted.
    fn add_children(
        &mut self,
        parent: &Place,
        mut names: Vec<String>,
        stat: &Stat,
        more: bool,
    ) -> usize {
        if parent.depth >= self.depth_max {
            return 0;
        }
        let (top, after) = parent.path_and_after();
        names.retain(|name| *name > after);
        names.sort_unstable();
        let mut paths: Vec<String> = names.iter().map(|name| below(&top, name)).collect();
        let hides_system = self.leaves_system_out && top == "/";
        paths.retain(|path| !hides_system || path != SYSTEM);
        let children = usize::try_from(stat.num_children).unwrap_or(0);
        let left_out = children
            .saturating_sub(hides_system.into())
            .saturating_sub(self.children_max);
        paths.truncate(self.children_max - parent.listed);
        let listed = parent.listed + paths.len();
        if let Some(last) = names.last().filter(|_| more && listed < self.children_max) {
            let rest = Place::new(&format!("{}{REST}", below(&top, last)), parent.depth, false);
            self.unsent.insert(Place { listed, ..rest });
        }
        let last = paths.len().saturating_sub(1);
        let places = paths.iter().enumerate().map(|(index, path)| {
            let is_last = index == last && left_out == 0 && !more;
            Place::new(path, parent.depth + 1, is_last)
        });
        self.unsent.extend(places);
        left_out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_sort_before_the_next_sibling() {
        let mut paths = ["/a-b", "/a/b", "/a", "/", "/a!", "/a/b/c", "/b"];
        paths.sort_by(|a, b| in_order(a, b));
        assert_eq!(paths, ["/", "/a", "/a/b", "/a/b/c", "/a!", "/a-b", "/b"]);
    }

    #[test]
    fn relative_and_below_are_inverses() {
        for (top, path, between) in [
            ("/", "/", Some("")),
            ("/", "/a/b", Some("a/b")),
            ("/a", "/a", Some("")),
            ("/a", "/a/b", Some("b")),
            ("/a", "/ab", None),
            ("/a", "/b", None),
        ] {
            assert_eq!(relative(top, path), between, "{path} below {top}");
            if let Some(between) = between {
                assert_eq!(below(top, between), path);
            }
        }
    }
}
